//! Executes a query for a token: denies it, or returns the rows that the token may see.

use super::definitions::DefinitionMask;
use super::filter::{Visibility, filter_rows};
use super::txn_rows::{TxnResultLimits, answer_txn};
use crate::browse::{Browse, BrowseSubject};
use crate::{
    AclQuery, Answer, AuthQuery, Execution, Query, RowFilter, Rows, VisibleRows, kv, prepared,
};
use muster_acl::{Access, Denial, Permission, Resource, Rights};
use muster_model::simulation::if_planted;
use muster_model::{Key, Secret};
use muster_state::State;
use muster_state::queries::{PreparedQuery, QuerySpec, Resolved};
use std::sync::Arc;

/// What listing a prefix needs with `enable_key_list_policy`.
pub const KEY_LIST: Permission = Permission {
    resource: Resource::Key,
    access: Access::List,
};

/// What a server needs for ACL enforcement besides the state.
pub trait AccessContext {
    /// Resolves `secret` to its current permissions.
    fn rights_of(&self, state: &State, secret: &Secret) -> Result<Rights, Denial>;

    /// Whether listing keys needs `key:list` on the prefix.
    fn key_list_policy(&self) -> bool;
}

/// A server with ACLs off.
#[derive(Debug, Clone, Copy)]
pub struct Unprotected;

impl AccessContext for Unprotected {
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        Ok(Rights::UNRESTRICTED)
    }

    fn key_list_policy(&self) -> bool {
        false
    }
}

/// What one query needs of an [`AccessContext`] in one state. It borrows nothing, so a side thread can have it.
#[derive(Debug)]
pub struct ResolvedAccess {
    /// Of a prepared query's own token.
    stored_rights: Result<Rights, Denial>,
    key_list_policy: bool,
}

impl ResolvedAccess {
    /// Resolves the token that `query` has stored in `state`, if any.
    pub fn of(query: &Query, state: &State, context: &dyn AccessContext) -> ResolvedAccess {
        let stored = match query {
            Query::ViewOf { view, .. } => return ResolvedAccess::of(&view.query(), state, context),
            Query::ExecutePrepared { name, .. } => stored_token(state, name),
            _ => None,
        };

        let resolve = |secret| context.rights_of(state, &secret);
        ResolvedAccess {
            stored_rights: stored.map_or(Err(Denial::NotFound), resolve),
            key_list_policy: context.key_list_policy(),
        }
    }
}

impl AccessContext for ResolvedAccess {
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        self.stored_rights.clone()
    }

    fn key_list_policy(&self) -> bool {
        self.key_list_policy
    }
}

/// The token with which the prepared query `name` is executed, if it has its own.
fn stored_token(state: &State, name: &str) -> Option<Secret> {
    match state.queries().resolve(name) {
        Resolved::Query(query) => Secret::given(&query.spec.token),
        Resolved::TemplateById | Resolved::Nothing => None,
    }
}

/// Executes `query`, restricted to `rights`.
pub fn answer_for(
    query: &Query,
    state: &State,
    rights: &Rights,
    context: &dyn AccessContext,
) -> Result<Answer, Denial> {
    muster_model::simulation::evaluated(query);
    if rights.is_unrestricted() {
        return Ok(query.answer(state));
    }
    let mut answer = RestrictedRead {
        state,
        rights,
        context,
    }
    .answer(query)?;
    answer.marks = answer.marks.at_least(state.restored_at());
    // Anonymous callers are not told that results were filtered.
    answer.filtered &= !rights.is_anonymous();
    Ok(answer)
}

struct RestrictedRead<'a> {
    state: &'a State,
    rights: &'a Rights,
    context: &'a dyn AccessContext,
}

