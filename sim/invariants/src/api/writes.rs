//! Q5: a write is in the log at most once, as it was sent, and its response is that entry's result. One that is not in
//! the log would have changed nothing, or has failed after a fault. Every other entry is the agents' own.
//! Q14: a write whose response denies an effect has none.
//! F17: deletes of keys go on while a full disk still has a segment of the log to spare.
//! Q6: a write is denied if and only if its token lacks a permission. No token deletes itself.

use super::answers::txn_results;
use super::authorization::allows;
use super::commands::{command_of, comparable};
use super::history::{Moment, host_of_node};
use super::{ApiCall, ApiResponse, ApiRun, PRIMARY, effects, quota, rate_limit};
use crate::state_model::{Expected, ModelRow, StateModel};
use muster_migration::rules::fence::FENCE_POLICY;
use muster_model::{NodeName, Timestamp};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::checks::SERF_HEALTH;
use muster_state::{CatalogCommand, Command, Condition, KvCommand, Reply, SessionCommand, TxnOp};
use sim_record::judgements::{judged, judges};
use sim_record::{Fault, InjectedFault, Violation};

const BY_THE_LOG: &str = "Q5-write-by-the-log";
const DELETES_GO_ON: &str = "F17-deletes-go-on";
pub(super) const AUTHORIZED: &str = "Q6-write-authorized";

/// Marks the tokens that the operator creates for agents.
pub const AGENT_TOKEN_DESCRIPTION: &str = "provisioned agent token";
/// Marks the attempts to bootstrap ACLs by which I1 is checked.
pub const PROBE_SECRET: &str = "the-first-caller";

/// An entry of the log, and whether a request accounts for it.
struct LoggedWrite<'a> {
    moment: &'a Moment,
    command: Command,
    is_claimed: bool,
}

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let mut found = Vec::new();
    for (datacenter, history) in &run.datacenters {
        let logged = |moment| {
            Some(LoggedWrite {
                moment,
                command: comparable(moment_command(moment).filter(|it| !is_probe(it))?),
                is_claimed: false,
            })
        };
        let mut log: Vec<LoggedWrite<'_>> = history.moments.iter().filter_map(logged).collect();
        let calls = run
            .calls
            .iter()
            .filter(|call| call.datacenter() == datacenter);
        let mut writes: Vec<(&ApiCall, Command)> = calls
            .filter_map(|call| Some((call, command_of(call)?)))
            .collect();
        // Equal requests compete for entries. Serving the earliest deadline first leaves the most for the others.
        writes.sort_by_key(|(call, _)| (call.has_unknown_outcome(), call.time.end));
        for (call, command) in &writes {
            found.extend(violation(run, call, command, &mut log));
        }

        log.retain(|entry| {
            !entry.is_claimed
                && !is_of_harness(run, &entry.command)
                && !is_internal(&entry.command, &history.at(entry.moment.index - 1).model)
        });
        if datacenter == PRIMARY {
            discount_operator_removals(run, &mut log);
        }
        found.extend(log.iter().map(
            |LoggedWrite {
                 moment, command, ..
             }| {
                let is_denied = |(call, its): &&(&ApiCall, Command)| {
                    let denies_effect = call.response.as_ref().is_some_and(|it| it.denies_effect());
                    denies_effect && call.time.start <= moment.at && its == command
                };
                if let Some((call, _)) = writes.iter().rfind(is_denied) {
                    let why = format!("it has taken effect at index {}", moment.index);
                    return call.violates(effects::ID, &why);
                }

                let message = format!(
                    "no request accounts for the entry at index {} of {datacenter}: {command:?}",
                    moment.index
                );
                Violation {
                    id: BY_THE_LOG,
                    message,
                    at: moment.at,
                }
            },
        ));
    }
    found
}

/// Removes from `log` at most one entry for each node that the operator has asked to deregister.
fn discount_operator_removals(run: &ApiRun, log: &mut Vec<LoggedWrite<'_>>) {
    for (asked, name) in &run.operator_removals {
        let is_its = |entry: &LoggedWrite<'_>| match &entry.command {
            Command::Catalog(CatalogCommand::DeregisterNode { node, .. }) => {
                node.as_str() == name && entry.moment.at >= *asked
            }
            _ => false,
        };

        if let Some(place) = log.iter().position(is_its) {
            log.remove(place);
        }
    }
}

