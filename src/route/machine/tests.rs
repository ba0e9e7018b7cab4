use super::{
    AttemptOutcome, FailureCause, MAX_ROUNDS, RefusalClass, Repeat, Route, RouteAction,
    RouteFailure, RouteInput, RouteRules,
};
use crate::hold::{HoldRestart, MAX_BACKOFF, MAX_FAILING_ATTEMPT};
use crate::servers::{Destination, Hop, Relay, WayToLeader};
use muster_model::{Instant, Machine};
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_assert, prop_oneof, proptest};
use proptest::sample::select;
use std::net::SocketAddr;
use std::time::Duration;
use test_laws::{Specimen, obeys};

const HOLD: Duration = Duration::from_secs(7);
const PARKED: Duration = MAX_FAILING_ATTEMPT.saturating_mul(2);

const WRITE: RouteRules = RouteRules {
    repeat: Repeat::OnlyIfNotSent,
    changes_state: true,
    relay: None,
    hold: HOLD,
    restart: HoldRestart::Never,
};
const RENEWAL: RouteRules = RouteRules {
    repeat: Repeat::Hedged,
    ..WRITE
};
const READ: RouteRules = RouteRules {
    changes_state: false,
    ..RENEWAL
};

const REPEATS: [Repeat; 5] = [
    Repeat::Hedged,
    Repeat::InTurn,
    Repeat::WhenLost,
    Repeat::ByOrigin,
    Repeat::OnlyIfNotSent,
];
const RELAYS: [Option<Relay>; 3] = [None, Some(Relay::Client), Some(Relay::Server)];
const OUTCOMES: [AttemptOutcome; 8] = [
    AttemptOutcome::Refused(RefusalClass::NoLeader),
    AttemptOutcome::Refused(RefusalClass::Unable),
    AttemptOutcome::Refused(RefusalClass::Unknown),
    AttemptOutcome::Refused(RefusalClass::Final),
    AttemptOutcome::NotTaken,
    AttemptOutcome::NotReady,
    AttemptOutcome::Outdated,
    AttemptOutcome::Lost,
];

fn server(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 8300))
}

fn send(host: u8, relay: Relay) -> RouteAction {
    RouteAction::Send(Hop {
        addr: server(host),
        relay,
    })
}

fn failure(cause: FailureCause, may_have_had_effect: bool) -> RouteAction {
    RouteAction::Fail(RouteFailure {
        cause,
        may_have_had_effect,
    })
}

fn at_client() -> Destination {
    Destination::Leader(WayToLeader::ClientAgent {
        server: Some(server(1)),
    })
}

fn at_follower(leader: Option<u8>) -> Destination {
    Destination::Leader(WayToLeader::Follower {
        leader: leader.map(server),
        detour: None,
    })
}

fn any_of(is_server: bool, hosts: &[u8]) -> Destination {
    Destination::AnyServer {
        is_server,
        others: hosts.iter().copied().map(server).collect(),
    }
}

fn destinations() -> Vec<Destination> {
    vec![
        at_client(),
        at_follower(Some(1)),
        at_follower(None),
        any_of(true, &[1, 2]),
        Destination::Leader(WayToLeader::Leader),
        Destination::Leader(WayToLeader::ClientAgent { server: None }),
        Destination::ThisAgent,
        Destination::Detour(server(2)),
        Destination::Holder(server(2)),
        Destination::OtherDatacenter,
        Destination::Nobody,
    ]
}

/// A route with its clock, and with what the test itself knows of its attempts.
#[derive(Clone)]
struct DrivenRoute {
    route: Route,
    now: Instant,
    unknown_outcomes: u8,
}

impl DrivenRoute {
    fn new(rules: RouteRules) -> DrivenRoute {
        DrivenRoute {
            route: Route::new(Instant::ZERO, rules),
            now: Instant::ZERO,
            unknown_outcomes: 0,
        }
    }

