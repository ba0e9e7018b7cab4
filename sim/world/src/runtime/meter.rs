//! Per-host cost: bytes sent and received, and task polls. Off unless a scenario enables it.
//!
//! CPU time cannot be attributed to hosts, because every clock here returns virtual time. Polls approximate the work,
//! and the process's CPU time is that of all hosts together.

use muster_runtime::tokio::sys::{require_linux, system};
use sim_record::{Entry, HostId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;

/// A host's accumulated cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The number of task polls.
    pub polls: u64,
    /// Bytes sent over UDP and TCP.
    pub sent: u64,
    /// Bytes received over UDP and TCP.
    pub received: u64,
}

impl Cost {
    /// The increase since `earlier`.
    pub fn since(self, earlier: Cost) -> Cost {
        Cost {
            polls: self.polls - earlier.polls,
            sent: self.sent - earlier.sent,
            received: self.received - earlier.received,
        }
    }
}

thread_local! {
    static ON: Cell<bool> = const { Cell::new(false) };
    static COSTS: RefCell<BTreeMap<HostId, Cost>> = const { RefCell::new(BTreeMap::new()) };
}

/// Measures from now on, for the rest of this thread.
pub fn switch_on() {
    ON.set(true);
}

/// The accumulated cost of a host.
pub fn cost(host_id: HostId) -> Cost {
    COSTS.with_borrow(|costs| costs.get(&host_id).copied().unwrap_or_default())
}

/// A task whose polls are measured. It comes in a box because madsim would copy a future of many kilobytes several
/// times, and be compiled again for each type.
pub(super) async fn metered<T>(mut task: Pin<Box<dyn Future<Output = T> + Send>>) -> T {
    poll_fn(|cx| {
        if ON.get() {
            COSTS.with_borrow_mut(|costs| costs.entry(crate::me()).or_default().polls += 1);
        }
        task.as_mut().poll(cx)
    })
    .await
}

/// Counts a socket event.
pub(crate) fn note(host_id: HostId, entry: &Entry) {
    if !ON.get() {
        return;
    }
    let (sent, received) = match entry.kind {
        "tcp.write" | "udp.send" => (entry.len as u64, 0),
        "tcp.read" => (0, entry.numbers[1]),
        "udp.arrive" => (0, entry.len as u64),
        _ => return,
    };
    COSTS.with_borrow_mut(|costs| {
        let cost = costs.entry(host_id).or_default();
        cost.sent += sent;
        cost.received += received;
    });
}

/// CPU time of this process in seconds, from `/proc/self/stat` (fields 14 and 15, in ticks of 10 ms).
pub fn cpu_seconds() -> Result<f64, String> {
    require_linux("measuring CPU time").map_err(|error| error.to_string())?;
    let stat = system()
        .kernel_file("/proc/self/stat".as_ref())
        .unwrap_or_default();
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().collect())
        .unwrap_or_default();
    let ticks = |n: usize| fields.get(n).and_then(|field| field.parse::<f64>().ok());
    ticks(11)
        .zip(ticks(12))
        .map(|(user, system)| (user + system) / 100.0)
        .ok_or_else(|| "/proc/self/stat is not understood".to_owned())
}
