use super::heartbeats::{HEARTBEAT_LIFE, KEPT_HEARTBEAT_LIFE, MIN_BLOCKED};
use super::{
    ClusterFacts, HAND_OVER_AFTER, HeardNodes, Liveness, LivenessInput, LivenessOutput,
    RETRY_DELAY, ReconcileScope, WEIGH_INTERVAL, WitnessAnswers,
};
use crate::reconcile::{DeathDoubt, LeaderNode, PASS_INTERVAL, SETTLING};
use muster_gossip::{
    Doubt, EventKind, Member, MemberEvent, MemberList, MemberStatus, Profile, Tags, Versions,
};
use muster_model::{Datacenter, Instant, Machine, NodeId, NodeName, Timestamp, VoterSets};
use muster_state::checks::SERF_HEALTH;
use muster_state::{Stamped, State};
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof};
use proptest::sample::subsequence;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use test_laws::{Specimen, obeys};

/// The servers are 1 to 3, and 1 leads.
const CLIENT: u128 = 9;

fn id(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

fn ids(numbers: &[u128]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(id).collect()
}

fn member(number: u128, status: MemberStatus) -> Member {
    let role = if number == CLIENT { "node" } else { "consul" };
    let tags = [
        ("role", role.to_owned()),
        ("dc", "dc1".to_owned()),
        ("id", id(number).to_string()),
    ];

    let profile = Profile {
        name: NodeName::parse(&format!("n{number}")).unwrap(),
        addr: format!("10.0.0.{number}:8301").parse().unwrap(),
        tags: Tags::parse(BTreeMap::from(
            tags.map(|(key, value)| (key.to_owned(), value)),
        ))
        .unwrap(),
        versions: Versions::OURS,
    };
    Member {
        profile: Arc::new(profile),
        status,
        doubt: Doubt::Trusted,
        incarnation: 1,
    }
}

fn own_node() -> LeaderNode {
    LeaderNode {
        id: id(1),
        name: NodeName::parse("n1").unwrap(),
        datacenter: Datacenter::parse("dc1").unwrap(),
    }
}

/// A leader with its catalog, and a driver that records what it is told to do.
struct DrivenLeader {
    liveness: Liveness,
    now: Instant,
    state: State,
    failed: BTreeSet<NodeId>,
    heard: HeardNodes,
    is_address_lost: bool,
    /// What the witnesses say.
    answers: WitnessAnswers,
    commits: bool,
    outputs: Vec<LivenessOutput>,
}

impl DrivenLeader {
    /// A new leader, after its first pass.
    fn elected() -> DrivenLeader {
        let mut leader = DrivenLeader {
            liveness: Liveness::new(own_node(), Instant::ZERO, DeathDoubt::Kept),
            now: Instant::ZERO,
            state: State::default(),
            failed: BTreeSet::new(),
            heard: HeardNodes::default(),
            is_address_lost: false,
            answers: WitnessAnswers::new(),
            commits: true,
            outputs: Vec::new(),
        };
        leader.wait(Duration::ZERO);
        leader
    }

    /// A leader whose pool has settled, with nothing recorded.
    fn settled() -> DrivenLeader {
        let mut leader = DrivenLeader::elected();
        leader.wait(SETTLING);
        leader.outputs.clear();
        leader
    }

    fn facts(&mut self) -> ClusterFacts {
        let status = |number| {
            if self.failed.contains(&id(number)) {
                MemberStatus::Failed
            } else {
                MemberStatus::Alive
            }
        };
        let members = [1, 2, 3, CLIENT].map(|number| member(number, status(number)));

        ClusterFacts {
            members: Arc::new(MemberList::of(members)),
            state: self.state.clone(),
            servers: ids(&[1, 2, 3]),
            voters: VoterSets::uniform(ids(&[1, 2, 3])),
            heard: std::mem::take(&mut self.heard),
            is_address_lost: self.is_address_lost,
        }
    }

    fn tell(&mut self, input: LivenessInput) {
        self.liveness.handle(self.now, input);
        self.drain();
    }

    fn drain(&mut self) {
        self.liveness.check_invariants();
        let outputs = Vec::from_iter(std::iter::from_fn(|| self.liveness.poll_output()));
        self.outputs.extend(outputs.clone());

        for output in outputs {
            let input = match output {
                LivenessOutput::Observe => LivenessInput::Observed(self.facts()),
                LivenessOutput::AskWitnesses { .. } => {
                    LivenessInput::Answered(self.answers.clone(), self.facts())
                }
                LivenessOutput::ProbeLog => LivenessInput::Probed(self.commits, self.facts()),
                LivenessOutput::Propose(_, commands) => {
                    for command in commands.into_iter().filter(|_| self.commits) {
                        let index = self.state.last_change() + 1;
                        self.state
                            .apply(index, &Stamped::new(Timestamp::default(), command));
                    }
                    LivenessInput::Proposed {
                        is_complete: self.commits,
                    }
                }
                LivenessOutput::ReportBlocked(_) | LivenessOutput::HandOver(_) => continue,
            };
            self.tell(input);
        }
    }

    fn observe(&mut self) {
        let facts = self.facts();
        self.tell(LivenessInput::Observed(facts));
    }

    /// Lets `time` pass, and handles each deadline on the way.
    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(due) = self.liveness.poll_timeout().filter(|due| due.at <= end) {
            self.now = self.now.max(due.at);
            self.liveness.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
    }

    /// Gossip declares a member dead, on the word of these `accusers`.
    fn lose(&mut self, number: u128, accusers: &[&str]) {
        self.failed.insert(id(number));

        let member = member(number, MemberStatus::Failed);
        let by = accusers
            .iter()
            .map(|name| NodeName::parse(name).unwrap())
            .collect();
        let events = [(
            member.name().clone(),
            MemberEvent {
                kind: EventKind::Failed,
                member,
                by,
            },
        )];

        let facts = self.facts();
        self.tell(LivenessInput::Events(events.into(), facts));
    }

    fn witnesses_report(&mut self, of_second: &[u128], of_third: &[u128]) {
        self.answers = [(id(2), ids(of_second)), (id(3), ids(of_third))].into();
    }

    fn is_healthy(&self, number: u128) -> bool {
        let check = self.state.checks().get(&format!("n{number}"), SERF_HEALTH);
        !check
            .expect("a member is in the catalog")
            .status()
            .is_critical()
    }

    fn count(&self, is_counted: fn(&LivenessOutput) -> bool) -> usize {
        self.outputs
            .iter()
            .filter(|output| is_counted(output))
            .count()
    }

    fn passes(&self) -> usize {
        self.count(|output| {
            matches!(
                output,
                LivenessOutput::Propose(ReconcileScope::Everything, _)
            )
        })
    }

    fn inquiries(&self) -> usize {
        self.count(|output| matches!(output, LivenessOutput::AskWitnesses { .. }))
    }

    fn successors(&self) -> Vec<NodeId> {
        let successor = |output: &LivenessOutput| match output {
            LivenessOutput::HandOver(to) => Some(*to),
            _ => None,
        };
        self.outputs.iter().filter_map(successor).collect()
    }
}

#[test]
fn a_pass_runs_at_the_election_and_then_once_in_its_interval() {
    let mut leader = DrivenLeader::elected();
    assert!(
        [1, 2, 3, CLIENT]
            .into_iter()
            .all(|number| leader.is_healthy(number))
    );

    leader.wait(PASS_INTERVAL - WEIGH_INTERVAL);
    leader.observe();
    assert_eq!(leader.passes(), 1);

    leader.wait(WEIGH_INTERVAL);
    assert_eq!(leader.passes(), 2);
}

#[test]
fn a_failure_that_another_member_confirms_counts_at_once() {
    let mut leader = DrivenLeader::settled();
    leader.lose(CLIENT, &["n1", "n2"]);

    assert!(!leader.is_healthy(CLIENT));
    assert_eq!((leader.passes(), leader.inquiries()), (0, 0));
}

#[test]
fn a_new_leader_asks_the_witnesses_until_all_confirm() {
    let mut leader = DrivenLeader::elected();
    leader.witnesses_report(&[CLIENT], &[]);
    leader.lose(CLIENT, &[]);

    leader.wait(Duration::from_secs(5));
    assert_eq!(
        leader.inquiries(),
        0,
        "a live agent may still be looking for a server"
    );

    leader.wait(RETRY_DELAY * 3);
    let inquiry = LivenessOutput::AskWitnesses {
        witnesses: ids(&[2, 3]),
        nodes: ids(&[1, CLIENT]),
    };
    assert!(leader.outputs.contains(&inquiry));
    assert_eq!(leader.inquiries(), 3);
    assert!(leader.is_healthy(CLIENT));

    leader.witnesses_report(&[CLIENT], &[CLIENT]);
    leader.wait(RETRY_DELAY);
    assert!(!leader.is_healthy(CLIENT));
}

#[test]
fn a_failed_server_is_no_witness() {
    let mut leader = DrivenLeader::settled();
    leader.lose(3, &[]);
    leader.wait(Duration::ZERO);

    assert!(leader.outputs.contains(&LivenessOutput::AskWitnesses {
        witnesses: ids(&[2]),
        nodes: ids(&[1, 3])
    }));
}

#[test]
fn one_heartbeat_delays_a_death_by_its_life() {
    let mut leader = DrivenLeader::settled();
    leader.heard.note(id(CLIENT), leader.now);
    leader.lose(CLIENT, &["n2"]);

    leader.wait(HEARTBEAT_LIFE - WEIGH_INTERVAL);
    assert!(leader.is_healthy(CLIENT));
    leader.wait(WEIGH_INTERVAL);
    assert!(!leader.is_healthy(CLIENT));
}

#[test]
fn a_node_with_blocked_gossip_is_kept_and_reported_until_its_heartbeats_stop() {
    let mut leader = DrivenLeader::settled();
    leader.heard.note(id(CLIENT), leader.now);
    leader.lose(CLIENT, &["n2"]);

    let client = member(CLIENT, MemberStatus::Failed);
    let blocked = LivenessOutput::ReportBlocked(vec![(client.name().clone(), client.addr())]);
    for _ in 0..MIN_BLOCKED.as_secs() {
        assert!(!leader.outputs.contains(&blocked));
        leader.wait(Duration::from_secs(1));
        leader.heard.note(id(CLIENT), leader.now);
    }

    leader.wait(KEPT_HEARTBEAT_LIFE - WEIGH_INTERVAL);
    assert!(leader.is_healthy(CLIENT));
    assert!(leader.outputs.contains(&blocked));

    leader.wait(WEIGH_INTERVAL);
    assert!(!leader.is_healthy(CLIENT));
    assert!(
        leader
            .outputs
            .contains(&LivenessOutput::ReportBlocked(Vec::new()))
    );
    assert_eq!(
        leader.count(|output| matches!(output, LivenessOutput::ReportBlocked(_))),
        2
    );
}

#[test]
fn a_heartbeat_revives_a_node() {
    let mut leader = DrivenLeader::settled();
    leader.lose(CLIENT, &["n2"]);

    leader.heard.note(id(CLIENT), leader.now);
    leader.observe();
    assert!(leader.is_healthy(CLIENT));
}

#[test]
fn commands_that_were_not_committed_are_retried() {
    let mut leader = DrivenLeader::settled();
    leader.commits = false;
    leader.lose(CLIENT, &["n2"]);

    leader.wait(RETRY_DELAY / 2);
    assert_eq!(leader.passes(), 0);

    // No pass follows a probe that has failed.
    leader.wait(RETRY_DELAY / 2);
    assert_eq!((leader.passes(), leader.inquiries()), (0, 0));
    assert!(leader.is_healthy(CLIENT));

    // A pass knows no accusers, so it asks the witnesses, and a second one acts on their answers.
    leader.commits = true;
    leader.wait(RETRY_DELAY);
    assert_eq!((leader.passes(), leader.inquiries()), (2, 1));
    assert!(!leader.is_healthy(CLIENT));
}

#[test]
fn missed_events_and_a_lost_address_make_a_pass_due() {
    let mut leader = DrivenLeader::settled();
    leader.tell(LivenessInput::EventsMissed);
    leader.wait(Duration::ZERO);
    assert_eq!(leader.passes(), 1);

    leader.is_address_lost = true;
    leader.observe();
    assert!(!leader.is_healthy(1));
}

#[test]
fn a_restore_makes_a_pass_due() {
    let mut leader = DrivenLeader::settled();
    leader.liveness.restored_at = Some(7);
    leader.observe();
    leader.observe();

    assert_eq!(leader.passes(), 1);
}

#[test]
fn events_during_a_commit_are_not_lost() {
    let mut leader = DrivenLeader::settled();
    let facts = leader.facts();
    leader
        .liveness
        .handle(leader.now, LivenessInput::Events(BTreeMap::new(), facts));
    assert_eq!(
        leader.liveness.poll_output(),
        Some(LivenessOutput::Propose(ReconcileScope::Events, Vec::new()))
    );
    assert_eq!(leader.liveness.poll_timeout(), None);

    leader.lose(CLIENT, &["n2"]);
    assert!(leader.outputs.is_empty());

    leader.tell(LivenessInput::Proposed { is_complete: true });
    leader.wait(Duration::ZERO);
    assert!(!leader.is_healthy(CLIENT));
}

#[test]
fn a_node_that_returns_while_the_log_stands_still_is_never_failed() {
    let mut leader = DrivenLeader::settled();
    leader.failed.insert(id(CLIENT));
    let member = member(CLIENT, MemberStatus::Failed);
    let name = member.name().clone();
    let by = [NodeName::parse("n2").unwrap()].into_iter().collect();
    let events = [(
        name,
        MemberEvent {
            kind: EventKind::Failed,
            member,
            by,
        },
    )];

    let facts = leader.facts();
    leader
        .liveness
        .handle(leader.now, LivenessInput::Events(events.into(), facts));
    assert_eq!(
        leader.liveness.poll_output(),
        Some(LivenessOutput::ProbeLog)
    );

    leader.failed.clear();
    let facts = leader.facts();
    leader.tell(LivenessInput::Probed(true, facts));
    assert_eq!(
        leader.outputs,
        [LivenessOutput::Propose(ReconcileScope::Events, Vec::new())]
    );
}

#[test]
fn a_command_that_commits_after_its_timeout_is_corrected_at_once() {
    let mut leader = DrivenLeader::settled();
    let healthy = leader.state.clone();
    leader.lose(CLIENT, &["n2"]);

    // The node returns and dies again, while the command that heals it waits in the log.
    leader.commits = false;
    leader.failed.clear();
    leader.tell(LivenessInput::EventsMissed);
    leader.wait(Duration::ZERO);
    leader.failed.insert(id(CLIENT));
    leader.witnesses_report(&[CLIENT], &[CLIENT]);
    leader.wait(10 * RETRY_DELAY);

    (leader.state, leader.commits) = (healthy, true);
    leader.wait(2 * RETRY_DELAY);
    assert!(!leader.is_healthy(CLIENT));
}

#[test]
fn the_leaders_own_pause_is_no_silence() {
    let mut leader = DrivenLeader::settled();
    leader.witnesses_report(&[CLIENT], &[CLIENT]);
    leader.heard.note(id(CLIENT), leader.now);
    leader.lose(CLIENT, &["n2"]);

    leader.now += 2 * KEPT_HEARTBEAT_LIFE;
    leader.wait(Duration::ZERO);
    assert!(leader.is_healthy(CLIENT));

    leader.wait(HEARTBEAT_LIFE + RETRY_DELAY);
    assert!(!leader.is_healthy(CLIENT));
}

/// A leader whose gossip has just lost everybody.
fn without_gossip() -> DrivenLeader {
    let mut leader = DrivenLeader::settled();
    leader.failed = ids(&[2, 3]);
    leader.lose(CLIENT, &[]);
    leader
}

#[test]
fn a_leader_without_gossip_hands_over_to_each_fit_follower_in_turn() {
    let mut leader = without_gossip();
    leader.witnesses_report(&[1], &[1]);

    leader.wait(HAND_OVER_AFTER - WEIGH_INTERVAL);
    assert_eq!(leader.inquiries(), 0);

    leader.wait(HAND_OVER_AFTER * 2);
    assert!(leader.outputs.contains(&LivenessOutput::AskWitnesses {
        witnesses: ids(&[2, 3]),
        nodes: ids(&[1, 2, 3])
    }));
    assert_eq!(leader.successors(), [id(2), id(3)]);
    assert!(
        [2, 3, CLIENT]
            .into_iter()
            .all(|number| leader.is_healthy(number))
    );
}

#[test]
fn a_leader_stays_if_no_follower_knows_more() {
    // They have no gossip either, or have not joined the pool.
    for (of_second, of_third) in [(&[1, 3][..], &[1, 2][..]), (&[], &[])] {
        let mut leader = without_gossip();
        leader.witnesses_report(of_second, of_third);
        leader.wait(HAND_OVER_AFTER * 3);

        assert_eq!(leader.inquiries(), 3);
        assert_eq!(leader.successors(), []);
    }
}

#[test]
fn a_leader_whose_gossip_returns_stays() {
    let mut leader = without_gossip();
    leader.witnesses_report(&[1], &[1]);
    leader.wait(HAND_OVER_AFTER - WEIGH_INTERVAL);

    leader.failed.clear();
    leader.wait(HAND_OVER_AFTER * 2);
    assert_eq!(leader.successors(), []);
}

struct OfLiveness;

fn any_nodes() -> impl Strategy<Value = BTreeSet<NodeId>> {
    subsequence(vec![1, 2, 3, CLIENT], 0..=4).prop_map(|numbers| ids(&numbers))
}

fn any_facts() -> impl Strategy<Value = ClusterFacts> {
    let parts = (any_nodes(), any_nodes(), proptest::bool::weighted(0.1));

    parts.prop_map(|(failed, heard, is_address_lost)| {
        let mut leader = DrivenLeader::elected();
        leader.failed = failed;
        leader.failed.remove(&id(1));
        leader.is_address_lost = is_address_lost;
        for node in heard {
            leader
                .heard
                .note(node, Instant::ZERO + Duration::from_secs(1));
        }
        leader.facts()
    })
}

impl Specimen for OfLiveness {
    type Input = LivenessInput;
    type Output = LivenessOutput;
    type Machine = Liveness;

    fn build(&self, _: u64, now: Instant) -> Liveness {
        Liveness::new(own_node(), now, DeathDoubt::Kept)
    }

    fn inputs(&self) -> BoxedStrategy<Vec<LivenessInput>> {
        let answered =
            (any_nodes(), any_nodes(), any_facts()).prop_map(|(second, third, facts)| {
                LivenessInput::Answered([(id(2), second), (id(3), third)].into(), facts)
            });
        let failure = any_facts().prop_map(|facts| {
            let event = MemberEvent {
                kind: EventKind::Failed,
                member: member(CLIENT, MemberStatus::Failed),
                by: Default::default(),
            };
            LivenessInput::Events([(event.member.name().clone(), event)].into(), facts)
        });

        let input = prop_oneof![
            4 => any_facts().prop_map(LivenessInput::Observed),
            3 => answered,
            2 => failure,
            4 => any::<bool>().prop_map(|is_complete| LivenessInput::Proposed { is_complete }),
            3 => (any::<bool>(), any_facts()).prop_map(|(is_committed, facts)| LivenessInput::Probed(is_committed, facts)),
            1 => Just(LivenessInput::EventsMissed),
        ];
        input.prop_map(|input| vec![input]).boxed()
    }

    fn longest_pause(&self) -> Duration {
        HAND_OVER_AFTER
    }
}

#[test]
fn liveness_obeys_the_laws() {
    obeys(&OfLiveness);
}
