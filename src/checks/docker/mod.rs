//! A client for the Docker Engine API over a Unix socket. It also works with Podman's service.
//!
//! Each request uses its own connection, like the `docker` CLI. The API version is negotiated: Engine 29 rejects
//! versions below 1.44, and Debian's 20.10 those above 1.41.

pub mod container;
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

use container::{Container, ListedContainer};
use exchange::{Exchange, send};
use muster_runtime::{OutputTail, Runtime, timeout};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use version::EngineVersion;

/// The default path of the Docker socket.
pub const USUAL_SOCKET: &str = "/var/run/docker.sock";

/// An engine that starts hundreds of containers at once is slow to respond.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Applies to a response about a single object.
const MAX_ANSWER_BYTES: usize = 4 << 20;

/// Enough for about 20,000 containers.
const MAX_LIST_BYTES: usize = 64 << 20;

/// A client for one Docker engine. Clones share the negotiated API version.
#[derive(Debug, Clone)]
pub struct DockerClient<R> {
    socket: PathBuf,
    version: Arc<Mutex<ApiVersion>>,
    runtime: PhantomData<R>,
}

impl<R: Runtime> DockerClient<R> {
    /// Connects to `socket` and negotiates an API version.
    ///
    /// # Errors
    /// Nothing listens there, or it is not a supported Docker engine.
    pub async fn connect(socket: &Path) -> Result<DockerClient<R>, DockerError> {
        let version = Arc::new(Mutex::new(negotiate::<R>(socket).await?));
        Ok(DockerClient {
            socket: socket.to_owned(),
            version,
            runtime: PhantomData,
        })
    }

    /// The negotiated API version.
    pub fn version(&self) -> ApiVersion {
        *self.version.lock().expect("no panic while held")
    }

    /// The running containers, including paused ones.
    pub async fn containers(&self) -> Result<Vec<ListedContainer>, DockerError> {
        // Podman's plain list lacks paused containers.
        let filters = utf8_percent_encode(r#"{"status":["running","paused"]}"#, NON_ALPHANUMERIC);
        self.read(
            "list containers",
            &format!("/containers/json?filters={filters}"),
            MAX_LIST_BYTES,
        )
        .await
    }

    /// Inspects a container. `None` if it does not exist.
    pub async fn container(&self, id: &str) -> Result<Option<Container>, DockerError> {
        let Some(mut container) = self.inspect("inspect container", "containers", id).await? else {
            return Ok(None);
        };
        if container.is_pod_member() && !container.image.is_empty() {
            let image = self
                .inspect(
                    "inspect image",
                    "images",
                    container.image.trim_start_matches("sha256:"),
                )
                .await?;
            container.image_ports =
                image.map(|image| image.config.exposed_ports.into_keys().collect());
        }
        Ok(Some(container))
    }

    /// Inspects a container or an image, whose `Config` has the same shape. `None` if it does not exist.
    async fn inspect(
        &self,
        step: &'static str,
        kind: &str,
        id: &str,
    ) -> Result<Option<Container>, DockerError> {
        let path = format!("/{kind}/{}/json", utf8_percent_encode(id, NON_ALPHANUMERIC));
        match self.read(step, &path, MAX_ANSWER_BYTES).await {
            Ok(container) => Ok(Some(container)),
            Err(DockerError::Refused { status: 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The engine's networks, with the host's address in each.
    pub async fn networks(&self) -> Result<Vec<ContainerNetwork>, DockerError> {
        self.read("list networks", "/networks", MAX_LIST_BYTES)
            .await
    }

    /// Subscribes to container and network events.
    pub async fn events(&self) -> Result<DockerEvents<R>, DockerError> {
        let mut again = true;
        loop {
            let path = self.versioned(&events::path());
            match timeout::<R, _>(TIMEOUT, DockerEvents::open(&self.socket, &path)).await {
                Ok(Err(error)) if again && error.is_about_version() => {
                    self.negotiate_again().await?
                }
                Ok(answered) => return answered,
                Err(_) => {
                    return Err(DockerError::Silent {
                        step: "events",
                        patience: TIMEOUT,
                    });
                }
            }
            again = false;
        }
    }

    /// Fetches a JSON document. If the engine rejects the API version, it renegotiates and retries once.
    async fn read<T: DeserializeOwned>(
        &self,
        step: &'static str,
        path: &str,
        longest: usize,
    ) -> Result<T, DockerError> {
        let mut again = true;
        loop {
            match get::<R>(&self.socket, step, &self.versioned(path), longest).await {
                Err(error) if again && error.is_about_version() => self.negotiate_again().await?,
                Err(error) => return Err(error),
                Ok(body) => {
                    return serde_json::from_slice(&body).map_err(|_| DockerError::Answer { step });
                }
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

/// Runs a command in a container, writes its output to `output`, and returns its exit code. The requests name no API
/// version, so the engine uses its newest.
///
/// The API cannot stop an exec: if this future is dropped, the command keeps running.
pub async fn execute<R: Runtime>(
    socket: &Path,
    exec: Exec<'_>,
    output: &mut OutputTail,
) -> Result<i64, DockerError> {
    exec::execute::<R>(socket, exec, output).await
}

async fn negotiate<R: Runtime>(socket: &Path) -> Result<ApiVersion, DockerError> {
    let stranger = || DockerError::NotDocker {
        socket: socket.to_owned(),
    };
    let body = get::<R>(socket, "version", "/version", MAX_ANSWER_BYTES)
        .await
        .map_err(|error| match error {
            DockerError::Response(_) | DockerError::Refused { .. } => stranger(),
            error => error,
        })?;
    let engine: EngineVersion = serde_json::from_slice(&body).map_err(|_| stranger())?;
    engine.agree()
}

/// Sends a GET and returns the response body.
async fn get<R: Runtime>(
    socket: &Path,
    step: &'static str,
    path: &str,
    longest: usize,
) -> Result<Vec<u8>, DockerError> {
    let mut body = Vec::new();
    let mut too_long = false;
    let mut keep = |piece: &[u8]| {
        too_long |= body.len() + piece.len() > longest;
        if !too_long {
            body.extend_from_slice(piece);
        }
    };
    let exchange = Exchange {
        socket,
        step,
        path,
        json: None,
    };
    match timeout::<R, _>(TIMEOUT, send::<R>(exchange, &mut keep)).await {
        Ok(Ok(())) if too_long => Err(DockerError::TooLong { step, longest }),
        Ok(Ok(())) => Ok(body),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(DockerError::Silent {
            step,
            patience: TIMEOUT,
        }),
    }
}

#[cfg(test)]
mod tests;
