//! URLs of HTTP checks and their redirects (RFC 3986), parsed like Go's `net/url`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::fmt;
use std::net::Ipv6Addr;

/// Characters to percent-encode in a request line. Existing escapes are kept.
const UNSENDABLE: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    fn as_str(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
        }
    }
}

/// An absolute URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub scheme: Scheme,
    /// `user:password`, percent-encoded.
    user: Option<String>,
    /// The zone of an IPv6 host.
    zone: Option<String>,
    /// Host and optional port, as in the `Host` header.
    pub authority: String,
    /// Path and query, encoded; it begins with `/`.
    pub target: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UrlError {
    /// Neither `http` nor `https`.
    Scheme(String),
    NoHost,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UrlError::Scheme(scheme) => write!(f, "unsupported protocol scheme {scheme:?}"),
            UrlError::NoHost => f.write_str("http: no Host in request URL"),
        }
    }
}

impl std::error::Error for UrlError {}

impl Url {
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| UrlError::Scheme(scheme_of(text).to_owned()))?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            other => return Err(UrlError::Scheme(other.to_owned())),
        };
        let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, authority) = match authority.rsplit_once('@') {
            Some((user, authority)) => (Some(user.to_owned()), authority),
            None => (None, authority),
        };
        let (authority, zone) = split_zone(authority);
        let authority = with_brackets(&authority);
        if matches!(authority.as_str(), "" | ":")
            || authority.contains(|c: char| c.is_whitespace() || c.is_control())
        {
            return Err(UrlError::NoHost);
        }
        Ok(Url {
            scheme,
            user,
            zone,
            authority,
            target: target_of(rest),
        })
    }

    /// Resolves a redirect's `location` against this URL (RFC 3986, section 5.2).
    pub fn join(&self, location: &str) -> Result<Url, UrlError> {
        if let Some(rest) = location.strip_prefix("//") {
            return Url::parse(&format!("{}://{rest}", self.scheme.as_str()));
        }
        if location.split_once("://").is_some_and(|(scheme, _)| {
            scheme
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
        }) {
            return Url::parse(location);
        }
        let path = self.target.split('?').next().unwrap_or("/");
        let location = location.split('#').next().unwrap_or("");
        let target = if location.is_empty() {
            self.target.clone()
        } else if location.starts_with('/') {
            without_dots(location)
        } else if location.starts_with('?') {
            format!("{path}{location}")
        } else {
            without_dots(&format!(
                "{}{location}",
                &path[..=path.rfind('/').unwrap_or(0)]
            ))
        };
        Ok(Url {
            target: target_of(&target),
            ..self.clone()
        })
    }

    /// `host:port` to connect to.
    pub fn dial_address(&self) -> String {
        let port = match self.scheme {
            Scheme::Http => 80,
            Scheme::Https => 443,
        };
        let address = match self.authority.strip_suffix(':') {
            Some(host) => format!("{host}:{port}"),
            None if has_port(&self.authority) => self.authority.clone(),
            None => format!("{}:{port}", self.authority),
        };

        match &self.zone {
            Some(zone) => address.replacen(']', &format!("%{zone}]"), 1),
            None => address,
        }
    }

    /// The host alone, without brackets.
    pub fn host(&self) -> &str {
        let host = if has_port(&self.authority) {
            self.authority.rsplit_once(':').map_or("", |(host, _)| host)
        } else {
            &self.authority
        };
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// The Basic `Authorization` value for the URL's user and password.
    pub fn authorization(&self) -> Option<String> {
        let user = self.user.as_ref()?;
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        let mut pair: Vec<u8> = percent_decode_str(name).collect();
        pair.push(b':');
        pair.extend(percent_decode_str(password));
        Some(format!("Basic {}", STANDARD.encode(pair)))
    }
}

fn scheme_of(text: &str) -> &str {
    text.split_once(':').map_or("", |(scheme, _)| scheme)
}

/// Takes the zone out of `[fe80::1%25eth0]:80` (RFC 6874). People also leave its percent sign unescaped.
fn split_zone(authority: &str) -> (String, Option<String>) {
    let split = || {
        let (host, port) = authority.split_once(']')?;
        let (address, zone) = host.split_once("%25").or_else(|| host.split_once('%'))?;
        Some((format!("{address}]{port}"), Some(zone.to_owned())))
    };
    split().unwrap_or_else(|| (authority.to_owned(), None))
}

/// Adds missing brackets around an IPv6 address. Clients that concatenate host and port omit them, and Go reads
/// `http://fd00::1:8080/` as port 8080.
fn with_brackets(authority: &str) -> String {
    let is_v6 = |host: &str| host.parse::<Ipv6Addr>().is_ok();
    match authority.rsplit_once(':') {
        Some((host, port)) if is_v6(host) => format!("[{host}]:{port}"),
        Some(_) if is_v6(authority) => format!("[{authority}]"),
        Some(_) | None => authority.to_owned(),
    }
}

