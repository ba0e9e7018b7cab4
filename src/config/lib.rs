//! Layer 0: the configuration. JSON, HCL and flags are parsed once into a [`Config`]; higher layers never see the raw
//! forms.
//!
//! This crate is sans-IO, and may use only `muster-model`. Its caller reads the files.

mod acl;
mod acl_mode;
mod addresses;
mod assemble;
mod audit;
mod backup;
mod changed_keys;
mod cluster;
mod containers;
pub mod definition;
mod differences;
mod discover;
mod dns;
mod error;
mod federation;
mod flags;
mod gossip;
mod hcl;
mod hcl_lexer;
mod host;
mod identity;
mod keys;
mod load;
mod log;
mod nearest;
mod network;
mod overrides;
mod proxy;
mod reader;
mod registration;
mod request_limits;
mod settings;
mod source_location;
mod telemetry;
mod template;
mod tls;
mod tls_names;
mod tree;
mod tuning;
mod ui;
mod watch;
mod written_paths;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;

pub use acl::{AclSettings, AgentTokenKind, DefaultPolicy, DownPolicy};
pub use acl_mode::{AclMode, AclStance, AclSwitch};
pub use audit::{AuditScope, AuditSinkSettings};
pub use backup::BackupSettings;
pub use changed_keys::{ChangedKeys, MergedSettings};
pub use containers::{ContainerRules, DeregisterMode, DockerTuning};
pub use differences::{ConsulDifference, DifferenceImpact, consul_differences};
pub use differences::{changed_key_reference, ignored_key_reference};
pub use discover::{CloudProvider, CloudQuery, JoinEntry};
pub use error::{ConfigError, Problem};
pub use federation::FederationSettings;
pub use flags::Flag;
pub use gossip::{GossipEncryption, GossipTuning};
pub use hcl::{parse_hcl_or_json, place_of_words};
pub use host::{Host, HostAddress};
pub use identity::{IdentityMode, IdentitySettings, IntroAuthorizer, check_sans};
pub use keys::key_reference;
pub use keys::{ComparedKey, Comparison, Secrecy, compared_keys, key_secrecy};
pub use load::UNREAD_FILES;
pub use load::{ConfigSource, DefaultsProfile, SourceFormat, Sources, load};
pub use log::{LogFileSettings, LogOutputSettings, SyslogSettings};
pub use nearest::nearest;
pub use nearest::nearest_by_words;
pub use network::{Network, is_private};
pub use proxy::{ListenAddress, ProxyProblem, ProxyProtocol, ProxySettings};
pub use registration::{CheckTuning, ScriptChecks, runs_programs};
pub use request_limits::{RequestLimitMode, RequestLimits, RequestRate};
pub use source_location::{SourceLocation, SourceLocations};
pub use telemetry::{MetricFilter, StatsdAddress, TelemetryTuning};
pub use tls::{TlsFiles, TlsSettings};
pub use tls_names::{CipherSuites, TlsVersion};
pub use tree::ConfigTree;
pub use tuning::{MAX_SESSION_TTL, MAX_VALUE_BYTES};
pub use ui::UiSettings;
pub use watch::{
    HandlerInput, HandlerProgram, MemberTransition, WatchConfig, WatchHandler, WatchTarget,
};
pub use written_paths::{PathSetting, WrittenPath};

