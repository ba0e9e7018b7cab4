//! Fixtures for the tests of checks.

mod plugins;
pub mod servers;

use super::{ProbeSetting, run};
use muster_health::CheckResult;
use muster_model::Probe;
use muster_runtime::{Runtime, tokio::Tokio};
use rustix::net::{AddressFamily, SocketType};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

pub fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Consul's default.
pub fn limit() -> usize {
    4096
}

/// A reserved address that refuses connections. Dropping a listener is not enough: a process that another test forks at
/// that moment holds a copy until its `exec`.
pub fn refusing(kind: SocketType) -> (OwnedFd, SocketAddr) {
    let socket = rustix::net::socket(AddressFamily::INET, kind, None).expect("a socket");
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).expect("binds");
    let addr = SocketAddr::try_from(rustix::net::getsockname(&socket).expect("bound"))
        .expect("an address");
    (socket, addr)
}

/// Runs `probe` once.
pub fn on_tokio(probe: &Probe, timeout: Duration, output_limit: usize) -> CheckResult {
    Tokio::block_on(run::<Tokio>(
        probe,
        timeout,
        output_limit,
        &ProbeSetting::default(),
    ))
}
