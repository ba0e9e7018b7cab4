//! Clients that aim their reads at the end of a leader's read lease.
//!
//! A stale read needs a write through the new leader, and then a read at the old one within milliseconds. Planned
//! operations seldom meet that, because elections decide the time.

use super::{Connection, HistoryRecorder, KvClient, RequestResult};
use crate::harness::nodes::Condition;
use crate::harness::{Cluster, RealAgent};
use muster_checker::{Action, Mode};
use sim_plan::{Feature, Plan};
use sim_record::HostId;
use sim_world::now;
use sim_world::runtime::{JoinHandle, KernelWait};
use std::sync::Arc;
use std::time::Duration;

const KEY: &str = "trial/lease";
/// Client numbers that no program can have.
const CLIENTS: [u32; 2] = [10_002, 10_003];
/// A lease lasts 360 ms from the last heartbeat that a quorum has answered. These surround its end after a fault.
const AFTER_FAULT: [Duration; 3] = [
    Duration::from_millis(250),
    Duration::from_millis(345),
    Duration::from_millis(365),
];
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A read at a frozen leader waits in its socket, and so is the first thing that it sees when it resumes.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the clients, if the plan has [`Feature::LeaseReads`]. They end with the fault phase.
pub(crate) fn aim_at_leases(
    cluster: &Arc<Cluster<RealAgent>>,
    plan: &Arc<Plan>,
    recorder: &HistoryRecorder,
) -> Vec<JoinHandle<()>> {
    if !plan.has(Feature::LeaseReads) {
        return Vec::new();
    }

    let [one, other] = CLIENTS.map(|number| LeaseClient {
        number,
        cluster: cluster.clone(),
        plan: plan.clone(),
        recorder: recorder.clone(),
    });
    vec![
        cluster.nodes.spawn(plan.users[0], one.follow_elections()),
        cluster.nodes.spawn(plan.users[0], other.follow_faults()),
    ]
}

struct LeaseClient {
    number: u32,
    cluster: Arc<Cluster<RealAgent>>,
    plan: Arc<Plan>,
    recorder: HistoryRecorder,
}

impl LeaseClient {
    /// Writes through each new leader, and then reads at the one before it, whose lease must be over.
    async fn follow_elections(self) {
        let mut last = None;

        while passed() < self.plan.storm {
            KernelWait::after(POLL_INTERVAL).await;
            let Some(leader) = self.cluster.leader() else {
                continue;
            };
            let Some(deposed) = last.replace(leader).filter(|it| *it != leader) else {
                continue;
            };

            let value = format!("lease-{}", now()).into();
            if self.request(leader, Action::Put { value }).await != RequestResult::Failed {
                self.read(deposed).await;
            }
        }
    }

    /// Reads at a leader that a fault strikes, just before and just after its lease can end.
    async fn follow_faults(self) {
        for scheduled in &self.plan.scheduled_faults {
            let Some(until_fault) = scheduled.at.checked_sub(passed()) else {
                continue;
            };
            KernelWait::after(until_fault).await;

            let leader = self.cluster.leader();
            let is_struck = |host: &HostId| scheduled.fault.hosts(leader).contains(host);
            let Some(leader) = leader.filter(is_struck) else {
                continue;
            };
            for delay in AFTER_FAULT {
                if let Some(left) = (scheduled.at + delay).checked_sub(passed()) {
                    KernelWait::after(left).await;
                    self.read(leader).await;
                }
            }
        }
    }

    /// A partition also separates a server from the users' hosts, so this reads from its own host while that runs.
    async fn read(&self, server: HostId) {
        let mode = Mode::Default;
        let reading = self.request(server, Action::Get { mode });

        let nodes = &self.cluster.nodes;
        if nodes.condition(server) == Condition::Running {
            // It fails if the host dies, and the history then lacks only a read.
            _ = nodes.spawn(server, reading).await;
        } else {
            reading.await;
        }
    }

    fn request(
        &self,
        server: HostId,
        action: Action,
    ) -> impl Future<Output = RequestResult> + use<> {
        let mut kv_client = KvClient {
            client: self.number,
            connection: Connection::new(server),
            recorder: self.recorder.clone(),
            timeout: TIMEOUT,
        };
        async move { kv_client.single(&KEY.into(), action).await }
    }
}

fn passed() -> Duration {
    Duration::from_nanos(now())
}