use muster_model::{CheckDefinition, Datacenter, MemberTags, NodeId, NodeName, ServiceDefinition};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// Everything an agent needs to know to start.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// `node_name`: unique in the datacenter. Default: the hostname.
    pub node_name: NodeName,
    /// `node_id`. If `None`, it is generated once and stored in `data_dir/node-id`.
    pub node_id: Option<NodeId>,
    /// `member_tags`: what events, queries and `members` can select this agent by.
    pub member_tags: MemberTags,
    /// `node_meta`: free key/value pairs of the node.
    pub node_meta: BTreeMap<String, String>,
    /// `locality`, as the [metadata pairs](muster_model::StoredMeta) that store it.
    pub locality: BTreeMap<String, String>,
    /// `datacenter`.
    pub datacenter: Datacenter,
    /// `data_dir`: the directory for persistent state. `None` only with `-dev`, which uses a temporary directory.
    pub data_dir: Option<PathBuf>,
    /// `-dev`: a disposable single server on loopback, with pretty-printed JSON responses.
    pub dev: bool,
    /// `server`: take part in Raft.
    pub server: bool,
    /// `bootstrap_expect`: form the first cluster when this many servers see one another; 0 waits to be added.
    /// `bootstrap` is 1.
    pub bootstrap_expect: u32,
    /// `bootstrap` or `-dev`: form the cluster even if the join addresses do not answer.
    pub is_bootstrap_ordered: bool,
    /// `read_replica` (`non_voting_server`): replicate but never vote.
    pub read_replica: bool,
    /// `secure`, `auto_encrypt` and `auto_config`.
    pub identity: IdentitySettings,
    /// Where to listen.
    pub listen: Listen,
    /// `advertise_addr`: the address advertised to other agents.
    pub advertise_addr: IpAddr,
    /// `advertise_addr_wan`: the address advertised to other datacenters.
    pub advertise_addr_wan: IpAddr,
    /// The public networks that count as private: the host's own subnets, and the join addresses.
    pub near_networks: Vec<Network>,
    /// The hostname.
    pub host_name: String,
    /// `tagged_addresses`: further addresses of the node in the catalog.
    pub tagged_addresses: BTreeMap<String, String>,
    /// `retry_join`: the texts of valid [`JoinEntry`] values, retried until a join succeeds. They may hold credentials.
    pub retry_join: Vec<String>,
    /// `retry_interval`.
    pub retry_interval: Duration,
    /// `retry_max`: attempts before giving up; 0 means no limit.
    pub retry_max: u32,
    /// `start_join`: a single attempt; the agent exits if it fails.
    pub start_join: Vec<String>,
    /// `rejoin_after_leave`: join the remembered members even after a graceful leave.
    pub rejoin_after_leave: bool,
    /// `leave_on_terminate`: SIGTERM leaves gracefully; by default on clients only.
    pub leave_on_terminate: bool,
    /// `skip_leave_on_interrupt`: SIGINT does not leave; by default on servers only.
    pub skip_leave_on_interrupt: bool,
    /// `reconnect_timeout`: failed members are reaped after this long.
    pub reconnect_timeout: Duration,
    /// `encrypt` and related keys.
    pub encryption: GossipEncryption,
    /// The `tls` block and the top-level TLS keys.
    pub tls: TlsSettings,
    /// `acl`, as loaded. A running agent uses the settings of its last reload instead.
    pub acl: AclSettings,
    /// `gossip_lan`.
    pub gossip_lan: GossipTuning,
    /// `gossip_wan`.
    pub gossip_wan: GossipTuning,
    /// WAN federation.
    pub federation: FederationSettings,
    /// Raft's timing and log limits.
    pub raft: RaftTuning,
    /// `autopilot`: the initial values; afterwards the replicated configuration wins.
    pub autopilot: AutopilotTuning,
    /// The agent's read cache.
    pub cache: CacheTuning,
    /// `limits`.
    pub limits: Limits,
    /// `session_*`.
    pub sessions: SessionTuning,
    /// `http_config`.
    pub http: HttpTuning,
    /// `dns_config`, `domain`, `alt_domain`, `recursors`.
    pub dns: DnsTuning,
    /// `discovery_max_stale`: the default maximum staleness of catalog and health reads; zero reads from the leader.
    pub discovery_max_stale: Duration,
    /// `default_query_time`: how long a blocking query without `wait` waits.
    pub default_query_time: Duration,
    /// `max_query_time`: the cap on `wait`.
    pub max_query_time: Duration,
    /// `performance.leave_drain_time`: how long a leaving agent keeps serving requests.
    pub leave_drain_time: Duration,
    /// `upgrade.finalize_delay`: how long after the last server's upgrade the leader finalizes it.
    pub upgrade_finalize_delay: Duration,
    /// `performance.rpc_hold_timeout`: how long a request waits for a leader.
    pub rpc_hold_timeout: Duration,
    /// `log_level`: `trace`, `debug`, `info`, `warn` or `error`, lower case.
    pub log_level: String,
    /// `log_json`.
    pub log_json: bool,
    /// `audit`: the sinks of the audit log; none if it is off.
    pub audit: Vec<AuditSinkSettings>,
    /// `audit`: which requests it has.
    pub audit_scope: AuditScope,
    /// `backup`; `None` without `backup.dir`, and on a client agent.
    pub backup: Option<BackupSettings>,
    /// `log_file` and `enable_syslog`.
    pub log_outputs: LogOutputSettings,
    /// `service` and `services`, in source order.
    pub services: Vec<ServiceDefinition>,
    /// `watches`, in source order.
    pub watches: Vec<WatchConfig>,
    /// The `proxy` blocks.
    pub proxies: Vec<ProxySettings>,
    /// `check` and `checks`: the standalone checks.
    pub checks: Vec<CheckDefinition>,
    /// The source locations of those definitions.
    pub places: SourceLocations,
    /// How checks are run and synced.
    pub check_tuning: CheckTuning,
    /// `docker`: containers of this host.
    pub docker: DockerTuning,
    /// `disable_coordinates`: do not report this agent's network coordinate.
    pub disable_coordinates: bool,
    /// `disable_remote_exec`: jobs of `exec` are not run here.
    pub disable_remote_exec: bool,
    /// `enable_debug`.
    pub enable_debug: bool,
    /// `telemetry`.
    pub telemetry: TelemetryTuning,
    /// `pid_file`.
    pub pid_file: Option<PathBuf>,
    /// With `auto_reload_config`, the configuration files and directories to watch, beside the certificates.
    pub auto_reload: Option<Vec<PathBuf>>,
    /// The merged raw settings, for comparison on reload.
    pub given: MergedSettings,
    /// Keys that are set but have no effect. Logged at startup.
    pub ignored_keys: Vec<String>,
    /// Warnings to log at startup, such as an even `bootstrap_expect`.
    pub warnings: Vec<String>,
}

