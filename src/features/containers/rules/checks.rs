//! The checks of a container's service.

use super::variables::{ServiceVariable, ServiceVariables};
use super::{Container, HostScripts};
use muster_health::CheckResult;
use muster_model::{
    CertificateTrust, CheckDefinition, CheckStatus, HttpProbe, Probe, Redirects, ServiceSpec,
    Thresholds, TlsProbe, duration,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// Default check interval.
const INTERVAL: Duration = Duration::from_secs(10);

/// TTL of the check that mirrors Docker's health status: ten years, so in effect until the next report.
const HOLDS: Duration = Duration::from_secs(87_600 * 3_600);

/// ID prefix of the check that mirrors Docker's health status.
const DOCKER_CHECK: &str = "docker:";

/// ID prefix of the check that the container defines, as in Consul.
const OWN_CHECK: &str = "service:";

/// ID prefix of the check that stands in for an invalid one. Under the same ID it would inherit that one's status.
const FAILED_CHECK: &str = "invalid:";

/// ID of the check that mirrors Docker's health status.
pub fn docker_check_id(service: &str) -> String {
    format!("{DOCKER_CHECK}{service}")
}

/// Where a service is checked.
pub(super) struct CheckSubject<'a> {
    pub container: &'a Container,
    pub spec: &'a ServiceSpec,
    /// `address:port` within the container's own network.
    pub inner: String,
    /// `address:port` of the service's port over TCP; `None` if it has only UDP.
    pub tcp: Option<String>,
    pub scripts: HostScripts,
}

/// The check that the variables define. An error names the invalid variable and the rule that it breaks.
pub(super) fn own_check(
    variables: &ServiceVariables,
    subject: &CheckSubject<'_>,
) -> Result<Option<CheckDefinition>, String> {
    let Some((probe, interval)) = probe(variables, subject)? else {
        return Ok(None);
    };
    let initial = variables.variable("check_initial_status").map(|variable| {
        CheckStatus::parse(&variable.value)
            .ok_or_else(|| broken(variable, "must be passing, warning or critical"))
    });
    Ok(Some(CheckDefinition {
        initial: initial.transpose()?,
        interval,
        timeout: span(variables, "check_timeout")?,
        deregister_after: span(variables, "check_deregister_after")?,
        ..check(
            OWN_CHECK,
            format!("Service '{}' check", subject.spec.name),
            subject.spec,
            probe,
        )
    }))
}

/// A check that is always critical, so that a service whose check cannot be set up does not count as healthy.
pub(super) fn failed_check(spec: &ServiceSpec, why: String) -> CheckDefinition {
    let name = format!("Invalid check of '{}'", spec.name);
    CheckDefinition {
        notes: why,
        initial: Some(CheckStatus::Critical),
        ..check(FAILED_CHECK, name, spec, Probe::Ttl { ttl: HOLDS })
    }
}

/// A variable that asks for a check over TCP.
pub(super) fn needs_tcp(variables: &ServiceVariables) -> Option<&ServiceVariable> {
    ["check_http", "check_https", "check_tcp", "check_grpc"]
        .into_iter()
        .find_map(|key| variables.variable(key))
}

