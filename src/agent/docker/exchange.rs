//! One request and its answer, on a connection of their own.

use super::ApiVersion;
use crate::agent::checks::http::{Body, ResponseError, ResponseHead, ResponseReader};
use crate::model::duration;
use crate::runtime::Runtime;
use crate::runtime::os_text;
use serde::Deserialize;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Longest complaint of the engine's that is read, in bytes.
const MAX_COMPLAINT_BYTES: usize = 64 * 1024;

/// Why the engine did not do what it was asked.
#[derive(Debug)]
pub enum DockerError {
    /// Nobody answers at the socket.
    Connect(PathBuf, io::Error),
    /// The connection broke.
    Stream(io::Error),
    /// The answer is not HTTP.
    Response(ResponseError),
    /// The engine refused a step.
    Refused {
        /// What was asked for.
        step: &'static str,
        /// The code.
        status: u16,
        /// Code and reason.
        status_line: String,
        /// The engine's words.
        said: String,
    },
    /// The engine's answer to a step is not what its interface says.
    Answer {
        /// What was asked for.
        step: &'static str,
    },
    /// An answer longer than anything sensible.
    TooLong {
        /// What was asked for.
        step: &'static str,
        /// The limit, in bytes.
        longest: usize,
    },
    /// No answer in time.
    Silent {
        /// What was asked for.
        step: &'static str,
        /// How long it was waited for.
        patience: Duration,
    },
    /// Something answers that is no Docker engine.
    NotDocker {
        /// Where it listens.
        socket: PathBuf,
    },
    /// The engine is older than all that can be used.
    TooOld {
        /// The newest version that it speaks.
        engine: ApiVersion,
        /// The oldest version that can be used.
        oldest: ApiVersion,
    },
}

impl fmt::Display for DockerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DockerError::Connect(path, cause) => write!(f, "dial unix {}: connect: {}", path.display(), os_text(cause)),
            DockerError::Stream(cause) => write!(f, "docker: {}", os_text(cause)),
            DockerError::Response(cause) => write!(f, "docker: {cause}"),
            DockerError::Refused { step, status_line, said, .. } => write!(f, "docker: {step}: {status_line}: {said}"),
            DockerError::Answer { step } => write!(f, "docker: {step}: the engine's answer cannot be read"),
            DockerError::TooLong { step, longest } => write!(f, "docker: {step}: the engine's answer is longer than {longest} bytes"),
            DockerError::Silent { step, patience } => write!(f, "docker: {step}: no answer for {}", duration::format(*patience)),
            DockerError::NotDocker { socket } => write!(f, "what listens at {} does not answer as a Docker engine does", socket.display()),
            DockerError::TooOld { engine, oldest } => {
                write!(f, "the Docker engine speaks version {engine} of its API, and {oldest} (Docker 1.12) is the oldest that can be used")
            }
        }
    }
}

impl std::error::Error for DockerError {}

impl DockerError {
    /// Whether the engine does not speak the version it was spoken to in: it was exchanged for another one. It says
    /// "client version 1.41 is too old. Minimum supported API version is 1.44, ..", or "too new".
    pub(super) fn is_about_version(&self) -> bool {
        match self {
            DockerError::Refused { status: 400, said, .. } => said.contains("too old") || said.contains("too new"),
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
                io::ErrorKind::PermissionDenied => {
                    Some("run as a member of the socket's group; in a container, with --group-add $(stat -c %g /var/run/docker.sock)")
                }
                io::ErrorKind::ConnectionRefused => Some(
                    "nothing listens there: is the engine running? If it was restarted since this container was started, start this container again",
                ),
                _ => None,
            },
            DockerError::NotDocker { .. } => Some("name the socket of Docker or Podman with docker.socket"),
            DockerError::TooOld { .. } => Some("upgrade Docker"),
            _ => None,
        }
    }
}

#[derive(Deserialize)]
struct DockerMessage {
    message: String,
}

/// What is asked of whom.
pub(super) struct Exchange<'a> {
    pub socket: &'a Path,
    /// What it is called in errors.
    pub step: &'static str,
    pub request: String,
}

/// A request without a body.
pub(super) fn get(path: &str) -> String {
    request("GET", path, "")
}

/// A request with a JSON body.
pub(super) fn post(path: &str, body: &str) -> String {
    request("POST", path, &format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
}

fn request(method: &str, path: &str, rest: &str) -> String {
    let rest = if rest.is_empty() { "\r\n" } else { rest };
    format!("{method} {path} HTTP/1.1\r\nHost: docker\r\nUser-Agent: Consul Health Check\r\nConnection: close\r\n{rest}")
}

/// An answer that is being read.
pub(super) struct Answering<R: Runtime> {
    stream: R::UnixStream,
    reader: ResponseReader,
    step: &'static str,
    /// What came last.
    piece: Vec<u8>,
    complaint: Vec<u8>,
}

impl<R: Runtime> Answering<R> {
    /// Sends a request.
    pub async fn begin(exchange: Exchange<'_>) -> Result<Answering<R>, DockerError> {
        let Exchange { socket, step, request } = exchange;
        let mut stream = R::unix_connect(socket).await.map_err(|cause| DockerError::Connect(socket.to_owned(), cause))?;
        stream.write_all(request.as_bytes()).await.map_err(DockerError::Stream)?;
        Ok(Answering {
            stream,
            reader: ResponseReader::new(Body::Allowed),
            step,
            piece: Vec::with_capacity(16 * 1024),
            complaint: Vec::new(),
        })
    }

    /// Whether the engine has said that it does what it was asked.
    pub fn is_accepted(&self) -> bool {
        self.reader.head().is_some_and(is_good)
    }

    /// Reads on and gives what comes of a good answer's body to `sink`. Nothing is lost if this is dropped while it
    /// waits. `false` at the answer's end.
    pub async fn read(&mut self, sink: &mut (dyn FnMut(&[u8]) + Send)) -> Result<bool, DockerError> {
        if !self.reader.is_done() {
            self.piece.clear();
            let n = self.stream.read_buf(&mut self.piece).await.map_err(DockerError::Stream)?;
            let mut pending = Vec::new();
            match n {
                0 => self.reader.end().map_err(DockerError::Response)?,
                _ => self.reader.take(&self.piece, &mut |bytes| pending.extend_from_slice(bytes)).map_err(DockerError::Response)?,
            }
            if self.is_accepted() {
                sink(&pending);
            } else {
                let room = MAX_COMPLAINT_BYTES.saturating_sub(self.complaint.len());
                self.complaint.extend_from_slice(&pending[..pending.len().min(room)]);
            }
        }
        match self.reader.head().filter(|head| self.reader.is_done() && !is_good(head)) {
            None => Ok(!self.reader.is_done()),
            Some(head) => Err(self.refusal(head)),
        }
    }

    fn refusal(&self, head: &ResponseHead) -> DockerError {
        let said = serde_json::from_slice(&self.complaint).map(|DockerMessage { message }| message);
        let said = said.unwrap_or_else(|_| String::from_utf8_lossy(&self.complaint).trim().to_owned());
        DockerError::Refused { step: self.step, status: head.status, status_line: head.status_line.clone(), said }
    }
}

/// One request to the end of its answer. The body of a good one goes to `sink`.
pub(super) async fn converse<R: Runtime>(exchange: Exchange<'_>, sink: &mut (dyn FnMut(&[u8]) + Send)) -> Result<(), DockerError> {
    let mut answering = Answering::<R>::begin(exchange).await?;
    while answering.read(sink).await? {}
    Ok(())
}

fn is_good(head: &ResponseHead) -> bool {
    matches!(head.status, 200..=299)
}
