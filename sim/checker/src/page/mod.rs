//! A run as a self-contained HTML page: a time axis, lanes, faults in the lanes that they strike, and the violation.

#[cfg(test)]
mod tests;

use crate::formats::{FaultSpan, Recording};
use crate::history::{Clock, History, Nanos, Outcome};
use crate::initial::INITIAL_CLIENT;
use crate::lanes::{counted, label, printable};
use crate::report::Report;
use crate::stale::Staleness;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Size limit of a page.
pub const MAX_PAGE_BYTES: usize = 2_000_000;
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
    /// A stale read that was out of date.
    Outdated,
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
    /// A session that is alive.
    Session,
    /// A lock that is held.
    Held,
    /// An instance without a critical check.
    Healthy,
    /// An instance with a critical check.
    Critical,
    /// A process that is paused.
    Paused,
    /// A process that is not running.
    Down,
    /// A fault that strikes this lane. It is drawn below the lane's other bars.
    Fault,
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

/// A line of the log below the lanes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// When it was written.
    pub at: Nanos,
    /// The line, with the name of its writer.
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
    /// Operations, roles, and the faults of single lanes.
    pub bars: Vec<Bar>,
    /// Messages between nodes.
    pub messages: Vec<Message>,
    /// Faults that strike no lane in particular. They have a lane of their own.
    pub faults: Vec<FaultSpan>,
    /// The time span of the violation.
    pub violation: Option<(Nanos, Nanos)>,
    /// Names for lanes, instead of those such as `client 3`.
    pub names: BTreeMap<Lane, String>,
    /// A few words under a lane's name.
    pub captions: BTreeMap<Lane, String>,
    /// What colours mean, where that differs from the page of a history.
    pub legend: BTreeMap<Shade, String>,
    /// The log, in order of time.
    pub log: Vec<LogLine>,
}

impl Page {
    /// The page of a checked recording.
    pub fn of(name: &str, recording: &Recording, report: &Report) -> Page {
        let mut page = Page {
            title: format!("{name}: {}", report.verdict().word()),
            text: report.to_string(),
            clock: recording.clock,
            ..Page::default()
        };
        page.add_history(&recording.history, report);

        // The bars get the words and the times of the file, and the violation moves with them.
        page.violation = None;
        for (at, bar) in page.bars.iter_mut().enumerate() {
            bar.text = format!(
                "{} [{}]",
                recording.words_of(at),
                recording.history.operations[at].key
            );
            let (invoked, returned) = recording.file_times(at);
            let ended = returned.or(recording.abandoned.get(&at).copied());
            bar.from = invoked;
            bar.to = ended.map(|time| time.max(invoked));
            if bar.shade >= Shade::Involved && bar.lane != Lane::Client(INITIAL_CLIENT) {
                let (first, last) = page.violation.unwrap_or((invoked, invoked));
                let end = returned.unwrap_or(0).max(invoked);
                page.violation = Some((first.min(invoked), last.max(end)));
            }

            bar.shade = if recording.has_strict_stale_reads && bar.shade == Shade::Unjudged {
                Shade::Answered
            } else {
                bar.shade
            };
        }
        page.bars
            .retain(|bar| bar.lane != Lane::Client(INITIAL_CLIENT));
        let pairs: BTreeSet<(u32, &str)> = recording
            .history
            .operations
            .iter()
            .map(|it| (it.client, &*it.asked))
            .collect();
        for of_client in Vec::from_iter(pairs).chunk_by(|one, other| one.0 == other.0) {
            if let [(client, node)] = of_client {
                page.captions.extend(
                    (!node.is_empty()).then(|| (Lane::Client(*client), format!("asks {node}"))),
                );
            }
        }
        let nodes: BTreeSet<Lane> = page
            .bars
            .iter()
            .filter_map(|bar| bar.asked.clone())
            .collect();
        recording
            .faults
            .iter()
            .for_each(|fault| page.add_fault(fault, &nodes));
        page
    }

    /// Draws a fault in the lanes of the `nodes` that its text names. A kill or a pause also shows in their state.
    fn add_fault(&mut self, FaultSpan { fault, from, to }: &FaultSpan, nodes: &BTreeSet<Lane>) {
        let words = fault.split(|c: char| c.is_whitespace() || ",\"#(){}".contains(c));
        let spellings = words.flat_map(|word| {
            [
                word,
                word.trim_matches([':', '[', ']']),
                word.trim_matches(['[', ']']),
            ]
        });
        let struck: BTreeSet<Lane> = spellings
            .map(|word| Lane::Node(word.to_owned()))
            .filter(|lane| nodes.contains(lane))
            .collect();
        let state = match fault.split(' ').next() {
            Some("kill") => Some((Shade::Down, "down")),
            Some("pause") => Some((Shade::Paused, "paused")),
            _ => None,
        };
        for (lane, (shade, text)) in struck.iter().flat_map(|lane| {
            state
                .into_iter()
                .chain([(Shade::Fault, &**fault)])
                .map(move |it| (lane, it))
        }) {
            self.bars.push(Bar {
                lane: lane.clone(),
                asked: None,
                from: *from,
                to: *to,
                shade,
                text: text.to_owned(),
            });
        }
        self.faults.extend(struck.is_empty().then(|| FaultSpan {
            fault: fault.clone(),
            from: *from,
            to: *to,
        }));
    }

