//! What a restore does to the ACL tables.
//!
//! Policies and roles go back in time, like keys. A revocation does not: the archive's token may have leaked since.

use super::named::{NamedRow, NamedTable};
use super::{AclLink, AclTables, AclToken};
use muster_acl::{ANONYMOUS_TOKEN, GLOBAL_MANAGEMENT};
use muster_model::{AclId, Index, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most rows of one kind that a report names.
const MAX_LISTED: usize = 1_000;
const MAX_DESCRIPTION_BYTES: usize = 100;

/// What an operator must know after a restore of the cluster's own ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AclRestoreReport {
    /// The archive's tokens that stay deleted.
    pub left_out_tokens: RowNames,
    /// Those that have their earlier fields again, or that have come or gone.
    pub changed_tokens: RowNames,
    /// The same for policies.
    pub changed_policies: RowNames,
    /// The same for roles.
    pub changed_roles: RowNames,
}

/// A list whose end may be missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RowNames {
    /// The number of all rows.
    pub count: u64,
    /// The first 1,000. A token is named by its accessor and its description.
    pub names: Vec<String>,
}

impl FromIterator<String> for RowNames {
    fn from_iter<I: IntoIterator<Item = String>>(all: I) -> RowNames {
        let mut all = all.into_iter();
        let names = Vec::from_iter(all.by_ref().take(MAX_LISTED));
        let count = (names.len() + all.count()) as u64;
        RowNames { count, names }
    }
}

impl AclTables {
    /// Whether both descend from the same built-in rows.
    pub(crate) fn has_origin_of(&self, other: &AclTables) -> bool {
        let origin = |tables: &AclTables| tables.token(ANONYMOUS_TOKEN).map(|it| it.created);
        origin(self).is_some() && origin(self) == origin(other)
    }

    /// Removes the tokens whose secrets `present` does not know. Returns those that would have been valid at `now`.
    pub(crate) fn leave_out_revoked(&mut self, present: &AclTables, now: Timestamp) -> RowNames {
        let is_revoked = |token: &&Arc<AclToken>| present.token_of(&token.secret).is_none();
        let revoked = Vec::from_iter(self.tokens().filter(is_revoked).cloned());
        for token in &revoked {
            self.take_token(token.accessor);
        }

        let unexpired = revoked
            .iter()
            .filter(|token| token.spec.expires.is_none_or(|at| at > now));
        unexpired.map(|token| name_of(token)).collect()
    }

    /// Takes the token `accessor` from `present`, with all that its permissions depend on.
    pub(crate) fn keep_token(&mut self, present: &AclTables, accessor: AclId) {
        let Some(token) = present.token(accessor) else {
            return;
        };

        let same_secret = self.token_of(&token.secret).map(|it| it.accessor);
        for archived in same_secret.into_iter().chain([accessor]) {
            self.take_token(archived);
        }
        self.put_token(token.clone());
        if let Some(method) = present.auth.logins.get(&accessor)
            && self.auth.method(method).is_some()
        {
            self.auth.logins.insert(accessor, method.clone());
        }

        let links = &token.spec.links;
        if links
            .policies
            .iter()
            .any(|it| it.id == Some(GLOBAL_MANAGEMENT))
        {
            return;
        }
        let roles = links.roles.iter().filter_map(|it| present.roles.find(it));
        let of_roles = roles.flat_map(|role| &role.spec.links.policies);
        keep_rows(
            &mut self.policies,
            &present.policies,
            of_roles.chain(&links.policies),
        );
        keep_rows(&mut self.roles, &present.roles, links.roles.iter());
    }

    /// Completes a restore at `index` that replaces `present`, and reports what differs from that.
    pub(crate) fn succeed(
        &mut self,
        present: &AclTables,
        index: Index,
        left_out_tokens: RowNames,
    ) -> AclRestoreReport {
        // An earlier reset index would make an old `acl-bootstrap-reset` valid again.
        self.marks.bootstrap = self.marks.bootstrap.max(present.marks.bootstrap);
        self.marks.tokens = index;

        let changed = self.tokens().filter(|token| {
            let before = present.token(token.accessor);
            before.is_none_or(|it| it.spec != token.spec)
        });
        let gone = present
            .tokens()
            .filter(|it| self.token(it.accessor).is_none());

        AclRestoreReport {
            left_out_tokens,
            changed_tokens: changed.chain(gone).map(|token| name_of(token)).collect(),
            changed_policies: changed_names(&self.policies, &present.policies, |it| &it.spec),
            changed_roles: changed_names(&self.roles, &present.roles, |it| &it.spec),
        }
    }
}

fn name_of(token: &AclToken) -> String {
    let description = &token.spec.description;
    let description = &description[..description.floor_char_boundary(MAX_DESCRIPTION_BYTES)];
    format!("{} {description}", token.accessor)
        .trim_end()
        .to_owned()
}

fn keep_rows<'a, T: NamedRow>(
    restored: &mut NamedTable<T>,
    present: &NamedTable<T>,
    links: impl Iterator<Item = &'a AclLink>,
) {
    for row in links.filter_map(|link| present.find(link)) {
        let by_name = AclLink {
            id: None,
            name: row.key().1.to_owned(),
        };
        if let Some((namesake, _)) = restored.find(&by_name).map(|it| it.key()) {
            restored.take(namesake);
        }
        restored.put(row.clone());
        restored.index = restored.index.max(present.index);
    }
}

fn changed_names<T: NamedRow, S: PartialEq>(
    one: &NamedTable<T>,
    other: &NamedTable<T>,
    spec: fn(&T) -> &S,
) -> RowNames {
    let mut names = BTreeSet::new();
    for (table, counterpart) in [(one, other), (other, one)] {
        for row in table.iter() {
            let (id, name) = row.key();
            if counterpart
                .find(&id.into())
                .is_none_or(|it| spec(it) != spec(row))
            {
                names.insert(name.to_owned());
            }
        }
    }
    names.into_iter().collect()
}
