//! The leader's side of `muster migrate`.

use super::copies::CopyKind;
use super::{ConsulClient, Migrator, QUORUM_TIMEOUT, commit_step};
use crate::agent::cluster::requests::{AttemptEnd, Router};
use crate::agent::wire::{AgentResponse, Refusal};
use crate::api::migration::{MigrationOperation, MigrationStatus};
use crate::logic::migration::mirror::{MirrorSide, announce, hosts};
use crate::model::{FormatLevel, NodeName, quote};
use crate::raft::{Consistency, Raft};
use crate::runtime::{Runtime, timeout};
use crate::state::State;
use crate::state::migration::{MigrationPhase, MigrationSource, MigrationStep};
use crate::state::nodes::fold;
use futures_util::future::BoxFuture;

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
            let (phase, migrator) = (
                view.state.migration().map(|migration| migration.phase),
                self.migrator().load_full(),
            );
            // A new cluster's leader is about to do both.
            let awaits_format = view.state.format() < FormatLevel::IDENTITY
                && self.directory().format() >= FormatLevel::IDENTITY;
            let is_new =
                awaits_format || self.access().is_enabled() && !view.state.acl().is_initialized();
            let done = match (operation, phase, migrator) {
                (MigrationOperation::Status, ..) => Ok(()),
                (MigrationOperation::Start(_), ..) if is_new => return AttemptEnd::Again,
                (MigrationOperation::Start(source), ..) => self.start_migration(raft, &view.state, source).await,
                (_, None, _) => Err("no migration was started: run 'muster migrate start'".to_owned()),
                (MigrationOperation::Abort, _, migrator) => {
                    let aborted = commit_step(raft, 0, MigrationStep::Abort).await;
                    if let Some(migrator) = migrator {
                        _ = timeout::<R, _>(QUORUM_TIMEOUT, migrator.refresh(CopyKind::Catalog)).await;
                    }
                    aborted
                }
                (MigrationOperation::Switch { force }, Some(MigrationPhase::Following), Some(migrator)) => {
                    migrator.begin_switch(*force).await
                }
                (MigrationOperation::Host { node, back }, Some(MigrationPhase::Following), Some(migrator)) => {
                    migrator.announce(node, *back).await
                }
                (_, Some(MigrationPhase::Following), None) => return AttemptEnd::Again,
                (_, Some(MigrationPhase::Lifting), _) => {
                    Err("the fence of the last switch is still being lifted: see 'muster migrate status'".to_owned())
                }
                (MigrationOperation::Switch { .. }, ..) => Ok(()),
                (MigrationOperation::Host { .. }, ..) => Err("the switch has begun: just replace the host's agent".to_owned()),
            };
            AttemptEnd::Done(
                done.map(|()| {
                    AgentResponse::Migration(Box::new(self.migration_status(&raft.view().state)))
                })
                .map_err(Refusal::Refused),
            )
        })
    }

    fn migration_status(&self, state: &State) -> MigrationStatus {
        let Some(migration) = state.migration() else {
            return MigrationStatus::default().advised();
        };
        let migrator = self.migrator().load_full().filter(|migrator| {
            migration.is_following() && migrator.consul.source == migration.source
        });
        let mut status = migrator
            .map(|migrator| migrator.copies.report(R::now()))
            .unwrap_or_default();
        if status.hosts.is_empty() {
            status.hosts = hosts(
                &MirrorSide {
                    nodes: state.catalog_rows(),
                    ..MirrorSide::default()
                },
                &MirrorSide::default(),
            );
        }
        let (addresses, failure) = (
            migration.source.addresses.clone(),
            migration.failure.clone(),
        );
        MigrationStatus {
            phase: Some(migration.phase),
            aborted: migration.is_aborted,
            addresses,
            failure,
            ..status
        }
        .advised()
    }

    /// Changes neither cluster unless every address passes.
    async fn start_migration(
        &self,
        raft: &Raft<R>,
        state: &State,
        source: &MigrationSource,
    ) -> Result<(), String> {
        let (settings, datacenter) = (self.access().settings(), self.config().datacenter.as_str());
        if state.acl().replicated().is_some() {
            return Err("this datacenter replicates its ACLs from a primary: move it with a snapshot (docs/migrate.md)".to_owned());
        }
        let consul = ConsulClient::<R>::new(source.clone()).await?;
        let acls = |policy: Option<&str>| {
            policy.map_or("no ACLs".to_owned(), |policy| {
                format!("ACLs with default_policy = {}", quote(policy))
            })
        };
        for address in &source.addresses {
            let survey = ConsulClient::<R>::new(MigrationSource {
                addresses: vec![address.clone()],
                ..source.clone()
            })
            .await?
            .survey()
            .await?;
            if !survey.datacenter.eq_ignore_ascii_case(datacenter) {
                let [old, new] = [&survey.datacenter, datacenter].map(quote);
                return Err(format!(
                    "{address} is in the datacenter {old}, and this is {new}: start Muster's servers with datacenter = {old}"
                ));
            }
            let (old, new) = (
                acls(survey.default_policy.as_deref()),
                acls(settings.enabled.then(|| settings.default_policy.as_str())),
            );
            if old != new {
                return Err(format!(
                    "Consul has {old}, and Muster has {new}: give Muster's agents Consul's acl block"
                ));
            }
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
        commit_step(
            raft,
            0,
            MigrationStep::Start(source.clone(), settings.enabled),
        )
        .await
    }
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
}
