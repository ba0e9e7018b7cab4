//! `migrate check`: a rehearsal that changes nothing.

use super::{request_step, source, time_limit};
use crate::call::Invocation;
use crate::report::{CommandResult, OutputFormat, Report};
use crate::snapshot::inspect::import_table;
use muster_consul::ImportAction;
use muster_migration::{ConsulClient, Rehearsal};
use muster_model::{duration, visible};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use muster_state::migration::MigrationSource;
use serde_json::json;

const SHARED_TOKEN: &str = "The migration token is also this command's own. It can still write to Consul after the switch, so \
    create one that nothing else uses";

/// What speaks against a migration.
pub(super) struct Verdict {
    rehearsal: Rehearsal,
    /// Why `start` would refuse, besides the refused rows.
    errors: Vec<String>,
}

/// Reads Consul, and asks Muster's leader for the rest if it can be reached.
pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let source = source(call)?;
    let format = OutputFormat::of(&call.args)?;
    let mut verdict = Verdict::of_consul(call, &source)?;

    match request_step(call, "check", json!(source).to_string().into()) {
        Ok((status, _)) => {
            verdict.errors.extend(status.errors);
            verdict.errors.dedup();

            let known = &mut verdict.rehearsal.warnings;
            known.retain(|warning| !status.warnings.contains(warning));
            known.extend(status.warnings);
        }
        Err(why) => {
            let why = why
                .lines()
                .next()
                .unwrap_or_default()
                .trim_start_matches("Error: ");
            let warning = format!(
                "Muster's settings were not compared, which needs its servers and a management token: {why}"
            );
            verdict.rehearsal.warnings.push(warning);
        }
    }
    Ok(verdict.report(format))
}

impl Verdict {
    pub fn of_consul(call: &Invocation<'_>, source: &MigrationSource) -> Result<Verdict, String> {
        let limit = time_limit(call)?;
        let rehearse = async {
            let consul = ConsulClient::<Tokio>::new(source.clone()).await?;
            consul.rehearse(limit).await
        };

        let rehearsal = Tokio::block_on(async { timeout::<Tokio, _>(limit, rehearse).await });
        let rehearsal = rehearsal.map_err(|_| {
            let limit = duration::format(limit);
            format!("Error: reading all of Consul takes longer than -timeout, {limit}: raise it.")
        })?;
        let mut rehearsal = rehearsal.map_err(|why| {
            format!(
                "Error reading Consul: {}{}",
                visible(&why),
                tls_hint(source, &why)
            )
        })?;

        let client = call.client()?;
        if source
            .token
            .as_ref()
            .is_some_and(|token| client.has_token(token))
        {
            rehearsal.warnings.push(SHARED_TOKEN.to_owned());
        }

        let errors = rehearsal.survey.check().err().into_iter().collect();
        Ok(Verdict { rehearsal, errors })
    }

    pub fn can_start(&self) -> bool {
        self.errors.is_empty() && self.rehearsal.snapshot.report.check().is_ok()
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let snapshot = &self.rehearsal.snapshot;
        let mesh = (snapshot.mesh_instances > 0).then(|| {
            format!(
                "The service mesh is in use by {} proxies, gateways or native instances, whose traffic ends when their hosts move",
                snapshot.mesh_instances
            )
        });
        let gaps = snapshot
            .fence_gaps
            .iter()
            .map(|gap| format!("The switch will need -force: {gap}"));

        mesh.into_iter()
            .chain(gaps)
            .chain(self.rehearsal.warnings.iter().cloned())
    }

    pub fn report(&self, format: OutputFormat) -> Report {
        let Rehearsal {
            survey, snapshot, ..
        } = &self.rehearsal;
        let is_ready = self.can_start() && snapshot.mesh_instances == 0;
        let warnings = Vec::from_iter(self.warnings().map(|warning| format!("{warning}.")));

        let report = match format {
            OutputFormat::Json => Report::json(&json!({
                "Consul": survey, "Import": snapshot.report, "Errors": self.errors, "Warnings": warnings,
                "PauseMillis": snapshot.pause.as_millis() as u64, "Ready": is_ready,
            })),
            OutputFormat::Pretty => Report::line(self.text(&warnings)),
        };
        Report {
            code: (!is_ready).into(),
            ..report
        }
    }

    fn text(&self, warnings: &[String]) -> String {
        let Rehearsal {
            survey, snapshot, ..
        } = &self.rehearsal;
        let acls = survey
            .default_policy
            .as_ref()
            .map_or("no ACLs".to_owned(), |policy| {
                format!("default policy {policy}")
            });
        let title = format!(
            "Consul {}, datacenter {}, {acls}",
            survey.version, survey.datacenter
        );

        let mut lines = vec![visible(&title).to_string(), import_table(&snapshot.report)];
        if snapshot
            .report
            .texts(ImportAction::LeftOut)
            .next()
            .is_some()
        {
            lines.push(
                "Objects that are left out do not come back if you return to Consul after the switch."
                    .to_owned(),
            );
        }
        lines.extend(warnings.iter().map(|warning| visible(warning).to_string()));
        lines.extend(
            self.errors
                .iter()
                .map(|error| format!("Error: {}", visible(error))),
        );
        lines.push(format!(
            "The switch would pause requests for about {}.",
            duration::format(snapshot.pause)
        ));

        let conclusion = if !self.errors.is_empty() {
            "This cluster cannot be migrated until the errors are fixed."
        } else if !self.can_start() {
            "This cluster cannot be migrated until the refused objects are changed."
        } else if snapshot.mesh_instances > 0 {
            "This cluster cannot be migrated while it uses the service mesh."
        } else {
            "This cluster can be migrated."
        };
        lines.push(conclusion.to_owned());
        lines.join("\n")
    }
}

/// A server with `verify_incoming` just closes the connection.
fn tls_hint(source: &MigrationSource, error: &str) -> &'static str {
    if !source
        .addresses
        .iter()
        .any(|address| address.starts_with("https://"))
    {
        return "";
    }

    if source.client_cert.is_none() && error.contains("no response") {
        "\nIf Consul has verify_incoming, add -consul-client-cert and -consul-client-key."
    } else if source.server_name.is_none() && error.contains("certificate") {
        "\nCertificates from 'consul tls cert create' need -consul-ca-file and -consul-tls-server-name=server.DATACENTER.consul."
    } else {
        ""
    }
}
