//! Aggregates the runs of a story into distributions, and checks the expectations.

use super::file::{InWords, WhatIf};
use super::measure::{Measured, ServiceStats};
use super::probes::{Request, clients};
use muster_checker::counted;
use muster_checker::page::{Lane, Page, Shade};
use serde_json::{Value, json};
use sim_record::PlanSyntax;
use std::fmt::Write;
use std::time::Duration;

/// The runs so far.
pub struct WhatIfStats<'a> {
    story: &'a WhatIf,
    runs: Vec<(u64, Measured)>,
    /// Runs that violated an invariant or could not be measured, as text.
    problems: Vec<String>,
}

/// One statistic of every run, ascending, each with its seed.
struct Distribution(Vec<(u64, u64)>);

impl Distribution {
    fn percentile(&self, percent: usize) -> u64 {
        self.0
            .get((self.0.len() * percent).div_ceil(100).saturating_sub(1))
            .map_or(0, |(value, _)| *value)
    }

    fn cells(&self, show: fn(u64) -> String) -> String {
        [50, 90, 100]
            .map(|percent| format!("{:>9}", show(self.percentile(percent))))
            .concat()
    }

    /// In units of `unit`.
    fn json(&self, unit: f64) -> Value {
        let [min, median, p90, p99, max] =
            [0, 50, 90, 99, 100].map(|percent| self.percentile(percent) as f64 / unit);
        let all: Vec<Value> = self
            .0
            .iter()
            .map(|(value, seed)| json!({"seed": seed, "value": *value as f64 / unit}))
            .collect();
        json!({"min": min, "median": median, "p90": p90, "p99": p99, "max": max, "runs": all})
    }
}

fn seconds(nanos: u64) -> String {
    if nanos == 0 {
        "-".to_owned()
    } else {
        format!("{:.2} s", nanos as f64 / 1e9)
    }
}

fn number(count: u64) -> String {
    count.to_string()
}

fn client_name(story: &WhatIf, (zone, request): (usize, Request)) -> String {
    format!("zone {}, {}", story.zones[zone], request.name())
}

/// A text of the checker with each `client 3` named as in the table.
pub fn with_client_names(story: &WhatIf, text: &str) -> String {
    let rename = |text: String, (client, row): (u32, (usize, Request))| {
        text.replace(&format!("client {client}"), &client_name(story, row))
    };
    // From the last, since `client 1` is a prefix of `client 12`.
    clients(story)
        .collect::<Vec<_>>()
        .into_iter()
        .rev()
        .fold(text.to_owned(), rename)
}

/// Names the lanes of a seed's page as the table does, and adds the seed's own figures.
pub fn annotate(page: &mut Page, story: &WhatIf, seed: u64, run: &Result<Measured, String>) {
    // The hosts of the clients have nothing of their own to show but the setup.
    page.bars.retain(|bar| !matches!(&bar.lane, Lane::Node(name) if story.agents.iter().all(|agent| agent.name != *name)));
    for (client, row) in clients(story) {
        page.names
            .insert(Lane::Client(client), client_name(story, row));
        let Some(service) = run.as_ref().ok().and_then(|run| run.services.get(&row)) else {
            continue;
        };
        for bar in page.bars.iter_mut().filter(|bar| {
            bar.lane == Lane::Client(client)
                && service.stale_answers.binary_search(&bar.from).is_ok()
        }) {
            bar.shade = bar.shade.max(Shade::Outdated);
        }
        let stale = if service.stale == 0 {
            String::new()
        } else {
            format!(", out of date by {}", seconds(service.stale))
        };
        page.captions.insert(
            Lane::Client(client),
            format!(
                "unavailable for {:.2} s{stale}",
                service.unavailable as f64 / 1e9
            ),
        );
    }
    let figures = run.as_ref().map_or_else(String::clone, |run| {
        let leader = if run.new_leader == 0 {
            "always a leader".to_owned()
        } else {
            format!("a new leader after {}", seconds(run.new_leader))
        };
        let (elections, alarms) = (
            counted(run.elections as usize, "election"),
            counted(run.false_alarms as usize, "false alarm"),
        );
        format!(
            "{leader}, {elections}, {alarms}.{}",
            run.violations
                .first()
                .map(|it| format!("\nFAILED by {it}"))
                .unwrap_or_default()
        )
    });
    page.text = format!("Seed {seed} is drawn below: {figures}");
}

