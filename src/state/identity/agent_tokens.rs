//! Keeps the ACL tokens of enrolled nodes in step with the identity table, within the same log entry.

use super::{EnrolledNode, IdentityCommand, IdentityRow, IdentityTable};
use crate::acl::{AclCommand, AclLinks, AclToken, TemplatedPolicy, TokenSpec};
use crate::nodes::fold;
use crate::{AppliedAt, Reply, State};
use muster_acl::PolicyTemplate;
use muster_model::simulation::if_planted;
use muster_model::{NodeName, Table, Timestamp, Topic, Touched};
use std::sync::Arc;

const DESCRIPTION: &str = "Agent token of the enrolled node ";

pub(crate) fn apply(
    state: &mut State,
    at: AppliedAt,
    command: &IdentityCommand,
    touched: &mut Touched,
) -> Reply {
    let before = state.identity.clone();
    let table = Arc::make_mut(&mut state.identity);
    if let Err(why) = table.change_at(at.format, at.at, command) {
        return Reply::Refused(why);
    }
    table.marks.0 = at.index;
    if table.ca != before.ca {
        table.marks.1 = at.index;
        touched.add(Topic::Table(Table::Trust));
    }

    let changes = token_changes(&before, state, command);
    change_acls(state, at, &changes, touched);
    Reply::Done
}

/// The changes to ACL tokens that `command` would make, if it were applied to `state` at the time `now`.
pub(crate) fn token_changes_of(
    state: &State,
    now: Timestamp,
    command: &IdentityCommand,
) -> Vec<AclCommand> {
    let mut changed = state.clone();
    match Arc::make_mut(&mut changed.identity).change_at(state.format, now, command) {
        Ok(()) => token_changes(&state.identity, &changed, command),
        Err(_) => Vec::new(),
    }
}

/// `command` has changed the table of `state` from `before`. The tokens have yet to follow.
fn token_changes(
    before: &IdentityTable,
    state: &State,
    command: &IdentityCommand,
) -> Vec<AclCommand> {
    let mut changes = Vec::new();
    for name in affected_nodes(before, command) {
        let new = state.identity.node(name);
        let old_token = before.node(name).and_then(|node| node.token.as_ref());
        if old_token == new.and_then(|node| node.token.as_ref()) {
            continue;
        }

        let accessor = old_token.map(|token| token.ids.accessor);
        changes.extend(accessor.map(AclCommand::DeleteToken));

        // The same node keeps the policies that an operator has added to its token.
        let is_renewal = matches!(command, IdentityCommand::Renew { .. });
        let replaced = accessor
            .filter(|_| is_renewal)
            .and_then(|it| state.acl.token(it));
        let links = replaced.map(|token| state.acl.current(&token.spec.links));
        changes.extend(new.and_then(|node| creation(node, links)));
    }
    if let IdentityCommand::RevokeNode(name) = command {
        changes.extend(deletions(state, |token| {
            sole_node(state, token) == Some(fold(name.as_str()))
        }));
    }
    changes
}

/// The nodes whose tokens `command` may change.
fn affected_nodes<'a>(
    before: &'a IdentityTable,
    command: &'a IdentityCommand,
) -> Vec<&'a NodeName> {
    match command {
        IdentityCommand::Enroll { node, .. } => vec![&node.name],
        IdentityCommand::RevokeNode(node) | IdentityCommand::Renew { node, .. } => vec![node],
        IdentityCommand::Expire(nodes) => nodes.iter().map(|(name, _)| name).collect(),
        IdentityCommand::Import(rows) => rows
            .iter()
            .filter_map(|row| match row {
                IdentityRow::Node(node) => Some(&node.name),
                _ => None,
            })
            .collect(),
        IdentityCommand::FinishRotation(_) => {
            let exposed = before.nodes().filter(|node| node.fields.has_exposed_token);
            exposed.map(|node| &node.name).collect()
        }
        IdentityCommand::CreateJoinToken(_)
        | IdentityCommand::RevokeJoinToken(_)
        | IdentityCommand::RevokeAllJoinTokens
        | IdentityCommand::Rotate { .. } => Vec::new(),
    }
}

/// Moves the identity table into a restored state. The archive may be older than a node's enrollment or revocation, or
/// from another cluster, so its agent tokens are brought up to date.
pub(crate) fn carry_over(old: &State, restored: &mut State, at: AppliedAt, touched: &mut Touched) {
    let table = &old.identity;
    restored.identity = table.clone();
    if table.ca.is_none() {
        return;
    }
    let has_token = |node: &&EnrolledNode| {
        node.token
            .as_ref()
            .is_some_and(|token| old.acl.token(token.ids.accessor).is_some())
    };
    // An archive of a cluster without ACLs would give a management token to the first caller.
    if !restored.acl.is_bootstrapped() && table.nodes().any(|node| has_token(&node)) {
        restored.acl = old.acl.clone();
    }
    let mut changes = deletions(restored, |token| {
        let is_replaced = token.spec.description.starts_with(DESCRIPTION)
            && old.acl.token(token.accessor).is_none();
        is_replaced || sole_node(old, token).is_some_and(|name| table.revoked.contains_key(&name))
    });
    // Creating a token that the archive has is refused, and changes nothing.
    changes.extend(
        table
            .nodes()
            .filter(has_token)
            .filter_map(|node| creation(node, None)),
    );
    if_planted!("archived-agent-tokens" => changes.clear());
    change_acls(restored, at, &changes, touched);
}

fn change_acls(state: &mut State, at: AppliedAt, changes: &[AclCommand], touched: &mut Touched) {
    for change in changes {
        Arc::make_mut(&mut state.acl).apply(at, change, touched);
    }
}

/// Creates the token of `node`, by default with its node identity.
fn creation(node: &EnrolledNode, links: Option<AclLinks>) -> Option<AclCommand> {
    let token = node.token.as_ref()?;
    let identity = TemplatedPolicy {
        template: PolicyTemplate::Node,
        name: node.name.to_string(),
        datacenters: vec![token.datacenter.to_string()],
    };
    let dns = token.serves_dns.then(|| TemplatedPolicy {
        template: PolicyTemplate::Dns,
        name: String::new(),
        datacenters: Vec::new(),
    });
    let links = links.unwrap_or_else(|| AclLinks {
        identities: vec![identity],
        templated: dns.into_iter().collect(),
        ..AclLinks::default()
    });
    let spec = TokenSpec {
        description: format!("{DESCRIPTION}{}", node.name),
        links,
        local: true,
        ..TokenSpec::default()
    };
    Some(AclCommand::CreateToken {
        ids: token.ids.clone(),
        spec,
        ttl: None,
    })
}

fn deletions(state: &State, is_chosen: impl Fn(&AclToken) -> bool) -> Vec<AclCommand> {
    state
        .acl
        .tokens()
        .filter(|token| is_chosen(token))
        .map(|token| AclCommand::DeleteToken(token.accessor))
        .collect()
}

/// The lowercase name of the only node that a token has an identity for. Any other token may be shared between agents,
/// or belong to a namesake in another datacenter.
fn sole_node(state: &State, token: &AclToken) -> Option<Arc<str>> {
    let links = &token.spec.links;
    let mut nodes = links
        .identities
        .iter()
        .chain(&links.templated)
        .filter(|one| one.template == PolicyTemplate::Node);
    let (one, here) = (
        nodes.next().filter(|_| nodes.next().is_none())?,
        state.identity.ca()?.datacenter.as_str(),
    );
    one.datacenters
        .iter()
        .all(|datacenter| datacenter == here)
        .then(|| fold(&one.name))
}
