//! A command's requests to an agent, each on a connection of its own.

use super::https::Https;
use super::upload::FileBody;
use bytes::Bytes;
use http_body_util::Full;
use muster_api::lock::TOKEN_HEADER;
use muster_checks::dial;
use muster_http::{HttpConnection, OutgoingBody};
use muster_model::ErrorKind;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, os_text, timeout};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

pub(super) use muster_client::{HttpRequest, HttpResponse};

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the response. Long, because a leaving server responds only after its drain time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The minimum throughput assumed when scaling timeouts, in bytes per second.
const MIN_THROUGHPUT: u64 = 1 << 20;
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// A connection to an agent over any transport.
pub(super) trait AgentConnection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> AgentConnection for T {}

pub(super) type AgentStream = Box<dyn AgentConnection>;

/// Where an agent serves HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HttpAddress {
    Tcp {
        /// A name or an address.
        host: String,
        port: u16,
        /// `None` for plaintext HTTP.
        https: Option<Https>,
        /// The path below which a proxy serves the API, such as `/consul`. Usually empty.
        prefix: String,
    },
    Unix(PathBuf),
}

impl HttpAddress {
    /// What precedes `/v1/` in a request's target.
    pub(super) fn prefix(&self) -> &str {
        match self {
            HttpAddress::Tcp { prefix, .. } => prefix,
            HttpAddress::Unix(_) => "",
        }
    }

