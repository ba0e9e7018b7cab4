//! The faults of a scenario file that are aimed at a program's copies. Only a served run has those.

use crate::tools::fault_names;
use std::ops::Range;
use std::time::Duration;

/// What happens to a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AimedFault {
    Partition,
    Freeze,
    ProcessCrash,
    PowerLoss,
    Stop,
    /// Its agent is killed, and it keeps running.
    AgentCrash,
    /// The same, and the agent returns with an empty data directory.
    EmptyAgent,
    /// An operator destroys its session.
    DestroyedSession,
    /// A write of each kind is applied, and its connection closes before the response.
    LostResponse,
    /// Its session is destroyed, and the response to the next granted acquire is lost.
    LostAcquire,
    /// Each blocking query gets a much higher index, and then a lower one.
    IndexReset,
}

impl AimedFault {
    const ALL: [AimedFault; 11] = [
        AimedFault::Partition,
        AimedFault::Freeze,
        AimedFault::ProcessCrash,
        AimedFault::PowerLoss,
        AimedFault::Stop,
        AimedFault::AgentCrash,
        AimedFault::EmptyAgent,
        AimedFault::DestroyedSession,
        AimedFault::LostResponse,
        AimedFault::LostAcquire,
        AimedFault::IndexReset,
    ];

    pub fn word(self) -> &'static str {
        match self {
            AimedFault::Partition => "partition",
            AimedFault::Freeze => "freeze",
            AimedFault::ProcessCrash => "process-crash",
            AimedFault::PowerLoss => "power-loss",
            AimedFault::Stop => "stop",
            AimedFault::AgentCrash => "agent-crash",
            AimedFault::EmptyAgent => "empty-agent",
            AimedFault::DestroyedSession => "destroyed-session",
            AimedFault::LostResponse => "lost-response",
            AimedFault::LostAcquire => "lost-acquire",
            AimedFault::IndexReset => "index-reset",
        }
    }

    /// The fault that has this word among its names.
    pub fn named(word: &str) -> Option<AimedFault> {
        let word = fault_names::among(word, &AimedFault::ALL.map(AimedFault::word));
        AimedFault::ALL.into_iter().find(|it| it.word() == word)
    }

    /// Whether it can also strike a host that has no copy.
    pub fn is_of_hosts(self) -> bool {
        use AimedFault::{Freeze, Partition, PowerLoss, ProcessCrash, Stop};
        matches!(self, Partition | Freeze | ProcessCrash | PowerLoss | Stop)
    }

    /// Whether it changes responses, which it does for all copies.
    pub fn tampers(self) -> bool {
        matches!(self, AimedFault::LostResponse | AimedFault::IndexReset)
    }
}

/// Which copies a fault strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyRole {
    /// The one with the most locks, or else the busiest.
    Holder,
    Copies,
}

impl CopyRole {
    pub fn word(self) -> &'static str {
        match self {
            CopyRole::Holder => "holder",
            CopyRole::Copies => "copies",
        }
    }
}

/// An aimed fault and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AimedEvent {
    pub during: Range<Duration>,
    pub fault: AimedFault,
    pub role: CopyRole,
}

impl AimedEvent {
    /// Reads words such as `partition holder`. `None` for a fault of the cluster. A zone may have the name of a role.
    pub fn parse(
        during: Range<Duration>,
        what: &str,
        zones: &[String],
    ) -> Result<Option<AimedEvent>, String> {
        let mut words = what.split_whitespace();
        let verb = words.next().unwrap_or_default();
        let target = words.next().unwrap_or_default();

        let fault = AimedFault::named(verb);
        let mut roles = [CopyRole::Holder, CopyRole::Copies].into_iter();
        let role = roles.find(|role| role.word() == target);
        let is_of_cluster = role.is_none() || zones.iter().any(|zone| zone == target);
        if is_of_cluster && fault.is_none_or(AimedFault::is_of_hosts) {
            return Ok(None);
        }

        let Some(fault) = fault else {
            let verbs = AimedFault::ALL.map(AimedFault::word).join(", ");
            return Err(format!(
                "{verb:?} must be one of {verbs}, to strike {target}"
            ));
        };
        let allowed = match fault {
            AimedFault::LostResponse | AimedFault::IndexReset => &["copies"][..],
            AimedFault::LostAcquire => &["holder"],
            _ => &["holder", "copies"],
        };
        let Some(role) = role.filter(|_| allowed.contains(&target)) else {
            return Err(format!(
                "the target {target:?} of {verb} must be {}",
                allowed.join(" or ")
            ));
        };
        if let Some(rest) = words.next() {
            return Err(format!("unexpected {rest:?} after {target}"));
        }

        Ok(Some(AimedEvent {
            during,
            fault,
            role,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::{AimedEvent, AimedFault, CopyRole, Duration};

    fn parse(what: &str, zone: &str) -> Result<Option<(AimedFault, CopyRole)>, String> {
        let event = AimedEvent::parse(Duration::ZERO..Duration::MAX, what, &[zone.to_owned()])?;
        Ok(event.map(|it| (it.fault, it.role)))
    }

    #[test]
    fn a_role_makes_a_fault_aimed_unless_a_zone_has_its_name() {
        assert_eq!(
            parse("cut holder", "a"),
            Ok(Some((AimedFault::Partition, CopyRole::Holder)))
        );
        assert_eq!(parse("cut holder", "holder"), Ok(None));
        assert_eq!(parse("loss a 5%", "a"), Ok(None));
    }

    #[test]
    fn a_wrong_verb_or_target_is_refused_by_name() {
        for (what, rule) in [
            (
                "slow-disk holder 1s",
                "\"slow-disk\" must be one of partition",
            ),
            (
                "agent-crash a",
                "\"a\" of agent-crash must be holder or copies",
            ),
            ("index-reset holder", "must be copies"),
            ("freeze holder 3s", "unexpected \"3s\""),
        ] {
            let error = parse(what, "a").unwrap_err();
            assert!(error.contains(rule), "{error}");
        }
    }
}
