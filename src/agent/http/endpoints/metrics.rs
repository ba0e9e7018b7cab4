//! `/v1/agent/metrics`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::documents::Documents;
use crate::http::reply::{self, HttpReply};
use crate::http::settings::HttpSettings;
use crate::http::telemetry::Telemetry;
use crate::support::connections::{ConnectionPhase, Connections};
use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode};
use muster_acl::{Resource, Rights};
use muster_api::ApiError;
use muster_api::metrics::{Metric, Names, Reading, to_json, to_prometheus};
use muster_api::proxy::ProxyStatus;
use muster_config::TelemetryTuning;
use muster_model::{CheckStatus, Instant};
use muster_node::access::sees_local_check;
use muster_runtime::Runtime;
use std::sync::Arc;

pub(super) fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let prometheus =
        call.params.value("format") == Some("prometheus") || accepts_prometheus(call.headers);
    if prometheus && !call.settings.telemetry.prometheus {
        return Err(ApiError::new(
            415,
            "Prometheus is not enabled since its retention time is not positive",
        ));
    }
    let RequestContext {
        backend,
        settings,
        connections,
        telemetry,
        documents,
        ..
    } = *call;
    let metrics = MetricSources {
        backend,
        settings,
        connections,
        telemetry,
        documents,
    }
    .gather(R::now(), rights);
    let TelemetryTuning {
        prefix, hostname, ..
    } = &call.settings.telemetry;
    let names = Names {
        prefix,
        hostname: hostname.as_deref(),
    };
    if prometheus {
        return Ok(reply::of_type(
            "text/plain; version=0.0.4; charset=utf-8",
            to_prometheus(&names, &metrics).into(),
        ));
    }
    Ok(reply::document(
        StatusCode::OK,
        to_json(call.layout, R::wall(), &names, &metrics),
    ))
}

pub(in crate::http) struct MetricSources<'a, B> {
    pub backend: &'a B,
    pub settings: &'a HttpSettings,
    pub connections: &'a Connections,
    pub telemetry: &'a Telemetry,
    pub documents: &'a Arc<Documents>,
}

impl<B: Backend> MetricSources<'_, B> {
    /// The metrics that `rights` may read and the operator's filter allows, grouped by name.
    pub fn gather(&self, now: Instant, rights: &Rights) -> Vec<Metric> {
        let mut metrics = self.backend.metrics();
        metrics.retain(|metric| {
            metric
                .labels
                .get("service")
                .is_none_or(|service| rights.allows(Resource::Service.read(), service))
        });
        metrics.push(Metric::gauge(
            "http.blocking_queries",
            self.connections.count_in(ConnectionPhase::Parked) as f64,
        ));
        metrics.push(Metric::gauge(
            "http.connections",
            self.connections.count() as f64,
        ));
        metrics.push(Metric::total(
            "work.bytes_encoded",
            self.documents.bytes_encoded(),
        ));
        metrics.extend(self.documents.responses.metrics());
        metrics.extend(self.telemetry.metrics(now));
        metrics.extend(
            self.telemetry
                .catalog_requests(self.backend.node_name().as_str()),
        );
        metrics.extend(check_gauges(self.backend, rights));
        metrics.extend(
            super::proxy::visible(self.backend, rights)
                .iter()
                .flat_map(ProxyStatus::metrics),
        );
        let (live, prefix) = (
            self.settings.live.load_full(),
            &self.settings.telemetry.prefix,
        );
        metrics.retain(|metric| {
            live.metric_filter
                .allows(&format!("{prefix}.{}", metric.name))
        });
        metrics.sort_by(|one, other| one.name.cmp(&other.name));
        metrics
    }
}

/// One gauge per local check that `rights` may read. Values follow the exit codes of script checks.
fn check_gauges(backend: &impl Backend, rights: &Rights) -> Vec<Metric> {
    let view = backend.local();
    let visible = view
        .checks
        .iter()
        .filter(|(_, check)| sees_local_check(check, &view, backend.node_name(), rights));
    let gauges = visible.map(|(id, check)| {
        let service_id = check.definition.service_id.as_str();
        let service = view
            .services
            .get(service_id)
            .map_or("", |service| &service.spec.name);
        let labels = [
            ("check", &**id),
            ("service", service),
            ("service_id", service_id),
        ];
        let labels = labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let value = match check.status {
            CheckStatus::Passing => 0.0,
            CheckStatus::Warning => 1.0,
            CheckStatus::Critical => 2.0,
        };
        Metric {
            name: "agent.check.status".to_owned(),
            labels,
            reading: Reading::Gauge(value),
        }
    });
    gauges.collect()
}

fn accepts_prometheus(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|kind| {
        kind.trim().starts_with("application/openmetrics-text") || kind.contains("version=0.0.4")
    })
}
