//! Service and check definitions from clients and files, parsed and validated once.

use super::{CheckStatus, ServiceSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A service and its checks, to be registered on an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDefinition {
    /// The service instance.
    pub spec: ServiceSpec,
    /// Its checks, with their IDs assigned.
    pub checks: Vec<CheckDefinition>,
    /// The token its registration in the catalog uses; empty for the agent's.
    pub token: String,
}

/// A check for an agent to run. Its constructor must have validated it against Consul's rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// Unique on the agent.
    pub id: String,
    /// A display name; `id` identifies the check.
    pub name: String,
    /// Free-form notes for operators.
    pub notes: String,
    /// The service instance it belongs to; empty for a check of the node.
    pub service_id: String,
    /// The status before the first result. Default: critical.
    pub initial: Option<CheckStatus>,
    /// How the check gets its results.
    pub probe: Probe,
    /// The time between runs; zero for passive checks.
    pub interval: Duration,
    /// The timeout of a run; `None` uses the probe's default.
    pub timeout: Option<Duration>,
    /// How many results in a row it takes to change the status.
    pub thresholds: Thresholds,
    /// A service whose check is critical for this long is deregistered.
    pub deregister_after: Option<Duration>,
    /// Maximum output to store, in bytes; `None` uses the agent's setting.
    pub output_limit: Option<usize>,
    /// The token its registration in the catalog uses; empty for the service's or the agent's.
    pub token: String,
    /// Makes it a *tag check*: its instance has this tag while it passes, and is healthy either way (a Muster
    /// extension). The released layout has no room for it, so a record stores it beside the definition.
    #[serde(skip)]
    pub grants_tag: Option<String>,
}

/// How many results of a kind in a row it takes to change a check's status; 0 and 1 mean at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thresholds {
    /// Consecutive successes (passing or warning) needed to leave the critical status.
    pub success_before_passing: u32,
    /// Consecutive failures before a passing check warns; `None` uses `failures_before_critical`.
    pub failures_before_warning: Option<u32>,
    /// Consecutive failures before the check turns critical.
    pub failures_before_critical: u32,
}

/// What a check does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// Receives updates, and turns critical without one for `ttl`.
    Ttl {
        /// The maximum time between updates.
        ttl: Duration,
    },
    /// Runs a program; its exit code decides.
    Script {
        /// The program and its arguments.
        args: Vec<String>,
    },
    /// Runs a program in a container.
    Docker {
        /// The container's name or id.
        container: String,
        /// The shell named in the definition. Unused: `args` is run directly.
        shell: String,
        /// The program and its arguments.
        args: Vec<String>,
    },
    /// Makes an HTTP request.
    Http(HttpProbe),
    /// Connects over TCP.
    Tcp {
        /// `host:port`.
        addr: String,
        /// The TLS settings; `None` for plaintext.
        tls: Option<TlsProbe>,
    },
    /// Sends a datagram. Any reply, or none, passes; an ICMP error fails.
    Udp {
        /// `host:port`.
        addr: String,
    },
    /// Calls the gRPC health service.
    Grpc {
        /// `host:port`, optionally followed by `/service`.
        target: String,
        /// The TLS settings; `None` for plaintext.
        tls: Option<TlsProbe>,
    },
    /// Sends an HTTP/2 PING.
    H2Ping {
        /// `host:port`.
        addr: String,
        /// The TLS settings; `None` for plaintext.
        tls: Option<TlsProbe>,
    },
    /// Mirrors the worst check of another service or node.
    Alias {
        /// The node; empty for this agent's.
        node: String,
        /// The service's id; empty for the node's own checks.
        service: String,
    },
    /// Speaks an application protocol far enough to verify that the service works (a Muster extension).
    Native(NativeProbe),
    /// Combines other probes (a Muster extension).
    Tree(ProbeTree),
    /// Keeps the status that the agent set for maintenance mode. Clients and files cannot define one.
    Maintenance,
}

