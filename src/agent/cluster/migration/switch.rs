//! The switch: fence Consul, pause requests, stage its snapshot, and activate that in one log entry.
//!
//! The fence takes two requests for each policy, so it is set before the pause. Keys cannot be copied earlier: only a
//! snapshot has them all at one index, together with their sessions.

use super::copies::{CopyKind, in_batches, in_parallel};
use super::{Migrator, RETRY_INTERVAL, commit, commit_step, until};
use crate::cluster::archives::restore_pieces;
use futures_util::FutureExt;
use muster_api::migration::{HostPlace, SwitchOptions};
use muster_logic::consul::ImportAction;
use muster_logic::consul::record::ConsulRow;
use muster_logic::migration::exchange::ConsulRequest;
use muster_logic::migration::fence;
use muster_logic::migration::mirror::{STAND_IN, release, rename_check};
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{AclId, FormatLevel, duration};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::acl::{AclRow, AclTables, AuthRow};
use muster_state::checks::SERF_HEALTH;
use muster_state::migration::{Migration, MigrationPhase, MigrationStep, SwitchStage};
use muster_state::{Command, RestoreCommand, SessionCommand};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long new writes may wait for a switch to begin, besides the time for copying.
const GATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The last copy may take this many times as long as the one before it: it may have to wait for a running round.
const COPY_FACTOR: u32 = 3;
/// How long Consul's leader may take from authorizing a write to queueing it for its log.
const DRAIN_TIME: Duration = Duration::from_millis(200);
const MAX_NAMES_IN_ERROR: usize = 10;

/// What an operator has allowed one switch.
#[derive(Default, Clone)]
pub(super) struct SwitchAllowance {
    /// The reasons of the snapshot's rows that may be dropped.
    dropped: BTreeSet<String>,
    max_pause: Option<Duration>,
}

fn some_of(mut names: Vec<&str>, separator: &str) -> String {
    if names.len() > MAX_NAMES_IN_ERROR {
        names.truncate(MAX_NAMES_IN_ERROR);
        names.push("…");
    }
    names.join(separator)
}

impl<R: Runtime> Migrator<R> {
    /// Rehearses the switch, and begins it. Returns the rows that it drops.
    pub(super) async fn begin_switch(&self, options: SwitchOptions) -> Result<Vec<String>, String> {
        let survey = self.consul.survey().await?;
        let kinds = [CopyKind::Acls, CopyKind::Queries, CopyKind::Catalog];
        in_parallel(kinds.map(|kind| self.refresh(kind)).into()).await?;

        let (view, migration) = self.current().await?;
        let status = self.copies.report(R::now());
        let gaps = survey.fence_gaps(view.state.acl().rows());
        let pending = status.pending(HostPlace::Muster);

        if let Some(host) = status
            .hosts
            .iter()
            .find(|host| host.agent == HostPlace::Moving)
        {
            return Err(format!(
                "{0} is still moving: replace its agent and wait until its checks have run, or run 'muster migrate host -cancel {0}'",
                host.node
            ));
        }
        if !options.force && !pending.is_empty() {
            return Err(format!(
                "hosts have not moved ({}): move them, or use -force, which freezes their health",
                some_of(pending, ", ")
            ));
        }
        if !options.force && !gaps.is_empty() {
            return Err(format!(
                "the fence cannot hold: {}. Keep all programs from writing to Consul, such as by a firewall, and use -force",
                gaps.join("; ")
            ));
        }

        let trial = self.consul.try_snapshot(&survey).await?;
        let refused = trial
            .report
            .0
            .iter()
            .filter(|line| line.action == ImportAction::Refused);
        let dropped = BTreeSet::from_iter(refused.map(|line| line.reason.clone()));

        let mut set_aside = status.set_aside;
        for reason in &dropped {
            if !set_aside.iter().any(|row| row.ends_with(reason)) {
                set_aside.push(reason.clone());
            }
        }
        if !options.drop_set_aside && !set_aside.is_empty() {
            return Err(format!(
                "rows are set aside: {}. Fix them, or use -drop-set-aside",
                some_of(set_aside.iter().map(String::as_str).collect(), "; ")
            ));
        }
        if let Some(max) = options.max_pause.filter(|max| trial.pause > *max) {
            return Err(format!(
                "the pause would last about {}, and -max-pause is {}: nothing was changed",
                duration::format(trial.pause),
                duration::format(max)
            ));
        }

        *self.allowance.lock().expect("no panic while held") = SwitchAllowance {
            dropped,
            max_pause: options.max_pause,
        };
        let is_forced = options.force && !gaps.is_empty();
        if view.state.format() >= FormatLevel::STAGED_SWITCH {
            let step = MigrationStep::Fence {
                is_forced,
                is_federated: survey.federated,
            };
            self.enter_stage(migration.epoch, &[CopyKind::Acls], step)
                .await?;
        } else {
            self.enter_stage(migration.epoch, &kinds, MigrationStep::Freeze(is_forced))
                .await?;
        }
        Ok(set_aside)
    }

