//! Why a request to a server failed, in memory and in a response.

use muster_acl::Denial;
use muster_api::{RPC_RATE_EXCEEDED, acl};
use muster_model::codec::optional_fields;
use muster_model::{ErrorKind, RequestOutcome};
use muster_raft::LeaderHint;
use muster_route::RefusalClass;
use muster_route::response_budget::ResultTooLarge;
use serde::{Deserialize, Serialize};

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "RefusalLayout", into = "RefusalLayout")]
pub enum Refusal {
    /// The server is not the leader. The request had no effect.
    #[error("No cluster leader")]
    NotLeader(Option<LeaderHint>),
    /// No leader with a quorum was found in time. The request had no effect.
    #[error("No cluster leader")]
    NoLeader,
    /// This agent knows no live server.
    #[error("No known Consul servers")]
    NoServers,
    /// This agent has no route to the datacenter.
    #[error("No path to datacenter")]
    NoPath,
    /// A limit was reached, or something that the request needs is unavailable. It had no effect.
    #[error("{0}")]
    Full(String),
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The request was rejected, and a retry would be too.
    #[error("{0}")]
    Refused(String),
    /// The request's token is invalid or lacks a permission.
    #[error("{0}")]
    Denied(Denial),
    /// The request needs ACLs, which are disabled on the server.
    #[error("{}", acl::DISABLED)]
    AclDisabled,
    /// This client agent's RPC rate limit was reached. The request had no effect.
    #[error("{RPC_RATE_EXCEEDED}")]
    RateLimited,
    /// An agent's queue of writes is full. The request had no effect.
    #[error("{0}")]
    Overloaded(String),
    /// A server forwarded the request to another datacenter, and got no response. It may or may not
    /// have taken effect.
    #[error("{0}")]
    UnknownRemote(String),
    /// The session that should acquire a lock does not exist.
    #[error("{0}")]
    NoSession(String),
    /// A server's `limits.request_limits` was reached. The request had no effect, and another server may accept it.
    #[error(
        "rate limit exceeded: a server has reached limits.request_limits; retry later, or at another server"
    )]
    ServerRateLimited,
    /// The same for a write at the leader, which no other server could execute.
    #[error(
        "rate limit exceeded: the leader has reached limits.request_limits.write_rate; retry later"
    )]
    LeaderRateLimited,
    /// During a migration, Consul rejected the request with this HTTP status. It had no effect.
    #[error("{1}")]
    ByConsul(u16, String),
    /// The write is larger than the servers can replicate. It had no effect.
    #[error("{0}")]
    TooLarge(String),
}

impl Refusal {
    /// The state machine's rejection of a lock, with the prefix that Consul gives it.
    pub(crate) fn no_session(reason: &str) -> Refusal {
        Refusal::NoSession(format!("raft apply failed: {reason}"))
    }

    /// The error of a write that has taken effect, but whose result cannot be sent because of this refusal.
    pub fn after_effect(self) -> Refusal {
        Refusal::Unknown(format!(
            "the write was applied, but its result cannot be returned: {self}"
        ))
    }

    /// The error of a request whose earlier attempt may have had an effect.
    pub(crate) fn in_doubt(self) -> Refusal {
        match self.outcome() {
            RequestOutcome::Unknown => self,
            RequestOutcome::NoEffect | RequestOutcome::Rejected => {
                Refusal::Unknown(format!("{self}; an earlier attempt may have taken effect"))
            }
        }
    }

