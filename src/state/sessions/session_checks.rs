//! Checks of type `session`, which pass while their node has a session with the name in their definition.

use crate::catalog::CatalogEdit;
use crate::checks::{Check, CheckSpec};
use crate::nodes::fold;
use crate::{AppliedAt, State};
use muster_model::{CheckStatus, FormatLevel, Touched};
use serde_json::Value;

/// Whether `check` follows the sessions named `name`. Below the format level none does, as on older servers.
pub(super) fn follows(check: &Check, name: &str, format: FormatLevel) -> bool {
    format >= FormatLevel::LATER_CONSUL
        && check.kind() == "session"
        && serde_json::from_str::<Value>(check.definition())
            .is_ok_and(|definition| definition["SessionName"] == name)
}

/// Updates the checks of the sessions that a command has created or invalidated.
///
/// A check that turns critical invalidates the sessions on it, which may have checks of their own. Users decide how
/// long that chain is, so this is a loop after the command and not a recursion within it.
pub(crate) fn update_checks(state: &mut State, at: AppliedAt, touched: &mut Touched) {
    while let Some((node, session)) = state.sessions.changed.pop() {
        let (folded, name) = (fold(node.as_str()), &session.spec.name);
        let checks: Vec<CheckSpec> = state
            .checks
            .on(&folded)
            .filter(|row| follows(row, name, at.format))
            .map(|row| row.spec())
            .collect();
        for check in checks {
            let (status, output) = match state
                .sessions
                .of_node(&folded)
                .find(|live| live.spec.name == *name)
            {
                Some(live) => (
                    CheckStatus::Passing,
                    format!("Session '{}' in force", live.id),
                ),
                None => (
                    CheckStatus::Critical,
                    format!("Session '{}' is invalid", session.id),
                ),
            };
            let updated = CatalogEdit::new(state, at, touched).put_check_on(
                &node,
                &CheckSpec {
                    status: status.into(),
                    output,
                    ..check
                },
            );
            debug_assert!(
                updated.is_ok(),
                "a stored check has its node and its instance"
            );
        }
    }
}
