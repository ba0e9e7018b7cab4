//! What a token may do while the leader cannot confirm it.

use crate::acl::{Denial, Rights};
use crate::config::{AclSettings, DefaultPolicy, DownPolicy};
use crate::logic::query::ReaderRole;
use crate::model::Secret;
use std::time::Duration;

/// Applies the down policy. `known` is what the agent last knew of the token, and how long ago the leader confirmed
/// that. `None` if nobody can tell: the request fails, instead of getting an empty list.
pub fn rights_in_outage(
    settings: &AclSettings,
    role: ReaderRole,
    secret: &Secret,
    known: Option<(Rights, Duration)>,
) -> Option<Result<Rights, Denial>> {
    match (settings.down_policy, known) {
        (_, Some((rights, age))) if age <= settings.token_ttl => Some(Ok(rights)),
        // Not on a server: it has all data, and every election would open it.
        (DownPolicy::Allow, _) if role == ReaderRole::Client => Some(Ok(Rights::of_unconfirmed_token())),
        (DownPolicy::Deny, known) => {
            let why = "the leader has not confirmed the token within acl.token_ttl, and acl.down_policy is \"deny\"";
            known.map(|_| Err(Denial::Forbidden(why.to_owned())))
        }
        (_, Some((rights, _))) => Some(Ok(rights)),
        // Otherwise a new agent of a cluster that allows everything could not even be told to join.
        (_, None) => {
            (secret == Secret::anonymous() && settings.default_policy == DefaultPolicy::Allow).then(|| Ok(Rights::of_unconfirmed_token()))
        }
    }
}
