//! The first violation of a run and the events before it, on one screen.

use crate::harness::Report;
use sim_plan::Plan;
use sim_plan::planted::Planted;
use sim_record::{PlanSyntax, Violation};
use sim_world::{JournalEntry, Topic};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// The longest explanation.
pub const MAX_LINES: usize = 20;
const WIDTH: usize = 116;
/// Lines of the violation's own sentence.
const SENTENCE_LINES: usize = 3;

/// Explains a run in at most [`MAX_LINES`] lines. It names requests only if the run kept them.
pub fn explain(report: &Report) -> Vec<String> {
    let plan = &report.plan;
    let mut lines = vec![format!(
        "Scenario {}, seed {}: {}.",
        plan.scenario,
        plan.seed,
        plan.size()
    )];
    if let Some(planted) = plan.planted.and_then(|name| Planted::find(name).ok()) {
        lines.extend(wrap(&format!("Planted: {}.", planted.about), 2));
    }
    if let Some(id) = plan
        .breaks
        .as_ref()
        .filter(|id| report.breaks(id).is_none())
    {
        lines.push(shorten(&format!(
            "The plan says that it breaks {id}, and it does not."
        )));
    }
    let Some(violation) = report.main_violation() else {
        lines.push("The run passes.".to_owned());
        return lines;
    };
    let sentence = violation.message.lines().next().unwrap_or_default();
    lines.extend(wrap(
        &format!(
            "Failed at {} s, by {}: {sentence}.",
            seconds(violation.at),
            violation.id
        ),
        SENTENCE_LINES,
    ));
    if let Some(first) = report
        .violations
        .first()
        .filter(|first| first.at < violation.at)
    {
        lines.extend(wrap(
            &format!(
                "Failed before that, at {} s, by {}: {}",
                seconds(first.at),
                first.id,
                first.message
            ),
            1,
        ));
    }
    let (chosen, all) = causes(report, violation, MAX_LINES - lines.len() - 1);
    match chosen.len() {
        0 => {}
        shown if shown < all => lines.push(format!(
            "What led to it, {shown} of {all} events (`replay` shows all):"
        )),
        _ => lines.push("What led to it:".to_owned()),
    }
    lines.extend(
        chosen
            .iter()
            .map(|(at, text)| shorten(&format!("{:>8} s  {text}", seconds(*at)))),
    );
    lines
}

/// At most `room` events before the violation, in the order of time, and how many there were.
///
/// Faults, events of the cluster and requests alternate. Of each, it prefers the latest that share a client, a node, a
/// key or a value with the violation or are still active. Elections come before other events of the cluster.
fn causes(report: &Report, violation: &Violation, room: usize) -> (Vec<(u64, String)>, usize) {
    let sentence = violation.message.lines().next().unwrap_or_default();
    // The checker's sentence may name only the key, and its counterexample the clients and values.
    let named: BTreeSet<String> = names(if violation.id == "K1-linearizable" {
        &violation.message
    } else {
        sentence
    });
    let shares = |text: &str| {
        names(text)
            .iter()
            .filter(|name| {
                named
                    .iter()
                    .any(|it| *name == it || name.ends_with(&format!("/{it}")))
            })
            .count()
    };
    // A wrong response may be caused at any time while its request is in flight.
    let request = report
        .footprint
        .journal
        .iter()
        .find(|entry| is_request(entry) && entry.at == violation.at);
    let end = request.map_or(violation.at, |request| request.until);
    let mut faults = Vec::new();
    for injected in report
        .footprint
        .injected
        .iter()
        .filter(|injected| injected.from <= end)
    {
        let lasted = injected
            .to
            .filter(|to| *to <= end)
            .map(|to| Duration::from_millis((to - injected.from + 500_000) / 1_000_000));
        let state = lasted.map_or_else(
            || "still active".to_owned(),
            |lasted| format!("for {}", lasted.words()),
        );
        let text = format!("fault: {}, {state}", injected.fault.words());
        faults.push((
            usize::from(lasted.is_none()) + shares(&text).min(1),
            injected.from,
            text,
        ));
    }
    let weight = |entry: &JournalEntry| match entry.topic {
        // A violation has the time of the request that shows it, or of the response.
        Topic::Request | Topic::Probe => {
            shares(&entry.text)
                + usize::from([entry.at, entry.until].contains(&violation.at)) * (named.len() + 1)
        }
        Topic::Cluster => usize::from(entry.text.contains(" leads term ")),
        Topic::Fault | Topic::Script | Topic::Vote | Topic::Log => 0,
    };
    let of = |topic: Topic| {
        let end = if matches!(topic, Topic::Request | Topic::Probe) {
            violation.at
        } else {
            end
        };
        let before = report
            .footprint
            .journal
            .iter()
            .filter(move |entry| entry.topic == topic && entry.at <= end);
        before.map(|entry| (weight(entry), entry.at, entry.text.clone()))
    };
    faults.extend(of(Topic::Script));
    // Client requests cannot cause a wrong vote.
    let details = if violation.id.contains("vote") || violation.id.contains("election") {
        Topic::Vote
    } else {
        Topic::Request
    };
    // A probe matters only if the violation is about it, or about its key.
    let shows_it = |(_, at, text): &(usize, u64, String)| {
        let is_named_key = |name: &String| name.contains('/') && text.contains(&format!("/{name}"));
        *at == violation.at || named.iter().any(is_named_key)
    };
    let details = of(details).chain(of(Topic::Probe).filter(shows_it));

    let mut groups = [faults, of(Topic::Cluster).collect(), details.collect()];
    groups
        .iter_mut()
        .for_each(|group| group.sort_by_key(|(weight, at, _)| (*weight, *at)));
    let all = groups.iter().map(Vec::len).sum::<usize>();
    let turns = [0, 2, 1, 0, 2]
        .into_iter()
        .cycle()
        .filter_map(|group| groups[group].pop());
    let mut chosen: Vec<(u64, String)> = turns
        .take(room.min(all))
        .map(|(_, at, text)| (at, text))
        .collect();
    // Events with the same time were picked in reverse order.
    chosen.reverse();
    chosen.sort_by_key(|(at, _)| *at);
    (chosen, all)
}

