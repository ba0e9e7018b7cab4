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
}

impl Misuse {
    pub const ALL: [Misuse; 7] = [
        Misuse::UnfencedWrite,
        Misuse::TwoLeaders,
        Misuse::NoRecovery,
        Misuse::LeakedSessions,
        Misuse::SpinningQuery,
        Misuse::NoBackoff,
        Misuse::LateRenewal,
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
        }
    }

    /// Whether this word of `--fail-on` selects it. An unfenced write is the effect of two leaders.
    pub fn is_selected_by(self, word: &str) -> bool {
        let is_implied = self == Misuse::UnfencedWrite && word == Misuse::TwoLeaders.code();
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
