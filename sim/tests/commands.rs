//! The simulator's command line, as an engineer uses it.

use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

const DIRECTORY: &str = env!("CARGO_TARGET_TMPDIR");

fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.args(line.split(' ')).current_dir(DIRECTORY);
    command
}

/// Runs a command that has to end with `code`, and returns its output, or its errors if the code is 2.
fn sim(line: &str, code: i32) -> String {
    let output = command(line).output().unwrap();
    let [out, errors] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(output.status.code(), Some(code), "{line}\n{out}{errors}");
    if code == 2 { errors } else { out }
}

fn json(line: &str, code: i32) -> Value {
    serde_json::from_str(&sim(&format!("{line} --format json"), code)).unwrap()
}

/// The input of a page's script.
fn page(name: &str) -> Value {
    let html = std::fs::read_to_string(format!("{DIRECTORY}/{name}")).unwrap();
    serde_json::from_str(
        html.split_once("application/json\">")
            .unwrap()
            .1
            .split_once("</script>")
            .unwrap()
            .0,
    )
    .unwrap()
}

/// The names of a page's lanes that have a bar of this shade.
fn lanes_with(page: &Value, shade: &str) -> BTreeSet<String> {
    let lanes = page["bars"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|bar| bar[3] == shade)
        .filter_map(|bar| bar[0].as_u64());
    lanes
        .map(|lane| page["lanes"][lane as usize][0].as_str().unwrap().to_owned())
        .collect()
}

/// Writes the manual's example with more lines at its end.
fn write_example(name: &str, more: &str) {
    let example = include_str!("../../docs/internals/plans.md")
        .split("```")
        .nth(1)
        .unwrap()
        .trim_start_matches("text\n");
    let path = std::path::Path::new(DIRECTORY).join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, format!("{example}{more}")).unwrap();
}

#[test]
fn every_command_has_help_with_an_example_and_stands_in_the_manual() {
    let short = sim("help", 0);
    assert!(
        short.contains("  shrink ") && !short.contains("  footprints "),
        "{short}"
    );

    let help = sim("help --all", 0);
    let names: Vec<&str> = help
        .lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .map_while(|line| line.split_whitespace().next())
        .filter(|name| !["help", "version"].contains(name))
        .collect();
    assert!(names.contains(&"shrink") && names.contains(&"footprints"));
    assert!(help.lines().count() <= 40, "{help}");
    assert!(help.lines().all(|line| line.len() <= 100), "{help}");

    let version = concat!("muster-sim ", env!("CARGO_PKG_VERSION"), "\n");
    assert_eq!(sim("version", 0), version);
    assert_eq!(sim("--version", 0), version);

    assert_eq!(sim("help check live", 0), sim("check live -h", 0));
    assert!(sim("help nothing", 2).contains("\"nothing\" must be a command"));
    assert!(sim("--", 2).contains("Commands:"));
    for (topic, value) in [
        ("scenarios", "chaos"),
        ("faults", "crash"),
        ("bugs", "own-lease"),
    ] {
        assert!(sim(&format!("help {topic}"), 0).contains(value), "{topic}");
    }

    for name in names {
        let help = sim(&format!("{name} -h"), 0);
        assert!(
            help.contains(&format!("Example: cargo sim -- {name} ")) && help.contains("Exit codes"),
            "{help}"
        );
        assert!(
            include_str!("../../docs/internals/simulator.md").contains(&format!("| `{name}")),
            "{name}"
        );
    }
}

