//! The table of all configuration keys of Consul 1.10 to 1.22, with their types and their effect in Muster.
//!
//! A key that is not listed is an error. A key marked [`KeyEffect::NotYet`] is accepted, so that existing files load,
//! and is logged at startup.

mod agent;
mod blocks;
mod compared;
mod ignored;
mod reference;
mod secrecy;

pub use compared::{ComparedKey, Comparison, compared_keys};
pub use reference::key_reference;
pub(crate) use secrecy::secrecy_at;
pub use secrecy::{Secrecy, key_secrecy};

use super::flags::Flag;

/// The type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    Bool,
    Int,
    Float,
    Text,
    /// A string holding a duration with its unit.
    Span,
    /// A list of strings; later sources append.
    Texts,
    /// A map of strings; later sources add and replace keys.
    TextMap,
    /// A service's definition, or a list of them.
    Services,
    /// A check's definition, or a list of them.
    Checks,
    /// A watch, or a list of them.
    Watches,
    /// A proxy, or a list of them.
    Proxies,
    /// A block, or list of blocks, whose content is not validated.
    Open,
}

impl ValueType {
    pub(super) fn is_scalar(self) -> bool {
        use ValueType::{Bool, Float, Int, Span, Text};
        matches!(self, Bool | Int | Float | Text | Span)
    }
}

/// The effect of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyEffect {
    /// It reaches [`Config`](super::Config) and takes effect when the agent starts.
    Used,
    /// It also takes effect on reload.
    Live,
    /// Accepted without effect in this version.
    NotYet,
}

#[derive(Debug)]
pub(super) struct ConfigKey {
    /// Its dotted name.
    pub(super) path: &'static str,
    pub(super) kind: ValueType,
    pub(super) effect: KeyEffect,
    /// The default, written as a flag value; empty if there is no single fixed default.
    pub(super) default: &'static str,
    /// The description for `docs/reference/configuration.md`.
    about: &'static str,
    /// How a migration compares it with Consul's setting.
    in_consul: Option<compared::ConsulField>,
}

const fn used(
    path: &'static str,
    kind: ValueType,
    default: &'static str,
    about: &'static str,
) -> ConfigKey {
    ConfigKey {
        path,
        kind,
        effect: KeyEffect::Used,
        default,
        about,
        in_consul: None,
    }
}

const fn live(
    path: &'static str,
    kind: ValueType,
    default: &'static str,
    about: &'static str,
) -> ConfigKey {
    ConfigKey {
        path,
        kind,
        effect: KeyEffect::Live,
        default,
        about,
        in_consul: None,
    }
}

const fn later(path: &'static str, kind: ValueType) -> ConfigKey {
    ConfigKey {
        path,
        kind,
        effect: KeyEffect::NotYet,
        default: "",
        about: "",
        in_consul: None,
    }
}

/// The result of looking up a dotted name.
pub(super) enum KeyLookup {
    /// A key with a value.
    Key(&'static ConfigKey),
    /// A block of keys.
    Block,
    /// No such key or block.
    Nothing,
}

/// The key or block called `path`, in lower case.
pub(super) fn find(path: &str) -> KeyLookup {
    let in_block = |key: &&ConfigKey| {
        key.path
            .strip_prefix(path)
            .is_some_and(|rest| rest.starts_with('.'))
    };
    match all().find(|key| key.path == path) {
        Some(key) => KeyLookup::Key(key),
        None if all().any(|key| in_block(&key)) => KeyLookup::Block,
        None => KeyLookup::Nothing,
    }
}

pub(super) fn all() -> impl Iterator<Item = &'static ConfigKey> {
    agent::KEYS.iter().chain(blocks::KEYS).chain(ignored::KEYS)
}

