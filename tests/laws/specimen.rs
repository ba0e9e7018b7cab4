//! What the laws need to know of a machine.

use muster_model::{Instant, Machine};
use proptest::prelude::{BoxedStrategy, Strategy, any, prop_oneof};
use proptest::strategy::LazyJust;
use std::fmt::Debug;
use std::time::Duration;

/// A kind of machine, and a generator of its inputs.
pub trait Specimen {
    /// The machine's input.
    type Input: Clone + Debug + 'static;
    /// The machine's output.
    type Output: PartialEq + Debug;
    /// The machine under test.
    type Machine: Machine<Input = Self::Input, Output = Self::Output>;

    /// A new machine; the same one for the same seed.
    fn build(&self, seed: u64, now: Instant) -> Self::Machine;

    /// Arbitrary inputs, sensible or not: one, or a few that belong together. Only those that the driver's contract
    /// forbids are excluded.
    fn inputs(&self) -> BoxedStrategy<Vec<Self::Input>>;

    /// Whether a driver may give `input` to the machine in its present state. Other inputs are left out of a life.
    fn allows(_machine: &Self::Machine, _now: Instant, _input: &Self::Input) -> bool {
        true
    }

    /// The longest useful gap between two inputs.
    fn longest_pause(&self) -> Duration;
}

/// One event in a life.
#[derive(Debug, Clone)]
pub enum Happening<I> {
    /// Time passes without handling deadlines, as with a driver that overslept.
    Pause(Duration),
    /// Time passes up to the next deadline, which is then handled.
    Due,
    /// The driver handles timeouts whether or not one is due.
    Wake,
    Input(I),
}

/// One test case: a machine's seed and its events.
#[derive(Debug, Clone)]
pub struct Life<I> {
    /// Seeds the machine's own randomness.
    pub seed: u64,
    /// In order.
    pub happenings: Vec<Happening<I>>,
}

/// Lives of a specimen.
pub fn lives<S: Specimen>(specimen: &S) -> BoxedStrategy<Life<S::Input>> {
    let longest = u64::try_from(specimen.longest_pause().as_nanos())
        .unwrap_or(u64::MAX)
        .max(1);
    let happenings = prop_oneof![
        2 => (0..longest).prop_map(|nanos| vec![Happening::Pause(Duration::from_nanos(nanos))]),
        3 => LazyJust::new(|| vec![Happening::Due]),
        1 => LazyJust::new(|| vec![Happening::Wake]),
        4 => specimen.inputs().prop_map(|inputs| inputs.into_iter().map(Happening::Input).collect()),
    ];
    let lives = (any::<u64>(), proptest::collection::vec(happenings, 1..60));
    lives
        .prop_map(|(seed, happenings)| Life {
            seed,
            happenings: happenings.concat(),
        })
        .boxed()
}
