//! `lock -who`: who holds a lock, since when, and who waits.

use super::checked_prefix;
use crate::call::Invocation;
use crate::client::path;
use crate::remote::{HttpAgent, RemoteError};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use futures_util::{StreamExt, stream};
use muster_client::lock::place::{KeyRow, conflict, rows, wait_query};
use muster_client::lock::roster::{self, ContenderRole, RosterEntry};
use muster_client::lock::session::node_of;
use muster_client::lock::{mutex, semaphore};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many sessions are looked up at once.
const LOOKUPS: usize = 8;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LockListing {
    prefix: String,
    /// Unknown while the lock has no key.
    limit: Option<u64>,
    holders: Vec<ListedContender>,
    waiters: Vec<ListedContender>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedContender {
    session: String,
    node: Option<String>,
    since: Option<String>,
    value: String,
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let (prefix, format) = (
        checked_prefix(call.args.only_word("PREFIX")?)?,
        OutputFormat::of(&call.args)?,
    );
    let agent = call.client()?.remote(&call.args);
    let listing = Tokio::block_on(read(&agent, &prefix))
        .map_err(|error| format!("Error reading the lock {prefix:?}: {error}"))?;
    Ok(match format {
        OutputFormat::Json => Report::json(&listing),
        OutputFormat::Pretty => Report::text(listing.text()),
    })
}

async fn read(agent: &HttpAgent, prefix: &str) -> Result<LockListing, RemoteError> {
    let (dir, query) = (
        format!("/v1/kv/{}/", path(prefix)),
        wait_query(None, Duration::ZERO),
    );
    let keys = rows(
        &agent
            .ask(
                "GET",
                &dir,
                query.clone().with("recurse", "true"),
                Vec::new(),
            )
            .await?,
    )?;
    let mut listing = LockListing::of(prefix, &keys)?;
    if listing.limit.is_none() {
        // A list omits unreadable keys, which would look like a free lock. Reading a single key is denied instead.
        agent
            .ask("GET", &format!("{dir}.lock"), query, Vec::new())
            .await?;
    }
    let everybody = stream::iter(listing.holders.iter_mut().chain(&mut listing.waiters));
    everybody
        .for_each_concurrent(LOOKUPS, |one| async move {
            one.node = node_of(agent, &one.session).await
        })
        .await;
    Ok(listing)
}

impl LockListing {
    /// The holders come from the lock itself; the roster only adds timestamps and waiters.
    fn of(prefix: &str, keys: &[KeyRow]) -> Result<LockListing, RemoteError> {
        let lock = format!("{prefix}/.lock");
        let (limit, holding) = match keys.iter().find(|row| row.key == lock) {
            None => (None, BTreeSet::new()),
            Some(row) if row.flags == mutex::FLAGS => {
                (Some(1), row.session.iter().cloned().collect())
            }
            Some(row) if row.flags == semaphore::FLAGS => {
                semaphore::holders(keys, row).map(|(limit, all)| (Some(limit), all))?
            }
            Some(_) => return Err(conflict(&lock, "a lock or a semaphore")),
        };
        let mut found: BTreeMap<&String, ListedContender> = holding
            .iter()
            .map(|session| (session, ListedContender::default()))
            .collect();
        for row in keys {
            let Some(session) = &row.session else {
                continue;
            };
            if row.key == lock
                || row.flags == semaphore::FLAGS && row.key == format!("{prefix}/{session}")
            {
                found.entry(session).or_default().value =
                    String::from_utf8_lossy(&row.bytes()?).into_owned();
            } else if row.key == roster::key(prefix, session)
                && let Ok(entry) = serde_json::from_slice::<RosterEntry>(&row.bytes()?)
                // An entry lags behind the lock for a moment.
                && (entry.role == ContenderRole::Holder) == holding.contains(session)
            {
                let listed = found.entry(session).or_default();
                (listed.since, listed.value) = (Some(entry.since), entry.value);
            }
        }
        let mut all: Vec<_> = found
            .into_iter()
            .map(|(session, one)| ListedContender {
                session: session.clone(),
                ..one
            })
            .collect();
        all.sort_by(|a, b| a.since.cmp(&b.since));
        let (holders, waiters) = all
            .into_iter()
            .partition(|one| holding.contains(&one.session));
        Ok(LockListing {
            prefix: prefix.to_owned(),
            limit,
            holders,
            waiters,
        })
    }

    fn text(&self) -> String {
        let held = match (self.holders.len(), self.limit) {
            (0, _) => "not held".to_owned(),
            (held, Some(limit @ 2..)) => format!("{held} of {limit} slots held"),
            _ => "held".to_owned(),
        };
        let known = |text: &Option<String>| text.as_deref().unwrap_or("-").to_owned();
        let mut lines = vec![header(["Role", "Node", "Since", "Session", "Value"])];
        for (role, all) in [("holder", &self.holders), ("waiter", &self.waiters)] {
            lines.extend(all.iter().map(|one| {
                [
                    role.to_owned(),
                    known(&one.node),
                    known(&one.since),
                    one.session.clone(),
                    one.value.clone(),
                ]
            }));
        }
        let lines = if lines.len() > 1 {
            table(&lines)
        } else {
            String::new()
        };
        format!(
            "{}: {held}, {} waiting\n{lines}",
            self.prefix,
            self.waiters.len()
        )
    }
}