/// The bind addresses. A port of -1 disables a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// RPC between agents (`ports.server`, 8300), on `bind_addr`; servers only.
    pub rpc: Option<SocketAddr>,
    /// LAN gossip, UDP and TCP (`ports.serf_lan`, 8301).
    pub serf_lan: SocketAddr,
    /// WAN gossip (`ports.serf_wan`, 8302), servers only.
    pub serf_wan: Option<SocketAddr>,
    /// HTTP (`ports.http`, 8500), one socket for each client address.
    pub http: Vec<SocketAddr>,
    /// HTTP on Unix sockets (`addresses.http`), unless its port turns it off.
    pub http_sockets: Vec<PathBuf>,
    /// Ownership and permissions of those sockets.
    pub socket_access: SocketAccess,
    /// HTTPS (`ports.https`, off by default), one socket for each client address.
    pub https: Vec<SocketAddr>,
    /// DNS (`ports.dns`, 8600), one for each client address.
    pub dns: Vec<SocketAddr>,
}

/// The `unix_sockets` block. Unset values follow the process and its umask.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SocketAccess {
    /// The owner's name or number.
    pub user: Option<String>,
    /// The group's name or number.
    pub group: Option<String>,
    /// The bits of chmod(2).
    pub mode: Option<u32>,
}

/// Raft's timing and snapshot settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftTuning {
    /// `performance.raft_multiplier`, 1..=10. Values up to 5 give the same timing; above, timeouts scale by m/5.
    pub multiplier: u32,
    /// `raft_snapshot_threshold`: entries since the last snapshot before the next one is made.
    pub snapshot_threshold: u64,
    /// Whether that is only the default, which yields to the size of the state.
    pub is_threshold_default: bool,
    /// `raft_snapshot_interval`: how often the threshold is checked.
    pub snapshot_interval: Duration,
    /// `raft_trailing_logs`: entries retained after a snapshot, for followers that lag.
    pub trailing_logs: u64,
    /// `raft_state_repair`: whether a server whose state differs from the majority's replaces it.
    pub repairs_state: bool,
    /// `performance.read_lease`: whether default reads and renewals may rely on the leader's lease.
    pub has_read_lease: bool,
}

impl RaftTuning {
    /// Time between heartbeats: 75 ms, times m/5 above a multiplier of 5.
    pub fn heartbeat(&self) -> Duration {
        self.scaled(Duration::from_millis(75))
    }

