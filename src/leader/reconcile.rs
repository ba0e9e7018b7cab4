//! Reconciles the catalog with gossip membership on the leader: members become nodes with a `serfHealth` check, and
//! servers become instances of `consul`.
//!
//! Member events are handled immediately. A full pass, on election and every [`PASS_INTERVAL`], repairs anything
//! missed. Nodes without `serfHealth` are external and left alone. No node is marked failed while the leader itself may
//! be partitioned ([`PoolView`]), or while its agent sends heartbeats over RPC. A node is removed only after a
//! leave, a force-leave or a reap. All deadlines restart with a new leader.

mod pool_view;
mod row;

pub use pool_view::{DeathDoubt, PoolView, SETTLING, WITNESSED};
pub use row::{SERF_PROTOCOL, SERVERS, WAN_ADDR_TAG};

use muster_gossip::{EventKind, Member, MemberEvent, MemberList, MemberStatus};
use muster_model::{Datacenter, Instant, NodeId, NodeName, VoterSets};
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::nodes::{Node, NodeSpec, fold};
use muster_state::{CatalogCommand, Command, NodeUpdate, State};
use pool_view::{MajoritySince, settling};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time between passes over all members and nodes.
pub const PASS_INTERVAL: Duration = Duration::from_secs(60);

/// How long a node with `serfHealth` must be absent from the pool before removal. A new or partitioned pool does not
/// know every member yet; they rejoin within 30 s.
pub const ABSENCE: Duration = Duration::from_secs(90);

/// How long the pool must be connected before the other servers are asked to confirm a failure. By then a live agent
/// that has lost all servers has found one for its heartbeats.
const CONFIRM_AFTER: Duration = Duration::from_secs(6);

/// The leader's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderNode {
    /// Its node ID. It is alive whatever gossip says, unless it has lost its address.
    pub id: NodeId,
    /// Its node name. Its own accusation does not count as a confirmation.
    pub name: NodeName,
    /// The datacenter whose servers are instances of [`SERVERS`].
    pub datacenter: Datacenter,
}

/// Turns membership into catalog commands, for one term of leadership.
#[derive(Debug)]
pub struct Reconciler {
    own: LeaderNode,
    /// When this server became the leader.
    began: Instant,
    death_doubt: DeathDoubt,
    majority: MajoritySince,
    /// Pool size at the last evaluation.
    pool: usize,
    /// Whether a failure is being withheld because it is not trusted yet.
    withheld: bool,
    /// Those of the withheld failures that the other servers can decide.
    unconfirmed: BTreeSet<NodeId>,
    /// The failures that the other servers have confirmed for the next pass.
    confirmed: BTreeSet<NodeId>,
    /// Whether there are other servers to ask.
    has_witnesses: bool,
    /// The nodes whose agents send heartbeats.
    reachable: BTreeSet<NodeId>,
    /// Nodes that should be members and are not, and since when. At most one for each node of the catalog.
    absent: BTreeMap<NodeName, Instant>,
    /// Whether this server has lost its advertised address. It hands its leadership over, unless it is the only voter.
    is_address_lost: bool,
}

impl Reconciler {
    /// Creates the state for a leader elected at `now`. `death_doubt` is [`DeathDoubt::Kept`] unless a fault is
    /// planted.
    pub fn new(own: LeaderNode, now: Instant, death_doubt: DeathDoubt) -> Reconciler {
        Reconciler {
            own,
            began: now,
            death_doubt,
            majority: MajoritySince::None,
            pool: 0,
            withheld: false,
            unconfirmed: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            has_witnesses: false,
            reachable: BTreeSet::new(),
            absent: BTreeMap::new(),
            is_address_lost: false,
        }
    }

    /// Sets the nodes that count as alive, whatever gossip says.
    pub fn set_reachable(&mut self, nodes: BTreeSet<NodeId>) {
        self.reachable = nodes;
    }

    /// Sets whether this server has lost its advertised address. Returns whether that is news.
    pub fn set_address_lost(&mut self, is_lost: bool) -> bool {
        std::mem::replace(&mut self.is_address_lost, is_lost) != is_lost
    }

