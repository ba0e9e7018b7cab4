use super::remains::IntactSnapshot;
use super::{EntryRange, GapPolicy, SalvageError, SalvagedState, ServerRemains, salvage};
use crate::Payload;
use crate::wal::EntryId;
use muster_model::{Index, Key, Timestamp};
use muster_runtime::tokio::Tokio;
use muster_state::{Command, Condition, KvCommand, Stamped};

/// A log with one character for each entry from index 1 on: its term, or `_` if it is lost. Each
/// entry writes its term to a key of its own.
fn log(terms: &str, committed: Index) -> ServerRemains<Tokio> {
    let mut remains = ServerRemains {
        log_committed: committed + 1,
        ..ServerRemains::default()
    };
    remains.entries.insert(0, (0, Payload::<Tokio>::Blank));

    for (index, term) in (1..).zip(terms.bytes()).filter(|(_, term)| *term != b'_') {
        let command = Command::Kv(KvCommand::Put {
            key: Key::from(format!("{index}").as_str()),
            value: vec![term].into(),
            flags: 0,
            condition: Condition::Always,
        });
        remains
            .entries
            .insert(index, (u64::from(term - b'0'), proposal(0, command)));
    }
    remains
}

fn proposal(nanos: u64, command: Command) -> Payload<Tokio> {
    Payload::<Tokio>::Normal(Stamped {
        optional: Default::default(),
        checksum: Some(0),
        at: Timestamp::from_unix_nanos(nanos),
        command,
    })
}

fn terms(salvaged: &SalvagedState) -> String {
    let everything = Key::default();
    salvaged
        .state
        .kv()
        .below(&everything)
        .map(|entry| char::from(entry.value[0]))
        .collect()
}

fn range(first: Index, last: Index) -> EntryRange {
    EntryRange { first, last }
}

#[test]
fn every_entry_is_accounted_for() {
    let servers = [log("11__2_33", 7)];

    let stopped = salvage(&servers, GapPolicy::Stop, None).unwrap();
    assert_eq!(terms(&stopped), "11");
    assert_eq!(stopped.account.applied, [range(0, 2)]);
    assert_eq!(stopped.account.missing, [range(3, 4), range(6, 6)]);
    assert_eq!(stopped.account.left_out, [range(5, 5), range(7, 8)]);

    let skipped = salvage(&servers, GapPolicy::Skip, None).unwrap();
    assert_eq!(terms(&skipped), "11233");
    assert_eq!(skipped.account.missing, stopped.account.missing);
    assert_eq!(skipped.account.unconfirmed, [range(8, 8)]);
}

#[test]
fn only_entries_of_the_newest_history_fill_a_gap() {
    let cases = [
        ("it is committed", log("1_3", 1), log("12", 2), "123"),
        (
            "a later entry matches",
            log("1_34", 1),
            log("123", 1),
            "1234",
        ),
        (
            "a later entry has its term",
            log("1_3", 1),
            log("13", 1),
            "133",
        ),
        (
            "it may have been replaced",
            log("1_3", 1),
            log("12", 1),
            "1",
        ),
        ("a longer log is older", log("13", 1), log("1222", 1), "13"),
    ];

    for (case, newest, other, expected) in cases {
        let mut servers = [newest, other];
        for _ in 0..2 {
            assert_eq!(
                terms(&salvage(&servers, GapPolicy::Stop, None).unwrap()),
                expected,
                "{case}"
            );
            servers.reverse();
        }
    }
}

#[test]
fn a_deposed_leaders_entries_do_not_follow_a_newer_snapshot() {
    let last = EntryId { index: 2, term: 3 };
    let compacted = ServerRemains {
        compacted: Some(last),
        snapshot: Some(IntactSnapshot {
            last,
            membership: Default::default(),
            state: salvage(&[log("13", 2)], GapPolicy::Stop, None)
                .unwrap()
                .state,
        }),
        ..log("", 0)
    };

    let salvaged = salvage(&[log("1222", 1), compacted], GapPolicy::Skip, None).unwrap();
    assert_eq!(terms(&salvaged), "13");
    assert_eq!(salvaged.account.missing, []);
}

#[test]
fn what_only_an_unreadable_snapshot_held_is_missing() {
    let server = ServerRemains {
        compacted: Some(EntryId { index: 9, term: 1 }),
        ..log("11", 2)
    };

    let salvaged = salvage(&[server], GapPolicy::Stop, None).unwrap();
    assert_eq!(salvaged.account.missing, [range(3, 9)]);
}

#[test]
fn different_histories_are_not_mixed() {
    let with = |nanos, command| {
        let mut server = log("1", 2);
        server.entries.insert(2, (1, proposal(nanos, command)));
        server
    };
    let error = |servers: [ServerRemains<Tokio>; 2]| salvage(&servers, GapPolicy::Skip, None).err();

    assert!(matches!(
        error([log("12", 2), log("13", 2)]),
        Some(SalvageError::DifferentEntries { index: 2, .. })
    ));
    assert!(matches!(
        error([1, 2].map(|nanos| with(nanos, Command::Nothing))),
        Some(SalvageError::DifferentEntries { index: 2, .. })
    ));
    assert!(matches!(
        error([1, 2].map(|id| with(0, Command::NameCluster(id)))),
        Some(SalvageError::DifferentClusters(..))
    ));
}

#[test]
fn the_snapshot_of_a_server_whose_state_differed_is_the_last_choice() {
    let with_snapshot = |index| {
        let mut remains = log("1111", 4);
        remains.snapshot = Some(IntactSnapshot {
            last: EntryId { index, term: 1 },
            membership: Default::default(),
            state: Default::default(),
        });
        remains
    };
    let mut servers = [with_snapshot(3), with_snapshot(1)];
    servers[0].has_diverged = true;

    let base = |servers| {
        salvage(servers, GapPolicy::Stop, None)
            .unwrap()
            .account
            .snapshot_index
    };
    assert_eq!(base(&servers), Some(1));
    assert_eq!(base(&servers[..1]), Some(3));
}

#[test]
fn entries_from_the_stop_on_are_left_out() {
    let servers = [log("1234", 4)];

    let stopped = salvage(&servers, GapPolicy::Skip, Some(3)).unwrap();
    assert_eq!(terms(&stopped), "12");
    assert_eq!(stopped.account.left_out, [range(3, 4)]);
    assert_eq!(stopped.account.stopped_before, Some(3));

    let whole = salvage(&servers, GapPolicy::Skip, Some(5)).unwrap();
    assert_eq!(whole.account.stopped_before, None);
}

#[test]
fn an_entry_that_panics_is_named_and_a_snapshot_must_precede_the_stop() {
    // The state is ahead of its snapshot's index, so the next entry fails an assertion.
    let ahead = salvage(&[log("111", 3)], GapPolicy::Stop, None).unwrap();
    let servers = [ServerRemains {
        snapshot: Some(IntactSnapshot {
            last: EntryId { index: 1, term: 1 },
            membership: Default::default(),
            state: ahead.state,
        }),
        ..log("111", 3)
    }];
    let error = |stop_before| salvage(&servers, GapPolicy::Stop, stop_before).err();

    assert!(matches!(error(None), Some(SalvageError::Panicked(2))));
    assert!(error(Some(2)).is_none());
    assert!(matches!(
        error(Some(1)),
        Some(SalvageError::SnapshotTooNew { index: 1, .. })
    ));
}
