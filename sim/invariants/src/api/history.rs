//! The model after every entry of one datacenter's log, and when clients could first see it.

use crate::migration;
use crate::state_model::{self, Expected, StateModel};
use muster_checker::Nanos;
use muster_model::Index;
use muster_state::timers::Timer;
use sim_record::observation::{Applied, Boot, RoleChange, VoterChange};
use sim_record::{HostId, PlanSyntax, Record};
use std::collections::BTreeMap;
use std::ops::Range;

/// Hosts n20 to n29 are in dc2, n30 to n39 in dc3, and all others in dc1.
pub fn datacenter_of(host: HostId) -> &'static str {
    match host.0 / 10 {
        2 => "dc2",
        3 => "dc3",
        _ => super::PRIMARY,
    }
}

/// The host of an agent's node. A renamed or replaced one has a suffix, as in `n2-new-1`.
pub(super) fn host_of_node(name: &str) -> Option<HostId> {
    let (host, _) = name.split_once('-').unwrap_or((name, ""));
    HostId::from_words(host).ok()
}

/// The state after one entry.
pub(super) struct Moment {
    /// The index of the entry's changes.
    pub index: Index,
    /// When a server first applied it.
    pub at: Nanos,
    /// When a leader had applied it. From then on linearizable reads must show it.
    visible: Nanos,
    /// `None` for the empty state.
    pub entry: Option<Applied>,
    pub expected: Option<Expected>,
    pub model: StateModel,
}

/// The states of one datacenter, beginning with the empty one.
pub struct ModelHistory {
    pub(super) moments: Vec<Moment>,
    pub(super) elections: Vec<RoleChange>,
    pub(super) boots: Vec<Boot>,
    /// The renewals that have reached a leader.
    pub(super) renewals: Vec<(Nanos, Timer)>,
    /// The changes of the voters, each with the hosts that it removes.
    pub(super) removals: Vec<(VoterChange, Vec<HostId>)>,
    /// The log index that each server had reached, over time.
    progress: BTreeMap<HostId, Vec<(Nanos, Index)>>,
    restores: Vec<Nanos>,
}

impl ModelHistory {
    /// Replays the log of a datacenter.
    pub fn of(record: &Record) -> ModelHistory {
        let is_at_leader = |entry: &&Applied| {
            record
                .roles
                .iter()
                .any(|role| (role.term, role.server) == (entry.term, entry.server))
        };
        let at_leader: BTreeMap<Index, Nanos> = record
            .applied
            .iter()
            .rev()
            .filter(is_at_leader)
            .map(|entry| (entry.index, entry.at))
            .collect();
        let mut moments = vec![Moment {
            index: 0,
            at: 0,
            visible: 0,
            entry: None,
            expected: None,
            model: StateModel::default(),
        }];
        state_model::replay_log(&record.applied, |entry, model, expected| {
            let (index, visible) = (
                model.index_of(entry.index),
                at_leader.get(&entry.index).copied().unwrap_or(Nanos::MAX),
            );
            moments.push(Moment {
                index,
                at: entry.at,
                visible,
                entry: Some(entry.clone()),
                expected,
                model: model.clone(),
            });
        });
        // An entry whose own leader never applied it becomes visible with a later one.
        moments.iter_mut().rev().fold(Nanos::MAX, |later, moment| {
            moment.visible = moment.visible.min(later);
            moment.visible
        });
        let restores = moments
            .iter()
            .filter(|moment| moment.model.replaced().is_some())
            .map(|moment| moment.at)
            .collect();
        let mut progress: BTreeMap<HostId, Vec<(Nanos, Index)>> = BTreeMap::new();
        let installed = record
            .installed
            .iter()
            .map(|it| (it.server, it.at, it.index));
        for (server, at, log) in record
            .applied
            .iter()
            .map(|it| (it.server, it.at, it.index))
            .chain(installed)
        {
            progress.entry(server).or_default().push((at, log));
        }
        progress.values_mut().for_each(|line| line.sort_unstable());
        let removal = |change: &VoterChange| {
            let removed = record
                .identities
                .iter()
                .filter(|(_, id)| change.before.contains(id) && !change.after.contains(id));
            (
                change.clone(),
                removed.map(|((host, _), _)| *host).collect(),
            )
        };
        let removals = record.voter_changes.values().map(removal).collect();
        ModelHistory {
            moments,
            elections: record.roles.clone(),
            boots: record.boots.clone(),
            renewals: record.renewals.clone(),
            removals,
            progress,
            restores,
        }
    }

    /// Replaces the states before the switch of a migration by those of the `old` cluster, which had the keys.
    pub(super) fn continue_from(&mut self, old: ModelHistory) {
        let is_switch = |moment: &Moment| moment.entry.as_ref().is_some_and(migration::is_switch);
        let switch = self.moments.iter().position(is_switch);
        let own = self.moments.split_off(switch.unwrap_or(self.moments.len()));

        // A later write to the old cluster is not in its snapshot, and must not have been acknowledged.
        self.moments = old.moments;
        if let Some(switch) = own.first() {
            self.moments
                .retain(|it| it.index < switch.index && it.at <= switch.at);
        }
        self.moments.extend(own);

        // No server answers from its own state before the switch.
        self.progress.clear();
    }

    /// The states that were current at some point of `time`, oldest first. Never empty.
    pub(super) fn during(&self, time: Range<Nanos>) -> &[Moment] {
        let first = self
            .moments
            .partition_point(|moment| moment.visible < time.start)
            .saturating_sub(1);
        &self.moments[first
            ..self
                .moments
                .partition_point(|moment| moment.at <= time.end)
                .max(first + 1)]
    }

    /// Like [`during`](Self::during), for one server's own states. `None` if `host` is no server.
    pub(super) fn at_server(&self, host: HostId, time: Range<Nanos>) -> Option<&[Moment]> {
        let line = self.progress.get(&host)?;
        let place = |at: Nanos| {
            let log = line
                .iter()
                .rfind(|(applied, _)| *applied <= at)
                .map_or(0, |(_, log)| *log);
            self.moments.partition_point(|moment| {
                moment.entry.as_ref().is_none_or(|entry| entry.index <= log)
            }) - 1
        };
        self.moments
            .get(place(time.start)..=place(time.end))
            .filter(|moments| !moments.is_empty())
    }

    /// The state at an index.
    pub(super) fn at(&self, index: Index) -> &Moment {
        &self.moments[self.moments.partition_point(|moment| moment.index <= index) - 1]
    }

    /// Each state with the one before it.
    pub(super) fn steps(&self) -> impl Iterator<Item = (&Moment, &Moment)> {
        self.moments.iter().zip(&self.moments[1..])
    }

    /// When archives were restored.
    pub(super) fn restores(&self) -> &[Nanos] {
        &self.restores
    }
}
