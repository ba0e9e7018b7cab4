//! Consul's rules for metadata of nodes and services.

use std::collections::BTreeMap;

/// Maximum number of pairs.
pub(super) const MAX_PAIRS: usize = 64;
/// Keys with Consul's reserved prefix that may still be set.
const RESERVED_BUT_ALLOWED: [&str; 2] = ["consul-network-segment", "consul-version"];

/// The owner of the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetaOwner {
    /// A node's.
    Node,
    /// A service's. Its keys may be dotted names and paths as well, `spring.boot.version` and `/actuator:port`, which
    /// Spring and Dubbo register.
    Service,
}

impl MetaOwner {
    fn may_use(self, letter: char) -> bool {
        letter.is_ascii_alphanumeric()
            || matches!(letter, '-' | '_')
            || (self == MetaOwner::Service && matches!(letter, '.' | '/' | ':'))
    }
}

/// Every rule that `meta` breaks, in Consul's words.
pub(crate) fn broken_rules(owner: MetaOwner, meta: &BTreeMap<String, String>) -> Vec<String> {
    let mut broken = Vec::new();
    if meta.len() > MAX_PAIRS {
        broken.push(format!(
            "Node metadata cannot contain more than {MAX_PAIRS} key/value pairs"
        ));
    }
    for (key, value) in meta {
        if let Some(rule) = broken_by(owner, key, value) {
            broken.push(format!(
                "Couldn't load metadata pair ('{key}', '{value}'): {rule}"
            ));
        }
    }
    broken
}

/// Validates one pair of service metadata against the rules common to all Consul releases.
pub fn fault_of_pair(key: &str, value: &str) -> Option<&'static str> {
    broken_by(MetaOwner::Node, key, value)
}

pub(super) fn broken_by(owner: MetaOwner, key: &str, value: &str) -> Option<&'static str> {
    match key {
        "" => Some("Key cannot be blank"),
        key if !key.chars().all(|letter| owner.may_use(letter)) => {
            Some("Key contains invalid characters")
        }
        key if key.len() > 128 => Some("Key is too long (limit: 128 characters)"),
        key if key.starts_with("consul-") && !RESERVED_BUT_ALLOWED.contains(&key) => {
            Some("Key prefix 'consul-' is reserved for internal use")
        }
        _ if value.len() > 512 => Some("Value is too long (limit: 512 characters)"),
        _ => None,
    }
}
