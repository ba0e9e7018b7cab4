//! Dissemination: broadcasts are piggybacked on every datagram, and gossiped to a few random members each interval
//! while any are queued.

use super::broadcasts::{Queued, retransmit_limit};
use super::envelope::{LABEL_BYTES, add_checksum, add_label};
use super::frame::LastingCondition;
use super::machine::{Gossip, GossipOutput};
use super::packet::{Alive, Claim, ClaimKind, PacketBuilder, ProbeMessage, Rumor, encode_rumor};
use super::table::{SlotId, name_hash};
use muster_model::simulation::is_planted;
use muster_model::{Instant, NodeName};
use rand::RngExt;
use rand::seq::SliceRandom;
use std::net::SocketAddr;
use std::time::Duration;

/// Bytes reserved in a datagram for encryption (version, nonce and AES-GCM tag).
const ENCRYPTION_OVERHEAD: usize = 32;

/// Approximate time between pings of a recently failed member, in probe intervals.
const ASK_THE_DEAD_PROBES: u32 = 5;

/// Limit on unsolicited replies, so that a peer that repeats stale messages cannot cause unbounded traffic.
const MAX_REPLIES_PER_SECOND: u32 = 64;

/// Rate limiter for unsolicited replies.
#[derive(Debug, Default)]
pub(super) struct ReplyLimit {
    second: u64,
    used: u32,
}

impl ReplyLimit {
    pub fn allows(&mut self, now: Instant) -> bool {
        let second = now.as_nanos() / 1_000_000_000;
        if second != self.second {
            *self = ReplyLimit { second, used: 0 };
        }
        self.used += 1;
        self.used <= MAX_REPLIES_PER_SECOND
    }
}

impl Gossip {
    /// Queues a broadcast about a member, which may be the local node.
    pub(super) fn broadcast(&mut self, now: Instant, about: &NodeName, rumor: &Rumor) {
        if self.broadcasts.push(name_hash(about), encode_rumor(rumor)) == Queued::DroppedAnother {
            self.stats.broadcasts_dropped += 1;
        }
        // Gossip immediately if the last round is old enough: waiting for a tick would delay every hop.
        self.timers
            .spread
            .get_or_insert(self.timers.spread_again.max(now));
    }

    pub(super) fn broadcast_alive(&mut self, now: Instant, id: SlotId) {
        let (profile, incarnation) = (self.table[id].profile.clone(), self.table[id].incarnation);
        let name = profile.name.clone();
        self.broadcast(
            now,
            &name,
            &Rumor::Alive(Alive {
                profile,
                incarnation,
            }),
        );
    }

    pub(super) fn broadcast_claim(&mut self, now: Instant, claim: Claim) {
        let about = claim.about.clone();
        self.broadcast(now, &about, &Rumor::Claim(claim));
    }

    pub(super) fn has_broadcasts(&self) -> bool {
        !self.broadcasts.is_empty() || !self.event_broadcasts.is_empty()
    }

    /// Runs one gossip round.
    pub(super) fn spread(&mut self, now: Instant) {
        let interval = self.setup.tuning.gossip_interval;
        self.recent.retain(|(until, _)| *until > now);
        for target in self.gossip_targets(self.setup.tuning.gossip_nodes) {
            if !self.has_broadcasts() {
                break;
            }
            let addr = self.table[target].profile.addr;
            // A member that has left may have been revoked, and a query can carry the next gossip key.
            self.transmit_with(
                addr,
                None,
                None,
                self.table[target].mark() != LastingCondition::Left,
            );
        }
        if self.table.live().is_empty() && self.recent.is_empty() {
            // No peers. Later members catch up by push/pull.
            self.broadcasts.clear();
            self.event_broadcasts.clear();
        }
        self.timers.spread_again = now + interval;
        self.timers.spread = self.has_broadcasts().then_some(now + interval);
    }

    /// Sends one datagram: `head`, then `first`, then as many broadcasts as fit.
    pub(super) fn transmit(
        &mut self,
        to: SocketAddr,
        head: Option<&ProbeMessage>,
        first: Option<&Rumor>,
    ) {
        self.transmit_with(to, head, first, true);
    }

    fn transmit_with(
        &mut self,
        to: SocketAddr,
        head: Option<&ProbeMessage>,
        first: Option<&Rumor>,
        has_events: bool,
    ) {
        let version = super::Versions::OURS.min;
        let mut packet = PacketBuilder::new(version, head);
        if let Some(rumor) = first {
            packet.push(&encode_rumor(rumor));
        }
        let limit = retransmit_limit(self.setup.tuning.retransmit_mult, self.table.alive_count());
        let reported = first.and_then(Rumor::about).map(name_hash);
        let budget = self
            .setup
            .tuning
            .udp_buffer
            .saturating_sub(ENCRYPTION_OVERHEAD + LABEL_BYTES);
        self.broadcasts.fill(&mut packet, budget, limit, reported);
        // Events use the space that membership updates leave.
        if has_events {
            self.event_broadcasts.fill(&mut packet, budget, limit, None);
        }
        if !self.has_broadcasts() {
            self.timers.spread = None;
        }
        if packet.is_bare() {
            return;
        }
        let mut bytes = packet.finish();
        let is_checked = !is_planted("unchecked-gossip");
        if is_checked && self.cluster.is_some() && self.table.reads_labels_at(to) {
            bytes = add_label(self.cluster, &bytes);
        } else if is_checked && self.table.all_read_checksums() {
            bytes = add_checksum(&bytes);
        }
        self.stats.datagrams_sent += 1;
        self.stats.datagram_bytes_sent += bytes.len() as u64;
        self.output(GossipOutput::Send {
            to,
            bytes: bytes.into(),
        });
    }

