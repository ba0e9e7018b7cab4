//! The journal's entries about ACLs, revocations and rotations, and the authors of entries.

use super::{JournalEvent, bounded_text};
use crate::acl::{AclCommand, AclLink, AclWrite, AuthCommand};
use crate::identity::IdentityCommand;
use crate::{Command, KvCommand, Stamped, State};
use muster_model::{AclId, FormatLevel};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What grants access. New variants go at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessObject {
    /// An ACL token. Those of logins are left out, and so are expirations.
    Token,
    /// An ACL policy.
    Policy,
    /// An ACL role.
    Role,
    /// An auth method.
    AuthMethod,
    /// A binding rule.
    BindingRule,
    /// A node's enrollment with the built-in CA.
    Node,
    /// A join token.
    JoinToken,
    /// The root of the built-in CA.
    CaRoot,
    /// A gossip key.
    GossipKey,
}

/// What was done to it. New variants go at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// It was created or installed.
    Created,
    /// It was updated.
    Updated,
    /// It was deleted or revoked.
    Deleted,
    /// It has taken over from the one before it.
    Rotated,
    /// The one before it is no longer trusted.
    RotationFinished,
}

/// The token that has asked for a change, as it was then. It may be gone when the entry is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalAuthor {
    /// Its accessor.
    pub accessor: AclId,
    /// The start of its description.
    pub description: Arc<str>,
}

impl State {
    /// The author of `stamped`, which is about to be applied, if the journal may have an entry for that.
    pub(crate) fn journal_author(&self, stamped: &Stamped) -> Option<JournalAuthor> {
        let accessor = stamped.optional.author?;
        let deletes_tree = |write: &KvCommand| matches!(write, KvCommand::DeleteTree { .. });

        let may_be_recorded = match &stamped.command {
            Command::Kv(_) | Command::Fenced { .. } | Command::Txn(_) => {
                stamped.command.kv_writes().any(deletes_tree)
            }
            _ => true,
        };
        if !may_be_recorded || self.format < FormatLevel::AUTHORED_JOURNAL {
            return None;
        }

        let token = self.acl.token(accessor);
        let description = token.map(|it| bounded_text(&it.spec.description));
        Some(JournalAuthor {
            accessor,
            description: description.unwrap_or_default(),
        })
    }

    /// What to record if `command`, which is about to be applied, succeeds.
    pub(crate) fn access_event(&self, command: &Command) -> Option<JournalEvent> {
        let (object, name, change) = match command {
            Command::Acl(command) => self.acl_change(command)?,
            Command::Identity(command) => self.identity_change(command)?,
            _ => return None,
        };
        Some(JournalEvent::Access {
            object,
            name: bounded_text(&name),
            change,
        })
    }

    fn acl_change(&self, command: &AclCommand) -> Option<(AccessObject, String, AccessChange)> {
        use AccessChange::{Created, Deleted, Updated};
        use AccessObject::{AuthMethod, BindingRule, Policy, Role, Token};

        let acl = &self.acl;
        let token = |accessor: AclId, description: &str| match description {
            "" => accessor.to_string(),
            text => format!("{accessor} ({text})"),
        };
        let change_of = |write: &AclWrite| match write {
            AclWrite::Create(_) => Created,
            AclWrite::Update(_) => Updated,
        };

        Some(match command {
            AclCommand::Initialize(Some(ids)) if acl.token_of(&ids.secret).is_none() => (
                Token,
                token(ids.accessor, "acl.tokens.initial_management"),
                Created,
            ),
            AclCommand::Bootstrap { ids, .. } => (Token, token(ids.accessor, "bootstrap"), Created),
            AclCommand::CreateToken { ids, spec, .. } => {
                (Token, token(ids.accessor, &spec.description), Created)
            }
            AclCommand::CloneToken { original, ids, .. } => (
                Token,
                token(ids.accessor, &format!("a clone of {original}")),
                Created,
            ),
            AclCommand::UpdateToken { accessor, spec, .. } => {
                (Token, token(*accessor, &spec.description), Updated)
            }
            AclCommand::DeleteToken(accessor) => (
                Token,
                token(*accessor, &acl.token(*accessor)?.spec.description),
                Deleted,
            ),
            AclCommand::SetPolicy(write, spec) => (Policy, spec.name.clone(), change_of(write)),
            AclCommand::DeletePolicy(id) => (
                Policy,
                acl.policies().find(&AclLink::from(*id))?.spec.name.clone(),
                Deleted,
            ),
            AclCommand::SetRole(write, spec) => (Role, spec.name.clone(), change_of(write)),
            AclCommand::DeleteRole(id) => (
                Role,
                acl.roles().find(&AclLink::from(*id))?.spec.name.clone(),
                Deleted,
            ),
            AclCommand::Auth(AuthCommand::SetMethod(spec)) => {
                let change = acl.auth().method(&spec.name).map_or(Created, |_| Updated);
                (AuthMethod, spec.name.clone(), change)
            }
            AclCommand::Auth(AuthCommand::DeleteMethod(name)) => (
                AuthMethod,
                acl.auth().method(name)?.spec.name.clone(),
                Deleted,
            ),
            AclCommand::Auth(AuthCommand::SetRule(
                write @ (AclWrite::Create(id) | AclWrite::Update(id)),
                _,
            )) => (BindingRule, id.to_string(), change_of(write)),
            AclCommand::Auth(AuthCommand::DeleteRule(id)) => {
                acl.auth().rule(*id)?;
                (BindingRule, id.to_string(), Deleted)
            }
            AclCommand::Initialize(_)
            | AclCommand::DeleteExpired
            | AclCommand::Replicate(_)
            | AclCommand::Auth(
                AuthCommand::Login(_) | AuthCommand::IssueToken(_) | AuthCommand::Logout(_),
            ) => return None,
        })
    }

