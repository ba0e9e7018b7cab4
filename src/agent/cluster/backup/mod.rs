//! A server's continuous backup. `state/backup/` describes its files, and `muster-backup` makes its decisions.
//!
//! Three tasks share the directory, so that a large archive or a slow upload does not hold up the log.

mod archives;
mod directory;
mod log;
mod shipping;

use crate::cluster::requests::Router;
use archives::PendingArchives;
use directory::BackupDirectory;
use muster_api::metrics::Metric;
use muster_api::vitals::BackupVitals;
use muster_backup::{BackupLoss, BackupPlanner};
use muster_config::BackupSettings;
use muster_model::{NodeId, Timestamp};
use muster_raft::peers_file::epoch_of;
use muster_raft::{BackupFeed, Raft};
use muster_runtime::{Runtime, timeout};
use muster_state::backup::{BackupFile, ChainName};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A directory that hangs keeps no server from starting or stopping.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a graceful shutdown waits for `backup.ship_command`. The next start ships the rest.
const LAST_SHIPPING_TIMEOUT: Duration = Duration::from_secs(5);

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

/// How the tasks' rounds have ended.
#[derive(Default)]
struct BackupFailures {
    counts: BTreeMap<BackupTask, u64>,
    /// Of the tasks whose last round failed.
    errors: BTreeMap<BackupTask, String>,
}

/// Writes a server's archives and logs to `backup.dir`, and ships them.
pub struct ContinuousBackup<R: Runtime> {
    settings: BackupSettings,
    server: u32,
    shell: String,
    router: Arc<Router<R>>,
    raft: Raft<R>,
    feed: Arc<BackupFeed>,
    planner: Mutex<BackupPlanner>,
    /// The sizes of the files, which never change. Held during a survey, so that none overtakes another.
    sizes: tokio::sync::Mutex<Arc<BTreeMap<BackupFile, u64>>>,
    /// The entries that were taken from the feed, and are not written yet. Held while they are written.
    backlog: tokio::sync::Mutex<VecDeque<log::PendingLog>>,
    pending_archives: Mutex<PendingArchives>,
    /// Held while files are shipped.
    shipping: tokio::sync::Mutex<()>,
    wake_archives: Notify,
    wake_shipping: Notify,
    failures: Mutex<BackupFailures>,
}

