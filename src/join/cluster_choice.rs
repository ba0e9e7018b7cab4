//! Which cluster an agent without a log belongs to: a client agent, or a server that has not been added yet.
//!
//! ```text
//!          learns a cluster          all its servers are dead, and its join addresses lead to another cluster
//! Unbound ─────────────────► Bound ───────────────────────────────────────────────────────────────► Provisional
//!                             ▲ │ ▲                                                                     │
//!                             └─┘ └─────────────────────────────────────────────────────────────────────┘
//!        an operator joins it elsewhere,    the former cluster has a leader, and the agent returns; or the move is
//!        or changes its join addresses      final: by `muster join`, by a restore, or after `reconnect_timeout`
//! ```
//!
//! Gossip never changes an agent's cluster. But independent recoveries of one cluster share a pool, so a client agent
//! also keeps to one [`RaftHistory`]. It follows a descendant at once, and a rival only if that has taken the place
//! of its own. Gossip lists a dead server as alive for a while, so the agent asks its own servers when a rival appears.
//! If one answers, it declines that rival until an operator removes them.

use muster_gossip::{Doubt, Member, MemberStatus};
use muster_model::{Deadline, Instant, Kinship, Machine, RaftHistory};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::server_tags::{RESTORE_TAG, history_of};

/// Servers remembered for each cluster.
const MAX_SERVERS: usize = 16;
/// Former clusters remembered. The oldest are kept, since the first is the one that an operator chose.
const MAX_FORMER: usize = 4;
/// Declined rivals remembered. The newest are kept, since an operator stops a rival soon.
const MAX_DECLINED: usize = 8;

/// Who asked for a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinOrigin {
    /// `muster join`, or the same over HTTP.
    Operator,
    /// `retry_join` or `start_join`.
    Configuration,
}

/// A cluster that an agent belongs to, or has belonged to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedCluster {
    /// The cluster's ID.
    pub id: u64,
    /// Their gossip addresses.
    pub servers: Vec<SocketAddr>,
}

/// What a client agent keeps on disk about its clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMemory {
    current: Option<RememberedCluster>,
    /// Clusters that were left because their servers were dead, oldest first.
    former: Vec<RememberedCluster>,
    /// The fingerprint of the configured join addresses at the last successful join.
    joined_with: Option<u32>,
}

/// What it keeps about the recoveries of its current cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryMemory {
    current: RaftHistory,
    /// The rivals that it has left, or that have run beside its own history. Oldest first.
    declined: Vec<RaftHistory>,
}

impl HistoryMemory {
    fn has_declined(&self, rival: &RaftHistory) -> bool {
        let mut declined = self.declined.iter();
        declined.any(|it| rival.kinship_to(it) == Kinship::Same)
    }

    fn decline(&mut self, rival: RaftHistory) {
        if self.has_declined(&rival) {
            return;
        }

        if self.declined.len() == MAX_DECLINED {
            self.declined.remove(0);
        }
        self.declined.push(rival);
    }
}

/// Asks whether the agent's own history still runs, now that rivals have appeared.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RivalInquiry {
    rivals: BTreeSet<RaftHistory>,
    /// The gossip addresses of its own servers.
    pub servers: Vec<SocketAddr>,
}

/// How firmly an agent belongs to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binding {
    /// It has not learnt a cluster yet.
    Unbound,
    /// It belongs to one cluster, and remembers no former one.
    Bound,
    /// It would return to a former cluster.
    Provisional,
}

/// An agent that has answered at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundAgent {
    /// The address at which it has answered.
    pub addr: SocketAddr,
    /// The ID of its cluster; `None` if it has none yet.
    pub cluster: Option<u64>,
    /// Whether it is a server itself.
    pub is_server: bool,
    /// Whether it knows a live server of its cluster.
    pub has_server: bool,
}

impl FoundAgent {
    /// Whether it belongs to `cluster` and knows a live server of it.
    pub fn serves(&self, cluster: u64) -> bool {
        self.cluster == Some(cluster) && self.has_server
    }
}