    /// Adds a bar for each operation of a history, in its order and in the colours of its report.
    pub fn add_history(&mut self, history: &History, report: &Report) {
        // The two checks may fail far apart, and the page zooms in on one place.
        let parts = report
            .counterexample
            .as_ref()
            .map(|it| &it.parts)
            .or(report.broken.as_ref().map(|it| &it.parts));
        let involved: BTreeSet<usize> = parts.into_iter().flatten().map(|part| part.at).collect();
        let outdated: BTreeSet<usize> = Staleness::of(history)
            .outdated
            .into_iter()
            .map(|(_, at)| at)
            .collect();
        for (at, operation) in history.operations.iter().enumerate() {
            let shade = match operation.outcome {
                _ if report.culprit() == Some(at) => Shade::Violation,
                _ if involved.contains(&at) => Shade::Involved,
                Outcome::Failed => Shade::Failed,
                Outcome::Unknown => Shade::Unknown,
                _ if outdated.contains(&at) => Shade::Outdated,
                _ if !operation.is_linearizable() => Shade::Unjudged,
                _ if report.undecided.contains(&operation.key) => Shade::Undecided,
                Outcome::Wrote { .. } | Outcome::Read { .. } => Shade::Answered,
            };
            let (from, to) = (operation.invoked, operation.returned());
            if shade >= Shade::Involved && operation.client != INITIAL_CLIENT {
                let (first, last) = self.violation.unwrap_or((from, from));
                self.violation = Some((first.min(from), last.max(to.unwrap_or(from))));
            }
            let asked =
                (!operation.asked.is_empty()).then(|| Lane::Node(operation.asked.to_string()));
            let text = format!("{} [{}]", label(operation), operation.key);
            self.bars.push(Bar {
                lane: Lane::Client(operation.client),
                asked,
                from,
                to,
                shade,
                text,
            });
        }
    }

    /// The HTML. Detail beyond [`MAX_PAGE_BYTES`] is aggregated, starting furthest from the violation.
    pub fn html(&self) -> String {
        let lanes = self.lanes();
        let faults = self
            .bars
            .iter()
            .filter(|bar| bar.shade == Shade::Fault)
            .map(|bar| bar.from);
        let first_fault = faults
            .chain(self.faults.iter().map(|fault| fault.from))
            .min();
        let focus = self
            .violation
            .map(|(_, last)| last)
            .or(first_fault)
            .unwrap_or(0);
        let mut bars: Vec<&Bar> = self.bars.iter().collect();
        bars.sort_by_cached_key(|bar| {
            (
                bar.shade < Shade::Involved,
                bar.shade < Shade::Follower,
                bar.from.abs_diff(focus),
            )
        });
        let mut messages: Vec<&Message> = self.messages.iter().collect();
        messages.sort_by_cached_key(|message| message.from.1.abs_diff(focus));
        let mut detail = 24_000;
        loop {
            // Escaped, so that no text of a history can close the script element.
            let content = self
                .content(
                    &lanes,
                    &bars,
                    &messages,
                    self.log_around(focus, detail / 3),
                    detail,
                )
                .to_string()
                .replace('<', "\\u003c");
            let html = TEMPLATE
                .replace("/*SCRIPT*/", SCRIPT)
                .replace("/*RUN*/", &content);
            if html.len() <= MAX_PAGE_BYTES || detail == 0 {
                return html;
            }
            detail = detail * 2 / 3;
        }
    }

    /// At most `length` consecutive lines of the log, around the time `focus`.
    fn log_around(&self, focus: Nanos, length: usize) -> &[LogLine] {
        let middle = self.log.partition_point(|line| line.at < focus);
        let end = (middle.saturating_sub(length / 2) + length).min(self.log.len());
        &self.log[end.saturating_sub(length)..end]
    }

