//! Host name resolution.
//!
//! glibc's `getaddrinfo` loads the host's NSS modules, even into a static binary. They are built for another glibc, and
//! can crash it. So the static binary reads `/etc/hosts` and `/etc/resolv.conf` itself.

#[cfg(target_os = "linux")]
mod without_nss;

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};

static AVOIDS_NSS: AtomicBool = AtomicBool::new(false);

/// Keeps this process from calling `getaddrinfo`. Only the binary's own crate knows whether it is linked statically.
pub fn avoid_nss() {
    AVOIDS_NSS.store(true, Ordering::Relaxed);
}

/// The addresses of `host`, the preferred one first. It blocks.
pub fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    #[cfg(target_os = "linux")]
    if AVOIDS_NSS.load(Ordering::Relaxed) {
        return without_nss::resolve(host);
    }

    let found = (host, 0).to_socket_addrs()?;
    Ok(found.map(|addr| addr.ip()).collect())
}
