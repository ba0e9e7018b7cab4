//! Indirect pings on behalf of other members. The ack is relayed; silence is reported with a nack (Lifeguard), so that
//! the requester can detect its own network trouble.

use super::machine::Gossip;
use super::packet::ProbeMessage;
use muster_model::{Instant, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum relayed pings in flight. Further requests are dropped and counted: the requester has other relays.
const MAX_RELAYS: usize = 512;

#[derive(Debug)]
struct RelayedPing {
    asker: SocketAddr,
    asker_seq: u32,
    nack_at: Instant,
}

/// Relayed pings by local sequence number. All have the same timeout, so this is also deadline order.
#[derive(Debug, Default)]
pub(super) struct Relays {
    by_seq: BTreeMap<u32, RelayedPing>,
}

impl Relays {
    pub fn deadline(&self) -> Option<Instant> {
        self.by_seq.values().map(|relay| relay.nack_at).min()
    }

    pub fn clear(&mut self) {
        self.by_seq.clear();
    }

    pub fn check_invariants(&self) {
        assert!(self.by_seq.len() <= MAX_RELAYS, "relays are bounded");
    }
}

impl Gossip {
    pub(super) fn relay_ping(
        &mut self,
        now: Instant,
        asker: SocketAddr,
        asker_seq: u32,
        to: NodeName,
        addr: SocketAddr,
    ) {
        if self.relays.by_seq.len() >= MAX_RELAYS {
            self.stats.relays_refused += 1;
            return;
        }
        self.stats.relayed += 1;
        let seq = self.prober.next_seq();
        // Lifeguard section IV-A: early enough that the nack is back before the requester times out.
        let nack_at = now + self.setup.tuning.probe_timeout * 4 / 5;
        self.relays.by_seq.insert(
            seq,
            RelayedPing {
                asker,
                asker_seq,
                nack_at,
            },
        );
        let doubt = self.opinion(&to);
        let ping = ProbeMessage::Ping {
            seq,
            to,
            from: self.setup.name.clone(),
        };
        self.transmit(addr, Some(&ping), doubt.as_ref());
    }

    /// Forwards the ack, if it belongs to a relayed ping.
    pub(super) fn relay_ack(&mut self, seq: u32) {
        if let Some(relay) = self.relays.by_seq.remove(&seq) {
            self.transmit(
                relay.asker,
                Some(&ProbeMessage::Ack {
                    seq: relay.asker_seq,
                }),
                None,
            );
        }
    }

    pub(super) fn relays_due(&mut self, now: Instant) {
        let silent = self
            .relays
            .by_seq
            .extract_if(.., |_, relay| relay.nack_at <= now);
        for (_, relay) in silent.collect::<Vec<_>>() {
            self.transmit(
                relay.asker,
                Some(&ProbeMessage::Nack {
                    seq: relay.asker_seq,
                }),
                None,
            );
        }
    }
}