/// Fails if the directory can never take a file. One that is full or hangs may recover.
pub async fn check_backup_dir<R: Runtime>(settings: &BackupSettings) -> io::Result<()> {
    use io::ErrorKind::{AlreadyExists, NotADirectory, PermissionDenied, ReadOnlyFilesystem};

    let probe = async { BackupDirectory::<R>::open(settings).await?.probe().await };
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
    pub fn new(
        router: &Arc<Router<R>>,
        id: NodeId,
        shell: &str,
    ) -> Option<Arc<ContinuousBackup<R>>> {
        let raft = router.raft()?.clone();
        let server = u32::from_str_radix(&id.to_string()[..8], 16).expect("a UUID is hexadecimal");
        let settings = router.config().backup.clone()?;

        Some(Arc::new(ContinuousBackup {
            planner: Mutex::new(BackupPlanner::new(settings.clone(), R::boot_time())),
            settings,
            feed: raft.backup_feed()?.clone(),
            server,
            shell: shell.to_owned(),
            router: router.clone(),
            raft,
            sizes: Default::default(),
            shipping: Default::default(),
            backlog: Default::default(),
            pending_archives: Mutex::default(),
            wake_archives: Notify::new(),
            wake_shipping: Notify::new(),
            failures: Mutex::default(),
        }))
    }

    /// Runs until the server stops.
    pub async fn run(&self) {
        // The files are named after the cluster.
        let named = self.raft.view_when(|view| view.state.cluster().is_some());
        if named.await.is_ok() {
            tokio::join!(biased; self.keep_log(), self.keep_archives(), self.keep_shipping());
        }
    }

    /// Writes and ships the last entries at a graceful shutdown. The next start may not apply them again.
    pub async fn finish(&self) {
        if self.raft.view().state.cluster().is_none() {
            return;
        }

        let written = timeout::<R, _>(DIRECTORY_TIMEOUT, self.write_log(None)).await;
        if let (Ok(_), Some(command)) = (written, &self.settings.ship_command) {
            let shipped = timeout::<R, _>(LAST_SHIPPING_TIMEOUT, self.ship_all(command)).await;
            if !matches!(shipped, Ok(Ok(()))) {
                let files = self.planner().unshipped().len();
                tracing::warn!(
                    files,
                    "backup: stopping with unshipped files; the next start ships them"
                );
            }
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

    fn present_chain(&self) -> ChainName {
        self.chain(epoch_of(self.feed.term()))
    }

    /// Lists the directory for the planner.
    async fn survey(&self, directory: &BackupDirectory<R>) -> io::Result<()> {
        let mut sizes = self.sizes.lock().await;
        let watched = self.planner().watched_file();

        let surveyed = directory.survey(self.present_chain(), sizes.clone(), watched);
        let (survey, new_sizes) = surveyed.await?;
        *sizes = Arc::new(new_sizes);

        let loss = self.planner().observe(R::boot_time(), R::wall(), survey);
        match loss {
            Some(BackupLoss::Disappeared(from, to)) => tracing::warn!(
                from = from.rfc3339(),
                to = to.rfc3339(),
                "backup: this server's files have disappeared; starting a new chain"
            ),
            Some(BackupLoss::Gap(from, to)) => tracing::warn!(
                from = from.rfc3339(),
                to = to.rfc3339(),
                "backup: this server's files have a gap; another server's may cover it"
            ),
            None => {}
        }
        Ok(())
    }

    /// Records how a round of `task` has ended. A lasting failure is logged once.
    fn report(&self, task: BackupTask, outcome: Result<(), impl ToString>) {
        let mut failures = self.failures();

        let Err(error) = outcome else {
            if failures.errors.remove(&task).is_some() {
                tracing::info!(task = task.as_str(), "backup: working again");
            }
            return;
        };

        let error = error.to_string();
        *failures.counts.entry(task).or_default() += 1;
        if failures.errors.insert(task, error.clone()).is_none() {
            let dir = self.settings.dir.display();
            tracing::warn!(task = task.as_str(), %dir, error, "backup: failed; retrying");
        }
    }

    fn failures(&self) -> MutexGuard<'_, BackupFailures> {
        self.failures.lock().expect("no panic while held")
    }

    fn planner(&self) -> MutexGuard<'_, BackupPlanner> {
        self.planner.lock().expect("no panic while held")
    }

    /// The backup's state and its current errors, for `doctor`.
    pub fn vitals(&self) -> BackupVitals {
        let vitals = self.planner().vitals(R::boot_time());
        let failures = self.failures();
        let error_of = |task| failures.errors.get(&task).cloned();

        BackupVitals {
            error: error_of(BackupTask::Log).or_else(|| error_of(BackupTask::Archive)),
            shipping_error: error_of(BackupTask::Shipping),
            ..vitals
        }
    }

    /// The `backup.*` metrics.
    pub fn metrics(&self) -> Vec<Metric> {
        let vitals = self.vitals();
        let seconds = |time: Timestamp| time.since(Timestamp::default()).as_secs() as f64;
        let oldest = self.planner().oldest_point().unwrap_or_default();

        // The age of the process would hide a server that restarts again and again.
        let age = if vitals.has_backup {
            vitals.age.as_secs() as f64
        } else {
            seconds(R::wall())
        };
        let mut metrics = vec![
            Metric::gauge("backup.age", age),
            Metric::gauge("backup.damaged", vitals.damaged as f64),
            Metric::gauge("backup.gaps", vitals.gaps as f64),
            Metric::gauge("backup.oldest", seconds(oldest)),
            Metric::gauge(
                "backup.shortened",
                u8::from(vitals.shortened.is_some()).into(),
            ),
            Metric::gauge("backup.unshipped", vitals.unshipped as f64),
        ];

        let failures = self.failures();
        for task in BackupTask::ALL {
            let count = failures.counts.get(&task).copied().unwrap_or(0);
            metrics.push(Metric::total("backup.failures", count).labelled("task", task.as_str()));
        }
        metrics
    }
}
