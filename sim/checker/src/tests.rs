use crate::oracle::{
    asks, is_linearizable, run_of_transactions, run_with_indexes, swap_times, transaction,
};
use crate::rounds::Budget;
use crate::{
    Action, History, Mode, Outcome, Recording, Report, Staleness, Verdict, check, read_lines,
};
use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest};

fn judged(lines: &str) -> Report {
    check(
        &read_lines(lines.as_bytes()).unwrap(),
        None,
        Budget::default(),
    )
}

const PUT_A: &str = r#"{"client":1,"key":"k","op":"put","value":"a","invoked":10,"outcome":"ok","returned":20}
"#;
const PUT_B: &str = r#"{"client":1,"key":"k","op":"put","value":"b","invoked":30,"outcome":"ok","returned":60}
"#;

fn get(client: u32, invoked: u64, returned: u64, value: &str) -> String {
    format!(
        r#"{{"client":{client},"key":"k","op":"get","invoked":{invoked},"outcome":"ok","returned":{returned},"found":{{"value":"{value}"}}}}
"#
    )
}

#[test]
fn a_read_under_way_beside_a_write_may_see_either_value() {
    let old = [PUT_A, PUT_B, &get(2, 40, 50, "a")].concat();
    let new = [PUT_A, PUT_B, &get(2, 40, 50, "b")].concat();
    assert_eq!(judged(&old).verdict(), Verdict::Linearizable);
    assert_eq!(judged(&new).verdict(), Verdict::Linearizable);
}

#[test]
fn reads_that_go_back_in_time_are_illegal_and_the_counterexample_is_those_reads_and_the_writes_they_saw()
 {
    let lines = [
        PUT_A,
        PUT_B,
        &get(2, 35, 40, "b"),
        &get(3, 45, 50, "a"),
        &get(4, 12, 15, "a"),
    ]
    .concat();
    let report = judged(&lines);
    assert_eq!(report.verdict(), Verdict::Illegal);
    assert_eq!(report.exit_code(), 1);
    let counterexample = report.counterexample.as_ref().unwrap();
    assert!(counterexample.parts.len() == 4, "{report}");
    let text = report.to_string();
    assert!(text.contains("operations explains every answer"), "{text}");
    assert!(text.contains("has no place: get: a"), "{text}");
}

#[test]
fn a_read_is_not_shown_where_the_write_that_it_saw_is_proof_enough() {
    let report = judged(&[PUT_A, PUT_B, &get(2, 65, 70, "b"), &get(3, 75, 80, "a")].concat());
    assert_eq!(
        report
            .counterexample
            .unwrap()
            .parts
            .iter()
            .map(|part| part.at)
            .collect::<Vec<_>>(),
        [0, 1, 3]
    );
}

#[test]
fn a_write_without_an_answer_may_happen_later_or_never() {
    let unanswered = r#"{"client":5,"key":"k","op":"put","value":"c","invoked":5,"outcome":"unknown"}
"#;
    let later = [PUT_A, unanswered, &get(2, 70, 80, "c")].concat();
    assert_eq!(judged(&later).verdict(), Verdict::Linearizable);
    let never = [PUT_A, unanswered, &get(2, 70, 80, "a")].concat();
    assert_eq!(judged(&never).verdict(), Verdict::Linearizable);
    let twice = [
        PUT_A,
        unanswered,
        &get(2, 70, 80, "c"),
        &get(2, 81, 82, "a"),
        &get(2, 83, 84, "c"),
    ]
    .concat();
    assert_eq!(judged(&twice).verdict(), Verdict::Illegal);
}

#[test]
fn a_value_read_before_its_unanswered_write_was_requested_is_illegal_and_stays_small() {
    let unanswered = r#"{"client":5,"key":"k","op":"put","value":"c","invoked":75,"outcome":"unknown"}
"#;
    let report = judged(&[PUT_A, unanswered, &get(2, 65, 70, "c")].concat());
    assert_eq!(report.verdict(), Verdict::Illegal);
    assert_eq!(
        report.counterexample.as_ref().unwrap().parts.len(),
        2,
        "{report}"
    );
}

#[test]
fn the_longest_order_does_not_end_in_an_unanswered_write() {
    let idle = r#"{"client":5,"key":"k","op":"put","value":"z","invoked":5,"outcome":"unknown"}
{"client":2,"key":"k","op":"get","invoked":70,"outcome":"ok","returned":75}
{"client":4,"key":"k","op":"delete","invoked":25,"outcome":"ok","returned":30}
"#;
    let example = judged(&[PUT_A, idle, &get(3, 70, 80, "a")].concat())
        .counterexample
        .unwrap();
    assert!(
        example
            .longest
            .iter()
            .all(|at| example.parts[*at].operation.returned().is_some()),
        "{example}"
    );
}

