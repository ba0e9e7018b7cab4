//! Request counts and latencies per route.

use super::routes::{Catalog, Endpoint, ROUTES, Verb};
use muster_api::metrics::Metric;
use muster_model::Instant;
use muster_raft::SharedMeter;

/// One meter for each route and verb.
#[derive(Debug)]
pub(super) struct Telemetry {
    meters: Vec<SharedMeter>,
}

impl Telemetry {
    pub(super) fn new() -> Telemetry {
        Telemetry {
            meters: (0..ROUTES.len() * Verb::ALL.len())
                .map(|_| SharedMeter::default())
                .collect(),
        }
    }

    /// Records a response of the route with index `route`.
    pub(super) fn answered(&self, route: usize, verb: Verb, began: Instant, now: Instant) {
        self.meters[route * Verb::ALL.len() + verb as usize].record(now.since(began), now);
    }

    /// The latencies of the routes that have been used, in milliseconds.
    pub(super) fn metrics(&self, now: Instant) -> Vec<Metric> {
        let moved = self
            .meters
            .iter()
            .enumerate()
            .filter(|(_, meter)| meter.count() > 0);
        let metrics = moved.map(|(at, meter)| {
            let (route, verb) = (
                &ROUTES[at / Verb::ALL.len()],
                Verb::ALL[at % Verb::ALL.len()],
            );
            let path = route.path.trim_start_matches('/').replace('/', "_");
            meter
                .metric("api.http", now)
                .labelled("method", verb.as_str())
                .labelled("path", path)
        });
        metrics.collect()
    }

    /// The catalog requests again, under Consul's metric names.
    pub(super) fn catalog_requests(&self, node: &str) -> Vec<Metric> {
        let metrics = ROUTES
            .iter()
            .zip(self.meters.chunks(Verb::ALL.len()))
            .filter_map(|(route, meters)| {
                let name = match route.endpoint {
                    Endpoint::Catalog(Catalog::Register) => "client.api.catalog_register",
                    Endpoint::Catalog(Catalog::Deregister) => "client.api.catalog_deregister",
                    Endpoint::Catalog(Catalog::Datacenters) => "client.api.catalog_datacenters",
                    Endpoint::Catalog(Catalog::Nodes) => "client.api.catalog_nodes",
                    Endpoint::Catalog(Catalog::Services) => "client.api.catalog_services",
                    Endpoint::Catalog(Catalog::Service) => "client.api.catalog_service_nodes",
                    Endpoint::Catalog(Catalog::Node) => "client.api.catalog_node_services",
                    Endpoint::Catalog(Catalog::NodeServices) => {
                        "client.api.catalog_node_service_list"
                    }
                    _ => return None,
                };
                Some(
                    Metric::total(name, meters.iter().map(SharedMeter::count).sum())
                        .labelled("node", node),
                )
            });
        metrics.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Telemetry;
    use crate::http::routes::{RoutePattern, Verb, find};
    use muster_api::metrics::{INTERVAL, Reading};
    use muster_model::Instant;
    use std::time::Duration;

    #[test]
    fn answers_are_counted_by_interval_and_in_all() {
        let RoutePattern::EndpointRoute(kv) = find(b"/v1/kv/a") else {
            panic!("kv is served")
        };
        let telemetry = Telemetry::new();
        for millis in 1..=100 {
            telemetry.answered(
                kv,
                Verb::Put,
                Instant::ZERO,
                Instant::ZERO + Duration::from_millis(millis),
            );
        }
        let totals = |at: Duration| match &telemetry.metrics(Instant::ZERO + at)[..] {
            [metric] => match &metric.reading {
                Reading::Sample(totals) => (
                    metric.labels["method"].clone(),
                    metric.labels["path"].clone(),
                    totals.clone(),
                ),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        let (method, path, now) = totals(Duration::from_secs(1));
        assert_eq!(
            (
                method.as_str(),
                path.as_str(),
                now.count,
                now.interval.count
            ),
            ("PUT", "v1_kv_", 100, 0)
        );
        let (_, _, next) = totals(INTERVAL);
        assert_eq!(
            (
                next.count,
                next.interval.count,
                next.interval.min,
                next.interval.max
            ),
            (100, 100, 1.0, 100.0)
        );
        for (got, want) in next.quantiles.iter().zip([50.0, 90.0, 99.0]) {
            assert!((want..want * 1.2).contains(got), "{got} for {want}");
        }
        assert_eq!(totals(INTERVAL * 2).2.interval.count, 0);
        assert_eq!(totals(INTERVAL * 9).2.count, 100);
    }
}
