//! The sequential specification: keys with values, versions and locks, and the sessions that hold them.
//!
//! A version is an opaque token here (Consul's `ModifyIndex`), compared for equality only. A write does not return its
//! version, so that is learned from readers. An unknown never causes a violation.
//!
//! If a history counts the writes of its keys, as etcd does, each key has a second cell: its *counter*. The version of
//! a counter is one more than the number of writes, so that 0 stands for an unknown one there too.

use std::sync::Arc;

/// The value of a key that does not exist, and of a session that is not alive.
pub const ABSENT: u32 = 0;
/// Stands for all values that no operation compares, and for a live session.
pub const NAMELESS: u32 = 1;
/// An unknown value or holder: it matches whatever the next step finds.
pub const ANY: u32 = u32::MAX;
/// The holder of a key that is not locked.
pub const NOBODY: u32 = u32::MAX - 1;

/// The state of a key, a session or a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell {
    /// The ID of the current value.
    pub value: u32,
    /// The current version; 0 if unknown.
    pub version: u64,
    /// The cell of the session that holds it.
    pub holder: u32,
    /// A session ended while it held the key, so a lock-delay may reject the next acquires. The duration is not
    /// checked.
    pub is_delayed: bool,
}

impl Cell {
    /// An absent key.
    pub const EMPTY: Cell = Cell {
        value: ABSENT,
        version: 0,
        holder: NOBODY,
        is_delayed: false,
    };
    /// The counter of a key that was never written.
    pub const NO_WRITES: Cell = Cell {
        version: 1,
        ..Cell::EMPTY
    };
    /// A cell about which nothing is known.
    pub const UNKNOWN: Cell = Cell {
        value: ANY,
        version: 0,
        holder: ANY,
        is_delayed: true,
    };

    /// The cell and its position, packed for hashing.
    pub fn words(self, at: u32) -> [u64; 3] {
        [
            u64::from(self.value) << 32 | u64::from(self.holder),
            self.version,
            u64::from(at) << 1 | u64::from(self.is_delayed),
        ]
    }
}

/// A condition or an effect on one cell. A version of 0 is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Requires this value.
    Holds { value: u32, version: u64 },
    /// Requires this version, which readers saw with `value`; [`ANY`] if none did.
    HasVersion {
        version: u64,
        value: u32,
        or_is_absent: bool,
    },
    /// Requires that this session holds the key.
    HeldBy(u32),
    /// Stores this value.
    Write { value: u32, version: u64 },
    /// Appends a suffix, by its position in [`Appends`].
    Append(u32),
    /// Removes the key.
    Delete,
    /// Locks the key for this session.
    Acquire(u32),
    /// Releases this session's lock.
    Release(u32),
    /// Ends this session, which may hold the key.
    Abandon { session: u32, deletes: bool },
    /// Requires that a counter has this version.
    HasCount(u64),
    /// Raises the version of a counter by one, and requires this result.
    Increment(u64),
}

/// For each suffix, the values before and after it is appended, sorted. Any other value becomes [`NAMELESS`].
pub type Appends = Vec<Vec<(u32, u32)>>;

impl Effect {
    /// Whether it can change the cell, rather than only refine what is known.
    pub fn writes(self) -> bool {
        !matches!(
            self,
            Effect::Holds { .. }
                | Effect::HasVersion { .. }
                | Effect::HeldBy(_)
                | Effect::HasCount(_)
        )
    }

    /// The named value that it requires, if any.
    pub fn needs(self) -> Option<u32> {
        let (Effect::Holds { value, .. }
        | Effect::HasVersion {
            value,
            or_is_absent: false,
            ..
        }) = self
        else {
            return None;
        };
        is_named(value).then_some(value)
    }

    /// The version that it requires a counter to have before it, if any.
    pub fn needs_count(self) -> Option<u64> {
        match self {
            Effect::HasCount(version) => Some(version),
            Effect::Increment(version) => version.checked_sub(1),
            _ => None,
        }
    }