    fn tell(&mut self, input: RouteInput) -> RouteAction {
        self.route.handle(self.now, input);
        self.route.check_invariants();
        self.route.poll_output().expect("an action")
    }

    fn next(&mut self, destination: Destination) -> RouteAction {
        self.tell(RouteInput::Next(destination))
    }

    fn end(&mut self, took: Duration, outcome: AttemptOutcome) -> RouteAction {
        self.now += took;
        self.tell(RouteInput::Ended(outcome))
    }

    /// One attempt from a client agent.
    fn attempt(&mut self, took: Duration, outcome: AttemptOutcome) -> RouteAction {
        assert_eq!(self.next(at_client()), send(1, Relay::Client));
        self.end(took, outcome)
    }

    fn set_stranded(&mut self, is_stranded: bool) {
        self.route
            .handle(self.now, RouteInput::Stranded(is_stranded));
    }

    fn time_left(&self) -> Duration {
        self.route.deadline().since(self.now)
    }

    /// Makes an attempt if the route begins one, and checks the promises. Returns whether the request goes on.
    fn checked_step(
        &mut self,
        destination: Destination,
        took: Duration,
        outcome: AttemptOutcome,
    ) -> bool {
        let rules = self.route.rules;
        let mut action = self.next(destination);

        if matches!(action, RouteAction::ServeHere | RouteAction::Send(_)) {
            let max_unknown = match rules.repeat {
                Repeat::Hedged | Repeat::InTurn | Repeat::WhenLost => u8::MAX,
                Repeat::ByOrigin if rules.relay.is_none() => MAX_ROUNDS - 1,
                Repeat::ByOrigin | Repeat::OnlyIfNotSent => 0,
            };
            assert!(
                self.unknown_outcomes <= max_unknown,
                "sent again: {rules:?}"
            );

            let is_unknown = matches!(
                outcome,
                AttemptOutcome::Lost | AttemptOutcome::Refused(RefusalClass::Unknown)
            );
            self.unknown_outcomes += u8::from(is_unknown);
            action = self.end(took, outcome);
        }

        match action {
            RouteAction::ServeHere | RouteAction::Send(_) => panic!("two attempts at once"),
            RouteAction::Wait(pause) => {
                assert!(pause.with_jitter(u64::MAX) <= self.time_left().min(MAX_BACKOFF));
                true
            }
            RouteAction::Reroute => true,
            RouteAction::Fail(failure) => {
                let is_in_doubt = rules.changes_state && self.unknown_outcomes > 0;
                let is_repeated_by_sender = rules.relay.is_some()
                    && !rules.repeat.is_forwarded_once()
                    && matches!(
                        failure.cause,
                        FailureCause::HandedBack | FailureCause::NotLeader
                    );
                assert_eq!(
                    failure.may_have_had_effect,
                    is_in_doubt && !is_repeated_by_sender,
                    "{rules:?}"
                );
                false
            }
        }
    }
}

/// Checks every sequence of up to `depth` outcomes, each quick or slow. Returns how many attempts it has tried.
fn explore(route: &DrivenRoute, destination: &Destination, depth: u32) -> u64 {
    let mut attempts = 0;

    for outcome in OUTCOMES {
        for took in [Duration::ZERO, HOLD] {
            let mut route = route.clone();
            attempts += 1;
            if route.checked_step(destination.clone(), took, outcome) && depth > 1 {
                attempts += explore(&route, destination, depth - 1);
            }
        }
    }
    attempts
}

#[test]
fn no_sequence_of_outcomes_repeats_an_effect_or_hides_one() {
    for repeat in REPEATS {
        for relay in RELAYS {
            let route = DrivenRoute::new(RouteRules {
                repeat,
                relay,
                ..WRITE
            });

            for destination in [
                at_client(),
                any_of(true, &[1, 2]),
                Destination::OtherDatacenter,
            ] {
                assert!(explore(&route, &destination, 4) > 1_000);
            }
        }
    }
}

