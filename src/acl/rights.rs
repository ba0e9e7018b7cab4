//! The permissions of a request, and the errors that deny it.

use super::ANONYMOUS_TOKEN;
use super::authorizer::Authorizer;
use super::compiled::compile;
use super::grant::Grant;
use super::permission::{Access, Permission, Resource};
use super::rules::{Disposition, Rule, RuleScope};
use super::scope::{ReadScope, WriteScope};
use muster_config::DefaultPolicy;
use muster_model::simulation::if_planted;
use muster_model::{AclId, ErrorKind, Index, NodeName, Timestamp, quote};
use std::sync::Arc;

/// Clients of Consul compare the whole message.
const ANONYMOUS_HINT: &str =
    "The anonymous token is used implicitly when a request does not specify a token.";

/// The permissions of a request. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Rights(Option<Arc<Restriction>>);

#[derive(Debug)]
struct Restriction {
    holder: RightsHolder,
    authorizer: Arc<Authorizer>,
}

#[derive(Debug)]
enum RightsHolder {
    Token(Arc<Grant>),
    /// An identity unknown to the servers, with its name for error messages.
    Other(&'static str),
}

const FORBIDDEN_PREFIX: &str = "Permission denied: ";

/// The reason for a 403. Clients distinguish the kinds by the prefix of the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The token does not exist.
    #[error("ACL not found")]
    NotFound,
    /// The token has expired.
    #[error("ACL not found: token with AccessorID '{accessor}' expired at {}", at.rfc3339())]
    Expired {
        /// The token's accessor ID.
        accessor: AclId,
        /// The expiration time.
        at: Timestamp,
    },
    /// The request is not allowed, for this reason.
    #[error("{FORBIDDEN_PREFIX}{0}")]
    Forbidden(String),
    /// The token has expired, or cannot be resolved or issued. This is the whole message, often from
    /// another agent.
    #[error("{0}")]
    Invalid(String),
    /// A server cannot tell yet what to allow. Unlike the others, this says nothing about the token.
    #[error(
        "this server has not learned the cluster's ACL mode yet: it must gossip with a majority of the servers, or have their acl block"
    )]
    UnknownMode,
}

impl Denial {
    /// The message for an unknown token while no management token has been created.
    pub const NOT_BOOTSTRAPPED: &str = "ACL system must be bootstrapped before making any requests that require authorization: ACL not found";

    /// Whether `text` is a denial's message. That is all that Consul sends.
    pub fn is_text_of(text: &str) -> bool {
        Denial::from_consul_text(text).is_some()
    }

    /// The denial that Consul means by this message.
    pub fn from_consul_text(text: &str) -> Option<Denial> {
        if let Some(reason) = text.strip_prefix(FORBIDDEN_PREFIX) {
            return Some(Denial::Forbidden(reason.to_owned()));
        }

        match text.strip_prefix("ACL not found") {
            Some("") => Some(Denial::NotFound),
            Some(_) => Some(Denial::Invalid(text.to_owned())),
            None if text == Denial::NOT_BOOTSTRAPPED => Some(Denial::Invalid(text.to_owned())),
            None => None,
        }
    }

    /// The [`Denial::Forbidden`] that displays as `message`.
    pub fn forbidden_with(message: &str) -> Denial {
        let reason = message.strip_prefix(FORBIDDEN_PREFIX).unwrap_or(message);
        Denial::Forbidden(reason.to_owned())
    }

    /// The kind under which the denial crosses RPC.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Denial::NotFound => ErrorKind::TokenNotFound,
            Denial::Expired { .. } | Denial::Invalid(_) => ErrorKind::TokenInvalid,
            Denial::UnknownMode => ErrorKind::Unavailable,
            Denial::Forbidden(_) => ErrorKind::PermissionDenied,
        }
    }
}

impl Rights {
    /// Allows everything: used when ACLs are disabled and for a server's internal work.
    pub const UNRESTRICTED: Rights = Rights(None);

    /// Compiles the permissions of a token.
    pub fn of(grant: Arc<Grant>, default: DefaultPolicy) -> Rights {
        let authorizer = Arc::new(compile(&grant, default));
        Rights::of_compiled(grant, authorizer)
    }

    /// `authorizer` must have the rules of `grant`.
    pub(super) fn of_compiled(grant: Arc<Grant>, authorizer: Arc<Authorizer>) -> Rights {
        let holder = RightsHolder::Token(grant);
        Rights(Some(Arc::new(Restriction { holder, authorizer })))
    }

    /// The permissions of the recovery token of the agent on `node`.
    pub fn of_recovery_token(node: &NodeName) -> Rights {
        let allow = |resource, scope, name: &str, access| Rule {
            resource,
            scope,
            name: name.to_owned(),
            disposition: Disposition::Allow(access),
        };
        let rules = [
            allow(
                Resource::Agent,
                RuleScope::Exact,
                node.as_str(),
                Access::Write,
            ),
            allow(Resource::Node, RuleScope::Prefix, "", Access::Read),
        ];
        Rights::restricted(
            RightsHolder::Other("the agent's recovery token"),
            Authorizer::new(&rules, DefaultPolicy::Deny),
        )
    }

    /// Allows everything except ACL management, for a request admitted while no server can resolve its token.
    pub fn of_unconfirmed_token() -> Rights {
        Rights::restricted(
            RightsHolder::Other("a token that no server has confirmed"),
            Authorizer::new(&[], DefaultPolicy::Allow),
        )
    }

    fn restricted(holder: RightsHolder, authorizer: Authorizer) -> Rights {
        let authorizer = Arc::new(authorizer);
        Rights(Some(Arc::new(Restriction { holder, authorizer })))
    }

