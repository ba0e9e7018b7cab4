//! Reads the [impairments](sim_record::Impairment) from the state of hosts and links.

use super::{Host, NetworkConfig, World};
use crate::host::Power;
use crate::runtime::disk::DiskConfig;
use muster_checker::Nanos;
use sim_record::fault::Traffic;
use sim_record::{HostId, ImpairedSpan, Impairment, Record, SUPERVISOR};
use std::collections::BTreeSet;
use std::time::Duration;

/// The highest one-way latency of a local network.
const MAX_LAN_LATENCY: Duration = Duration::from_millis(5);
pub(super) const HTTP_PORT: u16 = 8500;

impl World {
    /// Begins and ends the impairments that have changed. Call it after changing a host or a link.
    pub fn note_impairments(&mut self) {
        let now = self.now();
        let mut present = self.present_impairments();

        for span in &mut self.impairments {
            if span.time.end == Nanos::MAX && !present.remove(&span.what) {
                span.time.end = now;
            }
        }

        let begun = present.into_iter().map(|what| ImpairedSpan {
            what,
            time: now..Nanos::MAX,
        });
        self.impairments.extend(begun);
    }

    /// Takes what was observed of the cluster's servers, with the impairments so far.
    pub fn take_record(&mut self) -> Record {
        Record {
            impairments: self.impairments.clone(),
            ..self.seen.take()
        }
    }

    /// Records an impairment that is over at once, such as a reset.
    pub fn note_instant(&mut self, what: Impairment) {
        let now = self.now();
        self.impairments.push(ImpairedSpan {
            what,
            time: now..now,
        });
    }

    fn present_impairments(&self) -> BTreeSet<Impairment> {
        let mut present: BTreeSet<Impairment> = of_network(&self.network.config).collect();

        for (&id, host) in self.hosts.iter().filter(|(_, host)| host.is_agent) {
            present.extend(of_host(id, host));
            present.extend(self.of_links(id));

            if self.damage.troubled.contains(&id) || self.damage.ever_altered.contains(&id) {
                present.insert(Impairment::Degraded(id));
            }
        }

        let stalled = self.connections.stalled_hosts();
        present.extend(stalled.map(Impairment::BrokenConnections));
        present
    }

    fn of_links(&self, agent: HostId) -> impl Iterator<Item = Impairment> {
        let others = self
            .hosts
            .iter()
            .filter(move |(id, _)| ![agent, SUPERVISOR].contains(id));

        others.filter_map(move |(&other, host)| {
            if self.is_linked(agent, other, host.is_agent) {
                None
            } else if host.is_agent {
                Some(Impairment::cut(agent, other))
            } else {
                Some(Impairment::Unreachable(agent))
            }
        })
    }

    /// Whether `client` can reach the HTTP port of `agent`.
    pub fn serves(&self, agent: HostId, client: HostId) -> bool {
        self.is_linked(agent, client, false)
    }

    /// Whether TCP works in both directions, on the ports that the two hosts use.
    fn is_linked(&self, one: HostId, other: HostId, are_agents: bool) -> bool {
        let network = &self.network;
        let passes = |from, to| network.is_open(from, to) && !network.is_clogged(from, to);
        let blocks = |(host, traffic): &(HostId, Traffic)| {
            [one, other].contains(host)
                && match *traffic {
                    Traffic::Udp => false,
                    Traffic::Port(port) => (port != HTTP_PORT) == are_agents,
                    Traffic::Syn | Traffic::LargerThan(_) => true,
                }
        };

        passes(one, other) && passes(other, one) && !network.config.blocked.iter().any(blocks)
    }
}

fn of_network(config: &NetworkConfig) -> impl Iterator<Item = Impairment> {
    let is_slow = config.latency.end > MAX_LAN_LATENCY || !config.jitter.is_zero();
    let is_lossy = config.loss > 0
        || config.stream_corruption > 0
        || !config.tail.is_zero()
        || config.bandwidth.or(config.inner_bandwidth).is_some();

    let of_firewalls = config
        .blocked
        .iter()
        .filter_map(|(host, traffic)| match traffic {
            Traffic::Udp => Some(Impairment::NoDatagrams(*host)),
            Traffic::LargerThan(_) => Some(Impairment::BlackHole(*host)),
            Traffic::Syn | Traffic::Port(_) => None,
        });

    of_firewalls
        .chain(is_slow.then_some(Impairment::Slow))
        .chain(is_lossy.then_some(Impairment::Lossy))
        .chain((!config.clogged.is_empty()).then_some(Impairment::Clogged))
}

fn of_host(id: HostId, host: &Host) -> impl Iterator<Item = Impairment> + use<> {
    let disk = &host.disk_state.hardware;
    let healthy = DiskConfig::default();
    let has_bad_disk = disk.capacity < healthy.capacity
        || disk.sync_time.end > healthy.sync_time.end
        || disk.write_errors > 0
        || disk.sync_errors > 0
        || disk.space_errors > 0
        || disk.access_errors > 0
        || disk.is_read_only
        || disk.is_stalled
        || disk.is_hung;

    let is_down = !host.has_started || host.is_stopping;
    let is_paused = host.is_paused && !host.is_throttled;
    let is_degraded = has_bad_disk
        || host.lacks_descriptors
        || host.lacks_address
        || host.is_throttled
        || host.is_revoked
        || host.has_live_former_name;

    [
        is_down.then_some(Impairment::Down(id)),
        (host.power == Power::Off).then_some(Impairment::PoweredOff(id)),
        is_paused.then_some(Impairment::Paused(id)),
        is_degraded.then_some(Impairment::Degraded(id)),
    ]
    .into_iter()
    .flatten()
}
