//! Reads all of Consul as a migration would, and changes nothing.

use super::client::ConsulClient;
use super::survey::ConsulSurvey;
use muster_logic::consul::{ImportAction, ImportLine, ImportReport};
use muster_logic::migration::copies::AclCopies;
use muster_logic::migration::limits::estimate_pause;
use muster_logic::reconcile::SERVERS;
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::time::Duration;

const IS_FEDERATED: &str = "Consul has other datacenters, which Muster cannot reach, so ?dc= and the failover of prepared queries \
    find nothing on moved hosts. Move a federation with a short stop (docs/operate/migrate.md)";

/// What a switch would find in Consul's snapshot.
#[doc(hidden)]
pub struct SnapshotTrial {
    pub report: ImportReport,
    pub fence_gaps: Vec<String>,
    pub mesh_instances: u64,
    pub pause: Duration,
}

/// What a migration would find.
#[doc(hidden)]
pub struct Rehearsal {
    pub survey: ConsulSurvey,
    /// Its report also refuses what the copies would set aside.
    pub snapshot: SnapshotTrial,
    pub warnings: Vec<String>,
}

impl<R: Runtime> ConsulClient<R> {
    pub async fn rehearse(&self) -> Result<Rehearsal, String> {
        let survey = self.survey().await?;
        let mut snapshot = self.try_snapshot(&survey).await?;

        let catalog = self.catalog().await?;
        let mut set_aside = self.queries().await?.set_aside;
        set_aside.extend(catalog.set_aside);
        if survey.default_policy.is_some() {
            let (_, rows) = self.unfiltered(self.read_acls(&BTreeMap::new())).await?;
            set_aside.extend(AclCopies::parse(&rows)?.set_aside.into_values());
        }

        // Most rows that the HTTP API shows wrongly are refused in the snapshot too.
        for why in set_aside {
            let is_known = |line: &ImportLine| {
                line.action == ImportAction::Refused && why.ends_with(&line.reason)
            };
            if !snapshot.report.0.iter().any(is_known) {
                snapshot
                    .report
                    .add(ImportAction::Refused, "rows of the HTTP API", 1, &why);
            }
        }

        let mut warnings = Vec::from_iter(survey.federated.then(|| IS_FEDERATED.to_owned()));
        for rows in catalog.nodes.values() {
            if rows.services.contains_key(SERVERS) && rows.services.len() > 1 {
                warnings.push(format!(
                    "The server {} has services, and cannot move before the switch",
                    rows.node.0.name
                ));
            }
        }
        Ok(Rehearsal {
            survey,
            snapshot,
            warnings,
        })
    }

    /// Fetches and converts a snapshot as the switch does, and times that.
    pub(super) async fn try_snapshot(
        &self,
        survey: &ConsulSurvey,
    ) -> Result<SnapshotTrial, String> {
        let began = R::now();
        let snapshot = self.snapshot().await?;
        let fence_gaps = survey.fence_gaps(snapshot.rows.acl.iter().cloned());
        let mesh_instances = snapshot.mesh_instances();

        let (rows, mut report) = (snapshot.rows, snapshot.report);
        let bytes = R::spawn_blocking(move || {
            rows.encode()
                .map(|all| all.iter().map(|it| it.len() as u64).sum())
        });
        let bytes = bytes
            .await
            .map_err(|error| error.to_string())?
            .unwrap_or_else(|why| {
                report.add(ImportAction::Refused, "conflicting rows", 1, &why);
                0
            });

        Ok(SnapshotTrial {
            report,
            fence_gaps,
            mesh_instances,
            pause: estimate_pause(R::now().since(began), bytes),
        })
    }
}
