//! A follower's request for a read index.

use muster_config::{AclSettings, DefaultPolicy};
use muster_model::{FormatLevel, NodeId, Timestamp};
use muster_raft::Consistency;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How far a follower's wall clock, by which tokens expire, may be from its leader's. Includes the request's transit.
const MAX_SKEW: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// The leader's address may have passed to a server of another cluster.
    pub leader: NodeId,
    pub consistency: Consistency,
    pub enforcement: AclEnforcement,
}

impl ReadIndexRequest {
    pub(super) fn needs(&self) -> FormatLevel {
        match self.consistency {
            Consistency::Default | Consistency::Consistent => FormatLevel::FOLLOWER_READS,
            Consistency::ConfirmedBy { .. } => FormatLevel::CONFIRMING_FOLLOWERS,
        }
    }
}

/// What a server authorizes reads by, apart from the replicated state.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct AclEnforcement {
    /// The default policy and `enable_key_list_policy`; `None` while ACLs are disabled.
    policies: Option<(DefaultPolicy, bool)>,
    now: Timestamp,
}

impl AclEnforcement {
    pub(crate) fn of(settings: &AclSettings, now: Timestamp) -> AclEnforcement {
        AclEnforcement {
            policies: settings
                .enabled
                .then_some((settings.default_policy, settings.key_list_policy)),
            now,
        }
    }

    /// Whether two servers with the same state would allow the same reads.
    pub(crate) fn agrees_with(self, other: AclEnforcement) -> bool {
        let skew =
            Duration::from_nanos(self.now.as_unix_nanos().abs_diff(other.now.as_unix_nanos()));
        self.policies == other.policies && (self.policies.is_none() || skew <= MAX_SKEW)
    }
}

#[cfg(test)]
mod tests {
    use super::{AclEnforcement, DefaultPolicy, Timestamp};

    #[test]
    fn servers_agree_by_their_settings_and_with_acls_by_their_clocks() {
        let at = |policies, seconds: u64| AclEnforcement {
            policies,
            now: Timestamp::from_unix_nanos(seconds * 1_000_000_000),
        };
        let deny = Some((DefaultPolicy::Deny, false));
        assert!(at(None, 10).agrees_with(at(None, 99)) && at(deny, 10).agrees_with(at(deny, 11)));
        let (allow, key_list) = (
            Some((DefaultPolicy::Allow, false)),
            Some((DefaultPolicy::Deny, true)),
        );
        for other in [
            at(None, 10),
            at(allow, 10),
            at(key_list, 10),
            at(deny, 8),
            at(deny, 12),
        ] {
            assert!(!at(deny, 10).agrees_with(other), "{other:?}");
        }
    }
}
