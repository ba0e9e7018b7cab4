//! `/v1/operator/keyring`: keyring operations across all agents, and their results.

use super::error::ApiError;
use super::params::{Params, SwitchValue};
use muster_gossip::KeyringChange;
use muster_model::{ErrorKind, GossipKey, GossipKeyError, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An operation on every agent's keyring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyringRequest {
    /// List the installed keys.
    List,
    /// Install, use or remove a key.
    Change(KeyringChange),
}

/// A parsed keyring request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyringCall {
    /// The operation.
    pub request: KeyringRequest,
    /// Relay factor: how many members also relay each response.
    pub relays: u8,
    /// Skip the WAN pool.
    pub local_only: bool,
}

/// Maps a key to the change that the HTTP method stands for.
pub type ChangeOfKey = fn(GossipKey) -> KeyringChange;

/// The result from one gossip pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingReport {
    /// True for the WAN pool.
    pub wan: bool,
    /// The local datacenter.
    pub datacenter: String,
    /// Number of members queried.
    pub members: usize,
    /// For each key, how many members have it installed.
    pub keys: BTreeMap<String, usize>,
    /// For each key, how many members use it as the primary key.
    pub primary: BTreeMap<String, usize>,
    /// Errors by member.
    pub errors: BTreeMap<NodeName, String>,
    /// Members that did not answer.
    pub silent: Vec<NodeName>,
    /// How many of `errors` say that the request did not get through.
    pub unreached: usize,
}

impl RingReport {
    fn name(&self) -> String {
        if self.wan {
            "WAN".to_owned()
        } else {
            format!("{} (LAN)", self.datacenter)
        }
    }

    /// One line for the pool and one for each member that reported an error.
    fn complaints(&self) -> Vec<String> {
        if self.errors.is_empty() && self.silent.is_empty() {
            return Vec::new();
        }
        let count = match self.errors.len() {
            0 => format!(
                "{}/{} nodes reported success",
                self.members.saturating_sub(self.silent.len()),
                self.members
            ),
            failed => format!("{failed}/{} nodes reported failure", self.members),
        };
        let summary = format!("{} error: {count}", self.name());
        let failed = self
            .errors
            .iter()
            .map(|(name, error)| format!("{name}: {error}"));
        let silent = self
            .silent
            .iter()
            .map(|name| format!("{name}: no answer: ask again when it is reachable"));
        [summary].into_iter().chain(failed).chain(silent).collect()
    }
}

/// The errors in Consul's multi-error format; `None` if there are none.
pub fn complaint(rings: &[RingReport]) -> Option<String> {
    listed(rings.iter().flat_map(RingReport::complaints).collect())
}

/// The response to a request that failed on any member.
pub fn failure(rings: &[RingReport]) -> Option<ApiError> {
    let text = complaint(rings)?;
    let has_unreached = |ring: &RingReport| !ring.silent.is_empty() || ring.unreached > 0;

    Some(if rings.iter().any(has_unreached) {
        ApiError::of_kind(ErrorKind::MembersUnreached, text)
    } else {
        ApiError::internal(text)
    })
}

fn listed(errors: Vec<String>) -> Option<String> {
    let plural = if errors.len() == 1 { "error" } else { "errors" };
    let lines: String = errors
        .iter()
        .map(|error| format!("\t* {error}\n"))
        .collect();
    (!errors.is_empty()).then(|| format!("{} {plural} occurred:\n{lines}\n", errors.len()))
}

#[derive(Debug, Deserialize)]
struct KeyBody {
    #[serde(default, rename = "Key", alias = "key")]
    key: String,
}

/// Parses a request. `change` pairs the method's operation with the body that holds the key; `None` means list.
pub fn parse(
    params: &Params<'_>,
    change: Option<(ChangeOfKey, &[u8])>,
    datacenter: &str,
) -> Result<KeyringCall, ApiError> {
    let relays = relays(params)?;
    let local_only = match params.switch_value("local-only") {
        SwitchValue::Bare | SwitchValue::On => true,
        SwitchValue::Absent | SwitchValue::Off => false,
        SwitchValue::Other(other) => {
            return Err(bad(format!(
                "Error parsing local-only: {other:?} must be true or false"
            )));
        }
    };
    let Some((change, body)) = change else {
        return Ok(KeyringCall {
            request: KeyringRequest::List,
            relays,
            local_only,
        });
    };
    if local_only {
        return Err(bad(
            "Error validating local-only: local-only can only be set for list requests".to_owned(),
        ));
    }
    let unreadable = |why: String| bad(format!("Request decode failed: {why}"));
    let KeyBody { key } =
        serde_json::from_slice(body).map_err(|error| unreadable(error.to_string()))?;
    let key = GossipKey::parse(&key).map_err(|error| match error {
        // Consul queries no node in this case and reports the error once per pool.
        GossipKeyError::Base64(_) => {
            let errors = vec![
                format!("WAN error: {error}"),
                format!("{datacenter} (LAN) error: {error}"),
            ];
            ApiError::internal(listed(errors).unwrap_or_default())
        }
        GossipKeyError::Length(_) => ApiError::internal(error.to_string()),
    })?;
    Ok(KeyringCall {
        request: KeyringRequest::Change(change(key)),
        relays,
        local_only,
    })
}

