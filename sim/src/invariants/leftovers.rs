//! M3: an agent that has stopped in order listens nowhere.

use crate::record::HostId;
use crate::world;
use crate::world::runtime::KernelWait;
use std::time::Duration;

/// The agent's ports. Programs beside it have others.
const PORTS: std::ops::RangeInclusive<u16> = 8300..=8600;

/// Looks at a machine whose agent says that it has stopped.
pub async fn check(host: HostId) {
    // Tasks that were aborted are dropped when their turn comes.
    KernelWait::after(Duration::from_millis(1)).await;
    world::with(|w| {
        let state = w.host(host);
        if let Some(addr) = state.listeners.keys().chain(state.mailboxes.keys()).copied().find(|addr| PORTS.contains(&addr.port())) {
            w.fail("M3-nothing-left", format!("{host} has stopped, and still listens at {addr}"));
        }
    });
}
