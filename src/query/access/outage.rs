//! The ACL down policy: a token's permissions while the leader cannot resolve it.

use crate::ReaderRole;
use muster_acl::{Denial, Rights};
use muster_config::{AclSettings, DefaultPolicy, DownPolicy};
use muster_model::Secret;
use std::time::Duration;

/// Applies the down policy. `known` is the cached resolution and its age. Returns `None` if the permissions cannot be
/// determined, so that the request fails instead of returning an empty list.
pub fn rights_in_outage(
    settings: &AclSettings,
    role: ReaderRole,
    secret: &Secret,
    known: Option<(Rights, Duration)>,
) -> Option<Result<Rights, Denial>> {
    match (settings.down_policy, known) {
        (_, Some((rights, age))) if age <= settings.token_ttl => Some(Ok(rights)),
        // Not on a server: it holds all data, which every election would expose.
        (DownPolicy::Allow, _) if role == ReaderRole::Client => {
            Some(Ok(Rights::of_unconfirmed_token()))
        }
        (DownPolicy::Deny, known) => {
            let why = "the leader has not confirmed the token within acl.token_ttl, and acl.down_policy is \"deny\"";
            known.map(|_| Err(Denial::Forbidden(why.to_owned())))
        }
        (_, Some((rights, _))) => Some(Ok(rights)),
        // Otherwise a new agent in a default-allow cluster could not even be told to join.
        (_, None) => (secret == Secret::anonymous()
            && settings.default_policy == DefaultPolicy::Allow)
            .then(|| Ok(Rights::of_unconfirmed_token())),
    }
}
