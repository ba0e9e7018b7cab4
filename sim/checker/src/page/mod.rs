//! A run as a self-contained HTML page: a time axis, lanes, faults as bands, and the violation.

#[cfg(test)]
mod tests;

use crate::formats::{FaultSpan, Recording};
use crate::history::{Clock, History, Nanos, Outcome};
use crate::lanes::{label, printable};
use crate::report::{Report, Verdict};
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Size limit of a page.
pub const MAX_PAGE_BYTES: usize = 2_000_000;
/// Renamed to [`MAX_PAGE_BYTES`].
#[deprecated(since = "0.3.0", note = "renamed to `MAX_PAGE_BYTES`")]
pub const LARGEST_PAGE: usize = MAX_PAGE_BYTES;
const TEMPLATE: &str = include_str!("page.html");
const SCRIPT: &str = include_str!("page.js");
/// Further lanes share the last one.
const MAX_LANES: usize = 300;
/// The longest text under the title, in characters.
const MAX_TEXT_LEN: usize = 20_000;

/// The colour of a bar. Where bars are merged, the later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Shade {
    /// A stale read, or another request that the checker skips.
    Unjudged,
    /// A completed request that is consistent with the history.
    Answered,
    /// A request that certainly had no effect.
    Failed,
    /// A request with an unknown outcome.
    Unknown,
    /// A request on a key that the search left undecided.
    Undecided,
    /// A server in the follower role.
    Follower,
    /// A server in the candidate role.
    Candidate,
    /// A server in the leader role.
    Leader,
    /// An operation of the counterexample.
    Involved,
    /// The operation that cannot be linearized.
    Violation,
}

/// A row of the picture. Nodes come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// An agent or host.
    Node(String),
    /// A client, by its number.
    Client(u32),
}

/// An interval on a lane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bar {
    /// The row that the bar is drawn in.
    pub lane: Lane,
    /// The node that received the request, on whose lane it appears as a thin line.
    pub asked: Option<Lane>,
    /// The start of the interval.
    pub from: Nanos,
    /// The end of the interval; `None` if it never ended.
    pub to: Option<Nanos>,
    /// The colour, which encodes the outcome or Raft role.
    pub shade: Shade,
    /// A description of the operation or role.
    pub text: String,
}

/// A message between two nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Sender and time of sending.
    pub from: (Lane, Nanos),
    /// Receiver and time of arrival; `None` if it was lost.
    pub to: (Lane, Option<Nanos>),
    /// A description of the message.
    pub text: String,
}

/// The contents of a page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The heading of the page.
    pub title: String,
    /// The verdict and its reasons.
    pub text: String,
    /// The unit of the times.
    pub clock: Clock,
    /// Operations and roles.
    pub bars: Vec<Bar>,
    /// Messages between nodes.
    pub messages: Vec<Message>,
    /// Faults, drawn as bands.
    pub faults: Vec<FaultSpan>,
    /// The time span of the violation.
    pub violation: Option<(Nanos, Nanos)>,
}

impl Page {
    /// The page of a checked recording.
    pub fn of(name: &str, recording: &Recording, report: &Report) -> Page {
        let verdict = match report.verdict() {
            Verdict::Linearizable => "right",
            Verdict::Illegal => "WRONG",
            Verdict::Unknown => "undecided",
        };
        let (title, faults) = (format!("{name}: {verdict}"), recording.faults.clone());
        let mut page = Page { title, text: report.to_string(), clock: recording.clock, faults, ..Page::default() };
        page.add_history(&recording.history, report);
        page
    }

    /// Adds the operations of a history in the colours of its report.
    pub fn add_history(&mut self, history: &History, report: &Report) {
        let involved: BTreeSet<usize> = report.counterexample.iter().flat_map(|it| &it.parts).map(|part| part.at).collect();
        for (at, operation) in history.operations.iter().enumerate() {
            let shade = match operation.outcome {
                _ if report.culprit() == Some(at) => Shade::Violation,
                _ if involved.contains(&at) => Shade::Involved,
                Outcome::Failed => Shade::Failed,
                Outcome::Unknown => Shade::Unknown,
                _ if !operation.is_linearizable() => Shade::Unjudged,
                _ if report.undecided.contains(&operation.key) => Shade::Undecided,
                Outcome::Wrote { .. } | Outcome::Read { .. } => Shade::Answered,
            };
            let (from, to) = (operation.invoked, operation.returned());
            if shade >= Shade::Involved {
                let (first, last) = self.violation.unwrap_or((from, from));
                self.violation = Some((first.min(from), last.max(to.unwrap_or(from))));
            }
            let asked = (!operation.asked.is_empty()).then(|| Lane::Node(operation.asked.to_string()));
            let text = format!("{} [{}]", label(operation), operation.key);
            self.bars.push(Bar { lane: Lane::Client(operation.client), asked, from, to, shade, text });
        }
    }

