//! M3: an agent that has stopped in order listens nowhere.

use crate::record::Who;
use crate::world;
use crate::world::runtime::KernelWait;
use std::time::Duration;

/// The agent's ports. Programs beside it have others.
const PORTS: std::ops::RangeInclusive<u16> = 8300..=8600;

/// Looks at a machine whose agent says that it has stopped.
pub async fn judge(who: Who) {
    // Tasks that were aborted are dropped when their turn comes.
    KernelWait::after(Duration::from_millis(1)).await;
    world::with(|w| {
        let host = w.host(who);
        if let Some(addr) = host.listeners.keys().chain(host.mailboxes.keys()).copied().find(|addr| PORTS.contains(&addr.port())) {
            w.fail("M3-nothing-left", format!("{who} has stopped, and still listens at {addr}"));
        }
    });
}