fn any_rules() -> impl Strategy<Value = RouteRules> {
    let end = Instant::ZERO + HOLD * 3;
    let restarts = vec![
        HoldRestart::Never,
        HoldRestart::OnceIfParked,
        HoldRestart::IfParkedUntil(end),
        HoldRestart::WhileBlocking(end),
    ];

    (
        select(&REPEATS[..]),
        any::<bool>(),
        select(&RELAYS[..]),
        select(restarts),
    )
        .prop_map(|(repeat, changes_state, relay, restart)| RouteRules {
            repeat,
            changes_state,
            relay,
            hold: HOLD,
            restart,
        })
}

proptest! {
    #[test]
    fn the_promises_hold_while_the_destination_changes(
        rules in any_rules(),
        steps in proptest::collection::vec((select(destinations()), 0..5_000u64, select(&OUTCOMES[..]), any::<bool>()), 1..40),
    ) {
        let mut route = DrivenRoute::new(rules);

        for (destination, millis, outcome, is_stranded) in steps {
            route.set_stranded(is_stranded);
            if !route.checked_step(destination, Duration::from_millis(millis), outcome) {
                break;
            }
        }
    }

    #[test]
    fn a_request_that_nobody_takes_ends(rules in any_rules(), destination in select(destinations()), slow in any::<bool>()) {
        let mut route = DrivenRoute::new(rules);
        let took = if slow { PARKED } else { Duration::ZERO };

        while route.checked_step(destination.clone(), took, AttemptOutcome::NotTaken) {
            route.now += MAX_BACKOFF;
            prop_assert!(route.now < Instant::ZERO + HOLD * 20);
        }
    }
}

#[test]
fn each_agent_takes_its_own_way_to_the_leader() {
    let first =
        |relay, destination| DrivenRoute::new(RouteRules { relay, ..WRITE }).next(destination);
    let leading = Destination::Leader(WayToLeader::Leader);
    let alone = Destination::Leader(WayToLeader::ClientAgent { server: None });

    assert_eq!(first(None, at_client()), send(1, Relay::Client));
    assert_eq!(first(None, alone), failure(FailureCause::NoServers, false));
    assert_eq!(
        first(Some(Relay::Client), at_follower(Some(2))),
        send(2, Relay::Server)
    );
    assert_eq!(first(Some(Relay::Server), leading), RouteAction::ServeHere);
    assert_eq!(
        first(Some(Relay::Server), at_follower(Some(2))),
        failure(FailureCause::NotLeader, false)
    );
    assert!(
        matches!(first(None, at_follower(None)), RouteAction::Wait(pause) if pause.ends_with_election)
    );
}

#[test]
fn a_detour_is_taken_only_while_the_leader_is_unknown_or_unusable() {
    let first = |leader: Option<u8>, detour: Option<u8>, is_usable| {
        let known = WayToLeader::of_follower(leader.map(server), detour.map(server), |_| is_usable);
        DrivenRoute::new(WRITE).next(Destination::Leader(known))
    };

    assert_eq!(first(Some(1), Some(2), true), send(1, Relay::Server));
    assert_eq!(first(Some(1), Some(2), false), send(2, Relay::Client));
    assert_eq!(first(None, Some(2), true), send(2, Relay::Client));
    assert_eq!(first(Some(1), None, false), send(1, Relay::Server));
}

#[test]
fn a_stranded_server_hands_back_only_what_was_forwarded() {
    let mut forwarded = DrivenRoute::new(RouteRules {
        relay: Some(Relay::Client),
        ..WRITE
    });
    forwarded.set_stranded(true);
    assert_eq!(
        forwarded.next(at_follower(None)),
        failure(FailureCause::HandedBack, false)
    );

    let mut own = DrivenRoute::new(WRITE);
    own.set_stranded(true);
    assert!(matches!(own.next(at_follower(None)), RouteAction::Wait(_)));
    assert_eq!(
        own.tell(RouteInput::RaftStopped),
        failure(FailureCause::HandedBack, false)
    );

    let mut remote = DrivenRoute::new(RouteRules {
        relay: Some(Relay::Client),
        ..WRITE
    });
    remote.set_stranded(true);
    remote.next(Destination::OtherDatacenter);
    let action = remote.end(Duration::ZERO, AttemptOutcome::NotTaken);
    assert!(matches!(action, RouteAction::Wait(pause) if !pause.ends_with_election));
}