    fn lanes(&self) -> BTreeMap<&Lane, usize> {
        let of_bars = self
            .bars
            .iter()
            .flat_map(|bar| [Some(&bar.lane), bar.asked.as_ref()])
            .flatten();
        let all: BTreeSet<&Lane> = of_bars
            .chain(self.messages.iter().flat_map(|it| [&it.from.0, &it.to.0]))
            .collect();
        let mut all: Vec<&Lane> = all.into_iter().collect();
        // So that n9 comes before n10.
        all.sort_by_key(|lane| match lane {
            Lane::Node(name) => (
                false,
                name.trim_end_matches(|c: char| c.is_ascii_digit()),
                name.len(),
            ),
            Lane::Client(_) => (true, "", 0),
        });
        all.into_iter()
            .zip((0..).map(|n: usize| n.min(MAX_LANES)))
            .collect()
    }

    /// The script's input, with the first `detail` bars and messages unaggregated.
    fn content(
        &self,
        lanes: &BTreeMap<&Lane, usize>,
        bars: &[&Bar],
        messages: &[&Message],
        log: &[LogLine],
        detail: usize,
    ) -> serde_json::Value {
        let times = || {
            let of_bars = bars.iter().flat_map(|bar| [Some(bar.from), bar.to]);
            let of_bars = of_bars.chain([self.violation.map(|(_, last)| last)]);
            of_bars
                .chain(messages.iter().map(|it| Some(it.from.1)))
                .chain(self.faults.iter().map(|it| Some(it.from)))
                .flatten()
        };
        // JavaScript's numbers are exact only to 53 bits, so times are relative to the first.
        let (first, last) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
        let since = |at: Nanos| at.saturating_sub(first);
        let mut names = vec![[String::new(), String::new()]; lanes.len().min(MAX_LANES + 1)];
        for (lane, number) in lanes {
            let name = match (lane, self.names.get(lane)) {
                _ if *number == MAX_LANES => "all others".to_owned(),
                (_, Some(name)) | (Lane::Node(name), None) => printable(name),
                (Lane::Client(client), None) => format!("client {client}"),
            };
            names[*number] = [
                name,
                self.captions
                    .get(lane)
                    .filter(|_| *number < MAX_LANES)
                    .map_or_else(String::new, |it| printable(it)),
            ];
        }
        let (single, summed) = bars.split_at(detail.min(bars.len()));
        let bar = |it: &&Bar| {
            json!([
                lanes[&it.lane],
                since(it.from),
                it.to.map(since),
                it.shade,
                printable(&it.text),
                it.asked.as_ref().map(|at| lanes[at])
            ])
        };
        let slice = ((last - first) / (detail / 4 / names.len().max(1)).clamp(1, 400) as u64)
            .saturating_add(1);
        let sums = sums(summed, lanes, |at| since(at) / slice).into_iter().map(
            |((shade, lane, is_asked, _), (from, to, count))| {
                let text = format!(
                    "{}, drawn as one",
                    counted(
                        count,
                        if shade < Shade::Follower {
                            "operation"
                        } else {
                            "bar"
                        }
                    )
                );
                json!([
                    (!is_asked).then_some(lane),
                    since(from),
                    since(to),
                    shade,
                    text,
                    is_asked.then_some(lane)
                ])
            },
        );
        let message = |it: &&Message| {
            json!([
                lanes[&it.from.0],
                since(it.from.1),
                lanes[&it.to.0],
                it.to.1.map(since),
                it.text
            ])
        };
        let fault =
            |it: &FaultSpan| json!([since(it.from), it.to.map(since), printable(&it.fault)]);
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
            "legend": self.legend,
            "log": log.iter().map(|line| json!([since(line.at), printable(&line.text)])).collect::<Vec<_>>(),
            "linesLeftOut": self.log.len() - log.len(),
            "summed": summed.len(),
            "hasAllMessages": messages.len() <= detail,
            "faultsLeftOut": self.faults.len().saturating_sub(detail / 8),
        })
    }
}

/// A colour, a lane, whether that lane received the requests, and a slice of time.
type Group = (Shade, usize, bool, u64);

/// The begin, end and number of the bars in each group.
fn sums(
    bars: &[&Bar],
    lanes: &BTreeMap<&Lane, usize>,
    slice_of: impl Fn(Nanos) -> u64,
) -> BTreeMap<Group, (Nanos, Nanos, usize)> {
    let mut sums = BTreeMap::new();
    for bar in bars {
        let to = bar.to.unwrap_or(bar.from);
        for (lane, is_asked) in [(&bar.lane, false)]
            .into_iter()
            .chain(bar.asked.iter().map(|lane| (lane, true)))
        {
            let sum = sums
                .entry((bar.shade, lanes[lane], is_asked, slice_of(bar.from)))
                .or_insert((bar.from, to, 0));
            *sum = (sum.0.min(bar.from), sum.1.max(to), sum.2 + 1);
        }
    }
    sums
}
