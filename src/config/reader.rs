//! Typed access to the merged settings. Collects problems so that all are reported at once.

use super::error::Problem;
use super::host::Host;
use super::settings::Settings;
use super::template;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The capacity of `sockaddr_un` on Linux (unix(7)).
const MAX_SOCKET_PATH_LEN: usize = 107;

/// The beginnings of keys that have no minimum in Consul. Files in use set them to zero or below, so such a value is
/// replaced with a warning and does not refuse the start.
const WITHOUT_MINIMUM: [&str; 13] = [
    "default_query_time",
    "dns_config.recursor_timeout",
    "gossip_lan.",
    "gossip_wan.",
    "limits.http_max_conns_per_client",
    "limits.https_handshake_timeout",
    "limits.rpc_max_conns_per_client",
    "max_query_time",
    "raft_snapshot_threshold",
    "raft_trailing_logs",
    "reconnect_timeout",
    "retry_interval",
    "retry_max",
];

fn has_minimum(path: &str) -> bool {
    !WITHOUT_MINIMUM.iter().any(|key| path.starts_with(key))
}

/// The settings being read.
pub(super) struct SettingsReader<'a> {
    pub(super) settings: &'a Settings,
    pub(super) host: &'a Host,
    /// Whether this is a partial configuration, which unknown flags may complete.
    pub(super) is_part: bool,
    /// Whether the files are only validated, and so may be meant for another host.
    pub(super) may_run_elsewhere: bool,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<String>,
}