    /// The failed members that the other servers should be asked about.
    pub fn to_confirm(&self, now: Instant) -> BTreeSet<NodeId> {
        let is_due = self
            .majority
            .lasts(CONFIRM_AFTER)
            .is_some_and(|at| at <= now);
        if is_due && self.death_doubt == DeathDoubt::Kept {
            self.unconfirmed.clone()
        } else {
            BTreeSet::new()
        }
    }

    /// Makes the next pass trust the failures of these nodes.
    pub fn set_confirmed(&mut self, nodes: BTreeSet<NodeId>) {
        self.confirmed = nodes;
    }

    /// Sets whether there are other servers to ask. A failure that only this one has seen then waits for them.
    pub fn set_has_witnesses(&mut self, has_witnesses: bool) {
        self.has_witnesses = has_witnesses;
    }

    /// Weighs the other servers' answers about `suspects` and this server. Each has those that have failed in that
    /// server's pool. Returns whether the next pass will trust a failure.
    pub fn weigh_answers(
        &mut self,
        now: Instant,
        mut suspects: BTreeSet<NodeId>,
        answers: &BTreeMap<NodeId, BTreeSet<NodeId>>,
        voters: &VoterSets,
    ) -> bool {
        let has_failed_for_all = |node: &NodeId| answers.values().all(|it| it.contains(node));

        // Behind a blocked gossip port every probe fails, and those of the voters may come last.
        if !answers.is_empty() && has_failed_for_all(&self.own.id) {
            self.majority = self.majority.restarted(now);
        }

        let is_settled = self.settles().is_some_and(|at| at <= now);
        let is_quorum = voters.has_majority(|id| id == self.own.id || answers.contains_key(&id));
        suspects.retain(|node| is_settled || is_quorum && has_failed_for_all(node));

        self.set_confirmed(suspects);
        !self.confirmed.is_empty()
    }

    /// Whether a decision depends on heartbeats that may stop, or on a confirmation.
    pub fn awaits_evidence(&self) -> bool {
        !self.reachable.is_empty() || !self.unconfirmed.is_empty()
    }

    fn is_reachable(&self, node: Option<NodeId>) -> bool {
        node.is_some_and(|node| self.reachable.contains(&node))
    }

    fn look(&mut self, now: Instant, members: usize, pool_view: PoolView) {
        self.pool = members;
        self.majority = self.majority.look(now, pool_view);
    }

    /// When failures are trusted without confirmation.
    fn settles(&self) -> Option<Instant> {
        self.majority.lasts(settling(self.pool))
    }

    fn is_witnessed(&self, by: &[NodeName]) -> bool {
        by.iter().any(|name| *name != self.own.name)
    }

    /// Whether to trust a failure reported by these accusers.
    fn believes(&self, now: Instant, by: &[NodeName]) -> bool {
        let needed = if self.is_witnessed(by) {
            WITNESSED
        } else {
            settling(self.pool)
        };
        match self.death_doubt {
            DeathDoubt::Kept => self.majority.lasts(needed).is_some_and(|at| at <= now),
            DeathDoubt::Dropped => true,
            DeathDoubt::Endless => false,
        }
    }

