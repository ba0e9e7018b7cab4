//! Cross-table invariants that hold after every command.
//!
//! The state is denormalized for cheap reads: rows are in several indexes, instances carry their checks, and a lock is
//! recorded in both key and session. [`State::check_invariants`] compares the copies. It scans every row, and is called
//! by tests, fuzz targets and the simulator.

use super::State;
use super::checks::CheckTable;
use super::kv::Kv;
use super::nodes::Nodes;
use super::sessions::Sessions;
use super::timers::{Timer, Timers};
use std::collections::BTreeMap;
use std::sync::Arc;

impl State {
    /// Checks all rows against the indexes, timers and counts that are derived from them.
    ///
    /// # Panics
    /// If any of them disagree.
    pub fn check_invariants(&self) {
        if self.kv.has_detached_rows() {
            let mut cleared = self.clone();
            cleared.clear_detached(usize::MAX, &mut Default::default());
            return cleared.check_invariants();
        }
        self.nodes.check_invariants(&self.checks);
        self.services.check_invariants(&self.checks);
        self.checks.check_invariants();
        self.histories.check_invariants(&self.checks);
        self.acl.check_invariants();
        self.web_logins.check_invariants();
        self.check_owners();
        self.check_holders();
        self.check_timers();
    }

    /// Checks that a snapshot restores this state. An error names the first table that differs.
    #[cfg(feature = "simulation")]
    pub fn check_round_trip(&self) -> Result<(), String> {
        // The locks and timers of deleted rows are cleared later, and snapshots omit them.
        let mut expected = self.clone();
        expected.clear_detached(usize::MAX, &mut Default::default());

        let restored = State::decode(&self.encode()).map_err(|error| error.to_string())?;
        if restored == expected {
            return Ok(());
        }

        let tables = [
            ("keys", restored.kv == expected.kv),
            ("nodes", restored.nodes == expected.nodes),
            ("services", restored.services == expected.services),
            ("checks", restored.checks == expected.checks),
            ("check histories", restored.histories == expected.histories),
            ("sessions", restored.sessions == expected.sessions),
            ("timers", restored.timers == expected.timers),
            ("coordinates", restored.coordinates == expected.coordinates),
            ("prepared queries", restored.queries == expected.queries),
            ("ACLs", restored.acl == expected.acl),
            ("web logins", restored.web_logins == expected.web_logins),
            ("identities", restored.identity == expected.identity),
            ("journal", restored.journal == expected.journal),
            ("staged restores", restored.restoring == expected.restoring),
        ];
        let differing = tables.iter().find(|(_, is_equal)| !is_equal);
        let table = differing.map_or("smaller tables", |(name, _)| name);
        Err(format!("the {table} differ"))
    }

    /// Instances, checks and sessions belong to existing nodes.
    fn check_owners(&self) {
        for row in self.services.iter() {
            assert!(
                self.nodes.at(&row.home.folded).is_some(),
                "instance {} is on a node that is not there",
                row.id()
            );
        }
        for row in self.checks.iter() {
            assert!(
                self.nodes.at(&row.home.folded).is_some(),
                "check {} is on a node that is not there",
                row.id()
            );
            let owned = row.service_id().is_empty()
                || self
                    .services
                    .at(&row.home.folded, row.service_id())
                    .is_some();
            assert!(
                owned,
                "check {} belongs to an instance that is not there",
                row.id()
            );
        }
        for session in self.sessions.iter() {
            assert!(
                self.nodes.get(session.spec.node.as_str()).is_some(),
                "session {} is on a node that is not there",
                session.id
            );
        }
        assert_eq!(
            self.pools.instances(),
            self.services.len() as u64,
            "each instance uses one shared label"
        );
    }

    /// Keys and sessions agree on who holds each lock.
    fn check_holders(&self) {
        let mut locked = 0;
        for entry in self.kv.entries.values() {
            let Some(session) = entry.session() else {
                continue;
            };
            locked += 1;
            assert!(
                self.sessions.get(session).is_some(),
                "key {:?} is locked by a session that is gone",
                entry.key
            );
            assert!(
                self.sessions.held_by(session).any(|key| *key == entry.key),
                "session {session} does not know of key {:?}",
                entry.key
            );
        }
        assert_eq!(
            self.sessions
                .held
                .values()
                .map(imbl::OrdSet::len)
                .sum::<usize>(),
            locked,
            "sessions hold only keys that say so"
        );
    }

    /// Exactly the rows that expire have a timer.
    fn check_timers(&self) {
        let mut wanted = BTreeMap::new();
        self.kv.add_timers(&mut wanted);
        self.sessions.add_timers(&mut wanted);
        check_lengths(&self.timers, &wanted);
    }
}

/// The lifetime of each expiring row.
type Lengths = BTreeMap<Timer, std::time::Duration>;

fn check_lengths(timers: &Timers, wanted: &Lengths) {
    assert_eq!(
        timers.rows().len(),
        wanted.len(),
        "as many timers run as there are rows that end by themselves"
    );
    for (timer, length) in wanted {
        let running = timers.rows().get(timer).map(|span| span.length);
        assert_eq!(
            running,
            Some(*length),
            "{timer:?} runs as long as its row says"
        );
    }
}

impl Kv {
    fn add_timers(&self, wanted: &mut Lengths) {
        let mortal = self
            .entries
            .values()
            .filter_map(|entry| Some((Timer::Key(entry.key.clone()), entry.ttl()?)));
        wanted.extend(mortal);
    }
}

impl Sessions {
    fn add_timers(&self, wanted: &mut Lengths) {
        let lengths = |session: &super::sessions::Session| {
            session
                .spec
                .ttl
                .as_ref()
                .map(|ttl| ttl.length)
                .filter(|ttl| !ttl.is_zero())
        };
        wanted.extend(
            self.rows
                .values()
                .filter_map(|session| Some((Timer::Session(session.id), lengths(session)?))),
        );
        wanted.extend(
            self.delays
                .iter()
                .map(|(id, delay)| (Timer::LockDelay(*id), delay.length)),
        );
    }
}

impl Nodes {
    fn check_invariants(&self, checks: &CheckTable) {
        for (folded, slot) in &self.rows {
            assert_eq!(
                *folded, slot.home.folded,
                "a node stands under its name in lower case"
            );
            if let Some(id) = slot.row.spec.id {
                assert_eq!(
                    self.names.get(&id),
                    Some(folded),
                    "node {} is found by its id",
                    slot.row.spec.name
                );
            }
            assert!(
                slot.own.as_slice().iter().eq(checks.of(folded, "")),
                "node {} carries its own checks",
                slot.row.spec.name
            );
        }
        let with_id = self
            .rows
            .values()
            .filter(|slot| slot.row.spec.id.is_some())
            .count();
        assert_eq!(
            self.names.len(),
            with_id,
            "no id leads to a node that is gone"
        );
        let dotted = self.rows.keys().filter(|name| name.contains('.')).count();
        assert_eq!(
            self.dotted.len(),
            dotted,
            "names with dots are those of nodes that are there"
        );
    }
}

/// Counts how often each name occurs.
pub(super) fn count_names<'a>(
    names: impl Iterator<Item = &'a Arc<str>>,
) -> BTreeMap<&'a Arc<str>, u64> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}
