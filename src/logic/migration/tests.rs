//! Responses and orders of events that running clusters seldom produce.

use super::exchange::ConsulResponse;
use super::mirror::{CatalogMirror, MirrorSide, announce, read_catalog};
use super::reads;
use crate::logic::consul::record::ConsulRow;
use crate::logic::query::Query;
use crate::model::{FormatLevel, Instant, Key, NodeName, Timestamp};
use crate::state::migration::{MigrationCommand, MigrationSource, MigrationStep};
use crate::state::{Command, Condition, KvCommand, RestoreCommand, Stamped, State};
use serde_json::json;

fn apply(state: &mut State, command: Command) -> bool {
    let reply = state
        .apply(
            state.last_change() + 1,
            &Stamped {
                checksum: None,
                at: Timestamp::from_unix_nanos(0),
                command,
            },
        )
        .0;
    assert_eq!(
        State::decode(&state.encode()).unwrap().migration(),
        state.migration()
    );
    reply.settled().is_ok()
}

fn step(state: &mut State, epoch: u64, step: MigrationStep) -> bool {
    apply(
        state,
        Command::Migration(Box::new(MigrationCommand { epoch, step })),
    )
}

fn following() -> State {
    let mut state = State::default();
    apply(&mut state, Command::RaiseFormat(FormatLevel::NEWEST));
    assert!(step(
        &mut state,
        0,
        MigrationStep::Start(MigrationSource::default(), false)
    ));
    state
}

#[test]
fn the_log_decides_between_a_start_and_a_write_and_between_an_abort_and_the_switch() {
    let put = || {
        Command::Kv(KvCommand::Put {
            key: Key::from("a"),
            value: "1".into(),
            flags: 0,
            condition: Condition::Always,
        })
    };
    let (mut used, mut state) = (State::default(), following());
    assert!(
        apply(&mut used, put())
            && !step(
                &mut used,
                0,
                MigrationStep::Start(MigrationSource::default(), false)
            )
    );
    assert!(!apply(&mut state, put()) && step(&mut state, 0, MigrationStep::Freeze(false)));
    let staged: Vec<u8> = used.archived().flatten().collect();
    apply(
        &mut state,
        Command::Restore(RestoreCommand::Begin {
            restore: 7,
            bytes: staged.len() as u64,
        }),
    );
    apply(
        &mut state,
        Command::Restore(RestoreCommand::Piece {
            restore: 7,
            offset: 0,
            bytes: staged.into(),
        }),
    );
    let mut aborted = state.clone();
    assert!(
        step(&mut aborted, 0, MigrationStep::Abort)
            && !step(&mut aborted, 1, MigrationStep::Activate(7))
            && aborted.is_following()
    );
    assert!(
        !step(&mut state, 0, MigrationStep::Activate(7)),
        "a step of another epoch"
    );
    assert!(
        step(&mut state, 1, MigrationStep::Activate(7))
            && !step(&mut state, 0, MigrationStep::Abort)
    );
    assert!(state.kv().len() == 1 && apply(&mut state, put()));
}

#[test]
fn an_empty_answer_needs_evidence() {
    let read = |status, index| {
        reads::answer(
            &Query::KvGet {
                key: Key::from("a"),
            },
            &ConsulResponse {
                status,
                index,
                ..ConsulResponse::default()
            },
        )
    };
    assert_eq!(
        [(404, Some(5)), (404, None), (200, None), (500, Some(5))]
            .map(|(status, index)| read(status, index).is_ok()),
        [true, false, false, false]
    );
    assert!(read_catalog(ConsulRow(&json!([]))).is_err());
}

#[test]
fn the_bridge_of_a_host_that_never_returns_ends() {
    let node = |name: &str| json!({"Node": name, "Services": [{"ID": name, "Service": name}], "Checks": [{"CheckID": "serfHealth", "Status": "passing"}]});
    let (mut state, at) = (following(), |seconds: u64| {
        Timestamp::from_unix_nanos(seconds * 1_000_000_000)
    });
    let round = |state: &mut State, seconds, names: &[&str]| {
        let consul = read_catalog(ConsulRow(&names.iter().copied().map(node).collect())).unwrap();
        let [muster, consul] = [state.catalog_rows(), consul].map(|nodes| MirrorSide {
            nodes,
            ..MirrorSide::default()
        });
        let [here, _] = CatalogMirror::default().plan(
            (Instant::ZERO, at(seconds)),
            &muster,
            &consul,
            &Default::default(),
        );
        assert!(step(
            state,
            0,
            MigrationStep::Mirror([here.writes, here.deletions].concat().concat())
        ));
        state
            .services()
            .iter()
            .map(|row| row.node().to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(round(&mut state, 0, &["consul", "web"]), "web");
    let bridge = announce(&state, &NodeName::parse("web").unwrap(), false, at(0))
        .unwrap()
        .unwrap();
    step(&mut state, 0, MigrationStep::Mirror(vec![bridge]));
    assert_eq!(round(&mut state, 1, &["consul", "web"]), "web web-moving");
    assert_eq!(round(&mut state, 299, &["consul"]), "web-moving");
    assert_eq!(round(&mut state, 300, &["consul"]), "");
}
