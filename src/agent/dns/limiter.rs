//! Response rate limiting (RRL), which keeps spoofed UDP queries from flooding a victim's network.
//!
//! After Vixie and Schryver, "DNS Response Rate Limiting" (2012): every second response over the limit is truncated
//! (TC), so that a real client retries over TCP, where addresses cannot be spoofed. The others are dropped.

use muster_model::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Networks tracked per window. Further ones share one limit.
const MAX_NETWORKS: usize = 65_536;
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RateDecision {
    Send,
    /// Send it truncated.
    Slip,
    Drop,
}

/// The responses in the current window, by network.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    began: Instant,
    sent: BTreeMap<u128, u32>,
    /// For networks beyond [`MAX_NETWORKS`].
    others: u32,
}

impl Limiter {
    /// Counts a response to `client`, whose network may get `limit` per second.
    pub(super) fn pass(&mut self, now: Instant, client: IpAddr, limit: u32) -> RateDecision {
        if now.since(self.began) >= WINDOW {
            *self = Limiter {
                began: now,
                ..Limiter::default()
            };
        }
        let full = self.sent.len() >= MAX_NETWORKS;
        let network = network_of(client);
        let sent = match full && !self.sent.contains_key(&network) {
            true => &mut self.others,
            false => self.sent.entry(network).or_default(),
        };
        *sent = sent.saturating_add(1);
        match sent.saturating_sub(limit) {
            0 => RateDecision::Send,
            beyond if beyond % 2 == 1 => RateDecision::Slip,
            _ => RateDecision::Drop,
        }
    }
}

/// The /24 of an IPv4 address, the /56 of an IPv6 one.
fn network_of(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => u128::from(address.to_bits() >> 8),
        // The leading 1 keeps it distinct from IPv4 networks.
        IpAddr::V6(address) => address.to_bits() >> 72 | 1 << 100,
    }
}

#[cfg(test)]
mod tests {
    use super::{Limiter, MAX_NETWORKS, RateDecision, WINDOW};
    use muster_model::Instant;
    use std::net::{IpAddr, Ipv4Addr};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn beyond_the_bound_every_second_answer_is_cut_short_and_the_rest_are_dropped() {
        let mut limiter = Limiter::default();
        let mut ask = |at: Instant, client: &str| limiter.pass(at, ip(client), 2);
        let passages = [1, 2, 3, 4, 5].map(|_| ask(Instant::ZERO, "10.0.0.1"));
        assert_eq!(
            passages,
            [
                RateDecision::Send,
                RateDecision::Send,
                RateDecision::Slip,
                RateDecision::Drop,
                RateDecision::Slip
            ]
        );
        assert_eq!(
            ask(Instant::ZERO, "10.0.0.9"),
            RateDecision::Drop,
            "of the same network"
        );
        assert_eq!(
            ask(Instant::ZERO, "10.0.1.1"),
            RateDecision::Send,
            "of another"
        );
        assert_eq!(
            ask(Instant::ZERO + WINDOW, "10.0.0.1"),
            RateDecision::Send,
            "a second later"
        );
    }

    #[test]
    fn a_network_of_ipv6_is_a_56th_and_no_network_of_ipv4() {
        let mut limiter = Limiter::default();
        let mut ask = |client: &str| limiter.pass(Instant::ZERO, ip(client), 1);
        assert_eq!(ask("2001:db8:0:100::1"), RateDecision::Send);
        assert_eq!(ask("2001:db8:0:1ff::2"), RateDecision::Slip);
        assert_eq!(ask("2001:db8:0:200::1"), RateDecision::Send);
        assert_eq!(ask("::ffff:10.0.0.1"), RateDecision::Send);
        assert_eq!(
            ask("10.0.0.2"),
            RateDecision::Slip,
            "the same written otherwise"
        );
        assert_eq!(ask("::a00:0"), RateDecision::Send);
    }

    #[test]
    fn networks_without_room_share_one_bound() {
        let mut limiter = Limiter::default();
        for network in 0..MAX_NETWORKS as u32 {
            assert_eq!(
                limiter.pass(Instant::ZERO, Ipv4Addr::from_bits(network << 8).into(), 1),
                RateDecision::Send
            );
        }
        assert_eq!(
            limiter.pass(Instant::ZERO, ip("200.0.0.1"), 1),
            RateDecision::Send
        );
        assert_eq!(
            limiter.pass(Instant::ZERO, ip("201.0.0.1"), 1),
            RateDecision::Slip
        );
        assert_eq!(limiter.sent.len(), MAX_NETWORKS);
    }
}
