//! Layer 1: the registry of blocking queries. Readers register topics, and a change wakes exactly the waiters on the
//! topics that it touched.
//!
//! This crate is sans-IO, and may use only `muster-model`.
//!
//! An idle waiter costs only memory: a write looks up its key, one prefix per watched prefix length, and the names and
//! tables that it touched. The waiter type is the caller's choice, usually a channel's sender.

mod keys;

use keys::Prefixes;
use muster_model::{AclId, Table, Topic, Touched};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a registration. IDs increase in registration order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(u64);

/// The waiter limit was reached. The caller responds without blocking, or rejects the request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{limit} requests are waiting, the most this server holds")]
pub struct TooManyWatchers<W> {
    /// The waiter that was not registered.
    pub waiter: W,
    /// The limit that was reached.
    pub limit: usize,
}

/// Waiters and the topics they wait for.
#[derive(Debug)]
pub struct Watches<W> {
    limit: usize,
    issued: u64,
    waiting: BTreeMap<WaiterId, TopicWaiter<W>>,
    index: TopicIndex,
}

#[derive(Debug)]
struct TopicWaiter<W> {
    topics: Box<[Topic]>,
    waiter: W,
}

impl<W> Watches<W> {
    /// An empty registry for up to `limit` waiters.
    pub fn new(limit: usize) -> Watches<W> {
        Watches {
            limit,
            issued: 0,
            waiting: BTreeMap::new(),
            index: TopicIndex::default(),
        }
    }

    /// The number of waiters.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Registers `waiter` until a change touches one of `topics`, or [`cancel`](Watches::cancel). Topics named twice
    /// count once.
    ///
    /// A change between the caller's read and this call is not seen: register first and read then, or hold the lock
    /// that applies changes.
    pub fn register(
        &mut self,
        topics: Vec<Topic>,
        waiter: W,
    ) -> Result<WaiterId, TooManyWatchers<W>> {
        if self.waiting.len() >= self.limit {
            return Err(TooManyWatchers {
                waiter,
                limit: self.limit,
            });
        }
        self.issued += 1;
        let ticket = WaiterId(self.issued);
        let topics = if topics.len() > 1 {
            topics
                .into_iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect()
        } else {
            topics
        };
        for topic in &topics {
            self.index.add(topic, ticket);
        }
        self.waiting.insert(
            ticket,
            TopicWaiter {
                topics: topics.into(),
                waiter,
            },
        );
        Ok(ticket)
    }

    /// Removes a waiter; `None` if it was already woken.
    pub fn cancel(&mut self, ticket: WaiterId) -> Option<W> {
        let TopicWaiter { topics, waiter } = self.waiting.remove(&ticket)?;
        for topic in &topics {
            self.index.remove(topic, ticket);
        }
        Some(waiter)
    }

    /// Removes and returns the waiters whose topics were touched, in registration order.
    pub fn wake(&mut self, touched: &Touched) -> Vec<W> {
        self.tickets_of(touched)
            .into_iter()
            .filter_map(|ticket| self.cancel(ticket))
            .collect()
    }

    /// The waiters whose topics were touched, in registration order, without removing them.
    pub fn concerned(&self, touched: &Touched) -> impl Iterator<Item = &W> {
        let tickets = if touched.is_everything() {
            self.waiting.keys().copied().collect()
        } else {
            self.tickets_of(touched)
        };
        tickets
            .into_iter()
            .filter_map(|ticket| Some(&self.waiting.get(&ticket)?.waiter))
    }

    /// Whether `ticket` is registered for exactly these topics.
    pub fn waits_for(&self, ticket: WaiterId, topics: &[Topic]) -> bool {
        self.waiting.get(&ticket).is_some_and(|waiting| {
            waiting
                .topics
                .iter()
                .eq(topics.iter().collect::<BTreeSet<_>>())
        })
    }

    fn tickets_of(&self, touched: &Touched) -> Vec<WaiterId> {
        let mut tickets = Vec::new();
        if !self.waiting.is_empty() {
            touched
                .topics()
                .iter()
                .for_each(|topic| self.index.find(topic, &mut tickets));
        }
        tickets.sort_unstable();
        tickets.dedup();
        tickets
    }

    /// Removes and returns all waiters, in registration order. Used when the whole state is replaced.
    pub fn wake_all(&mut self) -> Vec<W> {
        self.index = TopicIndex::default();
        std::mem::take(&mut self.waiting)
            .into_values()
            .map(|waiting| waiting.waiter)
            .collect()
    }
}

