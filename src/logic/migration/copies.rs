//! Parses the rows of which Muster keeps copies. A row that cannot be read is *set aside*, and holds up no other.

use super::reads::AclParser;
use crate::consul::acl::{denying_policy, denying_role, read_policy, read_role, read_token};
use crate::consul::record::ConsulRow;
use crate::consul::sessions::read_query;
use muster_model::quote;
use muster_state::acl::{AclRow, AclRowId, AuthRow};
use muster_state::queries::QuerySpec;
use serde_json::Value;
use std::collections::BTreeMap;

/// The copies of some ACL rows.
#[derive(Debug, Default)]
pub struct AclCopies {
    /// Each comes after those that it links. For a policy or role that is set aside, one that denies everything.
    pub rows: Vec<AclRow>,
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
    pub set_aside: Vec<String>,
}

impl QueryCopies {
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
                Err(why) => copies
                    .set_aside
                    .push(format!("prepared query {}: {why}", quote(row.text("ID")?))),
            }
        }
        Ok(copies)
    }
}
