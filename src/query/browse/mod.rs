//! The lists of the web UI. A server searches, counts, sorts and pages them, so that only one page leaves it.

mod catalog;
mod keys;
mod search;
#[cfg(test)]
mod tests;

use super::{Answer, LONG_FROM, Rows};
use crate::maintenance::{CATALOG_MAINTENANCE, is_maintenance};
use muster_acl::{Permission, Resource, Rights};
use muster_model::simulation::visited_with;
use muster_model::{Index, Key, SessionId, Table, Timestamp, Topic};
use muster_state::State;
use muster_state::checks::{Check, StatusChange};
use muster_state::nodes::{Node, fold};
use muster_state::services::Service;
use muster_state::sessions::Session;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most rows of a page.
pub const MAX_PAGE_ROWS: u32 = 2_000;

/// A request for one page of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Browse {
    /// The list.
    pub subject: BrowseSubject,
    /// Words that a row must all contain, ignoring case. In the catalog, `name:`, `tag:`, `node:` or `status:` ties a
    /// word to one field.
    pub search: String,
    /// For each [`HealthGrade`], whether its catalog rows are listed.
    pub grades: [bool; 4],
    /// Whether catalog rows are sorted by name alone, and not worst first.
    pub by_name: bool,
    /// The rows before the page.
    pub skip: u32,
    /// The rows of the page, up to [`MAX_PAGE_ROWS`].
    pub limit: u32,
}

/// The lists that can be browsed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrowseSubject {
    /// All services.
    Services,
    /// All nodes.
    Nodes,
    /// The instances of this service.
    InstancesOf(String),
    /// The instances on this node.
    InstancesOn(String),
    /// The checks of this node, and of its instance with this ID, if any. The page also has that node or instance.
    Checks(String, Option<String>),
    /// Checks by their last change of status, newest first.
    CheckChanges,
    /// The keys and folders in this folder. A search covers all keys below it.
    Keys(Key),
    /// Keys by their last change, newest first.
    KeyChanges,
    /// The locked keys, of one session or of all.
    Locks(Option<SessionId>),
    /// The service whose name is most like this one.
    ServiceLike(String),
    /// The node whose name is most like this one.
    NodeLike(String),
    /// The deletions below this prefix that can be undone, newest first. A row has what its keys begin with.
    Deletions(Key),
}

/// The health of a check or of what it belongs to, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HealthGrade {
    /// Hidden from discovery by a failure.
    Critical,
    /// Neither passing nor critical.
    Warning,
    /// Hidden from discovery on purpose.
    Maintenance,
    /// Healthy, or without checks.
    Passing,
}

/// A count for each [`HealthGrade`].
pub type GradeCounts = [u32; 4];

/// One page of a list. It is built from the rows that the reader may see, and so are its counts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BrowsedPage {
    /// The rows on all pages.
    pub total: u32,
    /// The rows that match the search, whichever grade was asked for.
    pub grades: GradeCounts,
    /// How many of those are services without a passing instance.
    pub unserved: u32,
    /// The most similar name, if that was asked for.
    pub nearest: Option<String>,
    /// Services.
    pub services: Vec<ListedService>,
    /// Nodes or instances.
    pub members: Vec<ListedEntity>,
    /// Checks.
    pub checks: Vec<ListedCheck>,
    /// Keys and folders.
    pub keys: Vec<ListedKey>,
}

/// A service in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ListedService {
    /// Its name.
    pub name: Arc<str>,
    /// The first of its instances' tags.
    pub tags: Vec<Arc<str>>,
    /// Its instances.
    pub grades: GradeCounts,
    /// The check that decides about its worst instance, unless that is passing.
    pub cause: Option<ListedCheck>,
}

/// A node or an instance in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ListedEntity {
    /// The node.
    pub node: Arc<Node>,
    /// The instance; `None` for the node itself.
    pub service: Option<Arc<Service>>,
    /// The check that decides its health, unless that is passing.
    pub cause: Option<ListedCheck>,
}

/// A check in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ListedCheck {
    /// The check as it is now.
    pub check: Arc<Check>,
    /// Its last changes, newest first.
    pub changes: Vec<StatusChange>,
}

/// A key or a folder in a list.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ListedKey {
    /// The key, or the folder's prefix.
    pub key: Key,
    /// The keys below a folder; 0 for a key.
    pub keys: u32,
    /// The size of the values; `None` for a deleted key.
    pub bytes: Option<u64>,
    /// The index of the last write.
    pub index: Index,
    /// Its time, in a list of changes.
    pub at: Option<Timestamp>,
    /// The session that holds the key's lock.
    pub session: Option<SessionId>,
    /// That session, in a list of locks and if the reader may see it.
    pub holder: Option<Arc<Session>>,
}

