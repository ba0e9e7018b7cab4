//! Pages of services, nodes, instances and checks.

use super::search::{self, SearchWord};
use super::{
    Browse, BrowseSubject, BrowsedPage, GradeCounts, HealthGrade, ListedCheck, ListedEntity,
    ListedService,
};
use crate::catalog::seats;
use muster_acl::{Resource, Rights};
use muster_config::nearest;

use muster_state::checks::Check;
use muster_state::nodes::{Node, fold, folded};
use muster_state::services::Service;
use muster_state::{IndexMarks, State};
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

/// Per service in a list.
const MAX_TAGS: usize = 16;

pub(super) fn page(browse: &Browse, state: &State, rights: &Rights) -> (IndexMarks, BrowsedPage) {
    let words = search::words(&browse.search)
        .map(SearchWord::parse)
        .collect();
    let catalog = BrowsedCatalog {
        browse,
        state,
        rights,
        words,
        sees_all_nodes: rights.reads_all(Resource::Node),
    };
    let whole = IndexMarks::at(
        state
            .nodes()
            .index()
            .max(state.services().index())
            .max(state.checks().index()),
    );
    match &browse.subject {
        BrowseSubject::Services => (whole, catalog.services()),
        BrowseSubject::Nodes => (
            whole,
            catalog.members(
                &mut state
                    .nodes()
                    .names()
                    .filter_map(|name| catalog.member(name, None)),
            ),
        ),
        BrowseSubject::InstancesOf(service) => (
            state.services().marks_of_health(service),
            catalog.members(&mut catalog.instances(service)),
        ),
        BrowseSubject::ServiceLike(given) => (
            whole,
            similar(given, &mut state.services().names(), &|name| {
                catalog.instances(name).next().is_some()
            }),
        ),
        BrowseSubject::NodeLike(given) => (
            whole,
            similar(given, &mut state.nodes().names(), &|name| {
                catalog.member(name, None).is_some()
            }),
        ),
        BrowseSubject::InstancesOn(node) => {
            let node = fold(node);
            let page = catalog.members(
                &mut state
                    .services()
                    .on(&node)
                    .filter_map(|service| catalog.member(&node, Some(service))),
            );
            (state.nodes().marks_of_whole(&node), page)
        }
        BrowseSubject::Checks(node, id) => (
            state.nodes().marks_of_whole(&fold(node)),
            catalog.checks(&fold(node), id.as_deref()),
        ),
        _ => (whole, catalog.check_changes()),
    }
}

/// The catalog as one reader sees it.
struct BrowsedCatalog<'a> {
    browse: &'a Browse,
    state: &'a State,
    rights: &'a Rights,
    words: Vec<SearchWord>,
    sees_all_nodes: bool,
}

/// A [`ListedEntity`] before it is known to be on the page.
struct GradedEntity<'a> {
    node: &'a Arc<Node>,
    service: Option<&'a Arc<Service>>,
    cause: Option<&'a Arc<Check>>,
}

impl GradedEntity<'_> {
    fn grade(&self) -> HealthGrade {
        self.cause
            .map_or(HealthGrade::Passing, |check| HealthGrade::of(check))
    }

    fn has(&self, word: &SearchWord) -> bool {
        let node = &self.node.spec;
        let is_in_row = match self.service {
            Some(row) => {
                word.is_in_label(row.name(), row.tags())
                    || word.is_in("name:", row.id())
                    || word.is_in("", row.address())
            }
            None => {
                word.is_in("name:", node.name.as_str())
                    || node.meta.values().any(|value| word.is_in("tag:", value))
            }
        };
        is_in_row
            || word.is_in("node:", node.name.as_str())
            || word.is_in("", &node.address)
            || word.names(self.grade())
    }
}

/// The check that decides. Maintenance comes first, because failures are expected during it.
fn cause<'a>(checks: impl Iterator<Item = &'a Arc<Check>>) -> Option<&'a Arc<Check>> {
    let rank = |grade| (grade != HealthGrade::Maintenance, grade);
    checks
        .filter(|check| !check.status().is_passing())
        .min_by_key(|check| rank(HealthGrade::of(check)))
}

fn similar<'a>(
    given: &str,
    names: &mut dyn Iterator<Item = &'a Arc<str>>,
    is_visible: &dyn Fn(&'a str) -> bool,
) -> BrowsedPage {
    let given = folded(given);
    let close = names
        .map(|name| &**name)
        .filter(|name| name.len().abs_diff(given.len()) <= 2 && is_visible(name));
    BrowsedPage {
        nearest: nearest(&given, close).map(str::to_owned),
        ..BrowsedPage::default()
    }
}

impl<'a> BrowsedCatalog<'a> {
    fn sees_node(&self, name: &str) -> bool {
        self.sees_all_nodes || self.rights.allows(Resource::Node.read(), name)
    }

    fn sees_service(&self, name: &str) -> bool {
        self.rights.allows(Resource::Service.read(), name)
    }

