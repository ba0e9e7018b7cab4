//! `watch`: prints the watched data once, or runs a handler whenever it changes.

use super::args::{FlagArity, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{Client, QueryParams, ServerFlags, path, unexpected};
use super::report::{CommandResult, Report};
use muster_api::watch::{LastEvent, key, keys};
use muster_config::WatchTarget;
use muster_model::Backoff;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "filter",
        "expression",
        "Watch only results that match this filter (-type=services, nodes, service or checks).",
    ),
    value("key", "key", "Key to watch (-type=key)."),
    value("name", "name", "Event to watch (-type=event).").or("all events"),
    FlagSpec {
        takes: FlagArity::Truth,
        ..switch(
            "passingonly",
            "Watch only instances whose checks all pass (-type=service).",
        )
    },
    value("prefix", "prefix", "Key prefix to watch (-type=keyprefix)."),
    value(
        "service",
        "name",
        "Service to watch (-type=service or checks).",
    ),
    switch("shell", "Run COMMAND through a shell.").or("true"),
    value(
        "state",
        "status",
        "Watch only checks with this status (-type=checks).",
    ),
    value(
        "tag",
        "string",
        "Watch only instances with this tag (-type=service). May be repeated.",
    ),
    value(
        "type",
        "type",
        "What to watch: key, keyprefix, services, nodes, service, checks or event. Required.",
    ),
];

/// The wait time of each blocking query.
const WAIT: &str = "60s";
/// The maximum is small, so that watches resume soon after an agent's restart.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(2));

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let given = |name: &str| args.value(name).map(str::to_owned);
    let Some(kind) = args.value("type").filter(|kind| !kind.is_empty()) else {
        return Err("Watch type must be specified: -type=key, keyprefix, services, nodes, service, checks or event".to_owned());
    };
    if kind.starts_with("connect_") || kind == "agent_service" {
        return Err(format!("Type {kind} is not supported in the CLI tool"));
    }
    let target = WatchTarget::parse(
        kind,
        args.values("tag").map(str::to_owned).collect(),
        args.is_on("passingonly"),
        given,
    )?;
    if args
        .value("filter")
        .is_some_and(|filter| !filter.is_empty())
        && !["services", "nodes", "service", "checks"].contains(&kind)
    {
        return Err(format!(
            "-filter does not apply to -type={kind}, only to services, nodes, service and checks"
        ));
    }
    let mut watch = WatchLoop {
        call,
        client: call.client()?,
        target,
        last: LastEvent::default(),
    };
    let first = watch.look(0)?;
    if args.words.is_empty() {
        return Ok(Report {
            out: watch.shown(&first)?.unwrap_or_else(|| b"[]\n".to_vec()),
            ..Report::default()
        });
    }
    watch.follow(first)
}

struct WatchLoop<'a> {
    call: &'a Invocation<'a>,
    client: Client<'a>,
    target: WatchTarget,
    last: LastEvent,
}

/// An answer and its index.
#[derive(PartialEq)]
struct WatchedAnswer {
    index: u64,
    body: Vec<u8>,
}

