//! Lists the locks that end with some nodes.

use super::ROUTE;
use crate::call::Invocation;
use crate::client::{QueryParams, decoded, path};
use muster_api::migration::{MigrationStatus, NodeLock};
use muster_model::{duration, quote};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use muster_state::migration::MigrationPhase;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) enum EndingLocks {
    None,
    Listed(Vec<NodeLock>),
    /// The nodes have this many sessions, if that is known.
    Unlisted {
        sessions: Option<usize>,
        why: String,
    },
}

impl EndingLocks {
    pub fn at_switch(
        call: &Invocation<'_>,
        status: &MigrationStatus,
        limit: Duration,
    ) -> EndingLocks {
        let may_switch = status.phase == Some(MigrationPhase::Following) && !status.aborted;
        if !may_switch || !status.errors.is_empty() {
            return EndingLocks::None;
        }
        EndingLocks::of(call, &status.retired_by_switch(), limit)
    }

    pub fn of(call: &Invocation<'_>, nodes: &[&str], limit: Duration) -> EndingLocks {
        let mut sessions = None;
        let list = async {
            let agent = call.client()?.remote(&call.args);
            let ask = async |method, target: &str, body: String| {
                let response =
                    agent.wait(method, target, QueryParams::default(), body.into(), limit);
                Ok::<_, String>(response.await.map_err(|why| why.to_string())?.body)
            };

            // Most nodes have no session, and the keys need not be read then.
            let target = match nodes {
                [] => return Ok(Vec::new()),
                [node] => format!("/v1/session/node/{}", path(node)),
                _ => "/v1/session/list".to_owned(),
            };
            let all: Vec<Value> = decoded(&ask("GET", &target, String::new()).await?)?;
            let names = all.iter().filter_map(|session| session["Node"].as_str());
            let ending = names.filter(|name| nodes.iter().any(|it| it.eq_ignore_ascii_case(name)));
            if *sessions.insert(ending.count()) == 0 {
                return Ok(Vec::new());
            }

            let request = json!({"Nodes": nodes}).to_string();
            let body = ask("PUT", &format!("{ROUTE}/locks"), request).await?;
            decoded::<MigrationStatus>(&body).map(|status| status.held_locks)
        };

        let listed = Tokio::block_on(async { timeout::<Tokio, _>(limit, list).await });
        let too_slow = |_| {
            Err(format!(
                "it takes longer than -timeout, {}",
                duration::format(limit)
            ))
        };
        match listed.unwrap_or_else(too_slow) {
            Ok(locks) => EndingLocks::Listed(locks),
            Err(why) => EndingLocks::Unlisted { sessions, why },
        }
    }

    /// `None` if they are unknown.
    pub fn listed(&self) -> Option<&[NodeLock]> {
        match self {
            EndingLocks::None => Some(&[]),
            EndingLocks::Listed(locks) => Some(locks),
            EndingLocks::Unlisted { .. } => None,
        }
    }

    /// What ends, for an operator.
    pub fn lines(&self) -> Vec<String> {
        let line = |lock: &NodeLock| {
            format!(
                "the lock {} of a session on {}",
                quote(&lock.key),
                lock.node
            )
        };

        match self {
            EndingLocks::None => Vec::new(),
            EndingLocks::Listed(locks) => locks.iter().map(line).collect(),
            EndingLocks::Unlisted { sessions, why } => {
                let count = sessions.map_or("any".to_owned(), |count| count.to_string());
                vec![format!(
                    "{count} sessions on Consul's side, whose locks cannot be listed: {why}"
                )]
            }
        }
    }
}
