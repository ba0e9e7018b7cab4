//! `limits.request_limits`: how many reads and writes a server accepts.

use super::error::Problem;
use super::reader::SettingsReader;
use super::tuning::MAX_RPC_INTERVAL;
use std::time::Duration;

/// A burst is this many seconds' worth of requests, as in Consul.
const BURST_SECONDS: f64 = 10.0;

/// `limits.request_limits` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// `mode`.
    pub mode: RequestLimitMode,
    /// `read_rate`.
    pub read_rate: RequestRate,
    /// `write_rate`.
    pub write_rate: RequestRate,
}

/// What a server does with a request above the rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestLimitMode {
    /// It does not measure the rate.
    Disabled,
    /// It counts the request, and serves it.
    Permissive,
    /// It counts the request, and rejects it.
    Enforcing,
}

/// An allowed rate of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestRate {
    /// No request is above it.
    Unlimited,
    /// Every request is above it.
    Zero,
    /// A burst, and then one request per interval.
    Limited {
        /// The time in which the allowance grows by one request.
        interval: Duration,
        /// The most requests at once.
        burst: u32,
    },
}

pub(super) fn read(reader: &mut SettingsReader<'_>) -> RequestLimits {
    RequestLimits {
        mode: mode(reader),
        read_rate: rate(reader, "limits.request_limits.read_rate"),
        write_rate: rate(reader, "limits.request_limits.write_rate"),
    }
}

fn mode(reader: &mut SettingsReader<'_>) -> RequestLimitMode {
    let key = "limits.request_limits.mode";

    let mode = match reader.settings.text(key).unwrap_or_default() {
        "" | "disabled" => Ok(RequestLimitMode::Disabled),
        "permissive" => Ok(RequestLimitMode::Permissive),
        "enforcing" => Ok(RequestLimitMode::Enforcing),
        other => Err(Problem::value(
            key,
            other,
            "must be disabled, permissive or enforcing",
        )),
    };
    reader.or(mode, RequestLimitMode::Disabled)
}

/// Unlike for `limits.rpc_rate`, 0 allows nothing, as in Consul.
fn rate(reader: &SettingsReader<'_>, key: &str) -> RequestRate {
    match reader.settings.float(key) {
        Some(0.0) => RequestRate::Zero,
        Some(rate) if rate > 0.0 => RequestRate::Limited {
            interval: Duration::from_secs_f64(rate.recip().min(MAX_RPC_INTERVAL)),
            burst: ((rate * BURST_SECONDS) as u32).max(1),
        },
        Some(_) | None => RequestRate::Unlimited,
    }
}
