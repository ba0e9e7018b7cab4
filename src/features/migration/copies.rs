//! Keeps the copies current. A blocking query triggers a round, which reads both sides and writes the difference.

use super::copy_acls::AclMemory;
use super::survey::CATALOG;
use super::{Migrator, RETRY_INTERVAL, try_commit};
use crate::rules::copies::{QueryCopies, SkippedObject};
use crate::rules::exchange::ConsulRequest;
use crate::rules::mirror::CatalogMirror;
use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt, stream};
use muster_api::migration::{HostPlace, MigrationHost, MigrationStatus};
use muster_model::{Instant, Table, Topic};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::migration::{MigrationCommand, MigrationStep};
use muster_state::{Command, QueryCommand, batches};
use serde::Serialize;
use std::collections::BTreeSet;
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
    pub hosts: Mutex<Vec<MigrationHost>>,
    /// Muster's nodes that Consul had a copy of in the last round.
    pub in_consul: ArcSwap<BTreeSet<Arc<str>>>,
}

/// What a round leaves for the next.
#[derive(Default)]
struct RoundMemory {
    acls: AclMemory,
    mirror: CatalogMirror,
}

#[derive(Default)]
struct RoundProgress {
    begun: u64,
    /// The number of the last round that succeeded.
    completed: u64,
    behind_since: Option<Instant>,
    error: Option<String>,
    /// As of the last round that succeeded.
    set_aside: Vec<SkippedObject>,
}

impl CopyRounds {
    fn progress(&self) -> MutexGuard<'_, [RoundProgress; 3]> {
        self.progress.lock().expect("no panic while held")
    }

    pub fn skipped(&self) -> Vec<SkippedObject> {
        let progress = self.progress();
        progress
            .iter()
            .flat_map(|one| &one.set_aside)
            .cloned()
            .collect()
    }

    pub fn report(&self, now: Instant) -> MigrationStatus {
        let set_aside = SkippedObject::listed(&self.skipped());

        let progress = self.progress();
        let lag = progress
            .iter()
            .filter_map(|one| one.behind_since)
            .min()
            .map_or(0, |since| now.since(since).as_millis() as u64);

        MigrationStatus {
            set_aside,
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
            let epoch = || self.raft.view().state.migration().map(|it| it.epoch);
            let began_in = epoch();
            let copied = match kind {
                CopyKind::Acls => self.copy_acls(&mut memory.acls).await,
                CopyKind::Queries => self.copy_queries().await,
                CopyKind::Catalog => self.mirror_catalogs(&mut memory.mirror).await,
            };

            // A round that a new phase has overtaken is repeated, and is no error for the operator.
            if copied.is_err() && epoch() != began_in {
                return copied.map(drop);
            }

            let progress = &mut self.copies.progress()[at];
            match &copied {
                Ok(set_aside) => {
                    let known = BTreeSet::from_iter(&progress.set_aside);
                    for object in set_aside.iter().filter(|it| !known.contains(it)) {
                        tracing::warn!(%object, "migration: an object is skipped");
                    }
                    progress.set_aside.clone_from(set_aside);
                    progress.completed = progress.begun;
                    progress.behind_since = None;
                }
                Err(error) if progress.error.as_ref() != Some(error) => {
                    tracing::warn!(
                        ?kind,
                        error,
                        "migration: cannot update the copies; retrying"
                    )
                }
                Err(_) => {}
            }
            progress.error = copied.as_ref().err().cloned();
            copied.map(drop)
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
            let request = ConsulRequest::new("GET", list);
            let token = self.consul.source.token.as_ref();
            let index = self
                .consul
                .watch(token, &request, known.unwrap_or_default(), WATCH_WAIT)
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

    /// Muster executes prepared queries itself. Returns those that are skipped.
    async fn copy_queries(&self) -> Result<Vec<SkippedObject>, String> {
        let QueryCopies {
            specs: mut wanted,
            mut set_aside,
        } = self.consul.queries().await?;
        let (view, migration) = self.current().await?;

        let mut changes = Vec::new();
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

        let rejected = self
            .commit_rows(migration.epoch, changes, MigrationStep::CopyQueries)
            .await?;
        for (change, why) in rejected {
            if let QueryCommand::Create { id, .. } = change {
                set_aside.push(SkippedObject::new(why).within(format!("prepared query {id:?}")));
            }
        }
        Ok(set_aside)
    }

    /// Commits `rows` in batches, and one by one where a batch is rejected. Returns the rejected rows.
    pub(super) async fn commit_rows<T: Serialize + Clone>(
        &self,
        epoch: u64,
        rows: Vec<T>,
        step: impl Fn(Vec<T>) -> MigrationStep,
    ) -> Result<Vec<(T, String)>, String> {
        let commit = |rows| {
            let command = MigrationCommand {
                epoch,
                step: step(rows),
            };
            try_commit(&self.raft, Command::Migration(Box::new(command)))
        };

        let mut rejected = Vec::new();
        for batch in in_batches(rows) {
            let Err(why) = commit(batch.clone()).await? else {
                continue;
            };
            for row in batch {
                let outcome = commit(vec![row.clone()]).await?;
                if outcome.is_err() && !self.is_still(epoch).await {
                    return Err(why);
                }
                rejected.extend(outcome.err().map(|why| (row, why)));
            }
        }
        Ok(rejected)
    }
}
