//! `validate`: check configuration files with the code that loads them.

use super::agent::{check, read_argument};
use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::preflight;
use super::report::{CommandResult, Report};
use muster_agent::support::certificates::read_certificates;
use muster_agent::support::definition_warnings::advice;
use muster_config::{BackupSettings, DefaultsProfile, SourceFormat, Sources, consul_differences};
use muster_runtime::tokio::Tokio;
use muster_tls::TlsSetup;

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
    let config = check(sources).map_err(failed)?;
    let mut found = preflight::run(&config);
    found
        .errors
        .extend(config.backup.as_ref().and_then(BackupSettings::fault));
    if !found.errors.is_empty() {
        return Err(failed(found.errors.join("\n")));
    }

    let mut warnings = config.warnings.clone();
    warnings.extend(sources.overridden_values());
    if let Ok(tls) = TlsSetup::load::<Tokio>(&config.tls, config.server, &read_certificates) {
        warnings.extend(tls.outside_dates::<Tokio>());
        warnings.extend(tls.warnings);
    }
    warnings.extend(advice(&config.services, &config.checks));
    warnings.extend(preflight::path_advice(&config));

    // Not errors, since the files may be meant for another host or user.
    let obstacles = found.warnings.iter();
    warnings.extend(obstacles.map(|it| format!("would not start here: {it}")));
    Ok(warnings.iter().map(|it| format!("{it}\n")).collect())
}
