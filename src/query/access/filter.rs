//! ACL filtering: removes the rows that a token may not read.

use super::definitions::masked_txn_row;
use crate::{Instance, Rows, VisibleRows, WholeNode};
use muster_acl::{Resource, Rights};
use muster_login::hide_credentials;
use muster_model::Secret;
use muster_state::TxnReply;
use muster_state::acl::{AclRow, AuthRow};
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use muster_state::sessions::Session;
use muster_state::txn::TxnRow;
use std::cell::RefCell;
use std::sync::Arc;

/// Removes the rows and secrets that `rights` may not see. Returns whether a row was removed.
pub fn filter_rows(rows: &mut Rows, rights: &Rights) -> bool {
    let sees = Visibility::of(rights);
    let manages = || rights.allows(Resource::Acl.write(), "");
    match rows {
        Rows::Entry(entry) => entry.take_if(|entry| !sees.key(&entry.key)).is_some(),
        Rows::Entries(entries) => keep(entries, |entry| sees.key(&entry.key)),
        Rows::Keys(keys) => keep(keys, |key| sees.key(key)),
        Rows::Changes { changes, .. } => keep(changes, |change| sees.key(&change.key)),
        Rows::Nodes(nodes) => keep(nodes, |node| sees.node(node)),
        Rows::Checks(checks) => keep(checks, |check| sees.check(check)),
        Rows::CheckHistories(rows) => keep(rows, |row| {
            sees.service_name(&row.service) && sees.check(&row.check)
        }),
        Rows::ServiceNames(names) => keep(names, |(name, _)| sees.service_name(name)),
        Rows::Instances(instances) => {
            instances.change(|rows| keep(rows, |instance| sees.instance(instance)))
        }
        Rows::Executed(Ok(found)) => found
            .instances
            .change(|rows| keep(rows, |instance| sees.instance(instance))),
        Rows::NodeServices(found) => {
            found.take_if(|found| !sees.node(&found.node)).is_some()
                || found
                    .as_mut()
                    .is_some_and(|found| keep(&mut found.services, |service| sees.service(service)))
        }
        Rows::WholeNode(found) => {
            found.take_if(|found| !sees.node(&found.node)).is_some()
                || found.as_mut().is_some_and(|found| sees.trim(found))
        }
        Rows::WholeNodes(nodes) => {
            let lost_nodes = keep(nodes, |found| sees.node(&found.node));
            nodes
                .iter_mut()
                .fold(lost_nodes, |lost, found| sees.trim(found) | lost)
        }
        Rows::Sessions(sessions) => keep(sessions, |session| sees.has_session(session)),
        Rows::Located(located) => keep(located, |row| sees.node_name(row.node.as_str())),
        Rows::Txn(reply) => filter_txn(reply, rights),
        Rows::PreparedQueries(_) | Rows::Acl(_) | Rows::Auth(_) if manages() => false,
        Rows::PreparedQueries(queries) => {
            queries.retain(|query| query.spec.is_named());
            let lost = keep(queries, |query| {
                rights.allows(Resource::Query.read(), &query.spec.name)
            });
            queries
                .iter_mut()
                .for_each(|query| Arc::make_mut(query).spec.hide_token());
            lost
        }
        Rows::Acl(rows) => {
            let hidden = Secret::new(Secret::HIDDEN);
            for row in rows {
                if let AclRow::Token(token) = row {
                    Arc::make_mut(token).secret = hidden.clone();
                }
            }
            false
        }
        Rows::Auth(rows) => {
            let hidden = Secret::new(Secret::HIDDEN);
            for row in rows {
                match row {
                    AuthRow::Acl(AclRow::Token(token), _) => {
                        Arc::make_mut(token).secret = hidden.clone()
                    }
                    AuthRow::Method(method) => hide_credentials(&mut Arc::make_mut(method).spec),
                    AuthRow::Acl(..) | AuthRow::Rule(..) => {}
                }
            }
            false
        }
        // It was built from visible rows only.
        Rows::Page(_) => false,
        // These are allowed or denied as a whole.
        Rows::Absent
        | Rows::Autopilot(_)
        | Rows::Usage(_)
        | Rows::WebLogin(_)
        | Rows::Trust(_)
        | Rows::OutsideWindow(_)
        | Rows::Executed(Err(_))
        | Rows::Explained(_)
        | Rows::Partial(_)
        | Rows::Grant(_) => false,
    }
}

