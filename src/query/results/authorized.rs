//! A reader's claim to a list, after its token has been resolved against one state.

use super::list_key::{ListKey, ListScope, RightsIdentity};
use crate::access::AccessContext;
use crate::subscriptions::{ConfirmedList, HiddenRows, ViewStamp};
use crate::{Answer, LONG_FROM, Query, is_long};
use muster_acl::{Denial, Rights};
use muster_model::simulation::if_planted;
use muster_model::{Index, Secret};
use muster_state::kv::Entry;
use muster_state::queries::Resolved;
use muster_state::{IndexMarks, State};
use std::sync::Arc;

/// Copying this much of a value into a delta takes as long as evaluating a row.
pub(crate) const COPIED_BYTES_PER_ROW: usize = 4 << 10;

/// A list that a token may have. That holds only for the state which has authorized it.
#[derive(Debug)]
pub struct AuthorizedList {
    pub(crate) key: ListKey,
    pub(super) purpose: ListPurpose,
    /// The permissions that filter the rows: the token's, or those of a prepared query's own.
    rights: Rights,
}

/// Whether the reader will want the answer again after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadPurpose {
    /// A plain read.
    Once,
    /// A blocking query, with its client's index.
    Watching(Index),
}

/// What a list is wanted for.
#[derive(Debug, Clone)]
pub(super) enum ListPurpose {
    Read(ReadPurpose),
    CachedView,
    ConfirmedView(ConfirmedList),
}

/// A view cannot be served: its token is denied, it is too large, or views do not support its kind of rows. The agent
/// then reads from the servers, which explain a denial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotServed;

/// The cost of evaluating a list from scratch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListCost {
    /// In rows of the usual size. It is exact only below [`LONG_FROM`].
    pub rows: usize,
    /// Whether its filter may take seconds.
    pub is_slow: bool,
}

impl ListCost {
    /// Whether it is too much for a task that serves requests.
    pub fn is_long(self) -> bool {
        self.is_slow || is_long(self.rows)
    }
}

/// Gives every token the same permissions. The checks that differ between tokens have been made.
#[derive(Debug)]
pub(super) struct ListAccess {
    pub(super) rights: Rights,
    key_list_policy: bool,
}

impl AccessContext for ListAccess {
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        Ok(self.rights.clone())
    }

    fn key_list_policy(&self) -> bool {
        self.key_list_policy
    }
}

impl AuthorizedList {
    /// For a read of a query that has an [extent](Query::extent), by a token with these `rights` in `state`.
    pub fn of_read(
        query: &Query,
        state: &State,
        rights: Rights,
        key_list_policy: bool,
        purpose: ReadPurpose,
    ) -> AuthorizedList {
        assert!(
            !matches!(query, Query::ExecutePrepared { .. }),
            "a prepared query may run with another token"
        );

        let of_token = || ListScope::Token(RightsIdentity(rights.clone()), key_list_policy);
        let scope =
            ListScope::of_names(query, state, &rights, key_list_policy).unwrap_or_else(of_token);

        let query = query.clone();
        AuthorizedList {
            key: ListKey { query, scope },
            purpose: ListPurpose::Read(purpose),
            rights,
        }
    }

    /// Resolves the token of `view`.
    pub fn of_view(
        view: &Query,
        state: &State,
        access: &dyn AccessContext,
    ) -> Result<AuthorizedList, NotServed> {
        AuthorizedList::resolve(view, state, access).ok_or(NotServed)
    }

