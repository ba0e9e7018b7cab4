//! [`Liveness`] decides on the leader whether a node is dead, from three kinds of evidence:
//!
//! - Its own gossip, which the [`Reconciler`] turns into catalog commands once it can be trusted.
//! - Heartbeats over RPC. A node whose heartbeats arrive is alive, whatever gossip says.
//! - The other servers, the *witnesses*. A failure that all have seen needs no time to settle. And a leader that has
//!   failed in their pools cannot trust its own probes, so it hands over to one whose gossip works.
//!
//! A proposal that times out may commit at any later time. So a command that takes a node out waits for a *probe* of
//! the log, and is dropped if the node is back by then. And after any proposal in doubt, a pass follows the next probe.

mod heartbeats;
mod node_loss;

pub use heartbeats::HeardNodes;

use crate::reconcile::{DeathDoubt, LeaderNode, PoolView, Reconciler};
use heartbeats::{MIN_BLOCKED, NodeHeartbeats};
use muster_gossip::{MemberEvent, MemberList};
use muster_model::{Deadline, Index, Instant, Machine, NodeId, NodeName, VoterSets, if_planted};
use muster_state::{Command, State};
use node_loss::NodeLoss;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often the evidence is weighed while there is any.
const WEIGH_INTERVAL: Duration = Duration::from_millis(500);
/// The delay after a proposal has failed, or the witnesses have confirmed nothing.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a leader goes without a quorum in its gossip before it looks for a successor, and between such attempts.
const HAND_OVER_AFTER: Duration = MIN_BLOCKED;

/// For each server that has answered: which of the nodes in question have failed in its pool.
pub type WitnessAnswers = BTreeMap<NodeId, BTreeSet<NodeId>>;

/// What the leader knows at one moment.
#[derive(Debug, Clone)]
pub struct ClusterFacts {
    /// The LAN pool.
    pub members: Arc<MemberList>,
    /// The replicated state.
    pub state: State,
    /// The servers of the Raft configuration, this one included.
    pub servers: BTreeSet<NodeId>,
    /// Those of them that vote.
    pub voters: VoterSets,
    /// The heartbeats that have arrived since the last facts.
    pub heard: HeardNodes,
    /// Whether this server's host has lost the advertised address.
    pub is_address_lost: bool,
}

/// What [`Liveness`] is told.
#[derive(Debug, Clone)]
pub enum LivenessInput {
    /// The current facts. They may come at any time, not only after [`LivenessOutput::Observe`].
    Observed(ClusterFacts),
    /// The newest gossip event of each of these members. An older one must not be in the same batch: both would be
    /// evaluated against a state that neither has changed yet.
    Events(BTreeMap<NodeName, MemberEvent>, ClusterFacts),
    /// Gossip events were dropped.
    EventsMissed,
    /// The result of [`LivenessOutput::AskWitnesses`].
    Answered(WitnessAnswers, ClusterFacts),
    /// The result of [`LivenessOutput::ProbeLog`]: whether the probe was committed, and the facts after that.
    Probed(bool, ClusterFacts),
    /// The result of [`LivenessOutput::Propose`].
    Proposed {
        /// Whether all commands were committed. The others were refused, or may still commit.
        is_complete: bool,
    },
}

/// What [`Liveness`] has its driver do.
#[derive(Debug, Clone, PartialEq)]
pub enum LivenessOutput {
    /// Report [`LivenessInput::Observed`].
    Observe,
    /// Ask these servers which of these nodes have failed in their pools, and report [`LivenessInput::Answered`].
    AskWitnesses {
        /// The servers to ask.
        witnesses: BTreeSet<NodeId>,
        /// The nodes in question.
        nodes: BTreeSet<NodeId>,
    },
    /// Commit an entry without effect, and report [`LivenessInput::Probed`].
    ProbeLog,
    /// Commit these commands, which may be none, and report [`LivenessInput::Proposed`].
    Propose(ReconcileScope, Vec<Command>),
    /// These members are kept although gossip does not reach them. The list replaces the last one.
    ReportBlocked(Vec<(NodeName, SocketAddr)>),
    /// Transfer leadership to this voter, whose gossip works.
    HandOver(NodeId),
}

/// What a batch of commands reconciles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReconcileScope {
    /// All members and nodes.
    Everything,
    /// The members of a batch of events.
    Events,
}

