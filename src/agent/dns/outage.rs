//! Whether a client agent serves its [last known answers](muster_query::results::LastKnownAnswers), which it keeps for
//! queries without a subscription (nodes, addresses, prepared queries).

use crate::wire::Refusal;
use muster_acl::Rights;

/// What DNS knows of the servers, and of its own token.
#[derive(Debug, Default)]
pub(super) struct DnsOutage {
    /// Whether a lookup has failed, and no server has responded since.
    is_outage: bool,
    /// Whether a task is retrying the servers.
    is_probing: bool,
    /// The permissions that the last known answers were filtered by.
    rights: Option<Rights>,
    /// Whether the token's rejection has been logged.
    told_of_token: bool,
}

impl DnsOutage {
    /// Sets the permissions of queries. Returns whether the last known answers were filtered by others.
    pub(super) fn serve(&mut self, rights: &Rights) -> bool {
        self.told_of_token = false;

        // Permissions without a grant come from the down policy, and an outage is when the answers are needed most.
        let is_known = |before: &Rights| before.is_same_as(rights);
        let are_new = rights.grant().is_some() && !self.rights.as_ref().is_some_and(is_known);
        if are_new {
            self.rights = Some(rights.clone());
        }
        are_new
    }

    /// Logs once that the token is rejected, because clients only see SERVFAIL.
    pub(super) fn token_refused(&mut self, refusal: &Refusal) {
        if refusal.is_denial() && !std::mem::replace(&mut self.told_of_token, true) {
            tracing::warn!(%refusal, "dns: queries fail because of the agent's dns or default token");
        }
    }

    /// Whether known answers are served at once, without asking a server (RFC 8767, section 5).
    pub(super) fn is_outage(&self) -> bool {
        self.is_outage
    }

    /// Records that no server answered. Returns whether the caller must start the task that retries them.
    pub(super) fn miss(&mut self) -> bool {
        self.is_outage = true;
        !std::mem::replace(&mut self.is_probing, true)
    }

    /// Whether that task must try again. Otherwise it ends.
    pub(super) fn keeps_probing(&mut self) -> bool {
        self.is_probing = self.is_outage;
        self.is_probing
    }

    /// Records that a server has responded.
    pub(super) fn end_outage(&mut self) {
        self.is_outage = false;
    }
}

#[cfg(test)]
mod tests {
    use super::DnsOutage;
    use muster_acl::{Grant, Rights};
    use muster_config::DefaultPolicy;
    use muster_model::AclId;

    #[test]
    fn only_a_tokens_new_permissions_discard_the_known_answers() {
        let of_token = || {
            Rights::of(
                Grant::empty(AclId::from_u128(9)).into(),
                DefaultPolicy::Deny,
            )
        };
        let first = of_token();
        let of_down_policy = Rights::UNRESTRICTED;

        let mut outage = DnsOutage::default();
        let discards =
            [&first, &first, &of_down_policy, &first, &of_token()].map(|it| outage.serve(it));
        assert_eq!(discards, [true, false, false, false, true]);
    }

    #[test]
    fn one_task_retries_the_servers_until_one_responds() {
        let mut outage = DnsOutage::default();
        assert!(!outage.is_outage());

        assert_eq!([outage.miss(), outage.miss()], [true, false]);
        assert!(outage.is_outage() && outage.keeps_probing());

        outage.end_outage();
        assert!(!outage.is_outage());
        assert!(!outage.miss(), "the task has not ended yet");

        outage.end_outage();
        assert!(!outage.keeps_probing());
        assert!(outage.miss(), "the next outage needs a new task");
    }
}
