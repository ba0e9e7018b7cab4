//! Check ID collisions.

use super::world::{apply, check_of, empty, register, service, settings, settle, wall};
use crate::local::{Local, LocalChange, LocalError, OtherChecks, StoredRecord};
use muster_health::HealthInput;
use muster_model::CheckStatus::{Critical, Passing};
use muster_model::{CheckDefinition, Probe, ServiceDefinition};

fn tcp(service: &str, id: &str) -> CheckDefinition {
    CheckDefinition {
        probe: Probe::Tcp {
            addr: format!("{service}:1"),
            tls: None,
        },
        ..check_of(service, id)
    }
}

/// A service with connect checks of these IDs.
fn connected(id: &str, checks: &[&str]) -> ServiceDefinition {
    ServiceDefinition {
        checks: checks.iter().map(|check| tcp(id, check)).collect(),
        ..service(id, &[])
    }
}

/// Each check's ID and service.
fn listed(local: &Local) -> Vec<(&str, &str)> {
    local
        .view()
        .checks
        .iter()
        .map(|(id, check)| (&**id, check.definition.service_id.as_str()))
        .collect()
}

fn taken(id: &str, holder: &str) -> LocalError {
    LocalError::CheckIdTaken {
        id: id.to_owned(),
        holder: holder.to_owned(),
    }
}

#[test]
fn two_services_keep_their_checks_of_the_same_id() {
    let mut local = empty();
    register(
        &mut local,
        connected("orders", &["health"]),
        OtherChecks::Keep,
    );
    let effects = register(
        &mut local,
        connected("users", &["health"]),
        OtherChecks::Keep,
    );
    let both = [("health", "orders"), ("health:users", "users")];
    assert_eq!(listed(&local), both);
    assert!(
        matches!(&effects.health[..], [HealthInput::Watch { definition, .. }] if definition.id == "health:users")
    );
    settle(&mut local, "health:users", Passing, "fine");
    for others in [OtherChecks::Keep, OtherChecks::Drop] {
        register(&mut local, connected("users", &["health"]), others);
        register(&mut local, connected("orders", &["health"]), others);
        assert_eq!(listed(&local), both);
        assert_eq!(
            (
                local.view().checks["health"].status,
                local.view().checks["health:users"].status
            ),
            (Critical, Passing)
        );
    }
    apply(
        &mut local,
        LocalChange::DeregisterService {
            id: "orders".to_owned(),
        },
    );
    register(
        &mut local,
        connected("users", &["health"]),
        OtherChecks::Keep,
    );
    assert_eq!(
        listed(&local),
        [("health:users", "users")],
        "its ID stays, though the other is free"
    );
}

#[test]
fn a_check_that_is_told_by_its_id_is_refused_and_the_holder_named() {
    let mut local = empty();
    register(
        &mut local,
        connected("orders", &["health"]),
        OtherChecks::Keep,
    );
    let change = LocalChange::RegisterService {
        definition: Box::new(service("users", &["health"])),
        others: OtherChecks::Keep,
    };
    let refused = local.apply(wall(), change).expect_err("the ID is taken");
    assert_eq!(refused, taken("health", "orders"));
    assert_eq!(
        refused.to_string(),
        "CheckID \"health\" is taken by a check of service \"orders\": give this check an ID of its own"
    );
    assert!(
        !local.view().services.contains_key("users"),
        "nothing of it is registered"
    );
    let alone = LocalChange::RegisterCheck {
        definition: Box::new(check_of("orders", "health")),
    };
    apply(&mut local, alone);
    assert_eq!(
        local.view().checks["health"].kind(),
        "ttl",
        "its own service may change it"
    );
}