/// The result that the machine waits for. Until it comes, other inputs only make a pass due.
#[derive(Debug, Clone, PartialEq)]
enum AwaitedResult {
    Nothing,
    Facts,
    /// Whether these failed members have failed for the witnesses too.
    Confirmation(BTreeSet<NodeId>),
    /// Whether a witness's gossip has the quorum that this server's lacks.
    Successor,
    /// Whether the log moves. These commands wait for that, or else a pass does.
    Probe(Option<(ReconcileScope, Vec<Command>)>),
    Commit,
}

/// Decides which nodes are alive, for one term of leadership.
#[derive(Debug)]
pub struct Liveness {
    own: NodeId,
    reconciler: Reconciler,
    heartbeats: NodeHeartbeats,
    awaited: AwaitedResult,
    /// When facts were last weighed.
    weighed_at: Instant,
    restored_at: Option<Index>,
    next_pass: Instant,
    /// Whether the log may hold a command of this machine that the state does not show yet.
    is_in_doubt: bool,
    /// When the witnesses may next be asked about failed members.
    next_inquiry: Instant,
    /// When to look for a successor. `None` while this server's gossip has a quorum.
    next_hand_over: Option<Instant>,
    /// Attempts take the fit successors in turn, because one may be unable to lead.
    hand_overs: usize,
    blocked: Vec<(NodeName, SocketAddr)>,
    outputs: VecDeque<LivenessOutput>,
}

impl Liveness {
    /// The machine of a leader that was elected `now`. `death_doubt` is [`DeathDoubt::Kept`] unless a fault is planted.
    pub fn new(own: LeaderNode, now: Instant, death_doubt: DeathDoubt) -> Liveness {
        Liveness {
            own: own.id,
            reconciler: Reconciler::new(own, now, death_doubt),
            heartbeats: NodeHeartbeats::default(),
            awaited: AwaitedResult::Nothing,
            weighed_at: now,
            restored_at: None,
            next_pass: now,
            is_in_doubt: false,
            next_inquiry: now,
            next_hand_over: None,
            hand_overs: 0,
            blocked: Vec::new(),
            outputs: VecDeque::new(),
        }
    }

    fn on_facts(&mut self, now: Instant, facts: &ClusterFacts) {
        self.weigh(now, facts);

        let suspects = self.reconciler.to_confirm(now);
        if !suspects.is_empty() && now >= self.next_inquiry {
            self.ask_for_confirmation(suspects, facts);
        } else if self.next_hand_over.is_some_and(|due| now >= due) {
            self.ask_for_successor(now, facts);
        } else {
            self.pass_if_due(now, facts);
        }
    }

    /// Takes in `facts`. A pass becomes due if they may change a member's fate.
    fn weigh(&mut self, now: Instant, facts: &ClusterFacts) {
        // Heartbeats that were sent during this server's own pause are yet to be read.
        let gap = now.since(std::mem::replace(&mut self.weighed_at, now));
        let mut pause = gap.saturating_sub(2 * WEIGH_INTERVAL);
        if_planted!("pause-as-silence" => pause = Duration::ZERO);
        self.heartbeats.excuse(pause, now);

        self.reconciler.set_has_witnesses(facts.servers.len() > 1);

        let restored_at = facts.state.restored_at();
        let was_restored = self.restored_at.replace(restored_at) != Some(restored_at);
        let has_address_changed = self.reconciler.set_address_lost(facts.is_address_lost);
        let have_kept_changed = self.heartbeats.weigh(now, &facts.heard, &facts.members);
        self.reconciler.set_reachable(self.heartbeats.reachable());

        if was_restored || has_address_changed || have_kept_changed {
            self.next_pass = self.next_pass.min(now);
        }

        self.next_hand_over = match facts.pool_view() {
            PoolView::Connected => None,
            PoolView::CutOff => self.next_hand_over.or(Some(now + HAND_OVER_AFTER)),
        };
        self.report_blocked(now, facts);
    }

    fn report_blocked(&mut self, now: Instant, facts: &ClusterFacts) {
        let blocked = self.heartbeats.blocked(now, &facts.members);
        let blocked = Vec::from_iter(
            blocked
                .iter()
                .map(|member| (member.name().clone(), member.addr())),
        );

        if blocked != self.blocked {
            self.blocked = blocked.clone();
            self.outputs
                .push_back(LivenessOutput::ReportBlocked(blocked));
        }
    }

