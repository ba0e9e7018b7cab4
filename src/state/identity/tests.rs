//! Join tokens, revocation, rotation and restores, through the state machine.

use super::{BuiltInCa, EnrolledNode, IdentityCommand, IdentityRow, NodeToken, StoredJoinToken};
use crate::model::{
    AclId, CaRoot, Datacenter, FormatLevel, NodeName, NodeRole, PrivateScalar, Secret, Timestamp,
    TrustBundle, short_id,
};
use crate::state::acl::{AclCommand, TokenIds};
use crate::state::{Command, RestoreCommand, Stamped, State};
use std::sync::Arc;

const NOW: Timestamp = Timestamp::from_unix_nanos(1_000);
const CA_KEY: [u8; 32] = [0xc4; 32];

fn apply(state: &mut State, command: Command) -> Result<(), String> {
    let done = state
        .apply(
            state.last_change() + 1,
            &Stamped {
                checksum: None,
                at: NOW,
                command,
            },
        )
        .0
        .settled()
        .map(drop);
    assert_eq!(
        State::decode(&state.encode()).unwrap().identity(),
        state.identity()
    );
    done
}

fn change(state: &mut State, command: IdentityCommand) -> Result<(), String> {
    apply(state, Command::Identity(Box::new(command)))
}

fn root(id: &str) -> CaRoot {
    CaRoot {
        id: id.to_owned(),
        certificate: Vec::new(),
        cross_signed: None,
        not_before: NOW,
        not_after: NOW,
    }
}

fn ids(key: u8) -> TokenIds {
    TokenIds {
        accessor: AclId::from_random([key; 16]),
        secret: Secret::new(&format!("secret-{key}")),
    }
}

fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

/// A CA, the join tokens 1 to 4 for clients, 5 for a server, and the expired 6.
fn founding_rows() -> IdentityCommand {
    let (trust_domain, previous, rotating_since, revoked) = Default::default();
    let trust = Arc::new(TrustBundle {
        trust_domain,
        version: 1,
        active: root("first"),
        previous,
        rotating_since,
        revoked,
    });
    let ca = BuiltInCa {
        datacenter: Datacenter::parse("dc1").unwrap(),
        trust,
        key: PrivateScalar(CA_KEY),
    };
    let tokens = (1..=6).map(|number| StoredJoinToken {
        digest: [number; 32],
        role: if number == 5 {
            NodeRole::Server
        } else {
            NodeRole::Client
        },
        expires: if number == 6 {
            NOW
        } else {
            Timestamp::from_unix_nanos(1_001)
        },
        used_by: None,
        is_revoked: false,
    });
    IdentityCommand::Import(
        tokens
            .map(IdentityRow::JoinToken)
            .chain([IdentityRow::Ca(ca)])
            .collect(),
    )
}

fn founded() -> State {
    let mut state = State::default();
    apply(&mut state, Command::RaiseFormat(FormatLevel::NEWEST)).unwrap();
    apply(
        &mut state,
        Command::Acl(AclCommand::Initialize(Some(ids(99)))),
    )
    .unwrap();
    change(&mut state, founding_rows()).unwrap();
    state
}

fn enroll(state: &mut State, node: &str, key: u8, join_token: Option<u8>) -> Result<(), String> {
    let token = Some(NodeToken {
        ids: ids(key),
        datacenter: Datacenter::parse("dc1").unwrap(),
        serves_dns: true,
    });
    let node = EnrolledNode {
        name: name(node),
        role: NodeRole::Client,
        key: [key; 32],
        token,
    };
    change(
        state,
        IdentityCommand::Enroll {
            node,
            join_token: join_token.map(|number| [number; 32]),
        },
    )
}

fn has_token(state: &State, key: u8) -> bool {
    state.acl().token_of(&ids(key).secret).is_some()
}

fn trust(state: &State) -> &TrustBundle {
    &state.identity().ca().unwrap().trust
}

fn restore(state: &mut State, restore: u128, archive: Vec<u8>) {
    let begin = RestoreCommand::Begin {
        restore,
        bytes: archive.len() as u64,
    };
    for step in [
        begin,
        RestoreCommand::Piece {
            restore,
            offset: 0,
            bytes: archive.into(),
        },
        RestoreCommand::Commit { restore },
    ] {
        apply(state, Command::Restore(step)).unwrap();
    }
}

