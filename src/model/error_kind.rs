//! The kinds of errors, by which statuses and retries are decided. An error's message is only for
//! people, and for Consul's clients.

/// Why a request failed.
///
/// The numbers are sent between agents. An agent that does not know one falls back to the
/// request's outcome, so a kind can be added without a format level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request had no effect, and a retry may succeed: there was no leader, or a limit was
    /// reached.
    Unavailable = 1,
    /// The request may or may not have taken effect.
    UnknownOutcome = 2,
    /// The request had no effect, and a retry would fail too.
    Rejected = 3,
    /// A client agent's RPC rate limit, or a server's request limit, was reached.
    RateLimited = 4,
    /// The outcome is unknown because another datacenter did not respond.
    UnknownRemoteOutcome = 5,
    /// The request needs ACLs, which are disabled.
    AclDisabled = 6,
    /// No token has this secret.
    TokenNotFound = 7,
    /// The token has expired, or cannot be resolved or issued.
    TokenInvalid = 8,
    /// The token lacks a permission.
    PermissionDenied = 9,
    /// The session that should acquire a lock does not exist.
    SessionNotFound = 10,
    /// A keyring request did not reach every member. The others have executed it, and it can be
    /// repeated.
    MembersUnreached = 11,
    /// The client has more writes waiting than there is room for. The request had no effect.
    Overloaded = 12,
    /// The write is larger than the servers can replicate. It had no effect.
    TooLarge = 13,
}

/// What became of a request that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestOutcome {
    /// It is safe to retry, and that may succeed.
    NoEffect,
    /// It may still take effect.
    Unknown,
    /// It had no effect, and fails again until the cause is removed.
    Rejected,
}

impl ErrorKind {
    /// The response header that [names](ErrorKind::name) the kind.
    pub const HEADER: &str = "x-muster-error";

    const ALL: [ErrorKind; 13] = [
        ErrorKind::Unavailable,
        ErrorKind::UnknownOutcome,
        ErrorKind::Rejected,
        ErrorKind::RateLimited,
        ErrorKind::UnknownRemoteOutcome,
        ErrorKind::AclDisabled,
        ErrorKind::TokenNotFound,
        ErrorKind::TokenInvalid,
        ErrorKind::PermissionDenied,
        ErrorKind::SessionNotFound,
        ErrorKind::MembersUnreached,
        ErrorKind::Overloaded,
        ErrorKind::TooLarge,
    ];

    /// The number that stands for this kind.
    pub fn code(self) -> u16 {
        self as u16
    }

    /// `None` for the kind of a newer release.
    pub fn of_code(code: u16) -> Option<ErrorKind> {
        ErrorKind::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// The kind's name over HTTP.
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::Unavailable => "unavailable",
            ErrorKind::UnknownOutcome => "unknown-outcome",
            ErrorKind::Rejected => "rejected",
            ErrorKind::RateLimited => "rate-limited",
            ErrorKind::UnknownRemoteOutcome => "unknown-remote-outcome",
            ErrorKind::AclDisabled => "acl-disabled",
            ErrorKind::TokenNotFound => "token-not-found",
            ErrorKind::TokenInvalid => "token-invalid",
            ErrorKind::PermissionDenied => "permission-denied",
            ErrorKind::SessionNotFound => "session-not-found",
            ErrorKind::MembersUnreached => "members-unreached",
            ErrorKind::Overloaded => "overloaded",
            ErrorKind::TooLarge => "too-large",
        }
    }

    /// `None` for the kind of a newer release.
    pub fn of_name(name: &str) -> Option<ErrorKind> {
        ErrorKind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The kinds that Consul tells from other failures only by the message.
    pub fn of_consul_text(message: &str) -> Option<ErrorKind> {
        if message.contains("invalid session") {
            return Some(ErrorKind::SessionNotFound);
        }
        if message.contains("no answer") || message.contains("could decrypt") {
            return Some(ErrorKind::MembersUnreached);
        }
        None
    }

    /// Whether a request that failed this way may have had an effect.
    pub fn outcome(self) -> RequestOutcome {
        match self {
            ErrorKind::Unavailable | ErrorKind::RateLimited | ErrorKind::Overloaded => {
                RequestOutcome::NoEffect
            }
            ErrorKind::UnknownOutcome
            | ErrorKind::UnknownRemoteOutcome
            | ErrorKind::MembersUnreached => RequestOutcome::Unknown,
            ErrorKind::Rejected
            | ErrorKind::TooLarge
            | ErrorKind::SessionNotFound
            | ErrorKind::AclDisabled
            | ErrorKind::TokenNotFound
            | ErrorKind::TokenInvalid
            | ErrorKind::PermissionDenied => RequestOutcome::Rejected,
        }
    }

    /// Whether the request's token is at fault, and not its permissions.
    pub fn is_of_the_token(self) -> bool {
        matches!(self, ErrorKind::TokenNotFound | ErrorKind::TokenInvalid)
    }
}

impl RequestOutcome {
    /// The value of the header `X-Muster-Outcome`.
    pub fn as_str(self) -> &'static str {
        match self {
            RequestOutcome::NoEffect => "no-effect",
            RequestOutcome::Unknown => "unknown",
            RequestOutcome::Rejected => "rejected",
        }
    }
}
