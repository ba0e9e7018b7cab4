//! What is written and removed, and when.

use super::world::{World, cluster_ip, service, slice};
use crate::rules::objects::KubeResource::{Nodes, Services, Slices};
use crate::rules::{ChangeKind, NodePortAddress, SyncEnd, SyncError, SyncEvent, SyncOptions};
use serde_json::{Value, json};

/// The verbs of a write, without its fence.
fn verbs(ops: &[Value]) -> String {
    let verb = |op: &Value| {
        let (kind, fields) = op.as_object().unwrap().iter().next().unwrap();
        format!("{kind} {}", fields["Verb"].as_str().unwrap())
    };
    Vec::from_iter(ops[2..].iter().map(verb)).join(", ")
}

fn all_verbs(world: &mut World) -> Vec<String> {
    world.writes.drain(..).map(|ops| verbs(&ops)).collect()
}

#[test]
fn a_change_costs_one_operation_and_a_restart_none() {
    let mut world = World::synced();

    world.put(Slices, slice("web-1", &[("10.0.0.1", false)]));
    assert_eq!(all_verbs(&mut world), ["Check set"]);
    assert_eq!(world.summary(), ["web 10.0.0.1:8080 critical"]);

    world.restart(SyncOptions::default());
    world.pass(1_000);
    assert_eq!(all_verbs(&mut world), [""; 0]);
}

#[test]
fn a_renamed_service_is_added_before_it_is_removed() {
    let mut world = World::synced();

    world.put(Services, cluster_ip("web", &[("service-name", "zoo")]));
    assert_eq!(
        all_verbs(&mut world),
        ["Service set, Check set, Service delete-cas"]
    );
}

#[test]
fn an_endpoint_that_moves_between_slices_stays() {
    let mut world = World::synced();

    world.put(Slices, slice("web-0", &[("10.0.0.1", false)]));
    world.put(Slices, slice("web-0", &[("10.0.0.1", true)]));
    world.delete(Slices, "web-1");
    assert_eq!(all_verbs(&mut world), [""; 0]);

    world.delete(Slices, "web-0");
    assert!(world.rows.is_empty());
}

#[test]
fn only_rows_with_the_tag_are_removed_and_only_after_all_lists() {
    let mut world = World::synced();
    for tag in ["k8s", "own"] {
        world
            .rows
            .insert(tag.to_owned(), json!({"ID": tag, "Tags": [tag]}));
    }

    world.failing = Some("/api/v1/nodes?limit=250");
    world.restart(SyncOptions::default());
    world.pass(10);
    assert_eq!(world.rows.len(), 3);

    world.failing = None;
    world.pass(10);
    assert!(world.rows.len() == 2 && world.rows.contains_key("own"));
}

#[test]
fn removals_wait_while_a_watch_is_down_and_readiness_does_not() {
    let mut world = World::synced();
    world.failing = Some("/api/v1/services");
    world.cut_watch(Services);

    world.put(Slices, slice("web-1", &[("10.0.0.2", false)]));
    world.pass(10);
    assert_eq!(all_verbs(&mut world), ["Service set, Check set"]);

    world.failing = None;
    world.pass(10);
    assert_eq!(all_verbs(&mut world), ["Service delete-cas"]);
}

#[test]
fn a_long_outage_of_the_api_frees_the_lock_and_removes_nothing() {
    let mut world = World::synced();
    world.failing = Some("/");
    world.cut_watch(Slices);

    world.pass(60);
    assert!(!world.has_session && world.writes.is_empty());

    world.failing = None;
    world.pass(10);
    assert!(world.has_session && world.writes.is_empty());
}

#[test]
fn an_expired_version_leads_to_a_list_whose_difference_is_removed() {
    let mut world = World::synced();
    world.send_event(Slices, "ERROR", json!({"status": "Failure", "code": 410}));

    // The watch has ended, so this event is lost.
    world.delete(Slices, "web-1");
    assert_eq!(world.rows.len(), 1);

    world.pass(1);
    assert!(world.rows.is_empty() && world.problems.is_empty());
}

#[test]
fn an_endpoint_on_an_unknown_node_keeps_its_row() {
    let mut world = World::synced();
    let addresses = json!([{"type": "InternalIP", "address": "192.168.0.1"}]);
    world.put(Services, service("web", json!({"type": "NodePort"}), &[]));
    assert_eq!(all_verbs(&mut world), [""; 0]);

    world.restart(SyncOptions {
        node_port_address: NodePortAddress::InternalOnly,
        ..SyncOptions::default()
    });
    world.put(
        Nodes,
        json!({"metadata": {"name": "k1"}, "status": {"addresses": addresses}}),
    );
    assert_eq!(all_verbs(&mut world), ["Service set, Check delete"]);
}