    /// The value of the `Host` header.
    pub(super) fn authority(&self) -> String {
        match self {
            HttpAddress::Tcp { host, port, .. } if host.contains(':') => {
                format!("[{}]:{port}", dial::without_zone(host))
            }
            HttpAddress::Tcp { host, port, .. } => format!("{host}:{port}"),
            HttpAddress::Unix(_) => "localhost".to_owned(),
        }
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HttpAddress::Tcp { https: None, .. } => {
                write!(f, "http://{}{}", self.authority(), self.prefix())
            }
            HttpAddress::Tcp { https: Some(_), .. } => {
                write!(f, "https://{}{}", self.authority(), self.prefix())
            }
            HttpAddress::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// A response from this head, with an empty body.
fn response_of(head: &::http::response::Parts) -> HttpResponse {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let index = text("x-consul-index").and_then(|text| text.parse().ok());
    HttpResponse {
        status: head.status.as_u16(),
        index,
        error_name: text(ErrorKind::HEADER).map(str::to_owned),
        lock_token: text(TOKEN_HEADER).map(str::to_owned),
        is_filtered: text("x-consul-results-filtered-by-acls") == Some("true"),
        body: Vec::new(),
    }
}

/// Sends the request and waits for the whole answer.
pub(super) fn send(to: &HttpAddress, request: HttpRequest) -> io::Result<HttpResponse> {
    Tokio::block_on(round_trip(to, request, RESPONSE_TIMEOUT))
}

/// The async form of [`send`]. `limit` limits the wait for the response once connected.
pub(super) async fn round_trip(
    to: &HttpAddress,
    request: HttpRequest,
    limit: Duration,
) -> io::Result<HttpResponse> {
    deliver(to, message(to, request)?, limit).await
}

/// Like [`send`], but streams a file as the body instead of the request's own.
pub(super) fn upload(
    to: &HttpAddress,
    request: HttpRequest,
    file: FileBody,
) -> io::Result<HttpResponse> {
    let limit = RESPONSE_TIMEOUT + Duration::from_secs(file.left() / MIN_THROUGHPUT);
    let message = message(to, request)?.map(|_| file);
    Tokio::block_on(deliver(to, message, limit))
}

async fn deliver(
    to: &HttpAddress,
    message: hyper::Request<impl OutgoingBody>,
    limit: Duration,
) -> io::Result<HttpResponse> {
    let stream = timeout::<Tokio, _>(CONNECT_TIMEOUT.min(limit), connect(to))
        .await
        .map_err(|_| late("connecting"))??;
    timeout::<Tokio, _>(limit, exchange(stream, message))
        .await
        .map_err(|_| late("the answer"))?
}

/// Sends the request and passes a successful response's body to `print` as it arrives. Timeouts apply only to
/// connecting and to the response head.
pub(super) async fn stream(
    to: &HttpAddress,
    request: HttpRequest,
    print: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<HttpResponse> {
    let stream = timeout::<Tokio, _>(CONNECT_TIMEOUT, connect(to))
        .await
        .map_err(|_| late("connecting"))??;
    print_while_it_comes(stream, to, request, print).await
}

/// An error from writing the response to its destination, as opposed to an error of the agent.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SinkError(pub(super) io::Error);

impl SinkError {
    /// Extracts it from an error of [`stream`], if that was the cause.
    pub(super) fn within(error: &io::Error) -> Option<&io::Error> {
        error
            .get_ref()?
            .downcast_ref::<SinkError>()
            .map(|sink| &sink.0)
    }
}

fn late(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} took too long"))
}

async fn print_while_it_comes(
    stream: AgentStream,
    to: &HttpAddress,
    request: HttpRequest,
    mut print: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<HttpResponse> {
    let message = message(to, request)?;
    let mut connection = HttpConnection::open::<Tokio>(stream).await?;
    let head = timeout::<Tokio, _>(RESPONSE_TIMEOUT, connection.send(message)).await;
    let (head, mut body) = head.map_err(|_| late("the answer"))??.into_parts();

    let mut response = response_of(&head);
    if !head.status.is_success() {
        response.body = body.read_all(MAX_RESPONSE_BYTES).await?.into();
        return Ok(response);
    }

    // A server that shuts down abruptly truncates the last chunk. Treat that as a normal end.
    while let Ok(Some(bytes)) = body.chunk().await {
        print(&bytes).map_err(|error| io::Error::other(SinkError(error)))?;
    }
    Ok(response)
}

fn message(to: &HttpAddress, request: HttpRequest) -> io::Result<hyper::Request<Full<Bytes>>> {
    let builder = hyper::Request::builder()
        .method(request.method)
        .uri(format!("{}{}", to.prefix(), request.target))
        .header("Host", to.authority());
    let builder = request
        .headers
        .into_iter()
        .fold(builder, |builder, (name, value)| {
            builder.header(name, value)
        });
    builder
        .body(Full::new(Bytes::from(request.body)))
        .map_err(io::Error::other)
}

pub(super) async fn connect(to: &HttpAddress) -> io::Result<AgentStream> {
    // Use Go's wording, which scripts match on.
    let undialled = |network: &str, error: io::Error| {
        io::Error::new(error.kind(), format!("dial {network}: {}", os_text(&error)))
    };
    match to {
        HttpAddress::Unix(path) => Ok(Box::new(
            Tokio::unix_connect(path)
                .await
                .map_err(|e| undialled("unix", e))?,
        )),
        HttpAddress::Tcp {
            host, port, https, ..
        } => {
            let stream = dial::tcp_at::<Tokio>(host, *port)
                .await
                .map_err(|e| undialled("tcp", e.into()))?;
            match https {
                None => Ok(Box::new(stream)),
                Some(https) => Ok(Box::new(https.secure(stream).await?)),
            }
        }
    }
}

async fn exchange(
    stream: AgentStream,
    message: hyper::Request<impl OutgoingBody>,
) -> io::Result<HttpResponse> {
    let mut connection = HttpConnection::open::<Tokio>(stream).await?;
    let (head, body) = connection
        .fetch(message, MAX_RESPONSE_BYTES)
        .await?
        .into_parts();

    Ok(HttpResponse {
        body: body.into(),
        ..response_of(&head)
    })
}

#[cfg(test)]
mod tests {
    use super::{HttpAddress, HttpRequest, HttpResponse, RESPONSE_TIMEOUT, round_trip};
    use futures_util::future;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Runtime, TcpListener};
    use std::io;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Serves one connection: returns what was read up to the end of `until`, having answered `answer`.
    async fn serve_one(
        listener: &<Tokio as Runtime>::TcpListener,
        until: &[u8],
        answer: &[u8],
    ) -> Vec<u8> {
        let (mut stream, _) = listener.accept().await.unwrap();
        let (mut read, mut chunk) = (Vec::new(), [0; 1024]);
        while !read.ends_with(until) {
            let n = stream.read(&mut chunk).await.unwrap();
            assert_ne!(
                n,
                0,
                "the request ends early: {:?}",
                String::from_utf8_lossy(&read)
            );
            read.extend(&chunk[..n]);
        }
        stream.write_all(answer).await.unwrap();
        read
    }

    fn exchange(answer: &[u8]) -> (io::Result<HttpResponse>, String) {
        Tokio::block_on(async {
            let listener = Tokio::tcp_listen("127.0.0.1:0".parse().unwrap())
                .await
                .unwrap();
            let to = HttpAddress::Tcp {
                host: "localhost".to_owned(),
                port: TcpListener::local_addr(&listener).unwrap().port(),
                https: None,
                prefix: String::new(),
            };
            let headers = vec![("X-Consul-Token", "t".to_owned())];
            let request = HttpRequest {
                method: "PUT",
                target: "/v1/kv/a%20b?flags=1".to_owned(),
                headers,
                body: b"the body".to_vec(),
            };
            let (response, read) = future::join(
                round_trip(&to, request, RESPONSE_TIMEOUT),
                serve_one(&listener, b"the body", answer),
            )
            .await;
            (response, String::from_utf8(read).unwrap())
        })
    }

    #[test]
    fn a_request_and_its_answer_cross_a_real_socket() {
        let (response, request) = exchange(
            b"HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\nX-Muster-Lock-Token: t\r\nX-Muster-Error: e\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ntrue\r\n1\r\n\n\r\n0\r\n\r\n",
        );
        let expected = HttpResponse {
            status: 200,
            index: Some(7),
            error_name: Some("e".to_owned()),
            lock_token: Some("t".to_owned()),
            is_filtered: false,
            body: b"true\n".to_vec(),
        };
        assert_eq!(response.unwrap(), expected);
        assert!(
            request.starts_with("PUT /v1/kv/a%20b?flags=1 HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            request.contains("x-consul-token: t\r\n") && request.contains("content-length: 8\r\n"),
            "{request}"
        );
    }

    #[test]
    fn what_is_printed_while_it_comes_may_break_off_and_a_refusal_is_not_printed() {
        let streamed = |answer: &'static [u8]| {
            Tokio::block_on(async {
                let listener = Tokio::tcp_listen("127.0.0.1:0".parse().unwrap())
                    .await
                    .unwrap();
                let to = HttpAddress::Tcp {
                    host: "localhost".to_owned(),
                    port: TcpListener::local_addr(&listener).unwrap().port(),
                    https: None,
                    prefix: String::new(),
                };
                let request = HttpRequest {
                    method: "GET",
                    target: "/x".to_owned(),
                    headers: vec![],
                    body: vec![],
                };
                let stream = super::connect(&to).await.unwrap();
                let mut printed = Vec::new();
                let print = |bytes: &[u8]| {
                    printed.extend_from_slice(bytes);
                    Ok(())
                };
                let streamed = super::print_while_it_comes(stream, &to, request, print);
                let response = future::join(streamed, serve_one(&listener, b"\r\n\r\n", answer))
                    .await
                    .0
                    .unwrap();
                (
                    response.status,
                    String::from_utf8(response.body).unwrap(),
                    String::from_utf8(printed).unwrap(),
                )
            })
        };
        let chunks =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\none\n\r\n4\r\ntwo\n\r\n";
        assert_eq!(
            streamed(chunks),
            (200, String::new(), "one\ntwo\n".to_owned())
        );
        assert_eq!(
            streamed(b"HTTP/1.1 400 B\r\nContent-Length: 2\r\n\r\nno"),
            (400, "no".to_owned(), String::new())
        );
    }

    #[test]
    fn an_answer_that_breaks_off_is_an_error() {
        assert!(
            exchange(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")
                .0
                .is_err()
        );
        assert!(exchange(b"").0.is_err());
    }
}
