//! The HTTP client of commands: the agent's address, the ACL token and error messages.

use super::args::{Args, FlagSpec, NO_EFFECT, switch, value};
use super::files::read_file;
use super::http::{HttpAddress, HttpRequest, HttpResponse, SinkError};
use super::https::{self, Https};
use super::program::ProgramName;
use super::remote::HttpAgent;
use super::upload::FileBody;
use muster_model::Secret;
use muster_model::decode_text;
use serde::de::DeserializeOwned;
use std::io;
use std::net::Ipv6Addr;
use std::time::Duration;

pub(super) use muster_client::message::{decoded, unanswered, unexpected};
pub(super) use muster_client::target::{QueryParams, path};

/// Flags of every command that talks to an agent.
pub(super) const CLIENT_FLAGS: &[FlagSpec] = &[
    value(
        "http-addr",
        "address",
        "Agent's host:port, http(s):// or unix:// URL. Env: MUSTER_HTTP_ADDR, CONSUL_HTTP_ADDR.",
    )
    .or("127.0.0.1:8500"),
    value("token", "secret", "ACL token. Env: CONSUL_HTTP_TOKEN."),
    value(
        "token-file",
        "file",
        "File that contains the ACL token. Env: CONSUL_HTTP_TOKEN_FILE.",
    ),
    value(
        "ca-file",
        "file",
        "CA certificates for verifying the agent over HTTPS. Env: CONSUL_CACERT.",
    ),
    value(
        "ca-path",
        "dir",
        "Directory of CA certificates. Env: CONSUL_CAPATH.",
    ),
    value(
        "client-cert",
        "file",
        "Client certificate for mTLS. Env: CONSUL_CLIENT_CERT.",
    ),
    value(
        "client-key",
        "file",
        "Private key of -client-cert. Env: CONSUL_CLIENT_KEY.",
    ),
    value(
        "tls-server-name",
        "name",
        "Name to verify in the certificate. Env: CONSUL_TLS_SERVER_NAME.",
    )
    .or("the address's host"),
];

/// Maximum size of a token file, in bytes.
const MAX_TOKEN_FILE_BYTES: u64 = 64 << 10;

const ASKED_DATACENTER: FlagSpec =
    value("datacenter", "name", "Datacenter to query.").or("the agent's");

/// Flags of commands that only the leader serves.
pub(super) const DATACENTER: &[FlagSpec] = &[ASKED_DATACENTER];

/// Flags of commands that any server can serve.
pub(super) const SERVER_FLAGS: &[FlagSpec] = &[
    ASKED_DATACENTER,
    switch(
        "stale",
        "Let any server respond, not only the leader. The result may be stale.",
    ),
];

/// The same flags for commands that the agent serves itself.
pub(super) const IGNORED_SERVER_FLAGS: &[FlagSpec] =
    &[value("datacenter", "name", NO_EFFECT), IGNORED_STALE];
pub(super) const IGNORED_STALE: FlagSpec = switch("stale", NO_EFFECT);

/// The process environment and I/O of a command. Tests substitute canned responses.
pub(super) trait CommandEnvironment {
    /// The name under which the program was invoked.
    fn program(&self) -> ProgramName;
    /// An environment variable, unless it is empty.
    fn var(&self, name: &str) -> Option<String>;
    /// Whether standard input is a terminal.
    fn stdin_is_terminal(&self) -> bool;
    /// Whether standard output is a terminal that understands escape sequences. Default: no.
    fn stdout_is_terminal(&self) -> bool {
        false
    }
    /// Asks a yes-or-no question on the terminal. Default: no.
    fn confirm(&self, _question: &str) -> bool {
        false
    }
    /// All of standard input.
    fn stdin(&self) -> io::Result<Vec<u8>>;
    /// One HTTP exchange.
    fn send(&self, to: &HttpAddress, request: HttpRequest) -> io::Result<HttpResponse>;
    /// Like `send`, with a file as the request body.
    fn upload(
        &self,
        to: &HttpAddress,
        request: HttpRequest,
        file: FileBody,
    ) -> io::Result<HttpResponse>;
    /// Runs a program to completion with `input` on its standard input. A non-zero exit is an error.
    fn run(&self, args: &[String], env: &[(&str, &str)], input: &[u8]) -> io::Result<()>;
    /// Prints `why` to standard error and sleeps.
    fn pause(&self, pause: Duration, why: &str) -> io::Result<()>;
    /// Like `send`, but streams a successful response's body to `into`.
    fn stream(
        &self,
        to: &HttpAddress,
        request: HttpRequest,
        into: &mut dyn io::Write,
    ) -> io::Result<HttpResponse>;
}

