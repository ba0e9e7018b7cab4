use super::{FailedCas, FaultSpan, Recording};
use crate::{Clock, InitialValues, Outcome, Staleness, Verdict};
use proptest::prelude::proptest;

fn verdict(text: &str) -> Verdict {
    Recording::parse(text)
        .unwrap()
        .check(Default::default())
        .verdict()
}

fn refusal(text: &str) -> String {
    Recording::parse(text).unwrap_err().to_string()
}

const LINES: &str = r#"{"client":1,"asked":"s1","key":"k","op":"put","value":"a","invoked":10,"outcome":"ok","returned":20,"took":true}
{"client":2,"asked":"s2","key":"k","op":"get","mode":"stale","invoked":30,"outcome":"ok","returned":40,"found":{"value":"a","modify":7,"create":7},"index":7,"last_contact_ms":3,"known_leader":true}
{"client":2,"asked":"s2","key":"k","op":"get","mode":"consistent","invoked":41,"outcome":"ok","returned":45,"index":1}
{"client":1,"asked":"s1","key":"k","op":"delete-cas","expect":7,"invoked":50,"outcome":"unknown","returned":55}
{"client":1,"asked":"s1","key":"k","op":"cas","value":"b","expect":0,"invoked":60,"outcome":"failed"}
{"client":3,"asked":"","op":"txn","parts":[{"op":"create-session","session":"s","expires":true,"deletes":false},{"key":"k","op":"acquire","session":"s"},{"key":"k","op":"check","expect_value":null},{"key":"k","op":"check","expect":3},{"key":"k","op":"put","value":"v"},{"key":"k","op":"holder"},{"key":"j","op":"get"},{"key":"j","op":"append","value":"w"},{"key":"j","op":"delete"},{"key":"k","op":"release","session":"s"},{"op":"destroy-session","session":"s"}],"invoked":70,"outcome":"unknown"}
{"fault":"pause s1","from":5,"to":9}
"#;

#[test]
fn a_json_array_is_refused_with_the_remedy() {
    let why = refusal("\n[\n  {\"client\": 1}\n]");
    assert!(
        why.starts_with("line 2: must be JSON lines") && why.contains("jq"),
        "{why}"
    );
}

#[test]
fn jepsens_json_is_read_as_its_edn_is() {
    let edn = r#"{:process 0 :type :invoke :f :write :value "a]"}
        {:process :nemesis :type :info :f :start :value nil}
        {:process 0 :type :ok :f :write :value "a]"}
        {:process 1 :type :invoke :f :txn :value [[:r 1 nil] [:w 2 3]]}
        {:process 1 :type :info :f :txn :value nil :error "timeout"}"#;
    let json = r#"{"process":0,"type":"invoke","f":"write","value":"a]","index":0}
        {"process":"nemesis","type":"info","f":"start","value":null}
        {"process":0,"type":":ok","f":"write","value":"a]"}
        {"process":1,"type":"invoke","f":"txn","value":[["r",1,null],["w",2,3]]}
        {"process":1,"type":"info","f":"txn","error":"timeout"}"#;
    let array = format!("[{}]", json.replace('\n', ",\n"));

    let expected = Recording::parse(edn).unwrap();
    assert_eq!(Recording::parse(json).unwrap(), expected);
    assert_eq!(Recording::parse(&array).unwrap(), expected);

    assert!(refusal(array.trim_end_matches(']')).contains("must be closed by ]"));
    assert!(refusal(&json.replace("null}", "nul}")).starts_with("line 2: must be JSON"));
    assert!(refusal(&json.replace(":ok", "done")).starts_with("line 3: :type :done must be"));
}

#[test]
fn a_history_without_a_successful_operation_is_undecided() {
    let failures =
        "0 :invoke :write 1\n0 :info :write 1\n1 :invoke :cas [1 2]\n1 :fail :cas [1 2]\n";
    let verdict = |text: &str, failed_cas| {
        let recording = Recording::parse_as(text, failed_cas).unwrap();
        recording.check(Default::default()).verdict()
    };

    for failed_cas in [FailedCas::Ignored, FailedCas::Refused] {
        assert_eq!(verdict(failures, failed_cas), crate::Verdict::Unknown);

        let with_read = format!("{failures}1 :invoke :read nil\n1 :ok :read nil\n");
        assert_eq!(
            verdict(&with_read, failed_cas),
            crate::Verdict::Linearizable
        );
    }
}

