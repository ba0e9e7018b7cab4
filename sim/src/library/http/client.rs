//! Builds and sends requests.

use super::{HttpError, Response, header_list, header_map};
use crate::harness::real_agent::HTTP;
use crate::harness::workload::{Connection, NoReply};
use crate::library::{context, program, time};
use hyper::{Method, Uri};
use serde::Serialize;
use sim_record::HostId;
use sim_world::{self as world, Topic};
use std::pin::Pin;
use std::time::Duration;

/// Longer than an agent holds a request while there is no leader.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// No run lasts so long.
const MAX_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

/// A GET request.
pub fn get(url: impl Into<String>) -> RequestBuilder {
    request("GET", url)
}

/// A PUT request.
pub fn put(url: impl Into<String>) -> RequestBuilder {
    request("PUT", url)
}

/// A POST request.
pub fn post(url: impl Into<String>) -> RequestBuilder {
    request("POST", url)
}

/// A DELETE request.
pub fn delete(url: impl Into<String>) -> RequestBuilder {
    request("DELETE", url)
}

/// A request with any method.
pub fn request(method: &str, url: impl Into<String>) -> RequestBuilder {
    RequestBuilder {
        method: method.to_owned(),
        url: url.into(),
        headers: Vec::new(),
        body: Ok(Vec::new()),
        timeout: DEFAULT_TIMEOUT,
    }
}

/// A request. Awaiting it sends it once, on a connection of its own, and gives a [`Response`] or an [`HttpError`].
#[derive(Debug, Clone)]
#[must_use = "a request is sent when it is awaited"]
pub struct RequestBuilder {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    body: Result<Vec<u8>, String>,
    timeout: Duration,
}

impl RequestBuilder {
    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl ToString) -> RequestBuilder {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Vec<u8>>) -> RequestBuilder {
        RequestBuilder {
            body: Ok(body.into()),
            ..self
        }
    }

    /// Sets the body to `value` as JSON.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> RequestBuilder {
        let body = serde_json::to_vec(value)
            .map_err(|error| format!("the body cannot be written as JSON: {error}"));
        RequestBuilder { body, ..self }.header("content-type", "application/json")
    }

    /// The limit for connecting and for the whole response together; by default 10 s. A blocking query needs more than
    /// its `wait`.
    pub fn timeout(self, timeout: Duration) -> RequestBuilder {
        RequestBuilder {
            timeout: timeout.min(MAX_TIMEOUT),
            ..self
        }
    }

    async fn send(self) -> Result<Response, HttpError> {
        let RequestBuilder {
            method,
            url,
            headers,
            body,
            timeout,
        } = self;
        // So that a loop which retries an immediate error does not spin.
        time::sleep(Duration::from_micros(100)).await;
        // A program that retries after any error would hide this mistake.
        let invalid = |rule| {
            let error = HttpError::Invalid(rule);
            program::log(&error);
            error
        };
        let (to, port, path) = locate(&url).map_err(invalid)?;
        let method = Method::try_from(method.as_str())
            .map_err(|_| invalid(format!("the method {method:?} must be a token such as GET")))?;
        let (headers, body) = (
            header_map(&headers).map_err(invalid)?,
            body.map_err(invalid)?,
        );

        let (mut connection, me, sent, began) = (
            Connection::to_port(to, port),
            context::me(),
            world::now(),
            time::now(),
        );
        let text = format!("{method} {url}");
        if time::timeout(timeout, connection.connect()).await != Ok(Ok(())) {
            world::with(|w| {
                world::timeline::request(
                    w,
                    (me, to),
                    sent,
                    None,
                    format!("{method} {path}: no connection"),
                );
                w.note_since(
                    sent,
                    Topic::Request,
                    format!("{me} asked {to} {method} {path}: no connection"),
                );
            });
            return Err(HttpError::NotSent(text));
        }
        match connection
            .ask_with(
                method,
                &path,
                headers,
                body.into(),
                timeout.saturating_sub(time::now() - began),
            )
            .await
        {
            Ok(reply) => Ok(Response {
                status: reply.status,
                headers: header_list(&reply.headers),
                body: reply.body.into(),
            }),
            Err(NoReply::NotSent) => Err(HttpError::NotSent(text)),
            Err(NoReply::Unknown) => Err(HttpError::NoResponse(text)),
        }
    }
}

impl IntoFuture for RequestBuilder {
    type Output = Result<Response, HttpError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// The host, the port, and the path with its query.
fn locate(url: &str) -> Result<(HostId, u16, String), String> {
    let rule = || {
        format!(
            "the URL {url:?} must be /PATH or http://HOST:PORT/PATH, with spaces and the like percent-encoded"
        )
    };
    let uri = Uri::try_from(url).map_err(|_| rule())?;
    let path = uri.query().map_or_else(
        || uri.path().to_owned(),
        |query| format!("{}?{query}", uri.path()),
    );
    match (uri.scheme_str(), uri.authority()) {
        (None, None) if path.starts_with('/') => Ok((context::agent(), HTTP, path)),
        (Some("http"), Some(at)) if at.port().is_some() || at.as_str() == at.host() => Ok((
            context::resolve(at.host())?,
            at.port_u16().unwrap_or(80),
            path,
        )),
        _ => Err(rule()),
    }
}
