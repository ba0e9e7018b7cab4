//! Servers are shut down gracefully, one after the other, while requests continue.

use super::load::Load;
use super::{Agent, LONG, Site, eventually};
use rustix::process::Signal;
use std::time::Duration;

fn all_said(agents: &[Agent]) -> String {
    agents.iter().map(Agent::said).collect()
}

/// More than a server needs to drain requests (5 s) and transfer leadership, on a busy host.
const STOPPED: Duration = Duration::from_secs(15);

/// Eight writers, so that some writes are in flight whenever a server is stopped.
#[test]
#[ignore = "long tier"]
fn servers_that_are_stopped_in_turn_fail_no_write_of_client_agents() {
    let site = Site::new("stopping");
    let joins = [1, 2, 3].map(|n| format!("-retry-join={}", site.address(n)));
    let joins: Vec<&str> = joins
        .iter()
        .map(String::as_str)
        .chain(["-hcl=retry_interval = \"1s\""])
        .collect();
    let server = [&["-server", "-bootstrap-expect=3"][..], &joins].concat();
    let mut servers: Vec<Agent> = (1..=3).map(|n| site.agent(n, &server).started()).collect();
    let clients: Vec<Agent> = (4..=5).map(|n| site.agent(n, &joins).started()).collect();
    let serves = |agents: &[Agent]| agents.iter().all(|agent| agent.put("a", "0"));
    eventually(
        "it takes writes",
        LONG,
        || serves(&servers) && serves(&clients),
        || all_said(&servers),
    );

    let load = Load::on(clients.iter().cycle().take(8));
    for _ in 0..3 {
        for at in 0..3 {
            let before = load.acknowledged();
            eventually(
                "writes go on",
                LONG,
                || load.acknowledged() > before + 100,
                || all_said(&clients),
            );
            servers[at].signal(Signal::TERM);
            assert_eq!(
                servers[at].ended(STOPPED),
                Some(0),
                "{}",
                servers[at].said()
            );
            servers[at].start();
            eventually(
                "it is back",
                LONG,
                || serves(&servers[at..=at]),
                || servers[at].said(),
            );
        }
    }
    let mut acknowledged: Vec<u32> = load.stop().iter().map(|write| write.number).collect();
    acknowledged.sort_unstable();
    let failed: Vec<u32> = (0..*acknowledged.last().expect("writes"))
        .filter(|n| acknowledged.binary_search(n).is_err())
        .collect();
    assert!(
        failed.is_empty(),
        "{} of {} writes failed: {failed:?}{}",
        failed.len(),
        acknowledged.len(),
        all_said(&clients)
    );
}
