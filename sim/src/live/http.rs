//! One client's connection to one agent. A request is never sent twice.

use super::RequestError;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, Uri};
use muster_http::{HttpConnection, secure};
use muster_runtime::tokio::Tokio;
use muster_tls::MaybeTls;
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time;

const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The address of an agent.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The agent's name in the history.
    pub name: Arc<str>,
    /// A host name or IP address.
    pub host: String,
    /// The HTTP port.
    pub port: u16,
    /// Whether it speaks HTTPS.
    pub is_secure: bool,
}

impl Endpoint {
    /// Parses `host` or `host:port`, optionally prefixed with `http://` or `https://`.
    pub fn parse(text: &str, usual_port: u16) -> Result<Endpoint, String> {
        let rule =
            || format!("--http {text:?} must be host:port, perhaps behind http:// or https://");
        let uri: Uri = if text.contains("://") {
            text.to_owned()
        } else {
            format!("http://{text}")
        }
        .parse()
        .map_err(|_| rule())?;
        let (Some(scheme @ ("http" | "https")), Some(authority), "/") =
            (uri.scheme_str(), uri.authority(), uri.path())
        else {
            return Err(rule());
        };
        let port = if authority.as_str() == authority.host() {
            Some(usual_port)
        } else {
            authority.port_u16()
        };
        let port = port
            .filter(|_| !authority.host().is_empty() && !authority.as_str().contains('@'))
            .ok_or_else(rule)?;
        Ok(Endpoint {
            name: authority.as_str().into(),
            host: authority.host().to_owned(),
            port,
            is_secure: scheme == "https",
        })
    }
}

/// Credentials and timeout of all requests.
#[derive(Clone)]
pub struct Access {
    /// The ACL token.
    pub token: Option<HeaderValue>,
    /// Certificates, if an endpoint speaks HTTPS.
    pub tls: Option<Arc<ClientConfig>>,
    /// Timeout per request.
    pub timeout: Duration,
}

/// A connection that is opened on demand.
pub struct LiveConnection {
    to: Endpoint,
    access: Access,
    open: Option<HttpConnection>,
}

impl LiveConnection {
    /// Does not connect until the first request.
    pub fn new(to: Endpoint, access: Access) -> LiveConnection {
        LiveConnection {
            to,
            access,
            open: None,
        }
    }

    /// The same connection with another timeout per request.
    pub(super) fn with_timeout(mut self, timeout: Duration) -> LiveConnection {
        self.access.timeout = timeout;
        self
    }

    /// The agent's name in the history.
    pub fn name(&self) -> Arc<str> {
        self.to.name.clone()
    }

    /// The agent's name or address.
    pub fn host(&self) -> &str {
        &self.to.host
    }

    /// Sends a request with the token in the header `token_in`. Without a response the connection is closed.
    pub async fn ask(
        &mut self,
        method: Method,
        path: &str,
        token_in: &'static str,
        body: String,
    ) -> Result<Response<Bytes>, RequestError> {
        let timeout = self.access.timeout;
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", format!("{}:{}", self.to.host, self.to.port));
        if let Some(token) = &self.access.token {
            request = request.header(token_in, token);
        }
        let request = request
            .body(Full::from(body))
            .map_err(RequestError::failed)?;
        let mut http = match self.open.take().filter(|http| !http.is_closed()) {
            Some(http) => http,
            None => time::timeout(timeout, self.connect())
                .await
                .map_err(|_| RequestError::failed(format!("no connection within {timeout:?}")))??,
        };
        let exchange = async {
            http.ready().await.map_err(RequestError::failed)?;
            http.fetch(request, MAX_ANSWER_BYTES)
                .await
                .map_err(RequestError::unknown)
        };
        let answer = time::timeout(timeout, exchange)
            .await
            .map_err(|_| RequestError::unknown(format!("no answer within {timeout:?}")))??;
        self.open = Some(http);
        Ok(answer)
    }

    async fn connect(&self) -> Result<HttpConnection, RequestError> {
        let host = self.to.host.trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, self.to.port))
            .await
            .map_err(RequestError::failed)?;
        stream.set_nodelay(true).map_err(RequestError::failed)?;
        let stream = match self.access.tls.clone().filter(|_| self.to.is_secure) {
            None => MaybeTls::Plain(stream),
            Some(config) => secure(stream, config, host)
                .await
                .map_err(RequestError::failed)?,
        };
        HttpConnection::open::<Tokio>(stream)
            .await
            .map_err(RequestError::failed)
    }
}

/// A one-line summary of an unexpected response.
pub fn in_short(answer: &Response<Bytes>) -> String {
    format!(
        "{} {}",
        answer.status().as_u16(),
        answer.body()[..answer.body().len().min(200)]
            .trim_ascii()
            .escape_ascii()
    )
}

#[cfg(test)]
mod tests {
    use super::Endpoint;

    #[test]
    fn an_address_has_a_host_and_perhaps_a_scheme_and_a_port() {
        let parse = |text| Endpoint::parse(text, 8500).map(|it| (it.host, it.port, it.is_secure));
        assert_eq!(parse("a"), Ok(("a".to_owned(), 8500, false)));
        assert_eq!(parse("https://[::1]:1/"), Ok(("[::1]".to_owned(), 1, true)));
        for bad in ["", "a:99999", "ftp://a", "a:1/v1", ":1", "me@a:1", "a b"] {
            assert!(
                parse(bad).is_err_and(|rule| rule.contains("must be host:port")),
                "{bad}"
            );
        }
    }
}
