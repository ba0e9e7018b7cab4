//! HTTP over the simulated network: requests to agents and to other programs, and a server.
//!
//! A URL is either a path, which goes to this host's [agent](crate::agent), or `http://HOST:PORT/path` with the name
//! or the address of any host. Await a request to send it.
//!
//! ```no_run
//! use sim::{Value, http, json};
//! use std::time::Duration;
//!
//! async fn register_and_watch() -> sim::Result {
//!     let service = json!({"Name": "web", "Address": sim::address(), "Port": 80});
//!     http::put("/v1/agent/service/register").json(&service).await?.error_for_status()?;
//!
//!     let first = http::get("http://n2:8500/v1/health/service/web").await?;
//!     let index = first.header("X-Consul-Index").ok_or("no index")?;
//!     let watch = http::get(format!("/v1/health/service/web?index={index}&wait=20s"));
//!     let instances: Value = watch.timeout(Duration::from_secs(25)).await?.json()?;
//!     sim::log(&instances[0]["Service"]["Address"]);
//!     Ok(())
//! }
//! ```

mod client;
mod server;

pub use client::{RequestBuilder, delete, get, post, put, request};
pub use server::{IncomingRequest, serve};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use std::borrow::Cow;

/// How much of a body an error shows, in characters.
const MAX_SHOWN_LEN: usize = 200;

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The method, the URL, a header or the body is invalid. Nothing was sent.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// There was no connection, so the request never left.
    #[error("{0} was not sent: no connection")]
    NotSent(String),
    /// The request was sent, and then it timed out or the connection broke. It may even take effect later.
    #[error("{0} got no response, and may have had an effect")]
    NoResponse(String),
    /// The status is not 2xx.
    #[error("status {status}: {body}")]
    Status {
        /// The status code.
        status: u16,
        /// The start of the body.
        body: String,
    },
    /// The body is not the expected JSON.
    #[error("unexpected JSON: {0}")]
    Json(String),
}

impl HttpError {
    /// False if the request certainly had no effect: it was never sent, or was refused with a 4xx status.
    pub fn may_have_had_effect(&self) -> bool {
        !matches!(
            self,
            HttpError::Invalid(_)
                | HttpError::NotSent(_)
                | HttpError::Status {
                    status: 400..500,
                    ..
                }
        )
    }
}

/// A complete response with any status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Response {
    /// A response for a handler of [`serve`].
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response {
            status,
            headers: Vec::new(),
            body: body.into(),
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl ToString) -> Response {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// The status code.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// The first value of a header. The case of `name` does not matter.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// The body.
    pub fn bytes(&self) -> &[u8] {
        &self.body
    }

    /// The body as text, with invalid UTF-8 replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Parses the body, whatever the status. If that fails and the status is not 2xx, the error is the status.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, HttpError> {
        parse_json(&self.body).map_err(|error| self.status_error().unwrap_or(error))
    }

    /// Turns a status other than 2xx into an error.
    pub fn error_for_status(self) -> Result<Response, HttpError> {
        self.status_error().map_or(Ok(self), Err)
    }

    fn status_error(&self) -> Option<HttpError> {
        (!(200..300).contains(&self.status)).then(|| HttpError::Status {
            status: self.status,
            body: start_of(&self.body),
        })
    }
}

fn start_of(body: &[u8]) -> String {
    String::from_utf8_lossy(body)
        .trim()
        .chars()
        .take(MAX_SHOWN_LEN)
        .collect()
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, HttpError> {
    serde_json::from_slice(body)
        .map_err(|error| HttpError::Json(format!("{error} in {:?}", start_of(body))))
}

fn find_header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.as_str())
}

fn header_list(headers: &HeaderMap) -> Vec<(String, String)> {
    headers
        .iter()
        .map(|(name, value)| {
            (
                name.to_string(),
                String::from_utf8_lossy(value.as_bytes()).into_owned(),
            )
        })
        .collect()
}

fn header_map(headers: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        let parsed = HeaderName::try_from(name)
            .ok()
            .zip(HeaderValue::try_from(value).ok());
        let rule = || {
            format!(
                "the header {name:?}: {value:?} must be a token and a value without control characters"
            )
        };
        let (name, value) = parsed.ok_or_else(rule)?;
        map.try_append(name, value)
            .map_err(|_| format!("{} headers are too many", headers.len()))?;
    }
    Ok(map)
}
