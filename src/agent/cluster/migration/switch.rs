//! The switch: hold requests, fence Consul, stage its snapshot, and activate that in one log entry.

use super::copies::{CopyKind, in_batches, in_parallel};
use super::{GATE_PERMITS, Migrator, RETRY_INTERVAL, commit, commit_step, until};
use crate::agent::cluster::archives::restore_pieces;
use crate::api::migration::HostPlace;
use crate::logic::consul::ImportAction;
use crate::logic::consul::record::ConsulRow;
use crate::logic::migration::exchange::ConsulRequest;
use crate::logic::migration::fence;
use crate::logic::migration::mirror::{STAND_IN, release, rename_check};
use crate::model::AclId;
use crate::model::simulation::{if_planted, is_planted};
use crate::raft::Raft;
use crate::runtime::{Runtime, sleep, timeout};
use crate::state::acl::{AclRow, AclTables, AuthRow};
use crate::state::checks::SERF_HEALTH;
use crate::state::migration::{Migration, MigrationPhase, MigrationStep};
use crate::state::{Command, RestoreCommand, SessionCommand};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// How long new writes may wait for a switch to begin, besides the time for copying.
const GATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The last copy may take this many times as long as the one before it: it may have to wait for a running round.
const COPY_FACTOR: u32 = 3;
/// How long Consul's leader may take from authorizing a write to queueing it for its log.
const DRAIN_TIME: Duration = Duration::from_millis(200);
const MAX_NAMES_IN_ERROR: usize = 10;

impl<R: Runtime> Migrator<R> {
    /// Commits Consul's current rights, and begins the switch.
    pub(super) async fn begin_switch(&self, force: bool) -> Result<(), String> {
        let survey = self.consul.survey().await?;
        // Also before the gate is shut, so that little is left to copy then.
        let refresh = || {
            in_parallel(vec![
                self.refresh(CopyKind::Acls),
                self.refresh(CopyKind::Catalog),
            ])
        };
        let began = R::now();
        refresh().await?;
        let limit = GATE_TIMEOUT + R::now().since(began) * COPY_FACTOR;
        let ((view, migration), status) = (self.current().await?, self.copies.report(R::now()));
        let (gaps, mut pending) = (
            survey.fence_gaps(view.state.acl().rows()),
            status.pending(HostPlace::Muster),
        );
        if let Some(host) = status
            .hosts
            .iter()
            .find(|host| host.agent == HostPlace::Moving)
        {
            return Err(format!(
                "{} is still moving: replace its agent, and wait until its checks have run",
                host.node
            ));
        }
        if !force && !pending.is_empty() {
            pending.truncate(MAX_NAMES_IN_ERROR);
            return Err(format!(
                "hosts have not moved ({}): move them, or use -force, which freezes their health",
                pending.join(", ")
            ));
        }
        if !force && !gaps.is_empty() {
            return Err(format!(
                "the fence cannot hold: {}. Keep all programs from writing to Consul, such as by a firewall, and use -force",
                gaps.join("; ")
            ));
        }
        let freeze = async {
            let _shut = self.gate.acquire_many(GATE_PERMITS).await;
            refresh().await?;
            commit_step(
                &self.raft,
                migration.epoch,
                MigrationStep::Freeze(force && !gaps.is_empty()),
            )
            .await
        };
        timeout::<R, _>(limit, freeze)
            .await
            .map_err(|_| "Consul is too slow to begin the switch: try again")?
    }

    /// Completes each switch, or lifts its fence.
    pub(super) async fn run_switches(&self) {
        loop {
            let migration = until(&self.raft, |now| {
                matches!(
                    now.phase,
                    MigrationPhase::Switching | MigrationPhase::Lifting
                )
            })
            .await;
            let step = async {
                if migration.phase == MigrationPhase::Lifting {
                    self.refresh(CopyKind::Acls).await?;
                    return commit_step(&self.raft, migration.epoch, MigrationStep::Follow).await;
                }
                let Err(why) = self.switch(&migration).await else {
                    return Ok(());
                };
                tracing::warn!(
                    error = why,
                    "migration: the switch has failed; lifting the fence"
                );
                // If the activation was committed after all, this is rejected.
                commit_step(&self.raft, migration.epoch, MigrationStep::Lift(why)).await
            };
            tokio::select! {
                biased;
                _ = until(&self.raft, |now| now.epoch != migration.epoch) => {}
                _ = step.then(|_| sleep::<R>(RETRY_INTERVAL)) => {}
            }
        }
    }

