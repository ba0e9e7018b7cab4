//! A machine: its clock, its disk, its sockets, whether it has power.

use super::NodeClock;
use crate::record::HostId;
use crate::record::prng::Prng;
use crate::world::runtime::disk::DiskState;
use crate::world::runtime::tcp::Listening;
use crate::world::runtime::udp::Mailbox;
use crate::world::runtime::{FakeProgram, UnixStream};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use tokio::sync::mpsc::UnboundedSender;

/// Whether a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// It runs, though perhaps no process on it.
    On,
    /// Off: it answers nothing, and it has forgotten what was only in memory.
    Off,
}

/// First port given to a socket bound to port 0, as Linux has it.
const FIRST_EPHEMERAL: u16 = 32_768;

/// A machine.
pub struct Host {
    /// Whether it runs.
    pub power: Power,
    /// Its clocks.
    pub clock: NodeClock,
    /// What [`muster::runtime::Runtime::random`] draws from.
    pub rng: Prng,
    /// Its disk.
    pub disk_state: DiskState,
    /// Number of the present process: handles of an earlier one are dead.
    pub process: u64,
    /// How often its disk was exchanged for an empty one.
    pub disk: u32,
    /// Whether its process is out of file descriptors.
    pub lacks_descriptors: bool,
    /// Whether its process was given an error of the disk, or no descriptor. It may log errors then, and give up.
    pub has_met_failure: bool,
    /// Whether the present process was asked to stop.
    pub is_stopping: bool,
    /// Whether its files hold the second of its two certificates.
    pub has_next_certificate: bool,
    /// Bound UDP sockets.
    pub mailboxes: BTreeMap<SocketAddr, Mailbox>,
    /// Listening TCP sockets.
    pub listeners: BTreeMap<SocketAddr, Listening>,
    /// What its programs do, by their names and arguments. A scenario puts them here.
    pub programs: BTreeMap<Vec<String>, FakeProgram>,
    /// Who listens at its Unix sockets. A scenario puts them here.
    pub unix_sockets: BTreeMap<PathBuf, UnboundedSender<UnixStream>>,
    host_id: HostId,
    next_port: u16,
}

impl Host {
    /// A new machine, switched on.
    pub fn new(host_id: HostId, seed: u64, now: u64) -> Host {
        let number = u64::from(host_id.0);
        // It has been up for a while: monotonic clocks of different hosts have nothing to do with one another.
        let uptime = Prng::new(seed, "uptime", number).within(1_000_000_000..1_000_000_000_000);
        Host {
            power: Power::On,
            clock: NodeClock::new(now, uptime),
            rng: Prng::new(seed, "node", number),
            disk_state: DiskState::new(Prng::new(seed, "disk", number)),
            process: 1,
            disk: 0,
            lacks_descriptors: false,
            has_met_failure: false,
            is_stopping: false,
            has_next_certificate: false,
            mailboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            programs: BTreeMap::new(),
            unix_sockets: BTreeMap::new(),
            host_id,
            next_port: FIRST_EPHEMERAL,
        }
    }

    /// Whether `ip` is one of the host's own addresses.
    pub fn owns(&self, ip: IpAddr) -> bool {
        ip == self.host_id.ip() || ip.is_loopback() || ip.is_unspecified()
    }

    /// EMFILE, if the process is out of file descriptors.
    pub fn take_descriptor(&mut self) -> std::io::Result<()> {
        self.has_met_failure |= self.lacks_descriptors;
        if self.lacks_descriptors { Err(std::io::Error::from_raw_os_error(24)) } else { Ok(()) }
    }

    /// A port for a socket that asked for any.
    pub fn ephemeral_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = port.checked_add(1).unwrap_or(FIRST_EPHEMERAL);
        port
    }
}

/// Whether a socket at `bound` takes what is sent to `addr`.
pub(crate) fn takes(bound: SocketAddr, addr: SocketAddr) -> bool {
    bound.port() == addr.port() && (bound.ip() == addr.ip() || bound.ip().is_unspecified())
}

/// Whether sockets at `a` and `b` cannot both exist.
pub(crate) fn collide(a: SocketAddr, b: SocketAddr) -> bool {
    takes(a, b) || takes(b, a)
}

#[cfg(test)]
mod tests {
    use super::{HostId, collide, takes};

    #[test]
    fn a_wildcard_socket_takes_every_address_and_collides_with_each() {
        let (any, one, other) = ("0.0.0.0:80".parse().unwrap(), HostId(1).addr(80), "127.0.0.1:80".parse().unwrap());
        assert!(takes(any, one) && takes(one, one) && !takes(one, other));
        assert!(collide(one, any) && collide(any, one) && !collide(one, other));
    }
}
