//! What a request may do, and the words in which it is refused.

use super::ANONYMOUS_TOKEN;
use super::authorizer::Authorizer;
use super::grant::Grant;
use super::permission::{Access, Permission, Resource};
use super::rules::{Disposition, Rule, RuleScope};
use crate::config::DefaultPolicy;
use crate::model::{AclId, Index, NodeName, Timestamp, quote};
use std::sync::Arc;

/// What a request may do. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Rights(Option<Arc<Restriction>>);

#[derive(Debug)]
struct Restriction {
    holder: RightsHolder,
    authorizer: Authorizer,
}

#[derive(Debug)]
enum RightsHolder {
    Token(Arc<Grant>),
    /// Somebody whom the servers do not know, as a refusal calls them.
    Other(&'static str),
}

/// Why a request is answered 403. Clients tell the two kinds by how the text begins.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// There is no such token.
    #[error("ACL not found")]
    NotFound,
    /// There was one.
    #[error("ACL not found: token with AccessorID '{accessor}' expired at {}", at.rfc3339())]
    Expired {
        /// Its public ID.
        accessor: AclId,
        /// When it ended.
        at: Timestamp,
    },
    /// The request is not allowed, for this reason.
    #[error("Permission denied: {0}")]
    Forbidden(String),
}

impl Denial {
    /// Whether `text` is that of a denial. Between agents a denial travels as its text, which every release reads.
    pub fn is_text_of(text: &str) -> bool {
        text.starts_with("Permission denied: ") || text.starts_with("ACL not found")
    }
}

impl Rights {
    /// Everything: ACLs are off, or a server does its own work.
    pub const UNRESTRICTED: Rights = Rights(None);

    /// Those of a token.
    pub fn of(grant: Arc<Grant>, default: DefaultPolicy) -> Rights {
        let authorizer = match grant.rules() {
            Ok(rules) => Authorizer::new(&rules.into_iter().map(|found| found.rule).collect::<Vec<_>>(), default),
            // A policy that this release cannot read may be the one that denies.
            Err(_) => Authorizer::new(&[], DefaultPolicy::Deny),
        };
        Rights::restricted(RightsHolder::Token(grant), authorizer)
    }

    /// Those of the recovery token of the agent on `node`.
    pub fn of_recovery_token(node: &NodeName) -> Rights {
        let allow =
            |resource, scope, name: &str, access| Rule { resource, scope, name: name.to_owned(), disposition: Disposition::Allow(access) };
        let rules = [
            allow(Resource::Agent, RuleScope::Exact, node.as_str(), Access::Write),
            allow(Resource::Node, RuleScope::Prefix, "", Access::Read),
        ];
        Rights::restricted(RightsHolder::Other("the agent's recovery token"), Authorizer::new(&rules, DefaultPolicy::Deny))
    }

    /// Everything but ACLs, for a request that is allowed although no server could be asked.
    pub fn of_unconfirmed_token() -> Rights {
        Rights::restricted(RightsHolder::Other("a token that no server has confirmed"), Authorizer::new(&[], DefaultPolicy::Allow))
    }

    fn restricted(holder: RightsHolder, authorizer: Authorizer) -> Rights {
        Rights(Some(Arc::new(Restriction { holder, authorizer })))
    }

    /// Whether no rule applies at all.
    pub fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Whether no node, instance or check is hidden from them.
    pub fn reads_catalog(&self) -> bool {
        self.reads_all(Resource::Node) && self.reads_all(Resource::Service)
    }

    /// Whether both are clones of one value.
    pub fn is_same_as(&self, other: &Rights) -> bool {
        self.identity() == other.identity()
    }

    /// A number that only clones of this value have, for as long as one of them lives.
    pub fn identity(&self) -> usize {
        self.0.as_ref().map_or(0, |restriction| Arc::as_ptr(restriction).addr())
    }

    /// What they were made of, if they are a token's.
    pub fn grant(&self) -> Option<&Arc<Grant>> {
        match &self.0.as_ref()?.holder {
            RightsHolder::Token(grant) => Some(grant),
            RightsHolder::Other(_) => None,
        }
    }

    /// When they last changed; 0 if they never did.
    pub fn changed_at(&self) -> Index {
        self.grant().map_or(0, |grant| grant.changed)
    }

    /// Whether they are those of requests without a token.
    pub fn is_anonymous(&self) -> bool {
        self.grant().is_some_and(|grant| grant.accessor == ANONYMOUS_TOKEN)
    }

    /// The same, unless the token has expired. The clock is read only for a token that expires.
    pub fn unexpired(self, now: impl FnOnce() -> Timestamp) -> Result<Rights, Denial> {
        let end = self.grant().and_then(|grant| Some((grant.accessor, grant.expires?)));
        match end.filter(|(_, at)| *at <= now()) {
            Some((accessor, at)) => Err(Denial::Expired { accessor, at }),
            None => Ok(self),
        }
    }

    /// Whether `permission` is given on `name`.
    pub fn allows(&self, permission: Permission, name: impl AsRef<[u8]>) -> bool {
        self.0.as_ref().is_none_or(|restriction| restriction.authorizer.allows(permission, name.as_ref()))
    }

    /// Whether every name of `resource` may be read.
    pub fn reads_all(&self, resource: Resource) -> bool {
        self.0.as_ref().is_none_or(|restriction| restriction.authorizer.reads_all(resource))
    }

    /// Refuses unless `permission` is given on `name`.
    pub fn require(&self, permission: Permission, name: impl AsRef<[u8]>) -> Result<(), Denial> {
        match &self.0 {
            Some(restriction) if !self.allows(permission, &name) => Err(restriction.denial(permission, name.as_ref())),
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses unless every key that begins with `prefix` may be written.
    pub fn require_tree(&self, prefix: &[u8]) -> Result<(), Denial> {
        let Some(restriction) = &self.0 else { return Ok(()) };
        restriction.authorizer.unwritable_below(prefix).map_or(Ok(()), |name| Err(restriction.denial(Resource::Key.write(), name)))
    }
}

impl Restriction {
    fn denial(&self, permission: Permission, name: &[u8]) -> Denial {
        let on = if permission.resource.has_names() { format!(" on {}", quote(&String::from_utf8_lossy(name))) } else { String::new() };
        Denial::Forbidden(match &self.holder {
            RightsHolder::Token(grant) => {
                let hint = if grant.accessor == ANONYMOUS_TOKEN { ". This is the anonymous token: the request has none" } else { "" };
                format!("token with AccessorID '{}' lacks permission '{permission}'{on}{hint}", grant.accessor)
            }
            RightsHolder::Other(who) => format!("{who} lacks permission '{permission}'{on}"),
        })
    }
}