/// Like `filter_rows`, for a transaction's result.
pub fn filter_txn(reply: &mut TxnReply, rights: &Rights) -> bool {
    let (TxnReply::Done(rows), sees) = (reply, Visibility::of(rights)) else {
        return false;
    };
    for row in &mut *rows {
        if let Some(masked) = masked_txn_row(row, rights) {
            *row = masked;
        }
    }
    keep(rows, |row| sees.txn_row(row))
}

/// Keeps the visible rows. Returns whether any were removed.
fn keep<T>(rows: &mut Vec<T>, is_visible: impl FnMut(&T) -> bool) -> bool {
    let before = rows.len();
    rows.retain(is_visible);
    rows.len() < before
}

/// Per-row visibility for a token. Most tokens can read all nodes, in which case the node check is skipped.
pub(super) struct Visibility<'a> {
    rights: &'a Rights,
    all_nodes: bool,
    all_services: bool,
    /// Caches the last service checked: the rows of a long list mostly belong to one.
    last_service: RefCell<(String, Option<bool>)>,
}

impl VisibleRows for Visibility<'_> {
    fn has_node(&self, node: &Node) -> bool {
        self.node(node)
    }

    fn has_service(&self, service: &Service) -> bool {
        self.service(service)
    }

    fn has_check(&self, check: &Check) -> bool {
        self.check(check)
    }

    fn has_service_name(&self, name: &str) -> bool {
        self.service_name(name)
    }

    fn has_key(&self, key: &[u8]) -> bool {
        self.key(key)
    }

    fn has_session(&self, session: &Session) -> bool {
        let node = session.spec.node.as_str();
        self.rights.allows(Resource::Session.read(), node)
    }
}

impl Visibility<'_> {
    pub(super) fn of(rights: &Rights) -> Visibility<'_> {
        Visibility {
            rights,
            all_nodes: rights.reads_all(Resource::Node),
            all_services: rights.reads_all(Resource::Service),
            last_service: RefCell::default(),
        }
    }

    pub(super) fn key(&self, key: &[u8]) -> bool {
        self.rights.allows(Resource::Key.read(), key)
    }

    pub(super) fn node_name(&self, name: &str) -> bool {
        self.all_nodes || self.rights.allows(Resource::Node.read(), name)
    }

    fn service_name(&self, name: &str) -> bool {
        if self.all_services {
            return true;
        }
        let (last, verdict) = &mut *self.last_service.borrow_mut();
        if last != name {
            name.clone_into(last);
            *verdict = None;
        }
        *verdict.get_or_insert_with(|| self.rights.allows(Resource::Service.read(), name))
    }

    fn node(&self, node: &Node) -> bool {
        self.node_name(node.spec.name.as_str())
    }

    fn service(&self, service: &Service) -> bool {
        self.service_name(service.name())
    }

    pub(super) fn check(&self, check: &Check) -> bool {
        self.node_name(check.node().as_str())
            && (check.service_id().is_empty() || self.service_name(check.service_name()))
    }

    pub(super) fn instance(&self, instance: &Instance) -> bool {
        self.node(&instance.node) && self.service(&instance.service)
    }

    /// A service write returns its row without node permission. Reads of it were already replaced.
    pub(super) fn txn_row(&self, row: &TxnRow) -> bool {
        match row {
            TxnRow::Entry(entry) => self.key(&entry.key),
            TxnRow::Node(node) => self.node(node),
            TxnRow::Service(service) => self.service(service),
            TxnRow::Check(check) if check.service_id().is_empty() => self.check(check),
            TxnRow::Check(check) => self.service_name(check.service_name()),
        }
    }

    fn trim(&self, node: &mut WholeNode) -> bool {
        keep(&mut node.services, |service| self.service(service))
            | keep(&mut node.checks, |check| self.check(check))
    }
}
