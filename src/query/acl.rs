//! Queries for tokens, policies and roles.

use super::{Answer, AuthQuery, Rows};
use muster_acl::{Denial, Grant};
use muster_model::simulation::visited;
use muster_model::{AclId, Datacenter, Index, Secret, Table, Topic};
use muster_state::acl::{AclLink, AclPolicy, AclRole, AclRow, AclTables, AclToken, RoleSpec};
use muster_state::{IndexMarks, State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An ACL query. One for a single row returns a list of at most one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AclQuery {
    /// The token with this accessor.
    Token(AclId),
    /// The token with this secret.
    TokenOf(Secret),
    /// All tokens.
    Tokens,
    /// One policy.
    Policy(AclLink),
    /// All policies.
    Policies,
    /// One role.
    Role(AclLink),
    /// All roles.
    Roles,
    /// The permissions of the token with this accessor.
    Grant(AclId, Datacenter),
    /// The permissions of this secret. Client agents resolve tokens with it.
    GrantOf(Secret, Datacenter),
    /// Auth methods, binding rules, or tokens with their auth method.
    Auth(AuthQuery),
}

impl AclQuery {
    pub(super) fn answer(&self, state: &State) -> Answer {
        let acl = state.acl();
        let (tokens, policies, roles) = (
            acl.tokens_index(),
            acl.policies().index(),
            acl.roles().index(),
        );
        let policy = |row: &Arc<AclPolicy>| (row.version.modify_index, AclRow::Policy(row.clone()));
        match self {
            AclQuery::Auth(query) => query.answer(state),
            AclQuery::Token(accessor) => {
                one(tokens, acl.token(*accessor).map(|row| token(acl, row)))
            }
            AclQuery::TokenOf(secret) => {
                one(tokens, acl.token_of(secret).map(|row| token(acl, row)))
            }
            AclQuery::Tokens => all(tokens, acl.tokens().map(|row| token(acl, row))),
            AclQuery::Policy(link) => one(policies, acl.policies().find(link).map(policy)),
            AclQuery::Policies => all(policies, acl.policies().iter().map(policy)),
            AclQuery::Role(link) => one(roles, acl.roles().find(link).map(|row| role(acl, row))),
            AclQuery::Roles => all(roles, acl.roles().iter().map(|row| role(acl, row))),
            AclQuery::Grant(accessor, datacenter) => granted(
                acl,
                acl.token(*accessor)
                    .map(|row| acl.grant(row, datacenter))
                    .ok_or(Denial::NotFound),
            ),
            AclQuery::GrantOf(secret, datacenter) => granted(acl, acl.resolve(secret, datacenter)),
        }
    }

    pub(super) fn topics(&self, state: &State) -> Vec<Topic> {
        match self {
            AclQuery::Auth(query) => query.topics(state),
            AclQuery::Token(accessor) | AclQuery::Grant(accessor, _) => {
                Topic::of_rights(*accessor).into()
            }
            AclQuery::Policy(_) | AclQuery::Policies => vec![Topic::Table(Table::AclPolicies)],
            AclQuery::Role(_) | AclQuery::Roles => [Table::AclRoles, Table::AclPolicies]
                .map(Topic::Table)
                .into(),
            AclQuery::TokenOf(secret) if state.acl().token_of(secret).is_some() => {
                topics_of_holder(secret, state).into()
            }
            AclQuery::GrantOf(secret, _) if state.acl().token_of(secret).is_some() => {
                topics_of_grant(secret, state)
            }
            // Any new token may have an unknown secret.
            AclQuery::Tokens | AclQuery::TokenOf(_) | AclQuery::GrantOf(..) => {
                [Table::AclTokens, Table::AclRoles, Table::AclPolicies]
                    .map(Topic::Table)
                    .into()
            }
        }
    }
}

/// The topics that fire when the permissions of `secret` change.
pub fn topics_of_holder(secret: &Secret, state: &State) -> [Topic; 3] {
    Topic::of_rights(
        state
            .acl()
            .token_of(secret)
            .map_or(muster_acl::ANONYMOUS_TOKEN, |token| token.accessor),
    )
}

/// Like [`topics_of_holder`], but without the policies and roles that the token does not link.
pub fn topics_of_grant(secret: &Secret, state: &State) -> Vec<Topic> {
    let acl = state.acl();
    let linked = acl
        .token_of(secret)
        .and_then(|token| Some((token.accessor, acl.linked_ids(&token.spec.links)?)));

    match linked {
        Some((accessor, ids)) => {
            let rows = ids.into_iter().map(Topic::PolicyOrRole);
            rows.chain([Topic::Token(accessor)]).collect()
        }
        None if secret == Secret::anonymous() && acl.token_of(secret).is_none() => {
            vec![Topic::Token(muster_acl::ANONYMOUS_TOKEN)]
        }
        None => topics_of_holder(secret, state).into(),
    }
}

/// A row as clients see it, with the index of its last change. Renaming or deleting what it links to changes it too.
type ShownRow = (Index, AclRow);

fn token(acl: &AclTables, row: &Arc<AclToken>) -> ShownRow {
    let changed = row
        .version
        .modify_index
        .max(acl.links_changed(&row.spec.links));

    // Most rows are current, and a list of them then holds only pointers.
    let mut shown = row.clone();
    let links = acl.current(&row.spec.links);
    if links != row.spec.links {
        Arc::make_mut(&mut shown).spec.links = links;
    }
    (changed, AclRow::Token(shown))
}

pub(super) fn role(acl: &AclTables, row: &AclRole) -> ShownRow {
    let shown = AclRole {
        spec: RoleSpec {
            links: acl.current(&row.spec.links),
            ..row.spec.clone()
        },
        ..*row
    };
    (
        row.version
            .modify_index
            .max(acl.links_changed(&row.spec.links)),
        AclRow::Role(Arc::new(shown)),
    )
}

/// The result for a single row. A blocking query on it ignores changes to other rows.
fn one(table: Index, found: Option<ShownRow>) -> Answer {
    let (changed, row) = found.unzip();
    let changed = changed.unwrap_or(table);
    Answer::new(
        IndexMarks {
            index: table.max(changed),
            changed,
        },
        Rows::Acl(row.into_iter().collect()),
    )
}

fn all(table: Index, rows: impl Iterator<Item = ShownRow>) -> Answer {
    let (changes, rows): (Vec<Index>, Vec<AclRow>) = rows.unzip();
    visited(rows.len());
    Answer::new(
        IndexMarks::at(changes.into_iter().fold(table, Index::max)),
        Rows::Acl(rows),
    )
}

fn granted(acl: &AclTables, grant: Result<Grant, Denial>) -> Answer {
    let created = |grant: &Grant| {
        acl.token(grant.accessor)
            .map_or(0, |token| token.version.create_index)
    };
    let index = grant
        .as_ref()
        .map_or(acl.index(), |grant| grant.changed.max(created(grant)));
    Answer::new(
        IndexMarks::at(index),
        Rows::Grant(grant.map(Arc::new).map_err(|denial| denial.to_string())),
    )
}