#[test]
fn a_wrong_run_leaves_a_plan_that_runs_the_same() {
    let run = json("run --plant any-length --seed 33 --out left", 1);
    let file = run["plan"].as_str().unwrap();
    assert_eq!(
        json(&format!("replay {file}"), 1)["trace_hash"],
        run["trace_hash"]
    );
    sim(&format!("replay {file} --plant none"), 0);
    let told = sim("run --plant any-length --seed 33 --out left", 1);
    let hint = told
        .lines()
        .find_map(|line| line.strip_prefix("  page:   cargo sim "))
        .unwrap_or_else(|| panic!("{told}"));
    sim(hint, 1);
    assert!(
        page(hint.rsplit(' ').next().unwrap())["bars"]
            .as_array()
            .unwrap()
            .iter()
            .any(|bar| bar[3] == "down")
    );
    let junit = sim(
        "run --plant any-length --seeds 33..35 --format junit --out left",
        1,
    );
    assert!(
        junit.contains(r#"tests="2" failures="2""#)
            && junit.contains(r#"<failure type="F2-cut-log-is-refused""#),
        "{junit}"
    );
}

#[test]
#[ignore = "long tier"]
fn a_plan_is_shrunk_to_its_cause_which_is_explained() {
    write_example(
        "noisy.plan",
        "fault 1s for 1s duplicate 9000 ppm\nprogram 2 on n101 user 1s patience\nat 1s n1 put w/7\nat 2s n2 list\n",
    );
    let small = json("shrink noisy.plan --out . --for 10m --jobs 1", 1);
    assert_eq!(small["invariant"], "K2-real-time-order");
    assert!(
        small["shrunk"]["to"]["faults"].as_u64() <= Some(1)
            && small["shrunk"]["to"]["operations"] == 2,
        "{small}"
    );
    let told = sim("explain noisy-shrunk.plan", 1);
    assert!(
        told.lines().count() <= 20
            && [
                "K2-real-time-order",
                "PUT /v1/kv/w/0",
                "s  client 1 asked",
                "leads term"
            ]
            .iter()
            .all(|it| told.contains(it)),
        "{told}"
    );
}

#[test]
#[ignore = "long tier"]
fn the_readmes_seed_prints_what_is_shown() {
    const COMMAND: &str = "$ cargo sim-dev run 7\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md");
    let readme = std::fs::read_to_string(path).unwrap();

    // The first screen has the command too, without its output.
    let (before, rest) = readme.rsplit_once(COMMAND).unwrap();
    let (shown, after) = rest.split_once("```").unwrap();
    assert!(shown.starts_with("chaos: "), "{shown}");

    // A hint names the program as it was called.
    let printed = sim("run 7", 0).replace("cargo sim ", "cargo sim-dev ");

    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, format!("{before}{COMMAND}{printed}```{after}")).unwrap();
    } else {
        assert_eq!(
            shown, printed,
            "README.md is out of date. Run: UPDATE_DOCS=1 cargo test --workspace --test commands -- --ignored readmes_seed"
        );
    }
}