struct Finding {
    is_met: bool,
    text: String,
}

impl<'a> WhatIfStats<'a> {
    /// Starts without any run.
    pub fn new(story: &'a WhatIf) -> WhatIfStats<'a> {
        WhatIfStats {
            story,
            runs: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Adds the run of a seed.
    pub fn add(&mut self, seed: u64, run: Result<Measured, String>) {
        let problem = run.as_ref().map_or_else(
            |why| Some(why.clone()),
            |run| run.violations.first().map(|it| format!("FAILED by {it}")),
        );
        self.problems
            .extend(problem.map(|problem| format!("seed {seed}: {problem}")));
        self.runs.extend(run.map(|run| (seed, run)));
    }

    /// Whether every run passed, and every expectation is met.
    pub fn is_as_expected(&self) -> bool {
        self.problems.is_empty() && self.findings().iter().all(|finding| finding.is_met)
    }

    fn spread(&self, figure: impl Fn(&Measured) -> u64) -> Distribution {
        let mut values: Vec<(u64, u64)> = self
            .runs
            .iter()
            .map(|(seed, run)| (figure(run), *seed))
            .collect();
        values.sort_unstable();
        Distribution(values)
    }

    /// The worst value among these zones in each run.
    fn of_service(
        &self,
        zones: &[usize],
        request: Request,
        figure: fn(&ServiceStats) -> u64,
    ) -> Distribution {
        self.spread(|run| {
            zones
                .iter()
                .filter_map(|zone| run.services.get(&(*zone, request)))
                .map(figure)
                .max()
                .unwrap_or(0)
        })
    }

    fn rows(&self) -> impl Iterator<Item = (usize, Request)> {
        clients(self.story).map(|(_, row)| row)
    }

    fn findings(&self) -> Vec<Finding> {
        let expected = &self.story.expected;
        let percent = expected.percent_of_seeds.unwrap_or(100).into();
        let check = |what: String, spread: Distribution, most: u64, show: fn(u64) -> String| {
            let (held, (worst, seed)) = (
                spread.0.iter().filter(|(value, _)| *value <= most).count(),
                spread.0.last().copied().unwrap_or_default(),
            );
            let worst = if worst == 0 {
                String::new()
            } else {
                format!("; the worst is {}, with seed {seed}", show(worst))
            };
            Finding {
                is_met: held > 0 && spread.percentile(percent) <= most,
                text: format!(
                    "{what}: in {held} of {}{worst}",
                    counted(spread.0.len(), "seed")
                ),
            }
        };
        let time = |what: String, spread, most: &InWords<Duration>| {
            check(
                format!("{what} at most {}", most.0.words()),
                spread,
                most.0.as_nanos() as u64,
                seconds,
            )
        };
        let count = |what: &str, figure: fn(&Measured) -> u64, most| {
            check(
                format!("{what} at most {most}"),
                self.spread(figure),
                most,
                number,
            )
        };
        let is_meant = |zone: &usize| {
            expected.zones.is_empty() || expected.zones.contains(&self.story.zones[*zone])
        };
        let zones: Vec<usize> = (0..self.story.zones.len()).filter(is_meant).collect();
        let place = if expected.zones.is_empty() {
            String::new()
        } else {
            format!(" in {}", expected.zones.join(", "))
        };
        let mut all = Vec::from_iter(expected.new_leader.iter().map(|most| {
            time(
                "time to a new leader".to_owned(),
                self.spread(|run| run.new_leader),
                most,
            )
        }));
        all.extend(
            expected
                .elections
                .map(|most| count("elections", |run| run.elections, most)),
        );
        all.extend(
            expected
                .false_alarms
                .map(|most| count("false alarms", |run| run.false_alarms, most)),
        );
        for (request, most) in &expected.unavailable {
            all.push(time(
                format!("{}{place} unavailable for", request.name()),
                self.of_service(&zones, *request, |it| it.unavailable),
                most,
            ));
        }
        for (request, most) in &expected.stale {
            all.push(time(
                format!("{}{place} out of date by", request.name()),
                self.of_service(&zones, *request, |it| it.stale),
                most,
            ));
        }
        all
    }

    /// The verdict in a sentence.
    pub fn verdict(&self) -> String {
        let seeds = counted(self.runs.len(), "seed");
        if self.is_as_expected() {
            let expectations = counted(self.findings().len(), "expectation");
            format!(
                "Passed: {seeds} met {expectations} and Muster's invariants, under the scenario's faults."
            )
        } else {
            "Failed: an expectation is not met, or a run went wrong.".to_owned()
        }
    }

    /// The results as a table.
    pub fn table(&self) -> String {
        let (seeds, each) = (
            counted(self.runs.len(), "seed"),
            if self.runs.len() == 1 { "" } else { " each" },
        );
        let mut out = format!(
            "{}\n{seeds} of {}{each}\n\n",
            self.story.about,
            self.story.duration.words()
        );
        let width = self
            .story
            .zones
            .iter()
            .map(String::len)
            .max()
            .unwrap_or(0)
            .max(4)
            + 2;
        let (label, heading) = (
            width + 17,
            format!("{:>9}{:>9}{:>9}", "median", "90 %", "worst"),
        );
        let _ = writeln!(out, "{:label$}{heading}", "");
        let _ = writeln!(
            out,
            "{:label$}{}",
            "time to a new leader",
            self.spread(|run| run.new_leader).cells(seconds)
        );
        let _ = writeln!(
            out,
            "{:label$}{}",
            "elections",
            self.spread(|run| run.elections).cells(number)
        );
        let _ = writeln!(
            out,
            "{:label$}{}",
            "false alarms",
            self.spread(|run| run.false_alarms).cells(number)
        );
        let _ = writeln!(
            out,
            "\n{:label$}{:>27}{:18}{:>27}",
            "", "unavailable for", "", "out of date by"
        );
        let _ = writeln!(
            out,
            "{:width$}{:17}{heading}{:>9}{:>9}{heading}",
            "zone", "request", "failed", "stale"
        );
        for (zone, request) in self.rows() {
            let spread = |figure| self.of_service(&[zone], request, figure);
            let sum = |figure| spread(figure).0.iter().map(|(value, _)| value).sum::<u64>() as f64;
            let share = |figure| {
                format!(
                    "{:.1} %",
                    100.0 * sum(figure) / sum(|it| it.requests).max(1.0)
                )
            };
            let (unavailable, stale) = (
                spread(|it| it.unavailable).cells(seconds),
                spread(|it| it.stale).cells(seconds),
            );
            let (failed, stale_answers) = (
                share(|it| it.failed),
                share(|it| it.stale_answers.len() as u64),
            );
            let _ = writeln!(
                out,
                "{:width$}{:17}{unavailable}{failed:>9}{stale_answers:>9}{stale}",
                self.story.zones[zone],
                request.name()
            );
        }
        if self.runs.is_empty() {
            out.clear();
        }
        let findings = self
            .findings()
            .into_iter()
            .filter(|_| !self.runs.is_empty());
        let findings = findings
            .map(|it| format!("{:8}{}", if it.is_met { "met" } else { "NOT MET" }, it.text));
        let lines: Vec<String> = findings
            .chain(self.problems.iter().take(10).cloned())
            .collect();
        format!("{out}\n{}", lines.join("\n")).trim().to_owned()
    }

    /// The results as JSON. Times are in seconds.
    pub fn json(&self) -> Value {
        let row = |(zone, request): (usize, Request)| {
            let spread = |figure, unit| self.of_service(&[zone], request, figure).json(unit);
            json!({
                "zone": self.story.zones[zone], "request": request, "requests": spread(|it| it.requests, 1.0),
                "failed": spread(|it| it.failed, 1.0), "unavailable": spread(|it| it.unavailable, 1e9),
                "stale_answers": spread(|it| it.stale_answers.len() as u64, 1.0), "stale": spread(|it| it.stale, 1e9),
            })
        };
        json!({
            "about": self.story.about,
            "seeds": self.runs.len(),
            "new_leader": self.spread(|run| run.new_leader).json(1e9),
            "elections": self.spread(|run| run.elections).json(1.0),
            "false_alarms": self.spread(|run| run.false_alarms).json(1.0),
            "requests": self.rows().map(row).collect::<Vec<_>>(),
            "expectations": self.findings().iter().map(|it| json!({"met": it.is_met, "text": it.text})).collect::<Vec<_>>(),
            "problems": self.problems,
        })
    }
}
