//! How plans describe service instances and reads of the catalog.

use muster_checker::Nanos;
use sim_record::syntax::words;
use std::sync::Arc;
use std::time::Duration;

/// How an instance is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// An HTTP check.
    Http {
        /// Time between runs.
        interval: Duration,
        /// How long a run may take.
        timeout: Duration,
    },
    /// A TTL check.
    Ttl(Duration),
    /// An HTTP check that has all further settings too.
    TunedHttp {
        /// Time between runs.
        interval: Duration,
        /// How long a run may take.
        timeout: Duration,
        /// `success_before_passing`.
        successes: u32,
        /// `failures_before_warning`.
        warnings: u32,
        /// `failures_before_critical`.
        failures: u32,
    },
}

/// The timing and the thresholds of an HTTP check, as in [`Probe::TunedHttp`].
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the variant describes them")]
pub struct HttpTiming {
    pub interval: Duration,
    pub timeout: Duration,
    pub successes: u32,
    pub warnings: u32,
    pub failures: u32,
}

impl Probe {
    /// `None` for a TTL check.
    pub fn http(self) -> Option<HttpTiming> {
        let (interval, timeout, [successes, warnings, failures]) = match self {
            Probe::Ttl(_) => return None,
            Probe::Http { interval, timeout } => (interval, timeout, [1; 3]),
            Probe::TunedHttp {
                interval,
                timeout,
                successes,
                warnings,
                failures,
            } => (interval, timeout, [successes, warnings, failures]),
        };
        Some(HttpTiming {
            interval,
            timeout,
            successes,
            warnings,
            failures,
        })
    }

    /// The longest time from a change of health to the check's result.
    ///
    /// HTTP: the change comes right after a run, the next run starts one interval later, and may take the timeout to
    /// fail. A threshold adds further runs. TTL: the whole TTL after the last update.
    pub fn verdict_within(self) -> Nanos {
        let longest = match (self, self.http()) {
            (Probe::Ttl(ttl), _) => ttl,
            (_, http) => {
                let http = http.expect("it is no TTL check");
                http.interval * http.successes.max(http.failures) + http.timeout
            }
        };
        longest.as_nanos() as Nanos
    }
}

/// How the endpoint of an HTTP check responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointBehavior {
    /// Responds with 200.
    Well,
    /// Responds with 429.
    Busy,
    /// Responds with 500.
    Broken,
    /// Never responds.
    Mute,
}

/// The endpoint and filter of a catalog read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// `health/service`.
    Health {
        /// The service name in the path.
        service: Arc<str>,
        /// The filter on its instances.
        which: InstanceFilter,
    },
    /// `catalog/service`.
    Instances {
        /// The service name in the path.
        service: Arc<str>,
        /// The filter on its instances.
        which: InstanceFilter,
    },
    /// `catalog/services`.
    Services,
    /// `catalog/nodes`.
    Nodes,
}

/// A filter on the instances of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceFilter {
    /// Instances of any status.
    All,
    /// Passing instances (`?passing`).
    Passing,
    /// Instances with this tag (`?tag`).
    Tagged(Arc<str>),
    /// Instances with this tag, selected by an expression (`?filter`).
    Filtered(Arc<str>),
}

/// The consistency mode of a catalog read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Staleness {
    /// The default mode.
    Fresh,
    /// `?stale`: any server's local state.
    Stale,
    /// `?cached`: the agent's cache.
    Cached,
}

words!(EndpointBehavior, "an endpoint's behavior"; "well" => Well, "busy" => Busy, "broken" => Broken, "mute" => Mute);
words!(Probe, "a check"; "http" => Http { interval "timeout", timeout }, "ttl" => Ttl(ttl),
    "tuned-http" => TunedHttp { interval "timeout", timeout "successes", successes "warnings", warnings "failures", failures },
);
words!(Staleness, "a mode of reading"; "default" => Fresh, "stale" => Stale, "cached" => Cached);
words!(InstanceFilter, "a choice of instances"; "all" => All, "passing" => Passing, "tag" => Tagged(tag), "filter" => Filtered(tag));
words!(Subject, "something to watch";
    "health" => Health { service, which }, "instances" => Instances { service, which }, "services" => Services, "nodes" => Nodes,
);
