//! `operator usage instances`: the size of the catalog.

use crate::args::{FlagSpec, switch};
use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_api::usage::{CatalogUsage, UsageReport};

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("all-datacenters", "Count in every federated datacenter."),
    switch(
        "billable",
        "Show only services that are not proxies or gateways.",
    ),
    switch("connect", "Show only service mesh instances."),
];

pub(super) fn instances(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    args.no_words()?;
    let format = OutputFormat::of(args)?;
    if args.is_on("billable") && args.is_on("connect") {
        return Err("Cannot specify both -billable and -connect".to_owned());
    }
    let query = QueryParams::default()
        .with_server_flags(args)
        .with_some("global", args.is_on("all-datacenters").then_some(true));
    let report: UsageReport = call
        .client()?
        .json("/v1/operator/usage", query)
        .map_err(|e| format!("Error fetching usage: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&report));
    }
    let mut parts = Vec::new();
    if !args.is_on("connect") {
        let billable = |usage: &CatalogUsage| usage.billable_service_instances;
        let mut totals = format!(
            "Billable Service Instances Total: {}\n",
            report.usage.values().map(billable).sum::<u64>()
        );
        let mut rows = vec![header([
            "Datacenter",
            "Services",
            "Service instances",
            "Nodes",
        ])];
        for (dc, usage) in &report.usage {
            totals.push_str(&format!(
                "{dc} Billable Service Instances: {}\n",
                billable(usage)
            ));
            rows.push([
                dc.clone(),
                usage.services.to_string(),
                billable(usage).to_string(),
                usage.nodes.to_string(),
            ]);
        }
        parts.extend([totals, format!("Billable Services\n{}", table(&rows))]);
    }
    if !args.is_on("billable") {
        let mut rows = vec![header(["Datacenter", "Type", "Service instances"])];
        for (dc, usage) in &report.usage {
            rows.extend(
                usage
                    .connect_service_instances
                    .iter()
                    .map(|(kind, count)| [dc.clone(), kind.clone(), count.to_string()]),
            );
        }
        parts.push(format!("Connect Services\n{}", table(&rows)));
    }
    Ok(Report::text(parts.join("\n")))
}
