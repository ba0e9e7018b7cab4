//! Executes one run of a health check.
//!
//! A run never returns an error. Every failure (a missing program, a silent host, a malformed response) becomes a
//! [`CheckResult`] whose output explains it, in Consul's words where Consul has such a check. Output is truncated to
//! the output limit, and each protocol limits how much it reads.

pub mod dial;
pub mod docker;
mod docker_check;
mod grpc;
mod h2;
pub mod http;
mod native;
mod response_error;
mod script;
mod setting;
mod tcp;
mod tls;
mod udp;

pub use native::{DnsSummary, query_dns};

pub use setting::ProbeSetting;

use crate::docker::Exec;
use muster_health::{CheckResult, capped};
use muster_model::{CheckStatus, Probe};
use muster_runtime::Runtime;
use std::time::Duration;

/// The limits of one run.
#[derive(Debug, Clone, Copy)]
pub struct RunLimits {
    /// The run is critical if it takes longer.
    pub timeout: Duration,
    /// How many bytes of output are kept.
    pub output: usize,
}

/// Runs `probe` once. It returns soon after `timeout` at the latest. Dropping it stops everything, including child
/// processes.
///
/// TTL, alias, maintenance and composite checks belong to the health state machine, and are critical here.
pub async fn run<R: Runtime>(
    probe: &Probe,
    timeout: Duration,
    output_limit: usize,
    setting: &ProbeSetting,
) -> CheckResult {
    let bounds = RunLimits {
        timeout,
        output: output_limit,
    };
    let verdict = match probe {
        Probe::Script { args } => script::run::<R>(args, bounds).await,
        Probe::Http(probe) => http::run::<R>(probe, bounds, setting).await,
        Probe::Tcp { addr, tls } => tcp::run::<R>(addr, tls.as_ref(), bounds, setting).await,
        Probe::Udp { addr } => udp::run::<R>(addr, bounds).await,
        Probe::Grpc { target, tls } => grpc::run::<R>(target, tls.as_ref(), bounds, setting).await,
        Probe::H2Ping { addr, tls } => h2::run::<R>(addr, tls.as_ref(), bounds, setting).await,
        Probe::Docker {
            container,
            shell: _,
            args,
        } => docker_check::run::<R>(Exec { container, args }, bounds, setting).await,
        Probe::Native(probe) => native::run::<R>(probe, bounds, setting).await,
        Probe::Ttl { .. } | Probe::Alias { .. } | Probe::Maintenance | Probe::Tree(_) => {
            critical("this kind of check is not run by itself")
        }
    };
    match probe {
        // These keep the tail of their output, and report the truncation themselves.
        Probe::Script { .. } | Probe::Http(_) | Probe::Docker { .. } => verdict,
        Probe::Tcp { .. }
        | Probe::Udp { .. }
        | Probe::Grpc { .. }
        | Probe::H2Ping { .. }
        | Probe::Native(_)
        | Probe::Ttl { .. }
        | Probe::Alias { .. }
        | Probe::Maintenance
        | Probe::Tree(_) => CheckResult {
            output: capped(verdict.output, output_limit),
            ..verdict
        },
    }
}

fn passing(output: impl Into<String>) -> CheckResult {
    CheckResult {
        status: CheckStatus::Passing,
        output: output.into(),
    }
}

fn critical(output: impl Into<String>) -> CheckResult {
    CheckResult {
        status: CheckStatus::Critical,
        output: output.into(),
    }
}

#[cfg(test)]
mod tests;