    /// Whether no rule applies at all.
    pub fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Whether every node, instance and check is readable, so the catalog needs no filtering.
    pub fn reads_catalog(&self) -> bool {
        self.reads_all(Resource::Node) && self.reads_all(Resource::Service)
    }

    /// Whether both are clones of one value.
    pub fn is_same_as(&self, other: &Rights) -> bool {
        self.identity() == other.identity()
    }

    /// A number shared only by clones of this value, valid while one of them lives.
    pub fn identity(&self) -> usize {
        self.0
            .as_ref()
            .map_or(0, |restriction| Arc::as_ptr(restriction).addr())
    }

    /// The grant these were compiled from; `None` if they are not a token's.
    pub fn grant(&self) -> Option<&Arc<Grant>> {
        match &self.0.as_ref()?.holder {
            RightsHolder::Token(grant) => Some(grant),
            RightsHolder::Other(_) => None,
        }
    }

    /// Index of the last change; 0 if there was none.
    pub fn changed_at(&self) -> Index {
        self.grant().map_or(0, |grant| grant.changed)
    }

    /// Whether these are the anonymous token's permissions.
    pub fn is_anonymous(&self) -> bool {
        self.grant()
            .is_some_and(|grant| grant.accessor == ANONYMOUS_TOKEN)
    }

    /// Fails if the token has expired. Reads the clock only for tokens with an expiration time.
    pub fn unexpired(self, now: impl FnOnce() -> Timestamp) -> Result<Rights, Denial> {
        if_planted!("valid-until-reaped" => return Ok(self));

        let end = self
            .grant()
            .and_then(|grant| Some((grant.accessor, grant.expires?)));
        match end.filter(|(_, at)| *at <= now()) {
            Some((accessor, at)) => Err(Denial::Expired { accessor, at }),
            None => Ok(self),
        }
    }

    /// Whether `permission` is granted on `name`.
    pub fn allows(&self, permission: Permission, name: impl AsRef<[u8]>) -> bool {
        self.0
            .as_ref()
            .is_none_or(|restriction| restriction.authorizer.allows(permission, name.as_ref()))
    }

    /// Whether every name of `resource` may be read.
    pub fn reads_all(&self, resource: Resource) -> bool {
        self.0
            .as_ref()
            .is_none_or(|restriction| restriction.authorizer.reads_all(resource))
    }

    /// The names of `resource` that may be read.
    pub fn scope(&self, resource: Resource) -> ReadScope {
        let restriction = self.0.as_ref();
        restriction.map_or(ReadScope::ALL, |it| it.authorizer.scope(resource))
    }

    /// The spellings of the service `name` that may be read.
    pub fn scope_of_service(&self, name: &str) -> ReadScope {
        let restriction = self.0.as_ref();
        restriction.map_or(ReadScope::ALL, |it| it.authorizer.scope_of_service(name))
    }

    /// The names of `resource` that may be written, among those whose lowercase form `matters`.
    pub fn write_scope(&self, resource: Resource, matters: impl Fn(&str) -> bool) -> WriteScope {
        let restriction = self.0.as_ref();
        restriction.map_or(WriteScope::ALL, |it| {
            it.authorizer.write_scope(resource, matters)
        })
    }

    /// The same rules without their token, for a result that several tokens share.
    #[must_use]
    pub fn without_holder(&self) -> Rights {
        Rights(self.0.as_ref().map(|restriction| {
            Arc::new(Restriction {
                holder: RightsHolder::Other("a shared view"),
                authorizer: restriction.authorizer.clone(),
            })
        }))
    }

    /// Fails unless `permission` is granted on `name`.
    pub fn require(&self, permission: Permission, name: impl AsRef<[u8]>) -> Result<(), Denial> {
        match &self.0 {
            Some(restriction) if !self.allows(permission, &name) => {
                Err(restriction.denial(permission, name.as_ref()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether every key with `prefix` is readable.
    pub fn reads_tree(&self, prefix: &[u8]) -> bool {
        self.0.as_ref().is_none_or(|restriction| {
            let authorizer = &restriction.authorizer;
            authorizer
                .denied_below(Resource::Key.read(), prefix)
                .is_none()
        })
    }

    /// Whether a key with `prefix` could be readable.
    pub fn reads_part_of_tree(&self, prefix: &[u8]) -> bool {
        self.0
            .as_ref()
            .is_none_or(|restriction| restriction.authorizer.reads_any_below(prefix))
    }

    /// Fails unless every key with `prefix` is writable.
    pub fn require_tree(&self, prefix: &[u8]) -> Result<(), Denial> {
        let Some(restriction) = &self.0 else {
            return Ok(());
        };
        restriction
            .authorizer
            .unwritable_below(prefix)
            .map_or(Ok(()), |name| {
                Err(restriction.denial(Resource::Key.write(), name))
            })
    }
}

impl Restriction {
    fn denial(&self, permission: Permission, name: &[u8]) -> Denial {
        let on = if permission.resource.has_names() {
            format!(" on {}", quote(&String::from_utf8_lossy(name)))
        } else {
            String::new()
        };
        Denial::Forbidden(match &self.holder {
            RightsHolder::Token(grant) if grant.accessor == ANONYMOUS_TOKEN => {
                format!("anonymous token lacks permission '{permission}'{on}. {ANONYMOUS_HINT}")
            }
            RightsHolder::Token(grant) => format!(
                "token with AccessorID '{}' lacks permission '{permission}'{on}",
                grant.accessor
            ),
            RightsHolder::Other(who) => format!("{who} lacks permission '{permission}'{on}"),
        })
    }
}
