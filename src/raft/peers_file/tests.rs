//! Parsing of the file, and the snapshot positions for different logs. Process tests cover whole recoveries.

use super::{SurvivorList, epoch_of, recovered, recovered_term};
use crate::types::{LogId, Membership, Server, SnapshotMeta, StoredMembership};
use muster_model::{NodeId, NodeName, VoterSets};
use muster_runtime::tokio::Tokio;
use std::collections::BTreeMap;

fn entry(server: u64) -> String {
    format!(
        r#"{{"id": "{}", "address": "10.0.1.{server}:8300"}}"#,
        NodeId::from(server)
    )
}

fn list(servers: &[u64]) -> SurvivorList {
    SurvivorList::parse(
        format!(
            "[{}]",
            servers
                .iter()
                .copied()
                .map(entry)
                .collect::<Vec<_>>()
                .join(",")
        )
        .as_bytes(),
    )
    .unwrap()
}

/// The end of a log of seven servers.
fn log_until(term: u64, index: u64) -> SnapshotMeta<Tokio> {
    let server = |n: u8| Server {
        name: NodeName::parse(&format!("s{n}")).unwrap(),
        addr: ([10, 0, 0, n], 8300).into(),
    };
    let servers: BTreeMap<NodeId, Server> = (1..=7)
        .map(|n| (NodeId::from(u64::from(n)), server(n)))
        .collect();
    let membership = Membership::new(vec![servers.keys().copied().collect()], servers).unwrap();
    let last_membership =
        StoredMembership::<Tokio>::new(Some(LogId::<Tokio>::new_term_index(0, 0)), membership);
    SnapshotMeta::<Tokio> {
        last_log_id: Some(LogId::<Tokio>::new_term_index(term, index)),
        last_membership,
    }
}

#[test]
fn the_newer_log_is_ahead_in_term_and_index_also_if_it_is_shorter() {
    let logs = [(4, 5_000), (5, 900), (5, 901), (6, 800)];
    let ends = logs.map(|(term, index)| {
        recovered::<Tokio>(&log_until(term, index), &list(&[1, 2]))
            .unwrap()
            .0
    });
    assert!(
        ends.windows(2)
            .all(|pair| pair[0] < pair[1] && pair[0].index() < pair[1].index()),
        "{ends:?}"
    );
    assert!(
        ends[0].index() > 1_000_000 && ends[0].committed_leader_id().term > 1_000,
        "{ends:?}"
    );
}

#[test]
fn a_corrected_file_changes_the_servers_and_not_the_rank() {
    let (first, meta) = recovered::<Tokio>(&log_until(5, 900), &list(&[1, 2, 3])).unwrap();
    let (second, meta) = recovered::<Tokio>(&meta, &list(&[1, 2])).unwrap();
    assert_eq!(first, second);
    let servers: Vec<String> = meta
        .last_membership
        .membership()
        .nodes()
        .map(|(_, server)| server.to_string())
        .collect();
    assert_eq!(servers, ["s1 (10.0.1.1:8300)", "s2 (10.0.1.2:8300)"]);
}

#[test]
fn the_first_election_needs_every_voter_and_later_ones_a_majority() {
    let (_, meta) = recovered::<Tokio>(&log_until(5, 900), &list(&[1, 2, 3])).unwrap();
    let sets = VoterSets::new(meta.last_membership.membership().get_joint_config().clone());
    assert!(sets.has_majority(|_| true) && sets.is_joint());
    assert!((1..=3).all(|absent| !sets.has_majority(|id| id != NodeId::from(absent))));
    assert_eq!(sets.newest().len(), 3);
}

#[test]
fn what_is_wrong_with_a_file_is_named() {
    let (one, two) = (entry(1), entry(2));
    for (text, why) in [
        (String::new(), "must have the form"),
        (r#"["10.0.0.1:8300"]"#.to_owned(), "must have the form"),
        ("[]".to_owned(), "at least one voter"),
        (
            format!("[{}]", one.replace('}', r#", "non_voter": true}"#)),
            "at least one voter",
        ),
        (
            format!("[{}]", one.replace('}', r#", "nonvoter": true}"#)),
            "unknown field `nonvoter`",
        ),
        (
            r#"[{"id": "s1", "address": "10.0.0.1:8300"}]"#.to_owned(),
            r#"id "s1" must be the UUID"#,
        ),
        (
            format!("[{}]", one.replace(":8300", "")),
            r#"address "10.0.1.1" must be"#,
        ),
        (
            format!("[{one}, {}]", two.replace("1.2:", "1.1:")),
            "address 10.0.1.1:8300 is listed twice",
        ),
        (
            format!("[{one}, {}]", one.replace("1.1:", "1.2:")),
            "00000001 is listed twice",
        ),
        (" ".repeat(70_000), "may have 65536"),
    ] {
        let message = SurvivorList::parse(text.as_bytes()).unwrap_err();
        assert!(message.contains(why), "{message}");
    }
    assert!(
        list(&[1, 2])
            .is_voter(NodeId::from(3))
            .unwrap_err()
            .contains("must list this server")
    );
    assert!(
        recovered::<Tokio>(&log_until(5, 900), &list(&[1, 8]))
            .unwrap_err()
            .contains("(s7); new servers join afterwards")
    );
    let empty = SnapshotMeta::<Tokio> {
        last_log_id: None,
        last_membership: StoredMembership::<Tokio>::default(),
    };
    assert!(
        recovered::<Tokio>(&empty, &list(&[1]))
            .unwrap_err()
            .contains("no data to recover")
    );
}

#[test]
fn all_survivors_reach_the_next_epoch_however_often_they_repeat_the_recovery() {
    let first = recovered_term(1_005, 5);
    let lagging = recovered_term(1_002, 4_000);
    let repeated = recovered_term(1_005, first);
    assert_eq!([first, lagging, repeated].map(epoch_of), [1, 1, 1]);

    let (end, _) = recovered::<Tokio>(&log_until(first + 1, 900), &list(&[1])).unwrap();
    assert_eq!(
        epoch_of(recovered_term(end.committed_leader_id().term, first + 1)),
        2
    );
    assert!(end.index() < 1 << 32, "indexes do not grow with the epoch");
}
