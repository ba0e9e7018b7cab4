//! The model of prepared queries.

use super::{StateModel, Versioned, store};
use muster_model::{FormatLevel, Index, Key, NodeName};
use muster_state::QueryCommand;
use muster_state::queries::QuerySpec;
use std::sync::Arc;

impl StateModel {
    pub(super) fn change_query(&mut self, index: Index, command: &QueryCommand) {
        let queries = Arc::make_mut(&mut self.queries);
        match command {
            QueryCommand::Create { id, query } | QueryCommand::Update { id, query } => {
                store(queries, id.clone(), query.clone(), index)
            }
            QueryCommand::Delete { id } => drop(queries.remove(id)),
        }
    }

    pub(super) fn rejects_query(&self, command: &QueryCommand) -> bool {
        let (id, query) = match command {
            QueryCommand::Update { id, .. } | QueryCommand::Delete { id }
                if !self.queries.contains_key(id) =>
            {
                return true;
            }
            QueryCommand::Create { id, query } | QueryCommand::Update { id, query } => (id, query),
            QueryCommand::Delete { .. } => return false,
        };
        let has_session = query.session.is_empty()
            || self
                .sessions
                .keys()
                .any(|session| session.to_string() == query.session);
        // Templates and plain queries have separate names.
        let clashes = |other: &QuerySpec| {
            is_template(other) == is_template(query) && other.name.eq_ignore_ascii_case(&query.name)
        };
        let is_named = is_template(query) || !query.name.is_empty();
        let is_too_new = query.lock().is_some() && self.format() < FormatLevel::ROLES_AND_ZONES;

        !has_session
            || is_too_new
            || is_named
                && self
                    .queries
                    .iter()
                    .any(|(other, row)| other != id && clashes(&row.spec))
    }

    /// The node of the session that holds the lock on `key`.
    pub(crate) fn holder_node(&self, key: &str) -> Option<&NodeName> {
        let session = self.row(&Key::from(key))?.holder?;
        Some(&self.sessions.get(&session)?.spec.node)
    }

    /// The prepared query with this ID or name, or else the template with the longest matching prefix.
    pub fn find_query(&self, text: &str) -> Option<(&String, &Versioned<QuerySpec>)> {
        let text = text.to_lowercase();
        let named = || {
            self.queries
                .iter()
                .find(|(_, row)| !is_template(&row.spec) && row.spec.name.to_lowercase() == text)
        };
        let templates = self.queries.iter().filter(|(_, row)| {
            is_template(&row.spec) && text.starts_with(&row.spec.name.to_lowercase())
        });
        self.queries
            .get_key_value(&text)
            .or_else(named)
            .or_else(|| templates.max_by_key(|(_, row)| row.spec.name.len()))
    }
}

fn is_template(query: &QuerySpec) -> bool {
    !query.template.kind.is_empty()
}
