//! One HTTP request to the Docker engine, on its own connection.

use super::ApiVersion;
use crate::response_error::{MAX_HEAD_BYTES, ResponseError};
use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use muster_http::{FetchError, HttpConnection, ResponseBody};
use muster_model::duration;
use muster_runtime::Runtime;
use muster_runtime::os_text;
use serde::Deserialize;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How much of an error response is read.
const MAX_COMPLAINT_BYTES: usize = 64 * 1024;

/// Why a Docker API request failed.
#[derive(Debug)]
pub enum DockerError {
    /// Connecting to the socket failed.
    Connect(PathBuf, io::Error),
    /// The connection broke.
    Stream(io::Error),
    /// The response is not valid HTTP.
    Response(ResponseError),
    /// The engine returned an error status.
    Refused {
        /// The operation, such as `inspect container`.
        step: &'static str,
        /// The HTTP status code.
        status: u16,
        /// Status code and reason phrase.
        status_line: String,
        /// The engine's error message.
        said: String,
    },
    /// The response body does not match the API.
    Answer {
        /// The operation, such as `inspect container`.
        step: &'static str,
    },
    /// The response exceeds the size limit.
    TooLong {
        /// The operation, such as `inspect container`.
        step: &'static str,
        /// The limit, in bytes.
        longest: usize,
    },
    /// The request timed out.
    Silent {
        /// The operation, such as `inspect container`.
        step: &'static str,
        /// The timeout that expired.
        patience: Duration,
    },
    /// The socket belongs to something other than a Docker engine.
    NotDocker {
        /// The socket's path.
        socket: PathBuf,
    },
    /// The engine's API version is unsupported.
    TooOld {
        /// The newest version that the engine supports.
        engine: ApiVersion,
        /// The oldest version that this client supports.
        oldest: ApiVersion,
    },
}

impl fmt::Display for DockerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DockerError::Connect(path, cause) => write!(
                f,
                "dial unix {}: connect: {}",
                path.display(),
                os_text(cause)
            ),
            DockerError::Stream(cause) => write!(f, "docker: {}", os_text(cause)),
            DockerError::Response(cause) => write!(f, "docker: {cause}"),
            DockerError::Refused {
                step,
                status_line,
                said,
                ..
            } => write!(f, "docker: {step}: {status_line}: {said}"),
            DockerError::Answer { step } => {
                write!(f, "docker: {step}: the engine's answer cannot be read")
            }
            DockerError::TooLong { step, longest } => write!(
                f,
                "docker: {step}: the engine's answer is longer than {longest} bytes"
            ),
            DockerError::Silent { step, patience } => write!(
                f,
                "docker: {step}: no answer for {}",
                duration::format(*patience)
            ),
            DockerError::NotDocker { socket } => write!(
                f,
                "what listens at {} does not answer as a Docker engine does",
                socket.display()
            ),
            DockerError::TooOld { engine, oldest } => {
                write!(
                    f,
                    "the Docker engine speaks version {engine} of its API, and {oldest} (Docker 1.12) is the oldest that can be used"
                )
            }
        }
    }
}

impl std::error::Error for DockerError {}

impl DockerError {
    /// Whether the engine rejected the API version, which means that it was upgraded or replaced. It then says "client
    /// version 1.41 is too old. Minimum supported API version is 1.44, ..", or "too new".
    pub(super) fn is_about_version(&self) -> bool {
        match self {
            DockerError::Refused {
                status: 400, said, ..
            } => said.contains("too old") || said.contains("too new"),
            _ => false,
        }
    }

