//! What the command line accepts and refuses, without running anything.

use super::commands::SimCommand;
use super::given::GivenLine;
use super::{innermost, values};
use clap::error::ErrorKind;
use clap::{Command, CommandFactory, FromArgMatches};
use std::path::{Path, PathBuf};

/// The ways in which the docs start the simulator.
const PROGRAMS: [&str; 4] = [
    "muster-sim ",
    "cargo sim ",
    "cargo sim-dev ",
    "cargo sim-batch ",
];

/// Splits a line as a shell does, up to a pipe, a redirection or a comment.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    let words = parts.flat_map(|(number, part)| match number % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });

    words
        .skip_while(|word| *word == "--")
        .take_while(|word| !["|", ">", "#"].contains(word))
        .collect()
}

fn parse(line: &str) -> Result<GivenLine, clap::Error> {
    let mut program = SimCommand::command();
    let matches = program.try_get_matches_from_mut(words(line))?;
    SimCommand::from_arg_matches(&matches)?;

    let (command, matches) = innermost(&mut program, &matches);
    Ok(GivenLine::of(command, matches))
}

fn assert_parses(line: &str) {
    if let Err(error) = parse(line) {
        panic!("{line}\n{error}");
    }
}

fn arguments(command: &str) -> Option<&str> {
    PROGRAMS.iter().find_map(|it| command.strip_prefix(it))
}

fn pages_below(path: PathBuf) -> Vec<String> {
    match std::fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| pages_below(entry.unwrap().path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|it| it == "md") => {
            vec![std::fs::read_to_string(path).unwrap()]
        }
        Err(_) => Vec::new(),
    }
}

fn pages() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let places = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs"];
    places
        .into_iter()
        .flat_map(|place| pages_below(root.join(place)))
        .collect()
}

/// The texts between backticks, outside of blocks.
fn spans(page: &str) -> impl Iterator<Item = &str> {
    let prose = page.split("```").step_by(2);
    prose.flat_map(|text| text.split('`').skip(1).step_by(2))
}

#[test]
fn the_declarations_are_consistent() {
    SimCommand::command().debug_assert();
}

#[test]
fn every_command_in_a_block_of_the_docs_parses() {
    let pages = pages();
    let lines = pages.iter().flat_map(|page| page.lines());
    let pipelines = lines.filter_map(|line| line.trim_start().strip_prefix("$ "));
    let commands = pipelines.flat_map(|line| line.split(" | "));

    let tried = commands.filter_map(arguments).map(assert_parses).count();
    assert!(tried >= 30, "only {tried} commands were tried");
}

#[test]
fn every_command_in_the_prose_of_the_docs_parses() {
    let pages = pages();
    let all = pages.iter().flat_map(|page| spans(page));
    let commands = Vec::from_iter(all.filter_map(arguments));
    assert!(commands.len() >= 20, "{commands:?}");

    for line in commands {
        // A sentence may name a command without its arguments.
        match parse(line) {
            Err(error) if error.kind() == ErrorKind::MissingRequiredArgument => {}
            _ => assert_parses(line),
        }
    }
}

#[test]
fn the_measured_live_checks_parse() {
    let all = spans(include_str!("../../../docs/test/live.md"));
    let rows = all.filter(|span| span.starts_with("--workload "));
    let lines = Vec::from_iter(rows.map(|flags| format!("check live --start 3 {flags}")));

    assert!(lines.len() >= 6, "{lines:?}");
    lines.iter().for_each(|line| assert_parses(line));
}

#[test]
fn every_example_of_the_help_parses() {
    fn examples(command: &Command) -> Vec<String> {
        let footer = command.get_after_help().map(ToString::to_string);
        let own = footer.and_then(|text| {
            let example = text.lines().next()?.strip_prefix("Example: ")?;
            arguments(example).map(str::to_owned)
        });
        let inner = command.get_subcommands().flat_map(examples);
        own.into_iter().chain(inner).collect()
    }

    let all = examples(&SimCommand::command());
    assert!(all.len() >= 21, "{all:?}");
    all.iter().for_each(|line| assert_parses(line));
}

#[test]
fn other_forms_of_flags_parse() {
    for line in [
        "run --seeds=0..5 --only=cut,kill --only freeze",
        "run --format json --format junit",
        "gossip --seed 7",
        "check history - --initial -1",
        "check jepsen.log live",
        "check client --hazards lost-response --restart no -- worker -h",
        "serve --",
    ] {
        assert_parses(line);
    }
}

#[test]
fn an_error_names_the_flag_the_value_and_the_rule() {
    for (line, parts) in [
        ("run --seds 1", &["'--seds'", "'--seeds'"][..]),
        ("run --seeds 5..5", &["--seeds", "'5..5'", "is empty"]),
        ("run --for soon", &["--for", "'soon'", "must be a time"]),
        ("run --plant it", &["--plant", "'it'", "unproven-reads"]),
        ("run 1 --seed 2", &["--seed", "cannot be used with"]),
        ("run a.plan", &["'a.plan'", "run it with `replay`"]),
        ("run --judgements", &["unexpected", "'--judgements'"]),
        ("plan", &["required", "FILE|SEED"]),
        ("replay 1 --format junit", &["--format", "'junit'", "json"]),
        (
            "replay 1 --log n1=loud",
            &["--log", "loud", "must be error"],
        ),
        ("serve --reruns 3 -- true", &["--reruns", "--shrink"]),
        ("serve --max-lag 0s", &["--max-lag", "'0s'", "from 1ms"]),
        ("check client", &["required", "COMMAND"]),
        ("check client a --hazards freeze -- b", &["--hazards"]),
        ("check live", &["required", "--http", "--start"]),
        ("check live --http a --binary b", &["--http", "--binary"]),
        ("check live --http a --plant none", &["--http", "--plant"]),
        ("check live --http a --pid 7", &["--pid", "--nemesis"]),
        ("check live --start 1 --dns a", &["--start", "--dns"]),
    ] {
        let error = parse(line).expect_err(line).to_string();
        assert!(parts.iter().all(|it| error.contains(it)), "{line}\n{error}");
    }
}

#[test]
fn a_line_is_repeated_as_given_and_without_defaults() {
    let line = "serve zone-cut --seed 3 --shrink --fail-on two-leaders,no-recovery --out=-a --check 'b c' -- d -- 'e f'";
    let given = parse(line).unwrap();

    assert_eq!(
        given.without(&["seeds"]),
        " zone-cut --check 'b c' --fail-on two-leaders,no-recovery --out=-a --shrink -- d -- 'e f'"
    );
    assert_eq!(
        given.with_only(&["check", "restart"]),
        " --check 'b c' -- d -- 'e f'"
    );
}

#[test]
fn seeds_are_a_range_or_one() {
    assert_eq!(values::seeds("7"), Ok(7..8));
    assert_eq!(values::seeds("0..50"), Ok(0..50));

    for text in ["5..5", "a..b", "18446744073709551615"] {
        assert!(values::seeds(text).is_err(), "{text}");
    }
}