    /// What this error means for a further attempt.
    pub(crate) fn class(&self) -> RefusalClass {
        match self {
            Refusal::NoLeader | Refusal::NotLeader(_) => RefusalClass::NoLeader,
            Refusal::Full(_) => RefusalClass::Unable,
            _ if self.outcome() == RequestOutcome::Unknown => RefusalClass::Unknown,
            _ => RefusalClass::Final,
        }
    }

    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Refusal::NotLeader(_)
            | Refusal::NoLeader
            | Refusal::NoServers
            | Refusal::NoPath
            | Refusal::Full(_) => ErrorKind::Unavailable,
            Refusal::RateLimited | Refusal::ServerRateLimited | Refusal::LeaderRateLimited => {
                ErrorKind::RateLimited
            }
            Refusal::Unknown(_) => ErrorKind::UnknownOutcome,
            Refusal::Overloaded(_) => ErrorKind::Overloaded,
            Refusal::TooLarge(_) => ErrorKind::TooLarge,
            Refusal::UnknownRemote(_) => ErrorKind::UnknownRemoteOutcome,
            Refusal::ByConsul(429 | 503, _) => ErrorKind::RateLimited,
            Refusal::Refused(_) | Refusal::ByConsul(..) => ErrorKind::Rejected,
            Refusal::NoSession(_) => ErrorKind::SessionNotFound,
            Refusal::AclDisabled => ErrorKind::AclDisabled,
            Refusal::Denied(denial) => denial.kind(),
        }
    }

    /// Whether the request may have had an effect.
    pub fn outcome(&self) -> RequestOutcome {
        self.kind().outcome()
    }

    /// Whether the request's token is invalid or lacks a permission.
    pub fn is_denial(&self) -> bool {
        matches!(self, Refusal::Denied(_))
    }

    fn of_kind(kind: ErrorKind, message: String) -> Refusal {
        match kind {
            ErrorKind::Unavailable => Refusal::Full(message),
            ErrorKind::RateLimited => Refusal::RateLimited,
            ErrorKind::Overloaded => Refusal::Overloaded(message),
            ErrorKind::TooLarge => Refusal::TooLarge(message),
            ErrorKind::SessionNotFound => Refusal::NoSession(message),
            ErrorKind::UnknownOutcome | ErrorKind::MembersUnreached => Refusal::Unknown(message),
            ErrorKind::UnknownRemoteOutcome => Refusal::UnknownRemote(message),
            ErrorKind::Rejected => Refusal::Refused(message),
            ErrorKind::AclDisabled => Refusal::AclDisabled,
            ErrorKind::TokenNotFound => Refusal::Denied(Denial::NotFound),
            ErrorKind::TokenInvalid => Refusal::Denied(Denial::Invalid(message)),
            ErrorKind::PermissionDenied => Refusal::Denied(Denial::forbidden_with(&message)),
        }
    }
}

/// Whether an error has the words by which Consul's clients recognize a missing leader, also inside a longer message.
pub(crate) fn names_no_leader(message: &str) -> bool {
    message.contains(&Refusal::NoLeader.to_string())
}