impl RestrictedRead<'_> {
    fn answer(&self, query: &Query) -> Result<Answer, Denial> {
        let RestrictedRead { state, rights, .. } = *self;
        let sees_key = |key: &Key| rights.allows(Resource::Key.read(), &**key);
        Ok(match query {
            Query::Acl(
                AclQuery::TokenOf(_)
                | AclQuery::GrantOf(..)
                | AclQuery::Auth(AuthQuery::TokenOf(..)),
            ) => query.answer(state),
            Query::LastChange | Query::KvIndexAt(_) | Query::Trust | Query::WebLogin(_) => {
                query.answer(state)
            }
            Query::KvGet { key } | Query::KvAt { key, .. } => {
                rights.require(Resource::Key.read(), &**key)?;
                query.answer(state)
            }
            Query::KvHistory { key } => {
                rights.require(Resource::Key.read(), &**key)?;

                let mut answer = query.answer(state);
                if rights.allows(Resource::Acl.read(), "")
                    && let Rows::Changes { changes, .. } = &mut *answer.rows
                {
                    let history = state.kv().history();
                    *changes = changes
                        .drain(..)
                        .map(|it| history.with_author(it))
                        .collect();
                }
                answer
            }
            // The index of a key list covers only visible keys, so hidden changes do not wake blocking queries.
            Query::KvList { prefix } => self
                .may_list(prefix)
                .map(|()| self.dated(kv::list(state.kv(), prefix, sees_key)))?,
            Query::KvKeys { prefix, separator } if rights.reads_tree(prefix) => self
                .may_list(prefix)
                .map(|()| self.dated(kv::all_keys(state.kv(), prefix, separator)))?,
            Query::KvKeys { prefix, separator } => self
                .may_list(prefix)
                .map(|()| self.dated(kv::keys(state.kv(), prefix, separator, sees_key)))?,
            Query::KvListAt { prefix, .. } => {
                self.may_list(prefix).map(|()| self.filtered(query))?
            }
            Query::KvChanges { prefix, .. } => {
                self.may_list(prefix).map(|()| self.changes(query))?
            }
            Query::CatalogNodes { .. }
            | Query::CatalogServices { .. }
            | Query::CatalogService { .. }
            | Query::CatalogNode { .. }
            | Query::HealthService { .. }
            | Query::HealthChecks { .. }
            | Query::HealthHistory { .. }
            | Query::HealthState { .. }
            | Query::HealthNode { .. }
            | Query::WholeNode { .. }
            | Query::AtAddress { .. }
            | Query::WholeCatalog
            | Query::NodeBelow { .. }
            | Query::Session { .. }
            | Query::Sessions
            | Query::SessionsOfNode { .. }
            | Query::PreparedQueries { id: None } => self.dated(self.filtered(query)),
            // Respelling a node's name may hide its coordinate, which does not change the table of coordinates.
            Query::Coordinates { .. } => {
                let mut answer = self.dated(self.filtered(query));
                answer.marks = answer.marks.at_least(state.nodes().index());
                answer
            }
            Query::Browse(browse) => self.page(browse)?,
            Query::ViewOf { view, .. } => self.answer(&view.query())?,
            Query::AutopilotConfiguration | Query::Usage => rights
                .require(Resource::Operator.read(), "")
                .map(|()| query.answer(state))?,
            Query::PreparedQueries { id: Some(_) } | Query::ExplainPrepared { .. } => {
                self.dated(self.definition(query)?)
            }
            Query::PreparedBelow { .. } => {
                // Any token may execute a prepared query, so DNS may learn that it exists. Its definition stays hidden.
                let mut answer = query.answer(state);
                if let Rows::PreparedQueries(found) = &mut *answer.rows {
                    found.fill(Arc::new(PreparedQuery::default()));
                }
                answer
            }
            Query::ExecutePrepared { name, execution } => self.executed(name, execution)?,
            Query::ExecuteForOther { .. } => Answer {
                filtered: false,
                ..self.filtered(query)
            },
            Query::Txn { reads } => answer_txn(reads, state, rights, TxnResultLimits::NONE)
                .expect("nothing exceeds no limit"),
            Query::Acl(
                AclQuery::Token(_)
                | AclQuery::Tokens
                | AclQuery::Policy(_)
                | AclQuery::Policies
                | AclQuery::Role(_)
                | AclQuery::Roles
                | AclQuery::Auth(_)
                | AclQuery::Grant(..),
            ) => rights
                .require(Resource::Acl.read(), "")
                .map(|()| self.dated(self.filtered(query)))?,
        })
    }

    fn page(&self, browse: &Browse) -> Result<Answer, Denial> {
        let may_list = browse
            .subject
            .key_prefix()
            .map_or(Ok(()), |prefix| self.may_list(&prefix));
        let page = match (may_list, &browse.subject) {
            // This list has no prefix that the reader could narrow.
            (Err(_), BrowseSubject::Locks(_)) => {
                browse.answer_with(self.state, self.rights, KEY_LIST)
            }
            (may_list, _) => may_list.map(|()| browse.answer(self.state, self.rights))?,
        };
        Ok(self.dated(page))
    }

    fn may_list(&self, prefix: &Key) -> Result<(), Denial> {
        if self.context.key_list_policy() {
            self.rights.require(KEY_LIST, &**prefix)
        } else {
            Ok(())
        }
    }

    fn filtered(&self, query: &Query) -> Answer {
        let mut answer = query.answer_among(self.state, &Visibility::of(self.rights));
        if_planted!("filter-before-hiding" => answer = query.answer(self.state));
        answer.filtered |= filter_rows(&mut answer.rows, self.rights)
            || !self.rights.reads_catalog() && self.hides_rows(query);
        DefinitionMask::new(self.state, self.rights).apply(&mut answer.rows);
        answer
    }

    /// Whether ACLs hid rows from the result. It must not depend on `filter=`, or hidden rows could be read by guessing
    /// expressions.
    fn hides_rows(&self, query: &Query) -> bool {
        let RestrictedRead { state, rights, .. } = *self;
        let has_hidden = |query: &Query| filter_rows(&mut query.answer(state).rows, rights);
        let skips_rows =
            |query: &Query| query.answer_among(state, &Visibility::of(rights)).filtered;
        match query {
            Query::CatalogServices { choice } if !choice.takes_all() => {
                let visible = Visibility::of(rights);
                state.nodes().names().any(|name| {
                    state.services().on(name).any(|service| {
                        state
                            .nodes()
                            .at(name)
                            .is_some_and(|node| !visible.has_instance(node, service))
                    })
                })
            }
            Query::CatalogNode { node, .. } => has_hidden(&Query::CatalogNode {
                node: node.clone(),
                choice: RowFilter::default(),
            }),
            Query::HealthHistory { .. } | Query::Coordinates { .. } => has_hidden(query),
            // Any client may have written the query, so its conditions could be guesses too.
            Query::ExecutePrepared { name, execution } => {
                let explained = Query::ExplainPrepared {
                    name: name.clone(),
                    segment: execution.segment.clone(),
                }
                .answer(state);
                let Rows::Explained(Ok(found)) = &*explained.rows else {
                    return false;
                };
                skips_rows(&Query::CatalogService {
                    service: found.spec.service.service.clone(),
                    choice: RowFilter::default(),
                })
            }
            _ => without_guesses(query).is_some_and(|all| skips_rows(&all)),
        }
    }

    /// Raises the result's index, since a list also changes when the token's permissions do.
    fn dated(&self, answer: Answer) -> Answer {
        Answer {
            marks: answer.marks.at_least(self.rights.changed_at()),
            ..answer
        }
    }

    fn changes(&self, query: &Query) -> Answer {
        let mut answer = self.filtered(query);
        // A full page is sent even if all of it is hidden: the client must get past it to see what follows.
        if let Rows::Changes {
            window,
            changes,
            through,
        } = &*answer.rows
            && *through == window.newest
        {
            answer.marks.changed = changes.last().map_or(0, |change| change.index);
        }
        answer
    }

    /// Reads a prepared query's definition. For an unnamed query, knowing its ID is enough.
    fn definition(&self, query: &Query) -> Result<Answer, Denial> {
        let mut answer = query.answer(self.state);
        let spec: Option<&mut QuerySpec> = match &mut *answer.rows {
            Rows::PreparedQueries(found) => {
                found.first_mut().map(|row| &mut Arc::make_mut(row).spec)
            }
            Rows::Explained(found) => found.as_mut().ok().map(|row| &mut row.spec),
            _ => None,
        };
        if let Some(spec) = spec.filter(|_| !self.rights.allows(Resource::Acl.write(), "")) {
            if spec.is_named() {
                self.rights.require(Resource::Query.read(), &spec.name)?;
            }
            spec.hide_token();
        }
        Ok(answer)
    }

    /// Executes a prepared query, with its own token if it has one. The limit counts visible instances.
    fn executed(&self, name: &str, execution: &Execution) -> Result<Answer, Denial> {
        let rights = stored_token(self.state, name).map_or_else(
            || Ok(self.rights.clone()),
            |secret| self.context.rights_of(self.state, &secret),
        )?;
        if let Some(key) = prepared::lock_of(self.state, name, &execution.segment) {
            rights.require(Resource::Key.read(), &key)?;
        }

        Ok(RestrictedRead {
            rights: &rights,
            ..*self
        }
        .filtered(&Query::ExecutePrepared {
            name: name.to_owned(),
            execution: execution.clone(),
        }))
    }
}

/// The same query without `filter=`, tags and node meta; `None` if it has none of them.
fn without_guesses(query: &Query) -> Option<Query> {
    let mut wider = query.clone();
    let (Query::CatalogNodes { choice }
    | Query::CatalogService { choice, .. }
    | Query::HealthService { choice, .. }
    | Query::HealthChecks { choice, .. }
    | Query::HealthState { choice, .. }
    | Query::HealthNode { choice, .. }) = &mut wider
    else {
        return None;
    };
    let asked = std::mem::replace(
        choice,
        RowFilter {
            health: choice.health,
            ..RowFilter::default()
        },
    );
    (!asked.filter.is_empty() || !asked.tags.is_empty() || !asked.node_meta.is_empty())
        .then_some(wider)
}
