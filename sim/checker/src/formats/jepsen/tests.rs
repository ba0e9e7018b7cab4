use crate::compile::problems;
use crate::page::Page;
use crate::search::{Progress, Search, Start};
use crate::seen::Exact;
use crate::shrink::Excerpt;
use crate::{FailedCas, InitialValues, Recording, Report, Verdict};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};
use std::path::Path;

fn report(text: &str) -> Report {
    Recording::parse(text).unwrap().check(Default::default())
}

fn warnings(text: &str) -> Vec<String> {
    report(text)
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// Operations that follow each other: the function, the value requested, and the completion.
fn serial(operations: &[(&str, &str, &str)]) -> String {
    let lines = |(process, (function, asked, end)): (usize, &(&str, &str, &str))| {
        let (kind, told) = end.split_once(' ').unwrap();
        format!("{process} :invoke {function} {asked}\n{process} {kind} {function} {told}\n")
    };
    operations.iter().enumerate().map(lines).collect()
}

const FIRST: (&str, &str, &str) = (":write", "[0 [nil 3]]", ":ok [0 [1 3]]");
const SECOND: (&str, &str, &str) = (":write", "[0 [nil 3]]", ":ok [0 [2 3]]");

fn read(end: &str) -> (&str, &str, &str) {
    (":read", "[0 [nil nil]]", end)
}

#[test]
fn a_read_of_an_old_version_fails_although_its_value_is_current() {
    let text = serial(&[FIRST, SECOND, read(":ok [0 [1 3]]")]);
    let told = report(&text).to_string();

    assert!(
        told.starts_with("NOT linearizable: 3 operations on 1 key"),
        "{told}"
    );
    for words in [
        ":write [0 [1 3]]",
        ":write [0 [2 3]]",
        "has no place: :read [0 [1 3]]",
    ] {
        assert!(told.contains(words), "{told}");
    }
}

#[test]
fn a_version_counts_the_writes_of_its_key() {
    let lost = (":write", "[0 [nil 4]]", ":info [0 [nil 4]]");
    let failed = (":cas", "[0 [nil [4 5]]]", ":fail [0 [nil [4 5]]]");
    let swap = |end| (":cas", "[0 [nil [3 4]]]", end);
    let other_key = (":write", "[1 [nil 3]]", ":ok [1 [1 3]]");
    let third = (":write", "[0 [nil 3]]", ":ok [0 [3 3]]");

    let legal: [&[_]; 6] = [
        &[
            read(":ok [0 [nil nil]]"),
            FIRST,
            other_key,
            SECOND,
            read(":ok [0 [2 3]]"),
        ],
        &[FIRST, SECOND, read(":ok [0 [nil 3]]")],
        &[FIRST, lost, third],
        &[FIRST, lost, SECOND, read(":ok [0 [3 4]]")],
        &[FIRST, failed, swap(":ok [0 [2 [3 4]]]")],
        &[FIRST, swap(":ok [0 [nil [3 4]]]"), third],
    ];
    let illegal: [&[_]; 7] = [
        &[SECOND],
        &[FIRST, FIRST],
        &[FIRST, third],
        &[FIRST, failed, third],
        &[FIRST, swap(":ok [0 [3 [3 4]]]")],
        &[FIRST, lost, third, read(":ok [0 [4 4]]")],
        &[FIRST, read(":ok [0 [nil nil]]")],
    ];

    for (cases, expected) in [
        (&legal[..], Verdict::Linearizable),
        (&illegal, Verdict::Illegal),
    ] {
        for text in cases.iter().map(|case| serial(case)) {
            for failed_cas in [FailedCas::Ignored, FailedCas::Refused] {
                let recording = Recording::parse_as(&text, failed_cas).unwrap();
                let report = recording.check(Default::default());
                assert_eq!(report.verdict(), expected, "{text}");
                assert_eq!(report.warnings, [], "{text}");
            }
        }
    }
}

#[test]
fn integers_of_any_size_are_compared_exactly() {
    let verdict = |written: &str, read: &str| {
        let lines = [
            ("invoke", "write", written),
            ("ok", "write", written),
            ("invoke", "read", "null"),
            ("ok", "read", read),
        ];
        let lines = lines.map(|(kind, f, value)| {
            format!(r#"{{"process":0,"type":"{kind}","f":"{f}","value":{value}}}"#)
        });
        report(&lines.join("\n")).verdict()
    };

    for digits in [
        "1844674407370955161",
        "-922337203685477581",
        &"9".repeat(400),
    ] {
        let [even, odd] = [6, 7].map(|last| format!("{digits}{last}"));
        assert_eq!(verdict(&even, &even), Verdict::Linearizable);
        assert_eq!(verdict(&even, &odd), Verdict::Illegal);
    }
}

#[test]
fn versions_are_checked_without_keys_and_in_json() {
    let keyless = |version| {
        let end = format!(":ok [{version} 3]");
        serial(&[
            (":write", "[nil 3]", ":ok [1 3]"),
            (":read", "[nil nil]", &end),
        ])
    };
    assert_eq!(report(&keyless(1)).verdict(), Verdict::Linearizable);
    assert_eq!(report(&keyless(2)).verdict(), Verdict::Illegal);

    let json = r#"{"process":0,"type":"invoke","f":"write","value":[0,[null,3]]}
        {"process":0,"type":"ok","f":"write","value":[0,[1,3]]}"#;
    assert_eq!(report(json).verdict(), Verdict::Linearizable);
    assert_eq!(
        report(&json.replace("[1,", "[2,")).verdict(),
        Verdict::Illegal
    );
}

#[test]
fn an_initial_value_may_have_any_version() {
    let verdict = |second| {
        let text = serial(&[read(":ok [0 [7 9]]"), (":write", "[0 [nil 3]]", second)]);
        let mut recording = Recording::parse(&text).unwrap();
        let initial = InitialValues {
            default: Some("9".to_owned()),
            ..InitialValues::default()
        };
        recording.start_with(&initial).unwrap();
        recording.check(Default::default()).verdict()
    };

    assert_eq!(verdict(":ok [0 [8 3]]"), Verdict::Linearizable);
    assert_eq!(verdict(":ok [0 [9 3]]"), Verdict::Illegal);
}

#[test]
fn many_unanswered_writes_do_not_hide_an_old_version() {
    let values = Vec::from_iter((0..40).map(|value| format!("[0 [nil {value}]]")));
    let swaps = Vec::from_iter((0..40).map(|value| format!("[0 [nil [{value} 3]]]")));
    let lost = values
        .iter()
        .map(|value| (":write", &**value, ":info :timeout"));
    let lost_swaps = swaps
        .iter()
        .map(|value| (":cas", &**value, ":info :timeout"));
    let answered = [FIRST, SECOND, read(":ok [0 [1 3]]")];

    let text = serial(&Vec::from_iter(lost.chain(lost_swaps).chain(answered)));
    let report = report(&text);
    assert_eq!(report.verdict(), Verdict::Illegal);
    assert!(report.steps < 1_000, "{report}");
}

#[test]
fn an_old_version_is_found_without_trying_every_way_to_fill_the_gaps_before_it() {
    let values = Vec::from_iter((0..30).map(|value| format!("[0 [nil {value}]]")));
    let lost = values
        .iter()
        .map(|value| (":write", &**value, ":info :timeout"));

    // Any unanswered write may have made any of the versions in between. The swaps tell their values apart.
    let swaps = Vec::from_iter((0..30).map(|value| format!("[0 [nil [{value} 99]]]")));
    let lost_swaps = swaps
        .iter()
        .map(|value| (":cas", &**value, ":info :timeout"));
    let late = (":write", "[0 [nil 3]]", ":ok [0 [20 3]]");
    let answered = [FIRST, late, read(":ok [0 [1 3]]")];

    let report = report(&serial(&Vec::from_iter(
        lost.chain(lost_swaps).chain(answered),
    )));
    assert_eq!(report.verdict(), Verdict::Illegal);
    assert!(report.steps < 100_000, "{report}");
}

#[test]
fn unanswered_writes_are_not_tried_while_nothing_is_known() {
    let swaps = Vec::from_iter((0..25).map(|n| format!("[0 [nil [{} {}]]]", n / 5, n % 5)));
    let lost = swaps
        .iter()
        .map(|value| (":cas", &**value, ":info :timeout"));
    let answered = [read(":ok [0 [7 3]]"), read(":ok [0 [6 3]]")];
    let recording = Recording::parse(&serial(&Vec::from_iter(lost.chain(answered)))).unwrap();

    let problem = &problems(&recording.history, &recording.source.write_counts)[0];
    let mut search =
        Search::<Exact>::new(problem, problem.steps.clone(), Start::Unknown, usize::MAX);
    assert_eq!(search.run(&mut 1_000), Progress::Illegal);
}

/// An operation on a versioned register.
#[derive(Debug, Clone, Copy)]
struct Call {
    /// The value that it reads or compares; 0 is `nil`.
    sees: Option<u8>,
    writes: Option<u8>,
    version: Option<u8>,
    invoked: u8,
    returned: Option<u8>,
}

/// Tries every order of the calls that are `left`.
fn has_legal_order(left: &[Call], version: u8, value: u8) -> bool {
    let Some(due) = left.iter().filter_map(|call| call.returned).min() else {
        return true;
    };

    left.iter().enumerate().any(|(at, call)| {
        let version = version + u8::from(call.writes.is_some());
        let fits =
            call.sees.is_none_or(|it| it == value) && call.version.is_none_or(|it| it == version);
        let rest = [&left[..at], &left[at + 1..]].concat();
        call.invoked < due && fits && has_legal_order(&rest, version, call.writes.unwrap_or(value))
    })
}

/// Calls that take effect in turn, each with some of its results changed by the dice.
fn calls(dice: &[[u8; 6]]) -> Vec<Call> {
    let mut version: u8 = 0;
    let mut value = 0;
    let call = |(turn, [kind, new, early, late, fate, error]): (u8, &[u8; 6])| {
        let sees = (kind % 3 > 0).then_some(if error % 16 == 0 { new % 3 } else { value });
        let writes = (kind % 3 < 2).then_some(1 + new % 2);
        let is_answered = writes.is_none() || fate % 3 > 0;
        if let Some(written) = writes.filter(|_| is_answered || fate % 2 == 0) {
            version += 1;
            value = written;
        }

        let told = match error % 16 {
            1 => Some(version + 1),
            2 => version.checked_sub(1),
            3 | 4 => None,
            _ => Some(version),
        };
        Call {
            sees,
            writes,
            version: told.filter(|_| is_answered),
            invoked: 2 * (10 + 2 * turn - early % 5),
            returned: is_answered.then_some(2 * (10 + 2 * turn + late % 5) + 1),
        }
    };
    (0..).zip(dice).map(call).collect()
}

fn log_of(calls: &[Call]) -> String {
    let word = |number: Option<u8>| number.map_or("nil".to_owned(), |it| it.to_string());
    let mut lines = vec![(
        0,
        "99 :invoke :read [1 [nil nil]]\n99 :ok :read [1 [nil nil]]\n".to_owned(),
    )];

    for (process, call) in calls.iter().enumerate() {
        let seen = word(call.sees.filter(|value| *value > 0));
        let (function, asked, told) = match (call.sees, call.writes) {
            (_, None) => (":read", "nil".to_owned(), seen),
            (None, Some(new)) => (":write", new.to_string(), new.to_string()),
            (Some(_), Some(new)) => (":cas", format!("[{seen} {new}]"), format!("[{seen} {new}]")),
        };
        let version = word(call.version);
        let ok = format!("{process} :ok {function} [0 [{version} {told}]]\n");

        lines.push((
            call.invoked,
            format!("{process} :invoke {function} [0 [nil {asked}]]\n"),
        ));
        lines.extend(call.returned.map(|at| (at, ok)));
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn the_check_of_versions_agrees_with_trying_every_order(dice in vec(any::<[u8; 6]>(), 1..10)) {
        let calls = calls(&dice);
        let expected = if has_legal_order(&calls, 0, 0) { Verdict::Linearizable } else { Verdict::Illegal };

        let log = log_of(&calls);
        prop_assert_eq!(report(&log).verdict(), expected, "{}", log);
    }

    #[test]
    fn no_excerpt_of_a_legal_history_with_versions_is_illegal(dice in vec(any::<[u8; 6]>(), 1..10), mask: u16) {
        let calls = calls(&dice);
        let log = log_of(&calls);
        let recording = Recording::parse(&log).unwrap();
        let problems = problems(&recording.history, &recording.source.write_counts);

        for problem in problems.iter().filter(|_| has_legal_order(&calls, 0, 0)) {
            let mut excerpt = Excerpt { start: Start::Unknown, ..Excerpt::whole(problem) };
            excerpt.kept.retain(|at| mask >> at & 1 == 1);

            let mut search = Search::<Exact>::new(problem, excerpt.steps(problem), excerpt.start, usize::MAX);
            prop_assert_eq!(search.run(&mut 1_000_000), Progress::Linearizable, "{}", log);
        }
    }
}

/// EDN of operations that follow each other in the file: the function, its value, and its two times.
fn timed(operations: &[(&str, &str, u64, u64)]) -> String {
    let lines = |(process, (function, value, invoked, returned)): (
        usize,
        &(&str, &str, u64, u64),
    )| {
        let asked = if *function == ":read" { "nil" } else { value };
        format!(
            "{{:process {process} :type :invoke :f {function} :value {asked} :time {invoked}}}\n\
             {{:process {process} :type :ok :f {function} :value {value} :time {returned}}}\n"
        )
    };
    operations.iter().enumerate().map(lines).collect()
}

/// The logs of a writer and a reader, one after the other.
fn joined(value: &str, invoked: u64) -> String {
    let read = (":read", value, invoked, invoked + 10);
    timed(&[(":write", "1", 10, 20), (":write", "2", 50, 60), read])
}

#[test]
fn a_verdict_that_ordering_by_time_changes_is_undecided() {
    for (value, effect) in [
        ("1", "fails, but by its times it passes"),
        ("2", "passes, but by its times it fails"),
    ] {
        let report = report(&joined(value, 30));
        let told = report.to_string();

        assert_eq!(report.exit_code(), 6, "{told}");
        assert!(
            told.starts_with("unknown: 3 operations") && told.contains(effect),
            "{told}"
        );
        assert!(
            told.contains("warning: line 5: :time 30 is before :time 60 of line 4"),
            "{told}"
        );
    }
}

#[test]
fn a_contradiction_that_changes_nothing_is_only_a_warning() {
    let backwards = timed(&[(":write", "1", 20, 10), (":read", "1", 40, 30)]);
    for (text, verdict, place) in [
        (joined("2", 55), Verdict::Linearizable, "line 5:"),
        (joined("3", 30), Verdict::Illegal, "line 5:"),
        (backwards, Verdict::Linearizable, "line 2 (first of 2):"),
    ] {
        assert_eq!(report(&text).verdict(), verdict, "{text}");

        let [warning] = &warnings(&text)[..] else {
            panic!("{text}")
        };
        assert!(
            warning.starts_with(place) && warning.contains("the same verdict"),
            "{warning}"
        );
    }
}

#[test]
fn equal_times_and_the_times_of_the_nemesis_contradict_nothing() {
    let nemesis = "{:process :nemesis :type :info :f :start :time 900}\n";
    let text = nemesis.to_owned() + &joined("1", 60);
    let recording = Recording::parse(&text).unwrap();
    let report = recording.check(Default::default());

    assert_eq!(report.verdict(), Verdict::Illegal);
    assert_eq!(report.warnings, []);
    assert!(
        report
            .to_string()
            .contains("60ns .. 70ns (line 6 .. line 7)"),
        "{report}"
    );
    assert_eq!(recording.faults[0].from, 900);
}

#[test]
fn times_are_compared_even_if_some_entries_lack_them() {
    let text = joined("2", 30).replace(":time 10", "");
    assert_eq!(report(&text).verdict(), Verdict::Unknown);
    assert!(warnings(&text)[0].starts_with("line 1: :time nil is not a whole number"));
}

#[test]
fn the_report_and_the_page_show_the_times_of_the_file() {
    let recording = Recording::parse(&joined("3", 30)).unwrap();
    let report = recording.check(Default::default());
    assert!(
        report
            .to_string()
            .contains("client 2, 30ns .. 40ns (line 5 .. line 6)"),
        "{report}"
    );

    let page = Page::of("joined", &recording, &report);
    assert_eq!((page.bars[2].from, page.bars[2].to), (30, Some(40)));
    assert_eq!(page.violation, Some((30, 40)));
}

#[test]
fn a_shape_that_shows_late_applies_to_all_entries() {
    let text = serial(&[
        (":write", "[1 5]", ":ok [1 5]"),
        (":append", "[2 \"a\"]", ":ok [2 \"a\"]"),
        (":read", "[1 nil]", ":ok [1 5]"),
    ]);
    let report = report(&text);
    assert_eq!((report.verdict(), report.keys), (Verdict::Linearizable, 2));
}

#[test]
fn evidence_that_is_not_checked_gets_a_warning() {
    let edn = |extra: &str| {
        format!(
            "{{:process 0 :type :invoke :f :write :value 1}}\n{{:process 0 :type :ok :f :write :value 1 {extra}}}"
        )
    };
    let json = |extra: &str| {
        let invocation = r#"{"process":0,"type":"invoke","f":"read"}"#;
        format!("{invocation}\n{{\"process\":0,\"type\":\"ok\",\"f\":\"read\",{extra}}}")
    };
    let one = |function, asked, end| serial(&[(function, asked, end)]);
    let logged = "jepsen.util - 0 :invoke :read nil\njepsen.util - 0 :ok :read nil\n";
    let delete = (":delete", "[0 [nil nil]]", ":ok [0 [nil nil]]");

    for (text, expected) in [
        (edn(":revision 7"), "line 2: :revision 7 is not checked"),
        (edn(":modify 7"), "line 2: :modify 7 is not checked"),
        (edn(":value 2"), "line 2: :value 2 is not checked, since"),
        (
            edn(":error :timeout"),
            "line 2: :error :timeout is not checked",
        ),
        (
            edn(":key 4"),
            "line 2: the :ok names another key than line 1",
        ),
        (edn(":time 1.5"), "line 1: :time nil is not a whole number"),
        (json(r#""version":7"#), "line 2: :version 7 is not checked"),
        (json(r#""a b":7"#), "line 2: \"a b\" 7 is not checked"),
        (
            json(r#""value":1,"value":null"#),
            "line 2: :value 1 is not checked, since",
        ),
        (
            one(":write", "1", ":ok 2"),
            "line 2: :value 2 is not checked",
        ),
        (
            one(":cas", "[1 2]", ":ok false"),
            "line 2: :value false is not checked",
        ),
        (
            one(":read", "nil", ":ok 1 2"),
            "line 2: :error 2 is not checked",
        ),
        (
            one(":acquire", "nil", ":ok 17"),
            "line 2: :value 17 is not checked: a mutex",
        ),
        (
            one(":txn", "[[:w 1 2] [:w 3 4]]", ":ok [[:w 1 2]]"),
            "line 2: :value [[:w 1 2]] has other parts",
        ),
        (
            one(":get", "[1 nil]", ":ok [2 nil]"),
            "line 2: the :ok names another key",
        ),
        (
            one(":write", "1", ":info nil\n1 ok read 2"),
            "line 3: \"1 ok read 2\" is skipped",
        ),
        (
            format!("{logged}1 :ok :read 2"),
            "line 3: \"1 :ok :read 2\" is skipped",
        ),
        (
            serial(&[read(":ok [0 [-1 nil]]")]),
            "line 2: version -1 is not checked",
        ),
        (
            serial(&[FIRST, read(":ok [0 [1 3]]"), delete]),
            "line 5: no version is checked",
        ),
    ] {
        let warnings = warnings(&text);
        assert!(
            matches!(&warnings[..], [only] if only.starts_with(expected)),
            "{text}\n{warnings:?}"
        );
    }
}

#[test]
fn the_usual_fields_and_the_prose_of_a_log_get_no_warning() {
    let edn = r#"{:index 0 :time 1 :process 0 :type :invoke :f :read :value nil :node "n1"}
        {:index 1 :time 2 :process 0 :type :ok :f :read :value nil :modify 0 :error nil}
        {:index 2 :time 3 :process 0 :type :invoke :f :txn :value [[:r 1 nil] [:w 1 2]]}
        {:index 3 :time 4 :process 0 :type :ok :f :txn :value [[:r 1 5] [:w 1 2]]}
        {:index 4 :time 5 :process 0 :type :invoke :f :write :value 1}
        {:index 5 :time 6 :process 0 :type :info :f :write :value 1 :error :timeout :debug "x"}"#;
    let log = "jepsen.util - 0 :invoke :read nil\njepsen.core - 5 ok, 0 fail\njepsen.util - 0 :ok :read nil";

    assert_eq!(report(edn).warnings, []);
    assert_eq!(report(log).warnings, []);
}

#[test]
fn warnings_are_bounded() {
    let fields: String = (0..100).map(|n| format!(" :field-{n} 1")).collect();
    let warnings = warnings(&format!("{{:process 0 :type :invoke :f :read{fields}}}"));

    assert_eq!(warnings.len(), 21);
    assert!(warnings[20].starts_with("line 1 (first of 80): further warnings"));
}

#[test]
fn bytes_that_are_not_utf_8_get_a_warning() {
    let bytes = b"0 :invoke :read nil\n0 :ok :read \"\xe9\"\n";
    let recording = Recording::read(&bytes[..], Path::new("latin-1"), FailedCas::Ignored).unwrap();

    let told = recording.check(Default::default()).to_string();
    assert!(
        told.contains("warning: line 2: this is not UTF-8"),
        "{told}"
    );
}

#[test]
fn utf_16_with_a_mark_is_read() {
    let text = "\u{feff}0 :invoke :read nil\n0 :ok :read nil\n";
    let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));

    let recording = Recording::read(&bytes[..], Path::new("wide"), FailedCas::Ignored).unwrap();
    assert_eq!(recording.history.operations.len(), 1);
}

#[test]
fn a_mistake_in_the_first_json_object_is_named() {
    for (text, expected) in [
        (
            r#"[{"process":NaN,"type":"invoke","f":"read"}]"#,
            "line 1: must be JSON: expected value",
        ),
        (
            r#"{"process":0,"f":"read"}"#,
            "line 1: an operation must be a map with",
        ),
        (
            r#"{"process":0,"type":"invoke","f":"read"}]"#,
            "line 1: operations must be objects",
        ),
    ] {
        let refusal = Recording::parse(text).unwrap_err().to_string();
        assert!(refusal.starts_with(expected), "{refusal}");
    }
}