#[test]
fn what_is_written_is_what_was_read() {
    let recording = Recording::parse(&format!("\u{feff}{}", LINES.replace('\n', "\r\n"))).unwrap();
    assert_eq!(
        (recording.history.operations.len(), recording.faults.len()),
        (6, 1)
    );
    assert_eq!(recording.check(Default::default()).warnings, []);

    let mut out = Vec::new();
    recording.write(&mut out).unwrap();
    assert_eq!(String::from_utf8(out).unwrap(), LINES);
}

#[test]
fn repeated_strings_are_stored_once() {
    let log = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :write 1";
    for text in [LINES, log] {
        let operations = Recording::parse(text).unwrap().history.operations;
        assert!(std::sync::Arc::ptr_eq(
            &operations[0].key,
            &operations[1].key
        ));
    }
}

#[test]
fn a_refused_line_says_its_number_the_field_and_the_rule() {
    for (text, expected) in [
        (
            "\n{\"client\":1,\"key\":\"k\",\"op\":\"cas\",\"value\":\"b\",\"invoked\":6,\"outcome\":\"unknown\"}",
            "line 2: expect is missing",
        ),
        (
            r#"{"client":1,"key":"k","op":"put","value":"b","invoked":6,"outcome":"ok","returned":5}"#,
            "line 1: returned must not be before",
        ),
        (
            r#"{"client":1,"key":"k","op":"put","valeu":"b","invoked":6,"outcome":"ok"}"#,
            "line 1: unknown field `valeu`",
        ),
        (
            r#"{"client":1,"op":"txn","parts":[{"op":"put","key":"k"}],"invoked":6,"outcome":"failed"}"#,
            "line 1: part 1: value is missing",
        ),
        (
            "x\nINFO  jepsen.util - 3\t:done\t:read\tnil",
            "line 2: :type :done must be :invoke",
        ),
        (
            "INFO  jepsen.util - 3\t:invoke\t:cas\t[1 2",
            "line 1: [ must be closed by ]",
        ),
        (
            "3 :invoke :read nil 3 :ok :read 1",
            "line 1: \"3 :ok :read 1\" must not follow",
        ),
        (
            "3 :invoke :read [1 nil]\r3 :ok :read [2 5]",
            "line 2: :value [2 5] must have the key",
        ),
        (
            r#"{"client":1,"key":"k","op":"get","value":"b","invoked":6,"outcome":"ok"}"#,
            "line 1: value must stand within found",
        ),
        ("3 :invoke :cas 1", "line 1: :value 1 must be [old new]"),
        ("3 :ok :read 1", "line 1: :process 3 ends an operation"),
        (
            "3 :invoke :read nil\n3 :invoke :read nil",
            "line 2: :process 3 must end its operation of line 1",
        ),
        (
            "3 :invoke :read nil\n3 :ok :write 1",
            "line 2: :f :write must be :read",
        ),
        ("3 :invoke :enqueue 1", "line 1: :f :enqueue must be :read"),
        ("3 :invoke :append 1", "line 1: :value 1 must be a string"),
        (
            "hello, world",
            "line 1: \"hello, world\" must be a JSON object",
        ),
        (
            "[{:process 0 :type :invoke :f :read}\n {:process 0 :type}]",
            "line 2: a map must have a value for each key",
        ),
        (
            "[{:process 0 :type :invoke :f :read}\n",
            "line 2: the list of operations must be closed",
        ),
        (&"[".repeat(100_000), "line 1: values must not be nested"),
    ] {
        assert!(refusal(text).starts_with(expected), "{}", refusal(text));
    }
}

const LOG: &str = "[main] INFO  jepsen.system.etcd - :n1 starting etcd
INFO  jepsen.util - 5 nodes are ready
INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - 0   :ok     :write  1
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - :nemesis\t:info\t:start\t\"Cut off {:n1 #{:n2}}\"
INFO  jepsen.util - 1\t:invoke\t:cas\t[1 2]
INFO  jepsen.util - 1\t:info\t:cas\t:timed-out
INFO  jepsen.util - 2\t:invoke\t:read\tnil
INFO  jepsen.util - 2\t:fail\t:read\t:timed-out
INFO  jepsen.util - :nemesis\t:info\t:stop\tnil
INFO [2026-01-01 10:00:00,000] jepsen worker 3 - jepsen.util 3\t:invoke\t:read\tnil
2026-01-01 10:00:00,001{GMT}\tINFO\t[jepsen worker 3] jepsen.util: 3\t:ok\t:read\t2
\tat jepsen.util$timeout.invoke(util.clj:1)
Linearizable prefix was:
0\t:invoke\t:write\t1
";

