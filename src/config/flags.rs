//! The flags of `agent` that set configuration keys. `-config-file`, `-config-dir`, `-config-format`, `-hcl` and `-dev`
//! name sources instead.

use super::keys::{self, ConfigKey, KeyEffect, KeyLookup, ValueType};

/// What flags are called in errors.
pub(super) const SOURCE: &str = "command line flags";

/// A flag that sets a configuration key.
#[derive(Debug, PartialEq, Eq)]
pub struct Flag {
    /// Without its dash.
    pub name: &'static str,
    /// The description for `-help`.
    pub about: &'static str,
    path: &'static str,
}

impl Flag {
    /// The flag called `name`, without dashes.
    pub fn find(name: &str) -> Option<&'static Flag> {
        FLAGS.iter().find(|flag| flag.name == name)
    }

    /// All flags, in alphabetical order.
    pub fn all() -> &'static [Flag] {
        FLAGS
    }

    /// A switch: `-flag` alone means `-flag=true`.
    pub fn is_switch(&self) -> bool {
        self.key().kind == ValueType::Bool
    }

    /// False if its key is accepted and ignored. `about` then describes what the flag does in Consul.
    pub fn has_effect(&self) -> bool {
        self.key().effect != KeyEffect::NotYet
    }

    /// Empty unless the default is a single fixed value.
    pub fn default_value(&self) -> &'static str {
        self.key().default
    }

    /// The type of its value as help shows it.
    pub fn placeholder(&self) -> &'static str {
        match self.key().kind {
            ValueType::Int => "n",
            ValueType::Span => "duration",
            _ => "string",
        }
    }

    /// May be repeated, each adding to a list.
    pub(super) fn is_list(&self) -> bool {
        self.key().kind == ValueType::Texts
    }

    pub(super) fn key(&self) -> &'static ConfigKey {
        match keys::find(self.path) {
            KeyLookup::Key(key) => key,
            KeyLookup::Block | KeyLookup::Nothing => panic!(
                "-{} stands for {}, which is not a key",
                self.name, self.path
            ),
        }
    }
}

const fn flag(name: &'static str, path: &'static str, about: &'static str) -> Flag {
    Flag { name, about, path }
}

