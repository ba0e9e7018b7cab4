//! What `doctor` says about continuous backups.

use super::words::{counted, excerpt, rfc3339, span};
use super::{Inquiry, ServerEvidence};
use muster_api::explain::Severity;
use muster_api::vitals::BackupVitals;
use std::time::Duration;

/// A backup is late after this many of its intervals, and the time for a large archive.
const LATE_INTERVALS: u32 = 3;
const ARCHIVE_TIME: Duration = Duration::from_secs(60);
/// An older gap is only noted.
const RECENT_GAP: Duration = Duration::from_hours(24);

impl Inquiry {
    pub(super) fn judge_backups(&mut self, servers: &[ServerEvidence]) {
        let backups = servers.iter().filter_map(|server| {
            Some((
                server.name.as_str(),
                server.vitals.as_ref()?.backup.as_ref()?,
            ))
        });
        let backups = Vec::from_iter(backups);

        let has_asked_all = !servers.is_empty() && servers.iter().all(|it| it.vitals.is_some());
        if backups.is_empty() && has_asked_all {
            self.add(
                Severity::Ok,
                "no-backup",
                "No server keeps a continuous backup.".to_owned(),
            )
            .advise("Set backup.dir on the servers, unless something else saves snapshots.");
        }

        for (name, backup) in &backups {
            self.judge_backup(name, backup);
        }

        let good = backups.iter().filter(|(_, backup)| backup.has_backup);
        if let Some((name, newest)) = good.min_by_key(|(_, backup)| backup.age) {
            let summary = format!(
                "The last good backup is {} old, on {name}.",
                span(newest.age)
            );
            self.add(Severity::Ok, "backup-age", summary)
                .about(name, "");
        }
    }

    fn judge_backup(&mut self, name: &str, backup: &BackupVitals) {
        if backup.is_dir_url {
            let summary = format!("{name} keeps no backup: its backup.dir is a URL.");
            self.add(Severity::Critical, "backup-dir-url", summary)
                .about(name, "")
                .advise("Set backup.dir to a local directory, and copy the files with backup.ship_command.");
            return;
        }

        let last_good = if backup.has_backup {
            format!("Its last good one is {} old", span(backup.age))
        } else {
            "It has none yet".to_owned()
        };

        if let Some(error) = &backup.error {
            let summary = format!(
                "{name} cannot write its backup{}. {last_good}.",
                excerpt(error)
            );
            self.add(Severity::Warning, "backup-failing", summary)
                .about(name, "")
                .advise("Repair backup.dir or free space there. The backup resumes by itself.");
        } else if backup.age > backup.log_interval * LATE_INTERVALS + ARCHIVE_TIME {
            let summary = format!("The backup of {name} is late. {last_good}.");
            self.add(Severity::Warning, "backup-late", summary)
                .about(name, "")
                .advise("Check that backup.dir responds, and that this server has a leader.");
        }

        if let Some(error) = &backup.shipping_error {
            let waiting = counted(backup.unshipped, "backup file");
            let summary = format!("{name} cannot ship {waiting}{}.", excerpt(error));
            self.add(Severity::Warning, "backup-unshipped", summary)
                .about(name, "")
                .advise("Read its log for the output of backup.ship_command.");
        }

        if let Some(file) = &backup.last_damaged {
            let files = counted(backup.damaged, "damaged file");
            let summary = format!("The backup of {name} has {files}. The newest is {file}.");
            self.add(Severity::Warning, "backup-damaged", summary)
                .about(name, "")
                .advise("It starts a new chain by itself. Check that disk, and run 'muster backup verify DIR' to see what is lost.");
        }

        if let Some((kept, wanted)) = backup.shortened {
            let summary = format!(
                "The backup of {name} goes back {}, not {}: backup.retain_bytes has removed older files.",
                span(kept),
                span(wanted)
            );
            self.add(Severity::Warning, "backup-shortened", summary)
                .about(name, "")
                .advise("Raise backup.retain_bytes or backup.interval, or lower backup.retain.");
        }

        if let Some((from, to)) = backup.last_gap {
            let is_recent = self.now.since(to) < RECENT_GAP;
            let severity = if is_recent {
                Severity::Warning
            } else {
                Severity::Ok
            };
            let cause = if backup.has_lost_files {
                " Its files disappeared: backup.dir was emptied, replaced or unmounted, or its snapshot files were removed."
            } else {
                ""
            };
            let summary = format!(
                "The backup of {name} has {}. The last is from {} to {}.{cause}",
                counted(backup.gaps, "gap"),
                rfc3339(from),
                rfc3339(to)
            );
            self.add(severity, "backup-gap", summary)
                .about(name, "")
                .advise("Another server's files may cover it: copy both into one directory, and run 'muster backup list'.");
        }
    }
}
