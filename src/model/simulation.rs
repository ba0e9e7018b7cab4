//! Where the simulator reaches into the product: planted faults, and rare turns that it brings about on purpose.
//!
//! Without the feature `simulation`, which only the simulator asks for, every function here is a constant and leaves no
//! code behind. With it they ask the switches of their thread: a run has a thread to itself.
//!
//! The simulator lists the names in `sim/src/planted/table.rs` and `sim/src/rare.rs`. A test there finds any that are
//! missing.

use std::collections::{BTreeMap, BTreeSet};

/// What a run has switched on, and what came of it.
#[derive(Debug, Default)]
pub struct RunSwitches {
    /// The planted fault.
    pub planted: Option<&'static str>,
    /// The rare turns that are made likely.
    pub rare: BTreeSet<&'static str>,
    /// How often each rare place was reached.
    pub reached: BTreeMap<&'static str, u64>,
    /// How often each place was passed that acts only every so often.
    passes: BTreeMap<&'static str, u64>,
}

impl RunSwitches {
    fn is_turn_of(&mut self, name: &'static str, every: u64) -> bool {
        let passes = self.passes.entry(name).or_default();
        *passes += 1;
        passes.is_multiple_of(every)
    }
}

#[cfg(any(test, feature = "simulation"))]
static PLANTED_EVERYWHERE: std::sync::OnceLock<&'static str> = std::sync::OnceLock::new();

/// Plants a fault in all threads of an agent that runs for real. Call it once, before the agent starts.
#[cfg(feature = "simulation")]
pub fn plant_everywhere(name: &'static str) {
    PLANTED_EVERYWHERE.get_or_init(|| name);
}

/// Reads or changes the switches of this thread.
#[cfg(any(test, feature = "simulation"))]
pub fn switches<T: Default>(look: impl FnOnce(&mut RunSwitches) -> T) -> T {
    thread_local! {
        static SWITCHES: std::cell::RefCell<RunSwitches> =
            RunSwitches { planted: PLANTED_EVERYWHERE.get().copied(), ..RunSwitches::default() }.into();
    }
    SWITCHES.with_borrow_mut(look)
}

#[cfg(not(any(test, feature = "simulation")))]
#[inline(always)]
fn switches<T: Default>(_: impl FnOnce(&mut RunSwitches) -> T) -> T {
    T::default()
}

/// Whether this fault is planted: the code is to be wrong on purpose, so that a run can show that it notices.
#[inline]
pub fn is_planted(name: &'static str) -> bool {
    switches(|run| run.planted == Some(name))
}

/// Runs `$bug` if the fault is planted. The code around the statement is the correct code, so a reader can skip it.
macro_rules! if_planted {
    ($name:literal => $bug:expr) => {
        if $crate::model::simulation::is_planted($name) {
            $bug;
        }
    };
}
pub(crate) use if_planted;

/// [`is_planted`], but only at one call in `every`.
#[inline]
pub fn is_planted_every(name: &'static str, every: u64) -> bool {
    switches(|run| run.planted == Some(name) && run.is_turn_of(name, every))
}

/// A bound: `usual`, or `small` in runs that want to get to it.
#[inline]
pub fn bound<T>(name: &'static str, usual: T, small: T) -> T {
    if switches(|run| run.rare.contains(name)) { small } else { usual }
}

/// Whether `count` has got to its [`bound`].
#[inline]
pub fn is_at_bound(name: &'static str, count: usize, usual: usize, small: usize) -> bool {
    reached(name, count >= bound(name, usual, small))
}

/// True at one call in `every`, in runs that want this rare turn. What the caller does then has to be right, too.
#[inline]
pub fn takes_rare_turn(name: &'static str, every: u64) -> bool {
    reached(name, switches(|run| run.rare.contains(name) && run.is_turn_of(name, every)))
}

/// Counts a rare place as reached if `is_so`, and returns that.
#[inline]
pub fn reached(name: &'static str, is_so: bool) -> bool {
    if is_so {
        switches(|run| *run.reached.entry(name).or_default() += 1);
    }
    is_so
}

#[cfg(test)]
mod tests {
    use super::{is_at_bound, is_planted, switches, takes_rare_turn};

    #[test]
    fn only_what_is_switched_on_takes_effect_and_is_counted() {
        let name = "batch";
        assert!(!is_at_bound(name, 2, 100, 2) && !takes_rare_turn(name, 1) && !is_planted(name));
        switches(|run| run.rare.insert(name));
        assert!(is_at_bound(name, 2, 100, 2) && !is_at_bound(name, 1, 100, 2) && !is_planted(name));
        assert_eq!([(); 4].map(|()| takes_rare_turn(name, 2)), [false, true, false, true]);
        assert_eq!(switches(|run| run.reached[name]), 3);
    }
}