    /// Shortest and longest election timeout: 250 ms and 400 ms, times m/5 above a multiplier of 5.
    pub fn election_timeout(&self) -> (Duration, Duration) {
        let scale = |millis| self.scaled(Duration::from_millis(millis));
        (scale(250), scale(400))
    }

    /// The longest supported round trip between servers: 500 ms, times m/5 above a multiplier of 5.
    pub fn max_round_trip(&self) -> Duration {
        self.scaled(Duration::from_millis(500))
    }

    /// `time`, times m/5 above a multiplier of 5.
    pub fn scaled(&self, time: Duration) -> Duration {
        time * self.multiplier.max(5) / 5
    }

    /// Advice for the operator if a measured round trip clearly exceeds what this setting supports.
    pub fn advice_for(&self, round_trip: Duration) -> Option<String> {
        let (measured, limit) = (round_trip.as_millis(), self.max_round_trip().as_millis());
        let remedy = match measured.div_ceil(100) {
            needed @ ..=10 => format!("set performance.raft_multiplier = {needed} on all servers"),
            _ => "performance.raft_multiplier = 10 supports 1000 ms, the most; federate datacenters instead".to_owned(),
        };
        (measured > limit + limit / 10).then(|| {
            format!("the round trip is {measured} ms, and {limit} ms are supported: {remedy}")
        })
    }
}

/// `autopilot` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutopilotTuning {
    /// `cleanup_dead_servers`.
    pub cleanup_dead_servers: bool,
    /// `last_contact_threshold`: a server silent for longer is unhealthy.
    pub last_contact_threshold: Duration,
    /// `max_trailing_logs`: a server further behind is unhealthy.
    pub max_trailing_logs: u64,
    /// `min_quorum`: never shrink below this many voters by cleaning up.
    pub min_quorum: u32,
    /// `server_stabilization_time`: how long a server must be healthy before it votes.
    pub server_stabilization_time: Duration,
}

/// The memory budget of the replicated state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StateLimit {
    /// A share of the smallest voter's memory limit.
    #[default]
    ByMemory,
    /// This many bytes.
    Bytes(u64),
    /// There is none.
    Unlimited,
}

/// `limits` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// `http_max_conns_per_client`: TCP connections from one address; the next is answered 429 and closed.
    /// `usize::MAX` (0 in the file) is no limit.
    pub http_max_conns_per_client: usize,
    /// `rpc_max_conns_per_client`.
    pub rpc_max_conns_per_client: usize,
    /// `rpc_handshake_timeout`.
    pub rpc_handshake_timeout: Duration,
    /// `rpc_rate`, as the minimum interval between requests after the burst; zero means no limit.
    pub rpc_interval: Duration,
    /// `rpc_max_burst`: the burst size of that limit.
    pub rpc_burst: u32,
    /// `request_limits`. Only a server applies them.
    pub request_limits: RequestLimits,
    /// `state_max_bytes`. The leader's applies.
    pub state: StateLimit,
    /// `https_handshake_timeout`.
    pub https_handshake_timeout: Duration,
    /// `kv_max_value_size`: maximum value size in bytes.
    pub kv_max_value_size: u64,
    /// `txn_max_ops`: maximum operations in a transaction.
    pub txn_max_ops: u32,
    /// `txn_max_req_len`: maximum size of a transaction body in bytes.
    pub txn_max_req_len: u64,
}

/// How long sessions live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionTuning {
    /// `session_ttl_min`: the shortest TTL a session can have.
    pub ttl_min: Duration,
    /// `session_ttl_multiplier` in thousandths, 1000..=2000: a session expires after its TTL times this. Consul's
    /// clients assume a factor of 2.
    pub ttl_permille: u32,
}

/// The agent's read cache: the `cache` block and related switches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheTuning {
    /// `http_config.use_cache`: whether `cached` has an effect.
    pub http: bool,
    /// `use_streaming_backend`: whether stale blocking queries for a service are also served from a materialized view.
    pub streaming: bool,
    /// `rpc.enable_streaming`: whether a server streams changes to client agents.
    pub publish: bool,
    /// `cache.entry_fetch_rate`, as the minimum interval between fetches after the burst; zero means no limit.
    pub fetch_interval: Duration,
    /// `cache.entry_fetch_max_burst`: the burst size of that limit.
    pub fetch_burst: u32,
}