    /// The commands for a batch of member events, which has at most one per member. None where the catalog already
    /// agrees. `pool` is all known members.
    pub fn events<'a>(
        &mut self,
        now: Instant,
        events: impl IntoIterator<Item = &'a MemberEvent>,
        (pool, pool_view): (&[Member], PoolView),
        state: &State,
    ) -> Vec<Command> {
        let pool = MemberList::of(pool.iter().cloned());
        self.events_in(now, events, (&pool, pool_view), state)
    }

    /// The same, in a time that does not depend on the size of the pool.
    pub fn events_in<'a>(
        &mut self,
        now: Instant,
        events: impl IntoIterator<Item = &'a MemberEvent>,
        (pool, pool_view): (&MemberList, PoolView),
        state: &State,
    ) -> Vec<Command> {
        self.look(now, pool.count(), pool_view);
        let is_member = |id| pool.with_id(id).next().is_some();

        let mut commands = Vec::new();
        for event in events {
            // A node that replaces a dead one must not wait for the next pass: it cannot register anything until the
            // name is free.
            commands.extend(
                replaced(&event.member, is_member, state).filter(|_| pool_view != PoolView::CutOff),
            );
            commands.extend(self.event(now, event, state));
        }
        commands
    }

    fn event(&mut self, now: Instant, event: &MemberEvent, state: &State) -> Option<Command> {
        match event.kind {
            EventKind::Joined | EventKind::Updated | EventKind::Failed | EventKind::Left => {
                self.member(now, &event.member, &event.by, state)
            }
            EventKind::Reaped => self.forgotten(now, event, state),
            EventKind::Leaving => None,
        }
    }

    /// The commands of a full pass over all members and nodes, in name order.
    pub fn pass(
        &mut self,
        now: Instant,
        members: &[Member],
        pool_view: PoolView,
        state: &State,
    ) -> Vec<Command> {
        self.look(now, members.len(), pool_view);
        self.withheld = false;
        self.unconfirmed.clear();
        let ids: BTreeSet<NodeId> = members
            .iter()
            .filter_map(|member| member.profile.id())
            .collect();
        let mut commands = Vec::new();
        for member in members {
            commands.extend(
                replaced(member, |id| ids.contains(&id), state)
                    .filter(|_| pool_view != PoolView::CutOff),
            );
            commands.extend(self.member(now, member, &[], state));
        }
        self.confirmed.clear();

        if pool_view == PoolView::CutOff {
            self.absent.clear();
            return commands;
        }
        let known: BTreeSet<Arc<str>> = members
            .iter()
            .map(|member| fold(member.name().as_str()))
            .collect();
        let missing = |node: &&Arc<Node>| {
            let name = node.spec.name.as_str();
            !known.contains(&fold(name))
                && node.spec.id != Some(self.own.id)
                && !node.spec.id.is_some_and(|id| self.reachable.contains(&id))
                && state.checks().get(name, SERF_HEALTH).is_some()
        };
        let before = std::mem::take(&mut self.absent);
        for node in state.nodes().iter().filter(missing) {
            let since = before.get(&node.spec.name).copied().unwrap_or(now);
            if now.since(since) >= ABSENCE {
                commands.push(deregister(&node.spec));
            }
            self.absent.insert(node.spec.name.clone(), since);
        }
        commands
    }

    /// When the pass after the one at `now` is due: within [`PASS_INTERVAL`].
    pub fn next_pass(&self, now: Instant) -> Instant {
        let expiries = self.absent.values().map(|since| *since + ABSENCE);
        let believed = self.settles().filter(|_| self.withheld);
        expiries
            .chain(believed)
            .filter(|at| *at > now)
            .fold(now + PASS_INTERVAL, Instant::min)
    }

    fn member(
        &mut self,
        now: Instant,
        member: &Member,
        by: &[NodeName],
        state: &State,
    ) -> Option<Command> {
        match member.status {
            MemberStatus::Alive => self.alive(member, state),
            MemberStatus::Failed if self.is_reachable(member.profile.id()) => {
                self.alive(member, state)
            }
            MemberStatus::Failed => self.failed(now, member, by, state),
            MemberStatus::Left => self.departed(member, state),
            MemberStatus::None | MemberStatus::Leaving => None,
        }
    }

    /// An alive member has a row with its id, name and address, a passing check and, if it is a server, its instance.
    fn alive(&self, member: &Member, state: &State) -> Option<Command> {
        let id = member.profile.id()?;
        let row = state
            .nodes()
            .with_id(id)
            .or_else(|| state.nodes().get(member.name().as_str()));
        let spec = row::node(member, id, row.map(|row| &row.spec));
        let update = if row.is_some_and(|row| row.spec == spec) {
            NodeUpdate::Skip
        } else {
            NodeUpdate::Apply
        };
        let check = if self.is_address_lost && id == self.own.id {
            CheckSpec::serf_failed()
        } else {
            CheckSpec::serf_alive()
        };
        let is_current = state
            .checks()
            .get(member.name().as_str(), SERF_HEALTH)
            .is_some_and(|row| row.is_as(&check));
        // Rows of another node with this name do not count.
        let own = row.filter(|row| row.spec.id.is_none_or(|known| known == id));
        let listed = own.and_then(|_| state.services().at(&fold(member.name().as_str()), SERVERS));
        let due = row::service(member, &self.own.datacenter);
        let retired =
            due.is_none() && listed.is_some_and(|row| row.meta().get(row::OWN_MARK).is_some());
        let service = due.filter(|service| !listed.is_some_and(|row| row.is_as(service)));
        if update == NodeUpdate::Apply || !is_current || service.is_some() {
            return Some(Command::Catalog(CatalogCommand::Register {
                node: spec,
                update,
                service,
                checks: vec![check],
            }));
        }
        // It is no longer a server.
        retired.then(|| {
            Command::Catalog(CatalogCommand::DeregisterService {
                node: spec.name,
                service: SERVERS.to_owned(),
            })
        })
    }

    /// Marks a failed member's check critical. Does nothing if its node is not in the catalog or has been replaced.
    fn failed(
        &mut self,
        now: Instant,
        member: &Member,
        by: &[NodeName],
        state: &State,
    ) -> Option<Command> {
        let node = self.row_of(member, state)?;
        let check = CheckSpec::serf_failed();
        if state
            .checks()
            .get(node.spec.name.as_str(), SERF_HEALTH)
            .is_some_and(|row| row.is_as(&check))
        {
            return None;
        }

        let is_confirmed = node.spec.id.is_some_and(|id| self.confirmed.contains(&id));
        let is_believed = self.believes(now, by);
        let can_ask =
            self.has_witnesses && node.spec.id.is_some() && self.death_doubt == DeathDoubt::Kept;
        let is_trusted = is_confirmed || is_believed && (self.is_witnessed(by) || !can_ask);
        if !is_trusted {
            self.withheld = true;
            self.unconfirmed.extend(node.spec.id);
            return None;
        }

        let (node, update) = (node.spec.clone(), NodeUpdate::Skip);
        Some(Command::Catalog(CatalogCommand::Register {
            node,
            update,
            service: None,
            checks: vec![check],
        }))
    }

    fn departed(&self, member: &Member, state: &State) -> Option<Command> {
        let node = self.row_of(member, state)?;
        Some(deregister(&node.spec))
    }

    /// Handles a member that was pruned or reaped. The reap timeout may have run under other leaders, so under a new
    /// one the node must also be missing for [`ABSENCE`].
    fn forgotten(&self, now: Instant, event: &MemberEvent, state: &State) -> Option<Command> {
        let expired = event.by.is_empty() && event.member.status == MemberStatus::Failed;
        let may_live = now.since(self.began) < ABSENCE
            || !self.believes(now, &[])
            || self.is_reachable(event.member.profile.id());
        if expired && may_live {
            return None;
        }
        self.departed(&event.member, state)
    }

    /// The member's catalog row, unless the member is this server.
    fn row_of<'a>(&self, member: &Member, state: &'a State) -> Option<&'a Arc<Node>> {
        let id = member.profile.id();
        let row = state.nodes().get(member.name().as_str())?;
        (id != Some(self.own.id) && row.spec.id == id).then_some(row)
    }
}

/// Removes a node that has a live member's name and an ID that no member has. Names are unique in the pool, so that
/// node was replaced or came from another cluster's snapshot. The state would never release a name whose holder appears
/// healthy.
fn replaced(member: &Member, is_member: impl Fn(NodeId) -> bool, state: &State) -> Option<Command> {
    let id = member
        .profile
        .id()
        .filter(|_| member.status == MemberStatus::Alive)?;
    let holder = state.nodes().get(member.name().as_str())?;
    let holder_id = holder
        .spec
        .id
        .filter(|holder_id| *holder_id != id && !is_member(*holder_id))?;
    // Without that check it is an external node.
    state.checks().get(member.name().as_str(), SERF_HEALTH)?;
    Some(Command::Catalog(CatalogCommand::DeregisterNode {
        node: holder.spec.name.clone(),
        only_id: Some(holder_id),
    }))
}

fn deregister(node: &NodeSpec) -> Command {
    Command::Catalog(CatalogCommand::DeregisterNode {
        node: node.name.clone(),
        only_id: node.id,
    })
}

#[cfg(test)]
mod tests;
