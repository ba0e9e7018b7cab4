//! Decides what a server's continuous backup writes, verifies, ships and removes, and what it reports.
//!
//! It keeps no position in the directory. Each round brings a new [`BackupSurvey`], so a directory that was emptied,
//! replaced or remounted is repaired like any other. No decision reads a wall clock.

mod listing;
mod survey;
#[cfg(test)]
mod tests;

pub use listing::{BackupListing, DAMAGED, ServerMark, UNFINISHED, UNSHIPPED};
pub use survey::BackupSurvey;

use muster_api::vitals::BackupVitals;
use muster_config::BackupSettings;
use muster_model::{Instant, Timestamp};
use muster_state::backup::BackupFile;
use std::time::Duration;

/// An archive is due when the log after the last one has this fraction of `backup.retain_bytes`. Otherwise the newest
/// chain, which is always kept, could outgrow the limit.
const LOG_BYTES_DIVISOR: u64 = 4;
/// The newest chain is read back at about this rate, and at most once in so many rounds.
const VERIFIED_BYTES_PER_SECOND: u64 = 256 << 10;
const MIN_VERIFY_ROUNDS: u32 = 3;
/// What opening a file costs, in bytes of reading.
const BYTES_PER_OPEN: u64 = 4 << 10;

/// Work on the directory. The next survey shows its effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupChore {
    /// Read the files back, mark those that are damaged, and report that to [`BackupPlanner::verified`].
    Verify(Vec<BackupFile>),
    /// Remove the files, of which `unshipped` were never shipped, and then set the mark.
    Remove {
        /// The files to remove.
        files: Vec<BackupFile>,
        /// How many of them were never shipped.
        unshipped: usize,
        /// The mark to set afterwards.
        mark: Option<ServerMark>,
    },
    /// Mark the files as unshipped, and only then set the mark.
    Reship(Vec<BackupFile>, ServerMark),
    /// Remove the mark.
    ClearMark(ServerMark),
}

/// What a survey has newly shown: the times that can no longer be recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupLoss {
    /// Retention never removes the newest archive, so a directory without one was emptied, replaced or unmounted.
    Disappeared(Timestamp, Timestamp),
    /// The files for the time between these two are missing.
    Gap(Timestamp, Timestamp),
}

/// A file, and when its last index was the cluster's newest.
#[derive(Debug, Clone, Copy)]
struct RecoveryPoint {
    file: BackupFile,
    at: Instant,
}

/// The last reading of the newest chain.
#[derive(Debug, Clone, Copy)]
struct ChainVerification {
    /// With its size at that time.
    archive: (BackupFile, u64),
    at: Instant,
}

/// The state of one server's backup. Its instants must count the time of a suspended host.
#[derive(Debug)]
pub struct BackupPlanner {
    settings: BackupSettings,
    started: Instant,
    survey: BackupSurvey,
    /// The newest log that this process has written while it was up to date.
    written: Option<RecoveryPoint>,
    /// The newest such log that an archive leads to.
    recoverable: Option<RecoveryPoint>,
    /// Until there is one: the age of the last window by its name, and when that was read.
    inherited_age: Option<(Duration, Instant)>,
    /// The times that the files had covered when they all disappeared, and when that was noticed.
    lost: Option<(Timestamp, Timestamp, Instant)>,
    last_archive: Instant,
    verification: Option<ChainVerification>,
}

impl BackupPlanner {
    /// A planner that has not surveyed the directory yet.
    pub fn new(settings: BackupSettings, now: Instant) -> BackupPlanner {
        BackupPlanner {
            settings,
            started: now,
            survey: BackupSurvey::default(),
            written: None,
            recoverable: None,
            inherited_age: None,
            lost: None,
            last_archive: now,
            verification: None,
        }
    }