/// Its commands, word for word.
#[test]
#[ignore = "long tier"]
fn the_readmes_failure_shrinks_to_one_fault_and_the_harm() {
    let lines = include_str!("../../README.md").lines();
    let commands = lines.filter_map(|line| line.strip_prefix("$ cargo sim-dev "));
    let commands = Vec::from_iter(commands.filter(|line| line.contains("unproven-reads")));
    let [run, shrink, replay] = commands[..] else {
        panic!("{commands:?}");
    };

    let reported = sim(run, 1);
    let first = reported.lines().nth(1).unwrap();
    assert!(first.contains("K2-real-time-order"), "{reported}");

    // A busy host must not cut the search short.
    let shrunk = sim(&format!("{shrink} --for 10m --jobs 1"), 1);
    let size = "after:  agents 3, faults 1, programs 1, operations 2";
    assert!(shrunk.contains(size), "{shrunk}");

    let summary = sim(replay, 1);
    assert!(summary.ends_with("\npage: run.html\n"), "{summary}");
    assert!(summary.lines().count() <= 14, "{summary}");

    let page = page("run.html");
    let text = page["text"].as_str().unwrap();
    for part in [
        "Planted: ",
        "fault: freeze",
        "(get: nothing) is stale",
        "PUT /v1/kv/",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(lanes_with(&page, "paused").is_subset(&lanes_with(&page, "leader")));
    assert_eq!(lanes_with(&page, "paused").len(), 1);
    assert_eq!(lanes_with(&page, "violation").len(), 1);
}

/// Writes a plan in which writes are acknowledged before they are committed. It ends with `rest`.
fn write_early_acknowledgement(name: &str, seed: u64, rest: &str) {
    let head = "scenario chaos\nplant early-acknowledgement\nlatency 100us..3.9ms\nusers n101\nafterwards 8s\n";
    std::fs::write(
        format!("{DIRECTORY}/{name}"),
        format!("{head}seed {seed}\n{rest}"),
    )
    .unwrap();
}

#[test]
fn a_write_is_not_lost_because_the_run_ends_with_it() {
    write_early_acknowledgement(
        "last-write.plan",
        0,
        "servers n1\nstorm 0s\nprogram 4 on n101 user 6s patience\nat 3.218s n1 put w/1\n",
    );

    let violations = json("replay last-write.plan", 1)["violations"].to_string();
    assert!(!violations.contains("R9-"), "{violations}");

    // The early response itself is wrong, and its message shows a command.
    assert!(violations.contains("for kv put (key "), "{violations}");
}

#[test]
fn a_lost_write_is_explained_up_to_its_loss_and_without_probes() {
    let rest = "servers n1\nstorm 5s\nfault 3s for 1.5s stall-disk n1\nfault 4s for 1s crash n1 power\n\
                program 4 on n101 user 6s patience\nat 3.2s n1 put w/1\n";

    // The seed decides whether the disk keeps the write that was never synced.
    let mut explanations = (0..10).map(|seed| {
        write_early_acknowledgement("lost-write.plan", seed, rest);
        sim("explain lost-write.plan", 1)
    });
    let told = explanations.find(|it| it.contains("by R9-")).unwrap();

    let (_, events) = told.split_once("What led to it").unwrap();
    let (_, later) = events.split_once("PUT /v1/kv/w/1").unwrap();

    assert!(
        later.contains("fault: crash") && later.contains("leads term"),
        "{told}"
    );
    assert!(!events.contains("trial/"), "{told}");

    // Other invariants fail earlier, at the response.
    let reported = sim("replay lost-write.plan", 1);
    let (_, report) = reported.split_once("FAILED").unwrap();
    assert!(report.lines().nth(1).unwrap().contains("R9-"), "{report}");
}

#[test]
fn a_task_that_spins_is_reported_in_the_product() {
    let told = sim("run 0 --plant spinning-hold --out left", 1);

    assert!(told.contains("panic at src/agent/"), "{told}");
    assert!(
        told.contains("in muster_agent::cluster::requests"),
        "{told}"
    );
}

#[test]
fn a_few_seeds_of_whole_clusters_pass() {
    let told = sim("run --scenario chaos,catalog,locks,core --seeds 0..4", 0);
    assert!(told.contains("4 of 4 runs passed"), "{told}");
}

#[test]
fn a_search_keeps_one_plan_for_each_cause_and_resumes() {
    let directory = std::path::Path::new(DIRECTORY).join("search");
    let _ = std::fs::remove_dir_all(&directory);

    // A script fails at once, and leaves nothing to shrink.
    let search = |seed: u64| {
        let line = format!(
            "search --plant any-length --seed {seed} --for 1s --jobs 1 --out search --format json"
        );
        let output = sim(&line, 1);
        let lines = output.lines().map(|it| serde_json::from_str(it).unwrap());
        lines.collect::<Vec<Value>>()
    };

    let first = search(33);
    let plan = first[0]["plan"].as_str().unwrap();
    assert_eq!(
        json(&format!("replay {plan}"), 1)["invariant"],
        first[0]["cause"]
    );

    // An earlier search has died during a run that does no harm.
    write_example("search/running/chaos-7.plan", "");
    let second = search(33);
    assert_eq!(second.len(), 1, "the cause is known: {second:?}");
    assert!(second[0]["runs"].as_u64() > first.last().unwrap()["runs"].as_u64());
    assert_eq!(
        std::fs::read_dir(directory.join("running"))
            .unwrap()
            .count(),
        0
    );
}

#[test]
fn a_run_can_require_that_every_invariant_judges() {
    let line = "run --scenario hello --seed 0";
    sim(line, 0);

    let output = sim(&format!("{line} --checked --require-checked"), 1);
    assert!(
        output.contains("checked nothing: R1-election-safety"),
        "{output}"
    );
}

#[test]
fn a_replay_shows_one_nodes_log_until_a_time() {
    write_example("looked-at.plan", "");
    let text = sim("replay looked-at.plan --until 3.5s --log node3=info", 0);
    assert!(
        text.contains("n3 log INFO") && !text.contains("n2 log") && !text.contains("DEBUG"),
        "{text}"
    );
    assert!(
        text.contains("fault: block n")
            && !text.contains("over:")
            && text.contains("unfinished 3.5 s"),
        "{text}"
    );
}

#[test]
fn a_kept_plan_is_run_with_and_without_its_fix() {
    write_example("kept/one.plan", "");
    let played = json("regressions --from kept", 0);
    assert!(
        played["verdict"] == "right" && played["fails_without_repair"] == true,
        "{played}"
    );
}

#[test]
fn bad_input_is_reported_what_is_wrong() {
    std::fs::write(
        format!("{DIRECTORY}/bad.plan"),
        "scenario chaos\n\nstorm soon\n",
    )
    .unwrap();
    assert!(sim("replay bad.plan", 2).starts_with("bad.plan:3: \"soon\" must be a time"));
    assert!(sim("explain missing.plan", 2).starts_with("missing.plan: No such file"));
    assert!(sim("run --only wipe", 2).contains("--scenario one of turnover"));
    assert!(sim("run --without fire", 2).contains("\"fire\" must be a kind of fault: partition"));
    assert!(sim("replay 1 --log n99=debug", 2).contains("n99 must be an agent"));
}

#[test]
fn ctrl_c_ends_a_run_with_what_it_has_found() {
    let mut running = command("run --plant any-length --for 10m --out left")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut output, mut text) = (
        BufReader::new(running.stdout.take().unwrap()),
        String::new(),
    );
    while !text.contains("FAILED") {
        assert!(output.read_line(&mut text).unwrap() > 0, "{text}");
    }
    assert!(
        Command::new("sh")
            .args(["-c", &format!("kill -INT {}", running.id())])
            .status()
            .unwrap()
            .success()
    );
    output.read_to_string(&mut text).unwrap();
    assert_eq!(running.wait().unwrap().code(), Some(1));
    assert!(
        text.starts_with("fresh seeds: ")
            && text.contains("failed seeds: [")
            && text.contains("interrupted: ran"),
        "{text}"
    );
}

