//! How the agent finds its cluster: `bootstrap`, `bootstrap_expect`, `retry_join`, `start_join`.

use super::Config;
use super::addresses::AgentRole;
use super::error::Problem;
use super::load::DefaultsProfile;
use super::reader::SettingsReader;
use super::{JoinEntry, template};

const BOOTSTRAPS_ALONE: &str = "bootstrap = true: this server forms a cluster of its own; do not use it on more than one server";
const EXPECTS_ONE: &str = "bootstrap_expect is 1: this server forms a cluster of its own, unless its join addresses may lead to one";

impl Config {
    /// Whether one of [`Config::warnings`] is merely informational: a server with nobody to join forms a cluster by
    /// itself.
    pub fn is_remark(&self, warning: &str) -> bool {
        [BOOTSTRAPS_ALONE, EXPECTS_ONE].contains(&warning)
            && self.retry_join.is_empty()
            && self.start_join.is_empty()
    }
}

/// How many servers form the first cluster; `bootstrap` and `-dev` are 1.
pub(super) fn bootstrap_expect(
    reader: &mut SettingsReader<'_>,
    role: AgentRole,
    profile: DefaultsProfile,
) -> u32 {
    let expect = reader.settings.int("bootstrap_expect").unwrap_or(0);
    let alone = reader.switch("bootstrap", false);
    if expect < 0 {
        reader.broken(format!(
            "bootstrap_expect cannot be {expect}. Must be greater than or equal to zero"
        ));
    }
    // A value of 1 means the same as `bootstrap`, and so conflicts with nothing.
    if expect > 1 && profile == DefaultsProfile::Dev {
        reader.broken("'bootstrap_expect > 0' not allowed in dev mode");
    }
    if expect > 0 && role == AgentRole::Client {
        reader.broken("'bootstrap_expect > 0' requires 'server = true'");
    }
    if alone && role == AgentRole::Client {
        reader.broken("'bootstrap = true' requires 'server = true'");
    }
    if expect > 1 && alone {
        reader.broken("'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive");
    }
    warn_of_size(reader, expect, alone);
    match profile {
        DefaultsProfile::Dev => u32::from(role == AgentRole::Server),
        DefaultsProfile::Production | DefaultsProfile::Files if alone => 1,
        DefaultsProfile::Production | DefaultsProfile::Files => u32::try_from(expect)
            .unwrap_or_else(|_| {
                if expect > 0 {
                    reader.problems.push(Problem::value(
                        "bootstrap_expect",
                        expect,
                        "must be below 4294967296",
                    ));
                }
                0
            }),
    }
}

fn warn_of_size(reader: &mut SettingsReader<'_>, expect: i64, alone: bool) {
    let warning = match expect {
        _ if alone => BOOTSTRAPS_ALONE,
        1 => EXPECTS_ONE,
        2 => {
            "bootstrap_expect is 2: a cluster of 2 servers has no fault tolerance, it stops when either is lost"
        }
        n if n > 2 && n % 2 == 0 => {
            "bootstrap_expect is even: a cluster with an odd number of servers tolerates as many failures with one server less"
        }
        _ => return,
    };
    reader.warnings.push(warning.to_owned());
}

/// The entries of a list of agents to join, with templates expanded.
pub(super) fn join_addresses(reader: &mut SettingsReader<'_>, key: &'static str) -> Vec<String> {
    let mut entries = Vec::new();
    for (number, entry) in (1..).zip(reader.settings.texts(key)) {
        let entry = entry.trim();
        if entry.contains('=') {
            match lookup_entry(reader, key, entry) {
                Ok(entry) => entries.push(entry),
                // The entry is named by its number, because it may hold credentials.
                Err(rule) => reader.broken(format!("{key} entry {number} {rule}")),
            }
            continue;
        }
        for address in reader.expanded(key, entry).split_whitespace() {
            match JoinEntry::parse(address) {
                Ok(_) => entries.push(address.to_owned()),
                Err(rule) => {
                    reader
                        .problems
                        .push(Problem::value(key, format!("{address:?}"), rule))
                }
            }
        }
    }
    entries
}

/// A `provider=` or `exec=` entry. A command is not expanded, since `{{` may belong to the program that it runs.
fn lookup_entry(reader: &mut SettingsReader<'_>, key: &str, entry: &str) -> Result<String, String> {
    let rule_of = |problem| {
        if let Problem::Value { rule, .. } = problem {
            rule
        } else {
            problem.to_string()
        }
    };
    let entry = if entry.starts_with("exec=") {
        entry.to_owned()
    } else {
        template::expand(reader.host, key, entry).map_err(rule_of)?
    };
    if let JoinEntry::Cloud(query) = JoinEntry::parse(&entry)? {
        reader.warnings.extend(
            query
                .fallbacks()
                .iter()
                .map(|fallback| format!("{key} provider={}: {fallback}", query.provider.name())),
        );
    }
    Ok(entry)
}