#[test]
fn the_backoff_doubles_and_ends_with_the_hold_timeout() {
    let mut route = DrivenRoute::new(WRITE);
    let mut shortest = |took| match route.attempt(took, AttemptOutcome::NotTaken) {
        RouteAction::Wait(pause) => pause.with_jitter(0).as_millis(),
        other => panic!("{other:?}"),
    };

    assert_eq!(
        [(); 6].map(|()| shortest(Duration::ZERO)),
        [5, 10, 20, 40, 80, 80]
    );
    assert_eq!(shortest(HOLD - Duration::from_millis(3)), 3);
    assert_eq!(
        route.attempt(Duration::from_millis(3), AttemptOutcome::NotTaken),
        failure(FailureCause::NoLeader, false)
    );
}

#[test]
fn a_lost_renewal_is_repeated_and_its_failure_has_an_unknown_outcome() {
    for (rules, is_unknown) in [(RENEWAL, true), (READ, false)] {
        let mut route = DrivenRoute::new(rules);

        assert!(matches!(
            route.attempt(Duration::ZERO, AttemptOutcome::Lost),
            RouteAction::Wait(_)
        ));
        assert_eq!(
            route.attempt(HOLD, AttemptOutcome::NotTaken),
            failure(FailureCause::NoLeader, is_unknown)
        );
    }
}

#[test]
fn the_origin_of_a_restore_repeats_it_and_remembers_the_loss() {
    let mut route = DrivenRoute::new(RouteRules {
        repeat: Repeat::ByOrigin,
        ..WRITE
    });

    assert_eq!(
        route.attempt(HOLD, AttemptOutcome::Lost),
        RouteAction::Reroute
    );
    assert_eq!(route.time_left(), HOLD);
    assert_eq!(
        route.attempt(HOLD, AttemptOutcome::NotTaken),
        RouteAction::Reroute
    );

    // The restore may have replaced the token that asked for it.
    let denied = AttemptOutcome::Refused(RefusalClass::Final);
    assert_eq!(
        route.attempt(Duration::ZERO, denied),
        failure(FailureCause::LastError, true)
    );
}

#[test]
fn each_rule_restarts_the_hold_timeout_after_its_own_attempts() {
    let seconds_left = |restart, attempts: [u64; 3]| {
        let mut route = DrivenRoute::new(RouteRules {
            restart,
            hold: HOLD * 3,
            ..READ
        });
        attempts.map(|seconds| {
            route.attempt(Duration::from_secs(seconds), AttemptOutcome::NotTaken);
            route.time_left().as_secs()
        })
    };
    let end = Instant::ZERO + Duration::from_secs(6);

    assert_eq!(seconds_left(HoldRestart::Never, [1, 5, 5]), [20, 15, 10]);
    assert_eq!(
        seconds_left(HoldRestart::OnceIfParked, [1, 5, 5]),
        [20, 21, 16]
    );
    assert_eq!(
        seconds_left(HoldRestart::IfParkedUntil(end), [1, 4, 4]),
        [20, 21, 17]
    );
    assert_eq!(
        seconds_left(HoldRestart::WhileBlocking(end), [1, 1, 5]),
        [21, 20, 21]
    );
    assert_eq!(
        seconds_left(HoldRestart::WhileBlocking(end), [4, 4, 4]),
        [21, 21, 17]
    );
}