#[test]
#[ignore = "long tier"]
fn runs_repeat_from_their_plan_files_and_in_another_process() {
    assert_eq!(
        sim("determinism --scenario hello,events --seeds 0..6", 0)
            .matches("6 of 6 seeds identical")
            .count(),
        2
    );
}

#[test]
fn a_history_is_checked_by_either_command_and_its_exit_code_is_the_verdict() {
    let log = "INFO  jepsen.util - 0\t:invoke\t:write\t1\nINFO  jepsen.util - 0\t:ok\t:write\t1\n\
               INFO  jepsen.util - 1\t:invoke\t:read\tnil\nINFO  jepsen.util - 1\t:ok\t:read\t";
    for (name, end) in [
        ("right.log", "1"),
        ("wrong.log", "nil"),
        ("broken.log", "["),
    ] {
        std::fs::write(format!("{DIRECTORY}/{name}"), format!("{log}{end}\n")).unwrap();
    }
    assert!(sim("check history right.log", 0).contains("Passed: "));
    assert!(
        sim("check right.log wrong.log --html wrong.html", 1).contains("b has no place: :read nil")
    );
    assert!(
        std::fs::read_to_string(format!("{DIRECTORY}/wrong.html"))
            .unwrap()
            .contains("wrong.log: FAILED")
    );
    assert!(sim("check history wrong.log --budget 1", 6).contains("Try --budget 4"));
    assert!(sim("check right.log --html ./right.log", 2).contains("would overwrite"));
    let full = std::fs::File::create("/dev/full").unwrap();
    assert_eq!(
        command("check history missing.log")
            .stderr(full)
            .status()
            .unwrap()
            .code(),
        Some(2)
    );
    assert!(
        sim("check history broken.log", 2).starts_with("broken.log: line 4: [ must be closed by ]")
    );
}

#[test]
fn a_history_comes_from_a_store_directory_or_standard_input_and_needs_a_success() {
    let test = std::path::Path::new(DIRECTORY).join("store/latest");
    let edn = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :info :f :write :value 1}\n";
    std::fs::create_dir_all(&test).unwrap();
    std::fs::write(test.join("history.edn"), edn).unwrap();

    for directory in ["store", "store/latest"] {
        assert!(sim(&format!("check {directory}"), 6).contains("no operation succeeded"));
    }
    assert!(sim("check /proc/self/fd", 2).contains("history.edn"));

    for line in ["check history -", "check history"] {
        let input = std::fs::File::open(test.join("history.edn")).unwrap();
        let output = command(line).stdin(input).output().unwrap();
        assert!(
            output.status.code() == Some(6) && output.stdout.starts_with(b"standard input: "),
            "{output:?}"
        );
    }
}

