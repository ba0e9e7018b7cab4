//! Metrics as statsd and DogStatsD datagrams.
//!
//! The agent aggregates and sends deltas, so no request waits on a socket. Durations are kept only as histograms, so
//! they are sent as representative values with a sample rate that restores the true count.

use super::{Metric, Names, Reading};
use muster_model::metrics::value_at;
use std::collections::BTreeMap;

/// Maximum size of a multi-line datagram: fits an Ethernet frame, also with IPv6.
const DATAGRAM: usize = 1_400;
/// Maximum values sent per series and flush; enough for a p99.
const MAX_VALUES: u64 = 100;

/// How labels are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatsdDialect {
    /// Label values become parts of the name.
    Plain,
    /// Labels become tags, after these global ones. The receiver adds the host.
    Datadog(Vec<String>),
}

type SeriesKey = (String, BTreeMap<String, String>);

/// Encodes the changes since the previous flush.
#[derive(Debug)]
pub struct StatsdWriter {
    dialect: StatsdDialect,
    /// The readings of the previous flush only.
    sent: BTreeMap<SeriesKey, Reading>,
}

impl StatsdWriter {
    /// A writer with no previous flush.
    pub fn new(dialect: StatsdDialect) -> StatsdWriter {
        StatsdWriter {
            dialect,
            sent: BTreeMap::new(),
        }
    }

    /// All gauges, and what was counted and measured since the last call.
    pub fn datagrams(&mut self, names: &Names<'_>, metrics: &[Metric]) -> Vec<String> {
        let before = std::mem::take(&mut self.sent);
        let mut datagrams: Vec<String> = Vec::new();
        for metric in metrics {
            let key = (metric.name.clone(), metric.labels.clone());
            let (name, tags) = self.name_and_tags(names, metric);
            for value in deltas(before.get(&key), &metric.reading) {
                let line = format!("{name}:{value}{tags}\n");
                match datagrams
                    .last_mut()
                    .filter(|last| last.len() + line.len() <= DATAGRAM)
                {
                    Some(last) => last.push_str(&line),
                    None => datagrams.push(line),
                }
            }
            self.sent.insert(key, metric.reading.clone());
        }
        datagrams
    }

    fn name_and_tags(&self, names: &Names<'_>, metric: &Metric) -> (String, String) {
        let StatsdDialect::Datadog(own) = &self.dialect else {
            let is_gauge = matches!(metric.reading, Reading::Gauge(_));
            let name = if is_gauge {
                names.of_gauge(&metric.name)
            } else {
                names.of_sum(&metric.name)
            };
            let values = metric
                .labels
                .values()
                .filter(|value| !value.is_empty())
                .map(String::as_str);
            return (
                sanitized(
                    &[name.as_str()]
                        .into_iter()
                        .chain(values)
                        .collect::<Vec<_>>()
                        .join("."),
                    ":|@#,",
                ),
                String::new(),
            );
        };
        let labels = metric
            .labels
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(label, value)| format!("{label}:{value}"));
        let tags: Vec<String> = own
            .iter()
            .cloned()
            .chain(labels)
            .map(|tag| sanitized(&tag, "|#,"))
            .collect();
        (
            sanitized(&names.of_sum(&metric.name), ":|@#,"),
            if tags.is_empty() {
                String::new()
            } else {
                format!("|#{}", tags.join(","))
            },
        )
    }
}

/// Sanitizes user-supplied names so that they cannot terminate a field or line.
fn sanitized(text: &str, separators: &str) -> String {
    text.replace(
        |c: char| c.is_whitespace() || c.is_control() || separators.contains(c),
        "_",
    )
}

/// The deltas to send, with their statsd types.
fn deltas(before: Option<&Reading>, now: &Reading) -> Vec<String> {
    match (before, now) {
        (_, Reading::Gauge(value)) => vec![format!("{value}|g")],
        (Some(Reading::Total(before)), Reading::Total(total)) if total == before => Vec::new(),
        (Some(Reading::Total(before)), Reading::Total(total)) if total > before => {
            vec![format!("{}|c", total - before)]
        }
        // The counter is new or was reset.
        (_, Reading::Total(total)) => vec![format!("{total}|c")],
        (Some(Reading::Sample(before)), Reading::Sample(totals)) => {
            durations(&before.buckets, &totals.buckets)
        }
        (_, Reading::Sample(totals)) => durations(&[], &totals.buckets),
    }
}