#[test]
fn a_log_is_read_whatever_else_is_in_it_and_info_is_an_unknown_outcome() {
    let recording = Recording::parse(LOG).unwrap();
    let outcomes: Vec<&Outcome> = recording
        .history
        .operations
        .iter()
        .map(|it| &it.outcome)
        .collect();
    assert!(matches!(
        outcomes[..],
        [
            Outcome::Wrote { at: 4, took: true },
            Outcome::Unknown,
            Outcome::Failed,
            Outcome::Read { at: 13, .. }
        ]
    ));
    assert_eq!(
        recording.faults,
        [FaultSpan {
            fault: "start \"Cut off {:n1 #{:n2}}\"".to_owned(),
            from: 5,
            to: Some(11)
        }]
    );
    assert_eq!(verdict(LOG), Verdict::Linearizable);
    let wrong = Recording::parse(&LOG.replace(":ok\t:read\t2", ":ok\t:read\t3"))
        .unwrap()
        .check(Default::default());
    assert!(
        wrong.verdict() == Verdict::Illegal && wrong.to_string().contains("line 12 .. line 13"),
        "{wrong}"
    );
}

#[test]
fn a_failed_cas_did_not_happen_and_is_a_failed_comparison_only_on_request() {
    let text = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :cas [1 2]\n0 :fail :cas [1 2]";
    let strictly = |text: &str| {
        Recording::parse_as(text, FailedCas::Refused)
            .unwrap()
            .check(Default::default())
            .verdict()
    };
    assert_eq!(
        [verdict(text), strictly(text)],
        [Verdict::Linearizable, Verdict::Illegal]
    );
    assert_eq!(
        verdict(&format!("{text}\n0 :invoke :read nil\n0 :ok :read 2")),
        Verdict::Illegal
    );
    assert_eq!(
        strictly(&format!("{text}\t:connection-refused")),
        Verdict::Linearizable
    );
    assert_eq!(
        strictly(&text.replace(":fail :cas [1 2]", ":fail :cas #<no leader")),
        Verdict::Linearizable
    );
}

#[test]
fn appends_extend_a_string_that_begins_empty() {
    let (a, b, none) = ("\"é\"", "\"b\"", "\"\"");
    let reading = |result| {
        verdict(&edn(&[
            (":append", none, none),
            (":get", "nil", none),
            (":append", a, a),
            (":append", b, b),
            (":get", "nil", result),
        ]))
    };
    assert_eq!(reading("\"éb\""), Verdict::Linearizable);
    assert_eq!(
        ["\"bé\"", "\"ébb\"", a, b, none].map(reading),
        [Verdict::Illegal; 5]
    );
    assert_eq!(
        verdict(&edn(&[
            (":get", "nil", none),
            (":put", a, a),
            (":get", "nil", a)
        ])),
        Verdict::Linearizable
    );
}

#[test]
fn many_concurrent_appends_are_ordered_by_the_read_that_follows() {
    let each = |kind: &str| {
        (0..50)
            .map(|n| format!("{n} {kind} :append \"<{n}>\"\n"))
            .collect::<String>()
    };
    let reading = |skipped| {
        let value: String = (0..50)
            .map(|n| n * 7 % 50)
            .filter(|n| *n != skipped)
            .map(|n| format!("<{n}>"))
            .collect();
        let text = format!(
            "{}{}0 :invoke :get nil\n0 :ok :get \"{value}\"",
            each(":invoke"),
            each(":ok")
        );
        Recording::parse(&text)
            .unwrap()
            .check(crate::rounds::Budget::of(200_000))
            .verdict()
    };
    assert_eq!(
        [reading(50), reading(21)],
        [Verdict::Linearizable, Verdict::Illegal]
    );
}

