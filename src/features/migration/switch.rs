//! The switch: fence Consul, pause requests, stage its snapshot, and activate that in one log entry.
//!
//! The fence takes two requests for each policy, so it is set before the pause. Keys cannot be copied earlier: only a
//! snapshot has them all at one index, together with their sessions.
//!
//! [`PhaseRun`] decides what comes next. This file carries out its actions.

use super::copies::{CopyKind, in_batches, in_parallel};
use super::{Migrator, OPERATOR_WAIT, RETRY_INTERVAL, commit, commit_step, until};
use crate::rules::exchange::ConsulRequest;
use crate::rules::fence;
use crate::rules::mirror::{STAND_IN, release, rename_check};
use crate::rules::phases::{PhaseAction, PhaseEvent, PhaseProgress, PhaseRun};
use crate::rules::steering::{check_switch, check_trial, refusals};
use futures_util::FutureExt;
use muster_agent::cluster::archives::restore_pieces;
use muster_api::migration::{MigrationStatus, SwitchOptions};
use muster_consul::record::ConsulRow;
use muster_consul::{ImportAction, KeyImport};
use muster_model::{AclId, FormatLevel};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::acl::{AclRow, AclRowId, AclTables, AuthRow};
use muster_state::checks::SERF_HEALTH;
use muster_state::migration::{Migration, MigrationStep};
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
/// How long requests are paused while Consul prepares its snapshot, besides the time that a trial has taken.
const PAUSED_SNAPSHOT_WAIT: Duration = Duration::from_secs(50);

/// Muster may have been down for long, and the operator has then gone back to Consul.
const UNBLOCKED: &str = "the switch was interrupted, and Consul has no write block now: try again";

/// What an operator has allowed one switch.
#[derive(Default, Clone)]
pub(super) struct SwitchAllowance {
    /// The reasons of the snapshot's rows that may be dropped.
    dropped: BTreeSet<String>,
    max_pause: Option<Duration>,
    expected_pause: Duration,
    /// Whether this leader has begun the switch.
    is_own: bool,
}

/// Does the work of the epoch of `migration`. `migrator` is there while Consul decides.
pub(super) async fn run_epoch<R: Runtime>(
    raft: &Raft<R>,
    migrator: Option<&Migrator<R>>,
    migration: &Migration,
) -> Result<(), String> {
    let max_pause = migrator.and_then(|it| it.allowance().max_pause);
    let Some(mut run) = PhaseRun::of(migration, R::now(), max_pause) else {
        return Ok(());
    };

    loop {
        let action = match run.progress() {
            PhaseProgress::Perform(action) => action.clone(),
            PhaseProgress::Ended(outcome) => return outcome.clone().map_err(|it| it.to_string()),
        };

        let performed = perform(raft, migrator, migration, action).boxed();
        let event = match run.deadline() {
            Some(deadline) => timeout::<R, _>(deadline.since(R::now()), performed)
                .await
                .unwrap_or(Ok(PhaseEvent::TimedOut)),
            None => performed.await,
        };
        run.handle(R::now(), event.unwrap_or_else(PhaseEvent::Failed));
    }
}

async fn perform<R: Runtime>(
    raft: &Raft<R>,
    migrator: Option<&Migrator<R>>,
    migration: &Migration,
    action: PhaseAction,
) -> Result<PhaseEvent, String> {
    let migrator = || migrator.expect("only a phase in which Consul decides has this action");
    let epoch = migration.epoch;

    match action {
        PhaseAction::FindMover => return migrator().find_mover().await.map(PhaseEvent::Mover),
        PhaseAction::StageSnapshot(mover) => {
            let staged = migrator().stage_snapshot(migration, mover).await;
            return staged.map(PhaseEvent::Staged);
        }
        PhaseAction::SetFence(mover) => migrator().set_fence(migration, mover).await?,
        PhaseAction::DrainWrites => {
            // Consul checks rights before a write enters its log. So writes can follow the fence there, and a snapshot
            // does not wait for them.
            sleep::<R>(DRAIN_TIME).await;
            migrator().consul.barrier().await?;
        }
        PhaseAction::Pause => {
            let kinds = [CopyKind::Catalog];
            migrator()
                .enter_stage(epoch, &kinds, MigrationStep::Pause)
                .await?;
        }
        PhaseAction::LiftFence => migrator().refresh(CopyKind::Acls).await?,
        PhaseAction::EndFailedSessions => end_failed_sessions(raft).await?,
        PhaseAction::ReleaseCopies => {
            let changes = release(&raft.view().state);
            for batch in in_batches(changes) {
                commit_step(raft, epoch, MigrationStep::Mirror(batch)).await?;
            }
            tracing::info!("migration: switched; stop Consul's servers");
        }
        PhaseAction::Commit(step) => {
            if let MigrationStep::Lift(error) = &step {
                tracing::warn!(
                    error,
                    "migration: the switch has failed; lifting the write block"
                );
            }
            commit_step(raft, epoch, step).await?;
        }
    }
    Ok(PhaseEvent::Done)
}

