//! Watches on the replicated state: the query of each, and the document that its handler receives.

use muster_api::catalog::{EmptyList, write_node};
use muster_api::document::Document;
use muster_api::health::{write_check, write_instance};
use muster_api::json::{Layout, to_vec};
use muster_api::kv::EntryShape;
use muster_api::watch;
use muster_config::{Config, WatchConfig, WatchTarget};
use muster_model::{Datacenter, Key};
use muster_query::{HealthFilter, Query, RowFilter, RowShape, Rows};

/// The watch's query; `None` for gossip events and queries, which are not in the state.
pub fn query(target: &WatchTarget) -> Option<Query> {
    let choice = RowFilter::default;
    Some(match target {
        WatchTarget::Key(key) => Query::KvGet {
            key: Key::from(key.as_str()),
        },
        WatchTarget::KeyPrefix(prefix) => Query::KvList {
            prefix: Key::from(prefix.as_str()),
        },
        WatchTarget::Services => Query::CatalogServices { choice: choice() },
        WatchTarget::Nodes => Query::CatalogNodes { choice: choice() },
        WatchTarget::Service {
            name,
            tags,
            passing,
        } => {
            let health = if *passing {
                HealthFilter::Passing
            } else {
                HealthFilter::Any
            };
            Query::HealthService {
                service: name.clone(),
                choice: RowFilter {
                    tags: tags.clone(),
                    health,
                    ..choice()
                },
            }
        }
        WatchTarget::ChecksOf(service) => Query::HealthChecks {
            service: service.clone(),
            choice: choice(),
        },
        WatchTarget::ChecksIn(state) => Query::HealthState {
            state: state.clone(),
            choice: choice(),
        },
        WatchTarget::Event(_) | WatchTarget::Query(_) | WatchTarget::Member(_) => return None,
    })
}

/// The query of a configured watch, with its filter. The error says why the filter cannot apply.
pub fn filtered_query(watch: &WatchConfig, own: &Datacenter) -> Result<Option<Query>, String> {
    let mut found = query(&watch.target);
    if watch.filter.is_empty() {
        return Ok(found);
    }
    let invalid = |why: &dyn std::fmt::Display| {
        format!(
            "watches: filter {:?} of the watch on {}: {why}",
            watch.filter,
            watch.target.label()
        )
    };
    let (shape, choice) = match &mut found {
        Some(Query::CatalogServices { choice }) => (RowShape::CatalogServices, choice),
        Some(Query::CatalogNodes { choice }) => (RowShape::Nodes, choice),
        Some(Query::HealthService { choice, .. }) => (RowShape::Instances, choice),
        Some(Query::HealthChecks { choice, .. } | Query::HealthState { choice, .. }) => {
            (RowShape::Checks, choice)
        }
        _ => {
            return Err(invalid(
                &"only the types services, nodes, service and checks have a filter",
            ));
        }
    };
    shape
        .check(&watch.filter)
        .map_err(|error| invalid(&error))?;
    (choice.filter, choice.datacenter) = (
        watch.filter.clone(),
        watch.datacenter.as_ref().unwrap_or(own).to_string(),
    );
    Ok(found)
}

/// Validates the filters of all configured watches.
pub fn check_filters(config: &Config) -> Result<(), String> {
    config
        .watches
        .iter()
        .try_for_each(|watch| filtered_query(watch, &config.datacenter).map(drop))
}

/// The handler's document for `rows`; `None` if they do not match the watch's type.
pub fn document(target: &WatchTarget, rows: &Rows, datacenter: &Datacenter) -> Option<Vec<u8>> {
    let mut to = Document::with_capacity(1024);
    match (target, rows) {
        (WatchTarget::Key(_), Rows::Entry(entry)) => {
            let shapes: Vec<EntryShape<'_>> = entry
                .iter()
                .map(|entry| EntryShape::from(&**entry))
                .collect();
            return watch::key(&to_vec(Layout::Compact, &shapes)).ok();
        }
        (WatchTarget::KeyPrefix(_), Rows::Entries(entries)) => {
            let shapes: Vec<EntryShape<'_>> = entries
                .iter()
                .map(|entry| EntryShape::from(&**entry))
                .collect();
            return watch::keys(&to_vec(Layout::Compact, &shapes)).ok();
        }
        (WatchTarget::Services, Rows::ServiceNames(names)) => {
            to.object(
                names.iter().map(|(name, tags)| (&**name, tags)),
                |to, tags| to.texts(tags.iter().map(|tag| &**tag)),
            );
        }
        (WatchTarget::Nodes, Rows::Nodes(nodes)) => {
            to.list(nodes, |to, node| write_node(to, node, datacenter))
        }
        (WatchTarget::Service { .. }, Rows::Instances(instances)) => {
            to.list(instances.iter(), |to, one| {
                write_instance(
                    to,
                    &one.node,
                    &one.service,
                    &one.checks,
                    datacenter,
                    EmptyList::List,
                )
            });
        }
        (WatchTarget::ChecksOf(_) | WatchTarget::ChecksIn(_), Rows::Checks(checks)) => {
            to.list(checks, |to, check| write_check(to, check, EmptyList::List))
        }
        (_, _) => return None,
    }
    Some(to.finish(Layout::Pretty))
}

#[cfg(test)]
mod tests {
    use super::{document, query};
    use muster_config::WatchTarget;
    use muster_model::{Datacenter, Key, Timestamp};
    use muster_state::{Command, Condition, KvCommand, Stamped, State};

    #[test]
    fn each_target_has_a_query_whose_answer_makes_its_document() {
        let mut state = State::default();
        let put = KvCommand::Put {
            key: Key::from("a"),
            value: b"x"[..].into(),
            flags: 0,
            condition: Condition::Always,
        };
        state.apply(
            3,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command: Command::Kv(put),
            },
        );
        let datacenter = Datacenter::parse("dc1").unwrap();
        let name = || "a".to_owned();
        let service = WatchTarget::Service {
            name: name(),
            tags: vec![],
            passing: true,
        };
        for (target, begins) in [
            (WatchTarget::Key(name()), "{\n    \"Key\": \"a\""),
            (WatchTarget::Key("b".to_owned()), "null"),
            (
                WatchTarget::KeyPrefix(name()),
                "[\n    {\n        \"Key\": \"a\"",
            ),
            (WatchTarget::Services, "{}"),
            (WatchTarget::Nodes, "[]"),
            (service, "[]"),
            (WatchTarget::ChecksOf(name()), "[]"),
            (WatchTarget::ChecksIn("any".to_owned()), "[]"),
        ] {
            let answer = query(&target).unwrap().answer(&state);
            let text =
                String::from_utf8(document(&target, &answer.rows, &datacenter).unwrap()).unwrap();
            assert!(
                text.starts_with(begins) && text.ends_with('\n'),
                "{target:?}: {text}"
            );
        }
        assert_eq!(
            (
                query(&WatchTarget::Event(None)),
                query(&WatchTarget::Query(name()))
            ),
            (None, None)
        );
    }
}