    fn resolve(view: &Query, state: &State, access: &dyn AccessContext) -> Option<AuthorizedList> {
        // Consul answers these reads.
        if view.is_confirmed_view() && state.is_following() {
            return None;
        }

        let mut rights = access.rights_of(state, view.viewer()).ok()?;
        let query = match view {
            Query::ViewOf { view, .. } => view.query(),
            other => other.clone(),
        };
        if view.is_confirmed_view() && query.may_be_slow() {
            return None;
        }

        if let Query::ExecutePrepared { name, .. } = &query {
            let Resolved::Query(stored) = state.queries().resolve(name) else {
                return None;
            };
            // The order by distance differs between clients, and changes with every coordinate.
            if !stored.spec.service.near.is_empty() {
                return None;
            }
            // A view does not follow the lock's key.
            if stored.spec.lock().is_some() {
                return None;
            }
            if let Some(token) = Secret::given(&stored.spec.token) {
                rights = access.rights_of(state, &token).ok()?;
            }
        }

        let scope = match &query {
            // The query has the token's secret, so no other token shares it.
            Query::Acl(_) => ListScope::ALL,
            _ => ListScope::of_names(&query, state, &rights, access.key_list_policy())?,
        };
        let purpose = match view.confirmed_list() {
            Some(list) => ListPurpose::ConfirmedView(list.clone()),
            None => ListPurpose::CachedView,
        };
        Some(AuthorizedList {
            key: ListKey { query, scope },
            purpose,
            rights,
        })
    }

    /// Whether it is for a view, as opposed to a read.
    pub fn is_view(&self) -> bool {
        self.purpose.is_view()
    }

    /// An upper bound, since any update may need a full scan.
    pub fn cost(&self, state: &State) -> ListCost {
        if_planted!("inline-views" => if self.is_view() { return ListCost { rows: 1, is_slow: false } });
        let weight = |entry: &Arc<Entry>| 1 + entry.value.len() / COPIED_BYTES_PER_ROW;

        let query = &self.key.query;
        let rows = match query {
            Query::KvGet { key } if self.is_view() => state.kv().get(key).map_or(1, weight),
            Query::KvList { prefix } if self.is_view() => {
                state.kv().below(prefix).take(LONG_FROM).map(weight).sum()
            }
            _ => match query.node_scan(state, !self.rights.reads_catalog()) {
                Some(scan) => scan.rows_to_visit(state),
                None => query.scan(state).rows.max(1),
            },
        };

        let is_slow = query.may_be_slow();
        ListCost { rows, is_slow }
    }

    /// The permissions with which the list is evaluated for all who share it.
    pub(super) fn list_access(&self) -> ListAccess {
        let (rights, key_list_policy) = match &self.key.scope {
            ListScope::Token(_, key_list_policy) => (self.rights.clone(), *key_list_policy),
            scope if *scope == ListScope::ALL => (Rights::UNRESTRICTED, false),
            ListScope::Names(..) => (self.rights.without_holder(), false),
        };
        ListAccess {
            rights,
            key_list_policy,
        }
    }

    /// Adds to the shared `answer` what differs between its tokens.
    pub(super) fn own_answer(&self, answer: Answer) -> Answer {
        Answer {
            marks: self.own_marks(answer.marks),
            filtered: answer.filtered && self.learns_of_hidden_rows(),
            rows: answer.rows,
        }
    }

    /// The same for a view.
    pub(super) fn stamp(&self, marks: IndexMarks, hidden: HiddenRows, state: &State) -> ViewStamp {
        ViewStamp {
            marks: self.own_marks(marks),
            hidden: match self.learns_of_hidden_rows() {
                true => hidden,
                false => HiddenRows::None,
            },
            restored_at: state.restored_at(),
        }
    }

    /// A list also changes when the token's permissions do.
    fn own_marks(&self, marks: IndexMarks) -> IndexMarks {
        match (&self.key.query, &self.key.scope) {
            (Query::KvGet { .. } | Query::ExecutePrepared { .. } | Query::Acl(_), _)
            | (_, ListScope::Token(..)) => marks,
            (_, ListScope::Names(..)) => marks.at_least(self.rights.changed_at()),
        }
    }

    fn learns_of_hidden_rows(&self) -> bool {
        !self.rights.is_anonymous()
    }
}

impl ListPurpose {
    pub(super) fn is_view(&self) -> bool {
        !matches!(self, ListPurpose::Read(_))
    }
}
