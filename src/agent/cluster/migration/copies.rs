//! Keeps the copies current. A blocking query triggers a round, which reads both sides and writes the difference.

use super::survey::CATALOG;
use super::{Migrator, RETRY_INTERVAL, commit_step};
use crate::api::migration::{HostPlace, MigrationHost, MigrationStatus};
use crate::gossip::{MemberStatus, Prune};
use crate::logic::consul::record::ConsulRow;
use crate::logic::consul::sessions::read_query;
use crate::logic::migration::exchange::{ConsulRequest, escaped};
use crate::logic::migration::mirror::{CatalogMirror, MirrorSide, SideChanges, hosts};
use crate::logic::migration::writes::catalog_request;
use crate::logic::reconcile::SERVERS;
use crate::model::{Index, Instant, Table, Topic};
use crate::runtime::panics::ChangeInProgress;
use crate::runtime::{Runtime, sleep, timeout};
use crate::state::acl::AclRowId;
use crate::state::migration::MigrationStep;
use crate::state::nodes::fold;
use crate::state::queries::QuerySpec;
use crate::state::{CatalogCommand, QueryCommand, batches};
use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt, stream};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const WATCH_WAIT: Duration = Duration::from_secs(20);
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// Concurrent writes to Consul, which can commit them together.
const MAX_PARALLEL: usize = 8;

/// What a round copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CopyKind {
    Acls,
    Queries,
    Catalog,
}

#[derive(Default)]
pub(super) struct CopyRounds {
    /// Rounds of one kind take turns, or an older one could undo a newer one.
    turns: [tokio::sync::Mutex<RoundMemory>; 3],
    progress: Mutex<[RoundProgress; 3]>,
    hosts: Mutex<Vec<MigrationHost>>,
    /// Muster's nodes that Consul had a copy of in the last round.
    pub in_consul: ArcSwap<BTreeSet<Arc<str>>>,
}

/// What a round leaves for the next.
#[derive(Default)]
struct RoundMemory {
    /// Consul's `ModifyIndex` of each copied ACL row.
    versions: BTreeMap<AclRowId, Index>,
    mirror: CatalogMirror,
}

#[derive(Default)]
struct RoundProgress {
    begun: u64,
    /// The number of the last round that succeeded.
    completed: u64,
    behind_since: Option<Instant>,
    error: Option<String>,
}

impl CopyRounds {
    fn progress(&self) -> MutexGuard<'_, [RoundProgress; 3]> {
        self.progress.lock().expect("no panic while held")
    }

    pub fn report(&self, now: Instant) -> MigrationStatus {
        let progress = self.progress();
        let lag = progress
            .iter()
            .filter_map(|one| one.behind_since)
            .min()
            .map_or(0, |since| now.since(since).as_millis() as u64);
        MigrationStatus {
            lag_millis: progress.iter().all(|one| one.completed > 0).then_some(lag),
            errors: progress
                .iter()
                .filter_map(|one| one.error.clone())
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
            hosts: self.hosts.lock().expect("no panic while held").clone(),
            ..MigrationStatus::default()
        }
    }
}

/// Splits `rows` into log entries.
pub(super) fn in_batches<T: Serialize>(rows: Vec<T>) -> Vec<Vec<T>> {
    batches(rows.into_iter(), |row| {
        bincode::serialized_size(row).map_or(0, |bytes| bytes as usize)
    })
    .collect()
}

/// Runs all `tasks`, and returns the first error.
pub(super) async fn in_parallel<T>(
    tasks: Vec<BoxFuture<'_, Result<T, String>>>,
) -> Result<Vec<T>, String> {
    stream::iter(tasks)
        .buffered(MAX_PARALLEL)
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .collect()
}

