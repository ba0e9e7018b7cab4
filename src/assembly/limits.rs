//! Measures the limits on members, subscriptions and connections, for the metrics, the log and `doctor`.

use super::handle::Agent;
use muster_agent::dns;
use muster_agent::node::subscriptions::MAX_SUBSCRIPTIONS;
use muster_agent::support::meters::AgentCount;
use muster_api::metrics::Metric;
use muster_config::{RequestLimitMode, RequestLimits, RequestRate};
use muster_explain::rules::{FleetLimit, LimitUse};
use muster_gossip::{MAX_ACCEPTED, MAX_MEMBERS};
use muster_model::Instant;
use muster_model::memory::MemoryOwner;
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);
/// Refusals are reported until there has been none for this long.
const RECENT: Duration = Duration::from_secs(600);

/// The last refusals at each limit.
#[derive(Debug, Default)]
pub(crate) struct RecentRefusals(Mutex<BTreeMap<FleetLimit, RefusalSpell>>);

#[derive(Debug, Default)]
struct RefusalSpell {
    /// The limit's total before this spell, and when it was last looked at.
    before: u64,
    total: u64,
    last: Instant,
}

impl RecentRefusals {
    /// Reduces the total in `measured` to the recent refusals, and logs the first of them.
    fn narrow(&self, now: Instant, measured: LimitUse) -> LimitUse {
        let mut spells = self.0.lock().expect("no panic while held");
        let spell = spells.entry(measured.limit).or_default();
        if now.since(spell.last) >= RECENT {
            spell.before = spell.total;
        }

        if measured.refused > spell.total {
            if spell.before == spell.total {
                let (limit, counts, advice) = measured.limit.texts();
                tracing::warn!(
                    limit,
                    "the limit of {} {counts} is reached, and more are refused. {advice}",
                    measured.max
                );
            }
            spell.total = measured.refused;
            spell.last = now;
        }
        LimitUse {
            refused: spell.total - spell.before,
            ..measured
        }
    }
}

impl<R: Runtime> Agent<R> {
    /// Runs until the agent stops.
    pub(super) async fn watch_limits(&self) {
        loop {
            sleep::<R>(INTERVAL).await;
            self.alarming_limits();
        }
    }

    /// The limits that are near, or have recently caused refusals.
    pub(super) fn alarming_limits(&self) -> Vec<LimitUse> {
        let measured = self.measure_limits().into_iter();
        let recent = measured.map(|it| self.0.refusals.narrow(R::now(), it));
        recent.filter(LimitUse::is_alarming).collect()
    }

    pub(super) fn limit_metrics(&self) -> Vec<Metric> {
        let mut metrics = Vec::new();

        for measured in self.measure_limits() {
            let max = Metric::gauge("limits.max", measured.max as f64);
            let refused = Metric::total("limits.refused", measured.refused);
            let used = measured
                .used
                .map(|used| Metric::gauge("limits.used", used as f64));

            let (name, ..) = measured.limit.texts();
            metrics.extend(
                [max, refused]
                    .into_iter()
                    .chain(used)
                    .map(|it| it.labelled("limit", name)),
            );
        }
        metrics
    }

    fn measure_limits(&self) -> Vec<LimitUse> {
        let gossip = self.lan().stats();
        let rpc = self.0.rpc_served.tally();
        let Some(http) = self.http().map(|http| http.connection_counts()) else {
            return Vec::new();
        };
        let config = self.0.reloaded.load();

        let mut limits = Vec::new();
        let mut measure = |limit, max: usize, used: Option<usize>, refused| {
            let used = used.map(|used| used as u64);
            limits.push(LimitUse {
                limit,
                max: max as u64,
                used,
                refused,
            });
        };

        measure(
            FleetLimit::Members,
            MAX_MEMBERS,
            Some(gossip.alive),
            gossip.members_refused,
        );
        measure(
            FleetLimit::GossipTcp,
            MAX_ACCEPTED,
            None,
            gossip.streams_refused,
        );
        measure(
            FleetLimit::DnsTcp,
            dns::MAX_CONNECTIONS,
            None,
            self.0.dns.refused_connections(),
        );
        measure(FleetLimit::Http, http.max, Some(http.open), http.over_total);
        if http.max_per_client < usize::MAX {
            measure(
                FleetLimit::HttpPerAddress,
                http.max_per_client,
                None,
                http.over_per_client,
            );
        }

        // Both borrow what is free, so being near the capacity means little.
        let ledger = R::ledger();
        let mebibytes = |owner| ledger.capacity(owner) >> 20;
        measure(
            FleetLimit::ConnectionMemory,
            mebibytes(MemoryOwner::Connections),
            None,
            ledger.refusals(MemoryOwner::Connections),
        );
        measure(
            FleetLimit::ViewMemory,
            mebibytes(MemoryOwner::Views),
            None,
            ledger.refusals(MemoryOwner::Views) + ledger.refusals(MemoryOwner::Outages),
        );

        let per_second = |interval: Duration| interval.as_secs_f64().recip().ceil() as usize;
        if !config.limits.rpc_interval.is_zero() {
            let refused = self.router().meters().total(AgentCount::CallOverRate);
            measure(
                FleetLimit::RpcRate,
                per_second(config.limits.rpc_interval),
                None,
                refused,
            );
        }

        let RequestLimits {
            mode,
            read_rate,
            write_rate,
        } = config.limits.request_limits;
        let rates = [
            (FleetLimit::ReadRate, read_rate),
            (FleetLimit::WriteRate, write_rate),
        ];
        for ((limit, rate), refused) in rates
            .into_iter()
            .zip(self.router().request_limiter().rejected())
        {
            match rate {
                _ if mode != RequestLimitMode::Enforcing => {}
                RequestRate::Limited { interval, .. } => {
                    measure(limit, per_second(interval), None, refused)
                }
                RequestRate::Zero => measure(limit, 0, None, refused),
                RequestRate::Unlimited => {}
            }
        }

        let mut agents = 0;
        if self.raft().is_some() {
            let served = self.subscriptions();
            measure(
                FleetLimit::Subscriptions,
                MAX_SUBSCRIPTIONS,
                Some(served.subscribers()),
                served.refused_subscribers(),
            );

            let per_address = config.limits.rpc_max_conns_per_client;
            if per_address < usize::MAX {
                measure(FleetLimit::RpcPerAddress, per_address, None, rpc.over_limit);
            }

            // During an election every agent connects to every server.
            agents = gossip
                .alive
                .max(rpc.connected.saturating_sub(rpc.closed) as usize);
        }
        if let Some(files) = R::open_files().for_clients() {
            measure(
                FleetLimit::OpenFiles,
                files,
                Some(agents + http.open),
                rpc.out_of_files + http.out_of_files,
            );
        }
        limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_count_until_there_has_been_none_for_a_while() {
        let recent = RecentRefusals::default();
        let at = |minute: u64, refused| {
            let measured = LimitUse {
                limit: FleetLimit::Http,
                max: 9,
                used: None,
                refused,
            };
            recent
                .narrow(Instant::ZERO + Duration::from_secs(60 * minute), measured)
                .refused
        };

        assert_eq!([at(1, 0), at(2, 3), at(9, 5), at(18, 5)], [0, 3, 5, 5]);
        assert_eq!([at(19, 5), at(20, 6)], [0, 1]);
    }
}
