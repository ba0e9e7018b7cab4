use super::check;
use super::observed::{
    BehaviorChange, CatalogObservations, CatalogWrite, CheckTransition, Heartbeat, Instance,
    InstanceOp, InstanceRequest, ObservedLookup, ObservedRead, Union, Wipe,
};
use crate::Availability;
use muster_model::{CheckStatus, NodeId, NodeName, ServiceSpec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, NodeUpdate};
use sim_plan::catalog::{EndpointBehavior, InstanceFilter, Probe, Staleness, Subject};
use sim_record::observation::Boot;
use sim_record::observation::RoleChange;
use sim_record::{
    Fault, FaultTarget, HostId, ImpairedSpan, Impairment, InjectedFault, Outcome, Record,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SECOND: u64 = 1_000_000_000;
const MS: u64 = 1_000_000;
const AGENT: HostId = HostId(11);

fn register(status: CheckStatus, serf: CheckStatus, tag: &str) -> CatalogCommand {
    let node = NodeSpec {
        id: Some(NodeId::from_u128(11)),
        name: NodeName::parse("n11").unwrap(),
        address: "10.0.0.11".to_owned(),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        optional: Default::default(),
    };
    let service = ServiceSpec {
        tags: vec![tag.to_owned()],
        port: 80,
        ..ServiceSpec::new("web-0", "web")
    };
    let mine = CheckSpec {
        service_id: "web-0".to_owned(),
        ..CheckSpec::of_node("service:web-0", "web", status, "")
    };
    let serf = CheckSpec::of_node("serfHealth", "serf", serf, "");
    CatalogCommand::Register {
        node,
        update: NodeUpdate::Skip,
        service: Some(service),
        checks: vec![mine, serf],
    }
}

fn passing() -> CatalogCommand {
    register(CheckStatus::Passing, CheckStatus::Passing, "v1")
}

fn critical() -> CatalogCommand {
    register(CheckStatus::Critical, CheckStatus::Passing, "v1")
}

fn written(at: u64, index: u64, command: CatalogCommand) -> Vec<CatalogWrite> {
    [1, 2, 3]
        .map(|server| CatalogWrite {
            at: at + u64::from(server),
            server: HostId(server),
            index,
            command: Some(command.clone()),
        })
        .to_vec()
}

/// Three servers and an instance with an HTTP check: passing from 60 s, broken at 100 s, detected at 101 s.
fn http() -> CatalogObservations {
    let probe = Probe::Http {
        interval: Duration::from_secs(1),
        timeout: Duration::from_millis(500),
    };
    CatalogObservations {
        servers: BTreeSet::from([HostId(1), HostId(2), HostId(3)]),
        instances: vec![Instance {
            agent: AGENT,
            id: "web-0".into(),
            service: "web".into(),
            probe,
        }],
        behavior_changes: vec![BehaviorChange {
            at: 100 * SECOND,
            instance: 0,
            behavior: EndpointBehavior::Broken,
        }],
        applied: [
            written(60 * SECOND, 10, passing()),
            written(101 * SECOND, 11, critical()),
        ]
        .concat(),
        boots: vec![Boot {
            at: 0,
            agent: AGENT,
        }],
        end: 200 * SECOND,
        ..CatalogObservations::default()
    }
}

/// The same with a TTL of 4 s, updated every second from 60 s to 100 s.
fn ttl() -> CatalogObservations {
    let beat = |second: u64| Heartbeat {
        instance: 0,
        invoked: second * SECOND,
        over: second * SECOND + MS,
        status: CheckStatus::Passing,
        outcome: Outcome::Ok(()),
    };
    let inside = |at, status| CheckTransition {
        at,
        agent: AGENT,
        process: 0,
        check: "service:web-0".into(),
        status: Some(status),
    };
    let expired = 104 * SECOND + 2 * MS;
    CatalogObservations {
        instances: vec![Instance {
            probe: Probe::Ttl(Duration::from_secs(4)),
            ..http().instances.remove(0)
        }],
        behavior_changes: Vec::new(),
        heartbeats: (60..=100).map(beat).collect(),
        inside: vec![
            inside(60 * SECOND, CheckStatus::Passing),
            inside(expired, CheckStatus::Critical),
        ],
        applied: [
            written(60 * SECOND, 10, passing()),
            written(expired + 5 * MS, 11, critical()),
        ]
        .concat(),
        ..http()
    }
}

fn ids(seen: &CatalogObservations) -> Vec<&'static str> {
    let violations = check(seen, &availability(&seen.injected));
    let mut ids: Vec<&'static str> = violations.iter().map(|violation| violation.id).collect();
    ids.dedup();
    ids
}