fn moment_command(moment: &Moment) -> Option<&Command> {
    let entry = moment.entry.as_ref()?;
    // A login whose rules have changed meanwhile has no effect, and the leader verifies it again.
    entry.whole.as_deref().filter(|command| {
        !matches!(
            (command, &entry.reply),
            (Command::Acl(_), Reply::Took(false))
        )
    })
}

fn is_probe(command: &Command) -> bool {
    matches!(command, Command::Acl(AclCommand::Bootstrap { ids, .. }) if ids.secret.reveal() == PROBE_SECRET)
}

/// Whether the operator or a crowd has sent it. Their writes are not recorded.
fn is_of_harness(run: &ApiRun, command: &Command) -> bool {
    match command {
        Command::Acl(_) | Command::Autopilot { .. } => !run.has_api_clients,
        Command::Kv(KvCommand::Put { key, .. } | KvCommand::Delete { key, .. }) => {
            key.starts_with(b"crowd/")
        }
        Command::Txn(ops) => {
            matches!(ops.first(), Some(TxnOp::Kv(KvCommand::Put { key, .. })) if key.starts_with(b"crowd/"))
        }
        Command::Session(SessionCommand::Create { spec, .. }) => {
            let mut faults = run.faults.iter();
            spec.name.is_empty() && faults.any(|it| matches!(it.fault, Fault::Crowd(..)))
        }
        _ => false,
    }
}

/// Whether agents or the harness issue such a command by themselves, in the state `before`.
fn is_internal(command: &Command, before: &StateModel) -> bool {
    // The leader manages the nodes of members, and those that claim to be one by a `serfHealth` check.
    let is_member = |name: &NodeName| {
        host_of_node(name.as_str()).is_some()
            || before
                .catalog
                .node(name.as_str())
                .is_none_or(|node| node.checks.contains_key(SERF_HEALTH))
    };
    match command {
        Command::Catalog(CatalogCommand::Register { node, .. }) => {
            host_of_node(node.name.as_str()).is_some()
        }
        Command::Catalog(CatalogCommand::DeregisterNode { node, only_id }) => {
            is_member(node) || only_id.is_some() && before.catalog.with_id(*only_id).is_none()
        }
        Command::Catalog(
            CatalogCommand::DeregisterService { node, .. }
            | CatalogCommand::DeregisterCheck { node, .. },
        ) => is_member(node),
        // A migration tries whether its fence holds, with a write that can have no effect.
        Command::Kv(KvCommand::Put {
            key,
            condition: Condition::At(1),
            ..
        }) if **key == *FENCE_POLICY.as_bytes() => true,
        // The trials of the recovery phase.
        Command::Kv(KvCommand::Put { key, .. } | KvCommand::Delete { key, .. }) => {
            key.starts_with(b"trial/")
        }
        Command::Acl(AclCommand::CreateToken { spec, .. }) => {
            spec.description == AGENT_TOKEN_DESCRIPTION
        }
        Command::Autopilot { condition, .. } => *condition == Condition::Absent,
        Command::Kv(KvCommand::ReapTombstones)
        | Command::Acl(
            AclCommand::Initialize(_) | AclCommand::DeleteExpired | AclCommand::Replicate(_),
        ) => true,
        Command::Ordered { .. }
        | Command::Expire(_)
        | Command::Locate(_)
        | Command::Restore(_)
        | Command::Identity(_)
        | Command::Migration(_)
        | Command::WebLogin(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_) => true,
        _ => false,
    }
}

/// Whether it got a server error, or no response.
fn has_failed(call: &ApiCall) -> bool {
    call.status().is_none_or(|status| status >= 500)
}