    fn identity_change(
        &self,
        command: &IdentityCommand,
    ) -> Option<(AccessObject, String, AccessChange)> {
        use AccessChange::{Deleted, Rotated, RotationFinished};
        use AccessObject::{CaRoot, JoinToken, Node};

        let table = self.identity();
        let trust = &table.ca()?.trust;
        let is_rotating = trust.rotating_since.is_some();

        Some(match command {
            IdentityCommand::RevokeNode(node) if !table.is_revoked(node) => {
                (Node, node.to_string(), Deleted)
            }
            IdentityCommand::RevokeJoinToken(id) => (JoinToken, id.clone(), Deleted),
            IdentityCommand::RevokeAllJoinTokens => (JoinToken, String::new(), Deleted),
            IdentityCommand::Rotate { replaces, root, .. }
                if !is_rotating && trust.active.id == *replaces =>
            {
                (CaRoot, root.id.clone(), Rotated)
            }
            IdentityCommand::FinishRotation(root) if is_rotating && trust.active.id == *root => {
                (CaRoot, root.clone(), RotationFinished)
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{PolicySpec, TokenIds, TokenSpec};
    use muster_model::{Key, Secret, Timestamp};

    const AUTHOR: AclId = AclId::from_u128(7);

    /// A token creates a policy, fails to create it again, deletes a prefix, and is deleted.
    fn applied(level: FormatLevel) -> State {
        let policy = |id| {
            let spec = PolicySpec {
                name: "deploy".to_owned(),
                ..PolicySpec::default()
            };
            Command::Acl(AclCommand::SetPolicy(
                AclWrite::Create(AclId::from_u128(id)),
                spec,
            ))
        };
        let commands = [
            Command::RaiseFormat(level),
            Command::Acl(AclCommand::CreateToken {
                ids: TokenIds {
                    accessor: AUTHOR,
                    secret: Secret::new("the-secret"),
                },
                spec: TokenSpec {
                    description: "nightly".to_owned(),
                    ..TokenSpec::default()
                },
                ttl: None,
            }),
            policy(100),
            policy(101),
            Command::Kv(KvCommand::Put {
                key: "app/a".into(),
                value: "1".into(),
                flags: 0,
                condition: crate::Condition::Always,
            }),
            Command::Kv(KvCommand::DeleteTree {
                prefix: Key::new(b"app/"),
            }),
            Command::Acl(AclCommand::DeleteToken(AUTHOR)),
        ];

        let mut state = State::default();
        for (index, command) in (1..).zip(commands) {
            let mut stamped = Stamped::new(Timestamp::from_unix_nanos(index), command);
            stamped.optional.author = Some(AUTHOR).filter(|_| index > 2);
            state.apply(index, &stamped);
        }
        state
    }

    fn authors(state: &State) -> Vec<(u64, Option<&str>)> {
        let entries = state.journal().entries();
        let mut authors = Vec::from_iter(
            entries.map(|it| (it.index, it.author.as_ref().map(|it| &*it.description))),
        );
        authors.sort_unstable();
        authors
    }

    #[test]
    fn a_change_keeps_its_author_when_that_token_is_gone_and_in_a_snapshot() {
        let state = applied(FormatLevel::AUTHORED_JOURNAL);
        let by = Some("nightly");
        assert_eq!(authors(&state), [(2, None), (3, by), (6, by), (7, by)]);

        let loaded = State::decode(&state.encode()).unwrap();
        assert_eq!(loaded.journal(), state.journal());
        assert!(!format!("{:?}", state.journal()).contains("the-secret"));
    }

    #[test]
    fn the_journal_of_level_5_stays_as_its_release_keeps_it() {
        assert_eq!(authors(&applied(FormatLevel::JOURNAL)), [(6, None)]);
    }
}