#[test]
fn a_request_that_failed_must_not_be_seen() {
    let failed = r#"{"client":5,"key":"k","op":"put","value":"c","invoked":5,"outcome":"failed"}
"#;
    assert_eq!(
        judged(&[failed, &get(2, 70, 80, "c")].concat()).verdict(),
        Verdict::Illegal
    );
}

#[test]
fn a_lost_acknowledged_write_is_illegal() {
    let nothing = r#"{"client":2,"key":"k","op":"get","invoked":70,"outcome":"ok","returned":80}
"#;
    let report = judged(&[PUT_A, nothing].concat());
    assert_eq!(report.verdict(), Verdict::Illegal);
    assert!(report.to_string().contains("get: nothing"), "{report}");
}

#[test]
fn a_spent_budget_is_unknown_and_never_illegal() {
    let lines = [PUT_A, PUT_B, &get(2, 35, 40, "b"), &get(3, 45, 50, "a")].concat();
    let history = read_lines(lines.as_bytes()).unwrap();
    let starved = check(
        &history,
        None,
        Budget {
            steps: 3,
            ..Budget::default()
        },
    );
    assert_eq!(
        (starved.verdict(), starved.exit_code()),
        (Verdict::Unknown, 6)
    );
    assert_eq!(starved.undecided.len(), 1);
}

#[test]
fn stale_reads_are_no_part_of_the_claim() {
    let stale = r#"{"client":2,"key":"k","op":"get","mode":"stale","invoked":70,"outcome":"ok","returned":80}
"#;
    assert_eq!(
        judged(&[PUT_A, stale].concat()).verdict(),
        Verdict::Linearizable
    );
}

#[test]
fn a_stale_read_of_a_value_that_nobody_wrote_is_wrong_in_a_recording() {
    let verdict = |value| {
        let lines = [
            PUT_A,
            PUT_B,
            &get(2, 70, 80, value).replace("\"get\"", "\"get\",\"mode\":\"stale\""),
        ]
        .concat();
        Recording::parse(&lines)
            .unwrap()
            .check(Budget::default())
            .verdict()
    };
    assert_eq!(
        [verdict("a"), verdict("z")],
        [Verdict::Linearizable, Verdict::Illegal]
    );
}

/// The verdict on sequential operations, each given by its JSON fields.
fn in_turn(fields: &[&str]) -> Verdict {
    let line = |(n, fields): (u64, &&str)| {
        let (fields, invoked, returned) = (fields.replace('\'', "\""), n * 10, n * 10 + 5);
        format!(
            "{{\"client\":1,\"key\":\"k\",{fields},\"invoked\":{invoked},\"outcome\":\"ok\",\"returned\":{returned}}}\n"
        )
    };
    judged(&(1..).zip(fields).map(line).collect::<String>()).verdict()
}

#[test]
fn an_index_is_good_for_one_compare_and_set_even_if_nobody_reads_in_between() {
    let (put, get) = (
        "'op':'put','value':'a'",
        "'op':'get','found':{'value':'a','modify':5}",
    );
    let (first, second) = (
        "'op':'cas','expect':5,'value':'b'",
        "'op':'cas','expect':5,'value':'c'",
    );
    assert_eq!(
        in_turn(&[put, get, first, &format!("{second},'took':false")]),
        Verdict::Linearizable
    );
    assert_eq!(in_turn(&[put, get, first, second]), Verdict::Illegal);
    let later = "'op':'cas','expect':9,'value':'d'";
    assert_eq!(in_turn(&[put, first, later]), Verdict::Linearizable);
    assert_eq!(
        [
            in_turn(&[put, first, second]),
            in_turn(&[put, later, first])
        ],
        [Verdict::Illegal; 2]
    );
    assert_eq!(
        in_turn(&[put, get, &format!("{first},'took':false")]),
        Verdict::Illegal
    );
    assert_eq!(
        in_turn(&[put, get, "'op':'delete-cas','expect':4"]),
        Verdict::Illegal
    );
}

#[test]
fn a_lock_has_one_holder_until_it_is_released_or_its_session_ends() {
    let (create, expiring) = (
        "'op':'create-session','session':'s'",
        "'op':'create-session','session':'s','expires':true",
    );
    let (first, second) = (
        "'op':'acquire','session':'s','value':'1'",
        "'op':'acquire','session':'t','value':'2'",
    );
    let (destroy, refused) = (
        "'op':'destroy-session','session':'s'",
        &format!("{second},'took':false"),
    );
    for right in [
        &[create, first, "'op':'holder','session':'s'", refused][..],
        &[
            create,
            first,
            "'op':'release','session':'s'",
            "'op':'holder'",
            second,
        ],
        &[create, first, destroy, refused, second],
        &[expiring, first, second],
    ] {
        assert_eq!(in_turn(right), Verdict::Linearizable, "{right:?}");
    }
    for wrong in [
        &[create, first, second][..],
        &[first, create],
        &[create, destroy, first],
        &[refused],
        &[expiring, first, second, first],
    ] {
        assert_eq!(in_turn(wrong), Verdict::Illegal, "{wrong:?}");
    }
}