/// Maps topics to their waiters.
#[derive(Debug, Default)]
struct TopicIndex {
    keys: BTreeMap<muster_model::Key, Tickets>,
    prefixes: Prefixes,
    nodes: BTreeMap<Arc<str>, Tickets>,
    node_checks: BTreeMap<Arc<str>, Tickets>,
    services: BTreeMap<Arc<str>, Tickets>,
    service_health: BTreeMap<Arc<str>, Tickets>,
    tables: BTreeMap<Table, Tickets>,
    tokens: BTreeMap<AclId, Tickets>,
    linked: BTreeMap<AclId, Tickets>,
}

impl TopicIndex {
    fn add(&mut self, topic: &Topic, ticket: WaiterId) {
        match topic {
            Topic::Key(key) => self.keys.entry(key.clone()).or_default().add(ticket),
            Topic::KeyPrefix(prefix) => self.prefixes.add(prefix, ticket),
            Topic::Node(name) => self.nodes.entry(name.clone()).or_default().add(ticket),
            Topic::NodeChecks(name) => self
                .node_checks
                .entry(name.clone())
                .or_default()
                .add(ticket),
            Topic::Service(name) => self.services.entry(name.clone()).or_default().add(ticket),
            Topic::ServiceHealth(name) => self
                .service_health
                .entry(name.clone())
                .or_default()
                .add(ticket),
            Topic::Table(table) => self.tables.entry(*table).or_default().add(ticket),
            Topic::Token(accessor) => self.tokens.entry(*accessor).or_default().add(ticket),
            Topic::PolicyOrRole(id) => self.linked.entry(*id).or_default().add(ticket),
        }
    }

    fn remove(&mut self, topic: &Topic, ticket: WaiterId) {
        match topic {
            Topic::Key(key) => remove_from(&mut self.keys, key, ticket),
            Topic::KeyPrefix(prefix) => self.prefixes.remove(prefix, ticket),
            Topic::Node(name) => remove_from(&mut self.nodes, name, ticket),
            Topic::NodeChecks(name) => remove_from(&mut self.node_checks, name, ticket),
            Topic::Service(name) => remove_from(&mut self.services, name, ticket),
            Topic::ServiceHealth(name) => remove_from(&mut self.service_health, name, ticket),
            Topic::Table(table) => remove_from(&mut self.tables, table, ticket),
            Topic::Token(accessor) => remove_from(&mut self.tokens, accessor, ticket),
            Topic::PolicyOrRole(id) => remove_from(&mut self.linked, id, ticket),
        }
    }

    /// Adds the waiters affected by `touched`, possibly with duplicates.
    fn find(&self, touched: &Topic, found: &mut Vec<WaiterId>) {
        match touched {
            Topic::Key(key) => {
                extend_from(&self.keys, key, found);
                self.prefixes.find(key, found);
            }
            Topic::KeyPrefix(prefix) => {
                let below = self
                    .keys
                    .range(prefix.clone()..)
                    .take_while(|(key, _)| key.starts_with(prefix));
                found.extend(below.flat_map(|(_, tickets)| &tickets.0));
                self.prefixes.find_around(prefix, found);
            }
            Topic::Node(name) => extend_from(&self.nodes, name, found),
            Topic::NodeChecks(name) => extend_from(&self.node_checks, name, found),
            Topic::Service(name) => extend_from(&self.services, name, found),
            Topic::ServiceHealth(name) => extend_from(&self.service_health, name, found),
            Topic::Table(table) => extend_from(&self.tables, table, found),
            Topic::Token(accessor) => extend_from(&self.tokens, accessor, found),
            Topic::PolicyOrRole(id) => extend_from(&self.linked, id, found),
        }
    }
}

/// The waiters on one topic, in ascending order.
#[derive(Debug, Default)]
struct Tickets(BTreeSet<WaiterId>);

impl Tickets {
    fn add(&mut self, ticket: WaiterId) {
        debug_assert!(self.0.last() < Some(&ticket), "tickets grow");
        self.0.insert(ticket);
    }

    fn remove(&mut self, ticket: WaiterId) {
        self.0.remove(&ticket);
    }
}

fn remove_from<T: Ord>(index: &mut BTreeMap<T, Tickets>, topic: &T, ticket: WaiterId) {
    if let Some(tickets) = index.get_mut(topic) {
        tickets.remove(ticket);
        if tickets.0.is_empty() {
            index.remove(topic);
        }
    }
}

fn extend_from<T: Ord>(index: &BTreeMap<T, Tickets>, topic: &T, found: &mut Vec<WaiterId>) {
    found.extend(index.get(topic).into_iter().flat_map(|tickets| &tickets.0));
}

#[cfg(test)]
mod tests;