    fn ask_for_confirmation(&mut self, suspects: BTreeSet<NodeId>, facts: &ClusterFacts) {
        // A call to a failed server would only wait for its timeout.
        let is_witness = |id: &NodeId| *id != self.own && facts.members.failed(*id).is_none();
        let witnesses = facts.servers.iter().copied().filter(is_witness).collect();

        let mut nodes = suspects.clone();
        nodes.insert(self.own);

        self.awaited = AwaitedResult::Confirmation(suspects);
        self.outputs
            .push_back(LivenessOutput::AskWitnesses { witnesses, nodes });
    }

    fn on_confirmation(
        &mut self,
        now: Instant,
        suspects: BTreeSet<NodeId>,
        answers: &WitnessAnswers,
        facts: &ClusterFacts,
    ) {
        if self
            .reconciler
            .weigh_answers(now, suspects, answers, &facts.voters)
        {
            self.next_pass = self.next_pass.min(now);
        } else {
            self.next_inquiry = now + RETRY_DELAY;
        }
    }

    fn ask_for_successor(&mut self, now: Instant, facts: &ClusterFacts) {
        let nodes = BTreeSet::from_iter(facts.voters.everyone());
        let witnesses = nodes.iter().copied().filter(|id| *id != self.own).collect();

        self.next_hand_over = Some(now + HAND_OVER_AFTER);
        self.awaited = AwaitedResult::Successor;
        self.outputs
            .push_back(LivenessOutput::AskWitnesses { witnesses, nodes });
    }

    fn on_successors(&mut self, answers: &WitnessAnswers, facts: &ClusterFacts) {
        if facts.pool_view() == PoolView::Connected {
            return;
        }

        // A server that has not joined the pool reports no failure at all, not even this server's.
        let is_fit = |failed: &BTreeSet<NodeId>| {
            failed.contains(&self.own) && facts.voters.has_majority(|id| !failed.contains(&id))
        };
        let fit = Vec::from_iter(
            answers
                .iter()
                .filter(|(_, failed)| is_fit(failed))
                .map(|(id, _)| *id),
        );

        if !fit.is_empty() {
            let successor = fit[self.hand_overs % fit.len()];
            self.hand_overs += 1;
            self.outputs.push_back(LivenessOutput::HandOver(successor));
        }
    }

    fn pass_if_due(&mut self, now: Instant, facts: &ClusterFacts) {
        if now < self.next_pass {
            self.awaited = AwaitedResult::Nothing;
            return;
        }
        if self.is_in_doubt {
            self.next_pass = Instant::from_nanos(u64::MAX);
            return self.probe_log(None);
        }

        let commands = self.reconciler.pass(
            now,
            &facts.members.sorted(),
            facts.pool_view(),
            &facts.state,
        );
        // The interval counts from the end of the commit.
        self.next_pass = Instant::from_nanos(u64::MAX);
        self.propose(ReconcileScope::Everything, commands);
    }

    fn on_events(
        &mut self,
        now: Instant,
        events: &BTreeMap<NodeName, MemberEvent>,
        facts: &ClusterFacts,
    ) {
        self.weigh(now, facts);

        let pool = (&*facts.members, facts.pool_view());
        let commands = self
            .reconciler
            .events_in(now, events.values(), pool, &facts.state);
        self.propose(ReconcileScope::Events, commands);
    }

    fn propose(&mut self, scope: ReconcileScope, commands: Vec<Command>) {
        if_planted!("late-failure" => return self.commit(scope, commands));

        if commands.iter().any(|it| NodeLoss::of(it).is_some()) {
            self.probe_log(Some((scope, commands)));
        } else {
            self.commit(scope, commands);
        }
    }

    fn probe_log(&mut self, waiting: Option<(ReconcileScope, Vec<Command>)>) {
        self.awaited = AwaitedResult::Probe(waiting);
        self.outputs.push_back(LivenessOutput::ProbeLog);
    }

    fn on_probed(
        &mut self,
        now: Instant,
        waiting: Option<(ReconcileScope, Vec<Command>)>,
        facts: &ClusterFacts,
    ) {
        // All that was proposed before the probe is applied or discarded.
        let was_in_doubt = std::mem::take(&mut self.is_in_doubt);
        if was_in_doubt || waiting.is_none() {
            self.next_pass = self.next_pass.min(now);
        }
        let Some((scope, mut commands)) = waiting else {
            return self.pass_if_due(now, facts);
        };

        let reachable = self.heartbeats.reachable();
        let is_refuted = |command: &Command| {
            NodeLoss::of(command)
                .is_some_and(|loss| loss.is_refuted(self.own, &facts.members, &reachable))
        };
        if commands.iter().any(is_refuted) {
            commands.retain(|command| !is_refuted(command));
            self.next_pass = self.next_pass.min(now + RETRY_DELAY);
        }
        self.commit(scope, commands);
    }

