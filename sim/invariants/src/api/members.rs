//! Q10: a member that has left or died leaves the healthy results in time, and a reachable one never does.

use super::history::host_of_node;
use super::{ApiRun, ModelHistory, PRIMARY, SECOND};
use crate::availability::{ELECTION, REJOINING};
use crate::state_model::CatalogNode;
use crate::state_model::{StateModel, Versioned};
use muster_checker::Nanos;
use muster_state::autopilot::AutopilotSettings;
use muster_state::checks::SERF_HEALTH;
use sim_plan::outsiders::WANDERER;
use sim_record::fault::Encounter;
use sim_record::judgements::{judged, judges};
use sim_record::observation::VoterChange;
use sim_record::{Fault, HostId, InjectedFault, PlanSyntax, Violation};
use std::sync::Arc;

const ID: &str = "Q10-members-in-catalog";

/// A graceful leave, and for a leader an election.
const LEFT_WITHIN: Nanos = 10 * SECOND;
/// The probes of all members, the longest suspicion, and a new leader's time of doubt.
const DEAD_WITHIN: Nanos = 30 * SECOND;

/// The time that an unknown node is given, and the passes before and after it.
const REAPED_WITHIN: Nanos = 190 * SECOND;

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let mut found: Vec<Violation> = run
        .faults
        .iter()
        .filter_map(|fault| lingering(run, fault))
        .collect();
    found.extend(
        run.datacenters[PRIMARY]
            .removals
            .iter()
            .filter_map(|(change, hosts)| forbidden_cleanup(run, change, hosts)),
    );
    found.extend(
        run.datacenters
            .iter()
            .filter_map(|(name, history)| ghost(run, name, history)),
    );

    for (before, after) in run.datacenters[PRIMARY].steps() {
        if after.model.replaced().is_some() {
            continue;
        }

        // The row of a former name is no agent's any more.
        let present = |name| host_of_node(name).filter(|it| name_of(run, *it, after.at) == name);
        let names = before.model.catalog.nodes.keys();
        let members = names.filter_map(|name| Some((present(name)?, name)));

        for (host, name) in members.filter(|(_, name)| is_healthy(&before.model, name)) {
            if is_healthy(&after.model, name) {
                judged(ID, 1);
            } else if judges(ID, !may_fail(run, host, after.at)) {
                found.push(Violation {
                    id: ID,
                    message: format!("{name} fails at index {}, but is reachable", after.index),
                    at: after.at,
                });
            }
        }
    }
    found
}

/// The name of the agent on `host` at this time.
fn name_of(run: &ApiRun, host: HostId, at: Nanos) -> String {
    let last = run.names.iter().rfind(|it| it.0 <= at && it.1 == host);
    last.map_or_else(|| host.to_string(), |(.., name)| name.clone())
}

/// Whether the leader may take `host` for gone: it has lately had no path, was removed, was sent to another cluster, or
/// came from an archive.
fn may_fail(run: &ApiRun, host: HostId, at: Nanos) -> bool {
    let lately = at.saturating_sub(REJOINING)..at;
    let removes_it = |it: &InjectedFault| {
        it.fault.removes_voter() && it.hosts.contains(&host) && it.disturbs(lately.start, at)
    };

    let moves_it = |it: &InjectedFault| {
        let is_join = matches!(it.fault, Fault::Meet(_, Encounter::ClientJoin));
        host == WANDERER && is_join && (lately.start..=at).contains(&it.from)
    };

    run.availability.may_seem_dead(host, at)
        || run.faults.iter().any(moves_it)
        || run.faults.iter().any(removes_it)
        || run.was_restored(lately)
}

/// Autopilot removes a server that has merely failed only if its settings allow that.
fn forbidden_cleanup(run: &ApiRun, change: &VoterChange, removed: &[HostId]) -> Option<Violation> {
    let is_deliberate = |host: &&HostId| {
        run.faults
            .iter()
            .any(|it| it.fault.removes_voter() && it.hosts.contains(host) && it.from <= change.at)
    };
    let host = removed.iter().find(|host| !is_deliberate(host))?;
    let mut settings = run.datacenters[PRIMARY]
        .during(change.at.saturating_sub(ELECTION)..change.at)
        .iter()
        .map(|it| it.model.autopilot.as_ref());
    let allows = |row: &Versioned<AutopilotSettings>| {
        row.spec.cleanup_dead_servers && change.after.len() >= row.spec.min_quorum as usize
    };
    let message = format!(
        "autopilot removes {host} and leaves {} voters, against its settings",
        change.after.len()
    );
    (!settings.any(|row| row.is_none_or(allows))).then_some(Violation {
        id: "R15-quorum-margin",
        message,
        at: change.at,
    })
}

/// A node that has a `serfHealth` check and is no member is removed, if one leader stays long enough.
fn ghost(run: &ApiRun, datacenter: &str, history: &ModelHistory) -> Option<Violation> {
    let since = run
        .end
        .checked_sub(REAPED_WITHIN)
        .filter(|since| history.elections.iter().all(|role| role.at < *since))?;
    let is_ghost = |name: &str, model: &StateModel| {
        // A former name may still be a failed member.
        let renamed = run.names.iter().find(|(.., given)| given == name);
        let host = renamed.map(|it| it.1).or(HostId::from_words(name).ok());
        let is_member = host.is_some_and(|host| run.datacenter_of(host) == datacenter);
        !is_member
            && model.replaced().is_none()
            && model
                .catalog
                .node(name)
                .is_some_and(|node| node.checks.contains_key(SERF_HEALTH))
    };
    let states = history.during(since..run.end);
    let first = &states[0].model.catalog.nodes;
    let stays = |(name, node): &(&String, &Arc<CatalogNode>)| {
        states
            .iter()
            .all(|it| is_ghost(name, &it.model) && it.model.catalog.nodes[*name].node == node.node)
    };
    let (name, _) = first.iter().find(stays)?;
    let message = format!(
        "{name} is no member of {datacenter}, and has been in its catalog for {} s",
        REAPED_WITHIN / SECOND
    );
    Some(Violation {
        id: ID,
        message,
        at: run.end,
    })
}

fn lingering(run: &ApiRun, fault: &InjectedFault) -> Option<Violation> {
    let due = fault.from
        + match fault.fault {
            Fault::Leave(_) => LEFT_WITHIN,
            Fault::Crash(..) | Fault::Stop(_) | Fault::Isolate(_) | Fault::Freeze(_) => DEAD_WITHIN,
            _ => return None,
        };
    let (host, since) = (fault.hosts[0], fault.from.saturating_sub(ELECTION));
    let is_alone = !run
        .faults
        .iter()
        .any(|other| other != fault && other.disturbs(since, due))
        && !run.was_restored(since..due);
    let model = &run.datacenters[PRIMARY].during(due..due).last()?.model;
    // A member that has left takes its rows with it.
    let name = name_of(run, host, fault.from);
    let lingers = if matches!(fault.fault, Fault::Leave(_)) {
        model.catalog.node(&name).is_some()
    } else {
        is_healthy(model, &name)
    };
    let message = format!(
        "{host} is still in the results {} s after: {}",
        (due - fault.from) / SECOND,
        fault.fault.words()
    );
    (fault.to? > due && run.datacenter_of(host) == PRIMARY && judges(ID, is_alone) && lingers)
        .then_some(Violation {
            id: ID,
            message,
            at: due,
        })
}

fn is_healthy(model: &StateModel, name: &str) -> bool {
    model.catalog.node(name).is_some_and(|node| {
        node.checks
            .get(SERF_HEALTH)
            .is_none_or(|check| check.status.as_str() != "critical")
    })
}