    fn member(&self, folded: &str, service: Option<&'a Arc<Service>>) -> Option<GradedEntity<'a>> {
        let (node, above) = self.state.nodes().with_checks(folded)?;
        let own = service
            .into_iter()
            .flat_map(|row| self.state.checks().of(row.folded_node(), row.id()));
        let is_visible = self.sees_node(node.spec.name.as_str())
            && service.is_none_or(|row| self.sees_service(row.name()));
        is_visible.then(|| GradedEntity {
            node,
            service,
            cause: cause(above.iter().chain(own)),
        })
    }

    fn instances(&self, service: &'a str) -> impl Iterator<Item = GradedEntity<'a>> {
        let is_visible =
            |row: &Service| self.sees_service(row.name()) && self.sees_node(row.node().as_str());
        let visible = seats(self.state, service).filter(move |seat| is_visible(seat.service));
        visible.map(|seat| GradedEntity {
            node: seat.node,
            service: Some(seat.service),
            cause: cause(seat.above.iter().chain(seat.own)),
        })
    }

    fn listed_check(&self, check: &Arc<Check>, changes: usize) -> ListedCheck {
        ListedCheck {
            // No page shows a definition.
            check: self.state.checks().masked(check).unwrap_or(check).clone(),
            changes: self
                .state
                .histories()
                .of(check)
                .iter()
                .take(changes)
                .cloned()
                .collect(),
        }
    }

    fn listed(&self, row: &GradedEntity<'_>) -> ListedEntity {
        ListedEntity {
            node: row.node.clone(),
            service: row.service.cloned(),
            cause: row.cause.map(|check| self.listed_check(check, 1)),
        }
    }

    /// Counts rows that are sorted by name, and returns the positions of those on the page. Within a grade, rows with
    /// the flag come last.
    fn select(
        &self,
        rows: &mut dyn Iterator<Item = (HealthGrade, bool)>,
    ) -> (BrowsedPage, Vec<usize>) {
        let (mut page, mut ranks) = (BrowsedPage::default(), <[Vec<usize>; 8]>::default());
        for (position, (grade, is_minor)) in rows.enumerate() {
            page.grades[grade as usize] += 1;
            if self.browse.grades[grade as usize] {
                page.total += 1;
                ranks[if self.browse.by_name {
                    0
                } else {
                    2 * grade as usize + usize::from(is_minor)
                }]
                .push(position);
            }
        }
        let window = self.browse.window();
        (
            page,
            ranks
                .into_iter()
                .flatten()
                .skip(window.start)
                .take(window.len())
                .collect(),
        )
    }

    fn members(&self, rows: &mut dyn Iterator<Item = GradedEntity<'_>>) -> BrowsedPage {
        let rows: Vec<_> = rows
            .filter(|row| self.words.iter().all(|word| row.has(word)))
            .collect();
        let (page, positions) = self.select(&mut rows.iter().map(|row| (row.grade(), false)));
        BrowsedPage {
            members: positions
                .into_iter()
                .map(|at| self.listed(&rows[at]))
                .collect(),
            ..page
        }
    }

    /// Visits the instances of a service only if one of them fails, or may be hidden.
    fn services(&self) -> BrowsedPage {
        let (table, troubled) = (self.state.services(), self.troubled_services());
        // The instances of one service may spell its name differently, and rules tell the spellings apart.
        let (sees_all, mut shown, mut hidden) = (
            self.rights.reads_all(Resource::Service),
            BTreeSet::new(),
            BTreeSet::new(),
        );
        for (name, _) in self.state.services_listed().take_while(|_| !sees_all) {
            let names = if self.sees_service(&name) {
                &mut shown
            } else {
                &mut hidden
            };
            names.insert(fold(&name));
        }
        let found: Vec<_> = self
            .words
            .iter()
            .map(|word| (word, self.services_with(word)))
            .collect();
        let mut rows: Vec<(&str, GradeCounts)> = Vec::new();
        for name in table
            .names()
            .map(|name| &**name)
            .filter(|name| sees_all || shown.contains(*name))
        {
            let mut grades = GradeCounts::default();
            if self.sees_all_nodes && !hidden.contains(name) && !troubled.contains(name) {
                grades[HealthGrade::Passing as usize] = table.count_named(name) as u32;
            } else {
                self.instances(name)
                    .for_each(|row| grades[row.grade() as usize] += 1);
            }
            if grades != [0; 4]
                && found.iter().all(|(word, names)| {
                    names.contains(name) || word.names(HealthGrade::worst(grades))
                })
            {
                rows.push((name, grades));
            }
        }
        let is_served = |grades: &GradeCounts| grades[HealthGrade::Passing as usize] > 0;
        let (page, positions) = self.select(
            &mut rows
                .iter()
                .map(|(_, grades)| (HealthGrade::worst(*grades), is_served(grades))),
        );
        let services = positions
            .into_iter()
            .filter_map(|at| self.listed_service(rows[at]))
            .collect();
        BrowsedPage {
            services,
            unserved: rows.iter().filter(|(_, grades)| !is_served(grades)).count() as u32,
            ..page
        }
    }

    fn listed_service(&self, (name, grades): (&'a str, GradeCounts)) -> Option<ListedService> {
        let mut tags = BTreeSet::new();
        let instances = self.instances(name).inspect(|row| {
            tags.extend(
                row.service
                    .into_iter()
                    .flat_map(|row| row.tags())
                    .map(|tag| &**tag),
            )
        });
        let worst = instances.min_by_key(GradedEntity::grade)?;
        let tags = tags.into_iter().take(MAX_TAGS).map(Arc::from).collect();
        Some(ListedService {
            name: worst.service?.name().clone(),
            tags,
            grades,
            cause: self.listed(&worst).cause,
        })
    }

    /// The lowercase names of the services that a failing check affects.
    fn troubled_services(&self) -> BTreeSet<&'a str> {
        let (table, mut names) = (self.state.services(), BTreeSet::new());
        for check in self.state.checks().failing() {
            match check.service_id() {
                "" => names.extend(
                    table
                        .on(check.folded_node())
                        .map(|row| &**row.folded_name()),
                ),
                id => names.extend(
                    table
                        .at(check.folded_node(), id)
                        .map(|row| &**row.folded_name()),
                ),
            }
        }
        names
    }

    /// The lowercase names of the services with `word` in the name, a tag, the ID, an address or the node of a visible
    /// instance.
    fn services_with(&self, word: &SearchWord) -> BTreeSet<&'a str> {
        let (table, mut names) = (self.state.services(), BTreeSet::new());
        let is_visible = |row: &&Arc<Service>| {
            self.sees_node(row.node().as_str()) && self.sees_service(row.name())
        };
        // The list of labels is short, but it includes those of hidden instances.
        for (name, _) in self
            .state
            .services_listed()
            .filter(|(name, tags)| word.is_in_label(name, tags))
        {
            let found = table
                .named(&name)
                .filter(is_visible)
                .find(|row| word.is_in_label(row.name(), row.tags()));
            names.extend(
                found
                    .and_then(|row| table.at(row.folded_node(), row.id()))
                    .map(|row| &**row.folded_name()),
            );
        }
        let nodes = Vec::from_iter(
            self.state
                .nodes()
                .names()
                .filter(|node| word.is_in("node:", node)),
        );
        if nodes.len() * 2 <= self.state.nodes().len() {
            names.extend(
                nodes
                    .into_iter()
                    .flat_map(|node| table.on(node))
                    .filter(is_visible)
                    .map(|row| &**row.folded_name()),
            );
        } else {
            // With so many matching nodes, one of a service's first instances decides.
            let has_node = |name: &&'a str| {
                table
                    .named(name)
                    .filter(is_visible)
                    .any(|row| word.is_in("node:", row.folded_node()))
            };
            names.extend(table.names().map(|name| &**name).filter(has_node));
        }

        // IDs and addresses have no index, so only a word without a field pays for this scan.
        if !word.is_tied() {
            for name in table.names().map(|name| &**name) {
                let has_word = |row: GradedEntity<'_>| {
                    word.is_in("", &row.node.spec.address)
                        || row.service.is_some_and(|service| {
                            word.is_in("", service.id()) || word.is_in("", service.address())
                        })
                };
                if !names.contains(name) && self.instances(name).any(has_word) {
                    names.insert(name);
                }
            }
        }
        names
    }

    fn checks(&self, node: &str, id: Option<&str>) -> BrowsedPage {
        let service = id.and_then(|id| self.state.services().at(node, id));
        let Some(owner) = self
            .member(node, service)
            .filter(|_| service.is_some() == id.is_some())
        else {
            return BrowsedPage::default();
        };
        let rows: Vec<_> = id
            .into_iter()
            .chain([""])
            .flat_map(|owner| self.state.checks().of(node, owner))
            .collect();
        let (page, positions) =
            self.select(&mut rows.iter().map(|check| (HealthGrade::of(check), false)));
        let checks = positions
            .into_iter()
            .map(|at| self.listed_check(rows[at], usize::MAX))
            .collect();
        BrowsedPage {
            members: vec![self.listed(&owner)],
            checks,
            ..page
        }
    }

    fn check_changes(&self) -> BrowsedPage {
        let histories = self.state.histories();
        // A first status is news only if it is a failure.
        let first = |row: &'a Arc<Check>| {
            if let [only] = histories.of(row) {
                Some((only.at, row.folded_node(), row.id()))
            } else {
                None
            }
        };
        let mut changes: BinaryHeap<_> = histories
            .last_changes()
            .chain(self.state.checks().failing().filter_map(first))
            .collect();
        let newest = std::iter::from_fn(|| changes.pop())
            .filter_map(|(_, node, id)| self.state.checks().at(node, id));
        let visible = newest.filter(|row| {
            self.sees_node(row.node().as_str())
                && (row.service_id().is_empty() || self.sees_service(row.service_name()))
        });
        let checks: Vec<_> = visible
            .take(self.browse.window().len())
            .map(|check| self.listed_check(check, 2))
            .collect();
        BrowsedPage {
            total: checks.len() as u32,
            checks,
            ..BrowsedPage::default()
        }
    }
}
