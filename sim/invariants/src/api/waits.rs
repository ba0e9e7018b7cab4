//! B2: a blocking query returns when its wait is over.
//! B3: it returns sooner only with a higher index, and only after a change of the rows that its result depends on.

use super::{ApiCall, ApiRun, SECOND};
use crate::state_model::{CatalogNode, StateModel};
use muster_checker::Nanos;
use muster_model::{Index, ServiceSpec, duration};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use sim_record::Violation;
use sim_record::judgements::judges;

const ENDS: &str = "B2-wait-ends";
const RISES: &str = "B3-index-rises";

/// Allowance for scheduling, forwarding and replication in a healthy cluster.
const SLACK: Nanos = SECOND;
/// The agent's clock, which measures the wait, is off by at most one part in this many.
const DRIFT: Nanos = 10;
/// The least `max_query_time` that plans draw.
const MIN_MAX_WAIT: Nanos = 30 * SECOND;

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let calls = run.calls.iter();
    calls.filter_map(|call| violation(run, call)).collect()
}

fn violation(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let passed = call.url.number("index")?;
    let wait = duration::parse(call.url.param("wait")?).ok()?.as_nanos() as Nanos;
    let response = call.response.as_deref()?;
    // An error has no index, even if it is a 404.
    if !matches!(response.status, 200 | 404) || response.index == 0 {
        return None;
    }
    let took = call.time.end - call.time.start;

    // An agent adds up to a sixteenth, so that its clients do not all return at once.
    let longest = wait + wait / 16;
    let allowed = longest + longest / DRIFT + SLACK + 2 * run.round_trip;
    if judges(ENDS, run.is_timed(call)) && took > allowed {
        return Some(call.violates(ENDS, "its wait was over long before"));
    }

    // A shutdown ends the blocking queries of its agent, also those that others have forwarded.
    let mut faults = run.faults.iter();
    let was_stopped = faults.any(|it| it.stops(call.time.start, call.time.end));
    // An agent's own check results have no index. Q1 judges whether it may apply them.
    let has_index = !response.has_own_checks;

    let shortest = wait.min(MIN_MAX_WAIT);
    if took >= shortest - shortest / DRIFT || !judges(RISES, has_index && !was_stopped) {
        return None;
    }

    // Another token may see other rows at the same index.
    if response.index <= passed && call.secret().is_none() {
        return Some(call.violates(RISES, "it returns early without a higher index"));
    }
    (!has_cause(run, call, passed, response.index)).then(|| {
        call.violates(
            RISES,
            "it returns early, and nothing that concerns it has changed",
        )
    })
}

/// Whether a row that the result depends on, whatever the filter, has changed in `after + 1..=until`.
fn has_cause(run: &ApiRun, call: &ApiCall, after: Index, until: Index) -> bool {
    let Some(history) = run.datacenters.get(call.datacenter()) else {
        return true;
    };
    let differs = |before: &StateModel, after: &StateModel| match call.url.segments()[..] {
        ["health" | "catalog", "service", name] => {
            !instances(before, name).eq(instances(after, name))
        }
        ["catalog", "services"] => !services(before).eq(services(after)),
        ["catalog", "nodes"] => {
            let rows = nodes(before).map(|it| &it.node);
            !rows.eq(nodes(after).map(|it| &it.node))
        }
        _ => true,
    };

    // The filters and the ACLs of those clients depend on further rows.
    run.has_api_clients
        || history
            .steps()
            .filter(|(_, next)| (after + 1..=until).contains(&next.index))
            .any(|(last, next)| {
                next.model.replaced().is_some() || differs(&last.model, &next.model)
            })
}

fn nodes(model: &StateModel) -> impl Iterator<Item = &CatalogNode> {
    model.catalog.nodes.values().map(|node| &**node)
}

fn services(model: &StateModel) -> impl Iterator<Item = &ServiceSpec> {
    nodes(model).flat_map(|node| node.services.values())
}

/// The instances of a service, each with its node and its checks.
fn instances<'a>(
    model: &'a StateModel,
    name: &'a str,
) -> impl Iterator<Item = (&'a NodeSpec, &'a ServiceSpec, Vec<&'a CheckSpec>)> {
    nodes(model).flat_map(move |node| {
        node.instances(name).map(move |spec| {
            let checks: Vec<_> = node.checks_of(&spec.id).collect();
            (&node.node, spec, checks)
        })
    })
}
