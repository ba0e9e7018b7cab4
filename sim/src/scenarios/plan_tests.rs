use crate::harness::run::ViewOptions;
use crate::scenarios::{self, Scenario, lookup, simulate};
use proptest::prelude::{any, proptest};
use sim_plan::{FaultKind, Feature, Job, Op, Plan, ScenarioOverrides};
use sim_record::{Fault, PlanSyntax};
use std::collections::BTreeSet;

const SMALL: &str = "# Why it is kept.
scenario chaos
seed 3
servers n1,n2,n3
users n101
storm 3s
fault 2s for 1s freeze n2   # until the storm is over
program 1 on n101 user 5s patience
  at 1.5s n1 put w/0
  at 2.1s n2 get w/0
  at 2.2s n1 delete w/0
  at 3.5s n3 get w/0
";

fn chaos(seed: u64, overrides: ScenarioOverrides) -> Plan {
    Scenario::find("chaos")
        .unwrap()
        .under("chaos", "", overrides)
        .plan(seed)
}

#[test]
fn a_repeated_fault_ends_with_the_storm() {
    let plan = Scenario::find("everything").unwrap().plan(83_001_028);
    let mut ends = plan.scheduled_faults.iter().map(|it| it.at + it.lasts);
    assert!(ends.all(|end| end <= plan.storm));
}

#[test]
#[ignore = "long tier"]
fn drawn_plans_read_back_as_they_are_and_use_every_word() {
    let mut used = BTreeSet::new();
    let core = scenarios::Scenario::find("core").unwrap();
    let of_kinds = FaultKind::WORDS.iter().flat_map(|word| {
        let overrides = ScenarioOverrides::only(vec![FaultKind::from_words(word).unwrap()].leak());
        (0..3).map(move |seed| Plan {
            programs: Vec::new(),
            ..chaos(seed, overrides)
        })
    });
    for plan in scenarios::ALL
        .iter()
        .flat_map(|scenario| (0..6).map(|seed| scenario.plan(seed)))
        .chain(of_kinds)
        .chain((0..40).map(|seed| core.plan(seed)))
    {
        assert_eq!(Plan::parse(&plan.to_string(), lookup).as_ref(), Ok(&plan));
        used.extend(
            plan.scheduled_faults
                .iter()
                .map(|scheduled| scheduled.fault.word()),
        );
        used.extend(
            plan.programs
                .iter()
                .map(|program| program.job.word())
                .chain(plan.steps().map(|step| step.op.word())),
        );
    }
    let unused: Vec<&str> = [Fault::WORDS, Job::WORDS, Op::WORDS]
        .concat()
        .into_iter()
        .filter(|word| !used.contains(word))
        .collect();
    assert_eq!(unused, [""; 0]);
}

#[test]
fn a_plan_with_a_read_replica_reads_back() {
    let mut plans = (0..200).map(|seed| chaos(seed, ScenarioOverrides::NONE));
    let plan = plans.find(|it| !it.read_replicas().is_empty()).unwrap();

    assert_eq!(Plan::parse(&plan.to_string(), lookup), Ok(plan));
}

#[test]
fn the_manual_has_every_word() {
    let page = include_str!("../../../docs/internals/plans.md");
    let is_missing =
        |word: &&str| !page.contains(&format!("`{word}`")) && !page.contains(&format!("`{word} "));
    assert_eq!(
        [Fault::WORDS, Job::WORDS, Op::WORDS, FaultKind::WORDS]
            .concat()
            .into_iter()
            .filter(is_missing)
            .collect::<Vec<_>>(),
        [""; 0]
    );
    let example = page.split("```").nth(1).unwrap().trim_start_matches("text");
    assert_eq!(
        simulate(
            Plan::parse(example, lookup).unwrap(),
            ViewOptions::default()
        )
        .main_violation()
        .unwrap()
        .id,
        "K2-real-time-order"
    );
}

#[test]
fn without_one_kind_of_fault_everything_else_stays_where_it_was() {
    let overrides =
        ScenarioOverrides::only(&[FaultKind::Freeze, FaultKind::Partition, FaultKind::Loss]);
    let mut omitted = 0;
    for seed in 0..5 {
        let mut all = chaos(seed, overrides);
        let faults = &mut all.scheduled_faults;
        omitted += faults
            .extract_if(.., |it| matches!(it.fault, Fault::Freeze(_)))
            .count();

        assert_eq!(
            chaos(
                seed,
                ScenarioOverrides {
                    without: &[FaultKind::Freeze],
                    ..overrides
                }
            ),
            all
        );
    }
    assert!(omitted > 0);
}

