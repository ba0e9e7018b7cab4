//! The `telemetry` block. Invalid settings are only warnings: an agent without metrics is better than none.

use super::reader::SettingsReader;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How metrics are exported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TelemetryTuning {
    /// `prometheus_retention_time` above zero: the prometheus format is served.
    pub prometheus: bool,
    /// `metrics_prefix`: what every name begins with.
    pub prefix: String,
    /// The hostname that follows the prefix in gauge names, unless `disable_hostname`. As in Consul, it is used once
    /// any exporter besides JSON is configured, but never in the Prometheus format.
    pub hostname: Option<String>,
    /// `statsd_address`.
    pub statsd: Option<StatsdAddress>,
    /// `dogstatsd_addr`.
    pub dogstatsd: Option<StatsdAddress>,
    /// `dogstatsd_tags`.
    pub dogstatsd_tags: Vec<String>,
    /// `prefix_filter` and `filter_default`.
    pub filter: MetricFilter,
}

/// The address of a statsd server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatsdAddress {
    /// A host's name or address, and a port.
    Udp(String, u16),
    /// `unix:///path`.
    Unix(PathBuf),
}

/// Selects the metrics to report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetricFilter {
    /// Name prefixes, and whether they are allowed.
    rules: BTreeMap<String, bool>,
    blocks_others: bool,
}

impl MetricFilter {
    /// Whether to report the metric with this full dotted name. The longest matching rule wins.
    pub fn allows(&self, name: &str) -> bool {
        // Of several prefixes of a name, the longest sorts last.
        self.rules
            .iter()
            .rfind(|(start, _)| name.starts_with(start.as_str()))
            .map_or(!self.blocks_others, |(_, allowed)| *allowed)
    }
}

pub(super) fn telemetry(reader: &mut SettingsReader<'_>) -> TelemetryTuning {
    let prometheus = reader
        .settings
        .span("telemetry.prometheus_retention_time")
        .is_some_and(|time| !time.is_zero());
    let (statsd, dogstatsd) = (
        address(reader, "telemetry.statsd_address"),
        address(reader, "telemetry.dogstatsd_addr"),
    );
    let named = (prometheus || statsd.is_some() || dogstatsd.is_some())
        && !reader.switch("telemetry.disable_hostname", false);
    TelemetryTuning {
        prometheus,
        prefix: reader
            .settings
            .text("telemetry.metrics_prefix")
            .filter(|prefix| !prefix.is_empty())
            .unwrap_or("consul")
            .to_owned(),
        hostname: named.then(|| reader.host.name.clone()),
        statsd,
        dogstatsd,
        dogstatsd_tags: reader.settings.texts("telemetry.dogstatsd_tags").to_vec(),
        filter: filter(reader),
    }
}

fn address(reader: &mut SettingsReader<'_>, key: &str) -> Option<StatsdAddress> {
    let text = reader
        .settings
        .text(key)
        .map(str::trim)
        .filter(|text| !text.is_empty())?;
    let address = match text.strip_prefix("unix://") {
        Some(path) => (!path.is_empty()).then(|| StatsdAddress::Unix(path.into())),
        None => text.rsplit_once(':').and_then(|(host, port)| {
            // Go reads ":8125" as the local host.
            let host = if host.is_empty() {
                "127.0.0.1"
            } else {
                host.trim_start_matches('[').trim_end_matches(']')
            };
            Some(StatsdAddress::Udp(
                host.to_owned(),
                port.parse().ok().filter(|port| *port > 0)?,
            ))
        }),
    };
    if address.is_none() {
        reader.warnings.push(format!(
            "{key} {text:?} must be host:port or unix:///path: no metrics are sent there"
        ));
    }
    address
}

fn filter(reader: &mut SettingsReader<'_>) -> MetricFilter {
    let mut rules = BTreeMap::new();
    for rule in reader.settings.texts("telemetry.prefix_filter") {
        match rule.split_at_checked(1) {
            // If two rules have the same prefix, the blocking one wins.
            Some(("+", start)) => _ = rules.entry(start.to_owned()).or_insert(true),
            Some(("-", start)) => _ = rules.insert(start.to_owned(), false),
            Some(_) | None => reader.warnings.push(format!(
                "telemetry.prefix_filter {rule:?} must begin with + or -, and is left out"
            )),
        }
    }
    MetricFilter {
        rules,
        blocks_others: !reader.switch("telemetry.filter_default", true),
    }
}

#[cfg(test)]
mod tests {
    use super::StatsdAddress;
    use crate::tests::parse;

    #[test]
    fn the_longest_rule_decides_and_of_two_equal_ones_the_one_that_blocks() {
        let rules = r#"prefix_filter = ["-consul.raft", "+consul.raft.apply", "-consul.dns", "+consul.dns", "consul.rpc", ""]"#;
        let config = parse(&format!("telemetry {{ {rules} }}")).unwrap();
        let allowed = [
            "consul.raft.term",
            "consul.raft.apply",
            "consul.dns.refused",
            "consul.rpc.query",
        ];
        assert_eq!(
            allowed.map(|name| config.telemetry.filter.allows(name)),
            [false, true, false, true]
        );
        assert_eq!(config.warnings.len(), 2, "{:?}", config.warnings);
        let strict = parse(&format!("telemetry {{ filter_default = false {rules} }}")).unwrap();
        assert_eq!(
            allowed.map(|name| strict.telemetry.filter.allows(name)),
            [false, true, false, false]
        );
    }

    #[test]
    fn an_address_that_is_none_is_warned_of_and_stops_no_start() {
        let of = |text: &str| parse(&format!("telemetry {{ statsd_address = {text:?} }}")).unwrap();
        assert_eq!(
            of("[::1]:8125").telemetry.statsd,
            Some(StatsdAddress::Udp("::1".to_owned(), 8125))
        );
        assert_eq!(
            of("unix:///run/s").telemetry.statsd,
            Some(StatsdAddress::Unix("/run/s".into()))
        );
        for wrong in ["box", "box:0", "box:65536", "unix://"] {
            let config = of(wrong);
            assert_eq!(config.telemetry.statsd, None);
            assert!(
                config.warnings[0]
                    .starts_with(&format!("telemetry.statsd_address {wrong:?} must be")),
                "{:?}",
                config.warnings
            );
        }
    }
}
