//! A server's continuous backup. `state/backup/` describes its files.
//!
//! Three tasks share the directory, so that a large archive or a slow upload does not hold up the log. None keeps a
//! position: each round lists the directory, and so repairs a deleted, replaced or remounted one too.

mod archives;
mod directory;
mod log;
mod shipping;

use crate::cluster::requests::Router;
use archives::PendingArchive;
use directory::{BackupDirectory, BackupListing};
use muster_api::metrics::Metric;
use muster_config::BackupSettings;
use muster_logic::explain::BackupVitals;
use muster_logic::query::{Query, ReadOptions};
use muster_model::{NodeId, Timestamp};
use muster_raft::{BackupFeed, Raft};
use muster_runtime::{Runtime, timeout};
use muster_state::backup::{BackupFile, ChainName, RecoveryWindow, recovery_windows};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A directory that hangs keeps no server from starting or stopping.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// For the proof that this server is up to date. Without it, the log is written all the same.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BackupTask {
    Log,
    Archive,
    Shipping,
}

impl BackupTask {
    const ALL: [BackupTask; 3] = [BackupTask::Log, BackupTask::Archive, BackupTask::Shipping];

    const fn as_str(self) -> &'static str {
        match self {
            BackupTask::Log => "log",
            BackupTask::Archive => "archive",
            BackupTask::Shipping => "shipping",
        }
    }
}

/// What the tasks report.
#[derive(Default)]
struct BackupProgress {
    /// Of this server's files, as last listed.
    windows: Vec<RecoveryWindow>,
    /// The times that the files had covered when they all disappeared.
    lost: Option<(Timestamp, Timestamp)>,
    unshipped: usize,
    /// The bytes of log since the last archive.
    log_bytes: u64,
    failures: BTreeMap<BackupTask, u64>,
    /// Of the tasks whose last round failed.
    errors: BTreeMap<BackupTask, String>,
}

impl BackupProgress {
    /// Retention never removes the newest archive, so a directory without one was emptied, replaced or unmounted.
    fn notice_loss(&mut self, before: &[RecoveryWindow]) {
        match (self.windows.first(), before.first().zip(before.last())) {
            (None, Some((first, last))) => {
                self.lost = Some((first.first_time, last.last_time));
                tracing::warn!(
                    from = first.first_time.rfc3339(),
                    to = last.last_time.rfc3339(),
                    "backup: this server's files have disappeared; starting a new chain"
                );
            }
            (Some(oldest), _) => {
                self.lost.take_if(|(from, _)| oldest.first_time <= *from);
            }
            (None, None) => {}
        }
    }
}

pub(crate) struct ContinuousBackup<R: Runtime> {
    settings: BackupSettings,
    server: u32,
    shell: String,
    router: Arc<Router<R>>,
    raft: Raft<R>,
    feed: Arc<BackupFeed>,
    started: Timestamp,
    /// The entries that were taken from the feed, and are not written yet. Held while they are written.
    backlog: tokio::sync::Mutex<VecDeque<log::PendingLog>>,
    pending_archives: Mutex<VecDeque<PendingArchive>>,
    wake_archives: Notify,
    wake_shipping: Notify,
    progress: Mutex<BackupProgress>,
}