/// The world of three servers, of which n1 leads, under these faults.
fn availability(faults: &[InjectedFault]) -> Availability {
    let led = |server: u16| RoleChange {
        at: 0,
        server: HostId(server),
        term: 4 - u64::from(server),
        last: (0, 0),
    };

    let mut impairments = Vec::new();
    for injected in faults {
        let hosts = injected.hosts.iter().copied();
        let effects: Vec<Impairment> = match injected.fault {
            Fault::Loss(_) => vec![Impairment::Lossy],
            Fault::Freeze(_) => hosts.map(Impairment::Paused).collect(),
            _ => hosts.map(Impairment::Down).collect(),
        };
        let time = injected.from..injected.to.unwrap();
        impairments.extend(effects.into_iter().map(|what| ImpairedSpan {
            what,
            time: time.clone(),
        }));
    }

    Availability::of(&Record {
        roles: [1, 2, 3].map(led).into(),
        impairments,
        ..Record::default()
    })
}

fn checked(
    mut seen: CatalogObservations,
    change: impl FnOnce(&mut CatalogObservations),
) -> Vec<&'static str> {
    change(&mut seen);
    ids(&seen)
}

fn injected(fault: Fault, from: u64, to: u64) -> InjectedFault {
    InjectedFault {
        hosts: fault.hosts(None),
        fault,
        from,
        to: Some(to),
    }
}

fn delay(seen: &mut CatalogObservations, by: u64) {
    seen.applied
        .iter_mut()
        .filter(|written| written.index == 11)
        .for_each(|written| written.at += by);
}

#[test]
fn a_run_as_it_should_be_breaks_nothing() {
    assert_eq!(ids(&http()), [""; 0]);
    assert_eq!(ids(&ttl()), [""; 0]);
}

#[test]
fn a_critical_instance_that_stays_for_longer_than_its_bound_is_found() {
    // 1.1 x (interval + timeout) + 1 s after 100 s, of which 1 s has passed.
    assert_eq!(checked(http(), |seen| delay(seen, 1_640 * MS)), [""; 0]);
    assert_eq!(
        checked(http(), |seen| delay(seen, 1_660 * MS)),
        ["C1-critical-leaves"]
    );
    assert_eq!(
        checked(http(), |seen| seen
            .applied
            .retain(|written| written.index != 11)),
        ["C1-critical-leaves"]
    );
    assert_eq!(
        checked(ttl(), |seen| delay(seen, 1_500 * MS)),
        ["C1-critical-leaves"]
    );
}

#[test]
fn a_server_that_is_behind_on_its_own_is_found_and_one_that_was_injected_is_not() {
    let behind = |seen: &mut CatalogObservations| {
        seen.applied
            .retain(|written| written.server != HostId(3) || written.index != 11)
    };
    assert_eq!(checked(http(), behind), ["C1-critical-leaves"]);
    let fault = injected(
        Fault::Freeze(FaultTarget::At(HostId(3))),
        80 * SECOND,
        130 * SECOND,
    );
    assert_eq!(
        checked(http(), |seen| {
            behind(seen);
            seen.injected.push(fault);
        }),
        [""; 0]
    );
}

#[test]
fn a_bound_is_not_held_while_its_agent_or_the_majority_is_injected_or_an_election_is_near() {
    let late = |fault: InjectedFault| {
        checked(http(), |seen| {
            delay(seen, 10 * SECOND);
            seen.injected.push(fault);
        })
    };
    let near = |fault| late(injected(fault, 98 * SECOND, 99 * SECOND));
    assert_eq!(near(Fault::Isolate(FaultTarget::At(AGENT))), [""; 0]);
    assert_eq!(near(Fault::Loss(100_000)), [""; 0]);
    assert_eq!(
        near(Fault::Crash(
            FaultTarget::At(HostId(1)),
            sim_record::fault::Crash::Power
        )),
        [""; 0]
    );
    assert_eq!(
        late(injected(
            Fault::Blackout(vec![HostId(1), HostId(2)]),
            50 * SECOND,
            90 * SECOND
        )),
        [""; 0]
    );
    assert_eq!(
        late(injected(
            Fault::Freeze(FaultTarget::At(HostId(1))),
            50 * SECOND,
            70 * SECOND
        )),
        ["C1-critical-leaves"]
    );
    assert_eq!(
        near(Fault::Isolate(FaultTarget::At(HostId(12)))),
        ["C1-critical-leaves"],
        "another agent's trouble"
    );
    assert_eq!(near(Fault::Duplicate(100_000)), ["C1-critical-leaves"]);
}

