//! `/v1/agent/self`.

use super::members::shown;
use crate::handle::Agent;
use muster_agent::gossip::GossipPool;
use muster_api::agent::{AgentSelf, SelfConfig};
use muster_api::coordinate::CoordinateShape;
use muster_model::Probe;
use muster_node::antientropy::node_meta;
use muster_raft::RaftRole;
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

type StatNumbers = BTreeMap<String, String>;

impl<R: Runtime> Agent<R> {
    pub(super) async fn describe(&self) -> AgentSelf {
        let config = self.config();
        let coordinates = self.lan().coordinates().await;
        let coord = coordinates
            .get(&config.node_name)
            .filter(|_| !config.disable_coordinates)
            .map(CoordinateShape::from);
        let mut stats = BTreeMap::from([
            ("agent".to_owned(), self.registration_stats()),
            (
                "build".to_owned(),
                text([
                    ("prerelease", ""),
                    ("revision", ""),
                    ("version", muster_model::CONSUL_VERSION),
                ]),
            ),
            ("consul".to_owned(), self.consul_stats()),
            ("runtime".to_owned(), self.runtime_stats()),
            ("serf_lan".to_owned(), serf_stats(self.lan())),
        ]);
        if let Some(raft) = self.raft_stats() {
            stats.insert("raft".to_owned(), raft);
        }
        if let Some(wan) = self.wan() {
            stats.insert("serf_wan".to_owned(), serf_stats(wan));
        }
        let local = self.lan().local();
        AgentSelf {
            config: SelfConfig {
                datacenter: config.datacenter.to_string(),
                primary_datacenter: config.primary_datacenter().to_string(),
                node_name: config.node_name.to_string(),
                node_id: self.node_id().to_string(),
                revision: String::new(),
                server: config.server,
                version: muster_model::CONSUL_VERSION.to_owned(),
                session_ttl_min: u64::try_from(config.sessions.ttl_min.as_nanos())
                    .unwrap_or(u64::MAX),
            },
            debug_config: self.debug_config(),
            coord,
            member: shown(&local).expect("this agent knows itself"),
            stats,
            meta: node_meta(self.0.reloaded.load().node_meta.clone()),
        }
    }

