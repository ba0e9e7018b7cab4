//! A program's HTTP server.

use super::{HttpError, Response, find_header, header_list, header_map, parse_json};
use crate::library::program::{Result, spawn};
use crate::library::{context, net, time};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// A larger request closes its connection.
const MAX_BODY_BYTES: usize = 16 << 20;
/// The pause while the host is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type RequestHandler =
    Rc<dyn Fn(IncomingRequest) -> Pin<Box<dyn Future<Output = Result<Response>>>>>;

/// A request that [`serve`] has received.
#[derive(Debug, Clone)]
pub struct IncomingRequest {
    method: hyper::Method,
    uri: hyper::Uri,
    headers: Vec<(String, String)>,
    body: Bytes,
}

impl IncomingRequest {
    /// The method, such as `GET`.
    pub fn method(&self) -> &str {
        self.method.as_str()
    }

    /// The path, without the query.
    pub fn path(&self) -> &str {
        self.uri.path()
    }

    /// The value of a query parameter, not percent-decoded. It is empty if the parameter has no `=`.
    pub fn query(&self, name: &str) -> Option<&str> {
        let mut pairs = self
            .uri
            .query()?
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value)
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

    /// Parses the body.
    pub fn json<T: DeserializeOwned>(&self) -> std::result::Result<T, HttpError> {
        parse_json(&self.body)
    }
}

/// Serves a port of this host, to other programs and to the agents' health checks. It returns only if the port is
/// taken; [`spawn`](crate::spawn) it to do something else meanwhile.
///
/// Each request is handled by a task of its own, which runs to its end even if the client is gone. A handler's error
/// fails the seed, as a program's does.
///
/// ```no_run
/// use sim::http::{self, Response};
///
/// async fn echo() -> sim::Result {
///     http::serve(80, |request| async move { Ok(Response::new(200, request.bytes())) }).await
/// }
/// ```
pub async fn serve<F>(port: u16, handler: impl Fn(IncomingRequest) -> F + 'static) -> Result
where
    F: Future<Output = Result<Response>> + 'static,
{
    listen(port, Rc::new(move |request| Box::pin(handler(request)))).await
}

async fn listen(port: u16, handler: RequestHandler) -> Result {
    let listener =
        net::listen(port).map_err(|error| format!("cannot serve port {port}: {error}"))?;
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let handler = handler.clone();
        let service = service_fn(move |request| respond(request, handler.clone()));
        drop(spawn(
            http1::Builder::new()
                .auto_date_header(false)
                .serve_connection(TokioIo::new(stream), service),
        ));
    }
}

/// An error closes the connection.
async fn respond(
    request: hyper::Request<Incoming>,
    handler: RequestHandler,
) -> std::io::Result<hyper::Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, MAX_BODY_BYTES)
        .collect()
        .await
        .map_err(std::io::Error::other)?
        .to_bytes();
    let request = IncomingRequest {
        method: head.method,
        uri: head.uri,
        headers: header_list(&head.headers),
        body,
    };
    let response = spawn(async move { context::require(handler(request).await.and_then(encode)) });
    response
        .await
        .ok_or_else(|| std::io::ErrorKind::Other.into())
}

fn encode(
    Response {
        status,
        headers,
        body,
    }: Response,
) -> Result<hyper::Response<Full<Bytes>>> {
    let mut response = hyper::Response::new(Full::from(body));
    let code = StatusCode::from_u16(status)
        .ok()
        .filter(|code| !code.is_informational());
    *response.status_mut() = code.ok_or_else(|| {
        format!("the status of a response is {status} and must be from 200 to 999")
    })?;
    *response.headers_mut() = header_map(&headers)?;
    Ok(response)
}