#[test]
fn after_an_unknown_outcome_the_fence_is_a_new_one() {
    let mut world = World::synced();
    world.refusal = |ops| (ops[0]["KV"]["Index"] == 2).then_some(500);

    world.put(Slices, slice("web-1", &[("10.0.0.1", false)]));
    world.pass(1);
    assert_eq!(all_verbs(&mut world), ["Check set"; 2]);
    assert_eq!(world.summary(), ["web 10.0.0.1:8080 critical"]);
}

#[test]
fn a_refused_service_and_a_low_limit_harm_no_other_service() {
    let mut world = World::new(SyncOptions::default());
    world.refusal = |ops| match ops
        .iter()
        .any(|op| op["Service"]["Service"]["Service"] == "s7")
    {
        _ if ops.len() > 16 => Some(413),
        is_denied => is_denied.then_some(403),
    };
    for number in 0..40 {
        world.put(Services, cluster_ip(&format!("s{number}"), &[]));
        world.put(
            Slices,
            slice(
                &format!("s{number}-1"),
                &[("10.0.0.1", true), ("10.0.0.2", true)],
            ),
        );
    }

    world.pass(100);
    assert_eq!(world.rows.len(), 78);
    let [named, counted] = &world.problems[..] else {
        panic!("{:?}", world.problems)
    };
    assert!(named.contains("\"s7\"") && counted.contains("not up to date"));

    world.refusal = |_| None;
    world.pass(30);
    assert_eq!(world.rows.len(), 80);
}

#[test]
fn a_denied_check_or_removal_harms_no_other_service() {
    let mut world = World::synced();
    world.put(Services, cluster_ip("db", &[]));
    world.put(
        Slices,
        slice("db-1", &[("10.0.1.1", true), ("10.0.1.2", true)]),
    );

    world.is_denied = |op| op["Check"].to_string().contains("db-");
    world.put(Slices, slice("db-1", &[("10.0.1.1", false)]));
    world.put(Slices, slice("web-1", &[("10.0.0.1", false)]));
    assert_eq!(
        world.summary(),
        ["db 10.0.1.1:8080 passing", "web 10.0.0.1:8080 critical"]
    );

    world.is_denied = |op| op.to_string().contains("db-");
    world.delete(Slices, "db-1");
    world.put(Slices, slice("web-1", &[("10.0.0.1", true)]));
    assert_eq!(
        world.summary(),
        ["db 10.0.1.1:8080 passing", "web 10.0.0.1:8080 passing"]
    );

    world.is_denied = |_| false;
    world.pass(30);
    assert_eq!(world.summary(), ["web 10.0.0.1:8080 passing"]);
}

#[test]
fn an_unready_pod_overtakes_a_backlog() {
    let mut world = World::synced();
    let addresses = Vec::from_iter((0..250).map(|n| format!("10.0.1.{n}")));
    let endpoints = Vec::from_iter(addresses.iter().map(|it| (it.as_str(), true)));

    world.refusal = |_| Some(429);
    world.put(Services, cluster_ip("big", &[]));
    world.put(Slices, slice("big-1", &endpoints));
    world.put(Slices, slice("web-1", &[("10.0.0.1", false)]));

    world.refusal = |_| None;
    world.writes.clear();
    world.pass(10);
    assert_eq!(world.writes[0][2]["Check"]["Check"]["Status"], "critical");
    assert_eq!(world.rows.len(), 251);
}

#[test]
fn another_cluster_is_refused_until_it_may_take_over() {
    let mut world = World::synced();
    world.cluster = "two";
    world.cut_watch(Nodes);
    world.pass(2);

    let refusal = SyncError::OtherCluster {
        node: "k8s-sync".to_owned(),
        owner: "one".to_owned(),
        cluster: "two".to_owned(),
    };
    assert_eq!(world.end, Some(SyncEnd::Failed(refusal)));

    for (owner, is_admitted) in [("three", false), ("one", true)] {
        world.restart(SyncOptions {
            take_over: Some(owner.to_owned()),
            ..SyncOptions::default()
        });
        assert_eq!(world.end.is_none(), is_admitted);
    }
    assert_eq!(world.node["Meta"]["external-k8s-cluster"], "two");

    world.node["ID"] = "an agent's".into();
    world.restart(SyncOptions::default());
    assert!(matches!(
        world.end,
        Some(SyncEnd::Failed(SyncError::AgentNode(_)))
    ));
}

