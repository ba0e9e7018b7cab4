//! `validate`: check configuration files with the code that loads them.

use super::agent::{check, read_argument};
use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::report::{CommandResult, Report};
use muster_agent::SECURE_MARK;
use muster_agent::{StartError, advice, check_start, read_certificates};
use muster_config::{BackupSettings, IdentityMode};
use muster_config::{Config, DefaultsProfile, SourceFormat, Sources, consul_differences};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_tls::TlsSetup;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "config-format",
        "json|hcl",
        "Format of all configuration files.",
    )
    .or("by file extension"),
    switch("quiet", "Print nothing if the configuration is valid."),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    if call.args.words.is_empty() {
        return Err(
            "Must specify at least one config file or directory; - is standard input".to_owned(),
        );
    }
    let format = call
        .args
        .value("config-format")
        .map(SourceFormat::parse)
        .transpose()
        .map_err(|e| failed(e.to_string()))?;
    let mut sources = Sources {
        profile: DefaultsProfile::Files,
        ..Sources::default()
    };
    for path in &call.args.words {
        read_argument(path, format, &mut sources).map_err(failed)?;
    }
    let report = if call.args.is_on("quiet") {
        String::new()
    } else {
        closing_report(&sources)
    };
    match warnings(&sources) {
        Ok(err) if call.args.is_on("quiet") => Ok(Report {
            err,
            ..Report::default()
        }),
        Ok(err) => Ok(Report {
            err,
            ..Report::line(format!("Configuration is valid!{report}"))
        }),
        Err(refusal) => Err(refusal + &report),
    }
}

fn failed(error: String) -> String {
    format!("Config validation failed: {error}")
}

/// The differences from Consul, after an empty line; nothing if there are none.
fn closing_report(sources: &Sources) -> String {
    let differences: String = (1..)
        .zip(consul_differences(sources))
        .map(|(number, difference)| format!("\n\n{number}. {difference}"))
        .collect();
    if differences.is_empty() {
        differences
    } else {
        format!("\n\nDifferences from Consul, worst first:{differences}")
    }
}

/// Runs all checks of a start, and returns the warnings.
fn warnings(sources: &Sources) -> Result<String, String> {
    let mut config = check(sources).map_err(failed)?;
    match check_start::<Tokio>(&config) {
        Ok(()) => {}
        // A partial configuration may be completed by other files.
        Err(lacking @ (StartError::Scripts(_) | StartError::Definitions(_)))
            if config.data_dir.is_none() =>
        {
            config.warnings.push(format!(
                "an agent with these files alone does not start: {lacking}"
            ));
        }
        Err(refused) => return Err(failed(refused.to_string())),
    }
    if let Some(fault) = config.backup.as_ref().and_then(BackupSettings::fault) {
        return Err(failed(fault));
    }

    let missing = missing_here(&config);
    let loaded = TlsSetup::load::<Tokio>(&config.tls, config.server, &read_certificates)
        .map_err(|error| failed(error.to_string()))?;
    loaded
        .validate()
        .map_err(|error| failed(error.to_string()))?;
    config.warnings.extend(
        loaded
            .outside_dates::<Tokio>()
            .into_iter()
            .chain(loaded.warnings),
    );
    let advice = advice(&config.services, &config.checks);
    Ok(config
        .warnings
        .iter()
        .chain(&advice)
        .chain(&missing)
        .map(|warning| format!("{warning}\n"))
        .collect())
}

/// What would prevent a start on this host. Not an error, since the configuration may be meant for another host.
fn missing_here(config: &Config) -> Vec<String> {
    let mut missing = Vec::new();
    if let Some(path) = config
        .data_dir
        .as_deref()
        .filter(|path| path.exists() && !path.is_dir())
    {
        missing.push(format!(
            "data_dir {} is not a directory: an agent would not start on this host",
            path.display()
        ));
    }
    if let Some(dir) = &config.data_dir
        && config.identity.mode != IdentityMode::Secure
        && dir.join(SECURE_MARK).is_file()
    {
        missing.push(format!(
            "data_dir {} belongs to a secure cluster, so an agent would not start on this host without -secure: add \
             secure = true in place of a bootstrap_secret or join_token that was removed",
            dir.display()
        ));
    }
    let dir = config
        .pid_file
        .as_deref()
        .and_then(Path::parent)
        .filter(|dir| !dir.as_os_str().is_empty());
    if let Some(dir) = dir.filter(|dir| !dir.is_dir()) {
        missing.push(format!(
            "pid_file needs the directory {}, which does not exist on this host",
            dir.display()
        ));
    }
    let listen = &config.listen;
    let addresses: BTreeSet<IpAddr> = listen
        .http
        .iter()
        .chain(&listen.dns)
        .chain([&listen.serf_lan])
        .map(|address| address.ip())
        .collect();
    let is_foreign = |ip: &IpAddr| {
        Tokio::block_on(Tokio::udp_bind(SocketAddr::new(*ip, 0)))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    missing.extend(
        addresses.into_iter().filter(is_foreign).map(|ip| {
            format!("{ip} is not an address of this host, so an agent cannot listen there")
        }),
    );
    missing
}