impl From<ResultTooLarge> for Refusal {
    fn from(error: ResultTooLarge) -> Refusal {
        Refusal::Refused(error.to_string())
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Refusal {
        match denial {
            Denial::UnknownMode => Refusal::Full(denial.to_string()),
            _ => Refusal::Denied(denial),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct RefusalLayout {
    base: BaseRefusal,
    #[serde(default)]
    optional: RefusalFields,
}

/// The refusals that every release reads.
#[derive(Serialize, Deserialize)]
enum BaseRefusal {
    NotLeader(Option<LeaderHint>),
    NoLeader,
    NoServers,
    NoPath,
    NoEffect(String),
    Unknown(String),
    Rejected(String),
}

optional_fields! {
    struct RefusalFields {
        /// An [`ErrorKind`]'s code.
        1 => kind: Option<u16>,
        /// Set if a server's request limit was reached: whether that of the leader, for a write.
        2 => is_leaders_limit: Option<bool>,
        /// The status of [`Refusal::ByConsul`].
        3 => consul_status: Option<u16>,
    }
}

impl From<Refusal> for RefusalLayout {
    fn from(refusal: Refusal) -> RefusalLayout {
        let base = match (&refusal, refusal.outcome()) {
            (Refusal::NotLeader(hint), _) => BaseRefusal::NotLeader(*hint),
            (Refusal::NoLeader, _) => BaseRefusal::NoLeader,
            (Refusal::NoServers, _) => BaseRefusal::NoServers,
            (Refusal::NoPath, _) => BaseRefusal::NoPath,
            (_, RequestOutcome::NoEffect) => BaseRefusal::NoEffect(refusal.to_string()),
            (_, RequestOutcome::Unknown) => BaseRefusal::Unknown(refusal.to_string()),
            (_, RequestOutcome::Rejected) => BaseRefusal::Rejected(refusal.to_string()),
        };
        let is_leaders_limit = match refusal {
            Refusal::ServerRateLimited => Some(false),
            Refusal::LeaderRateLimited => Some(true),
            _ => None,
        };

        let consul_status = match refusal {
            Refusal::ByConsul(status, _) => Some(status),
            _ => None,
        };

        RefusalLayout {
            base,
            optional: RefusalFields {
                kind: Some(refusal.kind().code()),
                is_leaders_limit,
                consul_status,
            },
        }
    }
}

impl From<RefusalLayout> for Refusal {
    fn from(RefusalLayout { base, optional }: RefusalLayout) -> Refusal {
        let (base_kind, message) = match base {
            BaseRefusal::NotLeader(hint) => return Refusal::NotLeader(hint),
            BaseRefusal::NoLeader => return Refusal::NoLeader,
            BaseRefusal::NoServers => return Refusal::NoServers,
            BaseRefusal::NoPath => return Refusal::NoPath,
            BaseRefusal::NoEffect(message) => (ErrorKind::Unavailable, message),
            BaseRefusal::Unknown(message) => (ErrorKind::UnknownOutcome, message),
            BaseRefusal::Rejected(message) => (ErrorKind::Rejected, message),
        };

        if let Some(status) = optional.consul_status {
            return Refusal::ByConsul(status, message);
        }

        let kind = optional.kind.and_then(ErrorKind::of_code);
        let refusal = Refusal::of_kind(kind.unwrap_or(base_kind), message);

        match (refusal, optional.is_leaders_limit) {
            (Refusal::RateLimited, Some(true)) => Refusal::LeaderRateLimited,
            (Refusal::RateLimited, Some(false)) => Refusal::ServerRateLimited,
            (refusal, _) => refusal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BaseRefusal, Denial, Refusal, RefusalFields, RefusalLayout};
    use muster_model::FormatLevel;
    use muster_model::codec::{decode, encode};
    use serde::Serialize;

    fn received(sent: &impl Serialize) -> Refusal {
        let version = FormatLevel::OPTIONAL_FIELDS.version();
        decode("refusal", version, &encode(version, sent)).unwrap()
    }

    #[test]
    fn every_kind_arrives() {
        let refusals = [
            Refusal::NotLeader(None),
            Refusal::NoPath,
            Refusal::Full("busy".to_owned()),
            Refusal::Unknown("lost".to_owned()),
            Refusal::UnknownRemote("server 10.0.0.1:8300 of datacenter dc2: lost".to_owned()),
            Refusal::Refused("no".to_owned()),
            Refusal::no_session("invalid session \"x\""),
            Refusal::AclDisabled,
            Denial::NotFound.into(),
            Denial::Invalid("ACL not found: it has expired".to_owned()).into(),
            Denial::Invalid(Denial::NOT_BOOTSTRAPPED.to_owned()).into(),
            Denial::Forbidden("it lacks key:write".to_owned()).into(),
        ];

        for refusal in refusals {
            assert_eq!(received(&refusal), refusal);
        }
    }

    #[test]
    fn the_message_decides_nothing() {
        let refusals = [
            Refusal::Refused("Permission denied: says a key's name".to_owned()),
            Refusal::Refused("ACL not found".to_owned()),
            Refusal::Refused("ACL support disabled".to_owned()),
            Refusal::Unknown("the leader of datacenter dc1 is gone".to_owned()),
            Refusal::UnknownRemote("reworded".to_owned()),
            Refusal::no_session("reworded"),
            Refusal::Refused("invalid session".to_owned()),
            Denial::Invalid("reworded".to_owned()).into(),
            Refusal::RateLimited,
            Refusal::ServerRateLimited,
            Refusal::LeaderRateLimited,
            Refusal::ByConsul(404, "no such token".to_owned()),
            Refusal::ByConsul(429, "too many connections".to_owned()),
        ];

        for refusal in refusals {
            assert_eq!(received(&refusal), refusal);
        }
    }

    #[test]
    fn a_kind_of_a_newer_release_keeps_its_outcome() {
        let sent = RefusalLayout {
            base: BaseRefusal::Unknown("why".to_owned()),
            optional: RefusalFields {
                kind: Some(999),
                ..RefusalFields::default()
            },
        };

        assert_eq!(received(&sent), Refusal::Unknown("why".to_owned()));
    }
}