/// Fails if the directory can never take a file. One that is full or hangs may recover.
pub(crate) async fn check_backup_dir<R: Runtime>(settings: &BackupSettings) -> io::Result<()> {
    use io::ErrorKind::{AlreadyExists, NotADirectory, PermissionDenied, ReadOnlyFilesystem};

    let probe = async {
        let directory = BackupDirectory::<R>::open(settings.dir.clone(), false).await?;
        directory.probe().await
    };
    match timeout::<R, _>(DIRECTORY_TIMEOUT, probe).await {
        Ok(Err(error))
            if matches!(
                error.kind(),
                PermissionDenied | ReadOnlyFilesystem | NotADirectory | AlreadyExists
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

impl<R: Runtime> ContinuousBackup<R> {
    /// `None` unless this is a server with `backup.dir`.
    pub(crate) fn new(
        router: &Arc<Router<R>>,
        id: NodeId,
        shell: &str,
    ) -> Option<Arc<ContinuousBackup<R>>> {
        let raft = router.raft()?.clone();
        let server = u32::from_str_radix(&id.to_string()[..8], 16).expect("a UUID is hexadecimal");

        Some(Arc::new(ContinuousBackup {
            settings: router.config().backup.clone()?,
            feed: raft.backup_feed()?.clone(),
            server,
            shell: shell.to_owned(),
            router: router.clone(),
            raft,
            started: R::wall(),
            backlog: Default::default(),
            pending_archives: Mutex::default(),
            wake_archives: Notify::new(),
            wake_shipping: Notify::new(),
            progress: Mutex::default(),
        }))
    }

    /// Runs until the server stops.
    pub(crate) async fn run(&self) {
        // The files are named after the cluster.
        let named = self.raft.view_when(|view| view.state.cluster().is_some());
        if named.await.is_ok() {
            tokio::join!(biased; self.keep_log(), self.keep_archives(), self.keep_shipping());
        }
    }

    /// Writes the last entries at a graceful shutdown. The next start may not apply them again.
    pub(crate) async fn finish(&self) {
        if self.raft.view().state.cluster().is_some() {
            let _ = timeout::<R, _>(DIRECTORY_TIMEOUT, self.write_log(None)).await;
        }
    }

    fn chain(&self, epoch: u64) -> ChainName {
        let cluster = self.raft.view().state.cluster();
        ChainName {
            // The state may have been replaced by an older one for a moment.
            cluster: cluster
                .or(self.router.rpc_pool().guard().cluster().id)
                .unwrap_or_default(),
            epoch,
            server: self.server,
        }
    }

    /// Whether this server has written `file`, in any epoch.
    fn is_own(&self, file: &BackupFile) -> bool {
        file.chain == self.chain(file.chain.epoch)
    }

    async fn open_directory(&self) -> io::Result<BackupDirectory<R>> {
        let is_shipped = self.settings.ship_command.is_some();
        BackupDirectory::open(self.settings.dir.clone(), is_shipped).await
    }

    /// Lists the directory, and updates the progress from it.
    async fn survey(&self, directory: &BackupDirectory<R>) -> io::Result<BackupListing> {
        let listing = directory.list().await?;
        let server = self.chain(0);
        let is_own =
            |it: &&BackupFile| (it.cluster(), it.chain.server) == (server.cluster, server.server);

        let own = Vec::from_iter(listing.finished.iter().filter(is_own).copied());
        let windows = R::spawn_blocking(move || recovery_windows(&own)).await?;

        let mut progress = self.progress();
        progress.unshipped = listing.unshipped.iter().filter(is_own).count();
        let before = std::mem::replace(&mut progress.windows, windows);
        progress.notice_loss(&before);
        if let [.., earlier, last] = &progress.windows[..]
            && last.has_gap_after(earlier)
            && before
                .last()
                .is_some_and(|it| it.first_index != last.first_index)
        {
            tracing::warn!(
                from = earlier.last_time.rfc3339(),
                to = last.first_time.rfc3339(),
                "backup: this server's files have a gap; another server's may cover it"
            );
        }
        Ok(listing)
    }

    /// A recent time by which this server has applied all that was committed, unless it is cut off.
    async fn prove_current(&self) -> Option<Timestamp> {
        let began = R::wall();
        let proof = async {
            let options = ReadOptions::default();
            let read = Box::pin(self.router.read(&Query::LastChange, &options, None));
            let index = read.await.ok()?.answer.marks.index;
            self.raft.caught_up(index).await.ok()
        };

        let limit = PROOF_TIMEOUT + self.router.config().raft.max_round_trip() * 2;
        let view = timeout::<R, _>(limit, proof).await.ok().flatten();
        view.map(|_| began)
    }

    /// Records how a round of `task` has ended. A lasting failure is logged once.
    fn report(&self, task: BackupTask, outcome: Result<(), impl ToString>) {
        let mut progress = self.progress();

        let Err(error) = outcome else {
            if progress.errors.remove(&task).is_some() {
                tracing::info!(task = task.as_str(), "backup: working again");
            }
            return;
        };

        let error = error.to_string();
        *progress.failures.entry(task).or_default() += 1;
        if progress.errors.insert(task, error.clone()).is_none() {
            let dir = self.settings.dir.display();
            tracing::warn!(task = task.as_str(), %dir, error, "backup: failed; retrying");
        }
    }

    fn progress(&self) -> MutexGuard<'_, BackupProgress> {
        self.progress.lock().expect("no panic while held")
    }

    pub(crate) fn vitals(&self) -> BackupVitals {
        let progress = self.progress();
        let last_good = progress.windows.last().map(|window| window.last_time);
        let gaps = progress
            .windows
            .windows(2)
            .filter(|it| it[1].has_gap_after(&it[0]));
        let gaps = gaps.map(|it| (it[0].last_time, it[1].first_time));
        let lost = progress
            .lost
            .filter(|(_, to)| R::wall().since(*to) < self.settings.retain);
        let gaps = Vec::from_iter(lost.into_iter().chain(gaps));
        let error_of = |task| progress.errors.get(&task).cloned();

        BackupVitals {
            has_backup: last_good.is_some(),
            age: R::wall().since(last_good.unwrap_or(self.started)),
            log_interval: self.settings.log_interval,
            gaps: gaps.len(),
            last_gap: gaps.last().copied(),
            error: error_of(BackupTask::Log).or_else(|| error_of(BackupTask::Archive)),
            unshipped: progress.unshipped,
            shipping_error: error_of(BackupTask::Shipping),
        }
    }

    pub(crate) fn metrics(&self) -> Vec<Metric> {
        let vitals = self.vitals();
        let mut metrics = vec![
            Metric::gauge("backup.age", vitals.age.as_secs() as f64),
            Metric::gauge("backup.gaps", vitals.gaps as f64),
            Metric::gauge("backup.unshipped", vitals.unshipped as f64),
        ];

        let progress = self.progress();
        for task in BackupTask::ALL {
            let count = progress.failures.get(&task).copied().unwrap_or(0);
            metrics.push(Metric::total("backup.failures", count).labelled("task", task.as_str()));
        }
        metrics
    }
}
