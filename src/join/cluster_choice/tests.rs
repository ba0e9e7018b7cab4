//! An agent's choice of cluster and of history.

use super::MemberStatus::{Alive, Failed, Left};
use super::*;
use crate::server_tags::history_tags;
use muster_gossip::{CLUSTER_TAG, Profile, Tags, Versions};
use muster_model::NodeName;
use muster_model::codec::samples::every_value_comes_back;
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Strategy, prop_oneof};
use proptest::sample::select;
use test_laws::{Specimen, obeys};

const OLD: u64 = 0xa;
const NEW: u64 = 0xb;
const CONFIGURED: (JoinOrigin, u32) = (JoinOrigin::Configuration, 7);

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn addr(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 8301).into()
}

fn server(host: u8, cluster: u64, status: MemberStatus, more: Vec<(String, String)>) -> Member {
    let mut tags = BTreeMap::from_iter(more);
    tags.insert("role".to_owned(), "consul".to_owned());
    tags.insert(CLUSTER_TAG.to_owned(), format!("{cluster:016x}"));

    let profile = Profile {
        name: NodeName::parse(&format!("s{host}")).unwrap(),
        addr: addr(host),
        tags: Tags::parse(tags).unwrap(),
        versions: Versions::OURS,
    };
    Member {
        profile: profile.into(),
        status,
        doubt: Doubt::Trusted,
        incarnation: 0,
    }
}

fn found(host: u8, cluster: u64) -> FoundAgent {
    FoundAgent {
        addr: addr(host),
        cluster: Some(cluster),
        is_server: true,
        has_server: true,
    }
}

fn history(recoveries: &[u32]) -> RaftHistory {
    let recoveries = recoveries.iter();
    recoveries.fold(RaftHistory::default(), |history, id| history.recovered(*id))
}

struct Client(ClusterChoice);

impl Client {
    /// It has joined the server 1 of [`OLD`].
    fn new() -> Client {
        let (clusters, histories) = Default::default();
        let timeout = Duration::from_secs(1_000);
        let mut client = Client(ClusterChoice::new(at(0), clusters, histories, timeout));
        assert_eq!(client.0.binding(), Binding::Unbound);

        client.see(OLD, vec![server(1, OLD, Alive, Vec::new())]);
        client.join(JoinOrigin::Configuration);
        client
    }

    /// It has left [`OLD`] for [`NEW`], because its server was dead.
    fn moved() -> Client {
        let mut client = Client::new();
        client.feed(
            10,
            ChoiceEvent::Moved(found(2, NEW), MoveCause::DeadServers),
        );
        client.see(NEW, vec![server(2, NEW, Alive, Vec::new())]);
        assert_eq!(client.0.binding(), Binding::Provisional);
        client
    }

    fn feed(&mut self, now: u64, event: ChoiceEvent) {
        let is_pool = matches!(event, ChoiceEvent::Pool { .. });
        self.0.handle(at(now), event);

        let mut actions = Vec::from_iter(std::iter::from_fn(|| self.0.poll_output()));
        assert_eq!(actions.pop(), Some(ChoiceAction::Save));
        assert_eq!(actions.is_empty(), self.0.inquiry().is_none() || !is_pool);
    }

    /// A server with these recoveries answers the inquiry.
    fn answer(&mut self, recoveries: &[u32]) {
        let inquiry = self.0.inquiry().unwrap().clone();
        self.feed(10, ChoiceEvent::Answered(inquiry, history(recoveries)));
    }

    fn see(&mut self, cluster: u64, servers: Vec<Member>) {
        let cluster = Some(cluster);
        self.feed(10, ChoiceEvent::Pool { cluster, servers });
    }

    fn join(&mut self, origin: JoinOrigin) {
        let (_, fingerprint) = CONFIGURED;
        self.feed(
            10,
            ChoiceEvent::Joined {
                origin,
                fingerprint,
            },
        );
    }