    /// The named values that it may write.
    pub fn provides(self, appends: &Appends) -> impl Iterator<Item = u32> {
        let (written, extended) = match self {
            Effect::Write { value, .. } => (is_named(value).then_some(value), &[][..]),
            Effect::Append(suffix) => (None, &appends[suffix as usize][..]),
            _ => (None, &[][..]),
        };
        written
            .into_iter()
            .chain(extended.iter().map(|(_, after)| *after))
    }
}

/// Whether it is a specific value that some operation compares.
pub fn is_named(value: u32) -> bool {
    value > NAMELESS && value != ANY
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    No,
    Maybe,
    Yes,
}

impl Fit {
    fn of(is_so: bool) -> Fit {
        if is_so { Fit::Yes } else { Fit::No }
    }

    fn of_number(have: u32, want: u32) -> Fit {
        if have == ANY || want == ANY {
            Fit::Maybe
        } else {
            Fit::of(have == want)
        }
    }
}

/// All cells of a search, with an undo log.
#[derive(Debug)]
pub struct Store {
    cells: Vec<Cell>,
    appends: Arc<Appends>,
    /// The previous content of each changed cell.
    undo: Vec<(u32, Cell)>,
    fingerprint: u128,
}

impl Store {
    /// A store that begins with these cells.
    pub fn new(cells: Vec<Cell>, appends: Arc<Appends>) -> Store {
        Store {
            cells,
            appends,
            undo: Vec::new(),
            fingerprint: 0,
        }
    }

    /// The current cells.
    pub fn cells(&self) -> &[Cell] {
        &self.cells
    }

    /// The state as 128 well-mixed bits.
    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// A checkpoint for [`Store::rewind`].
    pub fn mark(&self) -> usize {
        self.undo.len()
    }

    /// Whether the state differs from that at `mark`.
    pub fn differs_from(&self, mark: usize) -> bool {
        let changes = &self.undo[mark..];
        let is_first = |n: usize| changes[..n].iter().all(|(at, _)| *at != changes[n].0);
        changes
            .iter()
            .enumerate()
            .any(|(n, (at, before))| is_first(n) && self.cells[*at as usize] != *before)
    }

    /// Goes back to the state at `mark`.
    pub fn rewind(&mut self, mark: usize) {
        while self.undo.len() > mark {
            let (at, before) = self.undo.pop().expect("it is longer than the mark");
            self.replace(at, before);
        }
    }

    /// Applies all effects, or none if one does not fit.
    pub fn apply(&mut self, effects: &[(u32, Effect)]) -> bool {
        let mark = self.mark();
        let happened = self.apply_while(effects, Fit::Maybe);
        if !happened {
            self.rewind(mark);
        }
        happened
    }

    /// Whether one of the conditions may fail.
    pub fn may_refuse(&mut self, effects: &[(u32, Effect)]) -> bool {
        let mark = self.mark();
        let is_certain = self.apply_while(effects, Fit::Yes);
        self.rewind(mark);
        !is_certain
    }

    fn apply_while(&mut self, effects: &[(u32, Effect)], least: Fit) -> bool {
        effects.iter().all(|(at, effect)| {
            let cell = self.cells[*at as usize];
            if self.fit(cell, *effect) < least {
                return false;
            }
            let after = after(cell, *effect, &self.appends);
            if after != cell {
                self.undo.push((*at, cell));
                self.replace(*at, after);
            }
            true
        })
    }

    fn replace(&mut self, at: u32, cell: Cell) {
        let before = std::mem::replace(&mut self.cells[at as usize], cell);
        self.fingerprint ^= scatter(before.words(at)) ^ scatter(cell.words(at));
    }

