//! A simulated host: its clock, disk, sockets and power.

use super::NodeClock;
use crate::ledger_audit::LedgerAudit;
use crate::resources::DescriptorTable;
use crate::runtime::disk::DiskState;
use crate::runtime::tcp::Listening;
use crate::runtime::udp::Mailbox;
use crate::runtime::{FakeProgram, UnixStream};
use muster_model::memory::MemoryLedger;
use sim_record::{HostId, Prng};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use tokio::sync::mpsc::UnboundedSender;

/// Whether a host runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// Powered on, though its process may be dead.
    On,
    /// Powered off: it responds to nothing, and its memory is lost.
    Off,
}

/// First port given to a socket bound to port 0, as Linux has it.
const FIRST_EPHEMERAL: u16 = 32_768;

/// The state of a host that outlives its processes.
pub struct Host {
    /// Whether it is powered on.
    pub power: Power,
    /// The host's monotonic and wall clocks.
    pub clock: NodeClock,
    /// The source of [`muster_runtime::Runtime::random`].
    pub rng: Prng,
    /// The contents and faults of its disk.
    pub disk_state: DiskState,
    /// The current process number. Handles of earlier processes are invalid.
    pub process: u64,
    /// How often its disk was replaced by an empty one.
    pub disk: u32,
    /// Whether its process is out of file descriptors.
    pub lacks_descriptors: bool,
    /// Whether its address is on none of its interfaces.
    pub lacks_address: bool,
    /// Whether its process got a disk error or ran out of descriptors, after which it may log errors and exit.
    pub has_met_failure: bool,
    /// Whether its process is an agent.
    pub is_agent: bool,
    /// Whether that agent has finished its startup, and has not died since.
    pub has_started: bool,
    /// Whether its process is frozen or suspended.
    pub is_paused: bool,
    /// Whether its pauses are those of a CPU quota.
    pub is_throttled: bool,
    /// Whether the present process was asked to stop.
    pub is_stopping: bool,
    /// Whether its files hold the second of its two certificates.
    pub has_next_certificate: bool,
    /// Whether its agent lacks credentials: an operator has revoked it, or has replaced them in its absence.
    pub is_revoked: bool,
    /// Whether its agent was renamed, and others still take the former name for alive. They refuse it meanwhile.
    pub has_live_former_name: bool,
    /// Whether its HTTP port is forwarded to loopback, the only place where a `-secure` agent serves plain HTTP.
    pub forwards_http: bool,
    /// Bound UDP sockets.
    pub mailboxes: BTreeMap<SocketAddr, Mailbox>,
    /// Listening TCP sockets.
    pub listeners: BTreeMap<SocketAddr, Listening>,
    /// Fake child processes by their arguments. Scenarios install them.
    pub programs: BTreeMap<Vec<String>, FakeProgram>,
    /// What `backup.ship_command` has copied elsewhere, by name. It outlasts the disk.
    pub shipped: BTreeMap<String, Vec<u8>>,
    /// By program: the standard input of each of its runs that had any.
    pub program_inputs: BTreeMap<String, Vec<String>>,
    /// The listeners on its Unix sockets. Scenarios install them.
    pub unix_sockets: BTreeMap<PathBuf, UnboundedSender<UnixStream>>,
    pub(crate) descriptors: DescriptorTable,
    /// When the work of its tasks' earlier polls is done.
    pub(crate) busy_until: u64,
    /// With the process that it belongs to.
    ledger: Option<(u64, MemoryLedger, LedgerAudit)>,
    host_id: HostId,
    next_port: u16,
}

impl Host {
    /// A new host, switched on.
    pub fn new(host_id: HostId, seed: u64, now: u64) -> Host {
        let number = u64::from(host_id.0);
        // A random uptime, so that the monotonic clocks of different hosts are unrelated.
        let uptime = Prng::new(seed, "uptime", number).within(1_000_000_000..1_000_000_000_000);
        Host {
            power: Power::On,
            clock: NodeClock::new(now, uptime),
            rng: Prng::new(seed, "node", number),
            disk_state: DiskState::new(Prng::new(seed, "disk", number)),
            process: 1,
            disk: 0,
            lacks_descriptors: false,
            lacks_address: false,
            has_met_failure: false,
            is_agent: false,
            has_started: false,
            is_paused: false,
            is_throttled: false,
            is_stopping: false,
            has_next_certificate: false,
            is_revoked: false,
            has_live_former_name: false,
            forwards_http: false,
            mailboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            programs: BTreeMap::new(),
            shipped: BTreeMap::new(),
            program_inputs: BTreeMap::new(),
            unix_sockets: BTreeMap::new(),
            descriptors: DescriptorTable::default(),
            busy_until: 0,
            ledger: None,
            host_id,
            next_port: FIRST_EPHEMERAL,
        }
    }

    /// The memory ledger of its present process, which has this limit.
    pub(crate) fn ledger(&mut self, memory_limit: Option<u64>) -> MemoryLedger {
        self.ledger
            .take_if(|(process, ..)| *process != self.process);

        let first = || {
            (
                self.process,
                MemoryLedger::new(memory_limit),
                LedgerAudit::default(),
            )
        };
        self.ledger.get_or_insert_with(first).1.clone()
    }

    /// That ledger with its audit, once the process has asked for it.
    pub(crate) fn audited_ledger(&mut self) -> Option<(&MemoryLedger, &mut LedgerAudit)> {
        let (process, ledger, audit) = self.ledger.as_mut()?;
        (*process == self.process).then_some((&*ledger, audit))
    }

    /// Whether `ip` is one of the host's own addresses.
    pub fn owns(&self, ip: IpAddr) -> bool {
        ip == self.host_id.ip() || ip.is_loopback() || ip.is_unspecified()
    }

    /// EMFILE, if the process is out of file descriptors.
    pub fn take_descriptor(&mut self) -> std::io::Result<()> {
        self.has_met_failure |= self.lacks_descriptors;
        if self.lacks_descriptors {
            Err(std::io::Error::from_raw_os_error(24))
        } else {
            Ok(())
        }
    }

    /// Allocates a port for a socket bound to port 0.
    pub fn ephemeral_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = port.checked_add(1).unwrap_or(FIRST_EPHEMERAL);
        port
    }
}

/// Whether a socket bound to `bound` receives what is sent to `addr`.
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
        let (any, one, other) = (
            "0.0.0.0:80".parse().unwrap(),
            HostId(1).addr(80),
            "127.0.0.1:80".parse().unwrap(),
        );
        assert!(takes(any, one) && takes(one, one) && !takes(one, other));
        assert!(collide(one, any) && collide(any, one) && !collide(one, other));
    }
}