/// Why an agent changes its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MoveCause {
    /// An operator has joined it to another cluster.
    #[error("an operator joined it there")]
    Operator,
    /// Its configured join addresses have changed.
    #[error("its join addresses have changed")]
    NewAddresses,
    /// All servers of its cluster are dead. The move is provisional.
    #[error(
        "all its servers are dead. It returns if they have a leader again; a restore here, or `muster join` on this \
         agent, makes the move final"
    )]
    DeadServers,
    /// The servers of its former cluster have a leader again.
    #[error("its former servers have a leader again")]
    Return,
}

/// What follows from the answers at the addresses of a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinVerdict {
    /// The agent stays in its cluster.
    Stay,
    /// The agent moves to the cluster of the one that was found.
    Move(FoundAgent, MoveCause),
    /// It moves there if [`are_servers_dead`], after these addresses have been asked too.
    AskOwnServers(FoundAgent, Vec<SocketAddr>),
}

/// An input of [`ClusterChoice`].
#[derive(Debug, Clone)]
pub enum ChoiceEvent {
    /// The pool's cluster or its servers have changed.
    Pool {
        /// The cluster's ID; `None` if the pool has none yet.
        cluster: Option<u64>,
        /// The servers among the pool's members.
        servers: Vec<Member>,
    },
    /// A join has succeeded. The fingerprint is that of the configured addresses.
    Joined {
        /// Who asked for it.
        origin: JoinOrigin,
        /// Identifies the configured join addresses.
        fingerprint: u32,
    },
    /// The agent changes its cluster.
    Moved(FoundAgent, MoveCause),
    /// A server of this history has answered the inquiry.
    Answered(RivalInquiry, RaftHistory),
}

/// What [`ClusterChoice`] asks its driver to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoiceAction {
    /// Writes the memories.
    Save,
    /// Carries out [`ClusterChoice::inquiry`], for as long as there is one.
    Inquire,
}

/// The state machine that decides which cluster and which history an agent keeps to.
pub struct ClusterChoice {
    clusters: ClusterMemory,
    histories: HistoryMemory,
    inquiry: RivalInquiry,
    /// When a provisional move becomes final, as gossip gives up on a failed member.
    final_at: Instant,
    reconnect_timeout: Duration,
    actions: VecDeque<ChoiceAction>,
}

impl ClusterChoice {
    /// Resumes from the saved memories. A provisional move becomes final `reconnect_timeout` after `now`.
    pub fn new(
        now: Instant,
        clusters: ClusterMemory,
        histories: HistoryMemory,
        reconnect_timeout: Duration,
    ) -> ClusterChoice {
        ClusterChoice {
            clusters,
            histories,
            inquiry: RivalInquiry::default(),
            final_at: now + reconnect_timeout,
            reconnect_timeout,
            actions: VecDeque::new(),
        }
    }

    /// How firmly the agent belongs to a cluster.
    pub fn binding(&self) -> Binding {
        match (&self.clusters.current, &self.clusters.former[..]) {
            (_, [_, ..]) => Binding::Provisional,
            (Some(_), []) => Binding::Bound,
            (None, []) => Binding::Unbound,
        }
    }

    /// What [`ChoiceAction::Save`] writes.
    pub fn memories(&self) -> (&ClusterMemory, &HistoryMemory) {
        (&self.clusters, &self.histories)
    }

    /// The agent's cluster, if it has learnt one.
    pub fn current(&self) -> Option<&RememberedCluster> {
        self.clusters.current.as_ref()
    }

    /// The clusters to which it returns if they have a leader.
    pub fn former(&self) -> &[RememberedCluster] {
        &self.clusters.former
    }

    /// It sends no request to a server of a rival of this.
    pub fn history(&self) -> &RaftHistory {
        &self.histories.current
    }

    /// What to find out about the live rivals that it has not declined.
    pub fn inquiry(&self) -> Option<&RivalInquiry> {
        Some(&self.inquiry).filter(|it| !it.rivals.is_empty())
    }

