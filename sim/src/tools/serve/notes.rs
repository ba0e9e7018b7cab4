//! The mistakes of a program that a served run can note.

use super::tap::HttpExchange;
use muster_checker::Nanos;
use serde::Serialize;
use sim_record::HostId;

/// A kind of misuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Misuse {
    UnfencedWrite,
    TwoLeaders,
    NoRecovery,
    LeakedSessions,
    SpinningQuery,
    NoBackoff,
    LateRenewal,
    RefusedLeader,
    DeletedLock,
    StaleWatch,
    StuckIndex,
    RepeatedWrite,
    LeakedSlot,
    ForgottenLock,
    SleepingContender,
}

impl Misuse {
    pub const ALL: [Misuse; 15] = [
        Misuse::UnfencedWrite,
        Misuse::TwoLeaders,
        Misuse::NoRecovery,
        Misuse::LeakedSessions,
        Misuse::SpinningQuery,
        Misuse::NoBackoff,
        Misuse::LateRenewal,
        Misuse::RefusedLeader,
        Misuse::DeletedLock,
        Misuse::StaleWatch,
        Misuse::StuckIndex,
        Misuse::RepeatedWrite,
        Misuse::LeakedSlot,
        Misuse::ForgottenLock,
        Misuse::SleepingContender,
    ];

    pub fn code(self) -> &'static str {
        match self {
            Misuse::UnfencedWrite => "unfenced-write",
            Misuse::TwoLeaders => "two-leaders",
            Misuse::NoRecovery => "no-recovery",
            Misuse::LeakedSessions => "leaked-sessions",
            Misuse::SpinningQuery => "spinning-query",
            Misuse::NoBackoff => "no-backoff",
            Misuse::LateRenewal => "late-renewal",
            Misuse::RefusedLeader => "refused-leader",
            Misuse::DeletedLock => "deleted-lock",
            Misuse::StaleWatch => "stale-watch",
            Misuse::StuckIndex => "stuck-index",
            Misuse::RepeatedWrite => "repeated-write",
            Misuse::LeakedSlot => "leaked-slot",
            Misuse::ForgottenLock => "forgotten-lock",
            Misuse::SleepingContender => "sleeping-contender",
        }
    }

    /// Whether this word of `--fail-on` selects it, by its own code or by that of a wider note.
    pub fn is_selected_by(self, word: &str) -> bool {
        let wider = match self {
            Misuse::UnfencedWrite | Misuse::RefusedLeader => Misuse::TwoLeaders,
            Misuse::SleepingContender | Misuse::ForgottenLock | Misuse::LeakedSlot => {
                Misuse::NoRecovery
            }
            Misuse::StaleWatch | Misuse::StuckIndex => Misuse::NoRecovery,
            other => other,
        };
        let is_implied = word == wider.code();
        word == "all" || word == self.code() || is_implied
    }

    pub(super) fn remedy(self) -> &'static str {
        match self {
            Misuse::UnfencedWrite => {
                "Write in a transaction with check-session, or pass the lock's token as ?fence=."
            }
            Misuse::TwoLeaders => {
                "Stop leading when the lock is lost, and when no renewal has succeeded for a TTL."
            }
            Misuse::NoRecovery => {
                "After an error, create a new session, contend for the lock and register again. \
                 If the program is only slow, raise --recover-within."
            }
            Misuse::LeakedSessions => {
                "Keep one session and renew it, or destroy each after its use."
            }
            Misuse::SpinningQuery => {
                "Pass the last response's X-Consul-Index as ?index=, and wait for seconds or minutes."
            }
            Misuse::NoBackoff => {
                "Wait between attempts, with exponential backoff and jitter. Wait for a lock with a blocking query."
            }
            Misuse::LateRenewal => "Renew at half the TTL, from a thread that does nothing else.",
            Misuse::RefusedLeader => {
                "Read the body of the response to ?acquire=. A refusal has the status 200 and the body false."
            }
            Misuse::DeletedLock => {
                "Unlock with ?release= and your session, which leaves a successor's lock alone."
            }
            Misuse::StaleWatch => {
                "Catch every error and timeout in the watch loop, back off, and ask again. \
                 If the program is only slow, raise --recover-within."
            }
            Misuse::StuckIndex => {
                "When X-Consul-Index is below the index that you passed, use the result, and start again from 0."
            }
            Misuse::LeakedSlot => {
                "Before you count the holders, drop those whose contender key has lost its session."
            }
            Misuse::SleepingContender => {
                "If an acquire is refused and the key has no Session, try again after a few seconds instead of blocking."
            }
            Misuse::ForgottenLock => {
                "An acquire or a release without a response may or may not have been applied. Repeat it with the \
                 same session, or destroy that session."
            }
            Misuse::RepeatedWrite => {
                "A write without a response may have been applied. Give it an ID, and read whether it is there \
                 before you retry."
            }
        }
    }
}

/// A misuse as a judge finds it.
#[derive(Debug)]
pub(super) struct MisuseFinding {
    pub code: Misuse,
    /// The agent of the client that is to blame.
    pub agent: HostId,
    pub summary: String,
    pub evidence: Vec<HttpExchange>,
}

/// The first misuse of one kind by one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MisuseNote {
    pub code: Misuse,
    #[serde(skip)]
    pub at: Nanos,
    /// The copy, or else the agent.
    pub client: String,
    pub summary: String,
    /// The evidence, with the times since the run began.
    pub requests: Vec<String>,
    pub remedy: &'static str,
}
