//! The leader's side of `muster migrate`.

use super::copies::CopyKind;
use super::{ConsulClient, Migrator, QUORUM_TIMEOUT, commit_step};
use crate::cluster::requests::{AttemptEnd, Router};
use crate::wire::{AgentResponse, Refusal};
use futures_util::future::{BoxFuture, join_all};
use muster_api::migration::{MigrationOperation, MigrationStatus, SwitchOptions};
use muster_logic::migration::bridge::{announce, cancel};
use muster_logic::migration::mirror::{MirrorSide, hosts};
use muster_model::{FormatLevel, NodeName, quote};
use muster_raft::{Consistency, Raft};
use muster_runtime::{Runtime, timeout};
use muster_state::State;
use muster_state::migration::{Migration, MigrationPhase, MigrationSource, MigrationStep};
use muster_state::nodes::fold;

const KEEP_FEDERATED: &str = "Keep Consul's servers until the other datacenters have moved: those still use them (docs/operate/migrate.md).";
const AWAITS_BACKUP: &str =
    "Run 'muster migrate takeover BACKUP' again, or 'muster migrate abort' if Consul is back.";

impl<R: Runtime> Router<R> {
    pub(crate) fn manage_migration<'a>(
        &'a self,
        raft: &'a Raft<R>,
        operation: &'a MigrationOperation,
    ) -> BoxFuture<'a, AttemptEnd<AgentResponse>> {
        Box::pin(async move {
            let Ok(Ok(view)) = raft
                .read_view_within(QUORUM_TIMEOUT, Consistency::Default)
                .await
            else {
                return AttemptEnd::Again;
            };
            let state = &view.state;

            // A new cluster's leader is about to do both.
            let awaits_format = state.format() < FormatLevel::IDENTITY
                && self.directory().format() >= FormatLevel::IDENTITY;
            let is_new =
                awaits_format || self.access().is_enabled() && !state.acl().is_initialized();
            let migrator = self.migrator().current.load_full();

            let done = match (operation, state.migration()) {
                (MigrationOperation::Status, _) => Ok(self.migration_status(state)),
                (MigrationOperation::Check(_) | MigrationOperation::Start(_), _) if is_new => {
                    return AttemptEnd::Again;
                }
                (MigrationOperation::Check(source), _) => {
                    let checked = self.check_source(raft, state, source).await;
                    Ok(MigrationStatus {
                        errors: checked.clone().err().into_iter().collect(),
                        warnings: checked.unwrap_or_default(),
                        ..self.migration_status(state)
                    })
                }
                (MigrationOperation::Start(source), _) => {
                    self.start_migration(raft, state, source).await
                }
                (_, None) => Err("no migration was started: run 'muster migrate start'".to_owned()),
                (_, Some(migration)) if migration.is_following() && migrator.is_none() => {
                    return AttemptEnd::Again;
                }
                (_, Some(migration)) => {
                    self.steer_migration(raft, migration, migrator.as_deref(), operation)
                        .await
                }
            };

            let response = done.map(|status| AgentResponse::Migration(Box::new(status)));
            AttemptEnd::Done(response.map_err(Refusal::Refused))
        })
    }

    /// Executes an operation on a migration that was started. `migrator` is there while Consul decides.
    async fn steer_migration(
        &self,
        raft: &Raft<R>,
        migration: &Migration,
        migrator: Option<&Migrator<R>>,
        operation: &MigrationOperation,
    ) -> Result<MigrationStatus, String> {
        let following = migrator.filter(|_| migration.phase == MigrationPhase::Following);
        let mut dropped = None;

        match (operation, following) {
            (MigrationOperation::Abort, _) => {
                commit_step(raft, 0, MigrationStep::Abort).await?;
                if let Some(migrator) = migrator {
                    _ = timeout::<R, _>(QUORUM_TIMEOUT, migrator.refresh(CopyKind::Catalog)).await;
                }
            }
            (MigrationOperation::TakeOver, _) => give_consul_up(raft, migration).await?,
            (MigrationOperation::Switch { force }, Some(migrator)) => {
                let options = SwitchOptions {
                    force: *force,
                    ..SwitchOptions::default()
                };
                migrator.begin_switch(options).await?;
            }
            (MigrationOperation::SwitchWith(options), Some(migrator)) => {
                dropped = Some(migrator.begin_switch(*options).await?)
            }
            (MigrationOperation::Host { node, back }, Some(migrator)) => {
                migrator.announce(node, *back).await?
            }
            (MigrationOperation::CancelHost(node), Some(migrator)) => {
                migrator.cancel_move(node).await?
            }
            _ if migration.phase == MigrationPhase::Lifting => {
                return Err("the fence of the last switch is still being lifted: see 'muster migrate status'".to_owned());
            }
            (MigrationOperation::Host { .. } | MigrationOperation::CancelHost(_), None) => {
                return Err("the switch has begun: just replace the host's agent".to_owned());
            }
            // The switch has begun already.
            _ => {}
        }

        let status = self.migration_status(&raft.view().state);
        Ok(match dropped {
            Some(set_aside) => MigrationStatus {
                set_aside,
                ..status
            },
            None => status,
        })
    }

    fn migration_status(&self, state: &State) -> MigrationStatus {
        let Some(migration) = state.migration() else {
            return MigrationStatus::default().advised();
        };
        let migrator = self.migrator().current.load_full();
        let migrator =
            migrator.filter(|it| migration.is_following() && it.consul.source == migration.source);

        let mut status = migrator
            .as_ref()
            .map(|it| it.copies.report(R::now()))
            .unwrap_or_default();
        if let Some(survey) = migrator.as_ref().and_then(|it| it.survey.get()) {
            status.warnings = survey.limits.differences(self.config());
            status.fence_gaps = survey.fence_gaps(state.acl().rows());
        }
        if status.hosts.is_empty() {
            let muster = MirrorSide {
                nodes: state.catalog_rows(),
                ..MirrorSide::default()
            };
            status.hosts = hosts(&muster, &MirrorSide::default());
        }

        let mut status = MigrationStatus {
            phase: Some(migration.phase),
            aborted: migration.is_aborted,
            addresses: migration.source.addresses.clone(),
            failure: migration.failure.clone(),
            ..status
        }
        .advised();

        if state.awaits_backup() {
            AWAITS_BACKUP.clone_into(&mut status.next_step);
        }
        if migration.phase == MigrationPhase::Switched && migration.optional.is_federated {
            KEEP_FEDERATED.clone_into(&mut status.next_step);
        }
        status
    }

    async fn start_migration(
        &self,
        raft: &Raft<R>,
        state: &State,
        source: &MigrationSource,
    ) -> Result<MigrationStatus, String> {
        self.check_source(raft, state, source).await?;

        let has_acls = self.access().settings().enabled;
        commit_step(raft, 0, MigrationStep::Start(source.clone(), has_acls)).await?;
        Ok(self.migration_status(&raft.view().state))
    }

    /// Fails unless this cluster can follow `source` at each of its addresses. Returns the settings that differ.
    async fn check_source(
        &self,
        raft: &Raft<R>,
        state: &State,
        source: &MigrationSource,
    ) -> Result<Vec<String>, String> {
        if state.acl().replicated().is_some() {
            return Err("this datacenter replicates its ACLs from a primary: move it with a snapshot (docs/operate/migrate.md)".to_owned());
        }
        state.check_migration_start()?;

        let consul = ConsulClient::<R>::new(source.clone()).await?;
        let settings = self.access().settings();
        let datacenter = self.config().datacenter.as_str();
        let acls = |policy: Option<&str>| {
            policy.map_or("no ACLs".to_owned(), |policy| {
                format!("ACLs with default_policy = {}", quote(policy))
            })
        };

        let mut differences = Vec::new();
        for address in &source.addresses {
            let survey = ConsulClient::<R>::at(source, address)
                .await?
                .survey()
                .await?;
            survey.check()?;

            if !survey.datacenter.eq_ignore_ascii_case(datacenter) {
                let [old, new] = [&survey.datacenter, datacenter].map(quote);
                return Err(format!(
                    "{address} is in the datacenter {old}, and this is {new}: start Muster's servers with datacenter = {old}"
                ));
            }

            let old = acls(survey.default_policy.as_deref());
            let new = acls(settings.enabled.then(|| settings.default_policy.as_str()));
            if old != new {
                return Err(format!(
                    "Consul has {old}, and Muster has {new}: give Muster's agents Consul's acl block"
                ));
            }
            differences = survey.limits.differences(self.config());
        }

        let catalog = consul.catalog().await?.nodes;
        let is_taken = |name: &&NodeName| {
            catalog
                .get(&fold(name.as_str()))
                .is_some_and(|rows| rows.node.0.origin().is_none())
        };
        if let Some(name) = raft
            .configuration()
            .servers
            .values()
            .map(|one| &one.server.name)
            .find(is_taken)
        {
            return Err(format!(
                "the old cluster has a node named {name} too: check the address, or give Muster's servers other node names"
            ));
        }
        Ok(differences)
    }
}

