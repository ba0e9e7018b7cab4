//! The prepared queries' part of a snapshot.

use super::{PreparedQuery, Queries, template};
use crate::State;
use crate::snapshot::batches;
use muster_model::{FormatLevel, Index};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A batch of rows ordered by ID, or the table's index.
#[derive(Serialize, Deserialize)]
pub(crate) enum QuerySection {
    Rows(Vec<Arc<PreparedQuery>>),
    /// Index of the last change.
    Mark(Index),
}

impl QuerySection {
    /// The format level that its readers need.
    pub(crate) fn needs(&self) -> FormatLevel {
        match self {
            QuerySection::Rows(rows) => rows
                .iter()
                .map(|row| row.spec.needs())
                .fold(FormatLevel::FIRST, FormatLevel::max),
            QuerySection::Mark(_) => FormatLevel::FIRST,
        }
    }

    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        match self {
            QuerySection::Rows(rows) => rows.len(),
            QuerySection::Mark(_) => 0,
        }
    }
}

/// The table in sections; none if it was never used.
pub(crate) fn sections(queries: &Queries) -> impl Iterator<Item = QuerySection> + '_ {
    let rows = batches(queries.rows.values().cloned(), |row| bytes_of(row)).map(QuerySection::Rows);
    rows.chain((queries.index > 0).then_some(QuerySection::Mark(queries.index)))
}

/// Loads a section. Returns whether its rows are in order and free of conflicts.
pub(crate) fn add(queries: &mut Queries, section: QuerySection) -> bool {
    match section {
        QuerySection::Rows(rows) => rows.into_iter().all(|row| {
            let ascends = queries
                .rows
                .get_max()
                .is_none_or(|(last, _)| *last < row.id);
            let Ok(regexp) = template::check(&row.spec) else {
                return false;
            };
            if !ascends || queries.conflict(&row.id, &row.spec).is_some() {
                return false;
            }
            queries.put(PreparedQuery {
                regexp,
                ..Arc::unwrap_or_clone(row)
            });
            true
        }),
        QuerySection::Mark(index) => {
            queries.index = index;
            true
        }
    }
}

/// Whether every bound session exists.
pub(crate) fn is_whole(state: &State) -> bool {
    state
        .queries
        .bound
        .iter()
        .all(|(session, _)| super::is_session(state, session))
}

/// Estimated encoding overhead of a string.
const TEXT: usize = 8;

fn bytes_of(row: &PreparedQuery) -> usize {
    let spec = &row.spec;
    let service = &spec.service;
    let texts = [
        &row.id,
        &spec.name,
        &spec.session,
        &spec.token,
        &spec.template.regexp,
        &service.service,
        &service.near,
        &spec.dns_ttl,
    ];
    let lists = service
        .datacenters
        .iter()
        .chain(&service.ignore_check_ids)
        .chain(&service.tags);
    let pairs = service
        .node_meta
        .iter()
        .chain(&service.service_meta)
        .map(|(key, value)| key.len() + value.len() + TEXT);
    texts.iter().map(|text| text.len()).sum::<usize>()
        + spec.lock().map_or(0, str::len)
        + lists.map(|text| text.len() + TEXT).sum::<usize>()
        + pairs.sum::<usize>()
}
