//! Q1 for DNS: the SRV records of services and prepared queries, the addresses of nodes, and reverse lookups.
//!
//! A response's body lists `ADDRESS:PORT` of each SRV record, or the content of each A or PTR record.

use super::answers::ModelInstance;
use super::reads::BY_THE_MODEL;
use super::{ApiCall, ApiRun, failover};
use crate::state_model::{Permissions, StateModel};
use muster_state::nodes::NodeSpec;
use serde_json::Value;
use sim_record::judgements::{judged, judges};
use sim_record::{HostId, Violation};

const NOERROR: u16 = 0;
const NXDOMAIN: u16 = 3;
/// No generated plan has an agent with a higher number.
const MAX_HOST: u16 = 255;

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
                .map(|node| preferred_address(&node.node))
                .filter(|address| !address.contains(':'))
                .map(Value::from)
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
    let compared = |records: &[Value]| {
        let mut records: Vec<String> = records
            .iter()
            .filter_map(Value::as_str)
            .filter(|it| is_synced || !is_at(it, call.agent))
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

    // It also leaves out the nodes that gossip has declared dead, unless that empties the response.
    let may_lack_dead = !is_synced && !response.body.as_array()?.is_empty();
    let host_of = |record: &str| (1..=MAX_HOST).map(HostId).find(|it| is_at(record, *it));
    let agrees = |records: &[Value]| {
        let expected = compared(records);
        let availability = &run.availability;
        expected == actual
            || may_lack_dead
                && availability.lacks_only_dead(call.time.end, [&expected, &actual], host_of)
    };

    let is_right = agrees(&newest) || expected.any(|records| agrees(&records));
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

/// Whether an SRV record names either address of `host`.
fn is_at(record: &str, host: HostId) -> bool {
    let [high, low] = host.0.to_be_bytes();
    record.starts_with(&format!("{}:", host.ip()))
        || record.starts_with(&format!("10.1.{high}.{low}:"))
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

/// The client takes a node's A record if there is one.
fn preferred_address(node: &NodeSpec) -> &str {
    let tagged = node.tagged_addresses.get("lan_ipv4");
    tagged.unwrap_or(&node.address)
}

fn target(instance: ModelInstance<'_>) -> Value {
    let address = if instance.spec.address.is_empty() {
        preferred_address(&instance.node.rows.node)
    } else {
        &instance.spec.address
    };
    format!("{address}:{}", instance.spec.port).into()
}
