//! The fault `alter-state`, as a server's observer carries it out and follows it.
//!
//! The altered state has one key more than the log explains. No workload touches that key, so every response is still
//! judged, and a state shows by itself whether it is excused from being equal to the others.

use muster_model::{Index, Key};
use muster_state::{Command, Condition, KvCommand, Stamped, State, TxnOp};
use sim_record::HostId;
use sim_world::{self as world, Topic};

const PHANTOM_KEY: &[u8] = b"phantom";

/// Whether the fault has changed this state, or one that it descends from.
pub fn is_altered(state: &State) -> bool {
    state.kv().get(PHANTOM_KEY).is_some()
}

/// Carries the fault out in one process.
#[derive(Debug, Default)]
pub(super) struct Alteration {
    /// The last state and its index, while the fault waits for a write.
    previous: Option<(Index, State)>,
}

impl Alteration {
    /// An index takes only one command. So the write at `index` is applied again to the state before it, in one
    /// transaction with the extra key.
    pub(super) fn offer(
        &mut self,
        host: HostId,
        index: Index,
        stamped: &Stamped,
        state: &mut State,
    ) {
        if world::try_with(|w| w.damage.to_alter).flatten() != Some(host) {
            return;
        }

        let previous = self.previous.replace((index, state.clone()));
        let Some((_, mut altered)) = previous.filter(|(at, _)| at + 1 == index) else {
            return;
        };
        let Command::Kv(
            write @ KvCommand::Put {
                condition: Condition::Always,
                ..
            },
        ) = &stamped.command
        else {
            return;
        };

        let phantom = KvCommand::Put {
            key: Key::new(PHANTOM_KEY),
            value: "x".into(),
            flags: 0,
            condition: Condition::Always,
        };
        let command = Command::Txn([TxnOp::Kv(write.clone()), TxnOp::Kv(phantom)].into());
        let mut both = stamped.clone();
        both.command = command;
        altered.apply(index, &both);
        assert!(is_altered(&altered), "unconditional writes succeed");

        *state = altered;
        self.previous = None;
        world::with(|w| {
            w.damage.to_alter = None;
            w.note(
                Topic::Cluster,
                format!("the state of {host} is altered at index {index}"),
            );
        });
    }
}

/// Notes a server's present state, and returns whether it is the log's.
pub(super) fn follow(host: HostId, state: &State) -> bool {
    let is_altered = is_altered(state);

    world::try_with(|w| {
        if is_altered && !w.seen_elsewhere.contains_key(&host) {
            w.damage.altered.insert(host);
            w.damage.ever_altered.insert(host);
            w.damage.troubled.insert(host);
        } else {
            w.damage.altered.remove(&host);
        }
    });
    !is_altered
}
