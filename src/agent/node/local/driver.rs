//! Background tasks of local registrations: scheduling checks, syncing the catalog and persisting check states.

use super::core::CatalogRequest;
use super::tokens::RegisteredTokens;
use super::write_failures::row_of;
use super::{LocalAgent, NotStored, records};
use crate::cluster::requests::CallOrigin;
use crate::cluster::requests::Router;
use crate::gossip::{GossipPool, PoolNotice};
use crate::support::lifecycle::Lifecycle;
use crate::support::meters::AgentCount;
use crate::wire::{Answered, Refusal};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use muster_acl::Denial;
use muster_model::{CheckStatus, Index, Instant, Secret};
use muster_node::antientropy::{self, WriteOutcome};
use muster_node::local::{FileChange, LocalChange};
use muster_query::{Query, ReadOptions, Rows, WholeNode};
use muster_runtime::{Runtime, sleep, without_disk};
use muster_state::journal::RemovalCause;
use muster_state::{CatalogCommand, Command, NodeUpdate, Reply, WriteOrder};
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

/// The longest delay between two rounds of writing check states. More frequent changes are coalesced.
const STATES_PAUSE: Duration = Duration::from_secs(1);
/// The delay per state written. With few changes they are written almost at once, so that a crash loses nothing.
const STATE_PAUSE: Duration = Duration::from_millis(20);

/// The interval of the liveness record. A crashed agent may seem to have died up to this much earlier.
const LIFE_PAUSE: Duration = Duration::from_secs(5);

/// The work found by one iteration of the driver.
pub(super) struct DueWork {
    requests: Vec<CatalogRequest>,
    given_up: BTreeSet<Arc<str>>,
    deadline: Option<Instant>,
}

/// A guard: states are persisted as they change while it exists.
struct StateKeeper<'a, R: Runtime>(&'a LocalAgent<R>);

impl<R: Runtime> Drop for StateKeeper<'_, R> {
    fn drop(&mut self) {
        self.0.step(|core, _| core.stop_keeping());
    }
}

impl<R: Runtime> LocalAgent<R> {
    pub(super) fn look(&self) -> DueWork {
        self.step(|core, now| {
            core.turn(now, self);
            DueWork {
                requests: core.take_requests(),
                given_up: core.take_given_up(),
                deadline: core.set_alarm(),
            }
        })
    }

    /// Passes an input to the state machine that syncs the catalog.
    pub fn tell(&self, input: antientropy::SyncInput) {
        self.step(|core, now| core.tell(now, input));
    }

    /// Persists check states and the liveness record until it is dropped.
    pub(super) async fn write_states_as_they_change(&self) {
        let _until_dropped = StateKeeper(self);
        let mut last = Ok(());
        loop {
            tokio::select! {
                biased;
                () = self.0.urgent.notified() => {}
                () = self.0.states.notified() => {}
                () = sleep::<R>(LIFE_PAUSE) => {}
            }
            let (states, unkept) =
                self.step(|core, now| (core.take_states(now), core.take_unkept()));
            let states = Arc::new(states);
            let backoff = (STATE_PAUSE * states.len() as u32).min(STATES_PAUSE);
            let written = self.write_states(states.clone()).await;
            if let Err(warning) = &written {
                if last.as_ref().err().map(discriminant) != Some(discriminant(warning)) {
                    log_unwritten(warning);
                }
                for waiter in unkept {
                    let _ = waiter.send(warning.clone());
                }
                // They wait for the next round, so nobody is woken.
                self.0
                    .core
                    .lock()
                    .expect("no panic while held")
                    .put_back_states(Arc::unwrap_or_clone(states));
            } else {
                drop(unkept);
            }
            last = written;
            self.0.records_written.notify_one();
            self.pause_unless_somebody_waits(backoff).await;
        }
    }

    async fn pause_unless_somebody_waits(&self, backoff: Duration) {
        tokio::select! {
            biased;
            // Passed on to the round that follows.
            () = self.0.urgent.notified() => self.0.urgent.notify_one(),
            () = sleep::<R>(backoff) => {}
        }
    }

    /// Persists the final check states.
    pub(super) async fn write_last_states(&self, states: Vec<FileChange>) {
        if let Err(warning) = self.write_states(Arc::new(states)).await {
            log_unwritten(&warning);
        }
    }

    async fn write_states(&self, states: Arc<Vec<FileChange>>) -> Result<(), NotStored> {
        let (disk, writing) = (self.0.disk.clone(), self.0.writing.clone());
        let written = R::spawn_blocking(move || {
            let _turn = writing.lock().expect("no panic while held");
            records::write_states(&disk, &states)
        });
        let written = written.await;
        written.unwrap_or_else(|error| Err(NotStored::OldStateKept(error.to_string())))
    }
}

fn log_unwritten(warning: &NotStored) {
    tracing::warn!("cannot save the status of checks: {warning}");
}

