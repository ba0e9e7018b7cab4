//! `snapshot inspect`.

use super::{check, open};
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use crate::table::{header, table};
use muster_consul::{ImportAction, ImportReport};
use muster_model::visible;
use muster_state::archive::{Meta, TableSize};
use muster_state::kv::Entry;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;

pub(crate) const FLAGS: &[FlagSpec] = &[
    FORMAT,
    switch("kvdetails", "Break down KV usage by key prefix."),
    value(
        "kvdepth",
        "n",
        "With -kvdetails, the number of path segments in a prefix.",
    )
    .or("2"),
    value(
        "kvfilter",
        "prefix",
        "With -kvdetails, count only keys with this prefix.",
    ),
];

/// Totals for one key prefix.
#[derive(Debug, Default, Clone, Copy)]
struct Keys {
    count: u64,
    bytes: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InspectionShape<'a> {
    meta: &'a Meta,
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_release: Option<&'static str>,
    stats: Vec<TableLine<'a>>,
    #[serde(rename = "StatsKV", skip_serializing_if = "Option::is_none")]
    stats_kv: Option<Vec<TableLine<'a>>>,
    total_size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<&'a ImportReport>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TableLine<'a> {
    name: &'a str,
    sum: u64,
    count: u64,
}

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let file = call.args.only_word("FILE")?;
    let depth = call.args.number("kvdepth")?.unwrap_or(2).clamp(1, 64) as usize;
    let filter = call.args.value("kvfilter").unwrap_or_default().as_bytes();
    let details = call.args.is_on("kvdetails");
    let mut dirs: BTreeMap<String, Keys> = BTreeMap::new();
    let mut count = |entry: &Entry| {
        if details && entry.key.starts_with(filter) {
            let keys = dirs.entry(dir(&entry.key, depth)).or_default();
            *keys = Keys {
                count: keys.count + 1,
                bytes: keys.bytes + (entry.key.len() + entry.value.len()) as u64,
            };
        }
    };
    let (meta, tables, import) = check(file, &open(file)?, &mut count)
        .map_err(|e| format!("Error reading snapshot: {e}"))?;
    let mut dirs: Vec<(String, Keys)> = dirs.into_iter().collect();
    dirs.sort_by_key(|(_, keys)| std::cmp::Reverse(keys.bytes));
    Ok(match format {
        OutputFormat::Pretty => {
            Report::text(pretty(&meta, &tables, details.then_some(&dirs)) + &import_table(&import))
        }
        OutputFormat::Json => Report::json(&InspectionShape {
            import: meta.is_consul().then_some(&import),
            ..shape(&meta, &tables, details.then_some(&dirs))
        }),
    })
}

/// What an import would do with each kind of row. Empty for an empty report.
pub(crate) fn import_table(report: &ImportReport) -> String {
    let lines = report.0.iter().map(|line| {
        let action = match line.action {
            ImportAction::Taken => "taken",
            ImportAction::LeftOut => "left out",
            ImportAction::Refused => "refused",
        };
        [
            action.to_owned(),
            line.rows.clone(),
            line.count.to_string(),
            line.reason.clone(),
        ]
    });
    let rows: Vec<_> = [header(["Import", "Rows", "Count", "Reason"])]
        .into_iter()
        .chain(lines)
        .collect();
    if report.0.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(&rows))
    }
}

/// The first `depth` parts of a key.
fn dir(key: &[u8], depth: usize) -> String {
    let end = key
        .iter()
        .enumerate()
        .filter(|(_, byte)| **byte == b'/')
        .map(|(at, _)| at)
        .nth(depth - 1)
        .unwrap_or(key.len());
    String::from_utf8_lossy(&key[..end]).into_owned()
}

fn shape<'a>(
    meta: &'a Meta,
    tables: &'a [TableSize],
    dirs: Option<&'a Vec<(String, Keys)>>,
) -> InspectionShape<'a> {
    let stats = tables
        .iter()
        .map(|table| TableLine {
            name: table.table,
            sum: table.bytes,
            count: table.rows,
        })
        .collect();
    let of_dir = |(name, keys): &'a (String, Keys)| TableLine {
        name,
        sum: keys.bytes,
        count: keys.count,
    };
    let stats_kv = dirs.map(|dirs| dirs.iter().map(of_dir).collect());
    InspectionShape {
        meta,
        oldest_release: meta.oldest_release(),
        stats,
        stats_kv,
        import: None,
        total_size: tables.iter().map(|table| table.bytes).sum(),
    }
}

fn pretty(meta: &Meta, tables: &[TableSize], dirs: Option<&Vec<(String, Keys)>>) -> String {
    let mut out = String::new();
    let facts: [(&str, &dyn std::fmt::Display); 6] = [
        ("ID", &meta.id),
        ("Size", &meta.size),
        ("Index", &meta.index),
        ("Term", &meta.term),
        ("Version", &meta.version),
        (
            "Product",
            if meta.product.is_empty() {
                &"Consul"
            } else {
                &meta.product
            },
        ),
    ];
    for (name, fact) in facts {
        writeln!(out, " {name:<12} {fact}").expect("a String takes all");
    }
    if let Some(release) = meta.oldest_release() {
        let level = meta.needs();
        writeln!(
            out,
            " {:<12} muster {release} or later (format level {level})",
            "Readable By"
        )
        .expect("a String takes all");
    }

    let lines = tables
        .iter()
        .map(|table| (table.table, table.rows, table.bytes));
    write_table(&mut out, "Type", lines);
    if let Some(dirs) = dirs {
        write_table(
            &mut out,
            "Key Name",
            dirs.iter()
                .map(|(name, keys)| (name.as_str(), keys.count, keys.bytes)),
        );
    }
    out
}

fn write_table<'a>(
    out: &mut String,
    title: &str,
    lines: impl Iterator<Item = (&'a str, u64, u64)> + Clone,
) {
    let lines = lines.map(|(name, rows, bytes)| (visible(name), rows, bytes));
    let width = lines
        .clone()
        .map(|(name, ..)| name.chars().count())
        .max()
        .unwrap_or(0)
        .max(24);
    let total: u64 = lines.clone().map(|(_, _, bytes)| bytes).sum();
    let mut line = |name: &str, count: &str, size: &str| {
        writeln!(out, " {name:<width$} {count:<10} {size}").expect("a String takes all")
    };
    line("", "", "");
    line(title, "Count", "Size");
    line("----", "----", "----");
    for (name, count, bytes) in lines {
        line(&name, &count.to_string(), &size(bytes));
    }
    line("----", "----", "----");
    line("Total", "", &size(total));
}

/// Formats a size for humans.
fn size(bytes: u64) -> String {
    let units = [("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10)];
    match units.iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1}{name}", bytes as f64 / *unit as f64),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::{dir, size};

    #[test]
    fn a_directory_is_the_first_parts_of_a_key() {
        assert_eq!(
            (
                dir(b"a/b/c/d", 2),
                dir(b"a/b", 2),
                dir(b"a", 1),
                dir(b"/x", 1)
            ),
            ("a/b".into(), "a/b".into(), "a".into(), "".into())
        );
        assert_eq!(
            (size(17), size(2_048), size(3 << 30)),
            ("17B".into(), "2.0KB".into(), "3.0GB".into())
        );
    }
}
