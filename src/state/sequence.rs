//! Sequential keys: the name ends with the command's index as 20 digits, so that keys sort by age.

use super::{AppliedAt, KvCommand, Reply, State, Touched};
use muster_model::{Key, LockToken, quote};

impl State {
    pub(super) fn apply_in_sequence(
        &mut self,
        at: AppliedAt,
        fence: Option<&LockToken>,
        write: &KvCommand,
        touched: &mut Touched,
    ) -> Reply {
        if let Some(Err(lost)) = fence.map(|token| self.kv.check_token(token)) {
            return Reply::LockLost(lost.to_string());
        }
        let mut write = write.clone();
        let (KvCommand::Put { key, .. }
        | KvCommand::PutFor { key, .. }
        | KvCommand::Lock { key, .. }) = &mut write
        else {
            return Reply::Refused(
                "only a write that creates a key can be in a sequence".to_owned(),
            );
        };
        *key = Key::new(&[&**key, format!("{:020}", at.index).as_bytes()].concat());
        let key = key.clone();
        // The key was created by hand, or imported from a cluster with higher indexes.
        if self.kv.get(&key).is_some() {
            return Reply::Refused(format!(
                "key {} exists already: repeat the request",
                quote(&String::from_utf8_lossy(&key))
            ));
        }
        match self.apply_kv(at, &write, touched) {
            Reply::Took(true) => Reply::Created(key),
            other => other,
        }
    }
}
