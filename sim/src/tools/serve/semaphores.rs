//! Judges the semaphore recipe: each contender locks a key of its own, and one key beside them lists the sessions that
//! have a slot.

use super::facts::ClusterFacts;
use super::notes::Misuse;
use super::recovery::Symptom;
use super::requests::{KvEffect, WriteGuard};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::BTreeMap;

/// The most semaphores that are tracked.
const MAX_TRACKED: usize = 256;

struct SlotList {
    write: HttpExchange,
    /// The sessions that it names, and when each ended.
    sessions: BTreeMap<String, Option<Nanos>>,
}

#[derive(Default)]
pub(super) struct SemaphoreWatch {
    /// By key.
    lists: BTreeMap<String, SlotList>,
    /// The last client that took a slot.
    pub slot_holder: Option<HostId>,
    /// Whether a session has ended while it had one.
    pub has_lost_slots: bool,
}

impl SemaphoreWatch {
    pub fn follow(&mut self, now: Nanos, facts: &ClusterFacts) {
        for (id, ended) in self.lists.values_mut().flat_map(|list| &mut list.sessions) {
            if !facts.sessions.contains_key(id) {
                ended.get_or_insert(now);
                self.has_lost_slots = true;
            }
        }
    }

    pub fn observe(&mut self, exchange: &HttpExchange, facts: &ClusterFacts) {
        for operation in exchange
            .kv_operations()
            .into_iter()
            .filter(|_| exchange.is_applied())
        {
            self.lists.retain(|key, _| !operation.deletes(key));
            if operation.effect != KvEffect::Write || operation.guard == WriteGuard::Nothing {
                continue;
            }

            let mut sessions = self
                .lists
                .remove(&operation.key)
                .map(|it| it.sessions)
                .unwrap_or_default();
            let value = String::from_utf8_lossy(&operation.value);
            sessions.retain(|id, _| value.contains(id));

            for (id, agent) in
                contenders(&operation.key, facts).filter(|(id, _)| value.contains(id))
            {
                if sessions.insert(id.to_owned(), None).is_none() {
                    self.slot_holder = Some(agent);
                }
            }
            if !sessions.is_empty() && self.lists.len() < MAX_TRACKED {
                let write = exchange.as_evidence();
                self.lists
                    .insert(operation.key, SlotList { write, sessions });
            }
        }
    }

    /// The contenders that wait while a session that has ended keeps a slot.
    pub fn symptoms(&self, now: Nanos, facts: &ClusterFacts) -> Vec<Symptom> {
        let symptom = |(key, list): (&String, &SlotList)| {
            let since = *list.sessions.values().flatten().min()?;
            let (_, agent) =
                contenders(key, facts).find(|(id, _)| !list.sessions.contains_key(*id))?;

            Some(Symptom {
                code: Misuse::LeakedSlot,
                agent,
                text: format!(
                    "it waits for a slot of the semaphore {key:?}, which still lists a session that has ended"
                ),
                since,
                confirmed: now,
                evidence: vec![list.write.clone()],
            })
        };
        self.lists.iter().filter_map(symptom).collect()
    }
}

/// The sessions that have locked a key of their own name beside `key`, with their agents.
fn contenders<'a>(
    key: &'a str,
    facts: &'a ClusterFacts,
) -> impl Iterator<Item = (&'a str, HostId)> {
    let prefix = key.rsplit_once('/').map_or("", |(prefix, _)| prefix);
    let own = facts
        .locks
        .iter()
        .filter(move |(name, lock)| name.starts_with(prefix) && name.contains(&lock.session));
    own.filter_map(|(_, lock)| Some((lock.session.as_str(), facts.holder_of(lock)?)))
}
