//! WAN federation settings.

use super::cluster::join_addresses;
use super::reader::SettingsReader;
use super::{Config, Problem};
use muster_model::Datacenter;
use std::time::Duration;

/// How this datacenter joins others, and which is the primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FederationSettings {
    /// `primary_datacenter`, if it is another one: where ACLs come from.
    pub primary: Option<Datacenter>,
    /// `start_join_wan`.
    pub start_join: Vec<String>,
    /// `retry_join_wan`.
    pub retry_join: Vec<String>,
    /// `retry_interval_wan`.
    pub retry_interval: Duration,
    /// `retry_max_wan`; 0 means no limit.
    pub retry_max: u32,
    /// `reconnect_timeout_wan`: how long a failed server stays listed.
    pub reconnect_timeout: Duration,
    /// `translate_wan_addrs`: answers from other datacenters show their `wan` addresses.
    pub translate_addresses: bool,
}

pub(super) fn federation(
    reader: &mut SettingsReader<'_>,
    own: Option<&Datacenter>,
) -> FederationSettings {
    let primary = primary(reader).filter(|primary| Some(primary) != own);
    if primary.is_some() && !reader.switch("acl.enable_token_replication", true) {
        reader.warnings.push("acl.enable_token_replication = false has no effect: global tokens are always replicated".to_owned());
    }
    FederationSettings {
        primary,
        start_join: addresses(reader, "start_join_wan"),
        retry_join: addresses(reader, "retry_join_wan"),
        retry_interval: reader
            .span(
                "retry_interval_wan",
                Duration::from_secs(30),
                Duration::ZERO,
            )
            .max(Duration::from_millis(10)),
        retry_max: reader.count("retry_max_wan", 0, 0),
        reconnect_timeout: reader
            .span(
                "reconnect_timeout_wan",
                Duration::from_secs(72 * 3600),
                Duration::ZERO,
            )
            .max(Duration::from_secs(1)),
        translate_addresses: reader.switch("translate_wan_addrs", false),
    }
}

/// Release 0.1.0 accepted any value for these keys, so an invalid host is only a warning.
fn addresses(reader: &mut SettingsReader<'_>, key: &'static str) -> Vec<String> {
    let before = reader.problems.len();
    let found = join_addresses(reader, key);
    reader.warnings.extend(
        reader
            .problems
            .extract_if(before.., |problem| matches!(problem, Problem::Value { .. }))
            .map(|problem| problem.to_string()),
    );
    found
}

fn primary(reader: &mut SettingsReader<'_>) -> Option<Datacenter> {
    let given = |key| {
        Some((
            key,
            reader.settings.text(key).filter(|name| !name.is_empty())?,
        ))
    };
    let (key, name) = ["primary_datacenter", "acl_datacenter"]
        .into_iter()
        .find_map(given)?;
    let parsed = Datacenter::parse(&name.to_ascii_lowercase());
    reader.or(
        parsed.map(Some).map_err(|_| {
            Problem::value(
                key,
                format!("{name:?}"),
                "must consist of letters, digits, '-' and '_'",
            )
        }),
        None,
    )
}

impl Config {
    /// Where ACLs are managed: this datacenter, unless `primary_datacenter` names another.
    pub fn primary_datacenter(&self) -> &Datacenter {
        self.federation.primary.as_ref().unwrap_or(&self.datacenter)
    }
}