#[test]
fn a_leader_that_is_not_ready_gets_one_more_hold_timeout() {
    let mut route = DrivenRoute::new(RENEWAL);

    assert!(matches!(
        route.attempt(HOLD, AttemptOutcome::NotReady),
        RouteAction::Wait(_)
    ));
    assert_eq!(
        route.attempt(HOLD, AttemptOutcome::NotReady),
        failure(FailureCause::LastError, false)
    );
}

#[test]
fn a_server_that_is_unable_is_passed_over_until_none_is_left() {
    let unable = AttemptOutcome::Refused(RefusalClass::Unable);
    let mut route = DrivenRoute::new(READ);

    for expected in [
        RouteAction::ServeHere,
        send(1, Relay::Client),
        send(2, Relay::Client),
    ] {
        assert_eq!(route.next(any_of(true, &[1, 2])), expected);
        assert_eq!(route.end(Duration::ZERO, unable), RouteAction::Reroute);
    }
    assert_eq!(
        route.next(any_of(true, &[1, 2])),
        failure(FailureCause::LastError, false)
    );

    // No other server can stand in for the leader.
    assert_eq!(
        DrivenRoute::new(WRITE).attempt(Duration::ZERO, unable),
        failure(FailureCause::LastError, false)
    );
}

#[test]
fn a_request_ends_in_time_however_many_servers_are_unable() {
    let unable = AttemptOutcome::Refused(RefusalClass::Unable);
    let mut route = DrivenRoute::new(READ);

    let actions = [(); 5].map(|()| {
        route.next(any_of(false, &[1, 2, 3, 4, 5, 6, 7]));
        route.end(Duration::from_secs(3), unable)
    });
    assert_eq!(actions[3], RouteAction::Reroute);
    assert_eq!(actions[4], failure(FailureCause::LastError, false));
}

#[test]
fn silent_servers_take_turns() {
    let mut route = DrivenRoute::new(READ);

    for host in [1, 2, 3, 1] {
        assert_eq!(
            route.next(any_of(false, &[1, 2, 3])),
            send(host, Relay::Client)
        );
        assert!(matches!(
            route.end(Duration::ZERO, AttemptOutcome::Lost),
            RouteAction::Wait(_)
        ));
    }
    route.next(any_of(false, &[1, 2, 3]));
    assert_eq!(
        route.end(HOLD, AttemptOutcome::NotTaken),
        failure(FailureCause::NoServers, false)
    );
}

#[test]
fn a_timeout_names_what_was_awaited() {
    for (destination, cause) in [
        (
            Destination::Holder(server(2)),
            FailureCause::Unresponsive(server(2)),
        ),
        (Destination::OtherDatacenter, FailureCause::NoRemoteLeader),
        (Destination::Detour(server(2)), FailureCause::NoLeader),
    ] {
        let mut route = DrivenRoute::new(READ);
        route.next(destination);
        assert_eq!(
            route.end(HOLD, AttemptOutcome::NotTaken),
            failure(cause, false)
        );
    }
}

struct OfRoute;

impl Specimen for OfRoute {
    type Input = RouteInput;
    type Output = RouteAction;
    type Machine = Route;

    fn build(&self, seed: u64, now: Instant) -> Route {
        let seed = seed as usize;
        let rules = RouteRules {
            repeat: REPEATS[seed % REPEATS.len()],
            relay: RELAYS[seed % RELAYS.len()],
            changes_state: seed.is_multiple_of(2),
            ..WRITE
        };
        Route::new(now, rules)
    }

    fn inputs(&self) -> BoxedStrategy<Vec<RouteInput>> {
        let input = prop_oneof![
            8 => select(destinations()).prop_map(RouteInput::Next),
            8 => select(&OUTCOMES[..]).prop_map(RouteInput::Ended),
            2 => any::<bool>().prop_map(RouteInput::Stranded),
            1 => Just(RouteInput::RaftStopped),
        ];
        input.prop_map(|input| vec![input]).boxed()
    }

    fn longest_pause(&self) -> Duration {
        HOLD / 2
    }
}

#[test]
fn the_route_obeys_the_laws() {
    obeys(&OfRoute);
}
