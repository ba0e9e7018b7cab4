//! The simulator's hooks in product code: planted faults (deliberately injected bugs) and buggify points (rare but
//! legal paths, called rare turns), and reports of work.
//!
//! Without the `simulation` feature, which only the simulator enables, every function here is a constant and compiles
//! away. With it they read thread-local switches: each run has its own thread.
//!
//! The simulator keeps tables of both kinds of names, and a test there finds any that are missing.

use super::{FormatLevel, PREVIOUS_RELEASE, Probe, VERSION};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a task waits at a point where a fault is about to strike.
pub const TRAP_PAUSE: Duration = Duration::from_micros(1);

/// The switches of a run, and their counters.
#[derive(Debug, Default)]
pub struct RunSwitches {
    /// The planted fault.
    pub planted: Option<&'static str>,
    /// The enabled buggify points.
    pub rare: BTreeSet<&'static str>,
    /// How often each coverage point was reached.
    pub reached: BTreeMap<&'static str, u64>,
    /// The distinct queries that servers evaluated, encoded; `None` unless the run collects them.
    pub queries: Option<BTreeSet<Vec<u8>>>,
    /// Whether [`audit`] runs its checks.
    pub audits: bool,
    /// Called at each coverage point that is reached. It returns whether a fault is about to strike there.
    pub trap: Option<fn(&'static str) -> bool>,
    /// Whether the calling agent stands in for the previous release.
    pub is_older_release: Option<fn() -> bool>,
    /// The first thing that such an agent could not decode.
    pub unreadable: Option<&'static str>,
    /// Why the run cannot execute a check of this kind, whose registration is then refused.
    pub refusal_of_probe: Option<fn(&Probe) -> Option<String>>,
    /// Called with the rows that are [`visited`].
    pub on_visit: Option<fn(usize)>,
    /// Call counts of the hooks that fire only periodically.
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

/// Plants a fault in all threads of a real, non-simulated agent. Call it once, before the agent starts.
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

/// Whether this fault is planted. If so, the caller misbehaves on purpose, to prove that the checkers notice.
#[inline]
pub fn is_planted(name: &'static str) -> bool {
    switches(|run| run.planted == Some(name))
}

/// Runs `$bug` if the fault is planted. The code around the statement is the correct code, so a reader can skip it.
#[macro_export]
macro_rules! if_planted {
    ($name:literal => $bug:expr) => {
        if $crate::simulation::is_planted($name) {
            $bug;
        }
    };
}
pub use if_planted;

/// [`is_planted`], but only at one call in `every`.
#[inline]
pub fn is_planted_every(name: &'static str, every: u64) -> bool {
    switches(|run| run.planted == Some(name) && run.is_turn_of(name, every))
}

/// Why a check of this kind cannot be executed in this run. Always `None` for a real agent.
#[inline]
pub fn refusal_of_probe(probe: &Probe) -> Option<String> {
    switches(|run| run.refusal_of_probe).and_then(|refusal_of| refusal_of(probe))
}

/// A limit: `usual`, or `small` in runs that aim to hit it.
#[inline]
pub fn bound<T>(name: &'static str, usual: T, small: T) -> T {
    if switches(|run| run.rare.contains(name)) {
        small
    } else {
        usual
    }
}

/// Whether `count` has reached its [`bound`].
#[inline]
pub fn is_at_bound(name: &'static str, count: usize, usual: usize, small: usize) -> bool {
    reached(name, count >= bound(name, usual, small))
}

/// True once in `every` calls, in runs that enable this buggify point. The path taken must still be correct.
#[inline]
pub fn takes_rare_turn(name: &'static str, every: u64) -> bool {
    reached(
        name,
        switches(|run| run.rare.contains(name) && run.is_turn_of(name, every)),
    )
}

/// Counts a coverage point as reached if `is_so`, and returns that. It is a "sometimes" assertion: the simulator
/// requires that some run reaches it. A plan can aim a fault at it, which strikes when the task next waits.
#[inline]
pub fn reached(name: &'static str, is_so: bool) -> bool {
    if is_so {
        springs_trap(name);
    }
    is_so
}

/// Like [`reached`], for a window that would close before the task waits. If it returns true, the caller sleeps for
/// [`TRAP_PAUSE`], so that the fault strikes first.
#[inline]
pub fn springs_trap(name: &'static str) -> bool {
    let trap = switches(|run| {
        *run.reached.entry(name).or_default() += 1;
        run.trap
    });
    trap.is_some_and(|trap| trap(name))
}

/// Whether this agent stands in for the previous release. It then announces that release, and reads only its formats.
#[inline]
pub fn is_older_release() -> bool {
    switches(|run| run.is_older_release).is_some_and(|is_older| is_older())
}

/// The release that this agent announces.
#[inline]
pub fn announced_release() -> &'static str {
    if is_older_release() {
        PREVIOUS_RELEASE
    } else {
        VERSION
    }
}

/// The newest format level that this agent reads, and announces if it is a server.
#[inline]
pub fn announced_format() -> FormatLevel {
    if is_older_release() {
        FormatLevel::PREVIOUS
    } else {
        FormatLevel::NEWEST
    }
}

/// The newest version of `what` that this agent decodes. That is `known`, unless the version is a format level's.
#[inline]
pub(super) fn newest_readable(what: &'static str, found: u8, known: u8) -> u8 {
    if found <= FormatLevel::PREVIOUS.version() || known != FormatLevel::NEWEST.version() {
        return known;
    }

    if is_older_release() {
        switches(|run| _ = run.unreadable.get_or_insert(what));
    }
    announced_format().version()
}

/// Now and then runs `check`, which scans a state machine and panics if it is inconsistent.
#[inline]
pub fn audit(machine: &'static str, check: impl FnOnce()) {
    if switches(|run| run.audits && run.is_turn_of(machine, 7)) {
        uncounted(check);
    }
}

/// Reports work on `rows` rows. It costs virtual time, and a task that serves requests, gossip or Raft may do only
/// little of it in one poll. Call it where the rows are visited, so that no caller can forget it.
#[inline]
pub fn visited(rows: usize) {
    if let Some(on_visit) = switches(|run| run.on_visit) {
        on_visit(rows);
    }
}

/// [`visited`], for a count that takes time to compute.
#[inline]
pub fn visited_with(rows: impl FnOnce() -> usize) {
    if let Some(on_visit) = switches(|run| run.on_visit) {
        on_visit(rows());
    }
}

/// Runs `check`, which a release build does not have, without counting the rows that it [visits](visited).
#[inline]
pub fn uncounted<T>(check: impl FnOnce() -> T) -> T {
    let on_visit = switches(|run| run.on_visit.take());
    let output = check();
    switches(|run| run.on_visit = on_visit);
    output
}

/// Adds a query to [`RunSwitches::queries`].
#[inline]
pub fn evaluated(query: &impl serde::Serialize) {
    switches(|run| {
        run.queries
            .as_mut()
            .map(|queries| queries.insert(super::codec::encode(1, query)))
    });
}

#[cfg(test)]
mod tests {
    use super::{is_at_bound, is_planted, switches, takes_rare_turn, uncounted, visited};
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn only_what_is_switched_on_takes_effect_and_is_counted() {
        let name = "batch";
        assert!(!is_at_bound(name, 2, 100, 2) && !takes_rare_turn(name, 1) && !is_planted(name));
        switches(|run| run.rare.insert(name));
        assert!(is_at_bound(name, 2, 100, 2) && !is_at_bound(name, 1, 100, 2) && !is_planted(name));
        assert_eq!(
            [(); 4].map(|()| takes_rare_turn(name, 2)),
            [false, true, false, true]
        );
        assert_eq!(switches(|run| run.reached[name]), 3);
    }

    #[test]
    fn the_rows_of_a_check_are_not_counted() {
        static ROWS: AtomicUsize = AtomicUsize::new(0);
        switches(|run| run.on_visit = Some(|rows| _ = ROWS.fetch_add(rows, Ordering::Relaxed)));

        visited(2);
        uncounted(|| visited(100));
        visited(3);
        assert_eq!(ROWS.load(Ordering::Relaxed), 5);
    }
}
