mod disks;
mod rows;

use super::{Reference, check};
use muster_checker::{Found, History, Verdict, read_lines};
use muster_model::NodeId;
use muster_state::{Command, Condition, KvCommand, Reply};
use sim_record::observation::{
    Applied, Boot, Gauge, Granted, Installed, Liveness, LivenessProbe, Recovery, RoleChange,
};
use sim_record::{HostId, Record, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn put(key: &str, value: &str, condition: Condition) -> KvCommand {
    KvCommand::Put {
        key: key.into(),
        value: value.to_owned().into(),
        flags: 0,
        condition,
    }
}

fn applied(server: u16, at: u64, index: u64, kv: KvCommand) -> Applied {
    let command = u128::from(index) * 1_000;
    let reply = Reply::Took(true);
    Applied {
        stamp: Default::default(),
        at,
        server: HostId(server),
        process: 0,
        index,
        term: 1,
        command,
        state: Some(command + 1),
        after: None,
        tables: None,
        whole: Some(Arc::new(Command::Kv(kv))),
        reply,
    }
}

/// x=a at 5, x=b at 6, y=c at 7, x deleted at 8; each applied by two servers.
fn log() -> Vec<Applied> {
    let always = Condition::Always;
    let entries = [
        put("x", "a", always),
        put("x", "b", always),
        put("y", "c", always),
        KvCommand::Delete {
            key: "x".into(),
            condition: always,
        },
    ];
    let mut all = Vec::new();
    for (index, kv) in (5..).zip(entries) {
        all.push(applied(1, index * 1_000_000_000, index, kv.clone()));
        all.push(applied(2, index * 1_000_000_000 + 1_000_000, index, kv));
    }
    all
}

fn ids(found: &[Violation]) -> Vec<&'static str> {
    found.iter().map(|v| v.id).collect()
}

fn checked(change: impl FnOnce(&mut Record)) -> Vec<&'static str> {
    let mut record = Record {
        applied: log(),
        ..Record::default()
    };
    change(&mut record);

    let mut found = super::raft::violations(&record);
    found.extend(check(&record, &History::default()).violations);
    found.sort_by_key(|violation| violation.at);
    ids(&found)
}

fn found(value: &str, modify: u64, create: u64) -> Option<Found> {
    Some(Found {
        value: value.into(),
        modify,
        create,
    })
}

#[test]
fn a_run_without_faults_breaks_nothing() {
    assert_eq!(checked(|_| {}), [""; 0]);
}

#[test]
fn two_leaders_of_a_term_are_found() {
    let role = |server, term| RoleChange {
        at: 9,
        server: HostId(server),
        term,
        last: (1, 8),
    };
    assert_eq!(
        checked(|r| r.roles = vec![role(1, 2), role(1, 2), role(2, 3)]),
        [""; 0]
    );
    assert_eq!(
        checked(|r| r.roles = vec![role(1, 2), role(2, 2)]),
        ["R1-election-safety"]
    );
}

#[test]
fn two_votes_of_a_disk_in_a_term_are_found() {
    let vote = |disk, candidate| Granted {
        at: 9,
        voter: HostId(3),
        disk,
        term: 2,
        candidate: NodeId::from_u128(candidate),
    };
    assert_eq!(
        checked(|r| r.votes = vec![vote(0, 1), vote(0, 1), vote(1, 2)]),
        [""; 0]
    );
    assert_eq!(
        checked(|r| r.votes = vec![vote(0, 1), vote(0, 2)]),
        ["R2-one-vote"]
    );
}

#[test]
fn another_command_term_or_state_at_an_index_is_found() {
    assert_eq!(checked(|r| r.applied[1].command += 1), ["R3-log-matching"]);
    assert_eq!(checked(|r| r.applied[1].term += 1), ["R3-log-matching"]);
    assert_eq!(
        checked(|r| r.applied[1].state = Some(3)),
        ["R5-state-machine-safety"]
    );
    let snapshot = |state| Installed {
        at: 9,
        server: HostId(3),
        process: 0,
        index: 8,
        term: 1,
        state,
    };
    assert_eq!(
        checked(|r| r.installed = vec![snapshot(Some(8_001))]),
        [""; 0]
    );
    assert_eq!(
        checked(|r| r.installed = vec![snapshot(Some(8_002))]),
        ["R5-state-machine-safety"]
    );
}

