//! Docker's engine, asked over its Unix socket (Docker Engine API; Podman's service answers the same).
//!
//! Each request has a connection of its own, as `docker` itself has it. The version of the API is agreed on with the
//! engine and never fixed: Engine 29 refuses what is older than 1.44, Debian's 20.10 what is newer than 1.41.

mod events;
mod exchange;
mod exec;
mod rows;
mod version;

pub use events::{ContainerNews, DockerEvents};
pub use exchange::DockerError;
pub use exec::Exec;
pub use rows::{ContainerNetwork, NetworkGateway};
pub use version::ApiVersion;

use crate::logic::registrar::{Container, ListedContainer};
use crate::runtime::{OutputTail, Runtime, timeout};
use exchange::{Exchange, send};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use version::EngineVersion;

/// Where Docker's packages put the socket.
pub const USUAL_SOCKET: &str = "/var/run/docker.sock";

/// How long an answer may take. An engine that starts hundreds of containers at once is slow.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Longest answer about one thing that is read, in bytes.
const MAX_ANSWER_BYTES: usize = 4 << 20;

/// Longest list that is read, in bytes: some 20,000 containers.
const MAX_LIST_BYTES: usize = 64 << 20;

/// A Docker engine. Clones are the same.
#[derive(Debug, Clone)]
pub struct DockerClient<R> {
    socket: PathBuf,
    /// The version in which it is spoken to.
    version: Arc<Mutex<ApiVersion>>,
    runtime: PhantomData<R>,
}

impl<R: Runtime> DockerClient<R> {
    /// The engine that listens at `socket`, spoken to in a version that both sides know.
    ///
    /// # Errors
    /// Nobody listens there, or something else than an engine that can be talked to.
    pub async fn connect(socket: &Path) -> Result<DockerClient<R>, DockerError> {
        let version = Arc::new(Mutex::new(negotiate::<R>(socket).await?));
        Ok(DockerClient { socket: socket.to_owned(), version, runtime: PhantomData })
    }

    /// The version in which the engine is spoken to.
    pub fn version(&self) -> ApiVersion {
        *self.version.lock().expect("no panic while held")
    }

    /// The containers that run, paused ones too.
    pub async fn containers(&self) -> Result<Vec<ListedContainer>, DockerError> {
        self.read("list containers", "/containers/json", MAX_LIST_BYTES).await
    }

    /// Everything about a container; `None` if there is none of this ID.
    pub async fn container(&self, id: &str) -> Result<Option<Container>, DockerError> {
        let path = format!("/containers/{}/json", utf8_percent_encode(id, NON_ALPHANUMERIC));
        match self.read("inspect container", &path, MAX_ANSWER_BYTES).await {
            Ok(container) => Ok(Some(container)),
            Err(DockerError::Refused { status: 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The networks of this engine, with the addresses that the host has in them.
    pub async fn networks(&self) -> Result<Vec<ContainerNetwork>, DockerError> {
        self.read("list networks", "/networks", MAX_LIST_BYTES).await
    }

    /// What happens to containers from now on.
    pub async fn events(&self) -> Result<DockerEvents<R>, DockerError> {
        let mut again = true;
        loop {
            let path = self.versioned(&events::path());
            match timeout::<R, _>(TIMEOUT, DockerEvents::open(&self.socket, &path)).await {
                Ok(Err(error)) if again && error.is_about_version() => self.negotiate_again().await?,
                Ok(answered) => return answered,
                Err(_) => return Err(DockerError::Silent { step: "events", patience: TIMEOUT }),
            }
            again = false;
        }
    }

    /// Asks for a document. If the engine was exchanged for one that does not speak our version any more, another is
    /// agreed on, once.
    async fn read<T: DeserializeOwned>(&self, step: &'static str, path: &str, longest: usize) -> Result<T, DockerError> {
        let mut again = true;
        loop {
            match get::<R>(&self.socket, step, &self.versioned(path), longest).await {
                Err(error) if again && error.is_about_version() => self.negotiate_again().await?,
                Err(error) => return Err(error),
                Ok(body) => return serde_json::from_slice(&body).map_err(|_| DockerError::Answer { step }),
            }
            again = false;
        }
    }

    async fn negotiate_again(&self) -> Result<(), DockerError> {
        let version = negotiate::<R>(&self.socket).await?;
        *self.version.lock().expect("no panic while held") = version;
        Ok(())
    }

    fn versioned(&self, path: &str) -> String {
        format!("/v{}{path}", self.version())
    }
}

/// Runs a program in a container and gives what it writes to `output`; its exit code. The path carries no version: the
/// engine takes its newest.
///
/// An exec cannot be stopped through this interface: one that is dropped goes on in its container.
pub async fn execute<R: Runtime>(socket: &Path, exec: Exec<'_>, output: &mut OutputTail) -> Result<i64, DockerError> {
    exec::execute::<R>(socket, exec, output).await
}

async fn negotiate<R: Runtime>(socket: &Path) -> Result<ApiVersion, DockerError> {
    let stranger = || DockerError::NotDocker { socket: socket.to_owned() };
    let body = get::<R>(socket, "version", "/version", MAX_ANSWER_BYTES).await.map_err(|error| match error {
        DockerError::Response(_) | DockerError::Refused { .. } => stranger(),
        error => error,
    })?;
    let engine: EngineVersion = serde_json::from_slice(&body).map_err(|_| stranger())?;
    engine.agree()
}

/// The body of the answer to a GET.
async fn get<R: Runtime>(socket: &Path, step: &'static str, path: &str, longest: usize) -> Result<Vec<u8>, DockerError> {
    let mut body = Vec::new();
    let mut too_long = false;
    let mut keep = |piece: &[u8]| {
        too_long |= body.len() + piece.len() > longest;
        if !too_long {
            body.extend_from_slice(piece);
        }
    };
    let exchange = Exchange { socket, step, path, json: None };
    match timeout::<R, _>(TIMEOUT, send::<R>(exchange, &mut keep)).await {
        Ok(Ok(())) if too_long => Err(DockerError::TooLong { step, longest }),
        Ok(Ok(())) => Ok(body),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(DockerError::Silent { step, patience: TIMEOUT }),
    }
}

#[cfg(test)]
mod tests;
