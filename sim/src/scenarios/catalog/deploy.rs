//! Clients that register and deregister instances and toggle maintenance, retrying each request until it is
//! acknowledged; and one that writes to the catalog directly.

use super::plan::{CatalogBypass, CatalogPlan, SERVICES};
use super::recorder::CatalogRecorder;
use super::sidecar::port;
use crate::harness::workload::Connection;
use bytes::Bytes;
use hyper::Method;
use muster_runtime::sleep;
use serde_json::json;
use sim_invariants::catalog::observed::{Instance, InstanceOp};
use sim_plan::catalog::Probe;
use sim_world as world;
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// A registration waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long after the end of the workload a request is still retried.
const OVERTIME: Duration = Duration::from_secs(20);

/// Sleeps until `at` after the start of the run.
pub async fn until(recorder: &CatalogRecorder, at: Duration) {
    while let Some(left) = at
        .checked_sub(recorder.passed())
        .filter(|left| !left.is_zero())
    {
        sleep::<Sim>(left).await;
    }
}

/// Sends all requests of one instance.
pub async fn deploy(number: usize, plan: Arc<CatalogPlan>, recorder: CatalogRecorder) {
    let instance = &plan.instances[number];
    let mut connection = Connection::new(instance.agent);
    for order in &plan.orders[number] {
        until(&recorder, order.at).await;

        // An attempt that has timed out must not overtake this request.
        let me = world::me();
        while world::with(|w| w.connections.may_deliver_late(me, instance.agent)) {
            if recorder.passed() > plan.until + OVERTIME {
                return;
            }
            sleep::<Sim>(RETRY_DELAY).await;
        }

        let (path, body) = request(number, instance, order.what);
        let written = recorder.order(number, order.what);
        loop {
            if recorder.passed() > plan.until + OVERTIME {
                return;
            }
            if let Ok(reply) = connection
                .ask(Method::PUT, &path, body.clone(), TIMEOUT)
                .await
            {
                match reply.status {
                    200 => break,
                    // An earlier attempt without a response took effect.
                    404 if order.what == InstanceOp::Deregister => break,
                    400 | 405 => {
                        return recorder.malformed(refusal(instance, order.what, &reply.body));
                    }
                    _ => {}
                }
            }
            sleep::<Sim>(RETRY_DELAY).await;
        }
        recorder.order_done(written);
    }
}

fn refusal(instance: &Instance, action: InstanceOp, body: &[u8]) -> String {
    format!(
        "{action:?} of {} on {} was refused: {}",
        instance.id,
        instance.agent,
        body.escape_ascii()
    )
}

fn request(number: usize, instance: &Instance, action: InstanceOp) -> (String, Bytes) {
    let id = &instance.id;
    match action {
        InstanceOp::Register(tags) => (
            "/v1/agent/service/register".to_owned(),
            registration(number, instance, tags),
        ),
        InstanceOp::Deregister => (format!("/v1/agent/service/deregister/{id}"), Bytes::new()),
        InstanceOp::MaintenanceOn => (
            format!("/v1/agent/service/maintenance/{id}?enable=true&reason=planned"),
            Bytes::new(),
        ),
        InstanceOp::MaintenanceOff => (
            format!("/v1/agent/service/maintenance/{id}?enable=false"),
            Bytes::new(),
        ),
    }
}

/// The body that registers an instance with its check.
pub fn registration(number: usize, instance: &Instance, tags: u32) -> Bytes {
    let check = match instance.probe {
        Probe::Http { interval, timeout } => json!({
            "HTTP": format!("http://127.0.0.1:{}/health", port(number)),
            "Interval": format!("{}ms", interval.as_millis()),
            "Timeout": format!("{}ms", timeout.as_millis()),
        }),
        Probe::TunedHttp {
            interval,
            timeout,
            successes,
            warnings,
            failures,
        } => json!({
            "HTTP": format!("http://127.0.0.1:{}/health", port(number)),
            "Interval": format!("{}ms", interval.as_millis()),
            "Timeout": format!("{}ms", timeout.as_millis()),
            "SuccessBeforePassing": successes,
            "FailuresBeforeWarning": warnings,
            "FailuresBeforeCritical": failures,
            "Status": "critical",
            "Method": "OPTIONS",
            "Header": {"X-Probe": ["1"]},
            "DisableRedirects": true,
            "OutputMaxSize": 24,
            "Notes": "tuned",
            "DeregisterCriticalServiceAfter": "30m",
        }),
        Probe::Ttl(ttl) => json!({"TTL": format!("{}ms", ttl.as_millis())}),
    };
    let body = json!({
        "ID": &*instance.id,
        "Name": &*instance.service,
        "Tags": [format!("v{tags}")],
        "Port": port(number),
        "Check": check,
    });
    body.to_string().into()
}

/// Writes to the catalog directly. The outcome is read from the log.
pub async fn meddle(plan: Arc<CatalogPlan>, recorder: CatalogRecorder) {
    for meddling in &plan.meddlings {
        until(&recorder, meddling.at).await;
        let mut connection = Connection::new(meddling.what.0);
        let (path, body) = match meddling.what.1 {
            CatalogBypass::Wipe(number) => {
                recorder.wipe(number);
                let instance = &plan.instances[number];
                (
                    "/v1/catalog/deregister",
                    json!({"Node": instance.agent.to_string(), "ServiceID": &*instance.id}),
                )
            }
            CatalogBypass::External(which, passes) => {
                ("/v1/catalog/register", external(which, passes))
            }
            CatalogBypass::Gone(which) => (
                "/v1/catalog/deregister",
                json!({"Node": external_name(which)}),
            ),
        };
        if let Ok(reply) = connection
            .ask(Method::PUT, path, body.to_string().into(), TIMEOUT)
            .await
            && (400..500).contains(&reply.status)
        {
            recorder.malformed(format!(
                "{path} {body} was refused: {} {}",
                reply.status,
                reply.body.escape_ascii()
            ));
        }
    }
}

fn external_name(which: u8) -> String {
    format!("ext-{which}")
}

fn external(which: u8, passes: bool) -> serde_json::Value {
    let service = SERVICES[usize::from(which) % SERVICES.len()];
    let id = format!("{service}-outside");
    json!({
        "Node": external_name(which),
        "Address": format!("192.0.2.{which}"),
        "Service": {"ID": id, "Service": service, "Port": 80, "Tags": ["v1"]},
        "Check": {"CheckID": "seen", "Name": "seen from afar", "ServiceID": id, "Status": if passes { "passing" } else { "critical" }},
    })
}
