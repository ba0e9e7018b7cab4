//! `top`: a live view of the cluster. Its three sources are polled independently, so that a slow one delays no other.

mod board;
mod screen;

use super::args::{FlagSpec, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, QueryParams, decoded, path};
use super::explain::NO_ROUTE;
use super::remote::HttpAgent;
use super::report::{CommandResult, Report};
use super::supervise::termination;
use board::Board;
use futures_util::FutureExt;
use futures_util::future::join_all;
use muster_model::{Timestamp, visible};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep, timeout};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const INTERVAL: FlagSpec = value(
    "interval",
    "duration",
    "Time between updates, from 100ms to 1m.",
)
.or("1s");
/// The agent waits for silent servers for up to 4.2 s.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a list is this many times as long as the list took, so that a large cluster is not kept busy.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The number of unhealthy services whose earlier changes are fetched at the start.
const MAX_HISTORIES: usize = 5;

pub(super) const COMMANDS: &[CliCommand] = &[CliCommand {
    name: "top",
    arguments: "",
    about: "Shows servers, members, services and load, live.",
    example: "-interval=500ms",
    flags: || [&[INTERVAL], CLIENT_FLAGS].concat(),
    action: Action::Report(run),
}];

/// An agent, and what it has reported.
struct Poller {
    agent: HttpAgent,
    interval: Duration,
    board: Mutex<Board>,
}

fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let interval = call
        .args
        .duration("interval")?
        .unwrap_or(Duration::from_secs(1));
    if !(100..=60_000).contains(&interval.as_millis()) {
        return Err(format!(
            "invalid value {interval:?} for flag -interval: must be from 100ms to 1m"
        ));
    }
    let agent = call.client()?.remote(&call.args);
    let poller = Arc::new(Poller {
        board: Mutex::new(Board::new(agent.to_string())),
        agent,
        interval,
    });
    Tokio::block_on(async {
        if !call.env.stdout_is_terminal() {
            return poller
                .one_frame()
                .await
                .map(Report::text)
                .map_err(|why| format!("Error: {}", visible(&why)));
        }
        let (mut interrupted, polling) = (Tokio::spawn(termination()?), poller.clone());
        drop(Tokio::spawn(async move { polling.follow().await }));
        let next = || {
            (&mut interrupted)
                .now_or_never()
                .is_none()
                .then(|| poller.board().frame(Tokio::wall()))
        };
        screen::show(call.env.var("NO_COLOR").is_none(), next)
            .map(|()| Report::default())
            .map_err(|error| format!("Error using the terminal: {error}"))
    })
}

impl Poller {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists may be long and links slow, so they get the time of a blocking query.
    async fn fetch<T: DeserializeOwned>(&self, path: &str, flags: &[&str]) -> Result<T, String> {
        let params = flags.iter().fold(QueryParams::default(), |params, flag| {
            params.with(flag, true)
        });
        let asked = self
            .agent
            .wait("GET", path, params, Vec::new(), Duration::from_secs(110))
            .await;
        asked
            .map_err(|error| error.to_string())
            .and_then(|response| {
                if response.status == 404 {
                    Err(NO_ROUTE.to_owned())
                } else {
                    decoded(&response.body)
                }
            })
    }

    async fn poll_servers(&self) -> Result<(), String> {
        let late = |_| {
            Err(format!(
                "no answer from {} within {AGENT_TIMEOUT:?}",
                self.agent
            ))
        };
        let diagnosis =
            timeout::<Tokio, _>(AGENT_TIMEOUT, self.fetch("/v1/explain/leader", &["quick"]))
                .await
                .unwrap_or_else(late);
        self.board()
            .update_servers(Tokio::wall(), diagnosis.clone());
        diagnosis.map(drop)
    }

    async fn poll_members(&self) {
        let members = self.fetch("/v1/agent/members", &["stale"]).await;
        self.board().update_members(Tokio::wall(), members);
    }

    async fn poll_services(&self) {
        let services = self
            .fetch("/v1/internal/ui/services", &["stale", "count-passing"])
            .await;
        self.board().update_services(Tokio::wall(), services);
    }

    /// Adds when the checks that do not pass now began to fail.
    async fn recall_changes(&self) {
        self.poll_services().await;
        let paths: Vec<_> = self
            .board()
            .unhealthy()
            .take(MAX_HISTORIES)
            .map(|name| format!("/v1/health/history/{}", path(name)))
            .collect();
        let histories = join_all(
            paths
                .iter()
                .map(|path| self.fetch::<Vec<Value>>(path, &["stale"]))
                .collect::<Vec<_>>(),
        )
        .await;
        for check in histories.into_iter().flatten().flatten() {
            let [since, id, node, status] = ["Since", "CheckID", "Node", "Status"]
                .map(|field| check[field].as_str().unwrap_or_default());
            if let Some(at) = Timestamp::parse_rfc3339(since).filter(|_| status != "passing") {
                self.board()
                    .note(at, format!("check {id} on {node}: {status}"));
            }
        }
    }

    /// Rates need two samples.
    async fn one_frame(&self) -> Result<String, String> {
        self.poll_servers().await?;
        sleep::<Tokio>(self.interval).await;
        self.poll_servers().await?;
        tokio::join!(biased; self.poll_members(), self.recall_changes());
        Ok(self.board().frame(Tokio::wall()).plain())
    }

    async fn follow(&self) {
        tokio::join!(
            biased;
            self.repeat(0, || self.poll_servers().map(drop)),
            self.repeat(PAUSE_FACTOR, || self.poll_members()),
            async {
                self.recall_changes().await;
                self.repeat(PAUSE_FACTOR, || self.poll_services()).await;
            },
        );
    }

    async fn repeat<F: Future<Output = ()>>(&self, pause_factor: u32, poll: impl Fn() -> F) {
        loop {
            let began = Tokio::now();
            poll().await;
            sleep::<Tokio>(
                (Tokio::now().since(began) * pause_factor)
                    .min(MAX_PAUSE)
                    .max(self.interval),
            )
            .await;
        }
    }
}