    /// What an operator can do about it, if that is known.
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            DockerError::Connect(_, cause) => match cause.kind() {
                io::ErrorKind::NotFound => Some(
                    "in a container, mount the socket with -v /var/run/docker.sock:/var/run/docker.sock; elsewhere than there, name it with docker.socket",
                ),
                io::ErrorKind::PermissionDenied => Some(
                    "run as a member of the socket's group; in a container, with --group-add $(stat -c %g /var/run/docker.sock)",
                ),
                io::ErrorKind::ConnectionRefused => Some(
                    "nothing listens there: is the engine running? If it was restarted since this container was started, start this container again",
                ),
                _ => None,
            },
            DockerError::NotDocker { .. } => {
                Some("name the socket of Docker or Podman with docker.socket")
            }
            DockerError::TooOld { .. } => Some("upgrade Docker"),
            _ => None,
        }
    }
}

#[derive(Deserialize)]
struct DockerMessage {
    message: String,
}

/// One request to the engine.
pub(super) struct Exchange<'a> {
    pub socket: &'a Path,
    /// Names the request in errors.
    pub step: &'static str,
    pub path: &'a str,
    /// The JSON body of a POST; `None` for a GET.
    pub json: Option<String>,
}

/// A 2xx response whose body is still being read. Dropping it closes the socket.
pub(super) struct EngineResponse {
    body: ResponseBody,
    _connection: HttpConnection<String>,
}

impl EngineResponse {
    /// Sends the request and reads the response's head. A status other than 2xx is [`DockerError::Refused`].
    pub async fn open<R: Runtime>(exchange: Exchange<'_>) -> Result<EngineResponse, DockerError> {
        let Exchange {
            socket,
            step,
            path,
            json,
        } = exchange;
        let stream = R::unix_connect(socket)
            .await
            .map_err(|cause| DockerError::Connect(socket.to_owned(), cause))?;
        let request = if json.is_some() {
            Request::post(path).header(CONTENT_TYPE, "application/json")
        } else {
            Request::get(path)
        };
        let request = request
            .header(HOST, "docker")
            .header(USER_AGENT, "Consul Health Check")
            .header(CONNECTION, "close");
        let request = request
            .body(json.unwrap_or_default())
            .map_err(|error| DockerError::Stream(io::Error::other(error)))?;

        let opened = HttpConnection::open_like_go::<R>(stream, MAX_HEAD_BYTES).await;
        let mut connection = opened.map_err(broken)?;
        let (head, body) = connection.send(request).await.map_err(broken)?.into_parts();

        let mut response = EngineResponse {
            body,
            _connection: connection,
        };
        if head.status.is_success() {
            return Ok(response);
        }
        let mut text = Vec::new();
        while text.len() < MAX_COMPLAINT_BYTES
            && let Some(chunk) = response.chunk().await?
        {
            text.extend_from_slice(&chunk);
        }
        text.truncate(MAX_COMPLAINT_BYTES);
        let said = serde_json::from_slice(&text).map(|DockerMessage { message }| message);
        let said = said.unwrap_or_else(|_| String::from_utf8_lossy(&text).trim().to_owned());
        Err(DockerError::Refused {
            step,
            status: head.status.as_u16(),
            status_line: head.status.to_string(),
            said,
        })
    }

    /// The next part of the body, or `None` at its end. Cancel safe.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, DockerError> {
        self.body.chunk().await.map_err(broken)
    }
}

fn broken(error: FetchError) -> DockerError {
    match error.io_cause() {
        Some(cause) => DockerError::Stream(io::Error::new(cause.kind(), cause.to_string())),
        None if error.is_malformed() => {
            DockerError::Response(ResponseError::NotHttp(error.to_string()))
        }
        None => DockerError::Response(ResponseError::Ended { empty: false }),
    }
}

/// Sends one request and passes the whole body of a 2xx response to `sink`.
pub(super) async fn send<R: Runtime>(
    exchange: Exchange<'_>,
    sink: &mut (dyn FnMut(&[u8]) + Send),
) -> Result<(), DockerError> {
    let mut response = EngineResponse::open::<R>(exchange).await?;
    while let Some(chunk) = response.chunk().await? {
        sink(&chunk);
    }
    Ok(())
}