fn observed_read(invoked: u64, subject: Subject, index: u64, lines: &[&str]) -> ObservedRead {
    let lines = lines.iter().map(|line| (*line).to_owned()).collect();
    let (asked, staleness) = (HostId(1), Staleness::Fresh);
    ObservedRead {
        watcher: 1,
        asked,
        subject,
        staleness,
        invoked,
        returned: invoked + MS,
        index,
        lines,
    }
}

fn healthy(which: InstanceFilter) -> Subject {
    Subject::Health {
        service: "web".into(),
        which,
    }
}

const INSTANCE: &str = "n11/web-0";

#[test]
fn an_answer_that_shows_a_critical_instance_after_its_bound_is_found() {
    let shown = |invoked| {
        checked(http(), |seen| {
            seen.reads.push(observed_read(
                invoked,
                healthy(InstanceFilter::Passing),
                10,
                &[INSTANCE],
            ))
        })
    };
    assert_eq!(shown(102 * SECOND), [""; 0]);
    assert_eq!(shown(103 * SECOND), ["C1-critical-leaves"]);
}

#[test]
fn an_order_takes_an_instance_out_within_a_second() {
    let ordered = |action, by| {
        checked(http(), |seen| {
            seen.behavior_changes.clear();
            seen.orders.push(InstanceRequest {
                instance: 0,
                action,
                invoked: 100 * SECOND,
                done: Some(100 * SECOND + MS),
            });
            delay(seen, by);
        })
    };
    assert_eq!(ordered(InstanceOp::MaintenanceOn, 0), [""; 0]);
    assert_eq!(
        ordered(InstanceOp::MaintenanceOn, SECOND),
        ["C1-critical-leaves"]
    );
    assert_eq!(
        ordered(InstanceOp::Deregister, SECOND),
        ["C1-critical-leaves"]
    );
}

#[test]
fn an_instance_that_is_hidden_without_a_reason_is_found() {
    let hidden = |change: &dyn Fn(&mut CatalogObservations)| {
        checked(http(), |seen| {
            seen.behavior_changes.clear();
            change(seen);
        })
    };
    assert_eq!(hidden(&|_| {}), ["C2-living-stays"]);
    let serf = register(CheckStatus::Passing, CheckStatus::Critical, "v1");
    let command = |command: CatalogCommand| {
        move |seen: &mut CatalogObservations| {
            seen.applied
                .iter_mut()
                .filter(|w| w.index == 11)
                .for_each(|w| w.command = Some(command.clone()))
        }
    };
    assert_eq!(hidden(&command(serf)), ["C2-living-stays"]);
    let gone = CatalogCommand::DeregisterNode {
        node: NodeName::parse("n11").unwrap(),
        only_id: None,
    };
    assert_eq!(hidden(&command(gone)), ["C2-living-stays"]);
    let fault = |fault, from, to| {
        move |seen: &mut CatalogObservations| seen.injected.push(injected(fault, from, to))
    };
    let crash = |host| {
        Fault::Crash(
            FaultTarget::At(HostId(host)),
            sim_record::fault::Crash::Process,
        )
    };
    assert_eq!(
        checked(http(), |seen| seen.behavior_changes.clear()),
        ["C2-living-stays"]
    );
    for (host, expected) in [(1, vec!["C2-living-stays"]), (11, vec![])] {
        let scheduled = fault(crash(host), 95 * SECOND, 97 * SECOND);
        let found = checked(http(), |seen| {
            seen.behavior_changes.clear();
            scheduled(seen);
        });
        assert_eq!(
            found, expected,
            "a leader's death is no reason, its own agent's is: n{host}"
        );
    }
    assert_eq!(
        hidden(&|seen| seen.wipes.push(Wipe {
            instance: 0,
            invoked: 100 * SECOND
        })),
        [""; 0]
    );
}