/// Whether `command` deletes keys, in whichever spelling, and changes nothing else.
fn only_deletes(command: &Command) -> bool {
    let is_delete =
        |it: &KvCommand| matches!(it, KvCommand::Delete { .. } | KvCommand::DeleteTree { .. });
    let adds_nothing =
        |op: &TxnOp| matches!(op, TxnOp::Read(_)) || matches!(op, TxnOp::Kv(it) if is_delete(it));

    match command {
        Command::Kv(it) | Command::Fenced { then: it, .. } => is_delete(it),
        Command::Txn(ops) => ops.iter().all(adds_nothing),
        _ => false,
    }
}

fn violation(
    run: &ApiRun,
    call: &ApiCall,
    command: &Command,
    log: &mut [LoggedWrite<'_>],
) -> Option<Violation> {
    // It claims no entry. If it has one after all, that stays unclaimed.
    if call.response.as_ref().is_some_and(|it| it.is_rejected) {
        let has_cause = rate_limit::may_be_exceeded(run, call) || !run.must_succeed(call);
        judged(BY_THE_LOG, 1);
        return (!has_cause).then(|| call.violates(BY_THE_LOG, "it is rejected without a cause"));
    }

    if only_deletes(command) {
        judged(DELETES_GO_ON, 1);
        if call.had_spare_segments && call.says("no space left") || quota::is_refused(call) {
            return Some(call.violates(DELETES_GO_ON, "it is refused although it frees space"));
        }
    }
    judged(
        effects::ID,
        usize::from(call.response.as_ref().is_some_and(|it| it.denies_effect())),
    );

    if quota::is_refused(call) {
        let has_cause = quota::may_be_full(run, call) || !run.must_succeed(call);
        judged(BY_THE_LOG, 1);
        return (!has_cause).then(|| call.violates(BY_THE_LOG, "the state has room for it"));
    }

    let is_open = matches!(
        command,
        Command::Acl(AclCommand::Bootstrap { .. } | AclCommand::Auth(AuthCommand::Login(_)))
    );
    // A denied request must not claim the entry of an equal one. If it was applied, its entry stays unclaimed.
    let may_be_its = |moment: &Moment| {
        let call = ApiCall {
            time: call.time.start..moment.at.max(call.time.end),
            ..call.clone()
        };
        let permissions = run.permissions_of(&call);
        let is_allowed = |state: &Moment| {
            permissions
                .iter()
                .flatten()
                .any(|may| allows(may, &state.model, command))
        };
        is_open || run.states(&call, call.datacenter()).any(is_allowed)
    };
    let is_its = |entry: &&mut LoggedWrite<'_>| {
        let is_in_time = call.time.start <= entry.moment.at
            && (entry.moment.at <= call.time.end || call.has_unknown_outcome());
        is_in_time
            && !entry.is_claimed
            && entry.command == *command
            && if call.has_unknown_outcome() {
                may_be_its(entry.moment)
            } else {
                agrees(run, call, Some(entry.moment), None)
            }
    };
    let entry = log.iter_mut().find(is_its).map(|entry| {
        entry.is_claimed = true;
        entry.moment
    });
    let call = &ApiCall {
        time: call.time.start..entry.map_or(0, |moment| moment.at).max(call.time.end),
        ..call.clone()
    };
    let permissions = run.permissions(
        call,
        run.secret_of(call).filter(|_| !is_open),
        call.datacenter(),
    );
    let states = || {
        run.states(call, call.datacenter()).map(|moment| {
            (
                &moment.model,
                moment.entry.as_ref().map(|it| it.stamp).unwrap_or_default(),
            )
        })
    };
    let may_be = |is_allowed: bool| {
        states().any(|(model, _)| {
            permissions.iter().any(|may| {
                may.as_ref().is_some_and(|may| allows(may, model, command)) == is_allowed
            })
        })
    };
    let is_own_deletion = |model: &StateModel| deletes_itself(run.secret_of(call), command, model);
    let is_rejected =
        || states().any(|(model, now)| model.rejects(command, now) || is_own_deletion(model));
    let state_before = entry.map(|it| &run.datacenters[call.datacenter()].at(it.index - 1).model);

    let is_due = judges(BY_THE_LOG, !has_failed(call) || run.must_succeed(call));
    judged(AUTHORIZED, usize::from(run.tokens.is_some()));
    match call.response.as_deref() {
        _ if (entry.is_some() || call.status() == Some(200)) && !may_be(true) => {
            Some(call.violates(AUTHORIZED, "the token lacks a permission"))
        }
        _ if state_before.is_some_and(is_own_deletion) && !has_failed(call) => {
            Some(call.violates(AUTHORIZED, "the token has deleted itself"))
        }
        Some(response) if is_denial(response) && may_be(false) => None,
        Some(response) if is_expired_early(run, call, response) => None,
        Some(response)
            if response.status >= 400 && !matches!(command, Command::Txn(_)) && is_rejected() =>
        {
            None
        }
        Some(response) if is_denial(response) => {
            Some(call.violates(AUTHORIZED, "the token has every permission"))
        }
        _ if has_failed(call) => {
            is_due.then(|| call.violates(BY_THE_LOG, "the write fails without a fault"))
        }
        _ if entry.is_some()
            || states().any(|(model, now)| changes_nothing(run, call, command, model, now)) =>
        {
            None
        }
        _ => Some(call.violates(
            BY_THE_LOG,
            &format!("the log has no entry with this result for {command:?}"),
        )),
    }
}