impl HealthGrade {
    /// All grades, worst first.
    pub const ALL: [HealthGrade; 4] = [
        HealthGrade::Critical,
        HealthGrade::Warning,
        HealthGrade::Maintenance,
        HealthGrade::Passing,
    ];

    /// Its name in lower case.
    pub const fn as_str(self) -> &'static str {
        ["critical", "warning", "maintenance", "passing"][self as usize]
    }

    /// The grade of a check.
    pub fn of(check: &Check) -> HealthGrade {
        match check.status() {
            status if status.is_passing() => HealthGrade::Passing,
            status if !status.is_critical() => HealthGrade::Warning,
            _ if is_maintenance(check.id()) || check.id().starts_with(CATALOG_MAINTENANCE) => {
                HealthGrade::Maintenance
            }
            _ => HealthGrade::Critical,
        }
    }

    /// The worst grade that occurs.
    pub fn worst(counts: GradeCounts) -> HealthGrade {
        HealthGrade::ALL
            .into_iter()
            .find(|grade| counts[*grade as usize] > 0)
            .unwrap_or(HealthGrade::Passing)
    }
}

impl ListedEntity {
    /// Its health.
    pub fn grade(&self) -> HealthGrade {
        self.cause
            .as_ref()
            .map_or(HealthGrade::Passing, |cause| HealthGrade::of(&cause.check))
    }
}

impl BrowseSubject {
    /// The prefix of the keys that it lists; `None` for the catalog.
    pub fn key_prefix(&self) -> Option<Key> {
        match self {
            BrowseSubject::Keys(prefix) | BrowseSubject::Deletions(prefix) => Some(prefix.clone()),
            BrowseSubject::KeyChanges | BrowseSubject::Locks(_) => Some(Key::default()),
            _ => None,
        }
    }

    pub(crate) fn is_of_deletions(&self) -> bool {
        matches!(self, BrowseSubject::Deletions(_))
    }
}

impl Browse {
    /// The first `limit` rows of a list.
    pub fn first(limit: u32, subject: BrowseSubject) -> Browse {
        Browse {
            subject,
            search: String::new(),
            grades: [true; 4],
            by_name: false,
            skip: 0,
            limit,
        }
    }

    pub(crate) fn answer(&self, state: &State, rights: &Rights) -> Answer {
        self.answer_with(state, rights, Resource::Key.read())
    }

    /// Lists only the keys on which `rights` have `needed`.
    pub(crate) fn answer_with(&self, state: &State, rights: &Rights, needed: Permission) -> Answer {
        visited_with(|| self.rows_to_visit(state));

        let (marks, page) = match self.subject.key_prefix() {
            Some(prefix) => keys::page(self, &prefix, state, rights, needed),
            None => catalog::page(self, state, rights),
        };
        Answer::new(marks, Rows::Page(Box::new(page)))
    }

    pub(super) fn topics(&self) -> Vec<Topic> {
        match (&self.subject, self.subject.key_prefix()) {
            (BrowseSubject::Locks(_), Some(prefix)) => {
                vec![Topic::KeyPrefix(prefix), Topic::Table(Table::Sessions)]
            }
            (_, Some(prefix)) => vec![Topic::KeyPrefix(prefix)],
            (BrowseSubject::InstancesOf(service), _) => vec![Topic::ServiceHealth(fold(service))],
            (BrowseSubject::InstancesOn(node) | BrowseSubject::Checks(node, _), _) => {
                vec![Topic::Node(fold(node)), Topic::NodeChecks(fold(node))]
            }
            _ => [Table::Nodes, Table::Services, Table::Checks]
                .map(Topic::Table)
                .into(),
        }
    }

    /// An upper bound, or at least [`LONG_FROM`].
    pub(super) fn rows_to_visit(&self, state: &State) -> usize {
        match self.subject.key_prefix() {
            Some(_) if self.subject.is_of_deletions() => LONG_FROM,
            Some(prefix) => state.kv().below(&prefix).take(LONG_FROM).count(),
            None => state.nodes().len() + state.services().len() + state.checks().len(),
        }
    }

    /// The positions of the page's rows in the list.
    fn window(&self) -> std::ops::Range<usize> {
        self.skip as usize..self.skip.saturating_add(self.limit.min(MAX_PAGE_ROWS)) as usize
    }
}
