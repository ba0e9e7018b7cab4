//! Layer 4: the HTTP/1.1 client, on any [`Runtime`] and any stream.
//!
//! It never repeats a request and follows no redirect: only its caller knows whether that is safe. The caller also sets
//! the timeouts. Health checks have their own client, whose errors are those of Go's.
//!
//! This crate may use layer 0, `runtime` and `tls`.

mod error;
#[cfg(test)]
mod tests;

pub use error::FetchError;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use muster_model::quote;
use muster_runtime::Runtime;
use muster_tls::{MaybeTls, handshake_text};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;

/// The body of a request.
pub trait OutgoingBody:
    Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static
{
}

impl<B> OutgoingBody for B where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static
{
}

/// One connection, with one request at a time. It closes when it and its last response are dropped.
pub struct HttpConnection<B = Full<Bytes>> {
    sender: SendRequest<B>,
    /// The error with which the connection's task has ended, if no request was there to receive it.
    failure: Option<oneshot::Receiver<hyper::Error>>,
}

impl<B: OutgoingBody> HttpConnection<B> {
    /// Speaks HTTP on `stream`. Nothing is sent yet.
    pub async fn open<R: Runtime>(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<HttpConnection<B>, FetchError> {
        HttpConnection::start::<R>(Builder::new(), stream).await
    }

    /// Like [`open`](Self::open), with header names in title case as Go writes them, and a limit on a response's head.
    pub async fn open_like_go<R: Runtime>(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        max_head_bytes: usize,
    ) -> Result<HttpConnection<B>, FetchError> {
        let mut builder = Builder::new();
        builder
            .title_case_headers(true)
            .max_buf_size(max_head_bytes);
        HttpConnection::start::<R>(builder, stream).await
    }

    async fn start<R: Runtime>(
        builder: Builder,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<HttpConnection<B>, FetchError> {
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;

        let (report, failure) = oneshot::channel();
        drop(R::spawn(async move {
            if let Err(error) = connection.await {
                _ = report.send(error);
            }
        }));

        Ok(HttpConnection {
            sender,
            failure: Some(failure),
        })
    }

    /// Whether either end has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until a connection that was used before can take the next request. After an error here, none was sent.
    pub async fn ready(&mut self) -> Result<(), FetchError> {
        Ok(self.sender.ready().await?)
    }

    /// Sends `request`, and returns when the response's head has arrived. After an error its outcome is unknown.
    pub async fn send(
        &mut self,
        request: Request<B>,
    ) -> Result<Response<ResponseBody>, FetchError> {
        let error = match self.sender.send_request(request).await {
            Ok(response) => return Ok(response.map(ResponseBody)),
            Err(error) => error,
        };

        // hyper tells a request only that the connection is gone. The task knows why, such as a refused certificate.
        if error.is_canceled()
            && self.is_closed()
            && let Some(failure) = self.failure.take()
            && let Ok(cause) = failure.await
        {
            return Err(cause.into());
        }
        Err(error.into())
    }

    /// Sends `request`, and reads a response whose body has at most `max_bytes`.
    pub async fn fetch(
        &mut self,
        request: Request<B>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, FetchError> {
        let (head, body) = self.send(request).await?.into_parts();
        Ok(Response::from_parts(head, body.read_all(max_bytes).await?))
    }
}

/// The body of a response, as it arrives.
#[derive(Debug)]
pub struct ResponseBody(Incoming);

impl ResponseBody {
    /// The next part, or `None` at the end. Cancel safe.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, FetchError> {
        while let Some(frame) = self.0.frame().await {
            if let Ok(bytes) = frame?.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// The rest of the body, if that has at most `max_bytes`.
    pub async fn read_all(mut self, max_bytes: usize) -> Result<Bytes, FetchError> {
        let mut body = Vec::new();
        while let Some(bytes) = self.chunk().await? {
            if bytes.len() > max_bytes - body.len() {
                return Err(FetchError::TooLong(max_bytes));
            }
            body.extend_from_slice(&bytes);
        }
        Ok(body.into())
    }
}

/// Makes `stream` HTTPS. The server's certificate must be for `host`, which is a name or an address as a URL has it.
pub async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    config: Arc<ClientConfig>,
    host: &str,
) -> io::Result<MaybeTls<S>> {
    let host = host.trim_matches(['[', ']']);
    let Ok(name) = ServerName::try_from(host.to_owned()) else {
        let why = format!("{} is not a server's name", quote(host));
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    };

    match TlsConnector::from(config).connect(name, stream).await {
        Ok(secured) => Ok(MaybeTls::Tls(Box::new(secured.into()))),
        Err(error) => Err(io::Error::new(error.kind(), handshake_text(&error))),
    }
}