const TOKEN_HEADER: &str = "X-Consul-Token";

/// The query parameters that come from flags.
pub(super) trait ServerFlags {
    /// Adds `dc` and `stale` as the flags say.
    fn with_server_flags(self, args: &Args) -> Self;
}

impl ServerFlags for QueryParams {
    fn with_server_flags(self, args: &Args) -> QueryParams {
        self.with_some("dc", args.value("datacenter"))
            .with_some("stale", args.is_on("stale").then_some("true"))
    }
}

/// An HTTP client for one agent.
pub(super) struct Client<'a> {
    env: &'a dyn CommandEnvironment,
    endpoint: HttpAddress,
    headers: Vec<(&'static str, String)>,
}

impl<'a> Client<'a> {
    /// Selects the agent from the flags and environment.
    pub(super) fn new(args: &Args, env: &'a dyn CommandEnvironment) -> Result<Client<'a>, String> {
        let var = |name| env.var(name);
        let address = args
            .value("http-addr")
            .map(str::to_owned)
            .or_else(|| var("MUSTER_HTTP_ADDR"))
            .or_else(|| var("CONSUL_HTTP_ADDR"));
        let endpoint = located(address.as_deref().unwrap_or("127.0.0.1:8500"), args, env)?;
        let mut headers = Vec::new();
        if let Some(token) = token(args, env)? {
            if token.contains(char::is_control) {
                return Err("The token must be one line of text: check -token, -token-file and CONSUL_HTTP_TOKEN".to_owned());
            }
            headers.push((TOKEN_HEADER, token));
        }
        if let Some(login) = var("CONSUL_HTTP_AUTH") {
            use base64::Engine;
            headers.push((
                "Authorization",
                format!(
                    "Basic {}",
                    base64::engine::general_purpose::STANDARD.encode(login)
                ),
            ));
        }
        Ok(Client {
            env,
            endpoint,
            headers,
        })
    }

    /// Sends a request. Fails only if the agent is unreachable, with a hint in the message.
    pub(super) fn send(
        &self,
        method: &'static str,
        path: &str,
        query: QueryParams,
        body: Vec<u8>,
    ) -> Result<HttpResponse, String> {
        let request = self.request(method, path, query, body);
        self.env
            .send(&self.endpoint, request)
            .map_err(|error| self.unreachable(&error))
    }

    /// Streams a file in a `PUT`. Any status but 200 is an error.
    pub(super) fn upload(
        &self,
        path: &str,
        query: QueryParams,
        file: FileBody,
    ) -> Result<HttpResponse, String> {
        let request = self.request("PUT", path, query, Vec::new());
        let response = self
            .env
            .upload(&self.endpoint, request, file)
            .map_err(|error| self.unreachable(&error))?;
        if response.status == 200 {
            Ok(response)
        } else {
            Err(unexpected(&response))
        }
    }

    pub(super) fn request(
        &self,
        method: &'static str,
        path: &str,
        query: QueryParams,
        body: Vec<u8>,
    ) -> HttpRequest {
        HttpRequest {
            method,
            target: format!("{path}{}", query.0),
            headers: self.headers.clone(),
            body,
        }
    }

    /// Streams a long or endless response to `into`. The returned body is empty on success.
    pub(super) fn stream(
        &self,
        path: &str,
        query: QueryParams,
        into: &mut dyn io::Write,
    ) -> Result<HttpResponse, String> {
        let request = self.request("GET", path, query, Vec::new());
        let failed = |error| {
            SinkError::within(&error).map_or_else(
                || self.unreachable(&error),
                |why| format!("cannot write it: {why}"),
            )
        };
        self.env
            .stream(&self.endpoint, request, into)
            .map_err(failed)
    }

    /// Sends a request. Any status but 200 is an error.
    pub(super) fn succeed(
        &self,
        method: &'static str,
        path: &str,
        query: QueryParams,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        let response = self.send(method, path, query, body)?;
        if response.status == 200 {
            Ok(response.body)
        } else {
            Err(unexpected(&response))
        }
    }

    pub(super) fn json<T: DeserializeOwned>(
        &self,
        path: &str,
        query: QueryParams,
    ) -> Result<T, String> {
        decoded(&self.succeed("GET", path, query, Vec::new())?)
    }

    /// A client of the same agent with another token.
    pub(super) fn with_token(&self, token: &Secret) -> Client<'a> {
        let mut headers = self.headers.clone();
        headers.retain(|(name, _)| *name != TOKEN_HEADER);
        headers.push((TOKEN_HEADER, token.reveal().to_owned()));

        Client {
            env: self.env,
            endpoint: self.endpoint.clone(),
            headers,
        }
    }

