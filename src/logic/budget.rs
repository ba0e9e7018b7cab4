//! The state's memory budget: what a write would add, and whether there is room for that.
//!
//! Only the leader decides, before it proposes. `apply` never refuses for lack of room, so servers with different
//! limits stay equal, and stored data of any size opens.

use muster_model::{Key, codec};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, QueryCommand, ROW_OVERHEAD, SessionCommand,
    State, TxnOp,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The default budget is the smallest voter's memory limit divided by this. A follower that installs a snapshot holds
/// two states, a restore three, and the process needs some memory besides.
pub const MEMORY_SHARE: u64 = 4;
/// The room beyond the budget that only [reserved](StateGrowth::is_reserved) writes may use, as a share of it.
const RESERVE_SHARE: u64 = 10;
const WARN_PERCENT: u64 = 70;

/// The largest lock that counts as small, and the largest update of a registration that counts as one of health.
const MAX_SMALL_BYTES: u64 = 16 << 10;
/// An entry's indexes, flags and lengths.
const ENTRY_BYTES: u64 = 41;
const MAX_PREFIXES: usize = 20;

/// What a command adds to the state at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateGrowth {
    pub bytes: u64,
    /// Whether it is a session, a small lock, a registration or a login, without which services stop working.
    pub is_reserved: bool,
}

impl StateGrowth {
    const NONE: StateGrowth = StateGrowth {
        bytes: 0,
        is_reserved: true,
    };

    pub fn of(command: &Command, state: &State) -> StateGrowth {
        let new_row = |is_reserved| StateGrowth {
            bytes: codec::encoded_length(command) + ROW_OVERHEAD,
            is_reserved,
        };

        match command {
            Command::Kv(change) | Command::Fenced { then: change, .. } => {
                of_key(change, Some(state))
            }
            Command::Sequence { write, .. } => of_key(write, None),
            Command::Txn(operations) => {
                let parts = operations
                    .iter()
                    .map(|operation| of_operation(operation, state));
                parts.fold(StateGrowth::NONE, StateGrowth::and)
            }

            Command::Catalog(change)
            | Command::Ordered {
                command: change, ..
            } => of_catalog(change, state),
            Command::Session(SessionCommand::Create { .. })
            | Command::Acl(AclCommand::Auth(AuthCommand::IssueToken(_))) => new_row(true),

            Command::Query(QueryCommand::Create { .. })
            | Command::Acl(
                AclCommand::CreateToken { .. }
                | AclCommand::CloneToken { .. }
                | AclCommand::SetPolicy(..)
                | AclCommand::SetRole(..),
            ) => new_row(false),

            // Deletes, rows whose number is bounded, and restores, which are the way out for an operator.
            _ => StateGrowth::NONE,
        }
    }

    fn and(self, other: StateGrowth) -> StateGrowth {
        StateGrowth {
            bytes: self.bytes + other.bytes,
            is_reserved: self.is_reserved && other.is_reserved,
        }
    }

    /// Whether a state of `used` bytes may grow by this much.
    pub fn fits(self, used: u64, budget: u64) -> bool {
        let reserve = if self.is_reserved {
            budget / RESERVE_SHARE
        } else {
            0
        };
        self.bytes == 0 || used.saturating_add(self.bytes) <= budget.saturating_add(reserve)
    }
}

/// Without a `state` the key is new.
fn of_key(change: &KvCommand, state: Option<&State>) -> StateGrowth {
    let (key, value, is_lock) = match change {
        KvCommand::Put { key, value, .. } | KvCommand::PutFor { key, value, .. } => {
            (key, value, false)
        }
        KvCommand::Lock { key, value, .. } | KvCommand::Unlock { key, value, .. } => {
            (key, value, true)
        }
        KvCommand::Delete { .. } | KvCommand::DeleteTree { .. } | KvCommand::ReapTombstones => {
            return StateGrowth::NONE;
        }
    };

    let bytes = match state.and_then(|state| state.kv().get(key)) {
        Some(entry) => value.len().saturating_sub(entry.value.len()) as u64,
        None => entry_bytes(key, value),
    };
    StateGrowth {
        bytes,
        is_reserved: bytes == 0 || (is_lock && value.len() as u64 <= MAX_SMALL_BYTES),
    }
}

fn entry_bytes(key: &Key, value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + ENTRY_BYTES + ROW_OVERHEAD
}

fn of_catalog(change: &CatalogCommand, state: &State) -> StateGrowth {
    let CatalogCommand::Register {
        node,
        service,
        checks,
        ..
    } = change
    else {
        return StateGrowth::NONE;
    };

    let name = node.name.as_str();
    let is_new_node = state.nodes().get(name).is_none();
    let is_new_service = service.as_ref().is_some_and(|service| {
        state
            .services()
            .at(&muster_state::nodes::fold(name), &service.id)
            .is_none()
    });
    let new_checks = checks
        .iter()
        .filter(|check| state.checks().get(name, &check.id).is_none());
    let new_rows = u64::from(is_new_node) + u64::from(is_new_service) + new_checks.count() as u64;

    // A change of health carries its service along.
    if new_rows == 0 && codec::encoded_length(service) <= MAX_SMALL_BYTES {
        return StateGrowth::NONE;
    }
    StateGrowth {
        bytes: codec::encoded_length(change) + new_rows * ROW_OVERHEAD,
        is_reserved: true,
    }
}

