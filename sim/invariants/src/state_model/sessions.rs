//! The model of sessions.

use super::{StateModel, Versioned, store};
use crate::state_model::CatalogNode;
use muster_model::{Index, Key, SessionId};
use muster_state::journal::{JournalEvent, SessionEnd};
use muster_state::sessions::{Behavior, MAX_LOCK_DELAY, SessionCommand, SessionSpec};
use muster_state::timers::{Expiry, Span, Timer};
use std::collections::BTreeSet;
use std::sync::Arc;

impl StateModel {
    pub(super) fn session(&mut self, index: Index, command: &SessionCommand) {
        match command {
            SessionCommand::Create { id, spec } => {
                self.restores.is_used = true;
                if let Some(ttl) = spec.ttl.as_ref().filter(|ttl| !ttl.length.is_zero()) {
                    self.timers.insert(
                        Timer::Session(*id),
                        Span {
                            length: ttl.length,
                            since: index,
                        },
                    );
                }
                let node = self
                    .catalog
                    .node(spec.node.as_str())
                    .map_or(&spec.node, |known| &known.node.name)
                    .clone();
                store(
                    &mut self.sessions,
                    *id,
                    Arc::new(SessionSpec {
                        node,
                        ..spec.clone()
                    }),
                    index,
                );
            }
            SessionCommand::Destroy { id } => self.end(index, *id),
        }
    }

    pub(super) fn end(&mut self, index: Index, id: SessionId) {
        let Some(Versioned { spec, .. }) = self.sessions.remove(&id) else {
            return;
        };
        Arc::make_mut(&mut self.queries).retain(|_, query| query.spec.session != id.to_string());
        self.timers.remove(&Timer::Session(id));
        let held: BTreeSet<Key> = self
            .rows
            .iter()
            .filter(|(_, row)| row.holder == Some(id))
            .map(|(key, _)| key.clone())
            .collect();
        if let Some(key) = held.first() {
            let event = JournalEvent::LockLost {
                key: key.clone(),
                others: held.len() as u64 - 1,
                node: spec.node.clone(),
                cause: SessionEnd::Destroyed,
            };
            self.note(index, &event);
        }

        for key in &held {
            match spec.behavior {
                Behavior::Delete => self.delete(key),
                Behavior::Release => self.release(index, key),
            }
        }
        if !held.is_empty() && !spec.lock_delay.min(MAX_LOCK_DELAY).is_zero() {
            self.delayed.insert(id, held);
            self.timers.insert(
                Timer::LockDelay(id),
                Span {
                    length: spec.lock_delay.min(MAX_LOCK_DELAY),
                    since: index,
                },
            );
        }
    }

    /// Like every change, a release restarts the key's TTL.
    pub(super) fn release(&mut self, index: Index, key: &Key) {
        if let Some(row) = self.rows.get_mut(key) {
            (row.holder, row.modified) = (None, index);
            self.touched.insert(key.clone());
        }
        self.timers
            .entry(Timer::Key(key.clone()))
            .and_modify(|span| span.since = index);
    }

    pub(super) fn expire(&mut self, index: Index, expiry: &Expiry) {
        if !self.stands(expiry) {
            return;
        }
        match &expiry.timer {
            Timer::Session(id) => self.end(index, *id),
            Timer::Key(key) => self.delete(key),
            Timer::LockDelay(id) => {
                self.delayed.remove(id);
                self.timers.remove(&expiry.timer);
            }
        }
    }

    pub(super) fn rejects_session(&self, command: &SessionCommand) -> bool {
        let SessionCommand::Create { id, spec } = command else {
            return false;
        };
        let is_in_use = self.sessions.contains_key(id) || self.delayed.contains_key(id);
        is_in_use
            || !self
                .catalog
                .node(spec.node.as_str())
                .is_some_and(|node| supports(node, spec))
    }

    /// Updates the sessions of a node that has changed. `after` is `None` if it is gone.
    pub(super) fn follow_node(
        &mut self,
        index: Index,
        before: &CatalogNode,
        after: Option<&CatalogNode>,
    ) {
        let of_node = self
            .sessions
            .iter()
            .filter(|(_, session)| session.spec.node == before.node.name);
        for (id, spec) in of_node
            .map(|(id, session)| (*id, session.spec.clone()))
            .collect::<Vec<_>>()
        {
            match after
                .filter(|node| supports(node, &spec))
                .map(|node| node.node.name.clone())
            {
                None => self.end(index, id),
                Some(node) if node == spec.node => {}
                Some(node) => store(
                    &mut self.sessions,
                    id,
                    Arc::new(SessionSpec {
                        node,
                        ..SessionSpec::clone(&spec)
                    }),
                    index,
                ),
            }
        }
    }
}

/// Whether every check of the session exists on the node, and none is critical.
fn supports(node: &CatalogNode, session: &SessionSpec) -> bool {
    let mut checks = session
        .node_checks
        .iter()
        .chain(session.service_checks.iter().map(|check| &check.id));
    checks.all(|id| {
        node.checks
            .get(id)
            .is_some_and(|check| check.status.as_str() != "critical")
    })
}
