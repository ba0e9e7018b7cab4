//! Each test shows the laws one command, and the state that another has produced.

use super::{AGENT_TOKENS, BY_THE_MODEL, IdentityAudit};
use muster_model::BuiltInCa;
use muster_model::{
    AclId, CaRoot, Datacenter, FormatLevel, NodeName, NodeRole, PrivateScalar, Secret, Timestamp,
    TrustBundle,
};
use muster_state::acl::{AclCommand, TokenIds, TokenSpec};
use muster_state::identity::{
    EnrolledNode, IdentityCommand, IdentityRow, NodeToken, StoredJoinToken,
};
use muster_state::{Command, Reply, RestoreCommand, Stamped, State};
use std::sync::Arc;

const NOW: Timestamp = Timestamp::from_unix_nanos(1_000);
const MANAGEMENT: u8 = 99;
const RESTORE: Command = Command::Restore(RestoreCommand::Commit { restore: 1 });

#[derive(Clone, Default)]
struct AuditedState {
    state: State,
    audit: IdentityAudit,
}

impl AuditedState {
    /// A CA with the join tokens 1 and 2. The first has admitted `web`, whose agent token is number 1.
    fn new() -> AuditedState {
        let trust = TrustBundle {
            trust_domain: String::new(),
            version: 1,
            active: root("first"),
            previous: Vec::new(),
            rotating_since: None,
            revoked: Default::default(),
        };
        let ca = BuiltInCa {
            datacenter: Datacenter::parse("dc1").unwrap(),
            trust: Arc::new(trust),
            key: PrivateScalar([1; 32]),
        };
        let rows = vec![IdentityRow::Ca(ca), join_token(1), join_token(2)];

        AuditedState::default()
            .then(Command::RaiseFormat(FormatLevel::NEWEST))
            .then(Command::Acl(AclCommand::Initialize(Some(ids(MANAGEMENT)))))
            .then(identity(IdentityCommand::Import(rows)))
            .then(enroll("web", 1, Some(1)))
    }

    /// Applies `command` correctly.
    #[track_caller]
    fn then(mut self, command: Command) -> AuditedState {
        let stamped = stamped(command);
        let (reply, _) = self.state.apply(self.state.last_change() + 1, &stamped);

        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        assert_eq!(self.audit.step(&stamped, &reply, &self.state), None);
        self
    }

    /// Asserts the violation of a server that accepts `claimed`, and applies `actual`.
    #[track_caller]
    fn violates(&self, claimed: Command, actual: Command, id: &str, words: &str) {
        let mut state = self.state.clone();
        state.apply(state.last_change() + 1, &stamped(actual));

        let found = self
            .audit
            .clone()
            .step(&stamped(claimed), &Reply::Done, &state);
        let (found, message) = found.expect("a violation");
        assert_eq!(found, id, "{message}");
        assert!(message.contains(words), "{message}");
    }
}

fn stamped(command: Command) -> Stamped {
    Stamped {
        optional: Default::default(),
        checksum: None,
        at: NOW,
        command,
    }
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

fn ids(number: u8) -> TokenIds {
    TokenIds {
        accessor: AclId::from_random([number; 16]),
        secret: Secret::new(&format!("secret-{number}")),
    }
}

fn join_token(number: u8) -> IdentityRow {
    IdentityRow::JoinToken(StoredJoinToken {
        digest: [number; 32],
        role: NodeRole::Client,
        expires: Timestamp::from_unix_nanos(2_000),
        used_by: None,
        is_revoked: false,
        fields: Default::default(),
    })
}

fn identity(command: IdentityCommand) -> Command {
    Command::Identity(Box::new(command))
}

fn enroll(name: &str, number: u8, join_token: Option<u8>) -> Command {
    let token = NodeToken {
        ids: ids(number),
        datacenter: Datacenter::parse("dc1").unwrap(),
        serves_dns: true,
    };
    let node = EnrolledNode {
        name: NodeName::parse(name).unwrap(),
        role: NodeRole::Client,
        key: [number; 32],
        token: Some(token),
        fields: Default::default(),
    };

    let join_token = join_token.map(|number| [number; 32]);
    identity(IdentityCommand::Enroll { node, join_token })
}

fn revoke(name: &str) -> Command {
    identity(IdentityCommand::RevokeNode(NodeName::parse(name).unwrap()))
}

fn delete_token(number: u8) -> Command {
    Command::Acl(AclCommand::DeleteToken(ids(number).accessor))
}

#[test]
fn an_enrollment_needs_a_valid_credential() {
    let cluster = AuditedState::new().then(revoke("Old"));

    for (command, words) in [
        (enroll("db", 2, Some(1)), "is spent"),
        (enroll("db", 2, Some(3)), "is unknown"),
        (enroll("WEB", 2, Some(2)), "is taken"),
        (enroll("old", 2, None), "is revoked"),
    ] {
        cluster.violates(command, Command::Nothing, BY_THE_MODEL, words);
    }

    // A retry, and a readmission.
    cluster
        .then(enroll("web", 1, Some(1)))
        .then(enroll("old", 2, Some(2)));
}

#[test]
fn the_table_changes_by_its_commands_alone() {
    let cluster = AuditedState::new();

    for (claimed, actual, words) in [
        (revoke("web"), Command::Nothing, "the CA"),
        (RESTORE, enroll("db", 2, None), "the enrollment"),
        (
            enroll("db", 2, Some(2)),
            enroll("db", 2, None),
            "the join token",
        ),
    ] {
        cluster.violates(claimed, actual, BY_THE_MODEL, words);
    }
}

#[test]
fn a_rotation_drops_only_the_revocations_from_before_it() {
    let rotate = identity(IdentityCommand::Rotate {
        replaces: "first".to_owned(),
        root: root("second"),
        key: PrivateScalar([2; 32]),
    });
    let finish = identity(IdentityCommand::FinishRotation("second".to_owned()));
    let cluster = AuditedState::new()
        .then(revoke("early"))
        .then(rotate)
        .then(revoke("late"));

    let expected = r#"revocation_list: {"late"}, rotation: None"#;
    cluster.violates(finish.clone(), Command::Nothing, BY_THE_MODEL, expected);
    cluster.then(finish);
}

#[test]
fn a_restore_neither_drops_nor_revives_an_agent_token() {
    let cluster = AuditedState::new();
    cluster.violates(RESTORE, delete_token(1), AGENT_TOKENS, "is missing");

    let revival = Command::Acl(AclCommand::CreateToken {
        ids: ids(1),
        spec: TokenSpec::default(),
        ttl: None,
    });
    let cluster = cluster.then(revoke("web"));
    cluster.violates(RESTORE, revival, AGENT_TOKENS, "outlives");
}

#[test]
fn only_an_acl_command_deletes_any_token() {
    let retry = enroll("web", 1, Some(1));
    let cluster = AuditedState::new()
        .then(delete_token(1))
        .then(retry.clone());

    cluster.violates(retry, delete_token(MANAGEMENT), AGENT_TOKENS, "unrelated");
}
