//! What one listing of the directory says about a server's backup.

use super::{BackupListing, ServerMark};
use muster_config::BackupSettings;
use muster_model::Index;
use muster_state::backup::{
    BackupExpiry, BackupFile, BackupRetention, ChainName, RecoveryWindow, RetainedFile,
    expired_files, proven_time, recovery_windows,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// It sorts every file of the cluster, so it is made off the tasks that serve requests.
#[derive(Debug, Default)]
pub struct BackupSurvey {
    /// This server's files in any epoch, without those that are marked as damaged.
    pub(super) intact: BTreeSet<BackupFile>,
    pub(super) windows: Vec<RecoveryWindow>,
    /// The time that they span.
    pub(super) span: Duration,
    /// The newest archive of the present epoch, its context file and the logs after it, each with its size.
    pub(super) newest_chain: Vec<(BackupFile, u64)>,
    pub(super) chain_age: Duration,
    /// Whether the present epoch has a file that no archive leads to.
    pub(super) is_broken: bool,
    pub(super) damaged: Vec<BackupFile>,
    pub(super) unshipped: Vec<BackupFile>,
    pub(super) marks: BTreeSet<ServerMark>,
    pub(super) expiry: BackupExpiry,
    /// How many of the expired files were never shipped.
    pub(super) expired_unshipped: usize,
}

impl BackupSurvey {
    /// `own` has the present epoch. A file without a size counts as empty.
    pub fn of(
        listing: &BackupListing,
        sizes: &BTreeMap<BackupFile, u64>,
        own: ChainName,
        settings: &BackupSettings,
    ) -> BackupSurvey {
        let size_of = |file: &BackupFile| sizes.get(file).copied().unwrap_or_default();
        let own_files = listing
            .finished
            .iter()
            .filter(|it| it.chain.server == own.server);
        let (damaged, intact): (Vec<BackupFile>, Vec<BackupFile>) =
            own_files.partition(|file| listing.damaged.contains(file));
        let windows = recovery_windows(&intact);

        let mut unshipped = intact.clone();
        unshipped
            .retain(|file| settings.ship_command.is_some() && listing.unshipped.contains(file));

        let retained = listing.finished.iter().map(|file| RetainedFile {
            file: *file,
            bytes: size_of(file),
            is_damaged: listing.damaged.contains(file),
            is_held: unshipped.binary_search(file).is_ok(),
        });
        let retention = BackupRetention {
            age: settings.retain,
            bytes: settings.retain_bytes,
            log_interval: settings.log_interval,
        };
        let expiry = expired_files(&Vec::from_iter(retained), own, retention);
        let expired_unshipped = expiry
            .files
            .iter()
            .filter(|it| listing.unshipped.contains(it));

        // A host may be lost between two files, and an archive is unusable without its context file.
        unshipped.sort_by_key(|file| (file.context(), file.is_archive()));

        let intact = BTreeSet::from_iter(intact);
        let chain = newest_chain(&intact, own);
        let mut survey = BackupSurvey {
            span: proven_time(intact.iter().copied(), settings.log_interval),
            chain_age: proven_time(chain.iter().copied(), settings.log_interval),
            newest_chain: chain.iter().map(|file| (*file, size_of(file))).collect(),
            expired_unshipped: expired_unshipped.count(),
            is_broken: false,
            marks: listing.marks.clone(),
            intact,
            windows,
            damaged,
            unshipped,
            expiry,
        };

        // A damaged log at the end is no less of a break than one in the middle.
        let present = listing
            .finished
            .iter()
            .filter(|it| it.chain == own && it.is_log());
        let end = present.map(|log| log.through).max();
        survey.is_broken = end.is_some_and(|index| !survey.reaches(own.epoch, index));
        survey
    }

    /// Whether a window ends at `index` or later.
    pub(super) fn reaches(&self, epoch: u64, index: Index) -> bool {
        let mut windows = self.windows.iter();
        windows.any(|window| window.epoch == epoch && window.last_index >= index)
    }

    /// Whether one window has all indexes of `file`.
    pub(super) fn covers(&self, file: &BackupFile) -> bool {
        self.windows.iter().any(|window| {
            window.epoch == file.chain.epoch
                && window.first_index <= file.after
                && window.last_index >= file.through
        })
    }

    pub(super) fn newest_archive(&self) -> Option<(BackupFile, u64)> {
        self.newest_chain.first().copied()
    }
}

/// The archive comes first.
fn newest_chain(intact: &BTreeSet<BackupFile>, own: ChainName) -> Vec<BackupFile> {
    let present = intact.iter().filter(|file| file.chain == own);
    let is_usable = |it: &&BackupFile| it.is_archive() && intact.contains(&it.context());
    let Some(archive) = present.clone().rfind(is_usable) else {
        return Vec::new();
    };

    let logs = present.filter(|it| it.is_log() && it.place() >= archive.place());
    [*archive, archive.context()]
        .into_iter()
        .chain(logs.copied())
        .collect()
}
