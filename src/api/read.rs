//! The parameters every read shares: consistency, blocking, datacenter.

use super::params::Params;
use super::{ApiError, number};
use muster_model::{Index, Requester, duration};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The consistency mode of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReadMode {
    /// Served by the leader while its lease is valid.
    #[default]
    Default,
    /// The leader first confirms its leadership with a quorum.
    Consistent,
    /// Served by any server from its local state.
    Stale {
        /// Maximum staleness; beyond it the read goes to the leader.
        max_age: Option<Duration>,
    },
}

/// The options of a read query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadOptions {
    /// The consistency mode.
    pub mode: ReadMode,
    /// Block until the result changes after this index; 0 returns immediately.
    pub min_index: Index,
    /// The blocking timeout, capped at the server's maximum; `None` uses the server's default.
    pub wait: Option<Duration>,
    /// The target datacenter; `None` for the agent's own.
    pub dc: Option<String>,
    /// Set if the agent may respond from its cache (`cached`).
    pub cached: Option<CacheControl>,
    /// The caller's identity. Carried separately in RPCs, because older releases decode this struct.
    #[serde(skip)]
    pub requester: Requester,
    /// Whether a large list may come in pages. In RPCs the method says so.
    #[serde(skip)]
    pub takes_pages: bool,
}

/// The `Cache-Control` header of a request with `cached`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheControl {
    /// `max-age`: older entries are refetched; zero means `must-revalidate`. `None` accepts any age.
    pub max_age: Option<Duration>,
    /// `stale-if-error`: maximum age of an entry served when refetching fails. `None` accepts any age.
    pub stale_if_error: Option<Duration>,
}

impl CacheControl {
    /// Reads the header; directives of other kinds are ignored.
    ///
    /// # Errors
    /// An age that is not a number of seconds.
    pub fn parse(header: &str) -> Result<CacheControl, ApiError> {
        let seconds = |age| match number::parse_u64(age) {
            Ok(seconds) => Ok(Some(Duration::from_secs(seconds))),
            Err(_) => Err(ApiError::bad_request("Invalid Cache-Control header.")),
        };
        let mut control = CacheControl::default();
        for directive in header.split(',').map(str::trim) {
            if let Some(age) = directive.strip_prefix("max-age=") {
                control.max_age = seconds(age)?;
            } else if let Some(age) = directive.strip_prefix("stale-if-error=") {
                control.stale_if_error = seconds(age)?;
            } else if directive == "must-revalidate" {
                control.max_age = Some(Duration::ZERO);
            }
        }
        Ok(control)
    }
}

impl ReadOptions {
    /// The shortest blocking timeout. Zero would mean the default.
    pub const MIN_WAIT: Duration = Duration::from_millis(1);

    /// Reads `index`, `wait`, `stale`, `consistent`, `leader`, `max_stale`, `cached` and the datacenter. The age limits
    /// for `cached` come from a header ([`CacheControl::parse`]).
    pub fn parse(params: &Params<'_>) -> Result<ReadOptions, ApiError> {
        let wait = match params.value("wait").map(duration::parse) {
            None | Some(Err(duration::DurationError::Negative(_))) => None,
            Some(Ok(wait)) => Some(wait),
            Some(Err(_)) => return Err(ApiError::bad_request("Invalid wait time")),
        };
        let min_index = match params.value("index").map(number::parse_u64) {
            None => 0,
            Some(index) => index.map_err(|_| ApiError::bad_request("Invalid index"))?,
        };
        let cached = params.switch("cached").then(CacheControl::default);
        Ok(ReadOptions {
            requester: Requester::Anonymous,
            mode: mode(params)?,
            min_index,
            wait,
            dc: datacenter(params),
            cached,
            takes_pages: false,
        })
    }
}

fn mode(params: &Params<'_>) -> Result<ReadMode, ApiError> {
    let max_age = match params.value("max_stale").map(duration::parse) {
        None | Some(Err(duration::DurationError::Negative(_))) => None,
        Some(Ok(age)) => Some(age).filter(|age| !age.is_zero()),
        Some(Err(_)) => {
            let value = muster_model::quote(params.value("max_stale").unwrap_or_default());
            return Err(ApiError::bad_request(format!(
                "Invalid max_stale value {value}"
            )));
        }
    };
    let stale = params.switch("stale") || max_age.is_some();
    match (stale, params.switch("consistent")) {
        (true, true) => Err(ApiError::bad_request(
            "Cannot specify ?stale with ?consistent, conflicting semantics.",
        )),
        (false, true) if params.switch("cached") => Err(ApiError::bad_request(
            "Cannot specify ?cached with ?consistent, conflicting semantics.",
        )),
        (false, true) => Ok(ReadMode::Consistent),
        (true, false) => Ok(ReadMode::Stale { max_age }),
        (false, false) => Ok(ReadMode::Default),
    }
}

/// The requested datacenter. `datacenter` takes precedence over the older `dc`.
pub fn datacenter(params: &Params<'_>) -> Option<String> {
    params
        .value("datacenter")
        .or_else(|| params.value("dc"))
        .map(str::to_owned)
}

