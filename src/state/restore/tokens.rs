//! Decides whether an archive's ACL tables are this cluster's own past, whose revoked tokens must not return.
//!
//! Archives do not name their cluster. But tables have an origin, which a restore into another cluster copies. That
//! cluster's indexes then skip those that the source reaches afterwards, and so it recognises the source's later
//! archives.

use super::{RestoreOptions, RestoreRequest};
use crate::State;
use crate::acl::{AclRestoreReport, RowNames};
use muster_model::{Index, Timestamp};
use std::ops::Range;
use std::sync::Arc;

/// Changes the ACL tables of `restored`, which is about to replace `old` at the index `at`. Returns the report, and the
/// indexes that only another cluster with the same tables can have had.
pub(super) fn carry_over(
    old: &State,
    restored: &mut State,
    request: RestoreRequest,
    (at, now): (Index, Timestamp),
) -> (AclRestoreReport, Range<Index>) {
    let skipped = old.lineage.optional.skipped_from..old.lineage.optional.skipped_to;

    // The first caller would get a management token.
    if old.acl.is_bootstrapped() && !restored.acl.is_bootstrapped() {
        restored.acl = old.acl.clone();
        return (AclRestoreReport::default(), skipped);
    }
    if !restored.acl.is_initialized() {
        return (AclRestoreReport::default(), skipped);
    }

    let last = restored.last_change();
    if !restored.acl.has_origin_of(&old.acl) {
        return (AclRestoreReport::default(), last + 1..at);
    }
    if skipped.contains(&last) {
        return (AclRestoreReport::default(), last + 1..skipped.end);
    }

    let tables = Arc::make_mut(&mut restored.acl);
    let left_out = match RestoreOptions::of(request.id).is_some_and(|it| it.revives_tokens) {
        true => RowNames::default(),
        false => tables.leave_out_revoked(&old.acl, now),
    };
    if let Some(operator) = request.author {
        tables.keep_token(&old.acl, operator);
    }
    (tables.succeed(&old.acl, at, left_out), skipped)
}

#[cfg(test)]
mod tests;