#[test]
fn a_plan_with_a_wiped_server_takes_no_other_vote() {
    for plan in (0..30).map(|seed| {
        chaos(
            seed,
            ScenarioOverrides::only(&[FaultKind::Wipe, FaultKind::Leave]),
        )
    }) {
        let of_servers: Vec<_> = plan
            .scheduled_faults
            .iter()
            .filter(|scheduled| plan.servers.contains(&scheduled.fault.hosts(None)[0]))
            .collect();
        assert!(
            of_servers.len() == 1
                || of_servers
                    .iter()
                    .all(|scheduled| scheduled.fault.word() == "leave"),
            "{plan}"
        );
    }
}

#[test]
fn an_overdue_operation_is_left_out_and_the_plan_without_it_runs_the_same() {
    let first = simulate(Plan::parse(SMALL, lookup).unwrap(), ViewOptions::default());
    assert_eq!(first.violations, []);
    assert_eq!(
        first
            .plan
            .steps()
            .map(|step| step.op.word())
            .collect::<Vec<_>>(),
        ["put", "get", "get"]
    );
    let watched = simulate(
        first.plan.clone(),
        ViewOptions::of_all(Some(Box::new(std::io::sink()))),
    );
    assert_eq!(watched.footprint.hash, first.footprint.hash);
    let edited = simulate(
        Plan::parse(&SMALL.replace("3.5s", "3.6s"), lookup).unwrap(),
        ViewOptions::default(),
    );
    assert_ne!(edited.footprint.hash, first.footprint.hash);
}

#[test]
fn a_mistake_is_reported_with_its_line_and_its_rule() {
    let cases = [
        ("scenario chaos", "", 3, "must begin with `scenario NAME`"),
        ("scenario chaos", "scenario migrate", 4, "has a script"),
        ("seed 3", "seed -3", 3, "\"-3\" must be a whole number"),
        ("seed 3", "sead 3", 3, "\"sead\" must be a statement"),
        ("seed 3", "storm 1s", 6, "stands in line 3 too"),
        ("seed 3", "plant weeds", 3, "no fault \"weeds\" to plant"),
        (
            "seed 3",
            "set raft_trailing_logs \"x\"",
            3,
            "raft_trailing_logs",
        ),
        ("seed 3", "latency 5ms..1ms", 3, "the shorter one first"),
        ("n1,n2,n3", "n1, n2", 4, "without spaces"),
        ("users n101", "users n3", 5, "n3 must be named once"),
        ("freeze n2", "freeze n4", 7, "n4 must be one of the agents"),
        ("freeze n2", "freeze", 7, "where a node must follow"),
        ("freeze n2", "freeze n2 n3", 7, "one word too many"),
        ("freeze n2", "loss 1000001 ppm", 7, "from 0 to 1000000"),
        ("for 1s", "for 2s", 7, "a longer `storm`"),
        (
            "user 5s patience",
            "keeper",
            8,
            "must be a program of chaos",
        ),
        ("put w/0", "save", 9, "must be an operation of a user"),
        ("put w/0", "put x", 9, "right below \"w/\""),
    ];
    for (right, wrong, line, rule) in cases {
        let reported = Plan::parse(&SMALL.replace(right, wrong), lookup).unwrap_err();
        assert!(
            reported.0 == line && reported.1.contains(rule),
            "{wrong}: {reported:?}"
        );
    }
    assert_eq!(
        Plan::parse(&SMALL.replace('\n', "\r\n"), lookup),
        Plan::parse(SMALL, lookup)
    );
}

proptest! {
    #[test]
    fn no_edit_makes_the_reader_panic(at in 0..SMALL.len(), text in "[ -~\n\u{e9}]{0,8}", number in any::<u64>()) {
        for edit in [text, number.to_string()] {
            if let Ok(plan) = Plan::parse(&format!("{}{edit}{}", &SMALL[..at], &SMALL[at + 1..]), lookup) {
                assert_eq!(Plan::parse(&plan.to_string(), lookup).map(|again| again.programs), Ok(plan.programs));
            }
        }
    }
}

#[test]
fn every_planted_fault_names_a_scenario() {
    assert!(
        sim_plan::planted::ALL
            .iter()
            .all(|planted| Scenario::find(planted.scenario).is_ok())
    );
}