fn is_request(entry: &JournalEntry) -> bool {
    matches!(entry.topic, Topic::Request | Topic::Probe)
}

/// What may be nodes, keys, values, IDs, indexes or clients: `n3`, `w/1`, `4-17`, `index 7`, `client 2`.
fn names(text: &str) -> BTreeSet<String> {
    let text = text.replace('@', "index ").replace("cas=", "index ");
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/-".contains(c));
    let name = |(before, word): (&str, &str)| match word.parse::<u64>() {
        Ok(_) => matches!(before, "index" | "client").then(|| format!("{before} {word}")),
        Err(_) => word
            .contains(|c: char| c.is_ascii_digit())
            .then(|| word.to_owned()),
    };
    [""].into_iter()
        .chain(words.clone())
        .zip(words)
        .filter_map(name)
        .collect()
}

fn seconds(nanos: u64) -> String {
    format!("{}.{:03}", nanos / 1_000_000_000, nanos / 1_000_000 % 1_000)
}

fn shorten(line: &str) -> String {
    let mut line = line.replace(char::is_control, " ");
    // The first eight digits of an ID tell it from the others.
    let is_id = |bytes: &[u8]| {
        bytes.iter().enumerate().all(|(at, b)| {
            if matches!(at, 8 | 13 | 18 | 23) {
                *b == b'-'
            } else {
                b.is_ascii_hexdigit()
            }
        })
    };
    while let Some(at) = line.as_bytes().windows(36).position(is_id) {
        line.replace_range(at + 8..at + 36, "");
    }
    if line.chars().count() <= WIDTH {
        line
    } else {
        line.chars().take(WIDTH - 3).chain("...".chars()).collect()
    }
}

fn wrap(text: &str, max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let is_last = lines.len() == max;
        match lines.last_mut() {
            Some(line) if is_last || line.len() + word.len() < WIDTH => {
                *line += &format!(" {word}")
            }
            Some(_) => lines.push(format!("  {word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.iter().map(|line| shorten(line)).collect()
}

impl Report {
    /// Writes the plan to `path`, with an explanation at its top.
    pub fn keep(&mut self, path: &Path) -> Result<(), String> {
        let breaks = self
            .main_violation()
            .map(|violation| violation.id.to_owned());
        Plan {
            notes: explain(self),
            breaks,
            ..self.plan.clone()
        }
        .save(path)?;
        self.file = Some(path.to_owned());
        Ok(())
    }
}