/// Former keys of Consul, with their replacements. `ports.rpc` has none: commands use HTTP now.
const RENAMED: [(&str, &str); 12] = [
    ("acl.datacenter", "primary_datacenter"),
    ("dogstatsd_addr", "telemetry.dogstatsd_addr"),
    ("http_api_response_headers", "http_config.response_headers"),
    ("dogstatsd_tags", "telemetry.dogstatsd_tags"),
    ("retry_join_azure", "retry_join"),
    ("retry_join_ec2", "retry_join"),
    ("retry_join_gce", "retry_join"),
    ("serf_lan_bind", "serf_lan"),
    ("serf_wan_bind", "serf_wan"),
    ("statsd_addr", "telemetry.statsd_address"),
    ("statsite_addr", "telemetry.statsite_address"),
    ("statsite_prefix", "telemetry.metrics_prefix"),
];

/// Suggests a known key or block for an unknown one: by former name, flag name, edit distance, or the same name in
/// another block.
pub(super) fn nearest(path: &str) -> Option<&'static str> {
    let renamed = RENAMED
        .iter()
        .find(|(old, _)| *old == path)
        .map(|(_, new)| *new);
    if let Some(meant) =
        renamed.or_else(|| Flag::find(&path.replace('_', "-")).map(|flag| flag.key().path))
    {
        return Some(meant);
    }
    let names = all().flat_map(|key| {
        key.path
            .match_indices('.')
            .map(|(dot, _)| &key.path[..dot])
            .chain([key.path])
    });
    let for_lan = || {
        path.strip_suffix("_lan")
            .and_then(|plain| all().map(|key| key.path).find(|known| *known == plain))
    };
    super::nearest_by_words(path, names)
        .or_else(for_lan)
        .or_else(|| elsewhere(path))
}

/// The key of this name in another block. A name of one word, such as `enabled`, means something else in each.
fn elsewhere(path: &str) -> Option<&'static str> {
    let (block, leaf) = path.rsplit_once('.').unwrap_or(("", path));
    let mut namesakes = all()
        .filter(|key| key.effect != KeyEffect::NotYet && key.path.rsplit('.').next() == Some(leaf))
        .map(|key| key.path);
    if block == "tls" {
        return namesakes.find(|known| known.starts_with("tls.defaults."));
    }
    let is_telling = (leaf.contains('_') || leaf == "recursors")
        && !block.starts_with("tls.")
        && !block.starts_with("ports");
    namesakes
        .next()
        .filter(|_| is_telling && namesakes.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::{KeyLookup, all, find, nearest};
    use std::collections::BTreeSet;

    #[test]
    fn no_key_is_listed_twice_and_none_is_also_a_block() {
        let paths: BTreeSet<_> = all().map(|key| key.path).collect();
        assert_eq!(paths.len(), all().count());
        for path in &paths {
            assert_eq!(*path, path.to_ascii_lowercase());
            assert!(
                !paths.iter().any(|other| other
                    .strip_prefix(path)
                    .is_some_and(|rest| rest.starts_with('.'))),
                "{path}"
            );
        }
    }

    #[test]
    fn keys_and_blocks_are_found_by_their_dotted_names() {
        assert!(matches!(find("dns_config.soa.min_ttl"), KeyLookup::Key(_)));
        assert!(matches!(find("dns_config.soa"), KeyLookup::Block));
        assert!(matches!(find("dns_config.so"), KeyLookup::Nothing));
    }

    #[test]
    fn a_mistyped_or_misplaced_key_is_recognised() {
        for (given, meant) in [
            ("data_dri", Some("data_dir")),
            ("port", Some("ports")),
            ("raft_multiplier", Some("performance.raft_multiplier")),
            ("dns_config.only_pasing", Some("dns_config.only_passing")),
            ("ports.rpc", None),
            ("addresses.rpc", None),
            ("addresses.server", None),
            ("telemetry.enabled", None),
            ("verify_incoming_grpc", None),
            ("disable_script_checks", None),
            ("retry_join_ec2", Some("retry_join")),
            ("retry_join_lan", Some("retry_join")),
            ("datadir", Some("data_dir")),
            ("tls.ca_file", Some("tls.defaults.ca_file")),
            ("dns_config.recursors", Some("recursors")),
            ("client", Some("client_addr")),
            ("http_port", Some("ports.http")),
            ("bogus", None),
        ] {
            assert_eq!(nearest(given), meant);
        }
    }
}