    /// Judges a join by an agent of the cluster `ours`, from the agents that have answered at its addresses.
    pub fn judge_join(
        &self,
        ours: u64,
        found: &[FoundAgent],
        (origin, fingerprint): (JoinOrigin, u32),
        has_live_server: bool,
    ) -> JoinVerdict {
        if found.iter().any(|agent| agent.serves(ours)) {
            return JoinVerdict::Stay;
        }

        let mut others = found.iter().filter(|agent| agent.cluster != Some(ours));
        if origin == JoinOrigin::Operator {
            // An empty server is brought into a live cluster, and replaces a dead one.
            let other =
                others.find(|it| it.cluster.is_some() || (it.is_server && !has_live_server));
            return other.map_or(JoinVerdict::Stay, |it| {
                JoinVerdict::Move(*it, MoveCause::Operator)
            });
        }

        let Some(other) = others.find(|it| it.cluster.is_some() && it.has_server) else {
            return JoinVerdict::Stay;
        };
        if self.clusters.joined_with != Some(fingerprint) {
            return JoinVerdict::Move(*other, MoveCause::NewAddresses);
        }
        self.current().map_or(JoinVerdict::Stay, |current| {
            JoinVerdict::AskOwnServers(*other, current.servers.clone())
        })
    }

    fn note_pool(&mut self, cluster: Option<u64>, servers: &[Member]) {
        self.inquiry = RivalInquiry::default();

        let is_same = self.current().map(|it| it.id) == cluster;
        if !is_same {
            self.histories = HistoryMemory::default();
        }
        let Some(id) = cluster else {
            self.clusters.current = None;
            return;
        };

        // After a restart the pool has no servers yet.
        if !servers.is_empty() || !is_same {
            let mut by_status = Vec::from_iter(servers);
            by_status.sort_by_key(|server| server.status != MemberStatus::Alive);
            let mut addresses =
                Vec::from_iter(by_status.iter().take(MAX_SERVERS).map(|it| it.addr()));
            addresses.sort();

            self.clusters.current = Some(RememberedCluster {
                id,
                servers: addresses,
            });
        }

        // An archive does not name its cluster. But a restore shows that an operator has replaced what was there.
        // A return to the former cluster would then split the agents between two copies of the data.
        let own: Vec<_> = servers
            .iter()
            .filter(|it| it.profile.cluster() == cluster)
            .collect();
        let is_restored = own.iter().any(|server| server.tag(RESTORE_TAG).is_some());
        if is_restored && !self.former().iter().any(|former| former.id == id) {
            self.clusters.former.clear();
        }
        self.choose_history(&own);
        self.prepare_inquiry(&own);
    }

    fn choose_history(&mut self, servers: &[&Member]) {
        let mut live: BTreeMap<RaftHistory, usize> = BTreeMap::new();
        for server in servers.iter().filter(|it| it.status == MemberStatus::Alive) {
            *live.entry(history_of(server)).or_default() += 1;
        }

        let own = self.histories.current.clone();
        let largest = |is_eligible: &dyn Fn(&RaftHistory) -> bool| {
            let eligible = live.iter().filter(|(history, _)| is_eligible(history));
            let (history, _) = eligible.max_by_key(|(history, count)| (**count, *history))?;
            Some(history.clone())
        };

        let kin = largest(&|it| it.kinship_to(&own) == Kinship::Descendant)
            .or_else(|| largest(&|it| it.kinship_to(&own) == Kinship::Same));
        if let Some(kin) = kin {
            self.histories.current = kin.completed_by(&own);
            return;
        }

        // An operator gives a history up by removing or wiping its servers.
        let may_return = servers.iter().any(|it| {
            it.status != MemberStatus::Left && history_of(it).kinship_to(&own) == Kinship::Same
        });
        let is_successor = |history: &RaftHistory| {
            let is_declined = may_return && self.histories.has_declined(history);
            history.kinship_to(&own) == Kinship::Rival && !is_declined
        };
        if let Some(rival) = largest(&is_successor) {
            let declined = &mut self.histories.declined;
            declined.retain(|it| it.kinship_to(&rival) != Kinship::Same);

            self.histories.current = rival;
            self.histories.decline(own);
        }
    }