#[test]
fn keys_begin_with_the_values_that_are_given_and_missing_ones_are_suggested() {
    let text = edn(&[
        (
            ":txn",
            "[[:r :x nil] [:r :y nil]]",
            "[[:r :x 0] [:r :y \"a\"]]",
        ),
        (":txn", "[[:w :x 0]]", "[[:w :x 0]]"),
    ]);
    let values = |default: Option<&str>, keys: &[(&str, &str)]| InitialValues {
        default: default.map(str::to_owned),
        keys: keys
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect(),
    };
    let started = |text: &str, initial| {
        let mut recording = Recording::parse(text).unwrap();
        recording
            .start_with(&initial)
            .map(|()| recording.check(Default::default()))
    };
    assert_eq!(verdict(&text), Verdict::Illegal);
    let right = started(&text, values(Some("0"), &[("y", "a")])).unwrap();
    assert_eq!(
        (right.verdict(), right.operations),
        (Verdict::Linearizable, 2)
    );
    assert_eq!(
        started(&text, values(Some("0"), &[])).unwrap().verdict(),
        Verdict::Illegal
    );
    assert_eq!(
        started(&text, values(None, &[("z", "0")]))
            .unwrap_err()
            .to_string(),
        "key \"z\" must be one of the history's: :x, :y"
    );
    let suggested = |text: &str| {
        Recording::parse(text)
            .unwrap()
            .missing_initial_values(Default::default())
    };
    assert_eq!(
        suggested(&text),
        Some(values(None, &[(":x", "0"), (":y", "\"a\"")]))
    );
    assert_eq!(
        suggested(&text.replace("\"a\"", "0")),
        Some(values(Some("0"), &[]))
    );
    assert_eq!(
        suggested(&edn(&[(":write", "1", "1"), (":read", "nil", "2")])),
        None
    );
    let at_zero = r#"{"client":1,"key":"k","op":"get","invoked":0,"outcome":"ok","returned":0}"#;
    let wrong = started(at_zero, values(Some("v"), &[])).unwrap();
    assert!(
        wrong.verdict() == Verdict::Illegal && wrong.to_string().contains("k begins as v"),
        "{wrong}"
    );
    assert!(
        wrong
            .to_string()
            .contains("client 1, 0.000000s .. 0.000000s"),
        "{wrong}"
    );
}

#[test]
fn a_long_counterexample_lists_what_its_conclusion_names_in_the_words_of_the_file() {
    let round =
        "2 :invoke :release nil\n3 :invoke :acquire nil\n2 :ok :release nil\n3 :ok :acquire nil\n";
    let text = format!(
        "0 :invoke :acquire nil\n0 :ok :acquire nil\n1 :invoke :acquire nil\n{}1 :ok :acquire nil",
        round.repeat(120)
    );
    let told = Recording::parse(&text)
        .unwrap()
        .check(Default::default())
        .to_string();
    let (list, conclusion) = told
        .split_once("earlier operations, the longest legal order is ")
        .unwrap_or_else(|| panic!("{told}"));
    let names: Vec<&str> = conclusion
        .split_once(" has no place: :acquire")
        .unwrap()
        .0
        .split([',', ';', ' '])
        .collect();
    for name in names
        .into_iter()
        .filter(|name| !["", "then"].contains(name))
    {
        assert!(
            [":acquire", ":release"]
                .iter()
                .any(|words| list.contains(&format!(" {name}  {words} "))),
            "{name}: {told}"
        );
    }
    assert!(
        list.contains(":release") && told.lines().count() < 100,
        "{told}"
    );
}

#[test]
fn stale_reads_are_measured_and_on_request_checked_strictly() {
    let line = |invoked: u64, fields: &str| {
        format!("{{'client':1,'asked':'s1','key':'k',{fields},'invoked':{invoked},'outcome':'ok','returned':{}}}\n", invoked + 10)
            .replace('\'', "\"")
    };
    let stale = |invoked, found: &str| line(invoked, &format!("'op':'get','mode':'stale'{found}"));
    let (a, b) = (",'found':{'value':'a'}", ",'found':{'value':'b'}");
    let (put_a, put_b) = (
        line(100, "'op':'put','value':'a'"),
        line(200, "'op':'put','value':'b'"),
    );
    let text = [
        put_a.clone(),
        stale(150, ""),
        put_b,
        stale(205, a),
        stale(300, a),
        stale(400, b),
    ]
    .concat();
    let mut recording = Recording::parse(&text).unwrap();
    let staleness = Staleness::of(&recording.history);
    assert_eq!(staleness.outdated, [(40, 1), (90, 4)]);
    assert_eq!(
        staleness.to_string(),
        "Out of date: 2 of 4 stale reads, by 40.0ns (median), 90.0ns (99 %), 90.0ns (worst at s1)."
    );
    assert_eq!(
        recording.check(Default::default()).verdict(),
        Verdict::Linearizable
    );
    recording.has_strict_stale_reads = true;
    assert!(
        recording
            .check(Default::default())
            .to_string()
            .contains("has no place: get?stale: ")
    );
    // Only the indexes order two concurrent writes.
    let (a, b) = (
        ",'found':{'value':'a','modify':5}",
        ",'found':{'value':'b','modify':6}",
    );
    let text = [
        put_a,
        line(100, "'op':'put','value':'b'"),
        stale(200, b),
        stale(300, a),
    ]
    .concat();
    assert_eq!(
        Staleness::of(&Recording::parse(&text).unwrap().history).outdated,
        [(90, 3)]
    );
}

