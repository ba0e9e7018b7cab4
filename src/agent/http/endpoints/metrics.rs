//! `/v1/agent/metrics`.

use super::RequestContext;
use crate::acl::Rights;
use crate::agent::http::backend::Backend;
use crate::agent::http::reply::{self, HttpReply};
use crate::api::ApiError;
use crate::api::metrics::{Metric, Names, Reading, to_json, to_prometheus};
use crate::api::proxy::ProxyStatus;
use crate::config::TelemetryTuning;
use crate::logic::access::sees_local_check;
use crate::model::CheckStatus;
use crate::runtime::Runtime;
use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode};

pub(super) fn answer<R: Runtime, B: Backend>(call: &RequestContext<'_, B>, rights: &Rights) -> Result<HttpReply, ApiError> {
    let prometheus = call.params.value("format") == Some("prometheus") || accepts_prometheus(call.headers);
    if prometheus && !call.settings.telemetry.prometheus {
        return Err(ApiError::new(415, "Prometheus is not enabled since its retention time is not positive"));
    }
    let mut metrics = call.backend.metrics();
    metrics.push(Metric::gauge("http.connections", call.connections.count() as f64));
    metrics.push(Metric::gauge("work.bytes_encoded", call.documents.bytes_encoded() as f64));
    metrics.extend(call.telemetry.metrics(R::now()));
    metrics.extend(check_gauges(call.backend, rights));
    metrics.extend(super::proxy::visible(call.backend, rights).iter().flat_map(ProxyStatus::metrics));
    let TelemetryTuning { prefix, hostname, .. } = &call.settings.telemetry;
    let names = Names { prefix, hostname: hostname.as_deref() };
    if prometheus {
        return Ok(reply::of_type("text/plain; version=0.0.4; charset=utf-8", to_prometheus(&names, &metrics).into()));
    }
    Ok(reply::document(StatusCode::OK, to_json(call.layout, R::wall(), &names, &metrics)))
}

/// One gauge for each check of the agent that `rights` may see, with the exit codes of check scripts as values.
fn check_gauges(backend: &impl Backend, rights: &Rights) -> Vec<Metric> {
    let view = backend.local();
    let visible = view.checks.iter().filter(|(_, check)| sees_local_check(check, &view, backend.node_name(), rights));
    let gauges = visible.map(|(id, check)| {
        let service_id = check.definition.service_id.as_str();
        let service = view.services.get(service_id).map_or("", |service| &service.spec.name);
        let labels = [("check", &**id), ("service", service), ("service_id", service_id)];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let value = match check.status {
            CheckStatus::Passing => 0.0,
            CheckStatus::Warning => 1.0,
            CheckStatus::Critical => 2.0,
        };
        Metric { name: "agent.check.status".to_owned(), labels, reading: Reading::Gauge(value) }
    });
    gauges.collect()
}

fn accepts_prometheus(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .any(|kind| kind.trim().starts_with("application/openmetrics-text") || kind.contains("version=0.0.4"))
}