#[test]
fn a_late_write_that_hides_what_is_well_is_found_whatever_befell_a_server_and_however_soon_it_is_put_right()
 {
    let late = |fault: Option<InjectedFault>| {
        checked(http(), |seen| {
            seen.behavior_changes.clear();
            seen.applied.extend(written(101 * SECOND, 12, passing()));
            seen.injected.extend(fault);
        })
    };
    assert_eq!(
        late(Some(injected(
            Fault::Mute(FaultTarget::At(HostId(1))),
            90 * SECOND,
            100 * SECOND
        ))),
        ["C2-living-stays"]
    );
    assert_eq!(late(None), ["C2-living-stays"]);
}

#[test]
fn a_result_that_waited_for_a_leader_is_excused_unless_it_overtook_a_newer_one() {
    // The endpoint is broken from 100 s to 101 s, and that result is applied at 106 s.
    let is_found = |has_outage: bool, is_overtaking: bool| {
        let found = checked(http(), |seen| {
            let recovery = BehaviorChange {
                at: 101 * SECOND,
                behavior: EndpointBehavior::Well,
                ..seen.behavior_changes[0]
            };
            seen.behavior_changes.push(recovery);

            seen.applied.retain(|write| write.index < 11);
            if is_overtaking {
                seen.applied.extend(written(104 * SECOND, 11, passing()));
            }
            seen.applied.extend(written(106 * SECOND, 12, critical()));

            let mute = Fault::Mute(FaultTarget::At(HostId(1)));
            seen.injected
                .extend(has_outage.then(|| injected(mute, 101 * SECOND, 105 * SECOND)));
        });
        found.contains(&"C2-living-stays")
    };

    assert!(!is_found(true, false));
    assert!(is_found(true, true));
    assert!(is_found(false, false));
}

#[test]
fn a_ttl_that_expires_early_or_late_is_found() {
    let expires = |at: u64| {
        checked(ttl(), |seen| {
            seen.inside[1].at = at;
            seen.applied
                .iter_mut()
                .filter(|written| written.index == 11)
                .for_each(|written| written.at = at + MS);
        })
    };
    assert_eq!(expires(103 * SECOND + 700 * MS), [""; 0], "on a fast clock");
    assert_eq!(expires(103 * SECOND), ["C5-ttl-on-time", "C2-living-stays"]);
    assert_eq!(expires(104 * SECOND + 420 * MS), [""; 0], "on a slow clock");
    assert_eq!(expires(104 * SECOND + 600 * MS), ["C5-ttl-on-time"]);
    let frozen = injected(
        Fault::Freeze(FaultTarget::At(AGENT)),
        101 * SECOND,
        107 * SECOND,
    );
    assert_eq!(
        checked(ttl(), |seen| {
            seen.inside[1].at = 107 * SECOND;
            seen.injected.push(frozen);
        }),
        [""; 0]
    );
}

#[test]
fn an_index_that_goes_back_is_found() {
    let pair = |asked: u16, staleness, boots: &[u64]| {
        checked(http(), |seen| {
            seen.boots.extend(boots.iter().map(|at| Boot {
                at: *at,
                agent: HostId(asked),
            }));
            let all = |invoked, index, line| ObservedRead {
                asked: HostId(asked),
                staleness,
                ..observed_read(invoked, healthy(InstanceFilter::All), index, &[line])
            };
            seen.reads = vec![
                all(101 * SECOND, 11, INSTANCE),
                all(101 * SECOND + 50 * MS, 10, INSTANCE),
            ];
        })
    };
    assert_eq!(pair(1, Staleness::Fresh, &[]), ["C7-index-rises"]);
    assert_eq!(pair(1, Staleness::Stale, &[0]), ["C7-index-rises"]);
    assert_eq!(
        pair(1, Staleness::Stale, &[0, 101 * SECOND + 20 * MS]),
        [""; 0],
        "another process"
    );
    assert_eq!(
        pair(11, Staleness::Stale, &[0]),
        [""; 0],
        "a client agent asks one server after the other"
    );
    assert_eq!(pair(11, Staleness::Fresh, &[0]), ["C7-index-rises"]);
    assert_eq!(pair(11, Staleness::Cached, &[0]), ["C7-index-rises"]);
    assert_eq!(
        pair(11, Staleness::Cached, &[0, 101 * SECOND + 20 * MS]),
        [""; 0],
        "what it kept is gone"
    );
}