fn is_in_sync(status: &antientropy::SyncStatus) -> bool {
    status.last_full.is_some() && status.under_way + status.waiting + status.refused == 0
}

/// Test fixtures for Consul wait for these words, some with the name of its logger.
fn log_first_sync() {
    tracing::info!("agent: Synced node info");
}

/// Keeps the catalog, the disk and the alias checks in sync with the registrations.
pub struct RegistrationDriver<R: Runtime> {
    /// The agent's own node, which holds the registrations.
    pub local: LocalAgent<R>,
    /// Reads and writes the catalog.
    pub router: Arc<Router<R>>,
    /// Supplies the cluster size, and events about new servers. An agent without gossip reports them itself.
    pub lan: Option<GossipPool<R>>,
    /// Tells when the agent is stopping.
    pub lifecycle: Lifecycle,
    /// The tokens that rows were registered with, for their removal.
    pub tokens: Mutex<RegisteredTokens>,
}

impl<R: Runtime> RegistrationDriver<R> {
    /// Runs until the agent begins to leave.
    pub async fn sync_registrations(&self) {
        let working = async {
            tokio::join!(
                self.drive(),
                self.local.write_states_as_they_change(),
                Box::pin(self.local.keep_consuls_files()),
                self.follow_aliases(),
                Box::pin(self.serve_maintenance_requests()),
                self.notify_members()
            );
        };
        tokio::select! {
            biased;
            () = self.lifecycle.leaving() => {}
            () = without_disk("anti-entropy", working) => {}
        }
    }

    async fn drive(&self) {
        let local = &self.local;
        let first_sync = Once::new();
        let mut under_way: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        loop {
            let DueWork {
                requests,
                given_up,
                deadline,
            } = local.look();
            // After a restart the catalog may need no write.
            if !first_sync.is_completed() && is_in_sync(&local.sync_status()) {
                first_sync.call_once(log_first_sync);
            }
            // No limit is needed here: anti-entropy limits its requests, and each service is given up once.
            under_way.extend(
                requests
                    .into_iter()
                    .map(|request| self.run(request, &first_sync).boxed()),
            );
            under_way.extend(
                given_up
                    .into_iter()
                    .map(|service| self.give_up(service).boxed()),
            );
            tokio::select! {
                biased;
                () = local.0.driver.notified() => {}
                Some(()) = under_way.next(), if !under_way.is_empty() => {}
                () = until::<R>(deadline) => {}
            }
        }
    }

    fn count_denial(&self, command: &CatalogCommand) {
        self.router.meters().count(match command {
            CatalogCommand::Register {
                service: Some(_), ..
            } => AgentCount::ServiceDenied,
            CatalogCommand::Register { checks, .. } if !checks.is_empty() => {
                AgentCount::CheckDenied
            }
            CatalogCommand::Register { .. } => AgentCount::NodeDenied,
            _ => return,
        });
    }

    async fn run(&self, request: CatalogRequest, first_sync: &Once) {
        let input = match request {
            CatalogRequest::Fetch(fetch) => match self.fetch_own_node().await {
                Some(found) => {
                    self.notice_maintenance_requests(found.as_ref());
                    antientropy::SyncInput::Fetched { fetch, found }
                }
                None => antientropy::SyncInput::FetchFailed(fetch),
            },
            CatalogRequest::Write(write, mut order, command, token) => {
                if let CatalogCommand::DeregisterService { service, .. } = &*command {
                    order.optional.cause = self.local.0.removals.of(service);
                }
                self.local.keep_life(order.life).await;
                let row = row_of(&command);
                let outcome = match self.write(&order, &command, token).await {
                    Err(denial) if denial.is_denial() => {
                        self.count_denial(&command);
                        WriteOutcome::Denied(denial.to_string())
                    }
                    Ok((_, Reply::Superseded { life })) => WriteOutcome::Superseded { life },
                    Ok((_, reply)) => {
                        tracing::debug!(row, "anti-entropy: synced a registration");
                        self.local.write_failures().succeeded(&row);
                        if let CatalogCommand::DeregisterService { service, .. } = &*command {
                            self.local.0.removals.forget(service);
                        }
                        reply
                            .settled()
                            .map_or_else(WriteOutcome::Refused, |_| WriteOutcome::Done)
                    }
                    Err(refusal) => {
                        if self.local.write_failures().failed(&row, &refusal) {
                            tracing::warn!(row, %refusal, "anti-entropy: a registration keeps failing to sync; retrying");
                        } else {
                            tracing::debug!(row, %refusal, "anti-entropy: cannot sync a registration; retrying later");
                        }
                        WriteOutcome::Unknown
                    }
                };
                let has_node = matches!(
                    *command,
                    CatalogCommand::Register {
                        update: NodeUpdate::Apply,
                        ..
                    }
                );
                if has_node && matches!(outcome, WriteOutcome::Done) {
                    first_sync.call_once(log_first_sync);
                }
                antientropy::SyncInput::Written { write, outcome }
            }
        };
        self.local.tell(input);
    }