/// EDN of operations that follow each other: function, the value requested, and the value answered.
fn edn(operations: &[(&str, &str, &str)]) -> String {
    let entry = |kind, f, value| {
        format!(
            "#jepsen.history.Op{{:type {kind}, :f {f},\n :value {value}, :process 0}} ; a comment\n"
        )
    };
    operations
        .iter()
        .map(|(f, asked, told)| entry(":invoke", f, asked) + &entry(":ok", f, told))
        .collect()
}

#[test]
fn edn_has_registers_with_keys_and_versions_indexes_mutexes_and_transactions() {
    let cases: [(&[(&str, &str, &str)], &str, &str); 9] = [
        (
            &[
                (":acquire", "[1 nil]", "[1 nil]"),
                (":acquire", "[2 nil]", "[2 nil]"),
            ],
            "[2 nil]",
            "[1 nil]",
        ),
        (
            &[
                (":txn", "[7 [[:w :x 1]]]", "[7 [[:w :x 1]]]"),
                (":txn", "[8 [[:r :x nil]]]", "[8 [[:r :x nil]]]"),
            ],
            "[8",
            "[7",
        ),
        (
            &[
                (":write", "#{1 2}", "#{1 2} #_ #_ :n \"jepsen.util 1 :ok\""),
                (":read", "nil", "#{2 #_3 1}"),
            ],
            "#_3",
            "3",
        ),
        (
            &[
                (":write", "\"a\\\"\"", "\"a\\\"\""),
                (":read", "nil", "\"a\\\"\" :x 1"),
            ],
            "\"a\\\"\" :x",
            "nil :x",
        ),
        (
            &[
                (":write", "[1 5]", "[1 5]"),
                (":cas", "[1 [5 6]]", "[1 [5 6]]"),
                (":read", "[2 nil]", "[2 nil] :x 1"),
            ],
            "[2 nil] :x",
            "[2 6] :x",
        ),
        (
            &[
                (":write", "[1 [nil 5]]", "[1 [1 5]]"),
                (":read", "[1 [nil nil]]", "[1 [1 5]] :x 1"),
            ],
            "5]] :x",
            "6]] :x",
        ),
        (
            &[
                (":write", "1", "1"),
                (":read", "nil", "1 :modify 7"),
                (":cas-index", "[7 2]", "[7 2]"),
            ],
            "[7 2]",
            "[6 2]",
        ),
        (
            &[
                (":acquire", "nil", "nil"),
                (":release", "nil", "nil"),
                (":acquire", "nil", "nil"),
            ],
            ":release",
            ":acquire",
        ),
        (
            &[(":txn", "[[:w 1 2] [:r 1 nil]]", "[[:w 1 2] [:r 1 2]]")],
            "[:r 1 2]",
            "[:r 1 3]",
        ),
    ];
    for (operations, right, wrong) in cases {
        let text = edn(operations);
        assert_eq!(
            [verdict(&text), verdict(&format!("[{text}]"))],
            [Verdict::Linearizable; 2],
            "{text}"
        );
        assert_eq!(
            verdict(&text.replace(right, wrong)),
            Verdict::Illegal,
            "{text}"
        );
    }
}

#[test]
fn the_order_of_entries_counts_and_their_times_are_shown() {
    let text = "({:process 0 :type :invoke :f :write :value 1 :time 50} {:process 0 :type :ok :f :write :value 1 :time 90}
        {:process 1 :type :invoke :f :read :time 90} {:process 1 :type :ok :f :read :value nil :time 95})";
    assert_eq!(
        (verdict(text), Recording::parse(text).unwrap().clock),
        (Verdict::Illegal, Clock::Time)
    );
    assert_eq!(
        Recording::parse(&text.replace(":time", ":other"))
            .unwrap()
            .clock,
        Clock::Entries
    );
}

proptest! {
    #[test]
    fn no_text_makes_a_reader_or_the_check_panic(at in 0usize..700, cut in 0usize..9, noise in r#"[\[\]{}()#<\\";:é0-9a \n]{0,4}"#) {
        for text in [LOG, LINES, &edn(&[(":cas", "[1 [5 6]]", "[1 [5 6]]"), (":txn", "[[:w 1 2]]", "[[:w 1 2]]")])] {
            let at = at % text.len();
            if let Ok(recording) = Recording::parse(&format!("{}{noise}{}", &text[..at], &text[(at + cut).min(text.len())..])) {
                let _ = recording.check(Default::default()).to_string();
            }
        }
    }
}