#[test]
fn an_unanswered_acquire_may_hold_its_key_although_its_value_was_overwritten_unseen() {
    let acquire = r#"{"client":5,"key":"k","op":"acquire","session":"s","value":"c","invoked":5,"outcome":"unknown"}
"#;
    let holder = r#"{"client":2,"key":"k","op":"holder","session":"s","invoked":70,"outcome":"ok","returned":80}
"#;
    assert_eq!(
        judged(&[acquire, PUT_A, holder, &get(2, 90, 95, "a")].concat()).verdict(),
        Verdict::Linearizable
    );
}

#[test]
fn half_of_a_transaction_is_never_seen() {
    let write = "'op':'txn','parts':[{'op':'put','key':'x','value':'1'},{'op':'put','key':'y','value':'1'}]";
    let read = |y: &str| {
        format!(
            "'op':'txn','parts':[{{'op':'get','key':'x','found':{{'value':'1'}}}},{{'op':'get','key':'y'{y}}}]"
        )
    };
    assert_eq!(
        in_turn(&[write, &read(",'found':{'value':'1'}")]),
        Verdict::Linearizable
    );
    assert_eq!(in_turn(&[write, &read("")]), Verdict::Illegal);
}

fn transactions(most: usize) -> impl Strategy<Value = History> {
    let runs = move |keys, locks, appends| {
        asks(transaction(keys, locks, appends), most).prop_map(|asks| run_of_transactions(&asks))
    };
    (1..=2usize, any::<bool>(), any::<bool>())
        .prop_flat_map(move |(keys, locks, appends)| runs(keys, locks, appends))
}

proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn what_a_store_really_did_is_accepted(asks in asks(any::<(u8, bool)>(), 60), history in transactions(60)) {
        for history in [run_with_indexes(&asks), history] {
            let report = check(&history, None, Budget::default());
            prop_assert_eq!(report.verdict(), Verdict::Linearizable, "{}", report);
        }
    }

    #[test]
    fn no_linearizable_read_is_out_of_date(asks in asks(any::<(u8, bool)>(), 60)) {
        let mut history = run_with_indexes(&asks);
        history.operations.iter_mut().filter(|it| !it.action.writes()).for_each(|it| it.action = Action::Get { mode: Mode::Stale });
        prop_assert_eq!(Staleness::of(&history).outdated, []);
    }

    #[test]
    fn the_search_agrees_with_trying_every_order(mut history in transactions(10), swaps in any::<[(usize, usize); 2]>()) {
        swaps.into_iter().for_each(|(one, other)| swap_times(&mut history, one, other));
        let report = check(&history, None, Budget::default());
        prop_assert_eq!(report.verdict(), if is_linearizable(&history) { Verdict::Linearizable } else { Verdict::Illegal }, "{}", report);
    }

    #[test]
    fn a_counterexample_is_illegal_by_itself(mut history in transactions(30), one: usize, other: usize) {
        swap_times(&mut history, one, other);
        if let Some(example) = check(&history, None, Budget::default()).counterexample.filter(|it| it.parts.len() < 9) {
            prop_assert!(example.parts.iter().all(|part| history.operations[part.at] == part.operation));
            let operations = [history.operations[0].clone()].into_iter().chain(example.parts.iter().map(|it| it.operation.clone()));
            prop_assert!(!is_linearizable(&History { operations: operations.collect() }), "{}", example);
        }
    }

    #[test]
    fn no_budget_makes_a_right_history_wrong(history in transactions(40), steps in 0..3_000u64, room in 0..100usize) {
        let report = check(&history, None, Budget { steps, room });
 prop_assert!(report.verdict() != Verdict::Illegal, "{}", report);
    }
}

#[test]
fn an_early_mistake_in_a_long_history_with_many_unknown_outcomes_is_found_and_reported_briefly() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let runs = asks(transaction(1, false, false), 3_000)
        .prop_filter("a long one", |asks| asks.len() > 2_000);
    let mut history = run_of_transactions(&proptest::strategy::ValueTree::current(
        &runs.new_tree(&mut runner).unwrap(),
    ));
    let right = check(&history, None, Budget::default());
    assert!(
        right.verdict() == Verdict::Linearizable && right.steps < 200_000,
        "{right}"
    );
    assert!(
        history
            .operations
            .iter()
            .filter(|it| it.outcome == Outcome::Unknown)
            .count()
            > 300
    );
    let at = history.operations[1_500].invoked;
    history.operations.extend(
        read_lines(
            get(9, at, at + 1, "never")
                .replace("\"k\"", "\"k0\"")
                .as_bytes(),
        )
        .unwrap()
        .operations,
    );
    let wrong = check(&history, None, Budget::default());
    assert!(
        wrong
            .counterexample
            .as_ref()
            .is_some_and(|it| it.parts.len() <= 3),
        "{wrong}"
    );
}
