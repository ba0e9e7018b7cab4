//! Reloads for `systemctl reload`. SIGHUP cannot tell its sender that a reload has failed, and the HTTP API may need a
//! token or a certificate that the unit does not have.
//!
//! A connection is the request. The reply is [`RELOAD_SUCCEEDED`], [`RELOAD_POSTPONED`] or the reason for a failure.

use crate::handle::Agent;
use futures_util::StreamExt;
use muster_config::{Config, SocketAccess};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, UnixConnections, sleep, timeout};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// The environment variable with the socket's path. The package's unit sets it.
pub const RELOAD_SOCKET: &str = "MUSTER_RELOAD_SOCKET";
/// The reply after a successful reload.
pub const RELOAD_SUCCEEDED: &str = "reloaded";
/// The reply of an agent that is still starting, if the files are valid. SIGHUP makes it reload once it has started.
pub const RELOAD_POSTPONED: &str = "starting";

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed `accept`, as without a free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type ReadConfig = Arc<dyn Fn() -> Result<Config, String> + Send + Sync>;

pub(super) struct ReloadSocket(Option<UnixConnections<<Tokio as Runtime>::UnixStream>>);

impl ReloadSocket {
    /// Listens if the variable is set. Like a signal, the socket is open only to the agent's user and root.
    pub(super) async fn open() -> ReloadSocket {
        let Some(path) = Tokio::variable(RELOAD_SOCKET) else {
            return ReloadSocket(None);
        };
        let access = SocketAccess {
            mode: Some(0o600),
            ..SocketAccess::default()
        };

        let listening = Tokio::unix_listen_with(Path::new(&path), &access).await;
        if let Err(error) = &listening {
            tracing::warn!(path, %error, "cannot listen on {RELOAD_SOCKET}: systemctl reload will not report failures");
        }
        ReloadSocket(listening.ok())
    }

    /// Never returns. Until the agent is `running`, it only checks the files.
    pub(super) async fn serve(self, running: &OnceLock<Agent<Tokio>>, reread: ReadConfig) {
        let Some(mut connections) = self.0 else {
            return std::future::pending().await;
        };

        loop {
            let Some(Ok((mut stream, _))) = connections.next().await else {
                sleep::<Tokio>(ACCEPT_PAUSE).await;
                continue;
            };

            let outcome = match running.get() {
                Some(agent) => match agent.reload().await {
                    Ok(_) => Ok(RELOAD_SUCCEEDED),
                    Err(why) => Err(why.to_string()),
                },
                None => check(reread.clone()).await.map(|()| RELOAD_POSTPONED),
            };
            if let Err(why) = &outcome {
                tracing::error!(%why, "reload failed; keeping the previous configuration");
            }

            let reply = outcome.map_or_else(|why| why, str::to_owned);
            // The caller may have given up, and the log has the result.
            let _ = timeout::<Tokio, _>(REPLY_TIMEOUT, stream.write_all(reply.as_bytes())).await;
        }
    }
}

async fn check(reread: ReadConfig) -> Result<(), String> {
    let read = Tokio::spawn_blocking(move || reread()).await;
    read.map_err(|error| error.to_string())?.map(drop)
}