/// `http_config` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpTuning {
    /// `block_endpoints`: path prefixes answered 403.
    pub block_endpoints: Vec<String>,
    /// `response_headers`: added to every response.
    pub response_headers: BTreeMap<String, String>,
    /// `allow_write_http_from`: networks that may write, as `(address, prefix length)`; empty is everyone.
    pub allow_write_http_from: Vec<(IpAddr, u8)>,
    /// `allowed_hosts` (not in Consul), in lower case: public names that a browser may give in `Host`.
    pub allowed_hosts: Vec<String>,
    /// `max_header_bytes`.
    pub max_header_bytes: usize,
    /// `disable_http_unprintable_char_filter`.
    pub allow_unprintable: bool,
    /// `ui_config`; `None` if the web UI is off.
    pub ui: Option<UiSettings>,
}

/// The `dns_config` block and related top-level keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsTuning {
    /// `domain`: the served zone, in lower case without its final dot.
    pub domain: String,
    /// `alt_domain`: a second name of the zone.
    pub alt_domain: Option<String>,
    /// `recursors`: distinct upstream servers for names outside the zone, in order.
    pub recursors: Vec<SocketAddr>,
    /// `allow_recursion_from` (not in Consul): the public networks whose queries go to the recursors.
    pub allow_recursion_from: Vec<Network>,
    /// The host names in `recursors` that [`Host::resolved`] lacks.
    pub unresolved_recursors: Vec<String>,
    /// `dns_config.recursor_strategy`.
    pub recursor_strategy: RecursorStrategy,
    /// `dns_config.recursor_timeout`: the timeout for each recursor.
    pub recursor_timeout: Duration,
    /// `dns_config.allow_stale`: any server may answer; otherwise the leader does.
    pub allow_stale: bool,
    /// `dns_config.max_stale`: a staler result is retried at the leader.
    pub max_stale: Duration,
    /// `dns_config.use_cache`: answers may be as old as `cache_max_age` allows even without `allow_stale`.
    pub use_cache: bool,
    /// `dns_config.cache_max_age`: older cache entries are refetched; zero accepts any age.
    pub cache_max_age: Duration,
    /// `dns_config.node_ttl`.
    pub node_ttl: Duration,
    /// `dns_config.service_ttl`: by the name of the service, or by a prefix before a `*`.
    pub service_ttl: BTreeMap<String, Duration>,
    /// `dns_config.only_passing`: also exclude instances with a warning.
    pub only_passing: bool,
    /// `dns_config.prefer` (not in Consul): narrow answers to this agent's zone or host.
    pub prefer: Option<muster_model::Preference>,
    /// `dns_config.enable_truncate`: set the TC bit when records are omitted. If unset, except for addresses.
    pub enable_truncate: Option<bool>,
    /// `dns_config.udp_answer_limit`: maximum answer records over UDP without EDNS.
    pub udp_answer_limit: u32,
    /// `dns_config.a_record_limit`: maximum addresses in a response; 0 is no limit.
    pub a_record_limit: u32,
    /// `dns_config.disable_compression`: disable name compression.
    pub disable_compression: bool,
    /// `dns_config.enable_additional_node_meta_txt`: add node metadata to the additional section.
    pub additional_node_meta_txt: bool,
    /// `dns_config.soa`.
    pub soa: SoaTuning,
    /// `dns_config.srv_weight_factor` (not in Consul): SRV weights are multiplied by it, up to 65535. HAProxy divides
    /// them by 256.
    pub srv_weight_factor: u16,
    /// `dns_config.response_rate_limit` (not in Consul): maximum responses per second to one network (/24 or /56) over
    /// UDP; 0 is no limit.
    pub response_rate_limit: u32,
}

/// The order in which recursors are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecursorStrategy {
    /// In the configured order.
    Sequential,
    /// In random order for each query.
    Random,
}

/// Numbers of the zone's SOA record, in seconds (RFC 1035 section 3.3.13).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SoaTuning {
    /// `refresh`.
    pub refresh: u32,
    /// `retry`.
    pub retry: u32,
    /// `expire`.
    pub expire: u32,
    /// `min_ttl`: the negative caching TTL (RFC 2308).
    pub min_ttl: u32,
}