#[test]
fn a_standby_is_refused_after_a_takeover_although_it_never_saw_the_lock_free() {
    let mut world = World::new(SyncOptions::default());
    world.holder = Some("first");
    world.pass(1);

    world.hand_lock_to("second");
    assert_eq!(world.end, None);

    world.node["Meta"]["external-k8s-cluster"] = "two".into();
    world.hand_lock_to("of the other cluster");
    assert!(matches!(
        world.end,
        Some(SyncEnd::Failed(SyncError::OtherCluster { .. }))
    ));
}

#[test]
fn a_dry_run_lists_the_differences_and_writes_nothing() {
    let mut world = World::synced();
    world.feed([SyncEvent::Stop]);
    assert!(world.end == Some(SyncEnd::Stopped) && !world.has_session);

    world
        .rows
        .insert("gone".to_owned(), json!({"ID": "gone", "Tags": ["k8s"]}));
    world.put(Services, cluster_ip("web", &[("service-tags", "a")]));
    world.put(
        Slices,
        slice("web-1", &[("10.0.0.1", false), ("10.0.0.2", true)]),
    );
    world.restart(SyncOptions {
        is_dry_run: true,
        ..SyncOptions::default()
    });

    let Some(SyncEnd::Planned(changes)) = &world.end else {
        panic!("{:?}", world.end)
    };
    let of = |kind| changes.iter().find(|it| it.change == kind).unwrap();
    assert_eq!(of(ChangeKind::Add).address, "10.0.0.2");
    assert_eq!(of(ChangeKind::Update).fields, ["Tags", "Check"]);
    assert_eq!(of(ChangeKind::Remove).id, "gone");
    assert!(changes.len() == 3 && world.writes.is_empty() && !world.has_session);
}

#[test]
fn a_restore_is_repaired_without_waiting_for_a_change() {
    let mut world = World::synced();
    let snapshot = (world.rows.clone(), world.checks.clone(), world.lock_index);

    world.put(Slices, slice("web-1", &[("10.0.0.2", true)]));
    (world.rows, world.checks, world.lock_index) = snapshot;
    world.pass(6);

    assert_eq!(world.summary(), ["web 10.0.0.2:8080 passing"]);
}

#[test]
fn a_dry_run_fails_if_the_node_is_hidden() {
    let mut world = World::new(SyncOptions {
        is_dry_run: true,
        ..SyncOptions::default()
    });
    world.node = false.into();
    world.pass(10);

    assert!(
        matches!(world.end, Some(SyncEnd::Failed(SyncError::Unavailable(why))) if why.contains("node:read"))
    );
}

/// Makes the holder read the catalog again, and adds an endpoint that it can only write afterwards.
fn change_during_reads(world: &mut World, seconds: &[u64], slice_name: &str, address: &str) {
    world.read_times.extend(seconds);
    world.lock_index += 1;
    world.put(Slices, slice(slice_name, &[(address, true)]));
}

#[test]
fn a_silent_server_holds_up_changes_for_one_short_timeout() {
    let mut world = World::synced();

    change_during_reads(&mut world, &[3_600], "web-2", "10.0.0.2");
    world.pass(25);
    assert_eq!(world.rows.len(), 1);

    world.pass(10);
    assert_eq!(world.rows.len(), 2);
}

#[test]
fn the_timeout_of_a_full_read_follows_the_link() {
    let mut world = World::synced();

    // After timeouts of about 30, 60, 120 and 240 s.
    change_during_reads(&mut world, &[280; 5], "web-2", "10.0.0.2");
    world.pass(800);
    assert_eq!(world.rows.len(), 2);

    change_during_reads(&mut world, &[280; 1], "web-3", "10.0.0.3");
    world.problems.clear();
    world.pass(290);
    assert_eq!(world.rows.len(), 3);
    assert!(!world.problems.concat().contains("timed out"));

    // One quick read makes it short again.
    change_during_reads(&mut world, &[], "web-4", "10.0.0.4");
    world.pass(5);
    change_during_reads(&mut world, &[3_600], "web-5", "10.0.0.5");
    world.pass(35);
    assert_eq!(world.rows.len(), 5);
}
