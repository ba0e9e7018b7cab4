//! Join tokens, revocation, rotation and restores, through the state machine.

use super::{
    BuiltInCa, EnrolledNode, EnrolledNodeFields, IdentityCommand, IdentityRow, JoinTokenFields,
    NodeToken, StoredJoinToken,
};
use crate::acl::{AclCommand, TokenIds};
use crate::{Command, RestoreCommand, Stamped, State};
use muster_model::{
    AclId, CaRoot, Datacenter, FormatLevel, NodeName, NodeRole, PrivateScalar, Secret, Timestamp,
    TrustBundle, short_id,
};
use std::sync::Arc;

const NOW: Timestamp = Timestamp::from_unix_nanos(1_000);
const CA_KEY: [u8; 32] = [0xc4; 32];

fn apply(state: &mut State, command: Command) -> Result<(), String> {
    let done = state
        .apply(
            state.last_change() + 1,
            &Stamped {
                optional: Default::default(),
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
        fields: JoinTokenFields::default(),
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

fn node_token(key: u8) -> NodeToken {
    NodeToken {
        ids: ids(key),
        datacenter: Datacenter::parse("dc1").unwrap(),
        serves_dns: true,
    }
}

/// Names that begin with `s` are servers.
fn enroll(state: &mut State, node: &str, key: u8, join_token: Option<u8>) -> Result<(), String> {
    let node = EnrolledNode {
        name: name(node),
        role: if node.starts_with('s') {
            NodeRole::Server
        } else {
            NodeRole::Client
        },
        key: [key; 32],
        token: Some(node_token(key)),
        fields: EnrolledNodeFields::default(),
    };
    let join_token = join_token.map(|number| [number; 32]);
    change(state, IdentityCommand::Enroll { node, join_token })
}

fn revoke(state: &mut State, node: &str) {
    change(state, IdentityCommand::RevokeNode(name(node))).unwrap();
}

fn begin_rotation(state: &mut State, to: &str) {
    let replaces = trust(state).active.id.clone();
    let key = PrivateScalar([2; 32]);
    change(
        state,
        IdentityCommand::Rotate {
            replaces,
            root: root(to),
            key,
        },
    )
    .unwrap();
}

fn finish_rotation(state: &mut State) {
    let root = trust(state).active.id.clone();
    change(state, IdentityCommand::FinishRotation(root)).unwrap();
}

/// Offers `node`, whose key and first token have the number `key`, the token `new` in place of that one.
fn renew(state: &mut State, node: &str, key: u8, new: u8) {
    let renewal = IdentityCommand::Renew {
        node: name(node),
        key: [key; 32],
        token: Some(node_token(new)),
        replaces: Some(ids(key).accessor),
    };
    change(state, renewal).unwrap();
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

#[test]
fn a_root_is_exposed_until_a_rotation_begins_after_the_last_revocation_of_a_server() {
    let mut state = founded();
    for (node, key) in [("s1", 1), ("s2", 2), ("s3", 3), ("a", 4)] {
        enroll(&mut state, node, key, None).unwrap();
    }

    revoke(&mut state, "a");
    assert!(state.identity().root_holders().is_empty());
    revoke(&mut state, "s3");
    assert_eq!(state.identity().root_holders(), ["s3"]);

    begin_rotation(&mut state, "second");
    revoke(&mut state, "s2");
    finish_rotation(&mut state);
    assert_eq!(state.identity().root_holders(), ["s2"]);

    begin_rotation(&mut state, "third");
    finish_rotation(&mut state);
    assert!(state.identity().root_holders().is_empty());
    assert!(
        state.identity().may_be_server(&name("s2")) && !state.identity().may_be_server(&name("a"))
    );
}

#[test]
fn the_rotation_after_a_revoked_server_leaves_no_agent_token_that_it_knew() {
    let mut state = founded();
    for (node, key) in [("s1", 1), ("s2", 2), ("present", 3), ("absent", 4)] {
        enroll(&mut state, node, key, None).unwrap();
    }
    begin_rotation(&mut state, "second");
    finish_rotation(&mut state);
    assert!([1, 2, 3, 4].iter().all(|key| has_token(&state, *key)));

    revoke(&mut state, "s2");
    begin_rotation(&mut state, "third");
    renew(&mut state, "s1", 1, 11);
    renew(&mut state, "present", 3, 13);
    renew(&mut state, "present", 3, 23);
    finish_rotation(&mut state);

    let valid = Vec::from_iter((1..30).filter(|key| has_token(&state, *key)));
    assert_eq!(valid, [11, 13]);
}

#[test]
fn a_reusable_token_counts_its_uses_and_admits_neither_a_revoked_nor_a_foreign_name() {
    let mut state = founded();
    let token = StoredJoinToken {
        digest: [9; 32],
        role: NodeRole::Client,
        expires: Timestamp::from_unix_nanos(1_001),
        used_by: None,
        is_revoked: false,
        fields: JoinTokenFields {
            uses: 4,
            used: 0,
            name_pattern: "web-*".to_owned(),
        },
    };
    change(&mut state, IdentityCommand::CreateJoinToken(token)).unwrap();
    enroll(&mut state, "web-by-hand", 1, Some(1)).unwrap();

    for (node, key) in [("web-1", 2), ("web-2", 3), ("web-2", 4)] {
        enroll(&mut state, node, key, Some(9)).unwrap();
    }
    assert!(!has_token(&state, 3) && has_token(&state, 4));

    revoke(&mut state, "web-1");
    let mut refusal = |node| {
        enroll(&mut state, node, 5, Some(9))
            .err()
            .unwrap_or_default()
    };
    assert!(refusal("web-1").contains("needs a single-use token"));
    assert!(refusal("db-1").contains("names that match"));
    assert!(refusal("web-by-hand").contains("already enrolled"));
    assert_eq!(refusal("web-3"), "");
    assert!(refusal("web-4").contains("by 4 nodes, its limit"));
}

#[test]
fn an_expiry_spares_servers_and_nodes_that_have_renewed_since() {
    let mut state = founded();
    for (node, key) in [("s1", 1), ("a", 2), ("b", 3)] {
        enroll(&mut state, node, key, None).unwrap();
    }

    let expired = vec![
        (name("s1"), Some(NOW)),
        (name("a"), Some(NOW)),
        (name("b"), None),
    ];
    change(&mut state, IdentityCommand::Expire(expired)).unwrap();

    assert_eq!(
        [1, 2, 3].map(|key| has_token(&state, key)),
        [true, false, true]
    );
    assert_eq!(
        enroll(&mut state, "a", 4, Some(1)),
        Ok(()),
        "the name is free, and not revoked"
    );
}

#[test]
fn level_4_stores_nothing_that_release_0_3_0_would_not() {
    let mut state = State::default();
    apply(&mut state, Command::RaiseFormat(FormatLevel::IDENTITY)).unwrap();
    change(&mut state, founding_rows()).unwrap();

    // `apply` compares the table with its snapshot, which has no optional fields here.
    enroll(&mut state, "s1", 1, Some(5)).unwrap();
    enroll(&mut state, "a", 2, Some(1)).unwrap();
    revoke(&mut state, "a");
    assert_eq!(
        state.identity().root_holders(),
        ["a"],
        "its role is unknown"
    );

    begin_rotation(&mut state, "second");
    finish_rotation(&mut state);
    assert!(has_token(&state, 1));
    assert!(
        state
            .identity()
            .rows()
            .all(|row| row.needs() == FormatLevel::IDENTITY)
    );
}