    /// The history that it keeps to, once it has seen servers with these recoveries.
    fn choose(&mut self, now: u64, servers: &[(MemberStatus, &[u32])]) -> RaftHistory {
        let member = |(host, (status, recoveries)): (u8, &(MemberStatus, &[u32]))| {
            server(host, OLD, *status, history_tags(&history(recoveries)))
        };
        let servers = (1..).zip(servers).map(member).collect();
        self.feed(
            now,
            ChoiceEvent::Pool {
                cluster: Some(OLD),
                servers,
            },
        );
        self.0.history().clone()
    }
}

#[test]
fn a_join_moves_an_agent_only_for_an_operator_new_addresses_or_dead_servers() {
    let client = Client::new();
    let other = found(2, NEW);
    let judge = |found: &[FoundAgent], join| client.0.judge_join(OLD, found, join, true);

    assert_eq!(
        judge(&[other, found(1, OLD)], (JoinOrigin::Operator, 7)),
        JoinVerdict::Stay
    );
    assert_eq!(
        judge(&[other], (JoinOrigin::Operator, 7)),
        JoinVerdict::Move(other, MoveCause::Operator)
    );
    assert_eq!(
        judge(&[other], (JoinOrigin::Configuration, 8)),
        JoinVerdict::Move(other, MoveCause::NewAddresses)
    );
    assert_eq!(
        judge(&[other], CONFIGURED),
        JoinVerdict::AskOwnServers(other, vec![addr(1)])
    );
}

#[test]
fn an_empty_server_replaces_only_a_dead_cluster() {
    let empty = FoundAgent {
        cluster: None,
        ..found(2, NEW)
    };
    let judge = |is_live| {
        Client::new()
            .0
            .judge_join(OLD, &[empty], (JoinOrigin::Operator, 7), is_live)
    };

    assert_eq!(judge(true), JoinVerdict::Stay);
    assert_eq!(judge(false), JoinVerdict::Move(empty, MoveCause::Operator));
}

#[test]
fn a_restore_of_the_present_cluster_makes_a_move_final() {
    let restored = || vec![(RESTORE_TAG.to_owned(), "9".to_owned())];
    let mut client = Client::moved();

    client.see(NEW, vec![server(1, OLD, Failed, restored())]);
    assert_eq!(
        client.0.former().len(),
        1,
        "that is the former cluster's own restore"
    );

    client.see(NEW, vec![server(2, NEW, Alive, restored())]);
    assert_eq!(client.0.binding(), Binding::Bound);
}

#[test]
fn so_do_an_operators_join_a_return_and_the_reconnect_timeout() {
    let mut joined = Client::moved();
    joined.join(JoinOrigin::Configuration);
    assert_eq!(joined.0.binding(), Binding::Provisional);
    joined.join(JoinOrigin::Operator);

    let mut returned = Client::moved();
    returned.feed(20, ChoiceEvent::Moved(found(1, OLD), MoveCause::Return));

    let mut expired = Client::moved();
    expired.0.handle_timeout(at(1_009));
    assert_eq!(expired.0.poll_output(), None);
    expired.0.handle_timeout(at(1_010));

    for client in [joined, returned, expired] {
        assert_eq!(client.0.binding(), Binding::Bound);
    }
}

#[test]
fn an_agent_follows_the_recovery_that_replaces_its_own_and_never_goes_back() {
    let mut client = Client::new();
    assert_eq!(
        client.choose(0, &[(Alive, &[1]), (Alive, &[])]),
        history(&[1])
    );

    assert_eq!(
        client.choose(5, &[(Alive, &[1]), (Alive, &[2])]),
        history(&[1])
    );
    assert_eq!(
        client.choose(15, &[(Failed, &[1]), (Alive, &[2])]),
        history(&[2])
    );

    assert_eq!(
        client.choose(30, &[(Alive, &[1]), (Alive, &[2])]),
        history(&[2])
    );
    assert_eq!(
        client.choose(40, &[(Alive, &[1]), (Failed, &[2])]),
        history(&[2])
    );
    assert_eq!(
        client.choose(50, &[(Alive, &[1]), (Left, &[2])]),
        history(&[1])
    );
}