    pub(super) fn has_token(&self, token: &Secret) -> bool {
        let mut headers = self.headers.iter();
        headers.any(|(name, value)| *name == TOKEN_HEADER && value == token.reveal())
    }

    pub(super) fn endpoint(&self) -> &HttpAddress {
        &self.endpoint
    }

    /// An async client for the same agent, for commands that wait on several things at once.
    pub(super) fn remote(&self, args: &Args) -> HttpAgent {
        HttpAgent::new(
            self.endpoint.clone(),
            self.headers.clone(),
            args.value("datacenter").map(str::to_owned),
        )
    }

    fn unreachable(&self, error: &io::Error) -> String {
        unanswered(&self.endpoint, error)
    }
}

fn token(args: &Args, env: &dyn CommandEnvironment) -> Result<Option<String>, String> {
    match (token_file(args, env), args.value("token")) {
        (Some(file), _) => read_token(&file).map(Some),
        (None, Some(token)) => Ok(Some(token.to_owned())),
        (None, None) => Ok(env.var("CONSUL_HTTP_TOKEN")),
    }
}

/// The file that the token comes from, unless `-token` gives one.
fn token_file(args: &Args, env: &dyn CommandEnvironment) -> Option<String> {
    let named = args.value("token-file").map(str::to_owned);
    named
        .or_else(|| env.var("CONSUL_HTTP_TOKEN_FILE"))
        .filter(|_| args.value("token").is_none())
}

/// The token file, if it holds no token. A pipe does not count, because it can be read only once.
pub(super) fn empty_token_file(args: &Args, env: &dyn CommandEnvironment) -> Option<String> {
    token_file(args, env)
        .filter(|file| std::path::Path::new(file).is_file())
        .filter(|file| read_token(file).is_ok_and(|token| token.is_empty()))
}

fn read_token(file: &str) -> Result<String, String> {
    let failed = |e: &dyn std::fmt::Display| format!("Error loading token file {file:?}: {e}");
    let text = decode_text(read_file(file, MAX_TOKEN_FILE_BYTES).map_err(|e| failed(&e))?)
        .map_err(|e| failed(&e))?;
    Ok(text.trim().to_owned())
}

