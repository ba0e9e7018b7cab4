//! Prepared queries: stored service lookups that are executed by name, and templates that match names by prefix.

pub(super) mod section;
mod spec;
mod template;

pub use spec::{NAME_PREFIX_MATCH, QuerySpec, ServiceQuery, TemplateSpec};
pub use template::{TemplateError, TemplateInput, check as check_template};

use super::{Reply, State};
use imbl::{OrdMap, OrdSet};
use muster_model::{Index, SessionId, Table, Topic, Touched};
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A change to the prepared queries. Returns [`Reply::Done`] unless rejected.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum QueryCommand {
    /// Creates a query.
    Create {
        /// A newly generated lowercase UUID.
        id: String,
        /// The definition.
        query: QuerySpec,
    },
    /// Replaces a query.
    Update {
        /// The id of the query to replace.
        id: String,
        /// The new definition.
        query: QuerySpec,
    },
    /// Deletes a query.
    Delete {
        /// The id of the query to delete.
        id: String,
    },
}

/// A stored prepared query.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PreparedQuery {
    /// A lowercase UUID.
    pub id: String,
    /// The definition.
    pub spec: QuerySpec,
    /// Index at which the query was created.
    pub create_index: Index,
    /// Index of the last modification.
    pub modify_index: Index,
    /// A template's compiled regular expression.
    #[serde(skip)]
    regexp: Option<Regex>,
}

/// Ignores the compiled expression, which is derived from the definition.
impl PartialEq for PreparedQuery {
    fn eq(&self, other: &PreparedQuery) -> bool {
        (&self.id, &self.spec, self.create_index, self.modify_index)
            == (
                &other.id,
                &other.spec,
                other.create_index,
                other.modify_index,
            )
    }
}

impl PreparedQuery {
    /// A row from another cluster. Its template is compiled when a table loads it.
    pub fn imported(
        id: String,
        spec: QuerySpec,
        [create_index, modify_index]: [Index; 2],
    ) -> PreparedQuery {
        PreparedQuery {
            id,
            spec,
            create_index,
            modify_index,
            regexp: None,
        }
    }

    /// Renders a template for the requested name. A plain query is returned unchanged.
    ///
    /// # Errors
    /// If a field stored by an older release is not a valid template.
    pub fn resolve(&self, asked: &TemplateInput<'_>) -> Result<QuerySpec, TemplateError> {
        match self.spec.is_template() {
            true => template::render(&self.spec, self.regexp.as_ref(), asked),
            false => Ok(self.spec.clone()),
        }
    }
}

/// The table of prepared queries.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Queries {
    rows: OrdMap<String, Arc<PreparedQuery>>,
    /// IDs of plain queries, by case-folded name.
    names: OrdMap<String, String>,
    /// IDs of templates, by case-folded prefix.
    prefixes: OrdMap<String, String>,
    /// Pairs of session ID and the ID of a query bound to it.
    bound: OrdSet<(String, String)>,
    index: Index,
}

/// The result of looking up a name or ID.
#[derive(Debug, Clone, PartialEq)]
pub enum Resolved<'a> {
    /// The matching query or template.
    Query(&'a Arc<PreparedQuery>),
    /// The ID of a template, which cannot be rendered without a name.
    TemplateById,
    /// No match.
    Nothing,
}

