//! F2: a log segment of a single server is truncated while it is down. The lost entries were acknowledged and have no
//! other copy, so the server must refuse to start.

use super::{ask, now, plan, until};
use crate::harness::script::note;
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use sim_record::judgements::judges;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

const ID: &str = "F2-cut-log-is-refused";
const SERVER: HostId = HostId(1);
const DIRECTORY: &str = "data/raft/wal";
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a start. The supervisor retries every second.
const STARTS_WITHIN: Duration = Duration::from_secs(5);
const KEYS: u64 = 60;
const VALUE: &[u8] = &[b'x'; 300];

/// Runs the scenario.
pub async fn cut_log() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "cut-log", 0);
    let cluster = Cluster::<RealAgent>::start(&plan(1));
    until(TIMEOUT, || cluster.leader().is_some()).await;

    let mut acknowledged = 0;
    for key in 0..KEYS {
        let path = format!("/v1/kv/{key}");
        let answer = ask(&cluster, SERVER, Method::PUT, &path, VALUE.into(), TIMEOUT).await;
        acknowledged += u64::from(answer.is_some_and(|answer| answer.status == 200));
    }

    let crash = *rng.pick(&[Crash::Process, Crash::Power]);
    cluster.nodes.crash(SERVER, crash);
    let cut = world::with(|w| cut_first_segment(w.host(SERVER), &mut rng));
    world::with(|w| w.damage.troubled.insert(SERVER));
    note(format!("the log of {SERVER} is cut short at offset {cut}"));

    cluster.nodes.restart(SERVER);
    KernelWait::after(STARTS_WITHIN).await;

    let mut violations = Vec::new();
    if judges(ID, acknowledged > 0) && cluster.agent(SERVER).is_some() {
        violations.push(Violation {
            id: ID,
            message: format!(
                "{SERVER} has started without the acknowledged entries after offset {cut}"
            ),
            at: now(),
        });
    }
    Findings {
        violations,
        counts: BTreeMap::from([("acknowledged", acknowledged), ("cut-at", cut)]),
    }
}

/// Returns the new length, which is in the second half of what was written.
fn cut_first_segment(host: &mut world::Host, rng: &mut Prng) -> u64 {
    let segments = host.disk_state.files_in(DIRECTORY);
    let first = segments.first().expect("a server that served has a log");
    let path = format!("{DIRECTORY}/{first}");

    let content = host.disk_state.content(&path).expect("it is there");
    let written = content.iter().rposition(|byte| *byte != 0);
    let written = written.expect("something was written") as u64;

    let cut = rng.within(written / 2..written);
    host.disk_state.cut_short(&path, cut).expect("it is there");
    cut
}