    /// Takes the newest survey.
    pub fn observe(
        &mut self,
        now: Instant,
        wall: Timestamp,
        survey: BackupSurvey,
    ) -> Option<BackupLoss> {
        let before = std::mem::replace(&mut self.survey, survey);
        let windows = &self.survey.windows;

        let points = [self.written, self.recoverable].into_iter().flatten();
        self.recoverable = { points }.find(|it| self.survey.covers(&it.file));

        // A name from the future says nothing, even once the clock has reached it.
        if before.windows.last() != windows.last() {
            let end = windows
                .last()
                .map(|it| it.last_time)
                .filter(|it| *it <= wall);
            self.inherited_age = end.map(|it| (wall.since(it), now));
        }

        if let (true, Some(first), Some(last)) = (
            windows.is_empty() && self.survey.damaged.is_empty(),
            before.windows.first(),
            before.windows.last(),
        ) {
            self.lost = Some((first.first_time, last.last_time, now));
            return Some(BackupLoss::Disappeared(first.first_time, last.last_time));
        }
        if let Some(oldest) = windows.first() {
            self.lost.take_if(|(from, ..)| oldest.first_time <= *from);
        }

        let [.., earlier, last] = &windows[..] else {
            return None;
        };
        let is_new = before
            .windows
            .last()
            .is_some_and(|it| it.first_index != last.first_index);
        let gap = BackupLoss::Gap(earlier.last_time, last.first_time);
        (is_new && last.has_gap_after(earlier)).then_some(gap)
    }

    /// Whether `log` adds anything. A restart applies entries again, and without a leader the same file comes again.
    pub fn needs_log(&self, log: &BackupFile, is_proven: bool) -> bool {
        let has_its_time =
            |it: &BackupFile| it.time == log.time || !is_proven && it.time > log.time;
        let is_known = |it: &BackupFile| {
            it.chain == log.chain
                && it.is_log()
                && (it.through > log.through || it.through == log.through && has_its_time(it))
        };
        !self.survey.covers(log) || !self.survey.intact.iter().rev().any(is_known)
    }

    /// `log` is in the directory, and has all that was committed `at` that instant.
    pub fn wrote_log(&mut self, log: BackupFile, at: Instant) {
        // Its beginning may be before the archive that makes its end recoverable.
        let file = BackupFile::log(log.chain, log.through, log.through, log.time);
        self.written = Some(RecoveryPoint { file, at });
    }

    /// Whether the state at a start, a restore or the end of a gap must be written.
    pub fn needs_archive(&self, archive: &BackupFile) -> bool {
        !self.survey.reaches(archive.chain.epoch, archive.through)
    }

    /// Whether the present state must be written.
    pub fn is_archive_due(&self, now: Instant) -> bool {
        let chain = &self.survey.newest_chain;
        let logs = chain.iter().filter(|(file, _)| file.is_log());
        let log_bytes: u64 = logs.map(|(_, bytes)| bytes).sum();
        let age = self.survey.chain_age.max(now.since(self.last_archive));

        chain.is_empty()
            || self.survey.is_broken
            || age >= self.settings.interval
            || log_bytes > self.settings.retain_bytes / LOG_BYTES_DIVISOR
    }

    /// `archive` was written and read back.
    pub fn wrote_archive(&mut self, now: Instant, archive: BackupFile, bytes: u64) {
        self.last_archive = now;
        self.verification = Some(ChainVerification {
            archive: (archive, bytes),
            at: now,
        });
    }

    /// The files of a [`BackupChore::Verify`] were read.
    pub fn verified(&mut self, now: Instant, files: &[BackupFile]) {
        let archive = self.survey.newest_archive();
        let archive = archive.filter(|(file, _)| files.contains(file));
        self.verification = archive.map(|archive| ChainVerification { archive, at: now });
    }

