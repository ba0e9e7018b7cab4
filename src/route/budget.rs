//! The state's memory budget: what a write would add, and whether there is room for that.
//!
//! Only the leader decides, before it proposes. `apply` never refuses for lack of room, so servers with different
//! limits stay equal, and stored data of any size opens.

use muster_model::simulation::if_planted;
use muster_model::{Key, codec};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, QueryCommand, ROW_OVERHEAD, SessionCommand,
    State, TxnOp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The room beyond the budget that only [reserved](StateGrowth::is_reserved) writes may use, as a share of it.
const RESERVE_SHARE: u64 = 10;
const WARN_PERCENT: u64 = 70;

/// The largest lock that counts as small, and the largest update of a registration that counts as one of health.
const MAX_SMALL_BYTES: u64 = 16 << 10;
/// An entry's indexes, flags and lengths.
const ENTRY_BYTES: u64 = 41;
const MAX_PREFIXES: usize = 20;
/// The rows that are visited to learn what a transaction frees. They outweigh the largest transaction by default.
const MAX_DELETED_ROWS: usize = 4_096;
/// The end of the key in which a semaphore lists its holders, with a plain write.
const SEMAPHORE_KEY: &[u8] = b"/.lock";

/// What a command adds to the state at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateGrowth {
    /// An estimate of the added size.
    pub bytes: u64,
    /// Whether it is a session, a small lock or semaphore, a registration or a login, all of which services need.
    pub is_reserved: bool,
}

impl StateGrowth {
    const NONE: StateGrowth = StateGrowth {
        bytes: 0,
        is_reserved: true,
    };

    /// What `command` would add to `state`.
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
                if_planted!("free-transactions" => return StateGrowth::NONE);
                let parts = operations
                    .iter()
                    .map(|operation| of_operation(operation, state));
                let gross = parts.fold(StateGrowth::NONE, StateGrowth::and);
                StateGrowth {
                    bytes: gross
                        .bytes
                        .saturating_sub(freed_by(operations, state, gross.bytes)),
                    ..gross
                }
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
    pub fn fits(self, used: u64, quota: StateQuota) -> bool {
        let limit = if self.is_reserved {
            quota.reserve_end()
        } else {
            quota.budget
        };
        self.bytes == 0 || used.saturating_add(self.bytes) <= limit
    }
}

/// A budget and its reserve, for one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateQuota {
    budget: u64,
    /// The budget, or the state's size when the budget fell below it.
    reserve_start: u64,
}

impl StateQuota {
    /// The quota that follows `before` for a state of `used` bytes.
    pub fn after(before: Option<StateQuota>, budget: u64, used: u64) -> StateQuota {
        let plain = StateQuota {
            budget,
            reserve_start: budget,
        };

        let reserve_start = match before {
            Some(before) if budget >= before.budget && used > budget => before.reserve_start,
            Some(_) => used,
            // A new leader cannot tell a budget that has fallen from a reserve in use, unless that is exceeded.
            None if used > plain.reserve_end() => used,
            None => budget,
        };
        StateQuota {
            budget,
            reserve_start: reserve_start.max(budget),
        }
    }

    /// Whether the budget has fallen below the stored state.
    pub fn has_fallen(self) -> bool {
        self.reserve_start > self.budget
    }

    fn reserve_end(self) -> u64 {
        self.reserve_start
            .saturating_add(self.budget / RESERVE_SHARE)
    }
}

/// What the deletes and the shorter values of a transaction free. It is counted up to `enough`, and never too high.
fn freed_by(operations: &[TxnOp], state: &State, enough: u64) -> u64 {
    let changes = operations.iter().filter_map(|operation| match operation {
        TxnOp::Kv(change) => Some(change),
        _ => None,
    });
    if enough == 0 {
        return 0;
    }

    // A key that is written anywhere in the transaction keeps its row, with its longest value.
    let mut written: BTreeMap<&Key, usize> = BTreeMap::new();
    for (key, value) in changes.clone().filter_map(written_by) {
        let longest = written.entry(key).or_default();
        *longest = value.len().max(*longest);
    }
    let shortened = written.iter().filter_map(|(key, length)| {
        Some(state.kv().get(key)?.value.len().saturating_sub(*length) as u64)
    });
    let mut freed: u64 = shortened.sum();

    let deleted = changes.flat_map(|change| {
        let (entry, prefix) = match change {
            KvCommand::Delete { key, .. } => (state.kv().get(key), None),
            KvCommand::DeleteTree { prefix } => (None, Some(prefix)),
            _ => (None, None),
        };
        let tree = prefix.into_iter().flat_map(|it| state.kv().below(it));
        entry.into_iter().chain(tree)
    });

    let mut counted = BTreeSet::new();
    for entry in deleted.take(MAX_DELETED_ROWS) {
        if freed >= enough {
            break;
        }
        if !written.contains_key(&entry.key) && counted.insert(&entry.key) {
            freed += entry_bytes(&entry.key, &entry.value);
        }
    }
    freed
}

