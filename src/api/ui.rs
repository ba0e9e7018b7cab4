//! `/v1/internal/ui/`: catalog summaries for user interfaces.

use super::catalog::{EmptyList, write_node_addresses, write_node_meta, write_service};
use super::document::Document;
use super::health::write_check;
use muster_model::{CatalogStatus, CheckStatus, Datacenter};
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The meta key with which registration tools identify themselves.
const EXTERNAL_SOURCE: &str = "external-source";

/// Per-service aggregates over all instances.
#[derive(Debug, Default)]
pub struct Overview<'a> {
    services: BTreeMap<&'a str, Summary<'a>>,
    /// Whether it also writes `InstancesPassing`, which Consul lacks.
    pub counts_passing: bool,
}

#[derive(Debug, Default)]
struct Summary<'a> {
    kind: &'a str,
    tags: BTreeSet<&'a str>,
    /// One for each instance.
    nodes: Vec<&'a str>,
    sources: BTreeSet<&'a str>,
    tally: CheckTally,
    /// The instances whose own checks and whose node's all pass.
    passing: u64,
}

/// Check counts by status.
#[derive(Debug, Clone, Copy, Default)]
struct CheckTally {
    passing: u64,
    warning: u64,
    critical: u64,
}

impl CheckTally {
    fn add(&mut self, status: &CatalogStatus) {
        match status {
            CatalogStatus::Known(CheckStatus::Passing) => self.passing += 1,
            CatalogStatus::Known(CheckStatus::Warning) => self.warning += 1,
            CatalogStatus::Known(CheckStatus::Critical) => self.critical += 1,
            CatalogStatus::Word(_) => {}
        }
    }

    fn add_all(&mut self, other: CheckTally) {
        self.passing += other.passing;
        self.warning += other.warning;
        self.critical += other.critical;
    }
}

impl<'a> Overview<'a> {
    /// Adds a node with its instances and all checks. A check of the node counts once for each service that has an
    /// instance there.
    pub fn add(&mut self, node: &'a Node, services: &'a [Arc<Service>], checks: &'a [Arc<Check>]) {
        let mut own = CheckTally::default();
        checks
            .iter()
            .filter(|check| check.service_id().is_empty())
            .for_each(|check| own.add(check.status()));
        let names: BTreeSet<&str> = services.iter().map(|service| &**service.name()).collect();
        for name in names {
            self.services.entry(name).or_default().tally.add_all(own);
        }
        let failing = checks.iter().filter(|check| !check.status().is_passing());
        let failing: BTreeSet<&str> = failing.map(|check| check.service_id()).collect();
        for service in services {
            let summary = self.services.entry(service.name()).or_default();
            summary.passing += u64::from(!failing.contains("") && !failing.contains(service.id()));
            summary.kind = service.mesh().map_or("", |mesh| &mesh.kind);
            summary.tags.extend(service.tags().iter().map(|tag| &**tag));
            summary.nodes.push(node.spec.name.as_str());
            summary.sources.extend(
                service
                    .meta()
                    .get(EXTERNAL_SOURCE)
                    .filter(|source| !source.is_empty()),
            );
        }
        for check in checks.iter().filter(|check| !check.service_id().is_empty()) {
            self.services
                .entry(check.service_name())
                .or_default()
                .tally
                .add(check.status());
        }
    }

    /// Writes the services, by name.
    pub fn write(&self, to: &mut Document, datacenter: &Datacenter) {
        to.list(&self.services, |to, (name, summary)| {
            summary.write(to, name, datacenter, self.counts_passing)
        });
    }
}

impl Summary<'_> {
    fn write(&self, to: &mut Document, name: &str, datacenter: &Datacenter, counts_passing: bool) {
        to.raw("{");
        if !self.kind.is_empty() {
            to.raw("\"Kind\":");
            to.text(self.kind);
            to.raw(",");
        }
        to.raw("\"Name\":");
        to.text(name);
        to.raw(",\"Datacenter\":");
        to.text(datacenter.as_str());
        to.raw(",\"Tags\":");
        write_or_null(to, &self.tags);
        to.raw(",\"Nodes\":");
        to.texts(self.nodes.iter().copied());
        to.raw(",\"ExternalSources\":");
        write_or_null(to, &self.sources);
        to.raw(",\"InstanceCount\":");
        to.index(self.nodes.len() as u64);
        if counts_passing {
            to.raw(",\"InstancesPassing\":");
            to.index(self.passing);
        }
        to.raw(",\"ChecksPassing\":");
        to.index(self.tally.passing);
        to.raw(",\"ChecksWarning\":");
        to.index(self.tally.warning);
        to.raw(",\"ChecksCritical\":");
        to.index(self.tally.critical);
        to.raw(",\"GatewayConfig\":{},\"TransparentProxy\":false,\"ConnectedWithProxy\":false,\"ConnectedWithGateway\":false}");
    }
}

fn write_or_null(to: &mut Document, texts: &BTreeSet<&str>) {
    if texts.is_empty() {
        to.raw("null")
    } else {
        to.texts(texts.iter().copied())
    }
}

/// Writes a node with its instances and all checks.
pub fn write_whole_node(
    to: &mut Document,
    node: &Node,
    services: &[Arc<Service>],
    checks: &[Arc<Check>],
) {
    to.raw("{\"ID\":");
    to.id(node.spec.id);
    to.raw(",\"Node\":");
    to.text(node.spec.name.as_str());
    to.raw(",\"Address\":");
    to.text(&node.spec.address);
    to.raw(",\"TaggedAddresses\":");
    write_node_addresses(to, node);
    to.raw(",\"Meta\":");
    write_node_meta(to, node);
    to.raw(",\"Services\":");
    to.list(services, |to, service| {
        write_service(to, service, EmptyList::Null)
    });
    to.raw(",\"Checks\":");
    to.list(checks, |to, check| write_check(to, check, EmptyList::Null));
    to.raw("}");
}

#[cfg(test)]
mod tests;
