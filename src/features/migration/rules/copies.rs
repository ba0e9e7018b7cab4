//! Parses the rows of which Muster keeps copies. A row that cannot be read is skipped, and holds up no other.

use super::reads::AclParser;
use muster_consul::acl::{denying_policy, denying_role, read_policy, read_role, read_token};
use muster_consul::record::ConsulRow;
use muster_consul::sessions::read_query;
use muster_model::quote;
use muster_state::acl::{AclRow, AclRowId, AuthRow};
use muster_state::queries::QuerySpec;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

/// Further skipped objects are only counted in a list.
const MAX_LISTED: usize = 100;

/// An object that one cluster cannot take from the other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SkippedObject {
    /// What contains the object, outermost first.
    place: Vec<String>,
    /// The import of a snapshot has the same parsers, and so gives the same reason.
    pub reason: String,
}

impl SkippedObject {
    /// An object that is skipped for `reason`, with no place yet.
    pub fn new(reason: impl Into<String>) -> SkippedObject {
        SkippedObject {
            place: Vec::new(),
            reason: reason.into(),
        }
    }

    /// Names what contains the object, in front of the places that it has.
    #[must_use]
    pub fn within(mut self, place: impl Into<String>) -> SkippedObject {
        self.place.insert(0, place.into());
        self
    }

    /// The lines for an operator.
    pub fn listed(all: &[SkippedObject]) -> Vec<String> {
        let mut lines = Vec::from_iter(all.iter().take(MAX_LISTED).map(ToString::to_string));
        if all.len() > MAX_LISTED {
            let more = all.len() - MAX_LISTED;
            lines.push(format!("{more} more objects, which the leader has logged"));
        }
        lines
    }
}

impl From<String> for SkippedObject {
    fn from(reason: String) -> SkippedObject {
        SkippedObject::new(reason)
    }
}

impl Display for SkippedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for place in &self.place {
            write!(f, "{place}: ")?;
        }
        f.write_str(&self.reason)
    }
}

/// The copies of some ACL rows.
#[derive(Debug, Default)]
pub struct AclCopies {
    /// Each comes after those that it links. For a policy or role that is set aside, one that denies everything.
    pub rows: Vec<AclRow>,
    /// The rows that could not be read, each with the reason.
    pub set_aside: BTreeMap<AclRowId, String>,
}

impl AclCopies {
    /// Fails only for a policy or role that has not even an ID and a name.
    pub fn parse(changed: &[(AclRowId, Value)]) -> Result<AclCopies, String> {
        let mut copies = AclCopies::default();

        for (id, json) in changed {
            let (read, stand_in): (AclParser, AclParser) = match id {
                AclRowId::Token(_) => (read_token, |_| Ok(Vec::new())),
                AclRowId::Policy(_) => (read_policy, denying_policy),
                AclRowId::Role(_) => (read_role, denying_role),
            };
            let parsed = read(ConsulRow(json)).or_else(|why| {
                copies.set_aside.insert(*id, why);
                stand_in(ConsulRow(json))
            })?;

            copies
                .rows
                .extend(parsed.into_iter().rev().filter_map(|row| match row {
                    AuthRow::Acl(row, _) => Some(row),
                    AuthRow::Method(_) | AuthRow::Rule(..) => None,
                }));
        }
        Ok(copies)
    }
}

/// The copies of all prepared queries.
#[derive(Debug, Default)]
pub struct QueryCopies {
    /// By ID, and without sessions: those are in Consul, which deletes a query with its session.
    pub specs: BTreeMap<String, QuerySpec>,
    /// The queries that could not be read.
    pub set_aside: Vec<SkippedObject>,
}

impl QueryCopies {
    /// Reads Consul's list of prepared queries, and sets the unreadable ones aside. A malformed list is an error.
    pub fn parse(list: &Value) -> Result<QueryCopies, String> {
        let mut copies = QueryCopies::default();

        for row in list
            .as_array()
            .ok_or("Consul's prepared queries are not a list")?
        {
            let row = ConsulRow(row);
            match read_query(row) {
                Ok(Some(query)) => {
                    let spec = QuerySpec {
                        session: String::new(),
                        ..query.spec
                    };
                    copies.specs.insert(query.id, spec);
                }
                Ok(None) => {}
                Err(why) => {
                    let place = format!("prepared query {}", quote(row.text("ID")?));
                    copies.set_aside.push(SkippedObject::new(why).within(place));
                }
            }
        }
        Ok(copies)
    }
}
