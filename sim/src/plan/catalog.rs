//! How plans describe service instances and reads of the catalog.

use crate::checker::Nanos;
use crate::record::syntax::words;
use std::sync::Arc;
use std::time::Duration;

/// How an instance is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// By HTTP.
    Http {
        /// Time between runs.
        interval: Duration,
        /// How long a run may take.
        timeout: Duration,
    },
    /// It has to say that it is well.
    Ttl(Duration),
}

impl Probe {
    /// The longest that a verdict may take after the truth has changed.
    ///
    /// HTTP: the truth changes right after a run has asked; the next begins an interval after the last, and takes up to
    /// the timeout to fail. TTL: the whole TTL after the last news.
    pub fn verdict_within(self) -> Nanos {
        let longest = match self {
            Probe::Http { interval, timeout } => interval + timeout,
            Probe::Ttl(ttl) => ttl,
        };
        longest.as_nanos() as Nanos
    }
}

/// How an endpoint answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointBehavior {
    /// 200.
    Well,
    /// 429.
    Busy,
    /// 500.
    Broken,
    /// It never answers.
    Mute,
}

/// What a read is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// `health/service`.
    Health {
        /// The service.
        service: Arc<str>,
        /// Which of its instances.
        which: InstanceFilter,
    },
    /// `catalog/service`.
    Instances {
        /// The service.
        service: Arc<str>,
        /// Which of its instances.
        which: InstanceFilter,
    },
    /// `catalog/services`.
    Services,
    /// `catalog/nodes`.
    Nodes,
}

/// Which instances are asked for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceFilter {
    /// Instances of any status.
    All,
    /// Those that pass (`passing`).
    Passing,
    /// Those with a tag (`tag`).
    Tagged(Arc<str>),
    /// Those with a tag, by an expression (`filter`).
    Filtered(Arc<str>),
}

/// Whether a read may be answered from the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Staleness {
    /// It may not.
    Fresh,
    /// It may, by any server.
    Stale,
    /// It may, by the agent that is asked, from what it keeps (`cached`).
    Cached,
}

words!(EndpointBehavior, "an endpoint's behavior"; "well" => Well, "busy" => Busy, "broken" => Broken, "mute" => Mute);
words!(Probe, "a check"; "http" => Http { interval "timeout", timeout }, "ttl" => Ttl(ttl));
words!(Staleness, "a mode of reading"; "default" => Fresh, "stale" => Stale, "cached" => Cached);
words!(InstanceFilter, "a choice of instances"; "all" => All, "passing" => Passing, "tag" => Tagged(tag), "filter" => Filtered(tag));
words!(Subject, "something to watch";
    "health" => Health { service, which }, "instances" => Instances { service, which }, "services" => Services, "nodes" => Nodes,
);