impl WatchLoop<'_> {
    fn look(&self, after: u64) -> Result<WatchedAnswer, String> {
        let (place, query) = request(&self.target)?;
        let query = query.with_some(
            "filter",
            self.call
                .args
                .value("filter")
                .filter(|filter| !filter.is_empty()),
        );
        let query = query
            .with("pretty", "true")
            .with_server_flags(&self.call.args);
        let query = if after > 0 {
            query.with("index", after).with("wait", WAIT)
        } else {
            query
        };
        let response = self.client.send("GET", &place, query, Vec::new())?;
        match response.status {
            200 => Ok(WatchedAnswer {
                index: response.index.unwrap_or(0),
                body: response.body,
            }),
            // A key that is not there.
            404 => Ok(WatchedAnswer {
                index: response.index.unwrap_or(0),
                body: Vec::new(),
            }),
            _ => Err(unexpected(&response)),
        }
    }

    /// The handler's input for a response; `None` if there is nothing new.
    fn shown(&mut self, answer: &WatchedAnswer) -> Result<Option<Vec<u8>>, String> {
        let shown = match &self.target {
            WatchTarget::Key(_) => key(&answer.body).map(Some),
            WatchTarget::KeyPrefix(_) => keys(&answer.body).map(Some),
            WatchTarget::Event(_) => self.last.news(&answer.body),
            WatchTarget::Services
            | WatchTarget::Nodes
            | WatchTarget::Service { .. }
            | WatchTarget::ChecksOf(_)
            | WatchTarget::ChecksIn(_)
            | WatchTarget::Member(_)
            | WatchTarget::Query(_) => Ok(Some(answer.body.clone())),
        };
        shown.map_err(|error| format!("the answer is not what an agent sends: {error}"))
    }

    /// Runs the handler for the current data and then for every change, forever.
    fn follow(&mut self, first: WatchedAnswer) -> CommandResult {
        let mut seen = first;
        self.hand_over(&seen)?;
        let mut backoff = BACKOFF;
        loop {
            match self.look(seen.index) {
                Ok(next) => {
                    backoff.reset();
                    if next.body != seen.body {
                        self.hand_over(&next)?;
                    }
                    // If the index went backwards, the cluster was rebuilt, so start over. Event indexes are not
                    // monotonic.
                    let back =
                        next.index < seen.index && !matches!(self.target, WatchTarget::Event(_));
                    seen = WatchedAnswer {
                        index: if back { 0 } else { next.index },
                        body: next.body,
                    };
                }
                Err(error) => {
                    let pause = backoff.next_delay(Tokio::random());
                    self.call.env.pause(pause, &error).map_err(|_| error)?;
                }
            }
        }
    }

    fn hand_over(&mut self, answer: &WatchedAnswer) -> Result<(), String> {
        let Some(document) = self.shown(answer)? else {
            return Ok(());
        };
        let args = &self.call.args;
        let shell = args.value("shell").is_none_or(|_| args.is_on("shell"));
        let words = &args.words;
        let program = if shell {
            self.call.in_shell(words)
        } else {
            words.clone()
        };
        let index = answer.index.to_string();
        let env = [
            ("CONSUL_INDEX", index.as_str()),
            ("MUSTER_INDEX", index.as_str()),
        ];
        self.call
            .env
            .run(&program, &env, &document)
            .map_err(|e| format!("Error executing handler: {e}"))
    }
}

/// The path and query that `target` polls.
fn request(target: &WatchTarget) -> Result<(String, QueryParams), String> {
    let plain = QueryParams::default;
    Ok(match target {
        WatchTarget::Key(key) => (format!("/v1/kv/{}", path(key)), plain()),
        WatchTarget::KeyPrefix(prefix) => (
            format!("/v1/kv/{}", path(prefix)),
            plain().with("recurse", "true"),
        ),
        WatchTarget::Services => ("/v1/catalog/services".to_owned(), plain()),
        WatchTarget::Nodes => ("/v1/catalog/nodes".to_owned(), plain()),
        WatchTarget::Service {
            name,
            tags,
            passing,
        } => {
            let query = tags
                .iter()
                .fold(plain(), |query, tag| query.with("tag", tag));
            (
                format!("/v1/health/service/{}", path(name)),
                query.with_some("passing", passing.then_some("true")),
            )
        }
        WatchTarget::ChecksOf(service) => (format!("/v1/health/checks/{}", path(service)), plain()),
        WatchTarget::ChecksIn(state) => (format!("/v1/health/state/{}", path(state)), plain()),
        WatchTarget::Event(name) => (
            "/v1/event/list".to_owned(),
            plain().with_some("name", name.as_ref()),
        ),
        WatchTarget::Member(_) => {
            return Err(
                "a watch of member events must be defined in a configuration file".to_owned(),
            );
        }
        WatchTarget::Query(_) => {
            return Err("a watch of type query must be defined in a configuration file".to_owned());
        }
    })
}
