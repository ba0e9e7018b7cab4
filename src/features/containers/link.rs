//! The connection to the Docker engine: its event stream, and reconnects.

use crate::rules::RegistrarInput;
use futures_util::future::{BoxFuture, FutureExt};
use muster_checks::docker::{DockerClient, DockerError, DockerEvents};
use muster_model::{Backoff, Instant};
use muster_runtime::{Runtime, sleep};
use std::path::PathBuf;
use std::time::Duration;

const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A restarted engine is back within seconds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), MAX_BACKOFF);

type Connected<R> = (DockerClient<R>, DockerEvents<R>);

enum LinkState<R: Runtime> {
    Connecting(BoxFuture<'static, Result<Connected<R>, DockerError>>),
    /// With the time of connecting.
    Open(Box<Connected<R>>, Instant),
}

pub(super) struct DockerLink<R: Runtime> {
    socket: PathBuf,
    state: LinkState<R>,
    backoff: Backoff,
    /// The reconnect delay. It also doubles while connections are short-lived, so that a proxy which closes each at
    /// once does not cause a full resync many times a second.
    backoff_after_end: Backoff,
    /// The last connection error that was logged.
    said: Option<String>,
}

impl<R: Runtime> DockerLink<R> {
    pub fn new(socket: PathBuf) -> DockerLink<R> {
        let state = LinkState::Connecting(connect(socket.clone(), Duration::ZERO));
        DockerLink {
            socket,
            state,
            backoff: BACKOFF,
            backoff_after_end: BACKOFF,
            said: None,
        }
    }

    /// The engine, while it is connected.
    pub fn client(&self) -> Option<&DockerClient<R>> {
        match &self.state {
            LinkState::Open(open, _) => Some(&open.0),
            LinkState::Connecting(_) => None,
        }
    }

    /// The next event. Cancel safe.
    pub async fn next(&mut self) -> RegistrarInput {
        loop {
            match &mut self.state {
                LinkState::Open(open, since) => match open.1.next().await {
                    Ok(update) => return RegistrarInput::Changed(update.container),
                    Err(error) => {
                        tracing::warn!(%error, "lost the connection to Docker; container services stay registered until it is back");
                        if R::now().since(*since) >= MAX_BACKOFF {
                            self.backoff_after_end.reset();
                        }
                        let delay = self.backoff_after_end.next_delay(R::random());
                        self.state = LinkState::Connecting(connect(self.socket.clone(), delay));
                        return RegistrarInput::Disconnected;
                    }
                },
                LinkState::Connecting(attempt) => match attempt.await {
                    Ok(open) => {
                        tracing::info!(socket = %self.socket.display(), api = %open.0.version(), "containers of this host are registered");
                        self.backoff.reset();
                        self.said = None;
                        self.state = LinkState::Open(Box::new(open), R::now());
                        return RegistrarInput::Connected;
                    }
                    Err(error) => self.failed(&error),
                },
            }
        }
    }

    fn failed(&mut self, error: &DockerError) {
        let text = error.to_string();
        if self.said.as_ref() != Some(&text) {
            let advice = error.advice().unwrap_or("it is tried again");
            tracing::warn!(
                error = text,
                advice,
                "cannot connect to Docker; containers are not registered"
            );
            self.said = Some(text);
        }

        let delay = self.backoff.next_delay(R::random());
        self.state = LinkState::Connecting(connect(self.socket.clone(), delay));
    }
}

/// Subscribes to events before containers are listed, so that none is missed in between.
fn connect<R: Runtime>(
    socket: PathBuf,
    pause: Duration,
) -> BoxFuture<'static, Result<Connected<R>, DockerError>> {
    async move {
        if !pause.is_zero() {
            sleep::<R>(pause).await;
        }
        let docker = DockerClient::connect(&socket).await?;
        let events = docker.events().await?;
        Ok((docker, events))
    }
    .boxed()
}
