//! N1 and N3: requests succeed in time, blocking queries among them, and followers catch up.

use crate::harness::script::until;
use crate::harness::{Cluster, Inspected, RealAgent};
use crate::scenarios::joining::is_one_cluster;
use muster_checker::Nanos;
use sim_plan::Plan;
use sim_record::judgements::judges;
use sim_record::{HostId, Violation};
use sim_world::now;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

pub(super) const AVAILABLE: &str = "N1-available";
pub(super) const CATCHES_UP: &str = "N3-follower-catches-up";

const SECOND: Nanos = 1_000_000_000;
/// How long a request may take, apart from its transfer.
const SERVED_WITHIN: Nanos = 10 * SECOND;
/// How long agents may take to switch away from a server. A write sent to it until then may have an unknown outcome.
const NOTICED_WITHIN: Nanos = 3 * SECOND;
/// A value passes a client agent, two servers and the leader, which sends it to a follower.
const HOPS: u64 = 4;
/// Round trips until a connection's window holds a large value.
const SLOW_START: u64 = 6;

/// The class of a request, which decides its time limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A write, which is never retried.
    Write,
    /// A read or a renewal.
    Repeatable,
    /// A blocking query. Its time is from the change that it waited for to its response.
    Watch,
}

#[derive(Debug, Clone)]
pub(super) struct Served {
    pub(super) agent: HostId,
    pub(super) what: String,
    pub(super) purpose: Purpose,
    pub(super) time: Range<Nanos>,
    /// The size of a large value or response; otherwise 0.
    pub(super) bytes: u64,
    pub(super) error: Option<String>,
}

/// The requests of a run, and the times of disruptions.
pub(super) struct RequestLog {
    /// The bandwidth of the slowest link, in bytes per second.
    bandwidth: u64,
    /// The longest round trip of any link.
    round_trip: Nanos,
    entries: Mutex<RequestLogEntries>,
}

#[derive(Default)]
pub(super) struct RequestLogEntries {
    served: Vec<Served>,
    disruptions: Vec<Nanos>,
    /// When each value of the watched key was acknowledged.
    pub(super) changes: BTreeMap<u64, Nanos>,
    is_closed: bool,
}

impl RequestLog {
    pub(super) fn new(plan: &Plan) -> RequestLog {
        let bandwidth = plan
            .links
            .values()
            .map(|link| link.bandwidth.into())
            .min()
            .expect("the scenario generates links");
        let round_trip = plan
            .links
            .values()
            .map(|link| link.round_trip.as_nanos() as Nanos)
            .max()
            .unwrap_or_default();
        RequestLog {
            bandwidth,
            round_trip,
            entries: Mutex::default(),
        }
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, RequestLogEntries> {
        self.entries.lock().expect("no panic while held")
    }

    pub(super) fn note(&self, served: Served) {
        self.entries().served.push(served);
    }

    /// Records the start or end of faults. The end counts because a returning server may bring a higher term.
    pub(super) fn note_disruption(&self) {
        self.entries().disruptions.push(now());
    }

    /// Tells the clients to end.
    pub(super) fn close(&self) {
        self.entries().is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.entries().is_closed
    }

    fn transfer(&self, bytes: u64) -> Nanos {
        if bytes == 0 {
            0
        } else {
            bytes * SECOND / self.bandwidth + SLOW_START * self.round_trip
        }
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        let entries = self.entries();
        let count = |wanted: fn(&Served) -> bool| {
            entries.served.iter().filter(|it| wanted(it)).count() as u64
        };
        BTreeMap::from([
            ("requests", count(|_| true)),
            ("large", count(|it| it.bytes > 0)),
            ("watches", count(|it| it.purpose == Purpose::Watch)),
            ("unknown", count(|it| it.error.is_some())),
        ])
    }

    /// The first request that failed or was late.
    pub(super) fn violations(&self) -> Option<Violation> {
        let entries = self.entries();
        let overlap = |a: &Range<Nanos>, b: &Range<Nanos>| a.start <= b.end && b.start <= a.end;
        entries.served.iter().find_map(|it| {
            let was_in_flight = entries
                .disruptions
                .iter()
                .any(|at| overlap(&(*at..*at + NOTICED_WITHIN), &it.time));

            // The log is one queue, so a request also waits for the large values of others. After a failover, the new
            // quorum may include a follower that is still receiving one that was acknowledged without it.
            let is_ahead = |other: &&Served| {
                let lingers = 2 * self.transfer(other.bytes) * Nanos::from(was_in_flight);
                overlap(&(other.time.start..other.time.end + lingers), &it.time)
            };
            let ahead = entries.served.iter().filter(is_ahead);
            let transfers: Nanos = ahead.map(|other| HOPS * self.transfer(other.bytes)).sum();
            let allowed = SERVED_WITHIN + transfers;

            let (took, what) = (
                it.time.end - it.time.start,
                format!("{} through {}", it.what, it.agent),
            );
            let may_fail = !judges(AVAILABLE, it.purpose != Purpose::Write || !was_in_flight);

            let message = match &it.error {
                Some(_) if may_fail => return None,
                Some(error) => format!("{what} failed after {} ms: {error}", took / 1_000_000),
                None if took > allowed => format!(
                    "{what} took {} ms, and may take {} ms",
                    took / 1_000_000,
                    allowed / 1_000_000
                ),
                None => return None,
            };
            Some(Violation {
                id: AVAILABLE,
                message,
                at: it.time.end,
            })
        })
    }
}

/// Waits until every server reaches the highest index that was applied when the faults ended.
pub(super) async fn catch_up(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    ledger: &RequestLog,
) -> Result<(), String> {
    let applied = |host: &HostId| {
        cluster
            .agent(*host)
            .and_then(|agent| agent.raft_status())
            .map_or(0, |status| status.applied)
    };
    let goal = plan.servers.iter().map(applied).max().unwrap_or_default();
    // A snapshot holds every large value, and the log behind it may hold them again.
    let writes: u64 = ledger
        .entries()
        .served
        .iter()
        .filter(|it| it.purpose == Purpose::Write)
        .map(|it| it.bytes)
        .sum();
    let within = Duration::from_nanos(3 * SERVED_WITHIN + HOPS * ledger.transfer(writes));
    match until(within, || {
        plan.servers.iter().all(|host| applied(host) >= goal)
            && is_one_cluster(cluster, &plan.servers)
    })
    .await
    {
        true => Ok(()),
        false => {
            let all: Vec<u64> = plan.servers.iter().map(applied).collect();
            Err(format!(
                "{within:?} after the faults the servers have applied {all:?} of {goal}, or follow different leaders"
            ))
        }
    }
}