#[test]
fn a_catalog_that_does_not_come_to_agree_and_a_registration_that_is_lost_are_found() {
    let union = |agreed, forgotten: &[&str]| {
        let forgotten = forgotten
            .iter()
            .map(|message| (*message).to_owned())
            .collect();
        checked(http(), |seen| {
            seen.union = Some(Union {
                from: 150 * SECOND,
                agreed,
                differences: Vec::new(),
                forgotten,
            })
        })
    };
    assert_eq!(union(Some(160 * SECOND), &[]), [""; 0]);
    assert_eq!(union(None, &[]), ["C3-catalog-is-union"]);
    assert_eq!(
        union(Some(150 * SECOND + super::AGREED_WITHIN + 1), &[]),
        ["C3-catalog-is-union"]
    );
    assert_eq!(
        union(Some(160 * SECOND), &["Register"]),
        ["C4-registration-kept"]
    );
}

fn lookup(asked: HostId, at: u64, lines: &[&str]) -> ObservedLookup {
    let lines = lines.iter().map(|line| (*line).to_owned()).collect();
    ObservedLookup {
        asked,
        service: "web".into(),
        invoked: at,
        returned: at + MS,
        lines,
    }
}

#[test]
fn what_dns_names_is_what_the_catalog_has_at_an_index_that_its_server_had_reached() {
    let named = |asked, at, lines: &[&str]| {
        checked(http(), |seen| seen.lookups.push(lookup(asked, at, lines)))
    };
    let agent = HostId(12);
    assert_eq!(named(agent, 70 * SECOND, &["n11:80"]), [""; 0]);
    assert_eq!(
        named(agent, 70 * SECOND, &[]),
        [""; 0],
        "an agent may not have heard of it yet"
    );
    assert_eq!(named(agent, 70 * SECOND, &["n11:81"]), ["D1-names-agree"]);
    assert_eq!(
        named(agent, 50 * SECOND, &["n11:80"]),
        ["D1-names-agree"],
        "before it was there"
    );
    let of_server = |lines: &[&str]| {
        checked(http(), |seen| {
            seen.boots.push(Boot {
                at: 0,
                agent: HostId(1),
            });
            seen.lookups.push(lookup(HostId(1), 70 * SECOND, lines));
        })
    };
    assert_eq!(of_server(&["n11:80"]), [""; 0]);
    assert_eq!(
        of_server(&[]),
        ["D1-names-agree"],
        "this server had applied it"
    );
}

#[test]
fn dns_does_not_name_what_is_critical_beyond_its_bound_and_may_name_a_warning() {
    let named = |behavior, at| {
        checked(http(), |seen| {
            seen.behavior_changes[0].behavior = behavior;
            seen.lookups.push(lookup(HostId(12), at, &["n11:80"]));
        })
    };
    assert_eq!(named(EndpointBehavior::Broken, 102 * SECOND), [""; 0]);
    assert_eq!(
        named(EndpointBehavior::Broken, 103 * SECOND),
        ["D2-critical-unnamed"]
    );
    assert_eq!(
        named(EndpointBehavior::Mute, 103 * SECOND),
        ["D2-critical-unnamed"]
    );
    assert_eq!(named(EndpointBehavior::Busy, 103 * SECOND), [""; 0]);
}

#[test]
fn an_instance_that_is_back_without_a_registration_is_a_ghost() {
    use super::observed::{InstanceOp, InstanceRequest};
    let order = |action, at| InstanceRequest {
        instance: 0,
        action,
        invoked: at * SECOND,
        done: Some(at * SECOND),
    };
    let gone = CatalogCommand::DeregisterService {
        node: NodeName::parse("n11").unwrap(),
        service: "web-0".into(),
    };
    let mut seen = http();
    seen.applied.extend(
        [
            written(110 * SECOND, 12, gone),
            written(120 * SECOND, 13, critical()),
        ]
        .concat(),
    );
    seen.orders.push(order(InstanceOp::Deregister, 110));
    assert_eq!(ids(&seen), ["C11-no-ghost"]);
    assert_eq!(
        checked(seen, |seen| seen
            .orders
            .push(order(InstanceOp::Register(1), 119))),
        [""; 0]
    );
}
