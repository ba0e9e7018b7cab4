//! A live migration from Consul. Only the leader takes part: other agents send it their usual RPCs.
//!
//! The phase is replicated, and everything else is derived from the two clusters, so a new leader just continues.

mod admin;
mod client;
mod connections;
mod copies;
mod copy_acls;
mod delegate;
mod forward;
mod gate;
mod mirror;
mod rehearsal;
pub mod rules;
mod survey;
mod switch;
mod takeover;
mod watches;

pub use client::ConsulClient;
pub use rehearsal::Rehearsal;

use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use muster_agent::cluster::leader::LeaderTerms;
use muster_agent::gossip::GossipPool;
use muster_model::{Datacenter, Table, Topic};
use muster_raft::{Consistency, ProposeError, Raft, View};
use muster_runtime::{Runtime, sleep, watch};
use muster_state::Command;
use muster_state::migration::{Migration, MigrationCommand, MigrationPhase, MigrationStep};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const UNSETTLED_DELAY: Duration = Duration::from_millis(20);
/// For a quorum to confirm this leader or commit a step.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long Consul may take for a snapshot that only an operator waits for.
const OPERATOR_WAIT: Duration = Duration::from_secs(550);

/// A server's part in migrations.
pub struct Migrations<R: Runtime> {
    /// The migration that it leads, if any.
    current: ArcSwapOption<Migrator<R>>,
    ledger: Arc<connections::WatchLedger>,
}

impl<R: Runtime> Default for Migrations<R> {
    fn default() -> Migrations<R> {
        Migrations {
            current: ArcSwapOption::empty(),
            ledger: Arc::default(),
        }
    }
}

/// A leader's side of a migration, for one term and one source.
pub(crate) struct Migrator<R: Runtime> {
    raft: Raft<R>,
    lan: GossipPool<R>,
    datacenter: String,
    consul: Arc<ConsulClient<R>>,
    /// As of the beginning of the term.
    survey: OnceLock<survey::ConsulSurvey>,
    gate: gate::WriteGate,
    watches: watches::SharedWatches,
    copies: copies::CopyRounds,
    /// What the operator has allowed the switch that this leader began. A new leader allows nothing.
    allowance: Mutex<switch::SwitchAllowance>,
    /// The last one. It is locked while another is made.
    lock_listing: tokio::sync::Mutex<Option<admin::ConsulLocks>>,
    has_ended: watch::Sender<bool>,
}

/// Waits until this server's view has a migration that is `wanted`.
async fn until<R: Runtime>(raft: &Raft<R>, wanted: impl Fn(&Migration) -> bool) -> Arc<Migration> {
    loop {
        let (index, migration) = {
            let view = raft.view();
            (view.index, view.state.migration().cloned())
        };
        if let Some(migration) = migration.filter(|migration| wanted(migration)) {
            return migration;
        }
        if raft
            .changed(vec![Topic::Table(Table::Migration)], index)
            .await
            .is_err()
        {
            sleep::<R>(RETRY_INTERVAL).await;
        }
    }
}

/// Commits `command` if this server is the leader. It is never forwarded, because another leader has plans of its own.
async fn commit<R: Runtime>(raft: &Raft<R>, command: Command) -> Result<(), String> {
    try_commit(raft, command).await?
}

/// The same. The inner error is the state machine's rejection.
async fn try_commit<R: Runtime>(
    raft: &Raft<R>,
    command: Command,
) -> Result<Result<(), String>, String> {
    // A switch takes many entries, and one that is rejected for a moment must not fail it.
    let proposal = async {
        loop {
            match raft.propose(command.clone()).await {
                Err(ProposeError::Unsettled) => sleep::<R>(UNSETTLED_DELAY).await,
                outcome => return outcome,
            }
        }
    };

    let proposed = raft
        .commit_timeout(QUORUM_TIMEOUT, proposal)
        .await
        .map_err(|_| "no quorum acknowledged the step in time")?;
    let (_, reply) = proposed.map_err(|error| error.to_string())?;
    Ok(reply.settled().map(drop))
}