/// The probe and its interval. If several kinds are set, the first in this order wins, as in registrator.
fn probe(
    variables: &ServiceVariables,
    subject: &CheckSubject<'_>,
) -> Result<Option<(Probe, Duration)>, String> {
    let CheckSubject {
        container,
        spec,
        inner,
        tcp,
        scripts,
    } = subject;
    let interval = span(variables, "check_interval")?.unwrap_or(INTERVAL);
    let at = tcp.clone().unwrap_or_default();
    let over_tcp = |key: &str| variables.text(key).filter(|_| tcp.is_some());
    let trust = if is_true(variables, "check_tls_skip_verify") {
        CertificateTrust::Any
    } else {
        CertificateTrust::Verified
    };
    let tls = TlsProbe {
        trust,
        ..TlsProbe::default()
    };
    let http = |scheme: &str, path: &str| {
        let slash = if path.starts_with('/') { "" } else { "/" };
        let method = variables
            .text(&format!("check_{scheme}_method"))
            .or(variables.text("check_http_method"));
        Probe::Http(HttpProbe {
            url: format!("{scheme}://{at}{slash}{path}"),
            method: method.unwrap_or_default().to_owned(),
            headers: BTreeMap::new(),
            body: String::new(),
            tls: tls.clone(),
            redirects: Redirects::Follow,
            expect: None,
        })
    };
    let probe = if let Some(path) = over_tcp("check_http") {
        http("http", path)
    } else if let Some(path) = over_tcp("check_https") {
        http("https", path)
    } else if let Some(line) = variables.text("check_cmd") {
        // Brackets are a pattern to the shell.
        let inner = if inner.starts_with('[') {
            format!("'{inner}'")
        } else {
            inner.clone()
        };
        let args = vec![
            "/bin/sh".to_owned(),
            "-c".to_owned(),
            format!("export SERVICE_ADDR={inner}; {line}"),
        ];
        Probe::Docker {
            container: container.id.clone(),
            shell: String::new(),
            args,
        }
    } else if let Some(line) = variables.variable("check_script") {
        if *scripts == HostScripts::Refused {
            return Err(broken(
                line,
                "runs on the agent's machine, which needs enable_script_checks = true there; CHECK_CMD runs in the container",
            ));
        }
        let line = line
            .value
            .replace("$SERVICE_IP", &spec.address)
            .replace("$SERVICE_PORT", &spec.port.to_string());
        Probe::Script {
            args: vec!["/bin/sh".to_owned(), "-c".to_owned(), line],
        }
    } else if let Some(ttl) = span(variables, "check_ttl")? {
        return Ok(Some((Probe::Ttl { ttl }, Duration::ZERO)));
    } else if over_tcp("check_tcp").is_some() {
        Probe::Tcp {
            addr: at,
            tls: None,
        }
    } else if over_tcp("check_grpc").is_some() {
        Probe::Grpc {
            target: at,
            tls: is_true(variables, "check_grpc_use_tls").then_some(tls),
        }
    } else {
        return Ok(None);
    };
    Ok(Some((probe, interval)))
}

/// Registrator treats any text as true. Here `false` and `0` are false.
fn is_true(variables: &ServiceVariables, key: &str) -> bool {
    variables
        .text(key)
        .is_some_and(|text| !matches!(text, "false" | "0"))
}

/// Parses a positive duration.
fn span(variables: &ServiceVariables, key: &str) -> Result<Option<Duration>, String> {
    let Some(variable) = variables.variable(key) else {
        return Ok(None);
    };
    match duration::parse(&variable.value) {
        Ok(time) if !time.is_zero() => Ok(Some(time)),
        Ok(_) | Err(_) => Err(broken(
            variable,
            "must be a time above zero with its unit, such as 10s",
        )),
    }
}

fn broken(variable: &ServiceVariable, rule: &str) -> String {
    format!("{}={:?} {rule}", variable.name, variable.value)
}

/// Docker's health status as a check result. `None` if the container has no `HEALTHCHECK` and is not paused.
pub(super) fn docker_says(container: &Container) -> Option<CheckResult> {
    if container.state.paused {
        let output =
            "the container is paused (docker pause): it answers nobody until docker unpause"
                .to_owned();
        return Some(CheckResult {
            status: CheckStatus::Critical,
            output,
        });
    }
    let health = container
        .state
        .health
        .as_ref()
        .filter(|health| !matches!(health.status.as_str(), "" | "none"))?;
    let probed = health
        .log
        .last()
        .map(|probe| probe.output.trim().to_owned())
        .unwrap_or_default();
    Some(match health.status.as_str() {
        "healthy" => CheckResult {
            status: CheckStatus::Passing,
            output: probed,
        },
        "starting" => CheckResult {
            status: CheckStatus::Critical,
            output: "the container's HEALTHCHECK has not passed yet".to_owned(),
        },
        _ => CheckResult {
            status: CheckStatus::Critical,
            output: probed,
        },
    })
}

/// The check that mirrors Docker's health status.
pub(super) fn docker_check(spec: &ServiceSpec) -> CheckDefinition {
    check(
        DOCKER_CHECK,
        format!("Docker on '{}'", spec.name),
        spec,
        Probe::Ttl { ttl: HOLDS },
    )
}

fn check(prefix: &str, name: String, spec: &ServiceSpec, probe: Probe) -> CheckDefinition {
    CheckDefinition {
        id: format!("{prefix}{}", spec.id),
        name,
        notes: String::new(),
        service_id: spec.id.clone(),
        initial: None,
        probe,
        interval: Duration::ZERO,
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    }
}

/// Moves a check of the service `from` to the service `to`.
pub(super) fn move_check(check: &mut CheckDefinition, from: &str, to: &str) {
    let prefix = check.id.strip_suffix(from).unwrap_or(OWN_CHECK);
    check.id = format!("{prefix}{to}");
    check.service_id = to.to_owned();
}
