//! What a run of the core tier has done and seen, as far as H1 to H5 need it.

use crate::harness::fault::forced;
use muster_model::{IncidentKind, Key};
use muster_raft::peers_file::epoch_of;
use muster_state::State;
use sim_record::HostId;
use sim_record::judgements::judges;
use sim_world::{self as world, now};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) const KEPT: &str = "H1-acknowledged-is-kept";
pub(super) const QUORUM_FIRST: &str = "H2-quorum-outranks-file";
pub(super) const APART: &str = "H3-histories-stay-apart";
pub(super) const ELECTS: &str = "H4-majority-elects";
pub(super) const EXPLAINED: &str = "H5-deadlock-has-way-out";

/// The prefix of the keys that tell histories apart, by other means than the product's. Each epoch's first leader
/// writes one, with a value of its own.
pub(super) const MARKS: &str = "epoch/";

thread_local! {
    static LEDGER: RefCell<Ledger> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Ledger {
    pub is_founded: bool,
    /// The keys of the acknowledged writes, each with the time from its proposal to its acknowledgement.
    pub acknowledged: BTreeMap<Key, Range<u64>>,
    /// Keys that a snapshot has taken from a running server's state. That server knew of the loss.
    pub overwritten: BTreeSet<Key>,
    /// Keys that an operator has salvaged before wiping a server.
    pub salvaged: BTreeSet<Key>,
    /// The times from an operator's archive to the end of its restore, which discards the writes in between.
    pub restores: Vec<Range<u64>>,
    pub incidents: Vec<(u64, HostId, IncidentKind)>,
    /// The marks that each server has had on its present disk.
    marks: BTreeMap<(HostId, u32, Key), Box<[u8]>>,
    /// The values of the acknowledged marks. A leader may lose its own and write another, while a follower keeps it.
    acknowledged_marks: BTreeSet<Box<[u8]>>,
}

pub(super) fn with<T>(change: impl FnOnce(&mut Ledger) -> T) -> T {
    LEDGER.with_borrow_mut(change)
}

pub(super) fn fail(id: &'static str, message: String) {
    world::try_with(|w| w.fail(id, message));
}

impl Ledger {
    pub(super) fn acknowledge(&mut self, key: Key, value: &[u8], began: u64) {
        if key.starts_with(MARKS.as_bytes()) {
            self.acknowledged_marks.insert(value.into());
        }
        self.acknowledged.insert(key, began..now());
    }

    pub(super) fn has_reported(
        &self,
        since: u64,
        wanted: impl Fn(HostId, IncidentKind) -> bool,
    ) -> bool {
        let mut recent = self.incidents.iter().filter(|(at, ..)| *at >= since);
        recent.any(|(_, host, kind)| wanted(*host, *kind))
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::from([
            ("acknowledged", self.acknowledged.len() as u64),
            ("overwritten", self.overwritten.len() as u64),
            ("peers-files", forced::files()),
            ("forced-reverts", forced::undone().len() as u64),
        ])
    }

    pub(super) fn note_incident(&mut self, host: HostId, kind: IncidentKind) {
        self.incidents.push((now(), host, kind));

        // With only recoveries, no two servers disagree on one history.
        let is_quarantine =
            [IncidentKind::LogContradicted, IncidentKind::StateDiverged].contains(&kind);
        if is_quarantine && judges(APART, forced::files() > 0 && forced::undone().is_empty()) {
            fail(
                APART,
                format!("{host} reports {}, and no disk went back", kind.code()),
            );
        }
    }

    /// Notes that the log of `host` ends in `last_term` at a start.
    ///
    /// A follower may apply an entry before it has synced it. If a power loss takes all entries of an epoch, it has
    /// nothing left of that history, and may follow another.
    pub(super) fn note_start(&mut self, host: HostId, last_term: u64) {
        let is_lost = |key: &Key| {
            let epoch = String::from_utf8_lossy(&key[MARKS.len()..]).parse::<u64>();
            last_term > 0 && epoch.is_ok_and(|it| it > epoch_of(last_term))
        };
        self.marks
            .retain(|(owner, _, key), _| *owner != host || !is_lost(key));
    }

    /// Checks that the server on `host` has not taken over the state of a rival.
    pub(super) fn note_marks(&mut self, host: HostId, state: &State) {
        let disk = world::with(|w| w.host(host).disk);
        let prefix = Key::new(MARKS.as_bytes());

        for entry in state.kv().below(&prefix) {
            let known = self
                .marks
                .insert((host, disk, entry.key.clone()), entry.value.clone());
            let is_acknowledged = |value: &[u8]| self.acknowledged_marks.contains(value);
            let is_replaced = known.is_some_and(|it| {
                it != entry.value && is_acknowledged(&it) && is_acknowledged(&entry.value)
            });

            if judges(APART, forced::undone().is_empty()) && is_replaced {
                let mark = String::from_utf8_lossy(&entry.key);
                fail(
                    APART,
                    format!("{host} has replaced its {mark} by that of an independent recovery"),
                );
            }
        }
    }
}

pub(super) fn keys_of(state: &State) -> BTreeSet<Key> {
    let everything = Key::new(b"");
    state
        .kv()
        .below(&everything)
        .map(|entry| entry.key.clone())
        .collect()
}
