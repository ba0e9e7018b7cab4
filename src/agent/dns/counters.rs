//! Counts DNS questions and their outcomes, for metrics.

use crate::api::metrics::Metric;
use crate::dns::RefusalReason;
use std::sync::atomic::{AtomicU64, Ordering};

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::agent) enum CountedEvent {
    /// A question about the zone was answered.
    DomainQuery,
    /// A reverse look-up was answered.
    PtrQuery,
    /// An answer was older than 5 s.
    StaleQuery,
    /// A question was passed to recursors.
    RecursiveQuery,
    /// No recursor gave an answer.
    RecursionFailed,
    /// What came back from a recursor was no answer to what it was asked.
    RecursorMismatch,
    /// Nothing was known to answer from.
    ServerFailure,
    /// Questions that had to wait were too many: this one was dropped or told so.
    Overloaded,
    /// An answer was held back, its network having had enough of them.
    RateLimited,
    /// Such an answer was sent cut short instead, so that an honest asker comes back over TCP.
    RateSlipped,
    /// A TCP connection was refused, there being too many.
    ConnectionRefused,
    /// A TCP connection was given up: a length that lies, or an asker too slow.
    ConnectionCut,
    /// An answer could not be sent.
    SendFailed,
}

const EVENTS: [(CountedEvent, &str); 13] = [
    (CountedEvent::DomainQuery, "dns.domain_query"),
    (CountedEvent::PtrQuery, "dns.ptr_query"),
    (CountedEvent::StaleQuery, "dns.stale_queries"),
    (CountedEvent::RecursiveQuery, "dns.recursor_query"),
    (CountedEvent::RecursionFailed, "dns.recursor_failed"),
    (CountedEvent::RecursorMismatch, "dns.recursor_mismatch"),
    (CountedEvent::ServerFailure, "dns.server_failure"),
    (CountedEvent::Overloaded, "dns.overloaded"),
    (CountedEvent::RateLimited, "dns.rate_limited"),
    (CountedEvent::RateSlipped, "dns.rate_slipped"),
    (CountedEvent::ConnectionRefused, "dns.connection_refused"),
    (CountedEvent::ConnectionCut, "dns.connection_cut"),
    (CountedEvent::SendFailed, "dns.send_failed"),
];

/// Reasons for which messages are refused, by their place below.
const REASONS: [RefusalReason; 10] = [
    RefusalReason::Short,
    RefusalReason::Answer,
    RefusalReason::Operation,
    RefusalReason::Questions,
    RefusalReason::Name,
    RefusalReason::Class,
    RefusalReason::Transfer,
    RefusalReason::Records,
    RefusalReason::Edns,
    RefusalReason::Version,
];

/// One task's counts, on cache lines of their own: tasks on several processors count without getting in each other's
/// way.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(in crate::agent) struct DnsCounters {
    events: [AtomicU64; EVENTS.len()],
    refused: [AtomicU64; REASONS.len()],
}

impl DnsCounters {
    pub(super) fn count(&self, event: CountedEvent) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn refuse(&self, reason: RefusalReason) {
        let at = REASONS.iter().position(|known| *known == reason).expect("every reason has its place");
        self.refused[at].fetch_add(1, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(super) fn of(&self, event: CountedEvent) -> u64 {
        self.events[event as usize].load(Ordering::Relaxed)
    }
}

/// All counts together; reasons for which nothing was ever refused are left out.
pub(super) fn metrics<'a>(counters: impl Iterator<Item = &'a DnsCounters> + Clone) -> Vec<Metric> {
    let total = |of: &dyn Fn(&DnsCounters) -> &AtomicU64| counters.clone().map(|one| of(one).load(Ordering::Relaxed)).sum::<u64>();
    let mut metrics = Vec::new();
    for (event, name) in EVENTS {
        metrics.push(Metric::total(name, total(&|one| &one.events[event as usize])));
    }
    for (at, reason) in REASONS.iter().enumerate() {
        let count = total(&|one| &one.refused[at]);
        metrics.extend((count > 0).then(|| Metric::total("dns.refused", count).labelled("reason", reason.as_str())));
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::{CountedEvent, DnsCounters, EVENTS, REASONS, metrics};
    use crate::api::metrics::Reading;
    use crate::dns::RefusalReason;

    #[test]
    fn every_event_and_reason_has_its_own_place() {
        for (at, (event, name)) in EVENTS.iter().enumerate() {
            assert_eq!(*event as usize, at, "{name}");
        }
        for (at, reason) in REASONS.iter().enumerate() {
            assert_eq!(*reason as usize, at);
        }
    }

    #[test]
    fn the_counts_of_several_tasks_are_told_as_one() {
        let (one, other) = (DnsCounters::default(), DnsCounters::default());
        one.count(CountedEvent::PtrQuery);
        other.count(CountedEvent::PtrQuery);
        other.refuse(RefusalReason::Class);
        assert_eq!(one.of(CountedEvent::PtrQuery), 1);
        let mut told = metrics([&one, &other].into_iter());
        told.retain(|metric| metric.reading != Reading::Total(0.0));
        let shown: Vec<_> = told.iter().map(|metric| (metric.name.as_str(), metric.labels.get("reason"), &metric.reading)).collect();
        let class = "class".to_owned();
        assert_eq!(shown, [("dns.ptr_query", None, &Reading::Total(2.0)), ("dns.refused", Some(&class), &Reading::Total(1.0))]);
    }
}
