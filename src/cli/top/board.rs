//! What `top` knows, and its text. After an error the last known rows stay, marked as such.

use crate::explain::server_table;
use crate::table::{header, table};
use muster_api::date::rfc3339;
use muster_api::explain::{Diagnosis, LoadCounters, Severity};
use muster_model::{Timestamp, visible};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Rows of one panel, and changes that are kept.
const MAX_ROWS: usize = 200;
const MAX_NAME_CHARS: usize = 40;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolledMember {
    name: String,
    addr: String,
    status: u8,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolledService {
    name: String,
    instance_count: u64,
    /// Agents before 0.4 do not count them.
    instances_passing: Option<u64>,
    checks_warning: u64,
    checks_critical: u64,
}

/// The severity, status and details of each member or service.
type StatusRows = BTreeMap<String, (Severity, &'static str, String)>;

#[derive(Default)]
struct StatusList {
    rows: Option<StatusRows>,
    error: Option<String>,
}

#[derive(Default)]
pub(super) struct Board {
    agent: String,
    diagnosis: Option<Diagnosis>,
    /// Since when and why the agent does not answer.
    lost: Option<(Timestamp, String)>,
    /// Commits, reads and DNS queries per second.
    rates: Option<[f64; 3]>,
    members: StatusList,
    services: StatusList,
    changes: BTreeSet<(Timestamp, String)>,
}

/// Lines that are safe for a terminal. A header has no severity.
pub(super) struct Panel {
    pub title: String,
    pub lines: Vec<(Option<Severity>, String)>,
    /// Further lines that are left out.
    pub more: usize,
}

pub(super) struct TopFrame {
    /// The summary, servers, members, services and changes.
    pub panels: [Panel; 5],
    pub is_outdated: bool,
}

impl TopFrame {
    pub fn plain(&self) -> String {
        let text = |panel: &Panel| {
            let more = Some(panel.more)
                .filter(|more| *more > 0)
                .map(|more| format!("  and {more} more\n"));
            [format!("{}\n", panel.title)]
                .into_iter()
                .chain(panel.lines.iter().map(|(_, line)| format!("  {line}\n")))
                .chain(more)
                .collect::<String>()
        };
        self.panels.each_ref().map(text).join("\n")
    }
}

/// The time of day in UTC, with the date unless it is today's.
fn clock(at: Timestamp, now: Timestamp) -> String {
    let [then, today] = [at, now].map(|at| rfc3339(at.as_unix_nanos() / 1_000_000_000));
    then.strip_prefix(&today[.."2026-01-01T".len()])
        .unwrap_or(&then)
        .replace('T', " ")
        .replace('Z', "")
}

fn loads(diagnosis: &Diagnosis) -> BTreeMap<&str, LoadCounters> {
    diagnosis
        .servers
        .iter()
        .filter_map(|server| Some((server.id.as_str(), server.load?)))
        .chain(diagnosis.agent_load.map(|load| ("", load)))
        .collect()
}

/// Sums the rates of the agents that are in both samples, and have not restarted in between.
fn rates(before: &Diagnosis, now: &Diagnosis) -> Option<[f64; 3]> {
    let before = loads(before);
    let each = loads(now).into_iter().filter_map(|(id, new)| {
        let old = before.get(id)?;
        let millis = new
            .clock_millis
            .checked_sub(old.clock_millis)
            .filter(|millis| *millis > 0)?;
        let counts = [
            new.commits.checked_sub(old.commits)?,
            new.reads.checked_sub(old.reads)?,
            new.dns_queries.checked_sub(old.dns_queries)?,
        ];
        Some(counts.map(|count| count as f64 * 1_000.0 / millis as f64))
    });
    each.reduce(|sum, one| std::array::from_fn(|at| sum[at] + one[at]))
}

impl Board {
    pub fn new(agent: String) -> Board {
        Board {
            agent,
            ..Board::default()
        }
    }

    pub fn note(&mut self, at: Timestamp, change: String) {
        self.changes.insert((at, change));
        if self.changes.len() > MAX_ROWS {
            self.changes.pop_first();
        }
    }

    pub fn unhealthy(&self) -> impl Iterator<Item = &str> {
        self.services
            .rows
            .iter()
            .flatten()
            .filter(|(_, row)| row.0 > Severity::Ok)
            .map(|(name, _)| name.as_str())
    }

    pub fn update_servers(&mut self, now: Timestamp, polled: Result<Diagnosis, String>) {
        let new = match polled {
            Ok(new) => new,
            Err(why) => {
                return (self.lost, self.rates) = (
                    Some((self.lost.take().map_or(now, |(since, _)| since), why)),
                    None,
                );
            }
        };
        let old = self.diagnosis.take().unwrap_or_default();
        match self.lost.take() {
            Some((since, _)) => self.note(
                now,
                format!(
                    "the agent answers again after {} s",
                    now.since(since).as_secs()
                ),
            ),
            None => self.rates = rates(&old, &new),
        }
        for server in &new.servers {
            let has_changed = old
                .servers
                .iter()
                .any(|before| before.id == server.id && before.role != server.role);
            if let Some(at) = server
                .leader_since
                .as_deref()
                .and_then(Timestamp::parse_rfc3339)
                .or(has_changed.then_some(now))
            {
                self.note(at, format!("server {}: {}", server.name, server.role));
            }
        }
        self.diagnosis = Some(new);
    }

    pub fn update_members(&mut self, now: Timestamp, polled: Result<Vec<PolledMember>, String>) {
        let row = |member: PolledMember| match member.status {
            1 => (member.name, (Severity::Ok, "alive", member.addr)),
            2 => (member.name, (Severity::Unknown, "leaving", member.addr)),
            3 => (member.name, (Severity::Unknown, "left", member.addr)),
            _ => (member.name, (Severity::Critical, "failed", member.addr)),
        };
        for change in self
            .members
            .update(polled.map(|members| members.into_iter().map(row).collect()))
        {
            self.note(now, format!("member {change}"));
        }
    }

    pub fn update_services(&mut self, now: Timestamp, polled: Result<Vec<PolledService>, String>) {
        let row = |service: PolledService| {
            let (severity, status) = match (service.checks_critical, service.checks_warning) {
                (0, 0) => (Severity::Ok, "passing"),
                (0, _) => (Severity::Warning, "warning"),
                _ => (Severity::Critical, "critical"),
            };
            let instances = service.instance_count;
            let details = match service.instances_passing {
                Some(passing) => format!("{passing} of {instances} passing"),
                None => format!("{instances} registered"),
            };
            (service.name, (severity, status, details))
        };
        for change in self
            .services
            .update(polled.map(|services| services.into_iter().map(row).collect()))
        {
            self.note(now, format!("service {change}"));
        }
    }

    pub fn frame(&self, now: Timestamp) -> TopFrame {
        let servers = self
            .diagnosis
            .as_ref()
            .map_or(&[][..], |diagnosis| &diagnosis.servers);
        let health = servers.iter().map(|server| match server.role.as_str() {
            "unreachable" => Severity::Critical,
            "leaderless" => Severity::Warning,
            _ if !server.reachable => Severity::Warning,
            _ => Severity::Ok,
        });
        let changes = self.changes.iter().rev().map(|(at, change)| {
            (
                Some(Severity::Ok),
                format!("{}  {}", clock(*at, now), visible(change)),
            )
        });
        let panels = [
            Panel {
                title: format!("{} at {} UTC", visible(&self.agent), clock(now, now)),
                lines: self.summary(now),
                more: 0,
            },
            Panel {
                title: "Servers".to_owned(),
                lines: coloured(&server_table(servers), health),
                more: 0,
            },
            self.members.panel("Members", "Address"),
            self.services.panel("Services", "Instances"),
            Panel {
                title: "Recent changes".to_owned(),
                lines: changes.collect(),
                more: 0,
            },
        ];
        TopFrame {
            panels,
            is_outdated: self.lost.is_some(),
        }
    }

    fn summary(&self, now: Timestamp) -> Vec<(Option<Severity>, String)> {
        let lines = match (&self.lost, &self.diagnosis) {
            (Some((since, why)), _) => vec![
                (
                    Severity::Critical,
                    format!(
                        "Lost the agent at {}; retrying. This is the last known state.",
                        clock(*since, now)
                    ),
                ),
                (Severity::Critical, why.clone()),
            ],
            (None, None) => vec![(Severity::Unknown, "Waiting for the agent.".to_owned())],
            (None, Some(diagnosis)) => {
                let [commits, reads, dns] = std::array::from_fn(|at| {
                    self.rates
                        .map_or("-".to_owned(), |rates| format!("{:.0}", rates[at]))
                });
                let blocking = loads(diagnosis)
                    .values()
                    .map(|load| load.blocking_queries)
                    .reduce(|sum, one| sum + one);
                let blocking = blocking.map_or("-".to_owned(), |count| count.to_string());
                let load = format!(
                    "commits/s {commits}   reads/s {reads}   DNS queries/s {dns}   blocking queries {blocking}"
                );
                let gap = diagnosis
                    .not_asked
                    .first()
                    .map(|source| (Severity::Unknown, format!("Not checked: {source}.")));
                [
                    (diagnosis.status, diagnosis.verdict.clone()),
                    (Severity::Ok, load),
                ]
                .into_iter()
                .chain(gap)
                .collect()
            }
        };
        lines
            .into_iter()
            .map(|(severity, line)| (Some(severity), visible(&line).into_owned()))
            .collect()
    }
}

fn coloured(table: &str, rows: impl Iterator<Item = Severity>) -> Vec<(Option<Severity>, String)> {
    [None]
        .into_iter()
        .chain(rows.map(Some))
        .zip(table.lines().map(str::to_owned))
        .collect()
}

impl StatusList {
    /// Returns what has changed.
    fn update(&mut self, polled: Result<StatusRows, String>) -> Vec<String> {
        self.error = polled.as_ref().err().cloned();
        let (Some(old), Some(new)) = (
            polled.ok().and_then(|new| self.rows.replace(new)),
            &self.rows,
        ) else {
            return Vec::new();
        };
        let changed = new
            .iter()
            .filter(|(name, row)| old.get(*name) != Some(row))
            .map(|(name, (_, status, details))| format!("{name}: {status} ({details})"));
        changed
            .chain(
                old.keys()
                    .filter(|name| !new.contains_key(*name))
                    .map(|name| format!("{name}: removed")),
            )
            .take(MAX_ROWS)
            .collect()
    }

    fn panel(&self, title: &str, details: &str) -> Panel {
        let mut rows: Vec<_> = self.rows.iter().flatten().collect();
        rows.sort_by_key(|(_, (severity, status, _))| (Reverse(*severity), *status));
        let counts: Vec<_> = rows
            .chunk_by(|one, other| one.1.1 == other.1.1)
            .map(|same| format!("{} {}", same.len(), same[0].1.1))
            .collect();
        let cells = rows
            .iter()
            .take(MAX_ROWS)
            .map(|(name, (_, status, details))| {
                [
                    (*status).to_owned(),
                    name.chars().take(MAX_NAME_CHARS).collect(),
                    details.clone(),
                ]
            });
        let text = table(
            &[header(["Status", "Name", details])]
                .into_iter()
                .chain(cells)
                .collect::<Vec<_>>(),
        );
        let error = self.error.iter().map(|error| {
            (
                Some(Severity::Critical),
                format!("Not updated: {}", visible(error)),
            )
        });
        let state = match &self.rows {
            None => "unknown".to_owned(),
            Some(_) if rows.is_empty() => "none that the token may read".to_owned(),
            Some(_) => counts.join(", "),
        };
        let lines = error
            .chain(coloured(&text, rows.iter().map(|(_, row)| row.0)))
            .collect();
        Panel {
            title: format!("{title}: {state}"),
            lines,
            more: rows.len().saturating_sub(MAX_ROWS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::explain::ServerSummary;

    fn sample(counters: [(u64, u64); 2]) -> Diagnosis {
        let server = |(id, (clock_millis, reads)): (usize, _)| ServerSummary {
            id: id.to_string(),
            load: Some(LoadCounters {
                clock_millis,
                reads,
                ..LoadCounters::default()
            }),
            ..ServerSummary::default()
        };
        Diagnosis {
            servers: counters.into_iter().enumerate().map(server).collect(),
            ..Diagnosis::default()
        }
    }

    #[test]
    fn rates_use_each_servers_clock_and_skip_one_that_has_restarted() {
        let before = sample([(1_000, 10), (9_000, 500)]);
        assert_eq!(
            rates(&before, &sample([(3_000, 30), (9_500, 550)])),
            Some([0.0, 110.0, 0.0])
        );
        assert_eq!(
            rates(&before, &sample([(3_000, 30), (9_500, 2)])),
            Some([0.0, 10.0, 0.0])
        );
    }
}
