//! Q1 for DNS: the SRV records of services and prepared queries, the addresses of nodes, and reverse lookups.
//!
//! A response's body lists `ADDRESS:PORT` of each SRV record, or the content of each A or PTR record.

use super::answers::ModelInstance;
use super::reads::BY_THE_MODEL;
use super::{ApiCall, ApiRun, failover};
use crate::state_model::{Permissions, StateModel};
use serde_json::Value;
use sim_record::Violation;
use sim_record::judgements::{judged, judges};

const NOERROR: u16 = 0;
const NXDOMAIN: u16 = 3;

pub(super) fn violation(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let labels: Vec<&str> = call
        .url
        .path
        .split('.')
        .filter(|label| !label.starts_with("dc") && *label != "consul")
        .collect();
    let permissions = run.permissions_of(call);
    let nothing = Permissions::default();
    let states = || {
        run.states(call, call.datacenter()).flat_map(|moment| {
            permissions
                .iter()
                .map(|may| (&moment.model, may.as_ref().unwrap_or(&nothing)))
        })
    };
    let mut expected: Box<dyn Iterator<Item = Vec<Value>>> = match labels[..] {
        [service, "service"] => {
            Box::new(states().map(move |(model, may)| served(model, may, service, None)))
        }
        [tag, service, "service"] => {
            Box::new(states().map(move |(model, may)| served(model, may, service, Some(tag))))
        }
        [name, "node"] => Box::new(states().map(move |(model, may)| {
            let node = model
                .catalog
                .node(name)
                .filter(|node| may.reads("node", node.node.name.as_str()));
            // The query is for A records.
            node.iter()
                .filter(|node| !node.node.address.contains(':'))
                .map(|node| node.node.address.clone().into())
                .collect()
        })),
        [name, "query"] => Box::new(
            failover::results(run, call, name, target)
                .map(|found| found.map(|(_, all)| all).unwrap_or_default()),
        ),
        [d, c, b, a, "in-addr", "arpa"] => Box::new(
            states().flat_map(move |(model, may)| pointers(model, may, &[a, b, c, d].join("."))),
        ),
        _ => return None,
    };

    let Some(response) = call
        .response
        .as_deref()
        .filter(|response| matches!(response.status, NOERROR | NXDOMAIN))
    else {
        let has_token = !permissions.contains(&None) && labels.last() != Some(&"query");
        return judges(BY_THE_MODEL, has_token && run.must_succeed(call))
            .then(|| call.violates(BY_THE_MODEL, "DNS fails without a fault"));
    };

    judged(BY_THE_MODEL, 1);
    let is_synced = run.is_synced(call);

    // During an outage an agent applies its own check results.
    let own = format!("{}:", call.agent.ip());
    let compared = |records: &[Value]| {
        let mut records: Vec<String> = records
            .iter()
            .filter_map(Value::as_str)
            .filter(|it| is_synced || !it.starts_with(&own))
            .map(Into::into)
            .collect();
        records.sort();
        records.dedup();
        records
    };
    let Some(newest) = expected.next() else {
        return Some(call.violates(BY_THE_MODEL, "a datacenter with instances did not respond"));
    };
    let actual = compared(response.body.as_array()?);
    let is_right =
        compared(&newest) == actual || expected.any(|records| compared(&records) == actual);
    (!is_right).then(|| {
        call.violates(
            BY_THE_MODEL,
            &format!(
                "the answer is {actual:?}, and the model has {}",
                Value::from(newest)
            ),
        )
    })
}

fn served(model: &StateModel, may: &Permissions, service: &str, tag: Option<&str>) -> Vec<Value> {
    let is_served = |it: &ModelInstance<'_>| {
        tag.is_none_or(|tag| it.has_tag(tag))
            && it.checks().all(|check| check.status.as_str() != "critical")
    };
    ModelInstance::of(model, may, service)
        .into_iter()
        .filter(is_served)
        .map(target)
        .collect()
}

/// The possible answers to a reverse lookup: any one node at the address, or else any one service.
fn pointers(model: &StateModel, may: &Permissions, address: &str) -> Vec<Vec<Value>> {
    let nodes = || {
        model
            .catalog
            .nodes
            .iter()
            .filter(|(_, it)| may.reads("node", it.node.name.as_str()))
    };
    let mut names: Vec<String> = nodes()
        .filter(|(_, it)| it.node.address == address)
        .map(|(name, _)| format!("{name}.node"))
        .collect();
    if names.is_empty() {
        let services = nodes().flat_map(|(_, node)| node.services.values());
        names.extend(
            services
                .filter(|it| it.address == address && may.reads("service", &it.name))
                .map(|it| format!("{}.service", it.name)),
        );
    }
    let answers = names
        .iter()
        .map(|name| vec![format!("{name}.dc1.consul").to_lowercase().into()]);
    answers.chain(names.is_empty().then(Vec::new)).collect()
}

fn target(instance: ModelInstance<'_>) -> Value {
    let address = if instance.spec.address.is_empty() {
        &instance.node.rows.node.address
    } else {
        &instance.spec.address
    };
    format!("{address}:{}", instance.spec.port).into()
}
