//! ACL handling for reads in a transaction. A read of a missing row fails the transaction, which could reveal that a
//! hidden row exists.

use super::filter::Visibility;
use crate::VisibleRows;
use muster_acl::{Resource, Rights};
use muster_model::Key;
use muster_state::nodes::fold;
use muster_state::{State, TxnRead, TxnReply, txn};

/// Replaces the reads whose outcome would depend on hidden rows. Returns whether any named something unreadable.
///
/// Such a read yields no row, whether or not one exists. If the request lacks the name that rules apply to, as with an
/// instance ID, a hidden row is treated as missing.
pub fn hide_txn_reads<'a>(
    reads: impl IntoIterator<Item = &'a mut TxnRead>,
    state: &State,
    rights: &Rights,
) -> bool {
    let (visible, mut has_denied) = (Visibility::of(rights), false);
    for read in reads {
        let on_node = |name: &str| {
            state
                .nodes()
                .get(name)
                .is_none_or(|node| visible.has_node(node))
        };
        let (is_denied, is_hidden) = match &*read {
            TxnRead::Get { key } => (!visible.key(key), false),
            TxnRead::Node { node } => match node.id {
                Some(id) => (
                    false,
                    state
                        .nodes()
                        .with_id(id)
                        .is_some_and(|node| !visible.has_node(node)),
                ),
                None => (!visible.node_name(&node.name), !on_node(&node.name)),
            },
            TxnRead::Service { node, service } => {
                let is_hidden = state
                    .services()
                    .at(&fold(node.as_str()), service)
                    .is_some_and(|row| !visible.has_service(row));
                (
                    !rights.allows(Resource::Node.read(), node.as_str()),
                    is_hidden || !on_node(node.as_str()),
                )
            }
            TxnRead::Check { node, check } => (
                !visible.node_name(node.as_str()),
                state
                    .checks()
                    .get(node.as_str(), check)
                    .is_some_and(|row| !visible.check(row)),
            ),
            // These never fail, or were authorized as conditions.
            TxnRead::GetOrEmpty { .. }
            | TxnRead::GetTree { .. }
            | TxnRead::CheckIndex { .. }
            | TxnRead::CheckSession { .. }
            | TxnRead::CheckNotExists { .. }
            | TxnRead::CheckToken { .. }
            | TxnRead::Refused { .. } => (false, false),
        };
        if is_denied {
            // This finds nothing and cannot fail, and the other operations keep their numbers.
            (*read, has_denied) = (
                TxnRead::GetTree {
                    prefix: Key::new(b"\xff\0no key\0"),
                },
                true,
            );
        } else if is_hidden
            && let TxnReply::Failed(mut missing) =
                txn::read(&State::default(), std::slice::from_ref(read))
        {
            *read = TxnRead::Refused {
                what: missing.remove(0).what,
            };
        }
    }
    has_denied
}