fn bad(text: String) -> ApiError {
    ApiError::bad_request(format!("Bad request: {text}"))
}

fn relays(params: &Params<'_>) -> Result<u8, ApiError> {
    let Some(text) = params.value("relay-factor") else {
        return Ok(0);
    };
    let factor: i64 = text.parse().map_err(|_| {
        bad(format!(
            "Error parsing relay factor: {text:?} must be a number from 0 to 5"
        ))
    })?;
    match u8::try_from(factor) {
        Ok(factor @ 0..=5) => Ok(factor),
        _ => Err(bad(
            "Invalid relay-factor: Relay factor must be in range: [0, 5]".to_owned(),
        )),
    }
}

/// A pool's keys as JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RingShape<'a> {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: &'a str,
    segment: &'static str,
    keys: &'a BTreeMap<String, usize>,
    primary_keys: &'a BTreeMap<String, usize>,
    num_nodes: usize,
}

impl<'a> From<&'a RingReport> for RingShape<'a> {
    fn from(ring: &'a RingReport) -> RingShape<'a> {
        RingShape {
            wan: ring.wan,
            datacenter: &ring.datacenter,
            segment: "",
            keys: &ring.keys,
            primary_keys: &ring.primary,
            num_nodes: ring.members,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyringRequest, RingReport, complaint, parse};
    use crate::params::Params;
    use muster_gossip::KeyringChange;
    use muster_model::{GossipKey, NodeName};

    const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

    fn refusal(query: &str, body: &str) -> String {
        parse(
            &Params::parse(query),
            Some((KeyringChange::Install, body.as_bytes())),
            "dc1",
        )
        .unwrap_err()
        .text
        .into_owned()
    }

    #[test]
    fn a_change_names_a_key_that_is_one() {
        let body = format!("{{\"Key\": \"{KEY}\"}}");
        let call = parse(
            &Params::parse("relay-factor=2"),
            Some((KeyringChange::Use, body.as_bytes())),
            "dc1",
        )
        .unwrap();
        assert_eq!(
            call.request,
            KeyringRequest::Change(KeyringChange::Use(GossipKey::parse(KEY).unwrap()))
        );
        assert_eq!(call.relays, 2);
        assert!(
            refusal("", "{\"Key\": \"c2hvcnQ=\"}")
                .starts_with("key size must be 16, 24 or 32 bytes")
        );
        assert!(
            refusal("", "{\"Key\": \"*\"}")
                .starts_with("2 errors occurred:\n\t* WAN error: illegal base64 data")
        );
        assert_eq!(
            refusal("relay-factor=9", &body),
            "Bad request: Invalid relay-factor: Relay factor must be in range: [0, 5]"
        );
        assert!(
            refusal("local-only", &body).contains("local-only can only be set for list requests")
        );
    }

    #[test]
    fn errors_are_listed_for_the_pool_and_each_member() {
        let name = |name: &str| NodeName::parse(name).unwrap();
        let errors = [(name("g1"), "no".to_owned()), (name("g2"), "no".to_owned())].into();
        let lan = RingReport {
            datacenter: "dc1".to_owned(),
            members: 2,
            errors,
            ..RingReport::default()
        };
        assert_eq!(
            complaint(&[lan]).unwrap(),
            "3 errors occurred:\n\t* dc1 (LAN) error: 2/2 nodes reported failure\n\t* g1: no\n\t* g2: no\n\n"
        );
        let wan = RingReport {
            wan: true,
            members: 3,
            silent: vec![name("g3.dc1")],
            ..RingReport::default()
        };
        assert!(
            complaint(&[wan])
                .unwrap()
                .contains("* WAN error: 2/3 nodes reported success\n\t* g3.dc1: no answer")
        );
        assert_eq!(complaint(&[RingReport::default()]), None);
    }
}