impl<R: Runtime> Migrator<R> {
    /// Completes a round that began after this call. Concurrent callers share one.
    pub(super) fn refresh(&self, kind: CopyKind) -> BoxFuture<'_, Result<(), String>> {
        let (at, asked) = (kind as usize, self.copies.progress()[kind as usize].begun);
        Box::pin(async move {
            let mut memory = self.copies.turns[at].lock().await;
            let _change = ChangeInProgress;
            {
                let progress = &mut self.copies.progress()[at];
                if progress.completed > asked {
                    return Ok(());
                }
                progress.begun += 1;
                progress.behind_since.get_or_insert(R::now());
            }
            let copied = match kind {
                CopyKind::Acls => self.copy_acls(&mut memory.versions).await,
                CopyKind::Queries => self.copy_queries().await,
                CopyKind::Catalog => self.mirror_catalogs(&mut memory.mirror).await,
            };
            let progress = &mut self.copies.progress()[at];
            match &copied {
                Ok(()) => (progress.completed, progress.behind_since) = (progress.begun, None),
                Err(error) if progress.error.as_ref() != Some(error) => {
                    tracing::warn!(
                        ?kind,
                        error,
                        "migration: cannot update the copies; retrying"
                    )
                }
                Err(_) => {}
            }
            progress.error = copied.clone().err();
            copied
        })
    }

    /// Pauses afterwards for as long as the round took, so that a busy catalog does not occupy either leader.
    async fn refresh_patiently(&self, kind: CopyKind) {
        let mut began = R::now();
        while self.refresh(kind).await.is_err() {
            sleep::<R>(RETRY_INTERVAL).await;
            began = R::now();
        }
        sleep::<R>(R::now().since(began).clamp(MIN_PAUSE, 4 * RETRY_INTERVAL)).await;
    }

    pub(super) async fn keep_copies(&self, has_acls: bool) {
        let mut tasks = vec![
            self.refresh_patiently(CopyKind::Acls).boxed(),
            self.watch_consul(CATALOG, CopyKind::Catalog).boxed(),
            self.watch_consul("query", CopyKind::Queries).boxed(),
            self.watch_own_catalog().boxed(),
        ];
        if has_acls {
            tasks.extend(
                ["acl/tokens", "acl/policies", "acl/roles"]
                    .map(|list| self.watch_consul(list, CopyKind::Acls).boxed()),
            );
        }
        join_all(tasks).await;
    }

    async fn watch_consul(&self, list: &str, kind: CopyKind) {
        let mut known = None;
        loop {
            let request = ConsulRequest::new("GET", list)
                .with("index", known.unwrap_or(0))
                .with("wait", format_args!("{}s", WATCH_WAIT.as_secs()));
            let index = self
                .consul
                .send(&request, WATCH_WAIT)
                .await
                .ok()
                .filter(|response| response.status == 200)
                .and_then(|response| response.index);
            match std::mem::replace(&mut known, index) == index && index.is_some() {
                true => sleep::<R>(RETRY_INTERVAL).await,
                false => self.refresh_patiently(kind).await,
            }
        }
    }

    /// Also polls, because a move depends on time and on Consul's members, which cannot be watched.
    async fn watch_own_catalog(&self) {
        loop {
            let index = self.raft.view().index;
            self.refresh_patiently(CopyKind::Catalog).await;
            let is_moving = self
                .copies
                .report(R::now())
                .hosts
                .iter()
                .any(|host| host.agent == HostPlace::Moving);
            let topics = [Table::Nodes, Table::Services, Table::Checks]
                .map(Topic::Table)
                .into();
            _ = timeout::<R, _>(
                if is_moving {
                    RETRY_INTERVAL
                } else {
                    WATCH_WAIT
                },
                self.raft.changed(topics, index),
            )
            .await;
        }
    }

    /// Muster executes prepared queries itself. Their sessions are in Consul, which deletes a query with its session.
    async fn copy_queries(&self) -> Result<(), String> {
        let listed = self
            .consul
            .unfiltered(self.consul.json(ConsulRequest::read("query")))
            .await?;
        listed
            .as_array()
            .ok_or("Consul's prepared queries are not a list")?;
        let listed = ConsulRow(&listed).each(read_query)?.into_iter().flatten();
        let mut wanted: BTreeMap<String, QuerySpec> = listed
            .map(|row| {
                (
                    row.id,
                    QuerySpec {
                        session: String::new(),
                        ..row.spec
                    },
                )
            })
            .collect();
        let ((view, migration), mut changes) = (self.current().await?, Vec::new());
        for copy in view.state.queries().iter() {
            match wanted.get(&copy.id) {
                Some(spec) if *spec == copy.spec => drop(wanted.remove(&copy.id)),
                Some(spec) if spec.name == copy.spec.name => {}
                // Another query may have taken its name.
                _ => changes.push(QueryCommand::Delete {
                    id: copy.id.clone(),
                }),
            }
        }
        changes.extend(
            wanted
                .into_iter()
                .map(|(id, query)| QueryCommand::Create { id, query }),
        );
        for batch in in_batches(changes) {
            commit_step(
                &self.raft,
                migration.epoch,
                MigrationStep::CopyQueries(batch),
            )
            .await?;
        }
        Ok(())
    }

    async fn mirror_catalogs(&self, mirror: &mut CatalogMirror) -> Result<(), String> {
        let consul = self.consul.catalog().await?;
        self.copies.in_consul.store(consul.lasting_copies().into());
        let (view, migration) = self.current().await?;
        let mut hidden = BTreeSet::new();
        if migration.is_aborted {
            // Nobody would remove the copies of Muster's servers once those are stopped.
            let sessions = self
                .consul
                .unfiltered(self.consul.json(ConsulRequest::read("session/list")))
                .await?;
            let in_use = ConsulRow(&sessions).each(|session| session.text("Node").map(fold))?;
            let servers = view
                .state
                .services()
                .named(SERVERS)
                .map(|row| fold(row.folded_node()));
            hidden.extend(servers.filter(|name| {
                view.state.services().on(name).count() == 1 && !in_use.contains(name)
            }));
        }
        let is_alive = |status| matches!(status, MemberStatus::Alive | MemberStatus::Leaving);
        let members = self
            .lan
            .members()
            .iter()
            .map(|one| {
                (
                    fold(one.name().as_str()),
                    (one.name().clone(), is_alive(one.status)),
                )
            })
            .collect();
        let (mut planner, now) = (std::mem::take(mirror), (R::now(), R::wall()));
        let planned = R::spawn_blocking(move || {
            let muster = MirrorSide {
                nodes: view.state.catalog_rows(),
                members,
            };
            (
                planner.plan(now, &muster, &consul, &hidden),
                hosts(&muster, &consul),
                planner,
            )
        });
        let ([here, there], hosts, planner) = planned.await.map_err(|error| error.to_string())?;
        (
            *mirror,
            *self.copies.hosts.lock().expect("no panic while held"),
        ) = (planner, hosts);
        for name in &here.prunes {
            _ = self.lan.force_leave(name, Prune::Forget).await;
        }
        for batch in in_batches([here.writes, here.deletions].concat().concat()) {
            commit_step(&self.raft, migration.epoch, MigrationStep::Mirror(batch)).await?;
        }
        self.change_consul(there).await
    }

    /// A node or instance that Consul rejects does not hold up the others.
    async fn change_consul(&self, changes: SideChanges) -> Result<(), String> {
        let mut outcome = Ok(());
        for name in changes.prunes {
            let request = ConsulRequest::new(
                "PUT",
                format!("agent/force-leave/{}?prune=1", escaped(name.as_str())),
            );
            outcome = outcome.and(self.consul.json(request).await.map(drop));
        }
        for nodes in [changes.writes, changes.deletions] {
            let tasks = nodes
                .into_iter()
                .map(|commands| self.change_node(commands).boxed())
                .collect();
            outcome = outcome.and(in_parallel(tasks).await.map(drop));
        }
        outcome
    }

    async fn change_node(&self, commands: Vec<CatalogCommand>) -> Result<(), String> {
        let mut outcome = Ok(());
        for command in commands {
            let response = self
                .consul
                .send(&catalog_request(&command), Duration::ZERO)
                .await?;
            outcome = outcome.and(
                response
                    .json()
                    .map(drop)
                    .map_err(|why| format!("node {}: {why}", command.node())),
            );
            // Without its node's checks, an instance could pass wrongly.
            if outcome.is_err() && matches!(command, CatalogCommand::Register { service: None, .. })
            {
                break;
            }
        }
        outcome
    }
}