impl SettingsReader<'_> {
    /// Records the problem, if any, and continues with `instead`.
    pub(super) fn or<T>(&mut self, result: Result<T, Problem>, instead: T) -> T {
        result.unwrap_or_else(|problem| {
            self.problems.push(problem);
            instead
        })
    }

    /// Records a problem that another host may not have.
    pub(super) fn broken_here(&mut self, problem: Problem) {
        if self.may_run_elsewhere {
            let warning = format!("would not start here: {problem}");
            self.warnings.push(warning);
        } else {
            self.problems.push(problem);
        }
    }

    /// Records a violated rule that spans several keys.
    pub(super) fn broken(&mut self, rule: impl Into<String>) {
        self.problems.push(Problem::Rule(rule.into()));
    }

    /// A boolean, with its default.
    pub(super) fn switch(&self, path: &str, default: bool) -> bool {
        self.settings.switch(path).unwrap_or(default)
    }

    /// An integer from `min` to `max`.
    pub(super) fn int(&mut self, path: &str, default: i64, min: i64, max: i64) -> i64 {
        match self.settings.int(path) {
            None => default,
            Some(n) if (min..=max).contains(&n) => n,
            Some(n) if n < min && !has_minimum(path) => {
                // Where zero is allowed it means "no limit", as a negative number does in Consul.
                let used = if min == 0 { 0 } else { default };
                self.warnings
                    .push(format!("{path} {n} is below {min}: using {used}"));
                used
            }
            Some(n) => {
                self.problems.push(Problem::value(
                    path,
                    n,
                    format!("must be between {min} and {max}"),
                ));
                default
            }
        }
    }

    /// A count: like [`SettingsReader::int`], limited only by `u32`.
    pub(super) fn count(&mut self, path: &str, default: u32, min: u32) -> u32 {
        let n = self.int(
            path,
            i64::from(default),
            i64::from(min),
            i64::from(u32::MAX),
        );
        u32::try_from(n).expect("within its bounds")
    }

    /// Like [`SettingsReader::count`], with a maximum.
    pub(super) fn count_within(&mut self, path: &str, default: u32, min: u32, max: u32) -> u32 {
        let n = self.int(path, i64::from(default), i64::from(min), i64::from(max));
        u32::try_from(n).expect("within its bounds")
    }

    /// Like [`SettingsReader::count`], where 0 stands for the default.
    pub(super) fn count_or_default(&mut self, path: &str, default: u32) -> u32 {
        match self.count(path, default, 0) {
            0 => default,
            n => n,
        }
    }

    /// A duration of at least `min`.
    pub(super) fn span(&mut self, path: &str, default: Duration, min: Duration) -> Duration {
        match self.settings.span(path) {
            None => default,
            Some(d) if d >= min => d,
            Some(d) if !has_minimum(path) => {
                let used = if d.is_zero() { default } else { min };
                let [given, min, shown] = [d, min, used].map(muster_model::duration::format);
                self.warnings
                    .push(format!("{path} {given} is below {min}: using {shown}"));
                used
            }
            Some(d) => {
                let rule = format!("must be at least {}", muster_model::duration::format(min));
                self.problems.push(Problem::value(
                    path,
                    muster_model::duration::format(d),
                    rule,
                ));
                default
            }
        }
    }

    /// A duration from `min` to `max`.
    pub(super) fn span_within(
        &mut self,
        path: &str,
        default: Duration,
        min: Duration,
        max: Duration,
    ) -> Duration {
        let given = self.span(path, default, min);
        if given <= max {
            return given;
        }
        let [shown, min, max] = [given, min, max].map(muster_model::duration::format);
        self.problems.push(Problem::value(
            path,
            shown,
            format!("must be between {min} and {max}"),
        ));
        default
    }

    /// `text` with its templates expanded. Warns if they leave nothing.
    pub(super) fn expanded(&mut self, path: &str, text: &str) -> String {
        let expanded = template::expand(self.host, path, text);
        if expanded
            .as_ref()
            .is_ok_and(|expanded| expanded.trim().is_empty())
            && !text.trim().is_empty()
        {
            let effect = if path == "client_addr" {
                "no address is taken from it for HTTP and DNS"
            } else {
                "it is left out"
            };
            self.warnings.push(format!(
                "{path} {} finds no address on this host: {effect}",
                text.trim()
            ));
        }
        self.or(expanded, String::new())
    }

    /// The addresses under a key, with templates expanded; `None` if it is not set, or its templates find nothing.
    pub(super) fn addresses(&mut self, path: &str) -> Option<Vec<IpAddr>> {
        let (addresses, sockets) = self.addresses_and_sockets(path)?;
        for socket in sockets {
            let value = format!("{:?}", format!("unix://{}", socket.display()));
            self.problems.push(Problem::value(
                path,
                value,
                "is a unix socket, which only addresses.http can be",
            ));
        }
        Some(addresses)
    }

    /// Like `addresses`, but also returns the paths of `unix://` entries.
    pub(super) fn addresses_and_sockets(
        &mut self,
        path: &str,
    ) -> Option<(Vec<IpAddr>, Vec<PathBuf>)> {
        let text = self.settings.text(path)?;
        let expanded = self.expanded(path, text);
        // As in Consul, `client_addr` does not fall back to its default.
        if expanded.trim().is_empty() && text.contains("{{") && path != "client_addr" {
            return None;
        }
        let (mut addresses, mut sockets) = (Vec::new(), Vec::new());
        for word in expanded.split_whitespace() {
            match (
                word.strip_prefix("unix://"),
                word.trim_start_matches('[').trim_end_matches(']').parse(),
            ) {
                (Some(socket), _) if (1..=MAX_SOCKET_PATH_LEN).contains(&socket.len()) => {
                    sockets.push(socket.into())
                }
                (Some(_), _) => {
                    let rule = format!("must have a path of 1 to {MAX_SOCKET_PATH_LEN} bytes");
                    self.problems
                        .push(Problem::value(path, format!("{word:?}"), rule));
                }
                (None, Ok(ip)) => addresses.push(ip),
                (None, Err(_)) => self.problems.push(Problem::value(
                    path,
                    format!("{word:?}"),
                    "must be an ip address",
                )),
            }
        }
        Some((addresses, sockets))
    }

    /// The one address under a key. As in Consul, an empty value counts as not set.
    pub(super) fn address(&mut self, path: &str) -> Option<IpAddr> {
        let addresses = self.addresses(path)?;
        if addresses.len() > 1 {
            self.broken(format!("{path} cannot contain multiple addresses"));
        }
        addresses.first().copied()
    }

    /// The port under a key; zero and below is off, as in Consul.
    pub(super) fn port(&mut self, path: &str, default: u16) -> Option<u16> {
        let n = self.settings.int(path).unwrap_or(i64::from(default));
        match u16::try_from(n) {
            Ok(port) if port > 0 => Some(port),
            Err(_) if n > 0 => {
                self.problems
                    .push(Problem::value(path, n, "must be between -1 and 65535"));
                None
            }
            Ok(_) | Err(_) => None,
        }
    }
}
