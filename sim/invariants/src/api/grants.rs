//! Q6 for every pair of a command in the log and a token: the servers allow it exactly if the model does.
//!
//! Clients send each command with one token, and seldom with one that lacks exactly one of its permissions.

use super::authorization::allows;
use super::{ModelHistory, PRIMARY};
use crate::state_model::StateModel;
use muster_config::DefaultPolicy;
use muster_model::{Datacenter, Secret};
use muster_query::access::{RightsCache, authorize_write};
use muster_state::Command;
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::web_logins::WebLoginCommand;
use sim_record::{Record, Violation};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn violation(record: &Record, history: &ModelHistory) -> Option<Violation> {
    let states: BTreeMap<_, _> = record
        .states
        .iter()
        .flatten()
        .map(|(_, _, log, state)| (*log, state))
        .collect();
    let mut cache = RightsCache::new(
        Datacenter::parse(PRIMARY).expect("a valid name"),
        DefaultPolicy::Deny,
    );
    let (mut tables, mut tokens) = (Arc::default(), Vec::new());
    history.steps().find_map(|(before, after)| {
        let state = states
            .get(&before.entry.as_ref()?.index)
            .filter(|_| !before.model.acl.is_replica)?;
        if !Arc::ptr_eq(&tables, &before.model.acl) {
            tables = before.model.acl.clone();
            let secrets = tables.tokens.values().map(|token| &token.spec.secret);
            tokens = secrets
                .filter_map(|secret| {
                    Some((Secret::new(secret), tables.permissions(secret, PRIMARY)?))
                })
                .collect();
        }
        let commands = parts(after.entry.as_ref()?.whole.as_deref()?);
        tokens
            .iter()
            .flat_map(|token| commands.iter().map(move |command| (token, command)))
            .find_map(|((secret, may), command)| {
                let is_allowed = cache
                    .resolve(state, secret)
                    .is_ok_and(|rights| authorize_write(command, state, &rights).is_ok());
                let verb = if is_allowed { "allow" } else { "deny" };
                let message = || {
                    format!(
                        "at index {} the servers would {verb} the token {} {command:?}",
                        before.index,
                        secret.reveal()
                    )
                };
                let is_expected = allows(may, &before.model, command)
                    && !is_login_of_another(&before.model, secret, command);
                (is_allowed != is_expected).then(|| Violation {
                    id: super::writes::AUTHORIZED,
                    message: message(),
                    at: after.at,
                })
            })
    })
}

/// A web login needs no permission, but only its owner may begin it.
fn is_login_of_another(model: &StateModel, secret: &Secret, command: &Command) -> bool {
    let Command::WebLogin(login) = command else {
        return false;
    };
    let WebLoginCommand::Begin { owner, .. } = &**login else {
        return false;
    };

    let token = model.acl.token_of(secret.reveal());
    token.is_none_or(|(accessor, _)| accessor != owner)
}

/// What a client could send of a command. The model does not follow a transaction from one operation to the next.
fn parts(command: &Command) -> Vec<Command> {
    match command {
        Command::Txn(ops) => ops
            .iter()
            .map(|op| Command::Txn([op.clone()].into()))
            .collect(),
        Command::Ordered { command, .. } => vec![Command::Catalog(command.clone())],
        Command::Acl(
            AclCommand::Initialize(_) | AclCommand::Replicate(_) | AclCommand::DeleteExpired,
        )
        | Command::Acl(AclCommand::Auth(AuthCommand::Logout(_) | AuthCommand::IssueToken(_))) => {
            Vec::new()
        }
        _ => vec![command.clone()],
    }
}