#[test]
fn an_entry_left_out_is_found_unless_a_snapshot_brought_it() {
    let skip = |r: &mut Record| r.applied.retain(|a| a.server != HostId(2) || a.index != 6);
    assert_eq!(checked(skip), ["R8-monotonic"]);
    let snapshot = Installed {
        at: 6_500_000_000,
        server: HostId(2),
        process: 0,
        index: 6,
        term: 1,
        state: Some(6_001),
    };
    let brought = |r: &mut Record| {
        skip(r);
        r.installed = vec![snapshot];
    };
    assert_eq!(checked(brought), [""; 0]);
}

#[test]
fn a_leader_without_what_was_applied_is_found() {
    let elected = |last| RoleChange {
        at: 100_000_000_000,
        server: HostId(3),
        term: 2,
        last,
    };
    assert_eq!(checked(|r| r.roles = vec![elected((1, 8))]), [""; 0]);
    assert_eq!(
        checked(|r| r.roles = vec![elected((1, 7))]),
        ["R4-leader-completeness"]
    );
}

#[test]
fn a_term_or_index_that_goes_back_is_found() {
    let gauge = |process, term, applied| Gauge {
        at: 9,
        server: HostId(1),
        process,
        term,
        snapshot: 2,
        applied,
        committed: 9,
    };
    assert_eq!(
        checked(|r| r.gauges = vec![gauge(0, 2, 5), gauge(0, 2, 6), gauge(1, 2, 3)]),
        [""; 0]
    );
    assert_eq!(
        checked(|r| r.gauges = vec![gauge(0, 2, 5), gauge(1, 0, 5), gauge(1, 2, 5)]),
        [""; 0]
    );
    assert_eq!(
        checked(|r| r.gauges = vec![gauge(0, 2, 5), gauge(1, 0, 5), gauge(1, 1, 5)]),
        ["R8-monotonic"]
    );
    assert_eq!(
        checked(|r| r.gauges = vec![gauge(0, 2, 5), gauge(0, 2, 4)]),
        ["R8-monotonic"]
    );
    assert_eq!(
        checked(|r| r.gauges = vec![gauge(0, 2, 1)]),
        ["R8-monotonic"]
    );
}

#[test]
fn a_server_that_answers_otherwise_than_the_reference_is_found() {
    let violated = |reply| {
        let kv = put("y", "z", Condition::At(6));
        let mut record = Record {
            applied: log(),
            ..Record::default()
        };
        record.applied.push(Applied {
            reply,
            ..applied(1, 9, 9, kv)
        });
        ids(&super::replicas::violations(&record))
    };

    assert_eq!(violated(Reply::Took(false)), [""; 0]);
    assert_eq!(violated(Reply::Took(true)), ["Q7-state-by-the-model"]);
}

fn recovery() -> Recovery {
    let running = BTreeSet::from([HostId(1), HostId(2)]);
    let view: BTreeMap<HostId, Liveness> = running
        .iter()
        .map(|host| (*host, Liveness::Alive))
        .collect();
    Recovery {
        from: 1_000_000_000,
        election_bound: 4_000_000_000,
        one_leader: Some(1_500_000_000),
        equal_states: Some(9_000_000_000),
        trials: vec![LivenessProbe {
            what: "put".to_owned(),
            invoked: 10_000_000_000,
            succeeded: Some(10_100_000_000),
        }],
        views: running.iter().map(|host| (*host, view.clone())).collect(),
        running,
    }
}

#[test]
fn a_cluster_that_does_not_come_back_is_found() {
    let with = |change: fn(&mut Recovery)| {
        checked(|r| {
            let mut recovery = recovery();
            change(&mut recovery);
            r.recovery = Some(recovery);
        })
    };
    assert_eq!(with(|_| {}), [""; 0]);
    assert_eq!(with(|c| c.one_leader = None), ["R12-liveness"]);
    assert_eq!(
        with(|c| c.one_leader = Some(6_000_000_000)),
        ["R12-liveness"]
    );
    assert_eq!(with(|c| c.equal_states = None), ["R12-liveness"]);
    assert_eq!(with(|c| c.trials[0].succeeded = None), ["R12-liveness"]);
    assert_eq!(with(|c| c.trials.clear()), ["R12-liveness"]);
    fn sees(c: &mut Recovery, other: u16, liveness: Liveness) {
        c.views
            .entry(HostId(2))
            .or_default()
            .insert(HostId(other), liveness);
    }
    let blind = |c: &mut Recovery| sees(c, 1, Liveness::Failed);
    assert_eq!(with(blind), ["G7-membership-converges"]);
    let ghost = |c: &mut Recovery| sees(c, 9, Liveness::Alive);
    assert_eq!(with(ghost), ["G7-membership-converges"]);
}