/// A server without a quorum counts as alive too: it could regain one, and two clusters would then grant each lock.
async fn give_consul_up<R: Runtime>(raft: &Raft<R>, migration: &Migration) -> Result<(), String> {
    if !migration.is_following() {
        return Err(
            "the switch is done: restore backups with 'muster snapshot restore'".to_owned(),
        );
    }

    let source = &migration.source;
    let pings = source.addresses.iter().map(|address| async move {
        Ok::<_, String>(ConsulClient::<R>::at(source, address).await?.ping().await)
    });
    for (address, responds) in source.addresses.iter().zip(join_all(pings).await) {
        if responds? {
            return Err(format!(
                "Consul still responds at {address}. If it has a leader, run 'muster migrate switch', which loses nothing. \
                 Otherwise stop its remaining servers first"
            ));
        }
    }

    commit_step(raft, migration.epoch, MigrationStep::AwaitBackup).await
}

impl<R: Runtime> Migrator<R> {
    /// Returns once both clusters have the host's bridge.
    async fn announce(&self, node: &NodeName, back: bool) -> Result<(), String> {
        // The new agent needs its tokens, and the host may be new.
        self.refresh(CopyKind::Acls).await?;
        self.refresh(CopyKind::Catalog).await?;
        let (view, migration) = self.current().await?;
        if let Some(bridge) = announce(&view.state, node, back, R::wall())? {
            commit_step(
                &self.raft,
                migration.epoch,
                MigrationStep::Mirror(vec![bridge]),
            )
            .await?;
            // The first round fills the bridge, and the second empties the copy that it stands in for.
            self.refresh(CopyKind::Catalog).await?;
            self.refresh(CopyKind::Catalog).await?;
        }
        Ok(())
    }

    async fn cancel_move(&self, node: &NodeName) -> Result<(), String> {
        let (view, migration) = self.current().await?;
        let expiry = cancel(&view.state, node)?;
        commit_step(
            &self.raft,
            migration.epoch,
            MigrationStep::Mirror(vec![expiry]),
        )
        .await?;

        // The first round removes the bridge, and the second notices that.
        self.refresh(CopyKind::Catalog).await?;
        self.refresh(CopyKind::Catalog).await
    }
}
