//! SWIM's and Lifeguard's parameters, the three profiles operators know from memberlist, and how gossip is encrypted.

use super::error::Problem;
use super::network::Network;
use super::reader::SettingsReader;
use muster_model::GossipKey;
use std::time::Duration;

/// How a node's pools are encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipEncryption {
    /// `encrypt`: the initial key. An existing keyring file takes precedence.
    pub key: Option<GossipKey>,
    /// `encrypt_verify_incoming`: reject plaintext messages.
    pub verify_incoming: bool,
    /// `encrypt_verify_outgoing`: never send plaintext.
    pub verify_outgoing: bool,
    /// Keys are kept on disk, unless `disable_keyring_file`.
    pub keyring_file: bool,
}

impl Default for GossipEncryption {
    fn default() -> GossipEncryption {
        GossipEncryption {
            key: None,
            verify_incoming: true,
            verify_outgoing: true,
            keyring_file: true,
        }
    }
}

/// Reads the encryption settings. The error for an invalid key does not include the key.
pub(super) fn encryption(reader: &mut SettingsReader<'_>) -> GossipEncryption {
    let text = reader
        .settings
        .text("encrypt")
        .filter(|text| !text.is_empty());
    let key = text
        .map(GossipKey::parse)
        .transpose()
        .map_err(|error| Problem::Rule(format!("encrypt has invalid key: {error}")));
    GossipEncryption {
        key: reader.or(key, None),
        verify_incoming: reader.switch("encrypt_verify_incoming", true),
        verify_outgoing: reader.switch("encrypt_verify_outgoing", true),
        keyring_file: !reader.switch("disable_keyring_file", false),
    }
}

/// Parameters of one gossip pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipTuning {
    /// Time between probes of one member.
    pub probe_interval: Duration,
    /// Timeout of a direct probe, after which indirect probes are sent.
    pub probe_timeout: Duration,
    /// How many members are asked to probe indirectly.
    pub indirect_checks: usize,
    /// Minimum suspicion timeout, as a multiple of log10(members) probe intervals.
    pub suspicion_mult: u32,
    /// Maximum suspicion timeout, as a multiple of the minimum.
    pub suspicion_max_mult: u32,
    /// Time between rounds of broadcasts.
    pub gossip_interval: Duration,
    /// Fanout: members contacted in each round.
    pub gossip_nodes: usize,
    /// Each broadcast is sent `retransmit_mult * ceil(log10(members + 1))` times.
    pub retransmit_mult: u32,
    /// Time between push/pull syncs; longer in pools above 32 members.
    pub push_pull_interval: Duration,
    /// How long a failed member still receives gossip.
    pub gossip_to_the_dead: Duration,
    /// Timeout of a TCP exchange.
    pub tcp_timeout: Duration,
    /// Highest local health score (Lifeguard).
    pub awareness_max: u32,
    /// Maximum datagram size, in bytes.
    pub udp_buffer: usize,
    /// After this long a failed member's name may be taken by a new address.
    pub dead_node_reclaim: Duration,
    /// `serf_lan_allowed_cidrs` or `serf_wan_allowed_cidrs`: the networks allowed to join; empty allows all.
    pub allowed_cidrs: Vec<Network>,
}

impl GossipTuning {
    /// For the agents of one datacenter.
    pub const fn lan() -> GossipTuning {
        GossipTuning {
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_checks: 3,
            suspicion_mult: 4,
            suspicion_max_mult: 6,
            gossip_interval: Duration::from_millis(200),
            gossip_nodes: 3,
            retransmit_mult: 4,
            push_pull_interval: Duration::from_secs(30),
            gossip_to_the_dead: Duration::from_secs(30),
            tcp_timeout: Duration::from_secs(10),
            awareness_max: 8,
            udp_buffer: 1400,
            dead_node_reclaim: Duration::from_secs(30),
            allowed_cidrs: Vec::new(),
        }
    }

    /// Between datacenters.
    pub const fn wan() -> GossipTuning {
        let mut tuning = GossipTuning::lan();
        tuning.probe_interval = Duration::from_secs(5);
        tuning.probe_timeout = Duration::from_secs(3);
        tuning.suspicion_mult = 6;
        tuning.gossip_interval = Duration::from_millis(500);
        tuning.gossip_nodes = 4;
        tuning.push_pull_interval = Duration::from_secs(60);
        tuning.gossip_to_the_dead = Duration::from_secs(60);
        tuning.tcp_timeout = Duration::from_secs(30);
        tuning
    }

    /// On one host (`-dev`).
    pub const fn local() -> GossipTuning {
        let mut tuning = GossipTuning::lan();
        tuning.probe_timeout = Duration::from_millis(200);
        tuning.indirect_checks = 1;
        tuning.suspicion_mult = 3;
        tuning.gossip_interval = Duration::from_millis(100);
        tuning.retransmit_mult = 2;
        tuning.push_pull_interval = Duration::from_secs(15);
        tuning.gossip_to_the_dead = Duration::from_secs(15);
        tuning.tcp_timeout = Duration::from_secs(1);
        tuning
    }
}
