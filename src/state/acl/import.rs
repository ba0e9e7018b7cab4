//! ACL rows that another cluster has written. They skip the validation of new rows: that cluster has accepted them.

use super::{
    AclCommand, AclLink, AclPolicy, AclRow, AclRowId, AclSection, AclTables, AuthRow, PolicySpec,
};
use crate::AppliedAt;
use muster_acl::{ANONYMOUS_TOKEN, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY};
use muster_model::{FormatLevel, Index, Table, Timestamp, Topic, Touched};
use std::collections::BTreeSet;
use std::sync::Arc;

impl AclPolicy {
    /// Whether every cluster has this policy. Its rules cannot change.
    pub fn is_built_in(&self) -> bool {
        [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].contains(&self.id)
    }
}

impl AclTables {
    /// All rows.
    pub fn rows(&self) -> impl Iterator<Item = AuthRow> {
        let login = |accessor| self.auth.method_of(accessor).map(str::to_owned);
        let tokens = self
            .tokens()
            .map(move |token| AuthRow::Acl(AclRow::Token(token.clone()), login(token.accessor)));
        let named = self
            .policies
            .iter()
            .cloned()
            .map(AclRow::Policy)
            .chain(self.roles.iter().cloned().map(AclRow::Role));
        let auth = self.auth.methods().cloned().map(AuthRow::Method).chain(
            self.auth
                .rules()
                .map(|(id, rule)| AuthRow::Rule(id, rule.clone())),
        );
        named
            .map(|row| AuthRow::Acl(row, None))
            .chain(tokens)
            .chain(auth)
    }

    /// The token, policy or role with this ID.
    pub fn row(&self, id: AclRowId) -> Option<AclRow> {
        match id {
            AclRowId::Token(id) => self.token(id).cloned().map(AclRow::Token),
            other => self.global_row(other),
        }
    }

    pub(crate) fn copy_rows(
        &mut self,
        index: Index,
        rows: &[AclRow],
        deleted: &[AclRowId],
        touched: &mut Touched,
    ) {
        for id in deleted {
            self.remove_row(index, *id, touched);
            self.marks.unlinked = index;
        }
        self.take_over(
            index,
            &rows.iter().map(|row| (row.id(), row)).collect(),
            Some(&[]),
            touched,
        );
        self.marks.bootstrap = index;
        touched.add(Topic::Table(Table::AclTokens));
    }

    /// Adds the rows of `old` that were not `copied`, except where one would replace another.
    pub(crate) fn keep_own_rows(&mut self, old: &AclTables, copied: &BTreeSet<AclRowId>) {
        if !self.is_initialized() {
            return old.clone_into(self);
        }
        let named = |name: &String| AclLink {
            id: None,
            name: name.clone(),
        };
        for row in old.rows() {
            let AuthRow::Acl(row, _) = row else { continue };
            match row {
                _ if copied.contains(&row.id()) || self.row(row.id()).is_some() => false,
                AclRow::Token(token) => {
                    self.token_of(&token.secret).is_none() && self.put_token(token)
                }
                AclRow::Policy(policy) => {
                    self.policies.find(&named(&policy.spec.name)).is_none()
                        && self.policies.put(policy)
                }
                AclRow::Role(role) => {
                    self.roles.find(&named(&role.spec.name)).is_none() && self.roles.put(role)
                }
            };
        }
    }

    pub(crate) fn bootstrap_index(&self) -> Index {
        self.marks.bootstrap
    }

    pub(crate) fn from_rows(
        rows: Vec<AuthRow>,
        bootstrap: Index,
        index: Index,
    ) -> Result<AclTables, String> {
        let mut tables = AclTables::default();
        if rows.is_empty() && bootstrap == 0 {
            return Ok(tables);
        }
        let at = AppliedAt {
            index,
            at: Timestamp::from_unix_nanos(0),
            format: FormatLevel::NEWEST,
        };
        tables.apply(at, &AclCommand::Initialize(None), &mut Touched::default());
        let mut logins = Vec::new();
        for row in rows {
            let (what, section) = match row {
                AuthRow::Acl(AclRow::Token(token), method) => {
                    if token.accessor == ANONYMOUS_TOKEN {
                        tables.take_token(ANONYMOUS_TOKEN);
                    }
                    logins.extend(method.map(|method| (token.accessor, method)));
                    (
                        format!("token {}", token.accessor),
                        AclSection::Tokens(vec![token]),
                    )
                }
                AuthRow::Acl(AclRow::Policy(mut policy), _) => {
                    if let Some(own) = tables
                        .policies
                        .find(&policy.id.into())
                        .filter(|own| own.is_built_in())
                    {
                        policy = Arc::new(AclPolicy {
                            spec: PolicySpec {
                                rules: own.spec.rules.clone(),
                                ..policy.spec.clone()
                            },
                            ..*policy
                        });
                        tables.policies.take(policy.id);
                    }
                    (
                        format!("policy {}", policy.id),
                        AclSection::Policies(vec![policy]),
                    )
                }
                AuthRow::Acl(AclRow::Role(role), _) => {
                    (format!("role {}", role.id), AclSection::Roles(vec![role]))
                }
                AuthRow::Method(method) => (
                    format!("auth method {:?}", method.spec.name),
                    AclSection::Methods(vec![method]),
                ),
                AuthRow::Rule(id, rule) => (
                    format!("binding rule {id}"),
                    AclSection::Rules(vec![(id, rule)]),
                ),
            };
            if !tables.add(section) {
                return Err(format!("{what} has the ID, name or secret of another"));
            }
        }
        tables.auth.logins = logins
            .into_iter()
            .filter(|(_, method)| tables.auth.method(method).is_some())
            .collect();
        tables.auth.index = if tables.auth.methods.is_empty() {
            0
        } else {
            index
        };
        tables.roles.index = index;
        // A secondary datacenter has tokens, but was never bootstrapped itself.
        tables.marks.bootstrap = if bootstrap == 0 && tables.tokens.len() > 1 {
            index
        } else {
            bootstrap
        };
        Ok(tables)
    }
}