/// Rejects a request for a peer, a sameness group or any partition but the default one, which local rows would answer
/// wrongly. `header` is `X-Consul-Partition`.
pub fn check_partition(params: &Params<'_>, header: Option<&str>) -> Result<(), ApiError> {
    let refused = |place: &str, value: &str, feature: &str| {
        let value = muster_model::quote(value);
        Err(ApiError::bad_request(format!(
            "Bad request: Invalid {place} with value {value} - {feature} not supported"
        )))
    };
    let foreign = |partition: &&str| !partition.is_empty() && *partition != "default";
    if let Some(peer) = params.value("peer") {
        return refused("query parameter: \"peer\"", peer, "Cluster peering is");
    }
    if let Some(group) = params.value("sameness-group") {
        return refused(
            "query parameter: \"sameness-group\"",
            group,
            "Sameness groups are",
        );
    }
    if let Some(partition) = params.value("partition").filter(foreign) {
        return refused(
            "query parameter: \"partition\"",
            partition,
            "Partitions are",
        );
    }
    header.filter(foreign).map_or(Ok(()), |partition| {
        refused(
            "header: \"X-Consul-Partition\"",
            partition,
            "Partitions are",
        )
    })
}

/// Rejects any namespace but the default one.
pub fn check_namespace(params: &Params<'_>, header: Option<&str>) -> Result<(), ApiError> {
    let refused = |place: &str| {
        ApiError::bad_request(format!(
            "Bad request: Invalid {place} - Namespaces are a Consul Enterprise feature"
        ))
    };
    let foreign = |namespace: &&str| !namespace.is_empty() && *namespace != "default";
    if params.value("ns").filter(foreign).is_some() {
        return Err(refused("query parameter: \"ns\""));
    }
    match header.filter(foreign) {
        Some(_) => Err(refused("header: \"X-Consul-Namespace\"")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{CacheControl, ReadMode, ReadOptions, check_namespace, check_partition};
    use crate::ApiError;
    use crate::params::Params;
    use std::time::Duration;

    fn parse(query: &str) -> Result<ReadOptions, ApiError> {
        ReadOptions::parse(&Params::parse(query))
    }

    fn refusal(query: &str) -> String {
        let error = parse(query).unwrap_err();
        assert_eq!(error.status, 400);
        error.to_string()
    }

    #[test]
    fn without_parameters_the_leader_answers_at_once() {
        assert_eq!(parse("").unwrap(), ReadOptions::default());
        assert_eq!(
            parse("leader&index=&wait=").unwrap(),
            ReadOptions::default()
        );
        assert_eq!(
            parse("cached").unwrap(),
            ReadOptions {
                cached: Some(CacheControl::default()),
                ..ReadOptions::default()
            }
        );
    }

    #[test]
    fn index_and_wait_make_it_block() {
        let options = parse("index=7&wait=1m30s&dc=dc1").unwrap();
        assert_eq!(
            (options.min_index, options.wait, options.dc.as_deref()),
            (7, Some(Duration::from_secs(90)), Some("dc1"))
        );
        assert_eq!(parse("wait=-1s").unwrap().wait, None);
        assert_eq!(refusal("index=-1"), "Invalid index");
        assert_eq!(refusal("wait=10"), "Invalid wait time");
    }

    #[test]
    fn the_modes_exclude_one_another() {
        assert_eq!(
            parse("stale").unwrap().mode,
            ReadMode::Stale { max_age: None }
        );
        assert_eq!(
            parse("max_stale=5s").unwrap().mode,
            ReadMode::Stale {
                max_age: Some(Duration::from_secs(5))
            }
        );
        assert_eq!(parse("max_stale=0s").unwrap().mode, ReadMode::Default);
        assert_eq!(parse("consistent").unwrap().mode, ReadMode::Consistent);
        assert_eq!(
            refusal("stale&consistent"),
            "Cannot specify ?stale with ?consistent, conflicting semantics."
        );
        assert_eq!(
            refusal("cached&consistent"),
            "Cannot specify ?cached with ?consistent, conflicting semantics."
        );
        assert_eq!(refusal("max_stale=x"), "Invalid max_stale value \"x\"");
    }

    #[test]
    fn only_the_default_namespace_is_there() {
        assert_eq!(
            check_namespace(&Params::parse("ns=default&ns="), Some("")),
            Ok(())
        );
        assert!(
            check_namespace(&Params::parse("ns=team"), None)
                .unwrap_err()
                .text
                .contains("\"ns\"")
        );
        assert!(check_namespace(&Params::parse(""), Some("team")).is_err());
    }

    #[test]
    fn peers_and_partitions_are_rejected_by_name() {
        assert_eq!(
            check_partition(
                &Params::parse("partition=default&peer=&sameness-group="),
                Some("default")
            ),
            Ok(())
        );
        for name in ["peer", "partition", "sameness-group"] {
            let error =
                check_partition(&Params::parse(&format!("{name}=other")), None).unwrap_err();
            assert!(
                error.status == 400
                    && error
                        .text
                        .contains(&format!("\"{name}\" with value \"other\"")),
                "{error}"
            );
        }
        assert!(check_partition(&Params::parse(""), Some("other")).is_err());
    }

    #[test]
    fn ages_in_cache_control_are_seconds() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let control = CacheControl::parse("no-cache, max-age=5, stale-if-error=10").unwrap();
        assert_eq!(
            control,
            CacheControl {
                max_age: seconds(5),
                stale_if_error: seconds(10)
            }
        );
        assert_eq!(
            CacheControl::parse("must-revalidate").unwrap().max_age,
            seconds(0)
        );
        assert_eq!(CacheControl::parse("").unwrap(), CacheControl::default());
        for header in ["max-age=5s", "max-age=", "stale-if-error=-1"] {
            assert_eq!(
                CacheControl::parse(header).unwrap_err().text,
                "Invalid Cache-Control header.",
                "{header}"
            );
        }
    }
}