fn stale(found: &str, index: u64, invoked: u64, age_ms: u64) -> String {
    let returned = invoked + 1_000_000;
    format!(
        r#"{{"client":1,"asked":"n1","key":"x","op":"get","mode":"stale","invoked":{invoked},"outcome":"ok","returned":{returned},{found}"index":{index},"last_contact_ms":{age_ms}}}"#
    )
}

#[test]
fn stale_reads_that_go_back_are_found() {
    let checked = |lines: &[String], boots: &[Boot]| {
        let record = Record {
            applied: log(),
            boots: boots.to_vec(),
            recovery: Some(recovery()),
            ..Record::default()
        };
        ids(&check(&record, &read_lines(lines.join("\n").as_bytes()).unwrap()).violations)
    };
    let (old, new) = (
        r#""found":{"value":"a","modify":5,"create":5},"#,
        r#""found":{"value":"b","modify":6,"create":5},"#,
    );
    assert_eq!(
        checked(
            &[
                stale(old, 5, 6_100_000_000, 50),
                stale(new, 6, 6_200_000_000, 0)
            ],
            &[]
        ),
        [""; 0]
    );
    let back = [
        stale(new, 6, 6_050_000_000, 0),
        stale(old, 5, 6_090_000_000, 0),
    ];
    assert_eq!(checked(&back, &[]), ["K3-stale-order"]);
    let restart = Boot {
        at: 6_060_000_000,
        agent: HostId(1),
    };
    assert_eq!(
        checked(&back, &[restart]),
        [""; 0],
        "another process may be behind"
    );
    let elsewhere = back.clone().map(|line| line.replace("n1", "n11"));
    assert_eq!(
        checked(&elsewhere, &[]),
        [""; 0],
        "a client agent asks whom it likes"
    );
}

#[test]
fn the_clients_history_is_held_against_what_was_applied() {
    let lines = r#"{"client":1,"asked":"n1","key":"x","op":"put","value":"lost","invoked":1,"outcome":"ok","returned":2}"#;
    let record = Record {
        applied: log(),
        ..Record::default()
    };
    let checked = check(&record, &read_lines(lines.as_bytes()).unwrap());
    assert_eq!(checked.verdict(), Verdict::Illegal);
    assert!(
        checked
            .report
            .to_string()
            .contains("R9-acknowledged-is-committed"),
        "{}",
        checked.report
    );
}

#[test]
fn a_write_is_lost_at_the_first_election_after_its_acknowledgement_that_commits() {
    let lines = r#"{"client":1,"asked":"n1","key":"x","op":"put","value":"lost","invoked":1,"outcome":"ok","returned":20}"#;
    let role = |at, term| RoleChange {
        at,
        server: HostId(1),
        term,
        last: (1, 8),
    };
    let of_third_term = Applied {
        term: 3,
        ..applied(1, 50, 9, put("y", "later", Condition::Always))
    };
    let record = Record {
        applied: [log(), vec![of_third_term]].concat(),
        roles: vec![role(10, 1), role(30, 2), role(40, 3)],
        ..Record::default()
    };

    let checked = check(&record, &read_lines(lines.as_bytes()).unwrap());
    let lost = checked.report.broken.unwrap();
    assert_eq!(lost.at, 40);
    assert!(lost.says.ends_with("n1 leads term 3 without it"), "{lost}");
}

#[test]
fn the_reference_deletes_trees_and_keeps_what_is_the_same() {
    let mut entries = log();
    entries.push(applied(1, 9, 9, put("y", "c", Condition::Always)));
    entries.push(applied(
        1,
        10,
        10,
        KvCommand::DeleteTree { prefix: "".into() },
    ));
    let reference = Reference::of(&entries);
    assert_eq!(reference.at("y", 9), found("c", 7, 7));
    assert_eq!(reference.below("", 10), []);
    assert_eq!(
        reference.below("", 5),
        [("x".into(), found("a", 5, 5).unwrap())]
    );
}

#[test]
fn a_value_that_two_entries_write_is_found_across_logs() {
    let writing = |index, value| applied(1, index, index, put("w/0", value, Condition::Always));
    let repeated =
        |value| super::reference::repeated_write(&[&[writing(5, "a")], &[writing(9, value)]]);

    assert_eq!(repeated("b"), None);
    assert_eq!(repeated("a").map(|it| it.id), Some("K6-at-most-once"));
}
