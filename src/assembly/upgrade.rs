//! The task that counts down `upgrade.finalize_delay` on every server.

use crate::handle::Agent;
use muster_leader::autopilot::UpgradeTimer;
use muster_model::FormatLevel;
use muster_model::simulation::announced_format;
use muster_model::simulation::bound;

use muster_runtime::{Disk, Runtime, replace_file, sleep};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Holds the count while an upgrade waits. Older releases ignore it.
const FILE: &str = "upgrade-timer";

const TICK: Duration = Duration::from_secs(1);
/// A restart loses at most this much of the count, or a twentieth of the delay if that is less.
const MAX_UNSAVED: Duration = Duration::from_secs(60);

impl<R: Runtime> Agent<R> {
    /// Runs until the newest format level is in force.
    pub(super) async fn count_down_upgrade(&self, disk: &R::Disk) {
        let raft = self.raft().expect("only servers count");
        let life = self.local().life().await;

        let saved = disk.read(FILE).ok();
        let mut has_file = saved.is_some();
        let mut timer = UpgradeTimer::resume(&saved.unwrap_or_default(), life);
        let mut saved_elapsed: Option<Duration> = None;
        let mut was_waiting = false;

        loop {
            let active = raft.view().state.format();
            if active >= announced_format() {
                break;
            }

            let are_all_upgraded = self
                .router()
                .operations()
                .servers_announcing_less()
                .is_empty();
            timer.observe(R::now(), are_all_upgraded);

            let configured = self.0.reloaded.load().upgrade_finalize_delay;
            let delay = bound("pending-upgrade", configured, Duration::from_secs(12));
            let left = delay.saturating_sub(timer.elapsed());
            self.router()
                .leader()
                .set_finalize_delay_left(are_all_upgraded.then_some(left));

            // A new cluster passes through the first level within moments, and needs no file.
            let is_upgrade = active >= FormatLevel::LAST_IMMEDIATE;

            // A cluster may lose its only older server before it has a level. It is still no new cluster.
            if has_file || !are_all_upgraded {
                let has_met_older = &self.router().leader().has_met_older_release;
                has_met_older.store(true, Ordering::Relaxed);
            }

            let max_unsaved = MAX_UNSAVED.min(delay / 20);
            let is_stale =
                saved_elapsed.is_none_or(|saved| saved.abs_diff(timer.elapsed()) > max_unsaved);
            if (is_upgrade || has_file || !are_all_upgraded) && is_stale {
                save(disk, &timer, life).await;
                saved_elapsed = Some(timer.elapsed());
                has_file = true;
            }

            let is_waiting = is_upgrade && are_all_upgraded && raft.leadership().is_us();
            if is_waiting && !was_waiting {
                tracing::info!(
                    finalizes_in = %muster_model::duration::format(Duration::from_secs(left.as_secs())),
                    "all servers are upgraded; a rollback is possible until 'muster operator upgrade finalize' or upgrade.finalize_delay"
                );
            }
            was_waiting = is_waiting;

            sleep::<R>(TICK).await;
        }

        self.router().leader().set_finalize_delay_left(None);
        if has_file {
            // A file that stays names a level that is in force, and is never read as a count.
            let _ = disk.remove(FILE);
        }
    }
}

/// A failure only makes the upgrade wait longer after a restart.
async fn save<D: Disk>(disk: &D, timer: &UpgradeTimer, life: u64) {
    if let Err(error) = replace_file(disk, FILE, timer.save(life).as_bytes()).await {
        tracing::warn!(file = FILE, %error, "cannot save the upgrade's timer; it starts again after a restart");
    }
}