/// Whether `command` deletes the token with this `secret`.
fn deletes_itself(secret: Option<&str>, command: &Command, before: &StateModel) -> bool {
    let Command::Acl(AclCommand::DeleteToken(target)) = command else {
        return false;
    };
    let own = secret.and_then(|secret| before.acl.token_of(secret));
    own.is_some_and(|(accessor, _)| accessor == target)
}

fn is_denial(response: &ApiResponse) -> bool {
    response.status == 403
        || response.status == 409
            && response.body["Errors"]
                .to_string()
                .contains("Permission denied")
}

/// A server whose wall clock was set forward rejects a token before the log has deleted it.
fn is_expired_early(run: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    let steps_forward =
        |it: &InjectedFault| matches!(it.fault, Fault::WallStep(_, 1..)) && it.from < call.time.end;
    let says_expired = response
        .body
        .as_str()
        .is_some_and(|it| it.contains("expired at"));

    response.status == 403 && says_expired && run.faults.iter().any(steps_forward)
}

/// A leader may answer such a write without the log.
fn changes_nothing(
    run: &ApiRun,
    call: &ApiCall,
    command: &Command,
    before: &StateModel,
    now: Timestamp,
) -> bool {
    let mut after = before.clone();
    let expected = after.apply(u64::MAX / 2, now, command);
    !before.rejects(command, now)
        && before.difference(&after).is_none()
        && agrees(run, call, None, expected.as_ref())
}

/// Whether the response is the result of an entry, or else the `expected` one.
fn agrees(
    run: &ApiRun,
    call: &ApiCall,
    entry: Option<&Moment>,
    expected: Option<&Expected>,
) -> bool {
    let Some(response) = call.response.as_deref() else {
        return false;
    };
    if entry
        .and_then(|moment| moment.entry.as_ref())
        .is_some_and(|entry| matches!(entry.reply, Reply::Refused(_) | Reply::Denied(_)))
    {
        return response.status >= 400;
    }
    match entry.map_or(expected, |moment| moment.expected.as_ref()) {
        None => response.status == 200,
        Some(Expected::Took(took)) => response.status == 200 && response.body == *took,
        Some(Expected::Created(key)) => {
            response.status == 200 && response.body == *String::from_utf8_lossy(key)
        }
        Some(Expected::LockLost) => response.status == 409,
        Some(Expected::Refused) => response.status >= 400,
        // The model does not filter the catalog rows of a transaction.
        Some(Expected::Txn(Some(rows)))
            if call.secret().is_some()
                && rows.iter().any(|row| !matches!(row, ModelRow::Entry(..))) =>
        {
            response.status == 200
        }
        Some(Expected::Txn(rows)) => run
            .permissions_of(call)
            .iter()
            .flatten()
            .any(|may| txn_results(rows.as_deref(), may).matches(response)),
    }
}
