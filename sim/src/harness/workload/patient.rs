//! Clients that outwait a request's deadline, for N4. The others give up long before it.

use super::connection::Connection;
use bytes::Bytes;
use futures_util::future::join_all;
use hyper::Method;
use sim_invariants::deadlines;
use sim_plan::features::LONG_OUTAGE_AT;
use sim_plan::{Feature, Plan};
use sim_record::observation::TimedRequest;
use sim_record::{HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// A leader that was just cut off does not know that yet.
const AFTER_FAULT: Duration = Duration::from_millis(20);
/// Together they exceed the least window of admission, so that some have to queue.
const BURST_WRITES: usize = 6;
const BURST_VALUE_BYTES: usize = 17_000;
/// A shorter outage of the client's link delays a request by a retransmission at most.
const LINK_INTERVAL: Duration = Duration::from_millis(200);
const PATH: &str = "/v1/kv/trial/deadline";

/// Sends requests to the plan's agents while its faults last, and records how long each takes.
pub async fn time_requests(plan: &Plan, leader: impl Fn() -> Option<HostId>) {
    if !plan.has(Feature::PatientClients) {
        return;
    }

    let leader = &leader;
    let rounds = (1..plan.storm.as_secs() / INTERVAL.as_secs()).map(|round| async move {
        let at = INTERVAL * round as u32;
        KernelWait::after(at + AFTER_FAULT).await;
        let mut rng = Prng::new(plan.seed, "patient-clients", round);
        let mut agent = *rng.pick(&plan.agents());
        let mut kind = rng.below(6);
        if at == LONG_OUTAGE_AT {
            (agent, kind) = (leader().unwrap_or(agent), 0);
        }

        // A migration starts only in a cluster without keys.
        let write = if plan.has(Feature::Migration) {
            Method::DELETE
        } else {
            Method::PUT
        };
        let requests = match kind {
            0 => vec![(write, "", BURST_VALUE_BYTES); BURST_WRITES],
            1 | 2 => vec![(write, "", 1)],
            3 => vec![(Method::GET, "?recurse", 0)],
            4 => vec![(Method::GET, "?consistent", 0)],
            _ => vec![(Method::GET, "?stale", 0)],
        };

        let deadline = deadlines::deadline(hold_timeout(plan), plan.all_servers().contains(&agent));
        join_all(
            requests
                .into_iter()
                .map(|request| time(agent, request, deadline)),
        )
        .await;
    });
    join_all(rounds).await;
}

/// The longest `rpc_hold_timeout` among the agents.
fn hold_timeout(plan: &Plan) -> Duration {
    let settings = plan.agent_settings.values().chain([&plan.settings]);
    let configured = settings.filter_map(|it| {
        let text = it.get("performance")?["rpc_hold_timeout"].as_str()?;
        muster_model::duration::parse(text).ok()
    });
    configured.fold(Duration::from_secs(7), Duration::max)
}

async fn time(agent: HostId, (method, query, bytes): (Method, &str, usize), deadline: Duration) {
    let mut connection = Connection::for_probes(agent);
    let path = format!("{PATH}{query}");
    let what = format!("{method} {path}");

    let began = now();
    let body = Bytes::from(vec![b'x'; bytes]);
    let timeout = deadline + Duration::from_millis(100);
    // An error is a valid response, and so is a closed connection.
    let was_cut_off = tokio::select! {
        biased;
        () = link_fails(agent) => true,
        _ = connection.ask(method, &path, body, timeout) => false,
    };

    let request = TimedRequest {
        agent,
        what,
        time: began..now(),
        deadline: began + deadline.as_nanos() as u64,
        was_cut_off,
    };
    world::with(|w| w.seen.with(|record| record.timed_requests.push(request)));
}

async fn link_fails(agent: HostId) {
    let client = world::me();
    while world::with(|w| w.serves(agent, client)) {
        KernelWait::after(LINK_INTERVAL).await;
    }
}
