//! M3: after a graceful shutdown an agent has no listening socket left.

use sim_record::HostId;
use sim_record::judgements::judged;
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

/// The agent's ports. Sidecars use others.
const PORTS: std::ops::RangeInclusive<u16> = 8300..=8600;

/// Checks a host whose agent has finished its shutdown.
pub async fn check(host: HostId) {
    // Let the executor drop the aborted tasks.
    KernelWait::after(Duration::from_millis(1)).await;

    judged("M3-nothing-left", 1);
    world::with(|w| {
        let state = w.host(host);
        if let Some(addr) = state
            .listeners
            .keys()
            .chain(state.mailboxes.keys())
            .copied()
            .find(|addr| PORTS.contains(&addr.port()))
        {
            w.fail(
                "M3-nothing-left",
                format!("{host} has stopped, and still listens at {addr}"),
            );
        }
    });
}
