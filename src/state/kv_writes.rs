//! The changes of keys in a command, whichever of its four spellings it has.

use super::{Command, KvCommand, TxnOp};

impl Command {
    /// Its changes of keys, in order. The key of a sequential write is the prefix of the one that it creates.
    pub fn kv_writes(&self) -> impl Iterator<Item = &KvCommand> {
        let (alone, operations) = match self {
            Command::Kv(write)
            | Command::Fenced { then: write, .. }
            | Command::Sequence { write, .. } => (Some(write), &[][..]),
            Command::Txn(operations) => (None, &operations[..]),
            Command::Nothing
            | Command::Catalog(_)
            | Command::Autopilot { .. }
            | Command::Session(_)
            | Command::Expire(_)
            | Command::Locate(_)
            | Command::Restore(_)
            | Command::Query(_)
            | Command::Ordered { .. }
            | Command::RaiseFormat(_)
            | Command::Acl(_)
            | Command::NameCluster(_)
            | Command::Identity(_)
            | Command::Migration(_)
            | Command::WebLogin(_)
            | Command::Journal(_) => (None, &[][..]),
        };

        let together = operations.iter().filter_map(|operation| match operation {
            TxnOp::Kv(write) => Some(write),
            _ => None,
        });
        alone.into_iter().chain(together)
    }

    /// Whether it deletes keys, and changes nothing else.
    pub fn only_deletes_keys(&self) -> bool {
        let is_of_keys = |operation: &TxnOp| matches!(operation, TxnOp::Kv(_) | TxnOp::Read(_));
        if matches!(self, Command::Txn(operations) if !operations.iter().all(is_of_keys)) {
            return false;
        }

        let mut writes = self.kv_writes().peekable();
        writes.peek().is_some() && writes.all(KvCommand::is_delete)
    }
}

impl KvCommand {
    fn is_delete(&self) -> bool {
        match self {
            KvCommand::Delete { .. } | KvCommand::DeleteTree { .. } => true,
            KvCommand::Put { .. }
            | KvCommand::PutFor { .. }
            | KvCommand::Lock { .. }
            | KvCommand::Unlock { .. }
            | KvCommand::ReapTombstones => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Condition;
    use muster_model::{Key, LockToken, SessionId};

    const SESSION: SessionId = SessionId::from_u128(1);

    fn spellings(write: &KvCommand) -> [Command; 4] {
        let token = LockToken {
            session: SESSION,
            key: Key::from("lock"),
            create_index: 1,
            lock_index: 1,
        };
        [
            Command::Kv(write.clone()),
            Command::Fenced {
                token,
                then: write.clone(),
            },
            Command::Sequence {
                fence: None,
                write: write.clone(),
            },
            Command::Txn(vec![TxnOp::Kv(write.clone())]),
        ]
    }

    #[test]
    fn a_write_and_a_delete_are_recognized_in_every_spelling() {
        let delete = KvCommand::DeleteTree {
            prefix: Key::from("a"),
        };
        let put = KvCommand::Put {
            key: Key::from("a"),
            value: "value".into(),
            flags: 0,
            condition: Condition::Always,
        };

        for (write, is_delete) in [(&delete, true), (&put, false)] {
            for command in spellings(write) {
                assert_eq!(Vec::from_iter(command.kv_writes()), [write]);
                assert_eq!(command.only_deletes_keys(), is_delete, "{command:?}");
            }
        }

        for other in [TxnOp::Kv(put), TxnOp::DestroySession { id: SESSION }] {
            let mixed = Command::Txn(vec![TxnOp::Kv(delete.clone()), other]);
            assert!(!mixed.only_deletes_keys());
        }
        assert!(!Command::Nothing.only_deletes_keys());
    }
}
