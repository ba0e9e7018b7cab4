//! The leader's side of `muster migrate`.

use super::copies::CopyKind;
use super::takeover::give_consul_up;
use super::{ConsulClient, Migrations, Migrator, OPERATOR_WAIT, QUORUM_TIMEOUT, commit_step};
use crate::rules::bridge::{announce, cancel};
use crate::rules::host_start::{fingerprint, key_fingerprint};
use crate::rules::mirror::{MirrorSide, hosts};
use crate::rules::steering::{OperatorStep, step_for};
use futures_util::future::BoxFuture;
use muster_agent::cluster::requests::{AttemptEnd, Router};
use muster_agent::wire::{AgentResponse, Refusal};
use muster_api::migration::{ClusterRequirements, MigrationOperation, MigrationStatus, NodeLock};
use muster_config::IdentityMode;
use muster_model::{FormatLevel, Instant, NodeName, quote, sha256};
use muster_raft::{Consistency, Raft};
use muster_runtime::{Runtime, timeout};
use muster_state::State;
use muster_state::migration::{Migration, MigrationPhase, MigrationSource, MigrationStep};
use muster_state::nodes::fold;
use muster_tls::ServerTrust;
use std::collections::BTreeSet;

const KEEP_FEDERATED: &str = "Keep Consul's servers until the other datacenters have moved: those still use them (docs/operate/migrate.md).";
const AWAITS_BACKUP: &str =
    "Run 'muster migrate takeover BACKUP' again, or 'muster migrate abort' if Consul is back.";
const MAX_LISTED_LOCKS: usize = 1_000;

/// All locks in Consul.
pub(super) struct ConsulLocks {
    locks: Result<Vec<NodeLock>, String>,
    ended: Instant,
}

/// Executes the operations of `muster migrate`.
pub(super) struct MigrationAdmin<'a, R: Runtime> {
    pub router: &'a Router<R>,
    pub migrations: &'a Migrations<R>,
}

impl<'a, R: Runtime> MigrationAdmin<'a, R> {
    pub(super) fn manage_migration(
        self,
        raft: &'a Raft<R>,
        operation: &'a MigrationOperation,
    ) -> BoxFuture<'a, AttemptEnd<AgentResponse>> {
        Box::pin(async move {
            let Ok(Ok(view)) = raft
                .read_view_within(QUORUM_TIMEOUT, Consistency::Default)
                .await
            else {
                return AttemptEnd::NotTaken;
            };
            let state = &view.state;

            // A new cluster's leader is about to do both.
            let awaits_format = state.format() < FormatLevel::IDENTITY;
            let is_new =
                awaits_format || self.router.access().is_enabled() && !state.acl().is_initialized();
            let migrator = self.migrations.current.load_full();

            let done = match (operation, state.migration()) {
                (MigrationOperation::Status, _) => Ok(self.migration_status(state)),
                (MigrationOperation::Check(_) | MigrationOperation::Start(_), _) if is_new => {
                    return AttemptEnd::NotTaken;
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
                    return AttemptEnd::NotTaken;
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
        let leading = || migrator.ok_or("this server has lost its leadership");
        let mut dropped = None;
        let mut held_locks = Vec::new();

        match step_for(migration, operation)? {
            OperatorStep::Abort => {
                commit_step(raft, 0, MigrationStep::Abort).await?;
                if let Some(migrator) = migrator {
                    _ = timeout::<R, _>(QUORUM_TIMEOUT, migrator.refresh(CopyKind::Catalog)).await;
                }
            }
            OperatorStep::TakeOver(dead) => give_consul_up(raft, migration, dead).await?,
            OperatorStep::Switch(options) => {
                dropped = Some(leading()?.begin_switch(options).await?)
            }
            OperatorStep::Announce { node, back } => leading()?.announce(node, back).await?,
            OperatorStep::CancelMove(node) => leading()?.cancel_move(node).await?,
            OperatorStep::ListLocks(nodes) => held_locks = leading()?.list_locks(nodes).await?,
            OperatorStep::Report => {}
        }

        let status = self.migration_status(&raft.view().state);
        Ok(MigrationStatus {
            set_aside: dropped.unwrap_or(status.set_aside),
            held_locks,
            ..status
        })
    }

    fn requirements(&self, state: &State, migrator: &Migrator<R>) -> ClusterRequirements {
        let config = self.router.config();
        let keyring = migrator.lan.encryption().keyring();
        let keys = keyring.iter().flat_map(|ring| ring.keys());
        let roots = state
            .identity()
            .ca()
            .into_iter()
            .flat_map(|ca| ca.trust.roots());

        ClusterRequirements {
            datacenter: config.datacenter.to_string(),
            acls: self.router.access().is_enabled(),
            secure: config.identity.mode == IdentityMode::Secure,
            gossip_keys: keys.map(key_fingerprint).collect(),
            allows_plaintext_gossip: !config.encryption.verify_incoming
                && !config.encryption.verify_outgoing,
            roots: roots
                .map(|root| fingerprint(&sha256(&root.certificate)))
                .collect(),
            issues_certificates: config.tls.accepts_enrollment,
            consul_issues_certificates: migrator
                .survey
                .get()
                .is_some_and(|it| it.issues_certificates),
        }
    }

    fn migration_status(&self, state: &State) -> MigrationStatus {
        let Some(migration) = state.migration() else {
            return MigrationStatus::default().advised();
        };
        let migrator = self.migrations.current.load_full();
        let migrator =
            migrator.filter(|it| migration.is_following() && it.consul.source == migration.source);

        let mut status = migrator
            .as_ref()
            .map(|it| it.copies.report(R::now()))
            .unwrap_or_default();
        if let Some(survey) = migrator.as_ref().and_then(|it| it.survey.get()) {
            status.warnings = survey.warnings(self.router.config());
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
            requirements: migrator.map(|it| self.requirements(state, &it)),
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

        let has_acls = self.router.access().settings().enabled;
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
        let settings = self.router.access().settings();
        let datacenter = self.router.config().datacenter.as_str();
        let acls = |policy: Option<&str>| {
            policy.map_or("no ACLs".to_owned(), |policy| {
                format!("ACLs with default_policy = {}", quote(policy))
            })
        };

        let mut differences = Vec::new();
        for address in &source.addresses {
            let server = ConsulClient::<R>::at(source, address, ServerTrust::Verified).await?;
            let survey = server.survey().await?;
            survey.check()?;
            server.check_writable().await?;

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

            for warning in survey.warnings(self.router.config()) {
                if !differences.contains(&warning) {
                    differences.push(warning);
                }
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
        Ok(differences)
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

    /// A request shares the listing that is running when it arrives. Its caller may be gone by its turn, and a listing
    /// for each would keep Consul busy.
    async fn list_locks(&self, nodes: &[NodeName]) -> Result<Vec<NodeLock>, String> {
        let arrived = R::now();
        let mut last = self.lock_listing.lock().await;

        let listing = match last.take().filter(|it| it.ended > arrived) {
            Some(shared) => shared,
            None => ConsulLocks {
                locks: self.consul.held_locks(OPERATOR_WAIT).await,
                ended: R::now(),
            },
        };
        let all = last.insert(listing).locks.as_ref().map_err(String::clone)?;

        let nodes = BTreeSet::from_iter(nodes.iter().map(|name| fold(name.as_str())));
        let theirs = all.iter().filter(|lock| nodes.contains(&fold(&lock.node)));
        Ok(theirs.take(MAX_LISTED_LOCKS).cloned().collect())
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