    async fn switch(&self, migration: &Migration) -> Result<(), String> {
        let own = self
            .current()
            .await
            .ok()
            .filter(|(_, now)| now.epoch == migration.epoch)
            .ok_or("the leader has changed")?
            .0
            .state
            .acl()
            .clone();
        // A fence would also stop the writers of the other datacenters.
        let mover = if self.consul.survey().await?.federated {
            None
        } else {
            self.consul.mover().await?.map(|(accessor, _)| accessor)
        };
        let mover = mover.filter(|_| !is_planted("switch-without-fence"));
        if let Some(mover) = mover {
            self.fence(migration, mover, &own).await?;
        }
        let mut snapshot = self.consul.snapshot().await?;
        snapshot.check(&self.datacenter)?;
        snapshot
            .report
            .texts(ImportAction::LeftOut)
            .for_each(|rows| tracing::warn!(rows, "left out of Consul's snapshot"));
        let (mut rows, is_forced, now) = (
            std::mem::take(&mut snapshot.rows),
            migration.is_forced,
            R::wall(),
        );
        let encoded = R::spawn_blocking(move || {
            // Consul hides expired tokens before it deletes them, so they could not be fenced.
            rows.acl.retain(|row| !matches!(row, AuthRow::Acl(AclRow::Token(token), _) if token.spec.expires.is_some_and(|at| at <= now)));
            if let Some(missed) = mover
                .and_then(|mover| fence::unfence(&mut rows.acl, mover, &own))
                .filter(|_| !is_forced)
            {
                return Err(format!(
                    "/v1/{} was written in Consul while the fence was set: try again",
                    fence::path(missed)
                ));
            }
            rows.sessions.iter_mut().for_each(|session| {
                rename_check(&mut Arc::make_mut(session).spec, STAND_IN, SERF_HEALTH)
            });
            rows.catalog
                .values_mut()
                .for_each(|node| (node.services, node.checks) = Default::default());
            rows.encode().map(restore_pieces)
        });
        let pieces = encoded.await.map_err(|error| error.to_string())??;
        let (restore, mut offset) = (
            u128::from(R::random()) << 64 | u128::from(R::random() | 1),
            0,
        );
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        commit(
            &self.raft,
            Command::Restore(RestoreCommand::Begin { restore, bytes }),
        )
        .await?;
        for piece in pieces {
            let length = piece.len() as u64;
            commit(
                &self.raft,
                Command::Restore(RestoreCommand::Piece {
                    restore,
                    offset,
                    bytes: piece.into(),
                }),
            )
            .await?;
            offset += length;
        }
        commit_step(
            &self.raft,
            migration.epoch,
            MigrationStep::Activate(restore),
        )
        .await
    }

    async fn fence(
        &self,
        migration: &Migration,
        mover: AclId,
        own: &AclTables,
    ) -> Result<(), String> {
        let policies = self
            .consul
            .json(ConsulRequest::read("acl/policies"))
            .await?;
        if !ConsulRow(&policies)
            .each(|policy| policy.text("Name"))?
            .contains(&fence::FENCE_POLICY)
        {
            self.consul
                .json(ConsulRequest::put("acl/policy", &fence::fence_policy(own)))
                .await?;
        }
        let patches = migration
            .copied
            .iter()
            .filter_map(|id| {
                Some(
                    self.patch_row(*id, fence::fenced_fields(&own.row(*id)?, mover, own)?)
                        .boxed(),
                )
            })
            .collect();
        in_parallel(patches).await?;
        if_planted!("undrained-fence" => return Ok(()));
        // Consul checks rights before a write enters its log. So writes can follow the fence there, and a snapshot does
        // not wait for them. This one is applied after them, and changes nothing: no key has the index 1.
        sleep::<R>(DRAIN_TIME).await;
        self.consul
            .json(ConsulRequest::new("PUT", format!("kv/{}", fence::FENCE_POLICY)).with("cas", 1))
            .await
            .map(drop)
    }
}

/// Releases the copies, and ends the sessions whose checks failed before Consul learned of it.
pub(super) async fn finish<R: Runtime>(raft: &Raft<R>, epoch: u64) -> Result<(), String> {
    let state = raft.view().state.clone();
    for batch in in_batches(release(&state)) {
        commit_step(raft, epoch, MigrationStep::Mirror(batch)).await?;
    }
    let mut failed = Vec::new();
    for session in state
        .sessions()
        .iter()
        .filter(|session| state.owns_node(session.spec.node.as_str()))
    {
        let fails = |id| {
            state
                .checks()
                .get(session.spec.node.as_str(), id)
                .is_none_or(|check| check.status().is_critical() && check.kind() != "session")
        };
        failed.extend(
            session
                .spec
                .checks()
                .into_iter()
                .any(fails)
                .then_some(session.id),
        );
    }
    for id in failed {
        commit(raft, Command::Session(SessionCommand::Destroy { id })).await?;
    }
    tracing::info!("migration: switched; stop Consul's servers");
    commit_step(raft, epoch, MigrationStep::Finish).await
}
