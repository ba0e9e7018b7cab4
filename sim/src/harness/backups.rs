//! The steps of a run whose servers keep continuous backups.

use super::script::until;
use super::{Cluster, RealAgent};
use sim_invariants::backups::{self, BackupCopy};
use sim_plan::{Plan, SHIP_COMMAND};
use sim_record::judgements::judged;
use sim_record::{Fault, HostId, InjectedFault};
use sim_world as world;
use sim_world::runtime::FakeProgram;
use std::time::Duration;

/// Several rounds of the longest `log_interval`: one may fail, and an archive follows its log.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(30);
/// A command that has failed is repeated after a pause.
const SHIPS_WITHIN: Duration = Duration::from_secs(90);
/// How long [`SHIP_COMMAND`] takes for one file, unless [`ship_time`] has to shorten that.
const SHIP_TIME: Duration = Duration::from_millis(150);

/// Installs [`SHIP_COMMAND`] on every agent's host.
pub(crate) fn install_ship_command(plan: &Plan) {
    let args = ["/bin/sh", "-c", SHIP_COMMAND].map(str::to_owned);
    let program = FakeProgram {
        takes: ship_time(has_small_feed(plan), plan.steps().count()),
        exit: 0,
        output: Vec::new(),
    };

    for host in plan.agents() {
        world::with(|w| w.host(host).programs.insert(args.to_vec(), program.clone()));
    }
}

/// How long [`SHIP_COMMAND`] takes for one file, in a plan with so many `operations`.
///
/// A server writes a log file each `log_interval`, or after 8 MiB. A small feed makes that 128 bytes, so each operation
/// may cost a file. Files are shipped one at a time, and the destination must be able to take all in [`SHIPS_WITHIN`].
fn ship_time(has_small_feed: bool, operations: usize) -> Duration {
    if !has_small_feed {
        return SHIP_TIME;
    }

    let files = u32::try_from(operations).unwrap_or(u32::MAX).max(1);
    SHIP_TIME.min(SHIPS_WITHIN / files)
}

fn has_small_feed(plan: &Plan) -> bool {
    plan.rare.contains(&"backup-feed")
}

/// Waits until every server's backup has its present state, and then recovers from each.
pub(crate) async fn recover_from_backups(cluster: &Cluster<RealAgent>, plan: &Plan) {
    if !plan.settings.contains_key("backup") {
        return;
    }

    let mut copies = vec![BackupCopy::Local];
    if plan.settings["backup"]["ship_command"] == SHIP_COMMAND {
        copies.push(BackupCopy::Shipped);
    }

    for host in &plan.all_servers() {
        let view = cluster
            .agent(*host)
            .and_then(|agent| Some(agent.0.raft()?.view()));
        let Some((id, index)) = view.and_then(|view| Some((view.state.cluster()?, view.index)))
        else {
            continue;
        };

        for copy in &copies {
            let limit = match copy {
                BackupCopy::Local => CATCHES_UP_WITHIN,
                BackupCopy::Shipped => SHIPS_WITHIN,
            };

            judged(backups::ID, 1);
            if !until(limit, || backups::reaches(*host, *copy, id, index)).await {
                let message = format!(
                    "without faults, the {copy:?} backup of {host} does not reach index {index}"
                );
                world::with(|w| w.fail(backups::ID, message));
            }
        }
    }

    for host in &plan.all_servers() {
        if copies.contains(&BackupCopy::Shipped) {
            await_shipping(*host).await;
        }
        backups::check_gaps(*host, feed_bytes(plan));
        backups::check_marks(*host);
        for copy in &copies {
            backups::check(*host, *copy, plan.seed, may_leader_have_stepped(plan));
        }
    }
}

/// Whether a server that has led at some time has had a wrong wall clock. That of a follower excuses nothing.
fn may_leader_have_stepped(plan: &Plan) -> bool {
    let leaders = world::with(|w| {
        w.seen
            .with(|it| Vec::from_iter(it.roles.iter().map(|role| role.server)))
    });
    let moves_clock = |it: &InjectedFault| {
        matches!(it.fault, Fault::WallStep(..) | Fault::WallRate(..))
            && it.hosts.iter().any(|host| leaders.contains(host))
    };

    !plan.drifts.is_empty() || world::with(|w| w.injected.iter().any(moves_clock))
}

async fn await_shipping(host: HostId) {
    let waiting = backups::unshipped(host);
    let is_shipped = || backups::unshipped(host).is_disjoint(&waiting);

    judged(backups::ID, 1);
    if !until(SHIPS_WITHIN, is_shipped).await {
        let message = format!("without faults, {host} does not ship all of {waiting:?}");
        world::with(|w| w.fail(backups::ID, message));
    }
}

/// What the entries may weigh that wait for the backup, as in the product.
fn feed_bytes(plan: &Plan) -> u64 {
    if has_small_feed(plan) {
        1_024
    } else {
        64 << 20
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_for_each_operation_can_be_shipped_in_time() {
        assert!(ship_time(true, 8_811) * 8_811 <= SHIPS_WITHIN);
    }

    #[test]
    fn other_plans_keep_the_slow_command() {
        assert_eq!(ship_time(false, 8_811), SHIP_TIME);
        assert_eq!(ship_time(true, 600), SHIP_TIME);
        assert_eq!(ship_time(true, 0), SHIP_TIME);
    }
}
