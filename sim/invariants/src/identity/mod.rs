//! The laws of the built-in CA. They judge each step of one server, so they also hold after a migration or a recovery
//! by `peers.json`.
//!
//! I8: the root, revocations, enrollments and join tokens follow [`IdentityModel`]. A restore keeps them.
//! I9: an agent token lasts as long as its enrollment, unless an ACL command deletes it, and never comes back.

mod model;
#[cfg(test)]
mod tests;

use model::IdentityModel;
use muster_acl::PolicyTemplate;
use muster_model::{AclId, NodeName};
use muster_state::acl::AclToken;
use muster_state::identity::IdentityCommand;
use muster_state::{Command, Reply, Stamped, State};
use sim_record::judgements::judged;
use std::collections::{BTreeMap, BTreeSet};

const BY_THE_MODEL: &str = "I8-identities-by-the-model";
const AGENT_TOKENS: &str = "I9-agent-tokens-follow";

/// What the laws remember of a server's state.
#[derive(Debug, Clone, Default)]
pub(super) struct IdentityAudit {
    table: IdentityModel,
    /// All ACL tokens, each with the lowercase names of its node identities.
    tokens: BTreeMap<AclId, Vec<String>>,
    /// The agent tokens whose enrollment has ended since the last snapshot was loaded.
    retired: BTreeSet<AclId>,
}

impl IdentityAudit {
    pub(super) fn of(state: &State) -> IdentityAudit {
        let tokens = state.acl().tokens();
        IdentityAudit {
            table: IdentityModel::of(state.identity()),
            tokens: tokens.map(|it| (it.accessor, nodes_of(it))).collect(),
            retired: BTreeSet::new(),
        }
    }

    /// Moves on to `state`, which is the result of `stamped`. Returns the ID and the message of a violation.
    pub(super) fn step(
        &mut self,
        stamped: &Stamped,
        reply: &Reply,
        state: &State,
    ) -> Option<(&'static str, String)> {
        let before = std::mem::replace(self, IdentityAudit::of(state));

        let mut retired = before.table.agent_tokens();
        retired.extend(&before.retired);
        self.retired = &retired - &self.table.agent_tokens();

        judged(BY_THE_MODEL, usize::from(self.table.has_ca()));
        if let Some(message) = self.wrong_table(&before, stamped, reply) {
            return Some((BY_THE_MODEL, message));
        }

        // The reference model knows what these do to tokens.
        if matches!(stamped.command, Command::Acl(_)) {
            return None;
        }

        judged(AGENT_TOKENS, self.table.agent_tokens().len());
        let message = self
            .wrong_agent_token(&before)
            .or_else(|| self.lost_other_token(&before, &stamped.command))?;
        Some((AGENT_TOKENS, message))
    }

    fn wrong_table(&self, before: &Self, stamped: &Stamped, reply: &Reply) -> Option<String> {
        let mut expected = before.table.clone();

        if let Command::Identity(command) = &stamped.command
            && *reply == Reply::Done
        {
            if let Some(reason) = expected.forbids(command, stamped.at) {
                return Some(reason);
            }
            expected.apply(command, stamped.at, &self.table);
        }
        expected.difference(&self.table)
    }

    fn wrong_agent_token(&self, before: &Self) -> Option<String> {
        let known = before.table.agent_tokens();

        for accessor in self.table.agent_tokens() {
            let must_exist = !known.contains(&accessor) || before.tokens.contains_key(&accessor);
            if must_exist && !self.tokens.contains_key(&accessor) {
                return Some(format!("the agent token {accessor} is missing"));
            }
        }

        let kept = self
            .retired
            .iter()
            .find(|it| self.tokens.contains_key(it))?;
        Some(format!("the agent token {kept} outlives its enrollment"))
    }

    /// The CA deletes no other token, except one whose only node identity it revokes.
    fn lost_other_token(&self, before: &Self, command: &Command) -> Option<String> {
        let Command::Identity(command) = command else {
            return None;
        };
        let revoked = match &**command {
            IdentityCommand::RevokeNode(name) => Some(vec![lowercase(name)]),
            _ => None,
        };

        for (accessor, nodes) in &before.tokens {
            let may_go = self.retired.contains(accessor) || revoked.as_ref() == Some(nodes);
            if !may_go && !self.tokens.contains_key(accessor) {
                return Some(format!("the unrelated token {accessor} is deleted"));
            }
        }
        None
    }
}

fn nodes_of(token: &AclToken) -> Vec<String> {
    let links = &token.spec.links;
    let policies = links.identities.iter().chain(&links.templated);
    policies
        .filter(|it| it.template == PolicyTemplate::Node)
        .map(|it| it.name.to_lowercase())
        .collect()
}

fn lowercase(name: &NodeName) -> String {
    name.as_str().to_lowercase()
}
