//! Consul's limits, and how Muster stays within them.

use serde_json::Value;
use std::time::Duration;

/// Consul's default for `limits.http_max_conns_per_client`.
const DEFAULT_CONNECTIONS: usize = 200;
/// Below this limit, the migration's own requests leave no room for others.
const MIN_CONNECTIONS: usize = 20;
/// The most that is used of a higher limit.
const MAX_CONNECTIONS: usize = 1_000;
/// The blocking queries by which the copies follow Consul, and the heartbeat.
const OWN_CONNECTIONS: usize = 6;

/// A cautious rate at which a cluster stages and installs a snapshot, in bytes a second.
const STAGING_RATE: f64 = 10e6;
/// The log entries of a switch besides those of the snapshot.
const STEPS_TIME: Duration = Duration::from_millis(200);

/// How the connections that Consul allows one address are divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionShares {
    /// For ordinary requests.
    pub requests: usize,
    /// For session renewals.
    pub renewals: usize,
    /// For polls on behalf of the watches that have no connection.
    pub polls: usize,
    /// For blocking queries.
    pub watches: usize,
}

impl ConnectionShares {
    /// Until the limit is known.
    pub const SMALLEST: ConnectionShares = ConnectionShares::of(MIN_CONNECTIONS);

    /// A tenth stays free, for connections that are being closed and for other programs on the leader's host.
    const fn of(limit: usize) -> ConnectionShares {
        let (requests, renewals, polls) = (limit / 6, limit.div_ceil(25), limit.div_ceil(50));
        ConnectionShares {
            requests,
            renewals,
            polls,
            watches: limit - limit / 10 - OWN_CONNECTIONS - requests - renewals - polls,
        }
    }
}

/// The limits of a Consul server. A release that does not report one has `None`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConsulLimits {
    connections: Option<usize>,
    /// Of `limits.request_limits`, if they are enforced.
    write_rate: Option<f64>,
}

impl ConsulLimits {
    /// `debug` is the `DebugConfig` of `/v1/agent/self`. Its fields are no stable API, so odd ones are ignored.
    pub fn parse(debug: &Value) -> ConsulLimits {
        let is_enforced =
            debug["RequestLimitsMode"] == 2 || debug["RequestLimitsMode"] == "enforcing";

        ConsulLimits {
            connections: debug["HTTPMaxConnsPerClient"]
                .as_u64()
                .map(|it| it as usize),
            write_rate: debug["RequestLimitsWriteRate"]
                .as_f64()
                .filter(|rate| is_enforced && (0.0..1e9).contains(rate)),
        }
    }

    /// Divides Consul's limit of connections, or its default if the limit is not reported.
    pub fn shares(&self) -> ConnectionShares {
        ConnectionShares::of(match self.connections {
            None => DEFAULT_CONNECTIONS,
            Some(0) => MAX_CONNECTIONS,
            Some(limit) => limit.clamp(MIN_CONNECTIONS, MAX_CONNECTIONS),
        })
    }

    /// Fails if a migration cannot stay within them.
    pub fn check(&self) -> Result<(), String> {
        match self.connections {
            Some(limit @ 1..MIN_CONNECTIONS) => Err(format!(
                "Consul's limits.http_max_conns_per_client is {limit}, and a migration needs at least {MIN_CONNECTIONS}"
            )),
            _ => Ok(()),
        }
    }

    /// A limit that slows the migration.
    pub fn warning(&self) -> Option<String> {
        self.write_rate.map(|rate| {
            format!(
                "Consul accepts {rate} writes a second (limits.request_limits), which forwarded writes, copies and the write block share"
            )
        })
    }
}

/// How long a switch holds requests, if fetching and converting Consul's snapshot took `read_time`.
pub fn estimate_pause(read_time: Duration, bytes: u64) -> Duration {
    let pause =
        STEPS_TIME + read_time * 3 / 2 + Duration::from_secs_f64(bytes as f64 / STAGING_RATE);
    Duration::from_millis((pause.as_millis() as u64).next_multiple_of(100))
}
