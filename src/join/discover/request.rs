//! An HTTP request to a provider, and what its failure means.

use super::{json, text, xml};
use http::{Method, Uri};
use muster_config::Network;
use muster_model::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::net::IpAddr;

/// All but RFC 3986's unreserved characters.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// How much of a provider's error message is shown, in characters.
const MAX_MESSAGE_CHARS: usize = 300;

/// A request. It is not `Debug`, because it holds credentials.
#[derive(Clone)]
pub struct CloudRequest {
    /// The HTTP method.
    pub method: Method,
    /// The absolute URL.
    pub url: String,
    /// Names in lower case, without `host`.
    pub headers: Vec<(&'static str, String)>,
    /// The content.
    pub body: RequestBody,
}

/// The content of a [`CloudRequest`].
#[derive(Clone)]
pub enum RequestBody {
    /// No content.
    Empty,
    /// `application/x-www-form-urlencoded`.
    Form(Vec<(&'static str, String)>),
    /// A JSON object.
    Json(Value),
}

impl CloudRequest {
    /// A request without content.
    pub fn new(method: Method, url: String) -> CloudRequest {
        CloudRequest {
            method,
            url,
            headers: Vec::new(),
            body: RequestBody::Empty,
        }
    }

    /// A `GET` with a bearer token.
    pub(super) fn with_token(url: String, token: &str) -> CloudRequest {
        CloudRequest::new(Method::GET, url).header("authorization", format!("Bearer {token}"))
    }

    /// A `POST` of a form.
    pub(super) fn form(url: String, fields: &[(&'static str, &str)]) -> CloudRequest {
        let body = RequestBody::Form(
            fields
                .iter()
                .map(|(name, value)| (*name, (*value).to_owned()))
                .collect(),
        );
        CloudRequest {
            body,
            ..CloudRequest::new(Method::POST, url)
        }
        .header("content-type", "application/x-www-form-urlencoded")
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> CloudRequest {
        self.headers.push((name, value.into()));
        self
    }

    /// Adds a query parameter, if it has a value.
    pub(super) fn query(mut self, name: &str, value: Option<&str>) -> CloudRequest {
        if let Some(value) = value {
            let separator = if self.url.contains('?') { '&' } else { '?' };
            self.url = format!("{}{separator}{name}={}", self.url, escape(value));
        }
        self
    }

    /// The encoded content.
    pub fn content(&self) -> String {
        match &self.body {
            RequestBody::Empty => String::new(),
            RequestBody::Form(fields) => fields
                .iter()
                .map(|(name, value)| format!("{name}={}", escape(value)))
                .collect::<Vec<_>>()
                .join("&"),
            RequestBody::Json(object) => object.to_string(),
        }
    }

    /// Whether it uses TLS, its host and its port; `None` if the URL is invalid.
    pub fn origin(&self) -> Option<(bool, String, u16)> {
        let uri: Uri = self.url.parse().ok()?;
        let is_secure = uri
            .scheme_str()
            .filter(|scheme| matches!(*scheme, "http" | "https"))?
            == "https";
        Some((
            is_secure,
            uri.host()?.to_ascii_lowercase(),
            uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 }),
        ))
    }

    /// The provider's reason for an error status, and whether another attempt may succeed.
    pub fn refusal(&self, status: u16, body: &[u8]) -> (String, bool) {
        let mut reason = reason(body);
        // AWS throttles with 400 or 503, Google with 403.
        let is_throttled = ["Throttl", "RequestLimitExceeded", "Rate Limit Exceeded"]
            .iter()
            .any(|code| reason.contains(code));
        let fields = if let RequestBody::Form(fields) = &self.body {
            fields.as_slice()
        } else {
            &[]
        };
        for (name, value) in self.headers.iter().chain(fields) {
            let name = name.to_ascii_lowercase();
            let is_secret = ["authorization", "token", "secret", "assertion", "identity"]
                .iter()
                .any(|word| name.contains(word));
            if let Some(secret) = value
                .split_whitespace()
                .next_back()
                .filter(|_| is_secret && !name.ends_with("type"))
            {
                reason = reason.replace(secret, Secret::HIDDEN);
            }
        }
        let line: String = reason
            .chars()
            .take_while(|c| !c.is_control())
            .take(MAX_MESSAGE_CHARS)
            .collect();
        let separator = if line.is_empty() { "" } else { ": " };
        (
            format!("status {status}{separator}{line}"),
            is_throttled || matches!(status, 408 | 429 | 500 | 502..=504),
        )
    }
}

/// The code and message of an error, in any provider's shape.
fn reason(body: &[u8]) -> String {
    let parts = match json(body) {
        Ok(error) => {
            let code = ["/__type", "/error/code", "/error", "/reason", "/id"];
            let message = [
                "/message",
                "/Message",
                "/error/message",
                "/error_description",
                "/errors/0/reason",
            ];
            [code, message].map(|places| {
                places
                    .iter()
                    .find_map(|place| text(&error, place))
                    .map(str::to_owned)
            })
        }
        Err(_) => ["Error/Code", "Error/Message"].map(|path| {
            xml::texts(body, |at| at.ends_with(path))
                .ok()?
                .into_iter()
                .next()
        }),
    };
    parts.into_iter().flatten().collect::<Vec<_>>().join(": ")
}

/// Percent-encodes a path segment or a value.
pub(super) fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// An endpoint with a scheme, and without a final slash or the API's `version` path.
pub fn base_url(endpoint: &str, version: &str) -> String {
    let scheme = if endpoint.contains("://") {
        ""
    } else {
        "https://"
    };
    let endpoint = endpoint.trim_end_matches('/');
    format!(
        "{scheme}{}",
        endpoint.strip_suffix(version).unwrap_or(endpoint)
    )
}

/// The proxy for HTTPS requests to `host`, given the values of `HTTPS_PROXY` and `NO_PROXY`.
pub fn proxy_for(host: &str, port: u16, proxy: Option<String>, exceptions: &str) -> Option<String> {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let is_exempt = |exception: &str| {
        let name = exception
            .strip_suffix(&format!(":{port}"))
            .unwrap_or(exception)
            .trim_start_matches(['*', '.'])
            .to_ascii_lowercase();
        let in_network = Network::parse(exception)
            .zip(ip)
            .is_some_and(|(network, ip)| Network::any_allows(&[network], ip));
        exception == "*"
            || in_network
            || host == name
            || (!name.is_empty() && host.ends_with(&format!(".{name}")))
    };
    let is_direct = host == "localhost"
        || ip.is_some_and(|ip| ip.is_loopback())
        || exceptions.split(',').map(str::trim).any(is_exempt);
    proxy.filter(|_| !is_direct).map(|proxy| {
        if proxy.contains("://") {
            proxy
        } else {
            format!("http://{proxy}")
        }
    })
}
