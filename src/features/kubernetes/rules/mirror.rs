//! The API's objects, and the rows that they map to. An update costs as much as the objects that it concerns.

use super::mapping::{RowClaim, ServiceMapping};
use super::objects::{KubeObject, KubeResource, ObjectChange, ObjectName};
use super::options::SyncOptions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What claims rows: a Service itself, or one of its EndpointSlices.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ClaimSource {
    service: ObjectName,
    slice: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct ObjectMirror {
    /// By resource.
    objects: [BTreeMap<ObjectName, KubeObject>; 3],
    mappings: BTreeMap<ObjectName, ServiceMapping>,
    /// The bad annotations that have been reported, by Service.
    problems: BTreeMap<ObjectName, Vec<String>>,
    /// The IDs that each source claims. Every slice of a Service is here, with or without any.
    sources: BTreeMap<Arc<ClaimSource>, Vec<Arc<str>>>,
    /// By ID. There are several while an endpoint moves between slices, or if Services share a name and a pod.
    claims: BTreeMap<Arc<str>, Vec<(Arc<ClaimSource>, RowClaim)>>,
}

/// What an update has caused.
#[derive(Debug, Default)]
pub(super) struct MirrorUpdate {
    /// The instances that may have changed.
    pub ids: BTreeSet<Arc<str>>,
    /// New bad annotations, each with its Service.
    pub problems: Vec<String>,
}

impl ObjectMirror {
    /// What the catalog must have under this ID. A ready endpoint wins, and then the first source.
    pub(super) fn wanted(&self, id: &str) -> Option<&RowClaim> {
        let rank = |claim: &RowClaim| match claim {
            RowClaim::Row(row) => u8::from(!row.is_ready()),
            RowClaim::Undecided(_) => 2,
        };

        let claims = self.claims.get(id)?.iter();
        let best = claims.min_by_key(|(source, claim)| (rank(claim), source));
        best.map(|(_, claim)| claim)
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = &Arc<str>> {
        self.claims.keys()
    }

    /// The changes that turn a resource's objects into those of a complete list.
    pub(super) fn changes_to(
        &self,
        resource: KubeResource,
        listed: BTreeMap<ObjectName, KubeObject>,
    ) -> Vec<ObjectChange> {
        let known = self.objects[resource as usize].keys();
        let deleted = known.filter(|name| !listed.contains_key(name));

        let mut changes = Vec::from_iter(deleted.map(|name| (name.clone(), None)));
        changes.extend(listed.into_iter().map(|(name, it)| (name, Some(it))));
        changes
    }

    pub(super) fn update(
        &mut self,
        options: &SyncOptions,
        resource: KubeResource,
        changes: Vec<ObjectChange>,
    ) -> MirrorUpdate {
        let mut update = MirrorUpdate::default();
        let mut outdated = BTreeSet::new();
        let mut changed_nodes = BTreeSet::new();

        for (name, object) in changes {
            let objects = &mut self.objects[resource as usize];
            if objects.get(&name) == object.as_ref() {
                continue;
            }
            let before = match object {
                Some(object) => objects.insert(name.clone(), object),
                None => objects.remove(&name),
            };

            match resource {
                KubeResource::Services => {
                    self.map_service(options, &name, &mut update.problems);
                    outdated.extend(self.sources_of(&name).cloned());
                    outdated.insert(ClaimSource {
                        service: name,
                        slice: None,
                    });
                }
                KubeResource::Slices => {
                    let versions = before.iter().chain(objects.get(&name));
                    let services = versions.filter_map(|slice| slice.service_of(&name));
                    outdated.extend(services.map(|service| ClaimSource {
                        service,
                        slice: Some(name.name.clone()),
                    }));
                }
                KubeResource::Nodes => drop(changed_nodes.insert(name.name)),
            }
        }
        if !changed_nodes.is_empty() {
            outdated.extend(self.sources_on(&changed_nodes).cloned());
        }

        for source in outdated {
            self.reclaim(options, source, &mut update.ids);
        }
        update
    }

    fn map_service(&mut self, options: &SyncOptions, name: &ObjectName, report: &mut Vec<String>) {
        let service = self.objects[KubeResource::Services as usize].get(name);

        let mut problems = Vec::new();
        match service.and_then(|it| ServiceMapping::of(options, name, it, &mut problems)) {
            Some(mapping) => drop(self.mappings.insert(name.clone(), mapping)),
            None => drop(self.mappings.remove(name)),
        }

        let reported = self.problems.remove(name).unwrap_or_default();
        let new = problems.iter().filter(|it| !reported.contains(it));
        report.extend(new.map(|problem| format!("Service {name}: {problem}")));
        if !problems.is_empty() {
            self.problems.insert(name.clone(), problems);
        }
    }

    fn sources_of<'a>(&'a self, service: &'a ObjectName) -> impl Iterator<Item = &'a ClaimSource> {
        let first = ClaimSource {
            service: service.clone(),
            slice: None,
        };

        let following = self.sources.range(first..).map(|(source, _)| &**source);
        following.take_while(move |source| source.service == *service)
    }

    /// The slices whose rows have the address of one of these Nodes.
    fn sources_on<'a>(
        &'a self,
        nodes: &'a BTreeSet<String>,
    ) -> impl Iterator<Item = &'a ClaimSource> {
        let services = self.mappings.iter().filter(|(_, it)| it.depends_on_nodes());
        let sources = services.flat_map(|(name, _)| self.sources_of(name));

        sources.filter(|source| {
            let endpoints = self.slice_of(source).into_iter();
            let mut names = endpoints
                .flat_map(|it| &it.endpoints)
                .map(|it| &it.node_name);
            names.any(|name| name.as_ref().is_some_and(|name| nodes.contains(name)))
        })
    }

    fn slice_of(&self, source: &ClaimSource) -> Option<&KubeObject> {
        let name = ObjectName {
            namespace: source.service.namespace.clone(),
            name: source.slice.clone()?,
        };

        let slice = self.objects[KubeResource::Slices as usize].get(&name)?;
        (slice.service_of(&name)? == source.service).then_some(slice)
    }

    fn node(&self, name: &str) -> Option<&KubeObject> {
        self.objects[KubeResource::Nodes as usize].get(&ObjectName {
            namespace: String::new(),
            name: name.to_owned(),
        })
    }

    /// Replaces the claims of `source` by those that the objects give now.
    fn reclaim(
        &mut self,
        options: &SyncOptions,
        source: ClaimSource,
        ids: &mut BTreeSet<Arc<str>>,
    ) {
        let slice = self.slice_of(&source);
        let is_slice = slice.is_some();
        let rows = match (self.mappings.get(&source.service), slice) {
            (Some(mapping), Some(slice)) => {
                mapping.rows_of_slice(options, slice, |name| self.node(name))
            }
            (Some(mapping), None) if source.slice.is_none() => mapping.own_rows(),
            _ => Vec::new(),
        };

        for id in self.sources.remove(&source).unwrap_or_default() {
            if let Some(claims) = self.claims.get_mut(&id) {
                claims.retain(|(other, _)| **other != source);
                if claims.is_empty() {
                    self.claims.remove(&id);
                }
            }
            ids.insert(id);
        }

        let source = Arc::new(source);
        let claimed = Vec::from_iter(rows.iter().map(|claim| claim.id().clone()));
        for claim in rows {
            let claims = self.claims.entry(claim.id().clone()).or_default();
            claims.reserve_exact(1);
            claims.push((source.clone(), claim));
        }

        ids.extend(claimed.iter().cloned());
        if is_slice || !claimed.is_empty() {
            self.sources.insert(source, claimed);
        }
    }

    pub(super) fn check_invariants(&self) {
        let by_source: usize = self.sources.values().map(Vec::len).sum();
        let by_id: usize = self.claims.values().map(Vec::len).sum();
        assert_eq!(by_source, by_id);
    }
}