/// Resolves `address` to an endpoint, with its TLS settings.
fn located(
    address: &str,
    args: &Args,
    env: &dyn CommandEnvironment,
) -> Result<HttpAddress, String> {
    match address.strip_prefix("unix://") {
        Some("") => Err(format!(
            "-http-addr {address:?} must name a socket, such as unix:///run/muster/http.sock"
        )),
        Some(path) => Ok(HttpAddress::Unix(path.into())),
        None => {
            let GivenAddress {
                host,
                port,
                scheme,
                prefix,
            } = endpoint(address)?;
            let in_tls = scheme == Some(AddressScheme::Https)
                || scheme.is_none() && https::is_asked_for(env);
            let https = in_tls
                .then(|| Https::new(args, env, muster_checks::dial::without_zone(&host)))
                .transpose()?;
            Ok(HttpAddress::Tcp {
                host,
                port,
                https,
                prefix,
            })
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressScheme {
    Http,
    Https,
}

/// A parsed agent address.
#[derive(Debug)]
struct GivenAddress {
    host: String,
    port: u16,
    scheme: Option<AddressScheme>,
    prefix: String,
}

/// `host`, `host:port`, `http://host:port`, `https://host:port`, `[ip6]:port` or `ip6:port`. Without a port it is the
/// scheme's, or 8500 without a scheme. With a scheme, a path may follow.
fn endpoint(address: &str) -> Result<GivenAddress, String> {
    let refused = |why: &str| {
        format!(
            "-http-addr {:?} {why}",
            muster_model::without_credentials(address)
        )
    };
    let (rest, default_port, scheme) = match address.split_once("://") {
        None => (address, 8500, None),
        Some(("http" | "tcp", rest)) => (rest, 80, Some(AddressScheme::Http)),
        Some(("https", rest)) => (rest, 443, Some(AddressScheme::Https)),
        Some((_, _)) => {
            return Err(refused(
                "must begin with http://, https:// or unix://, or have no scheme",
            ));
        }
    };
    let rest = rest.trim_end_matches('/');
    let path_start = rest.find('/').filter(|_| scheme.is_some());
    let (rest, prefix) = rest.split_at(path_start.unwrap_or(rest.len()));
    if prefix.contains(|it: char| !it.is_ascii_graphic() || "?#@".contains(it)) {
        return Err(refused("must have a plain path, without spaces or a query"));
    }

    let (host, port) = match rest
        .strip_prefix('[')
        .and_then(|inner| inner.split_once(']'))
    {
        Some((host, port)) => (host, port.strip_prefix(':')),
        None if rest.matches(':').count() > 1 => match rest.rsplit_once(':') {
            // `fd00::1:8500`: as in Consul, the part after the last colon is the port.
            Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => (host, Some(port)),
            _ => (rest, None),
        },
        None => rest
            .split_once(':')
            .map_or((rest, None), |(host, port)| (host, Some(port))),
    };
    let port = port.map_or(Some(default_port), |port| port.parse().ok());
    // As in Go, an empty host is this machine.
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    match port {
        Some(port) if !rest.is_empty() && !host.contains(['/', ' ', '?', '#', '@']) => {
            Ok(GivenAddress {
                host: host.replacen("%25", "%", 1),
                port,
                scheme,
                prefix: prefix.to_owned(),
            })
        }
        Some(_) | None => Err(refused("must be host:port, such as 127.0.0.1:8500")),
    }
}

#[cfg(test)]
mod tests {
    use super::endpoint;

    #[test]
    fn a_url_may_have_a_path() {
        for (text, prefix) in [
            ("http://h:1/consul/", Some("/consul")),
            ("https://[::1]/a/b", Some("/a/b")),
            ("http://h/", Some("")),
            ("http://h/a?b", None),
            ("h:1/consul", None),
        ] {
            assert_eq!(endpoint(text).ok().map(|it| it.prefix).as_deref(), prefix);
        }
    }

    #[test]
    fn an_address_may_have_a_scheme_and_a_port() {
        for (text, host, port) in [
            ("10.0.0.1:80", "10.0.0.1", 80),
            ("http://consul.local:8500/", "consul.local", 8500),
            ("http://consul.local", "consul.local", 80),
            ("https://consul.local:8501", "consul.local", 8501),
            ("https://consul.local", "consul.local", 443),
            ("localhost", "localhost", 8500),
            ("[::1]:8500", "::1", 8500),
            ("::1", "::1", 8500),
            (":8500", "127.0.0.1", 8500),
            ("http://[fe80::1%25eth0]:8500", "fe80::1%eth0", 8500),
        ] {
            let found = endpoint(text).unwrap();
            assert_eq!((found.host.as_str(), found.port), (host, port), "{text}");
        }
        for text in ["ftp://x", "x:port", "", "http://user@x", "x/y"] {
            assert!(endpoint(text).is_err(), "{text}");
        }
    }
}