#[test]
fn a_rival_that_ran_beside_its_own_history_does_not_get_the_agent_at_an_outage() {
    let mut client = Client::new();
    let pool = |status| [(status, &[2][..]), (status, &[2]), (Alive, &[1, 3])];

    assert_eq!(
        client.choose(0, &pool(Alive)),
        history(&[2]),
        "it has more servers"
    );
    assert_eq!(client.0.inquiry().unwrap().servers, [addr(1), addr(2)]);

    client.answer(&[2]);
    assert_eq!(client.0.inquiry(), None);
    assert_eq!(client.choose(1, &pool(Failed)), history(&[2]));
    assert_eq!(client.choose(2, &pool(Left)), history(&[1, 3]));
}

#[test]
fn a_new_server_at_the_address_of_its_own_declines_no_rival() {
    let mut client = Client::new();
    client.choose(0, &[(Alive, &[1])]);
    client.choose(1, &[(Alive, &[1]), (Alive, &[2])]);

    client.answer(&[]);
    client.answer(&[2]);
    let chosen = client.choose(500, &[(Failed, &[1]), (Alive, &[2])]);
    assert_eq!(chosen, history(&[2]));
}

#[test]
fn a_suspected_server_counts_as_dead_only_beside_a_failed_one_or_if_it_is_replaced() {
    let mut servers = [(1, Alive), (2, Failed), (3, Alive)]
        .map(|(host, status)| server(host, OLD, status, Vec::new()));
    servers[0].doubt = Doubt::Suspected;

    assert!(!are_servers_dead(&servers[..1], &[]));
    assert!(are_servers_dead(&servers[..1], &[found(1, NEW)]));
    assert!(are_servers_dead(&servers[..2], &[]));
    assert!(!are_servers_dead(&servers, &[]));
}

#[test]
fn every_value_that_is_written_reads_back() {
    every_value_comes_back::<ClusterMemory>("cluster history");
    every_value_comes_back::<HistoryMemory>("recovery history");
}

struct OfChoice;

impl Specimen for OfChoice {
    type Input = ChoiceEvent;
    type Output = ChoiceAction;
    type Machine = ClusterChoice;

    fn build(&self, _: u64, now: Instant) -> ClusterChoice {
        let (clusters, histories) = Default::default();
        ClusterChoice::new(now, clusters, histories, Duration::from_secs(30))
    }

    fn inputs(&self) -> BoxedStrategy<Vec<ChoiceEvent>> {
        let cluster = || 0xa_u64..0x12;
        let any_history = || vec(1_u32..4, 0..3).prop_map(|recoveries| history(&recoveries));

        let servers = vec(
            (1_u8..30, select(vec![Alive, Failed, Left]), any_history()),
            0..20,
        );
        let pool =
            (proptest::option::weighted(0.9, cluster()), servers).prop_map(|(cluster, servers)| {
                let member = |(host, status, history)| {
                    let tags = Vec::from_iter(history_tags(&history));
                    server(host, cluster.unwrap_or(OLD), status, tags)
                };
                let servers = servers.into_iter().map(member).collect();
                ChoiceEvent::Pool { cluster, servers }
            });

        let origins = vec![JoinOrigin::Operator, JoinOrigin::Configuration];
        let joined =
            (select(origins), 0_u32..2).prop_map(|(origin, fingerprint)| ChoiceEvent::Joined {
                origin,
                fingerprint,
            });

        let causes = vec![
            MoveCause::Operator,
            MoveCause::NewAddresses,
            MoveCause::DeadServers,
            MoveCause::Return,
        ];
        let moved = (cluster(), select(causes))
            .prop_map(|(cluster, cause)| ChoiceEvent::Moved(found(2, cluster), cause));

        let answered = (vec(any_history(), 0..12), any_history()).prop_map(|(rivals, history)| {
            let inquiry = RivalInquiry {
                rivals: rivals.into_iter().collect(),
                servers: vec![addr(1)],
            };
            ChoiceEvent::Answered(inquiry, history)
        });

        let event = prop_oneof![3 => pool, 1 => joined, 3 => moved, 1 => answered];
        event.prop_map(|event| vec![event]).boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(20)
    }
}

#[test]
fn the_choice_obeys_the_laws() {
    obeys(&OfChoice);
}