    fn prepare_inquiry(&mut self, servers: &[&Member]) {
        for server in servers.iter().filter(|it| it.status == MemberStatus::Alive) {
            let history = history_of(server);
            match history.kinship_to(&self.histories.current) {
                Kinship::Same if self.inquiry.servers.len() < MAX_SERVERS => {
                    self.inquiry.servers.push(server.addr());
                }
                Kinship::Rival if !self.histories.has_declined(&history) => {
                    self.inquiry.rivals.insert(history);
                }
                _ => {}
            }
        }

        if self.inquiry().is_some() {
            self.actions.push_back(ChoiceAction::Inquire);
        }
    }

    fn note_answer(&mut self, inquiry: RivalInquiry, history: &RaftHistory) {
        // The address may belong to a new server, and the agent may have moved since it asked.
        if history.kinship_to(&self.histories.current) != Kinship::Same {
            return;
        }

        for rival in inquiry.rivals {
            self.inquiry.rivals.remove(&rival);
            if rival.kinship_to(history) == Kinship::Rival {
                self.histories.decline(rival);
            }
        }
    }

    fn note_move(&mut self, now: Instant, to: FoundAgent, cause: MoveCause) {
        let former = &mut self.clusters.former;
        if former.is_empty() {
            self.final_at = now + self.reconnect_timeout;
        }

        match cause {
            MoveCause::NewAddresses => former.clear(),
            MoveCause::DeadServers => former.extend(self.clusters.current.take()),
            MoveCause::Operator | MoveCause::Return => {}
        }
        let returned = former.iter().position(|it| Some(it.id) == to.cluster);
        former.truncate(returned.unwrap_or(MAX_FORMER));

        self.histories = HistoryMemory::default();
        self.inquiry = RivalInquiry::default();
        self.clusters.current = to.cluster.map(|id| RememberedCluster {
            id,
            servers: vec![to.addr],
        });
    }
}

impl Machine for ClusterChoice {
    type Input = ChoiceEvent;
    type Output = ChoiceAction;

    fn handle(&mut self, now: Instant, event: ChoiceEvent) {
        assert!(self.actions.is_empty(), "the last actions were not drained");

        match event {
            ChoiceEvent::Pool { cluster, servers } => self.note_pool(cluster, &servers),
            ChoiceEvent::Answered(inquiry, history) => self.note_answer(inquiry, &history),
            ChoiceEvent::Moved(to, cause) => self.note_move(now, to, cause),
            ChoiceEvent::Joined {
                origin,
                fingerprint,
            } => {
                self.clusters.joined_with = Some(fingerprint);
                if origin == JoinOrigin::Operator {
                    self.clusters.former.clear();
                }
            }
        }

        self.actions.push_back(ChoiceAction::Save);
        self.check_invariants();
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_some_and(|due| due.at <= now) {
            self.clusters.former.clear();
            self.actions.push_back(ChoiceAction::Save);
        }
    }

    fn poll_output(&mut self) -> Option<ChoiceAction> {
        self.actions.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        (self.binding() == Binding::Provisional).then_some(Deadline {
            at: self.final_at,
            reason: "former clusters",
        })
    }

    fn check_invariants(&self) {
        assert!(self.clusters.former.len() <= MAX_FORMER);
        assert!(self.histories.declined.len() <= MAX_DECLINED);
        assert!(
            self.current()
                .is_none_or(|it| it.servers.len() <= MAX_SERVERS)
        );
    }
}

/// Whether the servers among `members` are dead, given that only `strangers` answer at their addresses.
///
/// An agent that reaches nobody doubts itself, and takes over a minute to declare five servers failed. So once one has
/// failed, it is enough that the others are suspected.
pub fn are_servers_dead(members: &[Member], strangers: &[FoundAgent]) -> bool {
    let servers = || members.iter().filter(|it| it.profile.may_hold_log());
    let has_one_failed = servers().any(|server| server.status == MemberStatus::Failed);

    servers()
        .filter(|server| server.status == MemberStatus::Alive)
        .all(|server| {
            let is_replaced = strangers.iter().any(|it| it.addr == server.addr());
            is_replaced || (has_one_failed && server.doubt == Doubt::Suspected)
        })
}

#[cfg(test)]
mod tests;