    /// The next chore of a round that `began` at that instant.
    pub fn next_chore(&self, began: Instant) -> Option<BackupChore> {
        let survey = &self.survey;
        let chain = || survey.newest_chain.iter().map(|(file, _)| *file).collect();

        let destination = self
            .settings
            .ship_command
            .as_deref()
            .map(ServerMark::of_command);
        let is_outdated = |mark: &&ServerMark| match mark {
            ServerMark::Destination(_) => Some(**mark) != destination,
            ServerMark::Shortened => survey.span >= self.settings.retain && !survey.expiry.is_early,
        };
        if let Some(mark) = survey.marks.iter().find(is_outdated) {
            return Some(BackupChore::ClearMark(*mark));
        }

        // Nothing is removed or shipped again unless the newest chain has just proved to be intact.
        let archive = survey.newest_archive()?;
        let new_destination = destination.filter(|mark| !survey.marks.contains(mark));
        let depends_on_chain = new_destination.is_some() || !survey.expiry.files.is_empty();

        let verification = self.verification.filter(|it| it.archive == archive);
        let is_verified = verification.is_some_and(|it| {
            it.at >= began || !depends_on_chain && began.since(it.at) < self.verify_interval()
        });
        if !is_verified {
            return Some(BackupChore::Verify(chain()));
        }

        if let Some(mark) = new_destination {
            return Some(BackupChore::Reship(chain(), mark));
        }

        let is_newly_short =
            survey.expiry.is_early && !survey.marks.contains(&ServerMark::Shortened);
        (!survey.expiry.files.is_empty()).then(|| BackupChore::Remove {
            files: survey.expiry.files.clone(),
            unshipped: survey.expired_unshipped,
            mark: is_newly_short.then_some(ServerMark::Shortened),
        })
    }

    fn verify_interval(&self) -> Duration {
        let costs = self.survey.newest_chain.iter();
        let bytes: u64 = costs.map(|(_, bytes)| bytes + BYTES_PER_OPEN).sum();

        let paced = Duration::from_secs(bytes / VERIFIED_BYTES_PER_SECOND);
        paced.max(self.settings.log_interval * MIN_VERIFY_ROUNDS)
    }

    /// The newest archive. Each survey must read its size again, so that a truncation is noticed at once.
    pub fn watched_file(&self) -> Option<BackupFile> {
        self.survey.newest_archive().map(|(file, _)| file)
    }

    /// The files to ship, oldest first. An archive follows its context file.
    pub fn unshipped(&self) -> &[BackupFile] {
        &self.survey.unshipped
    }

    /// The age of the newest recovery point; `None` if there is none, or no clock tells its age.
    pub fn age(&self, now: Instant) -> Option<Duration> {
        if let Some(point) = self.recoverable {
            return Some(now.since(point.at));
        }
        let (age, at) = self.inherited_age?;
        Some(age + now.since(at))
    }

    /// The time of the oldest recovery point.
    pub fn oldest_point(&self) -> Option<Timestamp> {
        self.survey.windows.first().map(|window| window.first_time)
    }

    /// What `doctor` needs, except for the errors.
    pub fn vitals(&self, now: Instant) -> BackupVitals {
        let survey = &self.survey;
        let lost = self
            .lost
            .filter(|(.., at)| now.since(*at) < self.settings.retain);
        let pairs = survey
            .windows
            .windows(2)
            .filter(|it| it[1].has_gap_after(&it[0]));

        let mut gaps = Vec::from_iter(lost.map(|(from, to, _)| (from, to)));
        gaps.extend(pairs.map(|it| (it[0].last_time, it[1].first_time)));

        let is_shortened = survey.marks.contains(&ServerMark::Shortened);
        BackupVitals {
            has_backup: self.age(now).is_some(),
            age: self.age(now).unwrap_or(now.since(self.started)),
            log_interval: self.settings.log_interval,
            has_lost_files: lost.is_some() && gaps.len() == 1,
            gaps: gaps.len(),
            last_gap: gaps.last().copied(),
            unshipped: survey.unshipped.len(),
            damaged: survey.damaged.len(),
            last_damaged: survey.damaged.last().map(BackupFile::to_string),
            shortened: is_shortened.then_some((survey.span, self.settings.retain)),
            is_dir_url: self.settings.is_dir_url(),
            ..BackupVitals::default()
        }
    }
}