fn of_operation(operation: &TxnOp, state: &State) -> StateGrowth {
    match operation {
        TxnOp::Kv(change) => of_key(change, Some(state)),
        TxnOp::Catalog(CatalogOp::PutCheck { node, check, .. })
            if state.checks().get(node.as_str(), &check.id).is_some() =>
        {
            StateGrowth::NONE
        }
        TxnOp::Catalog(
            CatalogOp::PutNode { .. } | CatalogOp::PutService { .. } | CatalogOp::PutCheck { .. },
        ) => StateGrowth {
            bytes: codec::encoded_length(operation) + ROW_OVERHEAD,
            is_reserved: true,
        },
        TxnOp::Catalog(_)
        | TxnOp::Read(_)
        | TxnOp::DestroySession { .. }
        | TxnOp::Refused { .. } => StateGrowth::NONE,
    }
}

/// The state's size and its budget. The names of the fields are those of the JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BudgetStatus {
    pub used_bytes: u64,
    /// `None` if there is no limit, or none is known.
    pub max_bytes: Option<u64>,
    /// Otherwise the budget only causes warnings.
    pub is_enforced: bool,
}

impl BudgetStatus {
    pub fn percent(&self) -> Option<u64> {
        Some(self.used_bytes.saturating_mul(100) / self.max_bytes?.max(1))
    }

    pub fn is_tight(&self) -> bool {
        self.percent() >= Some(WARN_PERCENT)
    }
}

/// A table, or the keys below a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageRow {
    pub name: String,
    pub rows: u64,
    pub bytes: u64,
}

/// What takes up the state: the JSON of `/v1/operator/usage/state`. Both lists begin with the largest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateUsage {
    pub budget: BudgetStatus,
    pub tables: Vec<UsageRow>,
    pub prefixes: Vec<UsageRow>,
}

/// The largest prefixes of one and of two path segments. A key without a slash counts as a prefix of its own.
pub fn largest_prefixes(state: &State) -> Vec<UsageRow> {
    // By bytes and name, so that the smallest is dropped first.
    let mut largest: BTreeMap<(u64, &[u8]), u64> = BTreeMap::new();
    let everything = Key::default();

    for depth in 1..=2 {
        // Keys are sorted, so those of one prefix follow each other.
        let mut entries = state.kv().below(&everything).peekable();
        while let Some(first) = entries.next() {
            let Some(prefix) = prefix_of(&first.key, depth) else {
                continue;
            };

            let mut rows = 1;
            let mut bytes = entry_bytes(&first.key, &first.value);
            while let Some(entry) = entries.next_if(|it| prefix_of(&it.key, depth) == Some(prefix))
            {
                rows += 1;
                bytes += entry_bytes(&entry.key, &entry.value);
            }

            largest.insert((bytes, prefix), rows);
            if largest.len() > MAX_PREFIXES {
                largest.pop_first();
            }
        }
    }

    let row = |((bytes, name), rows): ((u64, &[u8]), u64)| UsageRow {
        name: String::from_utf8_lossy(name).into_owned(),
        rows,
        bytes,
    };
    largest.into_iter().rev().map(row).collect()
}

fn prefix_of(key: &[u8], depth: usize) -> Option<&[u8]> {
    let mut slashes = (0..key.len()).filter(|at| key[*at] == b'/');
    match slashes.nth(depth - 1) {
        Some(last) => Some(&key[..=last]),
        None => (depth == 1).then_some(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::{SessionId, Timestamp};
    use muster_state::{Condition, Stamped};

    fn put(key: &str, bytes: usize) -> Command {
        Command::Kv(KvCommand::Put {
            key: Key::from(key),
            value: vec![0; bytes].into(),
            flags: 0,
            condition: Condition::Always,
        })
    }

    fn state_of(keys: &[(&str, usize)]) -> State {
        let mut state = State::default();
        for (index, (key, bytes)) in (1..).zip(keys) {
            let stamped = Stamped {
                optional: Default::default(),
                at: Timestamp::default(),
                command: put(key, *bytes),
                checksum: None,
            };
            state.apply(index, &stamped);
        }
        state
    }

    #[test]
    fn a_full_state_takes_only_what_does_not_grow_it_or_has_reserved_room() {
        let state = state_of(&[("a", 100)]);
        let lock = |bytes: usize| {
            Command::Kv(KvCommand::Lock {
                key: Key::from("lock"),
                value: vec![0; bytes].into(),
                flags: 0,
                session: SessionId::from_u128(1),
            })
        };
        let delete = Command::Kv(KvCommand::DeleteTree {
            prefix: Key::from("a"),
        });
        let commands = [
            put("a", 100),
            delete,
            lock(10),
            put("a", 101),
            put("b", 0),
            lock(20_000),
        ];

        let budget = 1 << 20;
        let fit = |used| {
            commands
                .each_ref()
                .map(|it| StateGrowth::of(it, &state).fits(used, budget))
        };
        assert_eq!(fit(budget / 2), [true; 6]);
        assert_eq!(fit(budget), [true, true, true, false, false, false]);
        assert_eq!(fit(budget * 2), [true, true, false, false, false, false]);
    }

    #[test]
    fn the_growth_of_a_new_key_is_what_a_measurement_finds() {
        let used = |state: State| state.footprint()[0].bytes;
        let before = state_of(&[("a", 100)]);
        let growth = StateGrowth::of(&put("b", 500), &before);

        assert_eq!(
            used(state_of(&[("a", 100), ("b", 500)])),
            used(before) + growth.bytes
        );
    }

    #[test]
    fn prefixes_of_two_depths_are_ranked_by_their_bytes() {
        let state = state_of(&[
            ("app/cache/1", 9_000),
            ("app/cache/2", 9_000),
            ("app/mode", 1),
            ("flag", 5_000),
        ]);

        let found = largest_prefixes(&state);
        let ranked: Vec<_> = found
            .iter()
            .map(|row| (row.name.as_str(), row.rows))
            .collect();
        assert_eq!(ranked, [("app/", 3), ("app/cache/", 2), ("flag", 1)]);
    }
}