    /// Our current claim against a member, if any. It is sent to that member first, so that it can refute.
    pub(super) fn opinion(&self, name: &NodeName) -> Option<Rumor> {
        let slot = &self.table[self.table.find(name)?];
        let kind = match (slot.mark(), &slot.suspicion) {
            (LastingCondition::Failed, _) => ClaimKind::Failed,
            (LastingCondition::Left, _) => ClaimKind::Left,
            (LastingCondition::Here | LastingCondition::Leaving, Some(_)) => ClaimKind::Suspect,
            (LastingCondition::Here | LastingCondition::Leaving, None) => return None,
        };
        let by = slot
            .suspicion
            .as_ref()
            .and_then(|s| s.accusers().first())
            .unwrap_or(&self.setup.name)
            .clone();
        Some(Rumor::Claim(Claim {
            kind,
            about: name.clone(),
            incarnation: slot.incarnation,
            by,
        }))
    }

    /// Up to `count` different live members other than `except`.
    pub(super) fn random_live(&mut self, count: usize, except: Option<SlotId>) -> Vec<SlotId> {
        let live = self.table.live();
        draw(&mut self.rng, count, live.len(), |n| {
            Some(live[n]).filter(|id| Some(*id) != except)
        })
    }

    /// Up to `count` distinct members that are live, or failed recently and may only be partitioned.
    fn gossip_targets(&mut self, count: usize) -> Vec<SlotId> {
        let (live, recent) = (self.table.live(), &self.recent);
        draw(&mut self.rng, count, live.len() + recent.len(), |n| {
            Some(
                live.get(n)
                    .copied()
                    .unwrap_or_else(|| recent[n - live.len()].1),
            )
        })
    }

    /// Keeps gossiping to a newly dead member for a while, and checks whether it really is dead.
    pub(super) fn keep_gossiping_to(&mut self, now: Instant, id: SlotId) {
        self.recent
            .push((now + self.setup.tuning.gossip_to_the_dead, id));
        let first = now + self.ask_delay();
        self.timers.ask_the_dead.get_or_insert(first);
    }

    /// Sends a recently failed member the claim against it. If only we missed its refutation, nothing else would prompt
    /// it to repeat that.
    pub(super) fn ask_the_dead(&mut self, now: Instant) {
        self.recent.retain(|(until, _)| *until > now);
        let next = now + self.ask_delay();
        self.timers.ask_the_dead =
            (!self.recent.is_empty() && self.departure.takes_part()).then_some(next);
        if self.timers.ask_the_dead.is_none() {
            return;
        }
        let (_, id) = self.recent[self.rng.random_range(0..self.recent.len())];
        if self.table[id].mark() == LastingCondition::Failed {
            let profile = self.table[id].profile.clone();
            let opinion = self.opinion(&profile.name);
            self.transmit(profile.addr, None, opinion.as_ref());
        }
    }

    fn ask_delay(&mut self) -> Duration {
        (self.setup.tuning.probe_interval * ASK_THE_DEAD_PROBES)
            .mul_f64(self.rng.random_range(0.5..1.0))
    }

    /// Sends the current state of `id` to a peer that reported it failed at an outdated incarnation.
    pub(super) fn correct(&mut self, now: Instant, id: SlotId, to: SocketAddr) {
        if self.reply_limit.allows(now) {
            let slot = &self.table[id];
            let alive = Rumor::Alive(Alive {
                profile: slot.profile.clone(),
                incarnation: slot.incarnation,
            });
            self.transmit(to, None, Some(&alive));
        }
    }
}

/// Pools up to this size are shuffled. Larger ones are sampled; a few misses shrink a round but do not bias it.
const SHUFFLED: usize = 16;

/// Up to `count` different picks of `0..of`.
fn draw(
    rng: &mut impl rand::Rng,
    count: usize,
    of: usize,
    pick: impl Fn(usize) -> Option<SlotId>,
) -> Vec<SlotId> {
    if of <= SHUFFLED {
        let mut places: [usize; SHUFFLED] = std::array::from_fn(|n| n);
        places[..of].shuffle(rng);
        return places[..of]
            .iter()
            .filter_map(|n| pick(*n))
            .take(count)
            .collect();
    }
    let mut picked: Vec<SlotId> = Vec::with_capacity(count);
    for _ in 0..count * 4 {
        if picked.len() == count {
            break;
        }
        picked.extend(pick(rng.random_range(0..of)).filter(|id| !picked.contains(id)));
    }
    picked
}