impl<R: Runtime> Migrator<R> {
    fn allowance(&self) -> SwitchAllowance {
        self.allowance.lock().expect("no panic while held").clone()
    }

    /// Rehearses the switch, and begins it. Returns the objects that it drops.
    pub(super) async fn begin_switch(&self, options: SwitchOptions) -> Result<Vec<String>, String> {
        let survey = self.consul.survey().await?;
        let kinds = [CopyKind::Acls, CopyKind::Queries, CopyKind::Catalog];
        in_parallel(kinds.map(|kind| self.refresh(kind)).into()).await?;

        let (view, migration) = self.current().await?;
        let status = MigrationStatus {
            fence_gaps: survey.fence_gaps(view.state.acl().rows()),
            ..self.copies.report(R::now())
        };
        check_switch(&status, options)?;

        let trial = self.consul.try_snapshot(&survey, OPERATOR_WAIT).await?;
        let refused = refusals(&trial.report);
        let dropped = check_trial(&self.copies.skipped(), &refused, trial.pause, options)?;

        *self.allowance.lock().expect("no panic while held") = SwitchAllowance {
            dropped: refused,
            max_pause: options.max_pause,
            expected_pause: trial.pause,
            is_own: true,
        };
        let is_forced = !status.fence_gaps.is_empty();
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
        Ok(dropped)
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
            let has_work =
                |now: &Migration| now.is_following() && PhaseRun::of(now, R::now(), None).is_some();
            let migration = until(&self.raft, has_work).await;

            let run = run_epoch(&self.raft, Some(self), &migration);
            tokio::select! {
                biased;
                _ = until(&self.raft, |now| now.epoch != migration.epoch) => {}
                () = run.then(|_| sleep::<R>(RETRY_INTERVAL)) => {}
            }
        }
    }

    /// The original rights, if this server still leads in the epoch of `migration`.
    async fn original_acls(&self, migration: &Migration) -> Result<AclTables, String> {
        match self.current().await {
            Ok((view, now)) if now.epoch == migration.epoch => Ok(view.state.acl().clone()),
            _ => Err("the leader has changed".to_owned()),
        }
    }

    async fn find_mover(&self) -> Result<Option<AclId>, String> {
        // A fence would also stop the writers of the other datacenters.
        if self.consul.survey().await?.federated {
            return Ok(None);
        }
        Ok(self.consul.mover().await?.map(|token| token.accessor))
    }

    /// Stages Consul's snapshot with the original rights, and returns the ID of that restore.
    async fn stage_snapshot(
        &self,
        migration: &Migration,
        mover: Option<AclId>,
    ) -> Result<u128, String> {
        let own = self.original_acls(migration).await?;
        let SwitchAllowance {
            dropped,
            expected_pause,
            ..
        } = self.allowance();

        let wait = PAUSED_SNAPSHOT_WAIT + expected_pause;
        let mut snapshot = self.consul.snapshot(KeyImport::All, wait).await?;
        snapshot
            .report
            .0
            .retain(|line| line.action != ImportAction::Refused || !dropped.contains(&line.reason));
        snapshot.check(&self.datacenter)?;

        let is_fence =
            |row: &AuthRow| matches!(row, AuthRow::Acl(row, _) if fence::is_fence_policy(row));
        if mover.is_some() && !snapshot.rows.acl.iter().any(is_fence) {
            return Err(UNBLOCKED.to_owned());
        }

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
                    "/v1/{} was written in Consul while the write block was set: try again",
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
        Ok(restore)
    }

    async fn set_fence(&self, migration: &Migration, mover: AclId) -> Result<(), String> {
        let own = &self.original_acls(migration).await?;

        // That of an earlier switch has an outdated record.
        let policies = self
            .consul
            .json(ConsulRequest::read("acl/policies"))
            .await?;
        let policies = ConsulRow(&policies).each(Ok)?;
        let earlier = policies
            .iter()
            .find(|it| it.0["Name"] == fence::FENCE_POLICY);
        let target = match earlier {
            Some(policy) => fence::path(AclRowId::Policy(policy.id("ID", AclId::parse)?)),
            None if self.allowance().is_own => "acl/policy".to_owned(),
            None => return Err(UNBLOCKED.to_owned()),
        };
        let request = ConsulRequest::put(target, &fence::fence_policy(own));
        self.consul.json(request).await?;

        let patches = migration.copied.iter().filter_map(|id| {
            let fields = fence::fenced_fields(&own.row(*id)?, mover, own)?;
            Some(self.consul.fence_row(*id, fields, mover, own).boxed())
        });
        in_parallel(patches.collect()).await.map(drop)
    }
}

async fn end_failed_sessions<R: Runtime>(raft: &Raft<R>) -> Result<(), String> {
    let state = raft.view().state.clone();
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
    Ok(())
}