    fn commit(&mut self, scope: ReconcileScope, commands: Vec<Command>) {
        self.awaited = AwaitedResult::Commit;
        self.outputs
            .push_back(LivenessOutput::Propose(scope, commands));
    }

    fn on_proposed(&mut self, now: Instant, is_complete: bool) {
        self.is_in_doubt |= !is_complete;

        let due = if is_complete {
            self.reconciler.next_pass(now)
        } else {
            now + RETRY_DELAY
        };

        self.next_pass = self.next_pass.min(due);
        self.awaited = AwaitedResult::Nothing;
    }
}

impl ClusterFacts {
    fn pool_view(&self) -> PoolView {
        PoolView::of_pool(self.members.servers(), &self.voters)
    }
}

impl Machine for Liveness {
    type Input = LivenessInput;
    type Output = LivenessOutput;

    fn handle(&mut self, now: Instant, input: LivenessInput) {
        assert!(self.outputs.is_empty(), "the last outputs were not drained");

        match (self.awaited.clone(), input) {
            (AwaitedResult::Nothing | AwaitedResult::Facts, LivenessInput::Observed(facts)) => {
                self.on_facts(now, &facts)
            }
            (
                AwaitedResult::Nothing | AwaitedResult::Facts,
                LivenessInput::Events(events, facts),
            ) => self.on_events(now, &events, &facts),
            (AwaitedResult::Confirmation(suspects), LivenessInput::Answered(answers, facts)) => {
                self.on_confirmation(now, suspects, &answers, &facts);
                self.weigh(now, &facts);
                self.pass_if_due(now, &facts);
            }
            (AwaitedResult::Successor, LivenessInput::Answered(answers, facts)) => {
                self.on_successors(&answers, &facts);
                self.weigh(now, &facts);
                self.pass_if_due(now, &facts);
            }
            (AwaitedResult::Commit, LivenessInput::Proposed { is_complete }) => {
                self.on_proposed(now, is_complete)
            }
            (AwaitedResult::Probe(waiting), LivenessInput::Probed(is_committed, facts)) => {
                self.weigh(now, &facts);
                if is_committed {
                    self.on_probed(now, waiting, &facts);
                } else {
                    // Without a pass, the suspects stay.
                    self.next_inquiry = now + RETRY_DELAY;
                    self.on_proposed(now, false);
                }
            }

            // The heartbeats in these facts are reported only once.
            (
                _,
                LivenessInput::Observed(facts)
                | LivenessInput::Answered(_, facts)
                | LivenessInput::Probed(_, facts),
            ) => self.weigh(now, &facts),
            (_, LivenessInput::Events(_, facts)) => {
                self.weigh(now, &facts);
                self.next_pass = self.next_pass.min(now);
            }
            (_, LivenessInput::EventsMissed) => self.next_pass = self.next_pass.min(now),
            (_, LivenessInput::Proposed { .. }) => {}
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        assert!(self.outputs.is_empty(), "the last outputs were not drained");

        if self.poll_timeout().is_some_and(|due| now >= due.at) {
            self.awaited = AwaitedResult::Facts;
            self.outputs.push_back(LivenessOutput::Observe);
        }
    }

    fn poll_output(&mut self) -> Option<LivenessOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        if self.awaited != AwaitedResult::Nothing {
            return None;
        }

        let has_suspects = !self.reconciler.to_confirm(self.weighed_at).is_empty();
        let deadlines = [
            (Some(self.next_pass), "full reconcile"),
            (
                self.reconciler
                    .awaits_evidence()
                    .then(|| self.weighed_at + WEIGH_INTERVAL),
                "weigh the evidence",
            ),
            (
                has_suspects.then_some(self.next_inquiry),
                "ask the witnesses",
            ),
            (self.next_hand_over, "look for a successor"),
        ];

        let set = deadlines
            .into_iter()
            .filter_map(|(at, reason)| Some(Deadline { at: at?, reason }));
        set.min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        self.heartbeats.check_invariants();

        if let AwaitedResult::Confirmation(suspects) = &self.awaited {
            assert!(!suspects.is_empty(), "witnesses are asked about somebody");
        }
    }
}

#[cfg(test)]
mod tests;