    /// Commits `step` when no forwarded write is in flight, and the copies of these `kinds` are current.
    async fn enter_stage(
        &self,
        epoch: u64,
        kinds: &[CopyKind],
        step: MigrationStep,
    ) -> Result<(), String> {
        let refresh = || in_parallel(kinds.iter().map(|kind| self.refresh(*kind)).collect());

        // Also before the gate is shut, so that little is left to copy then.
        let began = R::now();
        refresh().await?;
        let limit = GATE_TIMEOUT + R::now().since(began) * COPY_FACTOR;

        let enter = async {
            let _no_copied_writes = self.gate.shut_for_copied_writes().await;
            refresh().await?;
            let _no_writes = self.gate.shut().await;
            commit_step(&self.raft, epoch, step).await
        };
        timeout::<R, _>(limit, enter)
            .await
            .map_err(|_| "Consul is too slow for the switch: try again")?
    }

    /// Completes each switch, or lifts its fence.
    pub(super) async fn run_switches(&self) {
        loop {
            let migration = until(&self.raft, |now| {
                now.phase == MigrationPhase::Lifting
                    || now
                        .stage()
                        .is_some_and(|it| it != SwitchStage::AwaitingBackup)
            })
            .await;
            let step = async {
                if migration.phase == MigrationPhase::Lifting {
                    self.refresh(CopyKind::Acls).await?;
                    return commit_step(&self.raft, migration.epoch, MigrationStep::Follow).await;
                }
                let Err(why) = self.complete_stage(&migration).await else {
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

    async fn complete_stage(&self, migration: &Migration) -> Result<(), String> {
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

        let stage = migration.optional.stage;
        if let Some(mover) = mover.filter(|_| stage != SwitchStage::Paused) {
            self.fence(migration, mover, &own).await?;
        }
        if stage == SwitchStage::Fencing {
            return self
                .enter_stage(migration.epoch, &[CopyKind::Catalog], MigrationStep::Pause)
                .await;
        }

        let allowance = self.allowance.lock().expect("no panic while held").clone();
        let activation = self.activate(migration, mover, own, &allowance.dropped);
        match allowance.max_pause {
            None => activation.await,
            Some(max) => timeout::<R, _>(max, activation).await.map_err(|_| {
                format!(
                    "the pause has reached -max-pause, {}",
                    duration::format(max)
                )
            })?,
        }
    }

    /// Stages Consul's snapshot with the rights in `own`, and activates it.
    async fn activate(
        &self,
        migration: &Migration,
        mover: Option<AclId>,
        own: AclTables,
        dropped: &BTreeSet<String>,
    ) -> Result<(), String> {
        let mut snapshot = self.consul.snapshot().await?;
        snapshot
            .report
            .0
            .retain(|line| line.action != ImportAction::Refused || !dropped.contains(&line.reason));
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
                let fields = fence::fenced_fields(&own.row(*id)?, mover, own)?;
                Some(
                    self.consul
                        .patch_row(*id, fields)
                        .map(Result::flatten)
                        .boxed(),
                )
            })
            .collect();
        in_parallel(patches).await?;
        if_planted!("undrained-fence" => return Ok(()));
        // Consul checks rights before a write enters its log. So writes can follow the fence there, and a snapshot does
        // not wait for them.
        sleep::<R>(DRAIN_TIME).await;
        self.consul.barrier().await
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