#[test]
fn the_commands_share_their_seeds_and_their_names_of_faults() {
    let plan = sim("plan 7 --only process-crash,freeze,partition", 0);
    assert_eq!(sim("plan --seed 7 --only kill,pause,cut", 0), plan);

    let short = sim("run 7 --scenario hello", 0);
    assert_eq!(sim("run --seed 7 --scenario hello", 0), short);
    assert!(
        short.starts_with("hello: 1 of 1 runs passed\nChecked ") && short.contains("replay 7"),
        "{short}"
    );
    assert!(
        !short.contains("rare paths")
            && sim("run 7 --scenario hello --counters", 0).contains("rare paths")
    );
}

#[test]
fn a_verdict_names_its_assumptions_and_flags_change_them() {
    let log = "0 :invoke :read nil\n0 :ok :read 0\n0 :invoke :cas [0 1]\n0 :fail :cas [0 1]\n";
    std::fs::write(format!("{DIRECTORY}/assumed.log"), log).unwrap();
    assert!(sim("check assumed.log", 1).contains("The history is linearizable with --initial 0\n"));
    assert!(
        sim("check assumed.log --initial register=0", 0)
            .contains("1 :cas operation ended in :fail")
    );
    assert!(
        sim("check assumed.log --initial 0 --failed-cas refused", 1)
            .contains("give --failed-cas ignored")
    );
    assert!(
        sim("check assumed.log --initial x=0", 2)
            .contains("--initial: key \"x\" must be one of the history's: register")
    );
    assert!(
        sim("check assumed.log --initial 0 --initial 1", 2)
            .contains("--initial \"1\" must not replace \"0\"")
    );
    let after_missing = command("check missing.log assumed.log").output().unwrap();
    assert!(
        after_missing.status.code() == Some(2)
            && after_missing.stdout.starts_with(b"assumed.log: NOT"),
        "{after_missing:?}"
    );
    assert!(sim("check history -h", 0).contains("1 not linearizable"));
}

#[test]
fn stale_reads_are_measured_and_fail_only_a_strict_check() {
    let lines = r#"{"client":1,"key":"k","op":"put","value":"a","invoked":0,"outcome":"ok","returned":1000000000}
{"client":2,"key":"k","op":"get","mode":"stale","invoked":3500000000,"outcome":"ok","returned":3600000000}"#;
    std::fs::write(format!("{DIRECTORY}/stale.jsonl"), lines).unwrap();
    let stale = &json("check stale.jsonl", 0)["stale_reads"];
    assert!(stale["out_of_date"] == 1 && stale["max"] == 2.5, "{stale}");
    assert!(
        sim("check stale.jsonl --stale-reads strict", 1)
            .contains("Out of date: 1 of 1 stale read, by 2.5s")
    );
}

#[test]
fn a_replay_is_drawn_with_roles_messages_and_its_violation_and_runs_the_same() {
    write_example("drawn.plan", "");
    assert_eq!(
        json("replay drawn.plan --html drawn.html", 1)["trace_hash"],
        json("replay drawn.plan", 1)["trace_hash"]
    );
    let html = std::fs::read_to_string(format!("{DIRECTORY}/drawn.html")).unwrap();
    for part in [
        "leader, term 2",
        "Raft or RPC",
        "gossip, ",
        "block n",
        "\"violation\",\"get: nothing",
        "K2-real-time-order",
    ] {
        assert!(html.contains(part), "{part}");
    }
    let page = page("drawn.html");
    assert!(
        lanes_with(&page, "fault").is_subset(&lanes_with(&page, "leader"))
            && lanes_with(&page, "fault").len() == 1
    );
    assert_eq!(Vec::from_iter(lanes_with(&page, "violation")), ["client 1"]);
}