#[test]
fn a_check_registered_alone_gives_way_too_but_may_move_from_its_node() {
    let mut local = empty();
    register(&mut local, service("web", &[]), OtherChecks::Keep);
    register(&mut local, service("db", &[]), OtherChecks::Keep);
    let alone = |definition| LocalChange::RegisterCheck {
        definition: Box::new(definition),
    };
    for service in ["", "web", "db"] {
        apply(&mut local, alone(tcp(service, "port")));
    }
    assert_eq!(listed(&local), [("port", "web"), ("port:db", "db")]);
    register(&mut local, connected("mq", &["disk"]), OtherChecks::Keep);
    assert_eq!(
        local.apply(wall(), alone(tcp("", "disk"))),
        Err(taken("disk", "mq"))
    );
}

#[test]
fn a_check_that_gives_way_takes_no_id_of_its_own_service() {
    let mut local = empty();
    register(
        &mut local,
        connected("orders", &["health"]),
        OtherChecks::Keep,
    );
    for _ in 0..2 {
        register(
            &mut local,
            connected("users", &["health", "health:users"]),
            OtherChecks::Drop,
        );
        assert_eq!(
            listed(&local),
            [
                ("health", "orders"),
                ("health:users", "users"),
                ("health:users:users", "users")
            ]
        );
    }
}

#[test]
fn files_give_the_same_ids_at_a_reload_and_at_a_start() {
    let files = || {
        vec![
            connected("a", &["health"]),
            service("b", &["health"]),
            connected("c", &["health"]),
        ]
    };
    let expected = [("health", "b"), ("health:a", "a"), ("health:c", "c")];
    let mut local = empty();
    local
        .replace_file_definitions(wall(), vec![connected("a", &["health"])], Vec::new())
        .expect("taken");
    settle(&mut local, "health", Passing, "fine");
    local
        .replace_file_definitions(wall(), files(), Vec::new())
        .expect("taken");
    local.check_invariants();
    assert_eq!(listed(&local), expected);
    assert_eq!(
        local.view().checks["health"].status,
        Critical,
        "nobody has spoken for b"
    );
    let (again, _) =
        Local::resume(settings(), wall(), Vec::new(), files(), Vec::new()).expect("it starts");
    assert_eq!(listed(&again), expected);
    let twice = vec![service("a", &["beat"]), service("b", &["beat"])];
    assert_eq!(
        local.replace_file_definitions(wall(), twice, Vec::new()),
        Err(taken("beat", "a"))
    );
}

#[test]
fn what_was_registered_over_http_keeps_its_check_over_a_restart_whatever_files_define() {
    let disk =
        |definition| super::world::records(&register(&mut empty(), definition, OtherChecks::Keep));
    let start = |disk: Vec<StoredRecord>, file| {
        let (local, effects) =
            Local::resume(settings(), wall(), disk, vec![file], Vec::new()).expect("it starts");
        local.check_invariants();
        (
            listed(&local)
                .iter()
                .map(|(id, service)| format!("{id} of {service}"))
                .collect::<Vec<_>>(),
            super::world::records(&effects),
        )
    };
    let (ids, _) = start(
        disk(connected("users", &["health"])),
        connected("orders", &["health"]),
    );
    assert_eq!(ids, ["health of users", "health:orders of orders"]);
    // A file's TTL check always keeps its ID. The other check is persisted under its new one.
    let (ids, written) = start(
        disk(connected("users", &["health"])),
        service("orders", &["health"]),
    );
    assert_eq!(ids, ["health of orders", "health:users of users"]);
    assert!(written.iter().any(|record| matches!(record, StoredRecord::Check { definition, .. } if definition.id == "health:users")));
}

#[test]
fn heartbeats_of_one_service_never_keep_another_alive_after_a_restart() {
    let stored = super::world::records(&register(
        &mut empty(),
        service("orders", &["alive"]),
        OtherChecks::Keep,
    ));
    let (mut local, _) = Local::resume(
        settings(),
        wall(),
        stored,
        vec![service("users", &["alive"])],
        Vec::new(),
    )
    .expect("it starts");
    assert_eq!(
        listed(&local),
        [("alive", "orders"), ("alive:users", "users")]
    );
    settle(&mut local, "alive", Passing, "");
    assert_eq!(local.view().checks["alive:users"].status, Critical);
}