async fn commit_step<R: Runtime>(
    raft: &Raft<R>,
    epoch: u64,
    step: MigrationStep,
) -> Result<(), String> {
    commit(
        raft,
        Command::Migration(Box::new(MigrationCommand { epoch, step })),
    )
    .await
}

impl<R: Runtime> Migrations<R> {
    /// Leads any migration while this server is the leader.
    pub async fn lead(&self, datacenter: &Datacenter, raft: &Raft<R>, lan: &GossipPool<R>) {
        let mut terms = LeaderTerms::of(raft);
        while let Some(mut term) = terms.next().await {
            let over = async {
                while !term.is_over() {
                    term.news().await;
                }
            };
            let lead = async {
                let migration = until(raft, |migration| {
                    migration.phase != MigrationPhase::Switched
                })
                .await;
                if let Err(error) = self
                    .lead_migration(datacenter, raft, lan, &migration)
                    .boxed()
                    .await
                {
                    tracing::warn!(error, "migration: cannot continue; retrying");
                    sleep::<R>(QUORUM_TIMEOUT).await;
                }
            };
            tokio::select! {
                biased;
                () = over => {}
                () = lead => {}
            }
            if let Some(migrator) = self.current.swap(None) {
                migrator.has_ended.send(true);
            }
        }
    }

    /// Returns when the source is replaced, or Consul no longer decides.
    async fn lead_migration(
        &self,
        datacenter: &Datacenter,
        raft: &Raft<R>,
        lan: &GossipPool<R>,
        migration: &Migration,
    ) -> Result<(), String> {
        if !migration.is_following() {
            return switch::run_epoch(raft, None, migration).await;
        }

        let ledger = self.ledger.clone();
        let migrator = Arc::new(Migrator {
            raft: raft.clone(),
            lan: lan.clone(),
            datacenter: datacenter.to_string(),
            consul: Arc::new(ConsulClient::with_ledger(migration.source.clone(), ledger).await?),
            survey: OnceLock::new(),
            gate: gate::WriteGate::default(),
            watches: watches::SharedWatches::default(),
            copies: copies::CopyRounds::default(),
            allowance: Mutex::default(),
            lock_listing: tokio::sync::Mutex::default(),
            has_ended: watch::channel(false).0,
        });
        self.current.store(Some(migrator.clone()));

        tokio::select! {
            biased;
            _ = until(raft, |now| now.source != migration.source || !now.is_following()) => {}
            () = migrator.run_switches().boxed() => {}
            () = migrator.keep_in_touch().boxed() => {}
            () = migrator.keep_copies(migration.has_acls).boxed() => {}
        }
        Ok(())
    }
}

impl<R: Runtime> Migrator<R> {
    /// Learns Consul's limits, and which of its servers work.
    async fn keep_in_touch(&self) {
        let learn = async {
            while self.survey.get().is_none() {
                match self.consul.survey().await {
                    Ok(survey) => _ = self.survey.set(survey),
                    // The copies report why.
                    Err(_) => sleep::<R>(RETRY_INTERVAL).await,
                }
            }
        };
        tokio::join!(biased; learn, self.consul.keep_probing());
    }

    /// Completes when this server no longer leads with this source.
    async fn ended(&self) {
        _ = self
            .has_ended
            .subscribe()
            .wait_for(|has_ended| *has_ended)
            .await;
    }

    /// A linearizable view in which Consul decides. A deposed leader gets none, so it stops changing Consul.
    async fn current(&self) -> Result<(Arc<View>, Arc<Migration>), String> {
        let view = self
            .raft
            .read_view_within(QUORUM_TIMEOUT, Consistency::Default)
            .await
            .ok()
            .and_then(Result::ok);
        let view = view.ok_or("this server has lost its leadership")?;
        let migration = view
            .state
            .migration()
            .filter(|migration| migration.is_following())
            .cloned()
            .ok_or("the switch is done")?;
        Ok((view, migration))
    }
}