/// Where a check's results come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerdictSource<'a> {
    /// From updates, at least once per TTL.
    News {
        /// The maximum time between updates.
        ttl: Duration,
    },
    /// From the status of something else.
    Others,
    /// From programs that it runs, here or in a container.
    Program,
    /// From a network probe.
    Network,
    /// From the leaves of a tree.
    Parts(&'a ProbeTree),
}

impl Probe {
    /// Classifies the probe by its source of results, so that callers need not match on every kind.
    pub const fn source(&self) -> VerdictSource<'_> {
        match self {
            Probe::Ttl { ttl } => VerdictSource::News { ttl: *ttl },
            Probe::Alias { .. } | Probe::Maintenance => VerdictSource::Others,
            Probe::Script { .. } | Probe::Docker { .. } => VerdictSource::Program,
            Probe::Http(_)
            | Probe::Tcp { .. }
            | Probe::Udp { .. }
            | Probe::Grpc { .. }
            | Probe::H2Ping { .. }
            | Probe::Native(_) => VerdictSource::Network,
            Probe::Tree(tree) => VerdictSource::Parts(tree),
        }
    }

    /// The TTL of a TTL check; `None` for every other kind.
    pub const fn ttl(&self) -> Option<Duration> {
        match self.source() {
            VerdictSource::News { ttl } => Some(ttl),
            VerdictSource::Others
            | VerdictSource::Program
            | VerdictSource::Network
            | VerdictSource::Parts(_) => None,
        }
    }
}

/// An HTTP request and the expected response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpProbe {
    /// `http` or `https`.
    pub url: String,
    /// `GET` if empty.
    pub method: String,
    /// Headers with their values, names as given.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The request's body.
    pub body: String,
    /// The TLS settings for an `https` URL.
    pub tls: TlsProbe,
    /// What happens to a redirect.
    pub redirects: Redirects,
    /// Additional constraints on the response (a Muster extension).
    pub expect: Option<HttpExpectation>,
}

/// The constraints that an HTTP response must meet to pass (a Muster extension, `http-body`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpExpectation {
    /// The status; `None` accepts any 2xx.
    pub status: Option<u16>,
    /// A regular expression that must be found in the body; empty matches anything.
    pub body: String,
}

/// What a check does with a redirect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Redirects {
    /// Follows up to ten.
    Follow,
    /// Treats the redirect as the response.
    Refuse,
}

/// The TLS settings of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsProbe {
    /// Which certificates are accepted.
    pub trust: CertificateTrust,
    /// The name to verify; empty uses the address's host.
    pub server_name: String,
}

/// Which certificates a check accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateTrust {
    /// Those signed by a CA that this host trusts.
    #[default]
    Verified,
    /// Any (`tls_skip_verify`).
    Any,
}

/// A probe that speaks an application protocol far enough to verify that the service works.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NativeProbe {
    /// The protocol that the service speaks.
    pub protocol: Protocol,
    /// `host:port`; the protocol's own port if none is given.
    pub addr: String,
    /// Protocol-specific parameters (`user`, `password`, `database`, `query`, `name`, `type`, `from`, ..).
    pub params: BTreeMap<String, String>,
}

/// The protocols of [`NativeProbe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// PostgreSQL: a query is answered.
    Postgres,
    /// Redis: `PING` is answered, or `ROLE` is as asked.
    Redis,
    /// MySQL and MariaDB: a query is answered.
    Mysql,
    /// DNS: a name has an answer.
    Dns,
    /// SMTP: the server greets and accepts a sender.
    Smtp,
}

/// Combines several probes into one status (a Muster extension). Leaves run as separate checks that only the tree sees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeTree {
    /// The worst status of its children.
    All(Vec<ProbeTree>),
    /// The best status of its children.
    Any(Vec<ProbeTree>),
    /// One check, with the tree's interval and timeout unless it has its own.
    Leaf(Box<CheckDefinition>),
}
