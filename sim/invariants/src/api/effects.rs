//! Q14: a request that is not idempotent takes effect at most once, and never if its response denies an effect.
//!
//! Q5 finds the entry of each write of the workloads. This law also covers the operator, the crowds and snapshot files,
//! whose commands the model cannot derive from their requests. It counts them by kind.

use super::history::Moment;
use super::{ApiCall, ApiRun};
use muster_state::acl::{AclCommand, AclWrite, AuthCommand};
use muster_state::identity::IdentityCommand;
use muster_state::{Command, Condition, Reply, RestoreCommand, SessionCommand};
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) const ID: &str = "Q14-outcome-is-true";

/// The path of the requests that may have caused `moment`, if a second one would have had an effect of its own.
fn path_of(moment: &Moment) -> Option<&'static str> {
    let entry = moment.entry.as_ref()?;
    if matches!(
        entry.reply,
        Reply::Refused(_) | Reply::Denied(_) | Reply::Took(false)
    ) {
        return None;
    }

    Some(match entry.whole.as_deref()? {
        Command::Acl(AclCommand::CreateToken { .. }) => "acl/token",
        Command::Acl(AclCommand::SetPolicy(AclWrite::Create(_), _)) => "acl/policy",
        Command::Acl(AclCommand::SetRole(AclWrite::Create(_), _)) => "acl/role",
        Command::Acl(AclCommand::Auth(AuthCommand::SetRule(AclWrite::Create(_), _))) => {
            "acl/binding-rule"
        }
        Command::Acl(AclCommand::Auth(AuthCommand::IssueToken(_))) => "acl/login",
        Command::Autopilot { condition, .. } if *condition != Condition::Absent => {
            "operator/autopilot/configuration"
        }
        Command::Identity(command) if matches!(**command, IdentityCommand::CreateJoinToken(_)) => {
            "operator/join-token"
        }
        Command::Restore(RestoreCommand::Commit { .. }) if moment.model.replaced().is_some() => {
            "snapshot"
        }
        Command::Session(SessionCommand::Create { .. }) => "session/create",
        _ => return None,
    })
}

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let all = run.calls.iter().chain(&run.other_writes);
    let mut open = Vec::from_iter(all.filter(|call| {
        call.method != "GET" && (call.has_unknown_outcome() || call.status() == Some(200))
    }));
    // Serving the earliest deadline first leaves the most requests for later effects.
    open.sort_by_key(|call| (call.has_unknown_outcome(), call.time.end));

    // A secondary datacenter forwards some of them, so all logs share the requests.
    let moments = run.datacenters.values().flat_map(|it| &it.moments);
    let mut effects = Vec::from_iter(moments.filter_map(|it| Some((it, path_of(it)?))));
    effects.sort_by_key(|(moment, _)| moment.at);
    judged(ID, effects.len());

    let mut found = Vec::new();
    for (moment, path) in effects {
        let is_its = |call: &&ApiCall| {
            let is_in_time = moment.at <= call.time.end || call.has_unknown_outcome();
            call.url.path == path && call.time.start <= moment.at && is_in_time
        };

        match open.iter().position(is_its) {
            Some(place) => _ = open.remove(place),
            None => found.push(Violation {
                id: ID,
                message: format!(
                    "the entry at index {} is an effect of {path}, but each such request has had its own, or was \
                     told that it had none",
                    moment.index
                ),
                at: moment.at,
            }),
        }
    }
    found
}