const FLAGS: &[Flag] = &[
    flag(
        "advertise",
        "advertise_addr",
        "Address advertised to other agents. Default: -bind, or the private address.",
    ),
    flag(
        "advertise-wan",
        "advertise_addr_wan",
        "Address advertised to other datacenters. Default: -advertise.",
    ),
    flag(
        "allow-write-http-from",
        "http_config.allow_write_http_from",
        "Network (CIDR) allowed to write over HTTP. May be repeated. Default: all.",
    ),
    flag("alt-domain", "alt_domain", "Additional DNS domain."),
    flag(
        "auto-reload-config",
        "auto_reload_config",
        "Reload when configuration files or certificates change.",
    ),
    flag("bind", "bind_addr", "Address to bind for gossip and RPC."),
    flag(
        "bootstrap",
        "bootstrap",
        "Bootstrap a cluster with this server as its only member.",
    ),
    flag(
        "bootstrap-expect",
        "bootstrap_expect",
        "Bootstrap the cluster once this many servers have joined.",
    ),
    flag(
        "check_output_max_size",
        "check_output_max_size",
        "Maximum size of a check's stored output, in bytes.",
    ),
    flag(
        "client",
        "client_addr",
        "Space-separated addresses to bind for HTTP and DNS.",
    ),
    flag(
        "data-dir",
        "data_dir",
        "Directory for persistent state. Required except with -dev.",
    ),
    flag("datacenter", "datacenter", "Name of the datacenter."),
    flag(
        "default-query-time",
        "default_query_time",
        "Timeout of a blocking query that sets no 'wait'.",
    ),
    flag(
        "disable-host-node-id",
        "disable_host_node_id",
        "Generate a random node ID instead of deriving it from the host.",
    ),
    flag(
        "disable-keyring-file",
        "disable_keyring_file",
        "Do not persist the gossip keyring.",
    ),
    flag("dns-port", "ports.dns", "DNS port; -1 disables it."),
    flag("domain", "domain", "DNS domain."),
    flag(
        "enable-local-script-checks",
        "enable_local_script_checks",
        "Allow script checks in configuration files.",
    ),
    flag(
        "enable-script-checks",
        "enable_script_checks",
        "Allow script checks, including those registered over HTTP.",
    ),
    flag(
        "encrypt",
        "encrypt",
        "Gossip encryption key, as printed by 'keygen'.",
    ),
    flag("grpc-port", "ports.grpc", "gRPC port."),
    flag("grpc-tls-port", "ports.grpc_tls", "gRPC port with TLS."),
    flag("http-port", "ports.http", "HTTP port; -1 disables it."),
    flag("https-port", "ports.https", "HTTPS port; -1 disables it."),
    flag(
        "join",
        "start_join",
        "Agent to join at startup, without retries. May be repeated.",
    ),
    flag(
        "join-token",
        "join_token",
        "Token that admits this agent to a -secure cluster.",
    ),
    flag(
        "join-wan",
        "start_join_wan",
        "Server of another datacenter to join at startup, without retries. May be repeated.",
    ),
    flag("log-file", "log_file", "Also write the log to this file."),
    flag("log-json", "log_json", "Write the log as JSON."),
    flag(
        "log-level",
        "log_level",
        "Lowest level to log: trace, debug, info, warn or error.",
    ),
    flag(
        "log-rotate-bytes",
        "log_rotate_bytes",
        "Rotate the log file at this size; 0 means no limit.",
    ),
    flag(
        "log-rotate-duration",
        "log_rotate_duration",
        "Rotate the log file at this age.",
    ),
    flag(
        "log-rotate-max-files",
        "log_rotate_max_files",
        "Rotated log files to keep; 0 keeps all, -1 none.",
    ),
    flag(
        "max-query-time",
        "max_query_time",
        "Maximum 'wait' of a blocking query.",
    ),
    flag(
        "node",
        "node_name",
        "Node name, unique in the datacenter. Default: the hostname.",
    ),
    flag(
        "node-id",
        "node_id",
        "Node UUID. Default: generated at first start and persisted.",
    ),
    flag(
        "node-meta",
        "node_meta",
        "Node metadata as key:value. May be repeated.",
    ),
    flag(
        "non-voting-server",
        "non_voting_server",
        "Legacy name of -read-replica.",
    ),
    flag("partition", "partition", "Admin partition."),
    flag("pid-file", "pid_file", "File to write the process ID to."),
    flag(
        "primary-gateway",
        "primary_gateways",
        "Mesh gateway of the primary datacenter; may be repeated.",
    ),
    flag("protocol", "protocol", "Protocol version."),
    flag("raft-protocol", "raft_protocol", "Raft protocol version."),
    flag(
        "read-replica",
        "read_replica",
        "Run this server as a non-voter.",
    ),
    flag(
        "recursor",
        "recursors",
        "Upstream DNS server. May be repeated.",
    ),
    flag(
        "rejoin",
        "rejoin_after_leave",
        "Rejoin the known members at startup, even after a graceful leave.",
    ),
    flag(
        "retry-interval",
        "retry_interval",
        "Maximum delay between -retry-join attempts.",
    ),
    flag(
        "retry-interval-wan",
        "retry_interval_wan",
        "Maximum delay between -retry-join-wan attempts.",
    ),
    flag(
        "retry-join",
        "retry_join",
        "Agent to join, with retries: a host, an SRV name, provider=... or exec=... May be repeated.",
    ),
    flag(
        "retry-join-wan",
        "retry_join_wan",
        "Server of another datacenter to join, with retries. May be repeated.",
    ),
    flag(
        "retry-max",
        "retry_max",
        "Maximum number of -retry-join attempts; 0 means no limit.",
    ),
    flag(
        "retry-max-wan",
        "retry_max_wan",
        "Maximum number of -retry-join-wan attempts; 0 means no limit.",
    ),
    flag(
        "secure",
        "secure",
        "Use mTLS, gossip encryption and ACLs, without copying files.",
    ),
    flag("segment", "segment", "Network segment."),
    flag(
        "serf-lan-allowed-cidrs",
        "serf_lan_allowed_cidrs",
        "Network allowed to join the LAN pool. May be repeated. Default: all.",
    ),
    flag(
        "serf-lan-bind",
        "serf_lan",
        "Address to bind for LAN gossip. Default: -bind.",
    ),
    flag("serf-lan-port", "ports.serf_lan", "LAN gossip port."),
    flag(
        "serf-wan-allowed-cidrs",
        "serf_wan_allowed_cidrs",
        "Network allowed to join the WAN pool. May be repeated. Default: all.",
    ),
    flag(
        "serf-wan-bind",
        "serf_wan",
        "Address to bind for WAN gossip. Default: -bind.",
    ),
    flag(
        "serf-wan-port",
        "ports.serf_wan",
        "WAN gossip port; -1 disables it.",
    ),
    flag(
        "server",
        "server",
        "Run as a server, which takes part in Raft.",
    ),
    flag("server-port", "ports.server", "RPC port of a server."),
    flag("syslog", "enable_syslog", "Also write the log to syslog."),
    flag(
        "tag",
        "member_tags",
        "Member tag as key=value, by which events and queries select members. May be repeated.",
    ),
    flag("ui", "ui_config.enabled", "Serve the web UI."),
    flag(
        "ui-content-path",
        "ui_config.content_path",
        "Path the web UI is served under.",
    ),
    flag("ui-dir", "ui_config.dir", "Directory with a custom web UI."),
];

#[cfg(test)]
mod tests {
    use super::Flag;

    #[test]
    fn each_flag_stands_for_a_key_and_is_listed_once_in_order() {
        assert!(
            Flag::all()
                .windows(2)
                .all(|pair| pair[0].name < pair[1].name)
        );
        for flag in Flag::all() {
            assert_eq!(flag.key().path, flag.path);
        }
    }
}
