//! Encodes plain rows as an archive's state.

use super::catalog::CatalogSection;
use super::sessions::{self, SessionSection};
use super::{QuerySection, SnapshotOrigin, SnapshotSection, batches, framed};
use crate::acl::AclTables;
use crate::nodes::{Node, fold};
use crate::{CatalogRows, State, StateRows};
use muster_model::Index;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rows must be sorted. All but the keys are loaded first, as a server would load them, so that a restore cannot
/// fail halfway.
pub(crate) fn encode_rows(rows: StateRows, acl: AclTables) -> Result<Vec<Vec<u8>>, String> {
    let StateRows {
        index,
        entries,
        catalog,
        coordinates,
        sessions,
        queries,
        autopilot,
        ..
    } = rows;
    let mut state = State {
        acl: Arc::new(acl),
        ..State::default()
    };
    let others = [
        (
            "sessions",
            SnapshotSection::Sessions(SessionSection::Sessions(sessions)),
        ),
        (
            "sessions",
            SnapshotSection::Sessions(SessionSection::Mark(index)),
        ),
        (
            "prepared queries",
            SnapshotSection::Queries(QuerySection::Rows(queries)),
        ),
        (
            "prepared queries",
            SnapshotSection::Queries(QuerySection::Mark(index)),
        ),
        ("coordinates", SnapshotSection::Coordinates(coordinates)),
        ("coordinates", SnapshotSection::CoordinateMark(index)),
        (
            "keys",
            SnapshotSection::Marks {
                kv: index,
                kv_reaped: index,
            },
        ),
    ];
    let catalog = catalog_sections(catalog, index).map(|section| {
        (
            "nodes, services or checks",
            SnapshotSection::Catalog(section),
        )
    });
    for (what, section) in catalog.into_iter().chain(others) {
        state.add(section, SnapshotOrigin::Archive).map_err(|_| {
            format!("two {what} have the same ID or name, or one belongs to a missing object")
        })?;
    }
    state.autopilot.row = autopilot;
    entries
        .iter()
        .for_each(|entry| sessions::bind(&mut state, entry));
    if !state.is_whole() {
        return Err(
            "a lock, prepared query or binding rule belongs to a missing object".to_owned(),
        );
    }
    let entries = batches(entries.into_iter(), |entry| {
        entry.key.len() + entry.value.len()
    })
    .map(SnapshotSection::Entries);
    Ok(framed(
        muster_model::FormatLevel::FIRST,
        entries.chain(state.tables()),
    )
    .collect())
}

fn catalog_sections(catalog: CatalogRows, index: Index) -> [CatalogSection; 5] {
    let (mut nodes, mut services, mut checks, mut names) =
        (Vec::new(), Vec::new(), Vec::new(), BTreeMap::new());
    for rows in catalog.into_values() {
        let (spec, [create_index, modify_index]) = rows.node;
        names.extend(
            rows.services
                .values()
                .map(|(service, _)| (fold(&service.name), [index; 3])),
        );
        services.extend(
            rows.services
                .into_values()
                .map(|(row, [created, modified])| (spec.name.clone(), row, created, modified)),
        );
        checks.extend(
            rows.checks
                .into_values()
                .map(|(row, [created, modified])| (spec.name.clone(), row, created, modified)),
        );
        nodes.push((
            Arc::new(Node {
                spec,
                create_index,
                modify_index,
            }),
            index,
            index,
        ));
    }
    [
        CatalogSection::Nodes(nodes),
        CatalogSection::Services(services),
        CatalogSection::Names(names.into_iter().collect()),
        CatalogSection::Checks(checks),
        CatalogSection::Marks {
            nodes: index,
            services: index,
            listed: index,
            checks: index,
            gone_nodes: (0, 0),
            gone_names: (0, 0),
        },
    ]
}
