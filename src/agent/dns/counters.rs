//! Counts DNS queries and their outcomes, for metrics.

use muster_api::metrics::Metric;
use muster_dns::RefusalReason;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CountedEvent {
    /// A query in our domain was answered.
    DomainQuery,
    /// A reverse lookup was answered.
    PtrQuery,
    /// An answer was older than 5 s.
    StaleQuery,
    /// A query was forwarded to recursors.
    RecursiveQuery,
    /// No recursor answered.
    RecursionFailed,
    /// A recursor's response did not match the query.
    RecursorMismatch,
    /// There was no data to answer from.
    ServerFailure,
    /// Too many queries were waiting, so this one was dropped or refused.
    Overloaded,
    /// Response rate limiting dropped a response.
    RateLimited,
    /// Response rate limiting sent a truncated response, so that a real client retries over TCP.
    RateSlipped,
    /// A TCP connection was refused at the connection limit.
    ConnectionRefused,
    /// A TCP connection was closed for a wrong length prefix or a slow client.
    ConnectionCut,
    /// A response could not be sent.
    SendFailed,
    /// A response left out instances, or other records than addresses.
    PartialAnswer,
    /// A response had only some of the addresses.
    SampledAnswer,
}

const EVENTS: [(CountedEvent, &str); 15] = [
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
    (CountedEvent::PartialAnswer, "dns.partial_answers"),
    (CountedEvent::SampledAnswer, "dns.sampled_answers"),
];

/// The reasons for refusing a message, in the order of their counters.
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

/// One task's counters, on their own cache lines to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct DnsCounters {
    events: [AtomicU64; EVENTS.len()],
    refused: [AtomicU64; REASONS.len()],
}

impl DnsCounters {
    pub(super) fn total(&self, event: CountedEvent) -> u64 {
        self.events[event as usize].load(Ordering::Relaxed)
    }

    pub(super) fn count(&self, event: CountedEvent) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn refuse(&self, reason: RefusalReason) {
        let at = REASONS
            .iter()
            .position(|known| *known == reason)
            .expect("every reason has its place");
        self.refused[at].fetch_add(1, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(super) fn of(&self, event: CountedEvent) -> u64 {
        self.events[event as usize].load(Ordering::Relaxed)
    }
}

/// The sums over all tasks. Refusal reasons that never occurred are omitted.
pub(super) fn metrics<'a>(counters: impl Iterator<Item = &'a DnsCounters> + Clone) -> Vec<Metric> {
    let total = |of: &dyn Fn(&DnsCounters) -> &AtomicU64| {
        counters
            .clone()
            .map(|one| of(one).load(Ordering::Relaxed))
            .sum::<u64>()
    };
    let mut metrics = Vec::new();
    for (event, name) in EVENTS {
        metrics.push(Metric::total(
            name,
            total(&|one| &one.events[event as usize]),
        ));
    }
    for (at, reason) in REASONS.iter().enumerate() {
        let count = total(&|one| &one.refused[at]);
        metrics.extend(
            (count > 0)
                .then(|| Metric::total("dns.refused", count).labelled("reason", reason.as_str())),
        );
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::{CountedEvent, DnsCounters, EVENTS, REASONS, metrics};
    use muster_api::metrics::Reading;
    use muster_dns::RefusalReason;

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
        let mut reported = metrics([&one, &other].into_iter());
        reported.retain(|metric| metric.reading != Reading::Total(0.0));
        let shown: Vec<_> = reported
            .iter()
            .map(|metric| {
                (
                    metric.name.as_str(),
                    metric.labels.get("reason"),
                    &metric.reading,
                )
            })
            .collect();
        let class = "class".to_owned();
        assert_eq!(
            shown,
            [
                ("dns.ptr_query", None, &Reading::Total(2.0)),
                ("dns.refused", Some(&class), &Reading::Total(1.0))
            ]
        );
    }
}