fn written_by(change: &KvCommand) -> Option<(&Key, &[u8])> {
    match change {
        KvCommand::Put { key, value, .. }
        | KvCommand::PutFor { key, value, .. }
        | KvCommand::Lock { key, value, .. }
        | KvCommand::Unlock { key, value, .. } => Some((key, value)),
        KvCommand::Delete { .. } | KvCommand::DeleteTree { .. } | KvCommand::ReapTombstones => None,
    }
}

/// Without a `state` the key is new.
fn of_key(change: &KvCommand, state: Option<&State>) -> StateGrowth {
    let Some((key, value)) = written_by(change) else {
        return StateGrowth::NONE;
    };
    let is_lock = matches!(change, KvCommand::Lock { .. } | KvCommand::Unlock { .. })
        || key.ends_with(SEMAPHORE_KEY);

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
    /// The size of the state.
    pub used_bytes: u64,
    /// `None` if there is no limit, or none is known.
    pub max_bytes: Option<u64>,
    /// Otherwise the budget only causes warnings.
    pub is_enforced: bool,
}

impl BudgetStatus {
    /// How much of the budget is used, rounded down; `None` without a limit.
    pub fn percent(&self) -> Option<u64> {
        Some(self.used_bytes.saturating_mul(100) / self.max_bytes?.max(1))
    }

    /// Whether enough of the budget is used to warn. Never without a limit.
    pub fn is_tight(&self) -> bool {
        self.percent() >= Some(WARN_PERCENT)
    }
}

/// A table, or the keys below a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageRow {
    /// The table's name, or the prefix.
    pub name: String,
    /// The number of rows or keys.
    pub rows: u64,
    /// Their total size.
    pub bytes: u64,
}

/// What takes up the state. Both lists begin with the largest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateUsage {
    /// The state's size and its budget.
    pub budget: BudgetStatus,
    /// The usage of each table.
    pub tables: Vec<UsageRow>,
    /// The largest key prefixes of one and of two path segments.
    pub prefixes: Vec<UsageRow>,
}

/// The JSON of `/v1/operator/usage/state`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateUsageJson {
    /// The budget and the lists, whose fields are at the top level of the JSON.
    #[serde(flatten)]
    pub usage: StateUsage,
    /// Where the budget comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget_source: Option<String>,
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
        let quota = StateQuota::after(None, budget, 0);
        let fit = |used| {
            commands
                .each_ref()
                .map(|it| StateGrowth::of(it, &state).fits(used, quota))
        };
        assert_eq!(fit(budget / 2), [true; 6]);
        assert_eq!(fit(budget), [true, true, true, false, false, false]);
        assert_eq!(fit(budget * 2), [true, true, false, false, false, false]);
    }

    #[test]
    fn the_reserve_counts_from_the_size_at_which_the_budget_fell() {
        let semaphore = StateGrowth::of(&put("jobs/.lock", 10), &State::default());
        let key = StateGrowth::of(&put("jobs/1", 10), &State::default());

        let ample = StateQuota::after(None, 100_000, 50_000);
        let fallen = StateQuota::after(Some(ample), 20_000, 50_000);
        assert!(fallen.has_fallen() && !key.fits(50_000, fallen));
        assert!(semaphore.fits(50_000, fallen));

        let used_up = StateQuota::after(Some(fallen), 20_000, 52_000);
        assert!(!semaphore.fits(52_000, used_up));
        assert!(!StateQuota::after(Some(used_up), 20_000, 19_000).has_fallen());

        let of_new_leader = |used| StateQuota::after(None, 20_000, used).has_fallen();
        assert_eq!([22_000, 50_000].map(of_new_leader), [false, true]);
    }

    #[test]
    fn a_transaction_is_judged_by_its_net_effect() {
        let state = state_of(&[("old/a", 1_000), ("old/b", 1_000)]);
        let growth = |commands: &[Command]| {
            let operation = |command: &Command| match command {
                Command::Kv(change) => TxnOp::Kv(change.clone()),
                other => unreachable!("{other:?}"),
            };
            let transaction = Command::Txn(commands.iter().map(operation).collect());
            StateGrowth::of(&transaction, &state).bytes
        };
        let delete = |prefix: &str| {
            let prefix = Key::from(prefix);
            Command::Kv(KvCommand::DeleteTree { prefix })
        };

        assert_eq!(growth(&[put("new/a", 2_000), delete("old/")]), 0);
        assert_eq!(growth(&[put("new/a", 500), put("old/a", 0)]), 0);

        let twice = [put("new/a", 1_500), delete("old/a"), delete("old/a")];
        assert_eq!(growth(&twice), 500);
        let written_again = [delete("old/a"), put("old/a", 1_000), put("old/b", 1_500)];
        assert_eq!(growth(&written_again), 500);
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
