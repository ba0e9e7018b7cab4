//! The cost of the rows that code [reports](muster_model::simulation::visited).
//!
//! A poll is atomic, so its work is paid afterwards: no task of its host runs until that time has passed. Work on a
//! side thread delays only its own result.

use super::KernelWait;
use crate::World;
use muster_model::simulation::switches;
use muster_query::long_from;
use sim_record::HostId;
use sim_record::judgements::judged;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::ready;
use std::time::Duration;

const ID: &str = "U9-short-polls";

const NANOS_PER_ROW: u64 = 2_000;
/// A shorter backlog delays no task. It is below the latency of a link, and each wait adds an event to the run.
const MAX_UNPAID_NANOS: u64 = 50_000;
/// A poll may visit this many times the rows from which a list is long, which takes 33 ms with the usual threshold. It
/// may scan, filter and encode several short lists before it yields.
const LONG_LISTS_PER_POLL: usize = 32;

/// The work of the running poll.
#[derive(Debug, Clone, Copy, Default)]
struct PollWork {
    rows: usize,
    /// The part that a task has visited which serves requests, gossip or Raft, and its name.
    marked: Option<(usize, &'static str)>,
}

thread_local! {
    static WORK: Cell<PollWork> = const { Cell::new(PollWork { rows: 0, marked: None }) };
}

/// From now on, this thread's run counts visited rows.
pub(crate) fn enable() {
    switches(|run| run.on_visit = Some(count_rows));
}

/// It does not touch the world, which its caller may hold.
fn count_rows(rows: usize) {
    let mut work = WORK.get();
    work.rows += rows;

    if let Some(task) = muster_runtime::disk_free_task() {
        let before = work.marked.map_or(0, |(rows, _)| rows);
        work.marked = Some((before + rows, task));
    }
    WORK.set(work);
}

/// Runs the `work` of a side thread, and returns the time that it takes there.
pub(super) fn on_side_thread<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let outer = WORK.take();
    let output = work();
    let rows = WORK.replace(outer).rows;
    (output, Duration::from_nanos(rows as u64 * NANOS_PER_ROW))
}

/// Runs `task` whenever its host is not busy, and charges the host for each poll.
pub(super) async fn charged<T>(task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);
    let mut wait: Option<KernelWait> = None;
    let host_id = crate::me();

    poll_fn(|cx| {
        loop {
            if let Some(wait) = &mut wait {
                ready!(Pin::new(wait).poll(cx));
            }
            wait = backlog(host_id).map(KernelWait::after);
            if wait.is_none() {
                break;
            }
        }

        WORK.take();
        let polled = task.as_mut().poll(cx);
        let work = WORK.take();

        crate::try_with(|w| settle(w, host_id, work));
        polled
    })
    .await
}

/// How long the host is still busy, if that delays its tasks.
fn backlog(host_id: HostId) -> Option<Duration> {
    let nanos = crate::try_with(|w| {
        let busy_until = w.hosts.get(&host_id)?.busy_until;
        busy_until.checked_sub(w.now())
    })??;
    (nanos > MAX_UNPAID_NANOS).then(|| Duration::from_nanos(nanos))
}

fn settle(w: &mut World, host_id: HostId, work: PollWork) {
    let now = w.now();
    // The harness and its reference model evaluate queries too.
    let Some(host) = w.hosts.get_mut(&host_id).filter(|host| host.is_agent) else {
        return;
    };
    host.busy_until = host.busy_until.max(now) + work.rows as u64 * NANOS_PER_ROW;
    crate::ledger_audit::check(w, host_id);

    let Some((rows, task)) = work.marked else {
        return;
    };
    judged(ID, 1);

    let max_rows = LONG_LISTS_PER_POLL * long_from();
    if rows > max_rows {
        let message =
            format!("{host_id} visits {rows} rows in one poll of {task}, and may visit {max_rows}");
        w.fail(ID, message);
    }
}