    /// A denied write had no effect, so the next token may retry it with the same sequence number.
    async fn write(
        &self,
        order: &WriteOrder,
        command: &CatalogCommand,
        token: Option<Secret>,
    ) -> Result<(Index, Reply), Refusal> {
        let mut denials = Vec::new();
        for writer in self.writers(command, token) {
            let mut ordered = Command::Ordered {
                order: order.clone(),
                command: command.clone(),
            };
            ordered.drop_tag_checks_below(self.router.format_in_force());

            match self.router.write(&writer, ordered).await {
                Err(denial) if denial.is_denial() => denials.push(denial.to_string()),
                done => return done,
            }
        }
        // An instance whose token was deleted would stay passing in the catalog forever. The agent may not update it,
        // but may deregister it from its node.
        if let Some(removal) = removal_if_critical(command) {
            let mut order = order.clone();
            order.optional.cause = RemovalCause::TokenDenied;
            match self
                .router
                .write(
                    &self.router.access().itself(),
                    Command::Ordered {
                        order,
                        command: removal,
                    },
                )
                .await
            {
                Ok((_, Reply::Done)) => {
                    denials.push("it is critical, so it was taken out of the catalog".to_owned())
                }
                Err(denial) if denial.is_denial() => {}
                other => return other,
            }
        }
        Err(Denial::Invalid(denials.join("; ")).into())
    }

    pub(super) async fn read_own_node(&self) -> Result<Answered, Refusal> {
        let query = Query::WholeNode {
            node: self.router.config().node_name.to_string(),
        };
        let options = ReadOptions {
            requester: self.router.access().itself(),
            ..ReadOptions::default()
        };
        self.router.read(&query, &options, CallOrigin::Agent).await
    }

    /// This node's rows in the catalog. `None` if the read fails.
    async fn fetch_own_node(&self) -> Option<Option<WholeNode>> {
        let answered = self.read_own_node().await;
        if answered.as_ref().err().is_none_or(Refusal::is_denial) {
            self.tokens
                .lock()
                .expect("no panic while held")
                .begin_round(&self.local.view());
        }
        if let Ok(answered) = &answered {
            self.tokens
                .lock()
                .expect("no panic while held")
                .note_filtered(answered.answer.filtered);
        }
        match answered.map(|answered| answered.answer.rows.into_rows()) {
            Ok(Rows::WholeNode(found)) => Some(found),
            Ok(_) => None,
            // Treated like a token that sees nothing: everything is rewritten, and denials are logged.
            Err(denial) if denial.is_denial() => Some(None),
            Err(refusal) => {
                tracing::debug!(%refusal, "anti-entropy: full sync failed");
                None
            }
        }
    }

    async fn give_up(&self, service: Arc<str>) {
        tracing::warn!(%service, "deregistered: a check of it was critical for longer than deregister_critical_service_after");
        let change = LocalChange::DeregisterService {
            id: service.as_ref().to_owned(),
        };
        self.local.0.removals.note(&change, RemovalCause::Critical);

        if let Err(error) = self.local.withdraw(change).await {
            tracing::warn!(%service, %error, "a service that stays critical is not deregistered yet");
        }
    }

    /// Feeds anti-entropy the pool's size, and events about servers that become reachable.
    async fn notify_members(&self) {
        let Some(lan) = &self.lan else { return };
        let mut events = lan.events();
        let mut leadership = self.router.raft().map(muster_raft::Raft::watch_leadership);
        loop {
            let alive = lan.member_list().alive_count();
            self.local.tell(antientropy::SyncInput::Members(alive));
            let led = async {
                match &mut leadership {
                    Some(leadership) => leadership.changed().await.is_ok(),
                    None => std::future::pending().await,
                }
            };
            let found = tokio::select! {
                biased;
                notice = events.next() => match notice {
                    Some(PoolNotice::Event(event)) => event.member.tag("role") == Some("consul"),
                    Some(PoolNotice::Reconcile) => true,
                    None => return,
                },
                update = led => match update {
                    true => true,
                    false => return,
                },
            };
            if found {
                self.local.tell(antientropy::SyncInput::ServerFound);
            }
        }
    }
}

/// A deregistration of the instance that `command` turns critical, if any.
fn removal_if_critical(command: &CatalogCommand) -> Option<CatalogCommand> {
    let CatalogCommand::Register { node, checks, .. } = command else {
        return None;
    };
    let failed = checks
        .iter()
        .find(|check| check.status == CheckStatus::Critical && !check.service_id.is_empty())?;
    Some(CatalogCommand::DeregisterService {
        node: node.name.clone(),
        service: failed.service_id.clone(),
    })
}

async fn until<R: Runtime>(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => R::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