impl Queries {
    /// All queries, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.rows.values()
    }

    /// The query with this ID.
    pub fn get(&self, id: &str) -> Option<&Arc<PreparedQuery>> {
        self.rows.get(id)
    }

    /// Any query whose name ends with a dot and `end`, ignoring case.
    pub fn below(&self, end: &str) -> Option<&Arc<PreparedQuery>> {
        let end = format!(".{}", end.to_lowercase());
        self.names
            .iter()
            .find(|(name, _)| name.ends_with(&end))
            .and_then(|(_, id)| self.rows.get(id))
    }

    /// Index of the last change.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Looks up `text` by ID, then by name, then by the longest template prefix.
    pub fn resolve(&self, text: &str) -> Resolved<'_> {
        let folded = text.to_lowercase();
        if let Some(query) = self.rows.get(&folded) {
            return if query.spec.is_template() {
                Resolved::TemplateById
            } else {
                Resolved::Query(query)
            };
        }
        let by_prefix = || {
            let ends = folded
                .char_indices()
                .map(|(at, letter)| at + letter.len_utf8())
                .rev()
                .chain([0]);
            ends.filter_map(|end| self.prefixes.get(&folded[..end]))
                .next()
        };
        let id = self.names.get(&folded).or_else(by_prefix);
        id.and_then(|id| self.rows.get(id))
            .map_or(Resolved::Nothing, Resolved::Query)
    }

    /// The error message, if the query's name is taken.
    fn conflict(&self, id: &str, spec: &QuerySpec) -> Option<String> {
        let (name, folded) = (&spec.name, spec.name.to_lowercase());
        let taken_by_other =
            |of: &OrdMap<String, String>| of.get(&folded).is_some_and(|holder| holder != id);
        if spec.is_template() {
            return taken_by_other(&self.prefixes)
                .then(|| format!("name '{name}' aliases an existing query template name"));
        }
        if name.is_empty() {
            return None;
        }
        if self.rows.contains_key(&folded) {
            return Some(format!("name '{name}' aliases an existing query ID"));
        }
        taken_by_other(&self.names).then(|| format!("name '{name}' aliases an existing query name"))
    }

    fn put(&mut self, row: PreparedQuery) {
        self.take_out(&row.id);
        let folded = row.spec.name.to_lowercase();
        if row.spec.is_template() {
            self.prefixes.insert(folded, row.id.clone());
        } else if !folded.is_empty() {
            self.names.insert(folded, row.id.clone());
        }
        if !row.spec.session.is_empty() {
            self.bound
                .insert((row.spec.session.to_lowercase(), row.id.clone()));
        }
        self.rows.insert(row.id.clone(), Arc::new(row));
    }

    fn take_out(&mut self, id: &str) -> Option<Arc<PreparedQuery>> {
        let row = self.rows.remove(id)?;
        let folded = row.spec.name.to_lowercase();
        match row.spec.is_template() {
            true => self.prefixes.remove(&folded),
            false => self.names.remove(&folded),
        };
        self.bound
            .remove(&(row.spec.session.to_lowercase(), row.id.clone()));
        Some(row)
    }

    fn changed(&mut self, index: Index, touched: &mut Touched) {
        self.index = index;
        touched.add(Topic::Table(Table::Queries));
    }

    /// Deletes the queries bound to an invalidated session.
    pub(super) fn unbind(&mut self, index: Index, session: SessionId, touched: &mut Touched) {
        let session = session.to_string();
        let ids: Vec<String> = self
            .bound
            .range((session.clone(), String::new())..)
            .take_while(|(to, _)| *to == session)
            .map(|(_, id)| id.clone())
            .collect();
        for id in &ids {
            self.take_out(id);
        }
        if !ids.is_empty() {
            self.changed(index, touched);
        }
    }
}

pub(super) fn apply(
    state: &mut State,
    index: Index,
    command: &QueryCommand,
    touched: &mut Touched,
) -> Reply {
    let outcome = match command {
        QueryCommand::Create { id, query } => keep(state, index, id, query),
        QueryCommand::Update { id, query } => match state.queries.get(id) {
            Some(_) => keep(state, index, id, query),
            None => Err(missing(id)),
        },
        QueryCommand::Delete { id } => state
            .queries
            .take_out(id)
            .map(drop)
            .ok_or_else(|| missing(id)),
    };
    match outcome {
        Ok(()) => {
            state.queries.changed(index, touched);
            Reply::Done
        }
        Err(why) => Reply::Refused(why),
    }
}

fn missing(id: &str) -> String {
    format!("Cannot modify non-existent prepared query: '{id}'")
}

fn keep(state: &mut State, index: Index, id: &str, query: &QuerySpec) -> Result<(), String> {
    let refused = |why: String| format!("raft apply failed: {why}");
    if !query.session.is_empty() && !is_session(state, &query.session) {
        return Err(refused(format!("invalid session {:?}", query.session)));
    }
    let regexp =
        template::check(query).map_err(|e| refused(format!("failed compiling template: {e}")))?;
    if let Some(conflict) = state.queries.conflict(id, query) {
        return Err(refused(conflict));
    }
    let create_index = state.queries.get(id).map_or(index, |row| row.create_index);
    state.queries.put(PreparedQuery {
        id: id.to_owned(),
        spec: query.clone(),
        create_index,
        modify_index: index,
        regexp,
    });
    Ok(())
}

/// Whether there is a session with this id.
fn is_session(state: &State, id: &str) -> bool {
    SessionId::parse(id).is_ok_and(|id| state.sessions.get(id).is_some())
}

#[cfg(test)]
mod tests;
