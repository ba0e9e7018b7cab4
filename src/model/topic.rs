//! Topics: what a blocking query waits on and what a write touches. Shared by `state` and `watch`.

use super::{AclId, Key};
use std::sync::Arc;

/// One thing to wait for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// One KV key, whether or not it exists.
    Key(Key),
    /// Every key with this prefix.
    KeyPrefix(Key),
    /// A node's row and its instances, by its name in lower case (the state compares names without case).
    Node(Arc<str>),
    /// The checks of a node and of its instances, by its name in lower case.
    NodeChecks(Arc<str>),
    /// The instances of a service, by its name in lower case, and their nodes' rows, whether or not they exist.
    Service(Arc<str>),
    /// Like `Service`, plus the checks of those instances and nodes.
    ServiceHealth(Arc<str>),
    /// Anything in a table.
    Table(Table),
    /// The ACL token with this accessor.
    Token(AclId),
    /// The ACL policy or role with this ID.
    PolicyOrRole(AclId),
}

impl Topic {
    /// The topics that signal a change in a token's permissions.
    pub const fn of_rights(accessor: AclId) -> [Topic; 3] {
        [
            Topic::Token(accessor),
            Topic::Table(Table::AclPolicies),
            Topic::Table(Table::AclRoles),
        ]
    }
}

/// The replicated tables that can be waited for as a whole; for the KV store that is the empty [`Topic::KeyPrefix`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// Nodes of the catalog.
    Nodes,
    /// Instances of services.
    Services,
    /// The names of services with the tags their instances have.
    ServiceNames,
    /// Health checks.
    Checks,
    /// Autopilot's configuration.
    Autopilot,
    /// The built-in CA's roots and revocations.
    Trust,
    /// Sessions.
    Sessions,
    /// Pending expirations. Only the leader waits on these.
    Timers,
    /// Network coordinates.
    Coordinates,
    /// Prepared queries.
    Queries,
    /// ACL tokens.
    AclTokens,
    /// ACL policies.
    AclPolicies,
    /// ACL roles.
    AclRoles,
    /// Auth methods and binding rules.
    AclAuth,
    /// The phase of a live migration.
    Migration,
}

/// What commands changed, in the order they changed it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Touched {
    topics: Vec<Topic>,
    everything: bool,
}

impl Touched {
    /// Marks everything as changed, which wakes all waiters.
    pub fn add_everything(&mut self) {
        self.everything = true;
    }

    /// Whether everything was touched, whatever the topics say.
    pub fn is_everything(&self) -> bool {
        self.everything
    }

    /// Adds a topic unless the last one added is the same.
    pub fn add(&mut self, topic: Topic) {
        if self.topics.last() != Some(&topic) {
            self.topics.push(topic);
        }
    }

    /// Adds what a later command touched.
    pub fn merge(&mut self, later: Touched) {
        self.everything |= later.everything;
        if self.topics.is_empty() {
            self.topics = later.topics;
        } else {
            self.topics.extend(later.topics);
        }
    }

    /// What was touched, in order. The same topic may come twice after a [`merge`](Touched::merge).
    pub fn topics(&self) -> &[Topic] {
        &self.topics
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && !self.everything
    }
}
