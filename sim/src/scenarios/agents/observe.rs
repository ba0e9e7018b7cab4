//! Compares what the agents show with the model.

use super::{AGENTS, AgentOperator, PROMPTLY, REMOTE};
use crate::harness::dns::{self, DnsTransport};
use crate::harness::script::{eventually, request};
use hyper::Method;
use serde_json::{Value, json};
use sim_invariants::agent_model::{Expectation, Observable, filters, list};
use sim_record::HostId;
use sim_record::judgements::judged;
use sim_world as world;
use std::time::Duration;

impl AgentOperator {
    pub(super) async fn converge(&mut self, within: Duration) -> Result<(), String> {
        self.send_heartbeats().await?;
        let mut all: Vec<_> = AGENTS
            .into_iter()
            .flat_map(|host| self.model.expectations(host))
            .chain(self.model.translated(REMOTE))
            .collect();
        eventually(within, async || {
            // Each attempt begins with what failed last, so waiting costs few requests.
            for _ in 0..all.len() {
                all[0].check(&observe(all[0].host, &all[0].observable).await?)?;
                all.rotate_left(1);
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn check_filters(&mut self) -> Result<(), String> {
        let host = *self.rng.pick(&AGENTS);
        let read = async |path: &str| {
            request(host, Method::GET, path, &Value::Null)
                .await
                .map(|(_, body)| body)
        };
        for path in [
            "agent/services",
            "agent/checks",
            "catalog/nodes",
            "catalog/service/web",
            "health/service/web",
            "health/state/any",
        ] {
            let all = read(path).await?;
            let Some((filter, verdicts)) = filters::expression(&rows(&all), &mut self.rng) else {
                continue;
            };
            let escaped: String = filter.bytes().map(|byte| format!("%{byte:02x}")).collect();
            let actual = read(&format!("{path}?filter={escaped}")).await?;
            let expected: Vec<&Value> = rows(&all)
                .into_iter()
                .zip(verdicts)
                .filter_map(|(row, is_met)| is_met.then_some(row))
                .collect();

            judged("Q12-filter-by-the-rows", 1);
            if (actual.is_string() || rows(&actual) != expected) && read(path).await? == all {
                let message = format!(
                    "{path} with the filter {filter} is {actual}, and not {}",
                    json!(expected)
                );
                world::with(|w| w.fail("Q12-filter-by-the-rows", message));
            }
        }
        Ok(())
    }
}

/// A check's new output reaches the catalog within `check_update_interval`, although its status stays.
pub(super) async fn outputs(host: HostId) -> Result<(), String> {
    request(
        host,
        Method::PUT,
        "agent/check/register",
        &json!({"Name": "output", "TTL": "1h"}),
    )
    .await?;
    for output in ["a", "b", "c", "b"] {
        request(
            host,
            Method::PUT,
            "agent/check/update/output",
            &json!({"Status": "passing", "Output": output}),
        )
        .await?;
        let observable = Observable::Http(format!("health/node/{host}?filter=CheckID==output"));
        let expected = Expectation {
            host,
            observable,
            pattern: json!([{"Output": output}]),
        };
        eventually(PROMPTLY, async || {
            expected.check(&observe(host, &expected.observable).await?)
        })
        .await?;
    }
    Ok(())
}

fn rows(body: &Value) -> Vec<&Value> {
    body.as_object()
        .map_or_else(|| list(body).collect(), |by_id| by_id.values().collect())
}

async fn observe(host: HostId, observable: &Observable) -> Result<Value, String> {
    let inputs = |handler: &str| {
        world::with(|w| w.host(host).program_inputs.get(handler).cloned()).unwrap_or_default()
    };
    let records = async |name: &str, kind| {
        let response = dns::lookup(
            host.addr(dns::DNS),
            (name, kind),
            DnsTransport::Tcp,
            1,
            Duration::from_secs(2),
        )
        .await?;
        response
            .filter(|it| matches!(it.rcode, 0 | 3))
            .map(|it| json!(it.answers))
            .ok_or(format!("{host} does not resolve {name}"))
    };
    Ok(match observable {
        Observable::Http(path) => request(host, Method::GET, path, &Value::Null).await?.1,
        Observable::Addresses(name) => records(name, dns::A).await?,
        Observable::Srv(name) => records(name, dns::SRV).await?,
        Observable::ServiceHandler => inputs("service")
            .last()
            .and_then(|input| serde_json::from_str(input).ok())
            .unwrap_or_default(),
        Observable::MemberHandler => {
            let zone = |line: &str| {
                json!(
                    line.split(['\t', ','])
                        .find_map(|tag| tag.strip_prefix("zone="))
                )
            };
            inputs("member")
                .concat()
                .lines()
                .filter_map(|line| Some((line.split_once('\t')?.0, zone(line))))
                .collect()
        }
        Observable::EventHandler(None) => inputs("event").concat().lines().collect(),
        Observable::EventHandler(Some(payloads)) => {
            let received = inputs("event");
            payloads
                .iter()
                .filter(|payload| received.contains(&format!("{payload}\n")))
                .cloned()
                .collect()
        }
    })
}
