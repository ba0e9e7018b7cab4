use super::{Call, Model, check};
use crate::Verdict;
use crate::rounds::Budget;
use proptest::prelude::{Strategy, prop_assert, prop_assert_eq, proptest};

/// Counters modulo 3. Every operation but `Set` returns the value before it.
struct Counters {
    is_partitioned: bool,
}

#[derive(Debug, Clone, Copy)]
enum Request {
    Read,
    Set(u8),
    Add(u8),
    /// Blocks while the counter is 0.
    Take,
}

type CounterCall = Call<(usize, Request), u8>;

impl Model for Counters {
    type State = [u8; 2];
    type Input = (usize, Request);
    type Output = u8;

    fn initial(&self) -> [u8; 2] {
        [0, 1]
    }

    fn step(
        &self,
        state: &[u8; 2],
        (key, request): &(usize, Request),
        output: Option<&u8>,
    ) -> Option<[u8; 2]> {
        let mut next = *state;
        next[*key] = match request {
            Request::Read => state[*key],
            Request::Set(value) => *value,
            Request::Add(more) => (state[*key] + more) % 3,
            Request::Take => state[*key].checked_sub(1)?,
        };
        (matches!(request, Request::Set(_)) || output.is_none_or(|output| *output == state[*key]))
            .then_some(next)
    }

    fn partition(&self, (key, _): &(usize, Request)) -> String {
        if self.is_partitioned {
            key.to_string()
        } else {
            String::new()
        }
    }
}

const WHOLE: Counters = Counters {
    is_partitioned: false,
};
const BY_KEY: Counters = Counters {
    is_partitioned: true,
};

/// Tries every order of all answered calls and any of the others.
fn has_order(state: [u8; 2], left: &[&CounterCall]) -> bool {
    let Some(due) = left.iter().filter_map(|call| call.returned_at()).min() else {
        return true;
    };
    (0..left.len())
        .filter(|at| left[*at].invoked <= due)
        .any(|at| {
            let next = WHOLE.step(&state, &left[at].input, left[at].output());
            next.is_some_and(|next| has_order(next, &[&left[..at], &left[at + 1..]].concat()))
        })
}

fn calls() -> impl Strategy<Value = Vec<CounterCall>> {
    let call = (
        0..4usize,
        0..4u8,
        0..3u8,
        0..12u64,
        proptest::option::weighted(0.6, (0..8u64, 0..3u8)),
    );
    let call = call.prop_map(|(key, kind, value, invoked, response)| {
        let request = [
            Request::Read,
            Request::Set(value),
            Request::Add(value),
            Request::Take,
        ][usize::from(kind)];
        Call {
            client: 0,
            input: (key / 3, request),
            invoked,
            response: response.map(|(took, output)| (invoked + took, output)),
        }
    });
    proptest::collection::vec(call, 0..10)
}

proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig { failure_persistence: None, cases: 3_000, ..Default::default() })]

    #[test]
    fn the_search_agrees_with_trying_every_order(calls in calls()) {
        let expected = if has_order(WHOLE.initial(), &calls.iter().collect::<Vec<_>>()) { Verdict::Linearizable } else { Verdict::Illegal };
        for model in [WHOLE, BY_KEY] {
            let report = check(&model, &calls, Budget::default()).unwrap();
            prop_assert_eq!(report.verdict(), expected, "{}", report);
        }
    }

    #[test]
    fn the_longest_order_is_legal_and_the_stuck_call_does_not_fit_after_it(calls in calls()) {
        if let Some(example) = check(&WHOLE, &calls, Budget::default()).unwrap().counterexample {
            let step = |state, at: &usize| WHOLE.step(&state, &calls[*at].input, calls[*at].output());
            let end = example.longest.iter().try_fold(WHOLE.initial(), step);
            prop_assert!(end.is_some_and(|end| step(end, &example.stuck).is_none()), "{}", example);
        }
    }

    #[test]
    fn a_small_budget_never_changes_a_verdict_into_its_opposite(calls in calls(), steps in 0..60u64, room in 0..60usize) {
        let [starved, full] = [Budget { steps, room }, Budget::default()].map(|budget| check(&BY_KEY, &calls, budget).unwrap());
        prop_assert!(starved.steps <= steps && [Verdict::Unknown, full.verdict()].contains(&starved.verdict()), "{}", starved);
    }
}

#[test]
fn a_counterexample_shows_the_calls_and_the_state() {
    let calls = [
        Call::returned(1, (0, Request::Set(2)), 1, 2, 0),
        Call::returned(2, (0, Request::Read), 3, 4, 1),
    ];
    let expected = "NOT linearizable: 2 calls, 4 search steps
partition 0: no order of the calls explains every answer
  client 1    |a----|
  client 2            |b----|
   a  (0, Set(2)) -> 0                   client 1, 1 .. 2
   b  (0, Read) -> 1                     client 2, 3 .. 4
  the state after the longest legal order: [2, 1]
  the longest legal order is a; then b has no place: (0, Read) -> 1
";
    assert_eq!(
        check(&BY_KEY, &calls, Budget::default())
            .unwrap()
            .to_string(),
        expected
    );
}

#[test]
fn a_hard_partition_is_undecided_and_hides_no_violation_in_another() {
    let mut calls: Vec<CounterCall> = (0..40)
        .map(|client| Call::returned(client, (0, Request::Set(1)), 0, 9, 0))
        .collect();
    calls.push(Call::returned(0, (0, Request::Read), 10, 11, 2));
    for budget in [
        Budget {
            steps: 20_000,
            room: usize::MAX,
        },
        Budget {
            steps: u64::MAX,
            room: 20_000,
        },
    ] {
        let report = check(&BY_KEY, &calls, budget).unwrap();
        assert_eq!(
            (report.verdict(), report.undecided),
            (Verdict::Unknown, vec!["0".to_owned()])
        );
    }
    calls.push(Call::returned(0, (1, Request::Read), 12, 13, 2));
    assert_eq!(
        check(&BY_KEY, &calls, Budget::of(20_000))
            .unwrap()
            .counterexample
            .unwrap()
            .stuck,
        41
    );
}

#[test]
fn a_long_history_with_unknown_outcomes_takes_few_steps() {
    let call = |n: u64| match n % 100 {
        0 => Call::unknown(1, (0, Request::Read), n),
        _ => Call::returned(0, (0, Request::Set((n % 3) as u8)), n, n + 3, 0),
    };
    let report = check(
        &WHOLE,
        &(0..20_000).map(call).collect::<Vec<_>>(),
        Budget::of(20_000),
    )
    .unwrap();
    assert_eq!(report.verdict(), Verdict::Linearizable);
}

#[test]
fn a_call_that_returns_before_it_is_invoked_is_refused() {
    let error = check(
        &WHOLE,
        &[Call::returned(0, (0, Request::Read), 5, 4, 0)],
        Budget::default(),
    )
    .unwrap_err();
    assert_eq!(
        error.to_string(),
        "call 0: returned 4 must not be before invoked 5"
    );
}