#[test]
fn a_join_token_admits_one_key_and_each_fault_has_its_error() {
    let mut state = founded();
    change(
        &mut state,
        IdentityCommand::RevokeJoinToken(short_id(&[4; 32])),
    )
    .unwrap();
    assert_eq!(
        [
            enroll(&mut state, "a", 1, Some(1)),
            enroll(&mut state, "a", 1, Some(1))
        ],
        [Ok(()), Ok(())]
    );
    change(&mut state, founding_rows()).unwrap();
    for (node, token, error) in [
        ("a", 1, "already used by node a"),
        ("b", 1, "already used by node a"),
        ("A", 2, "is already enrolled"),
        ("b", 4, "was revoked"),
        ("b", 5, "is for the role server"),
        ("b", 6, "expired at"),
        ("b", 7, "is unknown"),
    ] {
        assert!(
            enroll(&mut state, node, 2, Some(token))
                .unwrap_err()
                .contains(error),
            "{error}"
        );
    }
    assert!(has_token(&state, 1) && !has_token(&state, 2));
    assert_eq!(
        enroll(&mut state, "b", 2, Some(2)),
        Ok(()),
        "a refused attempt does not use the token up"
    );
}

#[test]
fn a_revoked_name_needs_a_new_join_token_and_its_old_certificates_stay_revoked() {
    let mut state = founded();
    enroll(&mut state, "a", 1, Some(1)).unwrap();
    let issued = trust(&state).version;
    change(&mut state, IdentityCommand::RevokeNode(name("A"))).unwrap();
    assert!(
        !has_token(&state, 1)
            && enroll(&mut state, "a", 1, Some(1)).is_err()
            && enroll(&mut state, "a", 2, None).is_err()
    );
    enroll(&mut state, "a", 2, Some(2)).unwrap();
    assert!(
        trust(&state).revokes(&name("a"), issued)
            && !trust(&state).revokes(&name("a"), trust(&state).version)
    );
}

#[test]
fn a_jwt_replaces_the_key_and_the_token_of_a_reinstalled_node() {
    let mut state = founded();
    assert_eq!(
        [
            enroll(&mut state, "a", 1, None),
            enroll(&mut state, "a", 2, None)
        ],
        [Ok(()), Ok(())]
    );
    assert!(!has_token(&state, 1) && has_token(&state, 2));
}

#[test]
fn a_rotation_runs_once_and_forgets_only_earlier_revocations() {
    let mut state = founded();
    let rotate = |from: &str, to| IdentityCommand::Rotate {
        replaces: from.to_owned(),
        root: root(to),
        key: PrivateScalar([2; 32]),
    };
    let trusted = |state: &State| {
        trust(state)
            .trusted()
            .map(|root| root.id.clone())
            .collect::<Vec<_>>()
    };
    let [before, during] = ["before", "during"].map(|node| IdentityCommand::RevokeNode(name(node)));
    for command in [
        before,
        rotate("first", "second"),
        during,
        rotate("second", "third"),
        IdentityCommand::FinishRotation("first".into()),
    ] {
        change(&mut state, command).unwrap();
    }
    assert_eq!(trusted(&state), ["second", "first"]);
    change(&mut state, IdentityCommand::FinishRotation("second".into())).unwrap();
    change(&mut state, rotate("first", "late")).unwrap();
    assert_eq!(trusted(&state), ["second"]);
    assert!(
        trust(&state).revoked.keys().eq(["during"]) && state.identity().is_revoked(&name("before"))
    );
}

#[test]
fn an_archive_has_no_key_and_restoring_it_undoes_no_enrollment_or_revocation() {
    let mut state = founded();
    enroll(&mut state, "a", 1, Some(1)).unwrap();
    let archive: Vec<u8> = state.archived().flatten().collect();
    let has_key = |bytes: &[u8]| bytes.windows(32).any(|part| part == CA_KEY);
    assert!(has_key(&state.encode()) && !has_key(&archive));
    enroll(&mut state, "b", 2, Some(2)).unwrap();
    change(&mut state, IdentityCommand::RevokeNode(name("a"))).unwrap();
    let before = state.identity().clone();
    restore(&mut state, 1, archive);
    assert!(*state.identity() == before && !has_token(&state, 1) && has_token(&state, 2));
    restore(
        &mut state,
        2,
        State::default().archived().flatten().collect(),
    );
    assert!(
        state.acl().is_bootstrapped() && has_token(&state, 2),
        "an archive without ACLs does not open the cluster"
    );
}
