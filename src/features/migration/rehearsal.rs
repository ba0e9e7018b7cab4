//! Reads all of Consul as a migration would, and changes nothing.

use super::client::ConsulClient;
use super::survey::ConsulSurvey;
use crate::rules::copies::{AclCopies, SkippedObject};
use crate::rules::limits::estimate_pause;
use crate::rules::steering::refusals;
use muster_api::migration::NodeLock;
use muster_consul::{ImportAction, ImportReport, KeyImport};
use muster_leader::reconcile::SERVERS;
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::time::Duration;

const IS_FEDERATED: &str = "Consul has other datacenters, which Muster cannot reach, so ?dc= and the failover of prepared queries \
    find nothing on moved hosts. Move a federation with a short stop (docs/operate/migrate.md)";

const ISSUES_CERTIFICATES: &str = "Consul gives its client agents certificates by auto_encrypt or auto_config. Muster's will have \
    another root, which programs must trust before their host moves (docs/operate/migrate.md#a-new-root-certificate)";

/// What a switch would find in Consul's snapshot.
pub struct SnapshotTrial {
    pub report: ImportReport,
    pub fence_gaps: Vec<String>,
    pub mesh_instances: u64,
    pub pause: Duration,
}

/// What a migration would find.
pub struct Rehearsal {
    /// What Consul's API tells of its cluster.
    pub survey: ConsulSurvey,
    /// Its report also refuses what the copies would skip.
    pub snapshot: SnapshotTrial,
    /// What an operator should know before the start.
    pub warnings: Vec<String>,
}

impl<R: Runtime> ConsulClient<R> {
    /// Consul has `wait` to prepare its snapshot.
    pub async fn rehearse(&self, wait: Duration) -> Result<Rehearsal, String> {
        let survey = self.survey().await?;
        let mut snapshot = self.try_snapshot(&survey, wait).await?;

        let catalog = self.catalog().await?;
        let mut set_aside = self.queries().await?.set_aside;
        set_aside.extend(catalog.set_aside);
        if survey.default_policy.is_some() {
            let (_, rows) = self.unfiltered(self.read_acls(&BTreeMap::new())).await?;
            let reasons = AclCopies::parse(&rows)?.set_aside.into_values();
            set_aside.extend(reasons.map(SkippedObject::new));
        }

        // Most rows that the HTTP API shows wrongly are refused in the snapshot too.
        let known = refusals(&snapshot.report);
        for object in set_aside.iter().filter(|it| !known.contains(&it.reason)) {
            let report = &mut snapshot.report;
            report.add(
                ImportAction::Refused,
                "objects of the HTTP API",
                1,
                &object.to_string(),
            );
        }

        let mut warnings = Vec::from_iter(survey.federated.then(|| IS_FEDERATED.to_owned()));
        warnings.extend(
            survey
                .issues_certificates
                .then(|| ISSUES_CERTIFICATES.to_owned()),
        );
        warnings.extend(survey.expiry_warning());

        let nodes = catalog.nodes.values();
        let servers = Vec::from_iter(nodes.filter(|rows| rows.services.contains_key(SERVERS)));
        for rows in servers.iter().filter(|rows| rows.services.len() > 1) {
            let name = &rows.node.0.name;
            warnings.push(format!(
                "The server {name} has services, and cannot move before the switch"
            ));
        }
        if servers.len() > self.source.addresses.len() {
            let names = Vec::from_iter(servers.iter().map(|rows| rows.node.0.name.as_str()));
            warnings.push(format!(
                "Muster uses only the addresses in -consul-addr: give that of each server ({})",
                names.join(", ")
            ));
        }

        Ok(Rehearsal {
            survey,
            snapshot,
            warnings,
        })
    }

    /// Consul has no index from a session to its keys, so this reads them all.
    pub(super) async fn held_locks(&self, wait: Duration) -> Result<Vec<NodeLock>, String> {
        let rows = self.snapshot(KeyImport::LocksOnly, wait).await?.rows;
        let holders = BTreeMap::from_iter(rows.sessions.iter().map(|it| (it.id, &it.spec.node)));

        let locks = rows.entries.iter().filter_map(|entry| {
            Some(NodeLock {
                node: holders.get(&entry.session()?)?.to_string(),
                key: String::from_utf8_lossy(&entry.key).into_owned(),
            })
        });
        Ok(locks.collect())
    }

    /// Fetches and converts a snapshot as the switch does, and times that. It keeps no values.
    pub(super) async fn try_snapshot(
        &self,
        survey: &ConsulSurvey,
        wait: Duration,
    ) -> Result<SnapshotTrial, String> {
        let began = R::now();
        let snapshot = self.snapshot(KeyImport::LocksOnly, wait).await?;
        let omitted_bytes = snapshot.omitted_bytes();
        let fence_gaps = survey.fence_gaps(snapshot.rows.acl.iter().cloned());
        let mesh_instances = snapshot.mesh_instances();

        let (rows, mut report) = (snapshot.rows, snapshot.report);
        let bytes = R::spawn_blocking(move || {
            rows.encode()
                .map(|all| all.iter().map(|it| it.len() as u64).sum::<u64>())
        });
        let bytes = bytes
            .await
            .map_err(|error| error.to_string())?
            .unwrap_or_else(|why| {
                report.add(ImportAction::Refused, "conflicting objects", 1, &why);
                0
            });

        Ok(SnapshotTrial {
            report,
            fence_gaps,
            mesh_instances,
            pause: estimate_pause(R::now().since(began), bytes + omitted_bytes),
        })
    }
}
