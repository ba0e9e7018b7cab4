//! Queries for auth methods and binding rules, and for tokens together with their auth method.

use super::acl::role;
use super::{AclQuery, Answer, Rows};
use muster_model::simulation::visited;
use muster_model::{AclId, Secret, Table, Topic};
use muster_state::acl::{AclPolicy, AclRow, AclTables, AclToken, AuthRow};
use muster_state::{IndexMarks, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A query whose result is [`Rows::Auth`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuthQuery {
    /// The auth method with this name.
    Method(String),
    /// All auth methods.
    Methods,
    /// One binding rule.
    Rule(AclId),
    /// All binding rules.
    Rules,
    /// The token with this accessor.
    Token(AclId, TokenDetail),
    /// The token with this secret.
    TokenOf(Secret, TokenDetail),
    /// All tokens.
    Tokens,
}

/// How much is read of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenDetail {
    /// Only the token.
    Plain,
    /// The token, followed by its roles and by all policies that apply to it.
    Expanded,
}

impl AuthQuery {
    /// The query for the same tokens without their auth methods; `None` if this one reads no tokens.
    pub fn of_tokens(&self) -> Option<AclQuery> {
        match self {
            AuthQuery::Token(accessor, _) => Some(AclQuery::Token(*accessor)),
            AuthQuery::TokenOf(secret, _) => Some(AclQuery::TokenOf(secret.clone())),
            AuthQuery::Tokens => Some(AclQuery::Tokens),
            AuthQuery::Method(_) | AuthQuery::Methods | AuthQuery::Rule(_) | AuthQuery::Rules => {
                None
            }
        }
    }

    /// Whether the token's roles and policies follow it.
    pub fn is_expanded(&self) -> bool {
        matches!(
            self,
            AuthQuery::Token(_, TokenDetail::Expanded)
                | AuthQuery::TokenOf(_, TokenDetail::Expanded)
        )
    }

    pub(super) fn answer(&self, state: &State) -> Answer {
        let auth = state.acl().auth();
        let rows = match self {
            AuthQuery::Method(name) => auth
                .method(name)
                .cloned()
                .map(AuthRow::Method)
                .into_iter()
                .collect(),
            AuthQuery::Methods => auth
                .methods()
                .inspect(|_| visited(1))
                .cloned()
                .map(AuthRow::Method)
                .collect(),
            AuthQuery::Rule(id) => auth
                .rule(*id)
                .map(|rule| AuthRow::Rule(*id, rule.clone()))
                .into_iter()
                .collect(),
            AuthQuery::Rules => auth
                .rules()
                .inspect(|_| visited(1))
                .map(|(id, rule)| AuthRow::Rule(id, rule.clone()))
                .collect(),
            AuthQuery::Token(..) | AuthQuery::TokenOf(..) | AuthQuery::Tokens => {
                return self.tokens(state);
            }
        };
        Answer::new(IndexMarks::at(auth.index()), Rows::Auth(rows))
    }

    fn tokens(&self, state: &State) -> Answer {
        let (acl, plain) = (
            state.acl(),
            self.of_tokens().expect("a query for tokens").answer(state),
        );
        let Rows::Acl(tokens) = &*plain.rows else {
            return plain;
        };
        let mut rows = Vec::with_capacity(tokens.len());
        for row in tokens {
            let AclRow::Token(token) = row else { continue };
            rows.push(AuthRow::Acl(
                row.clone(),
                acl.auth().method_of(token.accessor).map(str::to_owned),
            ));
            if self.is_expanded() {
                rows.extend(
                    linked(acl, token)
                        .into_iter()
                        .map(|row| AuthRow::Acl(row, None)),
                );
            }
        }
        let linked_changed = if self.is_expanded() {
            acl.policies().index().max(acl.roles().index())
        } else {
            0
        };
        Answer::new(plain.marks.at_least(linked_changed), Rows::Auth(rows))
    }

    pub(super) fn topics(&self, state: &State) -> Vec<Topic> {
        self.of_tokens().map_or_else(
            || vec![Topic::Table(Table::AclAuth)],
            |tokens| tokens.topics(state),
        )
    }
}

/// A token's roles, and each policy of either once. Identities and templates are rendered as policies.
fn linked(acl: &AclTables, token: &AclToken) -> Vec<AclRow> {
    let roles = || {
        token
            .spec
            .links
            .roles
            .iter()
            .filter_map(|link| acl.roles().find(link))
    };
    let mut policies = BTreeMap::new();
    for links in roles()
        .map(|role| &role.spec.links)
        .chain([&token.spec.links])
    {
        let rendered = links.identities.iter().chain(&links.templated).map(|one| {
            let mut policy = AclPolicy::preview(one.template, &one.name);
            policy.spec.datacenters.clone_from(&one.datacenters);
            Arc::new(policy)
        });
        for policy in links
            .policies
            .iter()
            .filter_map(|link| acl.policies().find(link))
            .cloned()
            .chain(rendered)
        {
            policies.insert((policy.id, policy.spec.datacenters.clone()), policy);
        }
    }
    roles()
        .map(|row| role(acl, row).1)
        .chain(policies.into_values().map(AclRow::Policy))
        .collect()
}
