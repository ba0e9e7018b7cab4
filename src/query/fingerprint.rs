//! Fingerprints, to compare two results of a query without keeping the first.

use super::{Instance, Rows, WholeNode};
use muster_state::acl::{AclRow, AuthRow};
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A 128-bit hash of a result's rows. Each row contributes its key and modify index, which identify its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(u64, u64);

/// Two hashers with different seeds.
struct DoubleHash(DefaultHasher, DefaultHasher);

impl DoubleHash {
    fn new() -> DoubleHash {
        let (one, mut other) = (DefaultHasher::new(), DefaultHasher::new());
        other.write_u64(u64::MAX);
        DoubleHash(one, other)
    }

    /// The names in its links, and whether its secret is hidden, change without its modify index.
    fn acl_row(&mut self, row: &AclRow) {
        let (id, version, links) = match row {
            AclRow::Token(token) => {
                self.add(token.secret.digest());
                (token.accessor, token.version, Some(&token.spec.links))
            }
            AclRow::Role(role) => (role.id, role.version, Some(&role.spec.links)),
            AclRow::Policy(policy) => (policy.id, policy.version, None),
        };
        self.add((id.as_u128(), version.modify_index));
        self.add(
            links
                .iter()
                .flat_map(|links| links.policies.iter().chain(&links.roles))
                .map(|link| &link.name)
                .collect::<Vec<_>>(),
        );
    }

    fn auth_row(&mut self, row: &AuthRow) {
        match row {
            AuthRow::Method(method) => self.add((method.modify_index, method.spec.config.digest())),
            AuthRow::Rule(_, rule) => self.add(rule.modify_index),
            AuthRow::Acl(row, _) => self.acl_row(row),
        }
    }

    fn add<T: Hash>(&mut self, value: T) {
        value.hash(&mut self.0);
        value.hash(&mut self.1);
    }

    fn node(&mut self, node: &Node) {
        self.add((node.spec.name.as_str(), node.modify_index));
    }

    fn service(&mut self, service: &Service) {
        self.add((service.folded_node(), service.id(), service.modify_index()));
    }

    fn check(&mut self, check: &Check) {
        self.add((check.folded_node(), check.id(), check.modify_index()));
        // Whether it is masked changes without the index.
        self.add(check.definition());
    }

    fn whole(&mut self, found: &WholeNode) {
        self.node(&found.node);
        self.add(found.services.len());
        found
            .services
            .iter()
            .for_each(|service| self.service(service));
        found.checks.iter().for_each(|check| self.check(check));
    }

    fn finish(self) -> Fingerprint {
        Fingerprint(self.0.finish(), self.1.finish())
    }
}

impl Fingerprint {
    /// Fingerprints lists of keys, catalog rows, sessions, coordinates, prepared queries and ACLs. `None` for others.
    pub(super) fn of(rows: &Rows) -> Option<Fingerprint> {
        let mut digest = DoubleHash::new();
        match rows {
            Rows::Entry(_)
            | Rows::Partial(_)
            | Rows::Autopilot(_)
            | Rows::Usage(_)
            | Rows::Page(_)
            | Rows::WebLogin(_)
            | Rows::Trust(_)
            | Rows::Absent
            | Rows::Txn(_) => {
                return None;
            }
            // A row that is written later has a higher index than all of these, so the sum cannot stay the same.
            Rows::Entries(entries) => {
                let indexes = entries.iter().map(|entry| u128::from(entry.modify_index));
                digest.add((entries.len(), indexes.sum::<u128>()));
            }
            Rows::Keys(keys) => digest.add(keys),
            Rows::Auth(rows) => rows.iter().for_each(|row| digest.auth_row(row)),
            Rows::Acl(rows) => rows.iter().for_each(|row| digest.acl_row(row)),
            Rows::Sessions(sessions) => sessions
                .iter()
                .for_each(|session| digest.add((session.id, session.modify_index))),
            Rows::Changes { .. }
            | Rows::OutsideWindow(_)
            | Rows::Grant(_)
            | Rows::Executed(_)
            | Rows::Explained(_) => {
                return None;
            }
            Rows::PreparedQueries(queries) => queries
                .iter()
                .for_each(|query| digest.add((&query.id, query.modify_index, &query.spec.token))),
            // These rows have no index of their own.
            Rows::Located(located) => digest.add(muster_model::codec::encode(1, located)),
            Rows::Nodes(nodes) => nodes.iter().for_each(|node| digest.node(node)),
            Rows::Checks(checks) => checks.iter().for_each(|check| digest.check(check)),
            Rows::CheckHistories(rows) => rows.iter().for_each(|row| {
                digest.add(&row.service);
                digest.check(&row.check);
            }),
            Rows::ServiceNames(names) => names
                .iter()
                .for_each(|(name, tags)| digest.add((name, tags))),
            Rows::Instances(instances) => return Some(instances.fingerprint()),
            Rows::NodeServices(None) | Rows::WholeNode(None) => digest.add(u64::MAX),
            Rows::NodeServices(Some(found)) => {
                digest.node(&found.node);
                found
                    .services
                    .iter()
                    .for_each(|service| digest.service(service));
            }
            Rows::WholeNode(Some(found)) => digest.whole(found),
            Rows::WholeNodes(nodes) => nodes.iter().for_each(|found| digest.whole(found)),
        }
        Some(digest.finish())
    }

    pub(super) fn of_instance(instance: &Instance) -> Fingerprint {
        let mut digest = DoubleHash::new();
        digest.node(&instance.node);
        digest.add((
            instance.service.id(),
            instance.service.modify_index(),
            instance.checks.len(),
        ));
        for check in &instance.checks {
            digest.add((check.id(), check.modify_index(), check.definition()));
        }
        digest.finish()
    }

    /// Combines the fingerprints of rows in key order. The result does not depend on how they are grouped.
    pub(super) fn sum(parts: impl Iterator<Item = Fingerprint>) -> Fingerprint {
        parts.fold(Fingerprint(0, 0), |sum, part| {
            Fingerprint(sum.0.wrapping_add(part.0), sum.1.wrapping_add(part.1))
        })
    }
}
