use super::{DatacenterRoutes, NoRoute, ServerStanding, WanServer, failover_order};
use muster_model::{Datacenter, FormatLevel, Instant, NodeId, Timestamp};
use muster_state::queries::ServiceQuery;
use std::net::SocketAddr;
use std::time::Duration;

const START: Instant = Instant::from_nanos(1_000_000_000);
const WALL: Timestamp = Timestamp::from_unix_nanos(7);

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Host 21 is in dc2, 21 ms away by its coordinates.
fn server(host: u8) -> WanServer {
    WanServer {
        id: NodeId::from_u128(host.into()),
        datacenter: Datacenter::parse(&format!("dc{}", host / 10)).unwrap(),
        addr: SocketAddr::from(([10, 0, 0, host], 8300)),
        cluster: Some("a".to_owned()),
        is_alive: true,
        is_secondary: false,
        format: FormatLevel::NEWEST,
        distance: Some(millis(host.into())),
    }
}

fn routes_to(servers: &[WanServer]) -> DatacenterRoutes {
    let mut routes = DatacenterRoutes::default();
    routes.learn(
        WALL,
        servers,
        &servers
            .iter()
            .map(|server| (server.datacenter.clone(), None))
            .collect(),
    );
    routes
}

fn first(routes: &DatacenterRoutes) -> Result<SocketAddr, NoRoute> {
    routes
        .choose(START, "dc2", |_| true)
        .map(|choice| choice.addr)
}

#[test]
fn gossip_sets_the_order_and_calls_decide_who_is_up() {
    let mut routes = routes_to(&[
        WanServer {
            is_alive: false,
            ..server(21)
        },
        server(22),
        server(23),
    ]);
    for host in [22, 23, 21] {
        assert_eq!(first(&routes), Ok(server(host).addr));
        assert!(routes.failed((START, WALL), "dc2", server(host).addr, "silent"));
    }
    routes.failed(
        (START, Timestamp::from_unix_nanos(99)),
        "dc2",
        server(22).addr,
        "refused",
    );
    assert_eq!(
        first(&routes),
        Err(NoRoute::Down(WALL, "10.0.0.22:8300: refused".to_owned()))
    );
    routes
        .take_due_pings(START)
        .iter()
        .for_each(|server| routes.pinged(START + millis(880), START, server, None));
    assert_eq!(routes.next_ping(), Some(START + millis(1_000)));
    assert!(routes.answered(START, "dc2", server(21).addr));
    assert_eq!(first(&routes), Ok(server(21).addr));
}

#[test]
fn a_slow_server_goes_last_and_a_write_needs_a_recent_answer() {
    let mut routes = routes_to(&[server(21), server(22)]);
    routes.answered(START, "dc2", server(21).addr);
    assert_eq!(
        [1_000, 1_001].map(|later| routes
            .choose(START + millis(later), "dc2", |_| true)
            .unwrap()
            .is_fresh),
        [true, false]
    );
    routes.slow(START - millis(1), "dc2", server(21).addr);
    assert_eq!(
        first(&routes),
        Ok(server(21).addr),
        "it answered another call meanwhile"
    );
    routes.slow(START + millis(1), "dc2", server(21).addr);
    assert_eq!(first(&routes), Ok(server(22).addr));
}

#[test]
fn second_queries_are_paid_for_by_answers() {
    let mut routes = routes_to(&[server(21)]);
    assert_eq!((0..1_000).filter(|_| routes.take_hedge("dc2")).count(), 100);
    assert_eq!(
        (0..1_000)
            .filter(|_| !routes.answered(START, "dc2", server(21).addr) && routes.take_hedge("dc2"))
            .count(),
        50
    );
}

#[test]
fn no_request_reaches_another_cluster_of_the_same_name() {
    let other = WanServer {
        cluster: Some("b".to_owned()),
        ..server(21)
    };
    assert_eq!(
        first(&routes_to(&[other.clone(), server(22)])),
        Err(NoRoute::TwoClusters)
    );
    for stranger in [
        WanServer {
            is_alive: false,
            ..other
        },
        WanServer {
            cluster: None,
            ..server(21)
        },
    ] {
        assert_eq!(
            routes_to(&[stranger, server(22)]).choose(START, "dc2", |addr| addr != server(22).addr),
            Err(NoRoute::AllTried)
        );
    }
}

#[test]
fn failover_goes_by_measured_round_trips_then_by_the_list() {
    let mut routes = routes_to(&[server(21), server(31), server(41)]);
    routes.pinged(
        START + millis(5),
        START,
        &server(41),
        Some(ServerStanding::Leads),
    );
    let query = ServiceQuery {
        nearest_n: 1,
        datacenters: ["nope", "dc3", "dc4", "dc2"].map(String::from).into(),
        ..ServiceQuery::default()
    };
    assert_eq!(
        failover_order(&query, &routes.nearest_first()),
        ["dc4", "dc3", "dc2"]
    );
}

/// Seed 23 of the scenario `federation` found it.
#[test]
fn a_datacenter_stays_down_while_gossip_forgets_and_relearns_its_servers() {
    let mut routes = routes_to(&[server(21)]);
    routes.failed((START, WALL), "dc2", server(21).addr, "silent");
    for members in [Vec::new(), vec![server(21)]] {
        routes.learn(
            Timestamp::from_unix_nanos(99),
            &members,
            &[(server(21).datacenter, None)].into(),
        );
        assert!(matches!(first(&routes), Err(NoRoute::Down(WALL, _))));
    }
}

/// Seed 1033 of the scenario `federation` found a cut too late.
#[test]
fn a_ping_is_repeated_if_it_was_late_or_a_call_turned_slow_meanwhile() {
    let mut routes = routes_to(&[server(21)]);
    let rounds = [
        (1, 90, false),
        (2, 30, false),
        (3, 90, false),
        (4, 30, true),
        (5, 30, false),
    ]
    .map(|(round, took, is_slow)| {
        let sent = START + millis(round * 100_000);
        assert_eq!(routes.take_due_pings(sent).len(), 1);
        if is_slow {
            routes.slow(sent, "dc2", server(21).addr);
        }
        routes.pinged(
            sent + millis(took),
            sent,
            &server(21),
            Some(ServerStanding::Leads),
        );
        routes.next_ping() <= Some(sent + millis(100))
    });
    assert_eq!(rounds, [true, false, true, true, false]);
}