    /// The HTML. Detail beyond [`MAX_PAGE_BYTES`] is aggregated, starting furthest from the violation.
    pub fn html(&self) -> String {
        let lanes = self.lanes();
        let focus = self.violation.map(|(_, last)| last).or(self.faults.first().map(|fault| fault.from)).unwrap_or(0);
        let mut bars: Vec<&Bar> = self.bars.iter().collect();
        bars.sort_by_cached_key(|bar| (bar.shade < Shade::Involved, bar.shade < Shade::Follower, bar.from.abs_diff(focus)));
        let mut messages: Vec<&Message> = self.messages.iter().collect();
        messages.sort_by_cached_key(|message| message.from.1.abs_diff(focus));
        let mut detail = 24_000;
        loop {
            // Escaped, so that no text of a history can close the script element.
            let content = self.content(&lanes, &bars, &messages, detail).to_string().replace('<', "\\u003c");
            let html = TEMPLATE.replace("/*SCRIPT*/", SCRIPT).replace("/*RUN*/", &content);
            if html.len() <= MAX_PAGE_BYTES || detail == 0 {
                return html;
            }
            detail = detail * 2 / 3;
        }
    }

    fn lanes(&self) -> BTreeMap<&Lane, usize> {
        let of_bars = self.bars.iter().flat_map(|bar| [Some(&bar.lane), bar.asked.as_ref()]).flatten();
        let all: BTreeSet<&Lane> = of_bars.chain(self.messages.iter().flat_map(|it| [&it.from.0, &it.to.0])).collect();
        let mut all: Vec<&Lane> = all.into_iter().collect();
        // So that n9 comes before n10.
        all.sort_by_key(|lane| if let Lane::Node(name) = lane { name.len() } else { usize::MAX });
        all.into_iter().zip((0..).map(|n: usize| n.min(MAX_LANES))).collect()
    }

    /// The script's input, with the first `detail` bars and messages unaggregated.
    fn content(&self, lanes: &BTreeMap<&Lane, usize>, bars: &[&Bar], messages: &[&Message], detail: usize) -> serde_json::Value {
        let times = || {
            let of_bars = bars.iter().flat_map(|bar| [Some(bar.from), bar.to]);
            of_bars.chain(messages.iter().map(|it| Some(it.from.1))).chain(self.faults.iter().map(|it| Some(it.from))).flatten()
        };
        // JavaScript's numbers are exact only to 53 bits, so times are relative to the first.
        let (first, last) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
        let since = |at: Nanos| at.saturating_sub(first);
        let mut names = vec![String::new(); lanes.len().min(MAX_LANES + 1)];
        for (lane, number) in lanes {
            names[*number] = match lane {
                _ if *number == MAX_LANES => "all others".to_owned(),
                Lane::Node(name) => printable(name),
                Lane::Client(client) => format!("client {client}"),
            };
        }
        let (single, summed) = bars.split_at(detail.min(bars.len()));
        let bar = |it: &&Bar| {
            json!([lanes[&it.lane], since(it.from), it.to.map(since), it.shade, printable(&it.text), it.asked.as_ref().map(|at| lanes[at])])
        };
        let slice = (last - first) / (detail / 4 / names.len().max(1)).clamp(1, 400) as u64 + 1;
        let sums = sums(summed, lanes, |at| since(at) / slice).into_values().map(|(lane, from, to, shade, count)| {
            json!([lane, since(from), since(to), shade, format!("{count} operations, drawn as one"), null])
        });
        let message = |it: &&Message| json!([lanes[&it.from.0], since(it.from.1), lanes[&it.to.0], it.to.1.map(since), it.text]);
        let fault = |it: &FaultSpan| json!([since(it.from), it.to.map(since), printable(&it.fault)]);
        json!({
            "title": printable(&self.title),
            "text": self.text.chars().take(MAX_TEXT_LEN).collect::<String>(),
            "unit": match self.clock { Clock::Time => "ns", Clock::Lines => "line", Clock::Entries => "entry" },
            "first": first,
            "end": since(last),
            "lanes": names,
            "bars": sums.chain(single.iter().rev().map(bar)).collect::<Vec<_>>(),
            "messages": messages.iter().take(detail).map(message).collect::<Vec<_>>(),
            "faults": self.faults.iter().take(detail / 8).map(fault).collect::<Vec<_>>(),
            "violation": self.violation.map(|(from, to)| [since(from), since(to)]),
            "summed": summed.len(),
            "leftOut": messages.len().saturating_sub(detail) + self.faults.len().saturating_sub(detail / 8),
        })
    }
}

/// Lane, begin, end, colour and number of the bars in one slice of time.
type Sum = (usize, Nanos, Nanos, Shade, usize);

fn sums(bars: &[&Bar], lanes: &BTreeMap<&Lane, usize>, slice_of: impl Fn(Nanos) -> u64) -> BTreeMap<(usize, u64), Sum> {
    let mut sums = BTreeMap::new();
    for bar in bars {
        let (lane, to) = (lanes[&bar.lane], bar.to.unwrap_or(bar.from));
        let sum = sums.entry((lane, slice_of(bar.from))).or_insert((lane, bar.from, to, bar.shade, 0));
        *sum = (lane, sum.1.min(bar.from), sum.2.max(to), sum.3.max(bar.shade), sum.4 + 1);
    }
    sums
}