    fn fit(&self, cell: Cell, effect: Effect) -> Fit {
        match effect {
            Effect::Holds { version, .. }
                if version != 0 && cell.version != 0 && version != cell.version =>
            {
                Fit::No
            }
            Effect::Holds { value, .. } => Fit::of_number(cell.value, value),
            Effect::HasVersion { or_is_absent, .. } if cell.value == ABSENT => {
                Fit::of(or_is_absent)
            }
            Effect::HasVersion { version, .. } if cell.version != 0 => {
                Fit::of(cell.version == version)
            }
            // This write was never read, but it cannot be the one that was read under `version` with another value.
            Effect::HasVersion { value, .. } => Fit::of_number(cell.value, value).min(Fit::Maybe),
            Effect::HeldBy(session) | Effect::Release(session) => {
                Fit::of_number(cell.holder, session)
            }
            Effect::Acquire(session) => {
                let is_alive = Fit::of_number(self.cells[session as usize].value, NAMELESS);
                let is_free =
                    Fit::of_number(cell.holder, NOBODY).max(Fit::of_number(cell.holder, session));
                is_alive.min(is_free).min(if cell.is_delayed {
                    Fit::Maybe
                } else {
                    Fit::Yes
                })
            }
            Effect::HasCount(_) | Effect::Increment(_) => match effect.needs_count() {
                None => Fit::Yes,
                Some(_) if cell.version == 0 => Fit::Maybe,
                Some(version) => Fit::of(cell.version == version),
            },
            Effect::Write { .. } | Effect::Append(_) | Effect::Delete | Effect::Abandon { .. } => {
                Fit::Yes
            }
        }
    }
}

/// The cell after an effect that fits. A condition also fills in unknowns.
fn after(cell: Cell, effect: Effect, appends: &Appends) -> Cell {
    match effect {
        Effect::Holds { value, version } => Cell {
            value,
            version: version.max(cell.version),
            ..cell
        },
        Effect::HasVersion { version, .. } if cell.value != ABSENT && cell.value != ANY => {
            Cell { version, ..cell }
        }
        Effect::HasVersion { .. } => cell,
        Effect::Increment(0) if cell.version != 0 => Cell {
            version: cell.version.saturating_add(1),
            ..cell
        },
        Effect::HasCount(version) | Effect::Increment(version) => Cell { version, ..cell },
        Effect::HeldBy(holder) | Effect::Acquire(holder) => Cell { holder, ..cell },
        Effect::Write { value, version } => Cell {
            value,
            version,
            ..cell
        },
        Effect::Append(_) if cell.value == ANY => Cell { version: 0, ..cell },
        Effect::Append(suffix) => {
            let pairs = &appends[suffix as usize];
            let value = pairs
                .binary_search_by_key(&cell.value, |(before, _)| *before)
                .map_or(NAMELESS, |at| pairs[at].1);
            Cell {
                value,
                version: 0,
                ..cell
            }
        }
        Effect::Delete => Cell {
            is_delayed: cell.is_delayed,
            ..Cell::EMPTY
        },
        Effect::Release(_) => Cell {
            holder: NOBODY,
            ..cell
        },
        Effect::Abandon { deletes, .. } if cell.holder == ANY => Cell {
            value: if deletes { ANY } else { cell.value },
            ..Cell::UNKNOWN
        },
        Effect::Abandon { session, .. } if cell.holder != session => cell,
        Effect::Abandon { deletes, .. } => Cell {
            value: if deletes { ABSENT } else { cell.value },
            is_delayed: true,
            ..Cell::EMPTY
        },
    }
}

/// Three words as 128 well-mixed bits.
pub fn scatter([a, b, c]: [u64; 3]) -> u128 {
    let high = mix(mix(mix(a ^ 0x9e37_79b9_7f4a_7c15) ^ b) ^ c);
    let low = mix(mix(mix(c ^ 0xd1b5_4a32_d192_ed03) ^ a) ^ b);
    u128::from(high) << 64 | u128::from(low)
}

/// The finaliser of SplitMix64 (Steele, Lea, Flood 2014): every input bit reaches every output bit.
fn mix(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