fn has_port(authority: &str) -> bool {
    authority.rsplit_once(':').is_some_and(|(host, port)| {
        !port.contains(']') && (!host.contains(':') || host.ends_with(']'))
    })
}

/// The path and query in `rest`, which follows the authority.
fn target_of(rest: &str) -> String {
    let rest = rest.split('#').next().unwrap_or("");
    let sendable = utf8_percent_encode(rest, UNSENDABLE).to_string();
    if sendable.starts_with('/') {
        sendable
    } else {
        format!("/{sendable}")
    }
}

/// Removes `.` and `..` from the path (RFC 3986, section 5.2.4).
fn without_dots(target: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let mut kept: Vec<&str> = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        match segment {
            "." | ".." => {
                if segment == ".." {
                    kept.pop();
                }
                if is_last {
                    kept.push("");
                }
            }
            _ => kept.push(segment),
        }
    }
    format!("/{}{query}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::{Scheme, Url, UrlError};

    fn url(text: &str) -> Url {
        Url::parse(text).expect("an address")
    }

    #[test]
    fn an_address_says_whom_to_dial_and_what_to_ask() {
        for (text, dial, host, target) in [
            ("http://web", "web:80", "web", "/"),
            ("https://web", "web:443", "web", "/"),
            ("HTTP://web:8080/a b?c=d#e", "web:8080", "web", "/a%20b?c=d"),
            ("http://[::1]:8500?x", "[::1]:8500", "::1", "/?x"),
            ("http://[fe80::1]/p", "[fe80::1]:80", "fe80::1", "/p"),
            ("http://::1:8080/p", "[::1]:8080", "::1", "/p"),
            ("http://fd00::1/p", "[fd00::1]:80", "fd00::1", "/p"),
            ("http://:8080/", ":8080", "", "/"),
            (
                "http://[fe80::1%25eth0]:81",
                "[fe80::1%eth0]:81",
                "fe80::1",
                "/",
            ),
            (
                "http://[fe80::1%eth0]/",
                "[fe80::1%eth0]:80",
                "fe80::1",
                "/",
            ),
            ("http://web:/", "web:80", "web:", "/"),
            ("http://u:p@web/%7Ex", "web:80", "web", "/%7Ex"),
        ] {
            let url = url(text);
            assert_eq!(
                (
                    url.dial_address().as_str(),
                    url.host().trim_end_matches(':'),
                    url.target.as_str()
                ),
                (dial, host.trim_end_matches(':'), target)
            );
        }
        assert_eq!(url("https://web").scheme, Scheme::Https);
    }

    #[test]
    fn what_is_no_http_address_is_refused() {
        assert_eq!(Url::parse("web:80/x"), Err(UrlError::Scheme("web".into())));
        assert_eq!(
            Url::parse("ftp://web").map_err(|e| e.to_string()),
            Err("unsupported protocol scheme \"ftp\"".into())
        );
        assert_eq!(Url::parse("http:///x"), Err(UrlError::NoHost));
        assert_eq!(Url::parse("http://:/x"), Err(UrlError::NoHost));
        assert_eq!(Url::parse("http://a\r\nb/"), Err(UrlError::NoHost));
    }

    #[test]
    fn a_user_is_sent_encoded() {
        let url = url("http://me:p%40ss@web/");
        assert_eq!(url.authorization().as_deref(), Some("Basic bWU6cEBzcw=="));
    }

    #[test]
    fn a_redirect_is_resolved_against_where_it_came_from() {
        let from = url("http://web:80/a/b/c?q=1");
        for (location, target) in [
            ("d", "/a/b/d"),
            ("./d", "/a/b/d"),
            ("../d/", "/a/d/"),
            ("../../../d", "/d"),
            ("..", "/a/"),
            ("/x/./y?z#f", "/x/y?z"),
            ("?r=2", "/a/b/c?r=2"),
            ("", "/a/b/c?q=1"),
            ("/to?u=http://other/", "/to?u=http://other/"),
        ] {
            let joined = from.join(location).expect("an address");
            assert_eq!(
                (joined.authority.as_str(), joined.target.as_str()),
                ("web:80", target),
                "{location}"
            );
        }
        assert_eq!(
            from.join("//other/x").map(|u| (u.authority, u.target)),
            Ok(("other".into(), "/x".into()))
        );
        assert_eq!(
            from.join("https://other/x").map(|u| u.scheme),
            Ok(Scheme::Https)
        );
        assert!(from.join("ftp://other/").is_err());
    }
}