    fn debug_config(&self) -> BTreeMap<String, serde_json::Value> {
        let config = self.config();
        let port = |addr: Option<&SocketAddr>| addr.map_or(-1, |addr| i64::from(addr.port()));
        let tcp = |ip: IpAddr, port: u16| format!("tcp://{}", SocketAddr::new(ip, port));
        let wan_address = config.listen.serf_wan.map_or(String::new(), |wan| {
            tcp(config.advertise_addr_wan, wan.port())
        });
        let dns: Vec<String> = ["tcp", "udp"]
            .iter()
            .flat_map(|scheme| {
                config
                    .listen
                    .dns
                    .iter()
                    .map(move |address| format!("{scheme}://{address}"))
            })
            .collect();
        let entries: [(&str, serde_json::Value); 21] = [
            ("ACLsEnabled", self.router().access().is_enabled().into()),
            ("AdvertiseAddrLAN", config.advertise_addr.to_string().into()),
            (
                "AdvertiseAddrWAN",
                config.advertise_addr_wan.to_string().into(),
            ),
            ("BootstrapExpect", config.bootstrap_expect.into()),
            ("ConnectEnabled", false.into()),
            ("DNSAddrs", dns.into()),
            ("DNSPort", port(config.listen.dns.first()).into()),
            ("Datacenter", config.datacenter.as_str().into()),
            ("DevMode", config.dev.into()),
            ("EnableDebug", self.0.reloaded.load().enable_debug.into()),
            ("GRPCPort", (-1).into()),
            ("HTTPPort", port(config.listen.http.first()).into()),
            ("HTTPSPort", port(config.listen.https.first()).into()),
            ("NodeName", config.node_name.as_str().into()),
            (
                "SerfAdvertiseAddrLAN",
                tcp(config.advertise_addr, config.listen.serf_lan.port()).into(),
            ),
            ("SerfAdvertiseAddrWAN", wan_address.into()),
            ("SerfPortWAN", port(config.listen.serf_wan.as_ref()).into()),
            ("SerfPortLAN", config.listen.serf_lan.port().into()),
            ("ServerMode", config.server.into()),
            (
                "SessionTTLMin",
                muster_model::duration::format(config.sessions.ttl_min).into(),
            ),
            ("ServerPort", port(config.listen.rpc.as_ref()).into()),
        ];
        entries
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value))
            .collect()
    }

    fn registration_stats(&self) -> StatNumbers {
        let view = self.local().view();
        let of_kind = |counts: fn(&Probe) -> bool| {
            view.checks
                .values()
                .filter(|check| counts(&check.definition.probe))
                .count()
        };
        numbers([
            (
                "check_monitors",
                of_kind(|probe| matches!(probe, Probe::Script { .. })),
            ),
            (
                "check_ttls",
                of_kind(|probe| matches!(probe, Probe::Ttl { .. })),
            ),
            ("checks", view.checks.len()),
            ("services", view.services.len()),
        ])
    }

    fn consul_stats(&self) -> StatNumbers {
        let acl = if self.router().access().is_enabled() {
            "enabled"
        } else {
            "disabled"
        };
        let Some(raft) = self.raft() else {
            let known = self
                .router()
                .directory()
                .all()
                .iter()
                .filter(|server| server.is_alive())
                .count();
            return numbers([("known_servers", known)])
                .into_iter()
                .chain(text([("server", "false"), ("acl", acl)]))
                .collect();
        };
        let leadership = raft.leadership();
        let known = (1 + self
            .router()
            .federation()
            .links()
            .routes()
            .nearest_first()
            .iter()
            .filter(|other| other.is_listed)
            .count())
        .to_string();
        let mut stats = text([
            ("acl", acl),
            ("known_datacenters", &known),
            ("server", "true"),
        ]);
        stats.insert(
            "bootstrap".to_owned(),
            (self.config().bootstrap_expect == 1).to_string(),
        );
        stats.insert("leader".to_owned(), leadership.is_us().to_string());
        stats.insert(
            "leader_addr".to_owned(),
            self.router()
                .known_leader(raft)
                .map(|leader| leader.addr.to_string())
                .unwrap_or_default(),
        );
        stats
    }

    /// Process statistics. Consul's `goroutines` has no counterpart.
    fn runtime_stats(&self) -> StatNumbers {
        let cores = (self.0.hooks.host)().cpu.len();
        let named = text([
            ("arch", std::env::consts::ARCH),
            ("os", std::env::consts::OS),
            ("version", "rust"),
        ]);
        numbers([("cpu_count", cores), ("max_procs", cores)])
            .into_iter()
            .chain(named)
            .filter(|(_, value)| value != "0")
            .collect()
    }

    fn raft_stats(&self) -> Option<StatNumbers> {
        let stats = self.raft()?.stats();
        let state = match stats.role {
            RaftRole::Leader => "Leader",
            RaftRole::Candidate => "Candidate",
            RaftRole::Follower | RaftRole::NonVoter => "Follower",
            RaftRole::Stopped => "Shutdown",
        };
        let servers: Vec<String> = stats
            .configuration
            .servers
            .iter()
            .map(|(id, s)| format!("{id}@{}", s.server.addr))
            .collect();
        let mut shown = numbers([
            ("applied_index", stats.applied_index),
            ("commit_index", stats.commit_index),
            (
                "fsm_pending",
                stats.commit_index.saturating_sub(stats.applied_index),
            ),
            ("last_log_index", stats.last_log_index),
            ("last_log_term", stats.last_log_term),
            ("last_snapshot_index", stats.snapshot_index),
            ("last_snapshot_term", stats.snapshot_term),
            ("latest_configuration_index", stats.configuration.index),
            (
                "num_peers",
                stats.configuration.voters().saturating_sub(1) as u64,
            ),
            ("term", stats.term),
        ]);
        shown.extend(text([
            ("protocol_version", "3"),
            ("protocol_version_min", "0"),
            ("protocol_version_max", "3"),
        ]));
        shown.extend(text([
            ("snapshot_version_min", "0"),
            ("snapshot_version_max", "1"),
            ("state", state),
        ]));
        let contact = stats.last_contact.map_or_else(
            || "never".to_owned(),
            |age| {
                if age.is_zero() {
                    "0".to_owned()
                } else {
                    muster_model::duration::format(age)
                }
            },
        );
        shown.insert("last_contact".to_owned(), contact);
        shown.insert(
            "latest_configuration".to_owned(),
            format!("[{}]", servers.join(" ")),
        );
        Some(shown)
    }
}

fn numbers<T: ToString, const N: usize>(pairs: [(&str, T); N]) -> StatNumbers {
    pairs
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_string()))
        .collect()
}

fn text<const N: usize>(pairs: [(&str, &str); N]) -> StatNumbers {
    numbers(pairs)
}

/// Gossip statistics under Serf's names. Intents have no queue of their own.
fn serf_stats<R: Runtime>(pool: &GossipPool<R>) -> StatNumbers {
    let members = pool.members();
    let count = |status| {
        members
            .iter()
            .filter(|member| member.status == status)
            .count()
    };
    let stats = pool.stats();
    numbers([
        ("members", members.len()),
        ("failed", count(muster_gossip::MemberStatus::Failed)),
        ("left", count(muster_gossip::MemberStatus::Left)),
        ("health_score", stats.health_score as usize),
    ])
    .into_iter()
    .chain(numbers([
        ("malformed", stats.malformed),
        ("refused", stats.refused),
        ("dropped", stats.datagrams_dropped),
        ("unopened", pool.encryption().unopened()),
    ]))
    .chain(numbers([
        ("event_time", stats.event_time),
        ("query_time", stats.question_time),
        ("coordinate_resets", stats.coordinate_resets),
    ]))
    .chain(numbers([("event_queue", stats.shout_queue)]))
    .chain(numbers([(
        "encrypted",
        pool.encryption().keyring().is_some(),
    )]))
    .collect()
}
