//! The evidence about a lock.

use super::servers::ServerTopic;
use super::{Collector, Conclusion, undecided};
use crate::rules::{JournalRequest, LockEvidence, MEMORY, semaphore_of};
use muster_acl::Resource;
use muster_api::ApiError;
use muster_model::Key;
use muster_query::{Query, Rows};
use muster_runtime::Runtime;

/// The number of parent prefixes that are searched for a similar key.
const MAX_PARENTS: usize = 4;

impl<R: Runtime> Collector<'_, R> {
    pub(super) async fn lock(&mut self, given: String) -> Result<Conclusion, ApiError> {
        // `muster lock PREFIX` and Consul's client libraries lock this key.
        let below = format!("{}/.lock", given.trim_end_matches('/'));
        self.require(Resource::Key, &below)
            .or_else(|_| self.require(Resource::Key, &given))?;
        let mut found: Vec<LockEvidence> = Vec::new();
        for key in [below, given.clone()] {
            if self.require(Resource::Key, &key).is_ok() {
                let Some(Rows::Entry(entry)) = self
                    .read(
                        "the key",
                        Query::KvGet {
                            key: Key::from(key.as_str()),
                        },
                    )
                    .await
                else {
                    return Ok(undecided(given));
                };
                let timers = self
                    .server("the lock-delay", ServerTopic::Lock(key.clone()))
                    .await
                    .lock;
                let query = Query::KvHistory {
                    key: Key::from(key.as_str()),
                };
                let history = match self.read("the key's history", query).await {
                    Some(Rows::Changes { changes, .. }) => changes,
                    _ => Vec::new(),
                };
                found.push(LockEvidence {
                    history,
                    key,
                    entry,
                    timers,
                    ..LockEvidence::default()
                });
            } else {
                self.inquiry
                    .could_not_ask(format!("{key}: the token lacks key:read on it"));
            }
        }
        let relevance = |one: &LockEvidence| {
            let is_held = one
                .entry
                .as_ref()
                .is_some_and(|entry| entry.session().is_some() || semaphore_of(entry).is_some());
            (
                is_held || one.timers.is_some_and(|timers| timers.is_delayed),
                one.entry.is_some(),
                !one.history.is_empty(),
            )
        };
        let mut evidence = found.into_iter().max_by_key(relevance).unwrap_or_default();
        let holders = evidence.entry.as_ref().and_then(|entry| {
            entry
                .session()
                .map(|id| Query::Session { id })
                .or(semaphore_of(entry).map(|_| Query::Sessions))
        });
        if let Some(holders) = holders {
            let Some(Rows::Sessions(sessions)) = self.read("the sessions", holders).await else {
                return Ok(undecided(given));
            };
            evidence.sessions = sessions;
        }
        if evidence.entry.is_none() {
            evidence.others = self.similar_keys(&given).await;
        }
        self.remember(JournalRequest {
            since: MEMORY,
            lock: Some(evidence.key.clone()),
            ..JournalRequest::default()
        })
        .await;

        Ok(Box::new(move |inquiry| inquiry.explain_lock(&evidence)))
    }

    /// `key` with its first unknown segment replaced by the nearest one that exists.
    async fn similar_keys(&mut self, key: &str) -> Vec<String> {
        let starts: Vec<_> = key
            .rmatch_indices('/')
            .map(|(at, _)| at + 1)
            .chain([0])
            .take(MAX_PARENTS)
            .collect();
        for (parent, rest) in starts.into_iter().map(|start| key.split_at(start)) {
            let query = Query::KvKeys {
                prefix: Key::from(parent),
                separator: Key::from("/"),
            };
            let Some(Rows::Keys(keys)) = self.read("similar keys", query).await else {
                break;
            };
            if !keys.is_empty() {
                let (segment, tail) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                let names = keys.iter().filter_map(|one| {
                    Some(
                        str::from_utf8(one)
                            .ok()?
                            .strip_prefix(parent)?
                            .trim_end_matches('/'),
                    )
                });
                return muster_config::nearest(segment, names)
                    .map(|name| format!("{parent}{name}{tail}"))
                    .into_iter()
                    .collect();
            }
        }
        Vec::new()
    }
}