#[test]
fn every_client_of_a_plan_has_its_own_name_and_lane() {
    for scenario in ["catalog", "locks", "changes", "everything"] {
        let text = sim(
            &format!(
                "replay 2 --scenario {scenario} --until 3s --log error --html {scenario}.html"
            ),
            0,
        );
        assert!(
            text.contains(" client ")
                && (101..106).all(|host| !text.contains(&format!("n{host} asked"))),
            "{text}"
        );
        assert!(
            lanes_with(&page(&format!("{scenario}.html")), "unjudged")
                .iter()
                .any(|lane| lane.starts_with("client ")),
            "{scenario}"
        );
    }
    assert!(
        page("everything.html")["lanes"]
            .to_string()
            .contains(r#"["n21","in dc2"]"#)
    );
}

#[test]
fn an_explanation_includes_what_happened_while_the_wrong_request_was_in_flight() {
    // One of the example's three reads goes to the deposed leader.
    write_example(
        "in-flight.plan",
        &[0, 1, 2]
            .map(|tenth| format!("fault 6.{tenth}002s for 10ms duplicate 1 ppm\n"))
            .concat(),
    );
    let told = sim("explain in-flight.plan", 1);
    assert!(
        told.contains("fault: duplicate 1 ppm, still active"),
        "{told}"
    );
}

#[test]
fn a_scenario_is_run_with_the_users_configuration_and_held_against_its_expectations() {
    let story = "duration = \"6s\"\nseeds = 1\n[config]\nservers = [\"slow.hcl\"]\n[workload]\nrequests = [\"write\", \"dns\"]\n\
                 [[zone]]\nname = \"a\"\nservers = 3\nclients = 1\n[[fault]]\nat = \"1s\"\nfor = \"5s\"\nwhat = \"freeze leader\"\n";
    std::fs::write(
        format!("{DIRECTORY}/story.toml"),
        format!("{story}[expect]\nnew_leader = \"1.2s\""),
    )
    .unwrap();
    let new_leader = |multiplier: u8, code| {
        let config = format!(
            "bind_addr = \"192.0.2.1\"\nretry_join = [\"elsewhere\"]\nperformance {{ raft_multiplier = {multiplier} }}"
        );
        std::fs::write(format!("{DIRECTORY}/slow.hcl"), config).unwrap();
        let played = json("play story.toml --html story.html", code);
        assert!(
            played["requests"][0]["unavailable"]["max"].as_f64() > Some(0.4)
                && played["elections"]["max"] == 1.0,
            "{played}"
        );
        played["new_leader"]["median"].as_f64().unwrap()
    };
    assert!(new_leader(10, 1) > new_leader(5, 0));
    let page = page("story.html");
    assert!(
        page["title"] == "story.toml: passed"
            && page["text"]
                .as_str()
                .unwrap()
                .contains("time to a new leader")
    );
    assert!(
        lanes_with(&page, "answered").contains("zone a, write")
            && lanes_with(&page, "unjudged").contains("zone a, dns")
    );
    assert!(
        lanes_with(&page, "outdated").contains("zone a, dns"),
        "DNS still names the frozen server"
    );
    assert!(
        lanes_with(&page, "paused").len() == 1
            && lanes_with(&page, "paused") == lanes_with(&page, "fault")
    );
}

#[test]
fn the_plans_of_0_4_0_are_read_whole_and_run() {
    assert_read_whole("017b93f", 147);
    sim("replay 017b93f/leader-restore-2.plan --plant none", 0);
}

#[test]
fn the_plans_of_0_5_0_are_read_whole_and_run() {
    assert_read_whole("2bb0d52", 177);
    sim("replay 2bb0d52/unproven-reads-1.plan --plant none", 0);
}

#[test]
fn the_plans_of_0_6_0_are_read_whole_and_run() {
    assert_read_whole("495fd1a", 204);
    sim("replay 495fd1a/unproven-reads-1.plan --plant none", 0);
}

/// Unpacks and reads a release's generated and shrunk plans, which together use every word of its format.
fn assert_read_whole(release: &str, number: usize) {
    let root = env!("CARGO_MANIFEST_DIR");
    let archive = format!("{root}/../tests/released/{release}.plans.tar.gz");
    let directory = format!("{DIRECTORY}/{release}");
    std::fs::create_dir_all(&directory).unwrap();

    let mut tar = Command::new("tar");
    tar.args(["-xzf", &archive, "--strip-components=1", "-C", &directory]);
    assert!(tar.status().unwrap().success());

    let plans = sim::tools::regressions::load(directory.as_ref()).unwrap();
    assert_eq!(plans.len(), number);

    let count = |text: &str, start| {
        text.lines()
            .filter(|it| it.trim_start().starts_with(start))
            .count()
    };
    for (file, plan) in plans {
        let stored = std::fs::read_to_string(&file).unwrap();
        let read = plan.to_string();

        // A script's plan has no faults or programs. They are generated if its scenario has become a preset.
        if count(&stored, "servers ") == 0 {
            assert!(
                stored.contains(&format!("\nseed {}\n", plan.seed)),
                "{file:?}"
            );
            continue;
        }
        for start in ["fault ", "program ", "at "] {
            assert_eq!(count(&read, start), count(&stored, start), "{file:?}");
        }
    }
}