#[test]
fn a_planted_fault_leaves_acls_on_for_the_requests_that_need_them() {
    let scenario = Scenario::find("everything").unwrap();
    let plan = (0..)
        .map(|seed| scenario.plan(seed))
        .find(|plan| plan.features.contains(&Feature::Acls))
        .unwrap();

    let planting = scenario.planting(&sim_plan::planted::ALL[0]);
    assert!(planting.plan(plan.seed).has(Feature::Acls));
}

/// Runs three servers and a client agent with these lines, which must pass. Returns the journal with the requests.
fn journal_of(lines: &str) -> (String, crate::harness::Report) {
    let head = "scenario chaos\nservers n1,n2,n3\nclients n11\nusers n101\nstorm 20s\n";
    let options = ViewOptions {
        requests: true,
        ..ViewOptions::default()
    };
    let report = simulate(
        Plan::parse(&format!("{head}{lines}"), lookup).unwrap(),
        options,
    );
    assert_eq!(report.violations, []);

    let texts = report.footprint.journal.iter().map(|it| &*it.text);
    (texts.collect::<Vec<_>>().join("\n"), report)
}

#[test]
fn a_trap_strikes_between_the_commit_and_the_reply() {
    let (journal, _) = journal_of(
        "fault 4.9s for 1s trap n11 at before-reply then kill for 500ms
         program 1 on n101 user 1s patience
           at 5s n11 put w/0
           at 6.2s n1 get w/0",
    );

    assert!(journal.contains("n11 reaches before-reply"), "{journal}");
    assert!(
        journal.contains("PUT /v1/kv/w/0 1-1: no answer"),
        "{journal}"
    );
    assert!(journal.contains("GET /v1/kv/w/0: 200"), "{journal}");
}

#[test]
fn a_healed_quorum_loses_its_faults_and_the_others_keep_theirs() {
    let (_, report) = journal_of(
        "fault 3s for 2s mute n2
         fault 3s for 9s loss 100000 ppm
         fault 4s for 12s heal-quorum 0
         fault 6s for 1s freeze n1",
    );

    let ends: Vec<(&str, u64)> = (report.footprint.injected.iter())
        .map(|it| (it.fault.word(), it.to.unwrap() / 1_000_000_000))
        .collect();
    assert_eq!(ends, [("mute", 16), ("loss", 4), ("heal-quorum", 16)]);
    assert_eq!(
        report.footprint.judgements["R19-quorum-makes-progress"].judged,
        1
    );
}

#[test]
fn requests_are_checked_whatever_the_number_of_their_agent() {
    let text = SMALL.replace("users", "clients n21\nusers");
    let plan = Plan::parse(&text.replace("n3 get", "n21 get"), lookup).unwrap();

    let report = simulate(plan, ViewOptions::default());

    assert!(report.has_passed(), "{:?}", report.violations);
    assert!(report.footprint.judgements["Q1-answer-by-the-model"].judged > 0);
}

#[test]
fn half_of_the_generated_plans_are_dense() {
    let plans = (0..100).map(|seed| chaos(seed, ScenarioOverrides::NONE));
    let dense = plans.filter(|plan| plan.is_dense(&scenarios::chaos::PROFILE));

    assert!((40..=60).contains(&dense.count()));
}

#[test]
fn a_black_hole_drops_only_large_packets() {
    let answer_under = |bytes: u16| {
        let (journal, _) = journal_of(&format!(
            "fault 4s for 3s block n11 larger-than {bytes}
             program 1 on n101 user 1s patience
               at 5s n11 put w/0"
        ));
        journal.contains("PUT /v1/kv/w/0 1-1: 200")
    };

    assert_eq!([20, 1_400].map(answer_under), [false, true]);
}

#[test]
fn a_freeze_counts_only_while_it_pauses_a_process() {
    let (_, report) = journal_of(
        "fault 3s for 2s crash n11 power
         fault 4s for 9s freeze n11
         fault 6s for 9s freeze n2
         fault 7s for 1s crash n2 process",
    );

    let injected = report.footprint.injected.iter();
    let ends: Vec<u64> = injected
        .filter(|it| it.fault.word() == "freeze")
        .map(|it| it.to.unwrap() / 1_000_000_000)
        .collect();
    assert_eq!(ends, [4, 7]);
}