fn durations(before: &[u64], now: &[u64]) -> Vec<String> {
    let new: Vec<u64> = now
        .iter()
        .enumerate()
        .map(|(at, count)| count.saturating_sub(before.get(at).copied().unwrap_or(0)))
        .collect();
    let count: u64 = new.iter().sum();
    let sent = count.min(MAX_VALUES);
    let rate = if sent < count {
        format!("|@{}", sent as f64 / count as f64)
    } else {
        String::new()
    };
    let (mut values, mut seen) = (Vec::new(), 0);
    for (at, in_bucket) in new
        .into_iter()
        .enumerate()
        .filter(|(_, in_bucket)| *in_bucket > 0)
    {
        seen += in_bucket;
        let due = (seen * sent + count / 2) / count;
        values.resize(
            due as usize,
            format!("{:.3}|ms{rate}", value_at(at as f64 + 0.5)),
        );
    }
    values
}

#[cfg(test)]
mod tests {
    use super::{DATAGRAM, StatsdDialect, StatsdWriter};
    use crate::metrics::{Meter, Metric, Names};
    use muster_model::Instant;
    use std::time::Duration;

    const NAMES: Names<'_> = Names {
        prefix: "consul",
        hostname: Some("box"),
    };

    fn metrics(queries: u64) -> [Metric; 2] {
        [
            Metric::gauge("raft.peers", 3.0),
            Metric::total("health.service.query", queries).labelled("service", "a:1|c\nb"),
        ]
    }

    #[test]
    fn gauges_are_sent_each_time_and_totals_by_what_is_new() {
        let mut writer = StatsdWriter::new(StatsdDialect::Plain);
        assert_eq!(
            writer.datagrams(&NAMES, &metrics(5)),
            ["consul.box.raft.peers:3|g\nconsul.health.service.query.a_1_c_b:5|c\n"]
        );
        assert_eq!(
            writer.datagrams(&NAMES, &metrics(5)),
            ["consul.box.raft.peers:3|g\n"]
        );
        assert!(writer.datagrams(&NAMES, &metrics(7))[0].ends_with("b:2|c\n"));
        assert!(
            writer.datagrams(&NAMES, &metrics(1))[0].ends_with("b:1|c\n"),
            "it began again"
        );
    }

    #[test]
    fn datadog_gets_labels_as_tags_and_no_host() {
        let mut writer = StatsdWriter::new(StatsdDialect::Datadog(vec!["env:prod".to_owned()]));
        let want = "consul.raft.peers:3|g|#env:prod\nconsul.health.service.query:5|c|#env:prod,service:a:1_c_b\n";
        assert_eq!(writer.datagrams(&NAMES, &metrics(5)), [want]);
    }

    #[test]
    fn many_durations_are_sent_as_a_few_that_are_spread_like_them() {
        let (mut writer, mut meter) = (StatsdWriter::new(StatsdDialect::Plain), Meter::default());
        let mut round = |millis: Vec<u64>| {
            millis
                .into_iter()
                .for_each(|millis| meter.record(Duration::from_millis(millis), Instant::ZERO));
            writer.datagrams(
                &NAMES,
                &[Metric::sample("kvs.apply", meter.totals(Instant::ZERO))],
            )
        };
        let datagrams = round([vec![1; 900], vec![100; 100]].concat());
        assert!(datagrams.len() > 1 && datagrams.iter().all(|datagram| datagram.len() <= DATAGRAM));
        let lines = datagrams.concat();
        let sent = |line| lines.matches(line).count();
        assert_eq!(
            (
                sent(":0.939|ms|@0.1\n"),
                sent(":101.070|ms|@0.1\n"),
                sent("\n")
            ),
            (90, 10, 100),
            "{lines}"
        );
        assert_eq!(round(vec![1]), ["consul.kvs.apply:0.939|ms\n"]);
        assert_eq!(round(vec![]), [""; 0]);
    }
}
