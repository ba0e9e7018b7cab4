//! `operator usage state`: what takes up the servers' memory.

use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_model::visible;
use muster_route::budget::{BudgetStatus, StateUsageJson, UsageRow};

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;

    let query = QueryParams::default().with_some("dc", call.args.value("datacenter"));
    let found: StateUsageJson = call
        .client()?
        .json("/v1/operator/usage/state", query)
        .map_err(|error| format!("Error fetching the state's usage: {error}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&found));
    }

    let usage = found.usage;
    let mut summary = summary(&usage.budget);
    if let Some(source) = &found.budget_source {
        summary += &format!("\nThe budget is {}.", visible(source));
    }

    let mut parts = vec![summary, listed("Table", &usage.tables)];
    if !usage.prefixes.is_empty() {
        parts.push(listed("Prefix", &usage.prefixes));
    }
    Ok(Report::line(parts.join("\n\n")))
}

fn summary(budget: &BudgetStatus) -> String {
    let used = mebibytes(budget.used_bytes);
    let Some((max_bytes, percent)) = budget.max_bytes.zip(budget.percent()) else {
        return format!("The state takes {used}, and has no budget.");
    };

    let line = format!(
        "The state takes {used}: {percent} % of its budget of {}.",
        mebibytes(max_bytes)
    );
    if budget.is_enforced {
        line
    } else {
        format!("{line} Set limits.state_max_bytes to enforce it.")
    }
}

fn listed(kind: &str, rows: &[UsageRow]) -> String {
    let mut cells = vec![header([kind, "Objects", "Size"])];
    for row in rows {
        cells.push([
            visible(&row.name).to_string(),
            row.rows.to_string(),
            mebibytes(row.bytes),
        ]);
    }
    table(&cells).trim_end().to_owned()
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.2} MiB", bytes as f64 / f64::from(1 << 20))
}
