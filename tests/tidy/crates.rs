//! What the manifests must not allow. Cargo enforces what they say.

use super::source;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// The crates that may wait, beside the features. All others are sans-IO.
pub const ASYNC_LAYERS: [&str; 10] = [
    "runtime", "tls", "rpc", "raft", "http", "checks", "agent", "assembly", "client", "cli",
];

/// The crates of `src/features/`. Each has an async driver, and a sans-IO module `rules`.
pub const FEATURES: [&str; 5] = ["containers", "explain", "kubernetes", "migration", "proxy"];

fn cargo_tree(arguments: &[&str]) -> String {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--prefix=none"]);

    let output = tree.args(arguments).output().expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The packages of the workspace that depend on `package`, directly or not, along these kinds of edges.
fn dependents(package: &str, edges: &str) -> BTreeSet<String> {
    cargo_tree(&["--workspace", "--invert", package, "--edges", edges])
        .lines()
        .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()))
        .collect()
}

#[test]
fn only_the_async_layers_depend_on_tokio() {
    let dependents = dependents("tokio", "normal,dev");
    let layers: BTreeSet<&str> = dependents
        .iter()
        .filter_map(|name| name.strip_prefix("muster-"))
        .collect();

    assert_eq!(layers, ASYNC_LAYERS.into_iter().chain(FEATURES).collect());
}

#[test]
fn the_core_depends_on_no_feature() {
    for feature in FEATURES {
        let dependents = dependents(&format!("muster-{feature}"), "normal");
        let layers = dependents
            .iter()
            .filter_map(|name| name.strip_prefix("muster-"));

        for layer in layers {
            let is_outside = FEATURES.contains(&layer) || ["assembly", "cli"].contains(&layer);
            assert!(
                is_outside,
                "muster-{layer} depends on the feature {feature}"
            );
        }
    }
}

#[test]
fn the_product_does_not_depend_on_the_simulator() {
    for package in ["madsim", "sim-record"] {
        let dependents = dependents(package, "normal");

        assert!(dependents.contains("sim"), "{dependents:?}");
        assert!(!dependents.contains("muster"), "{dependents:?}");
    }
}

/// Only the tests and `cargo dev` get them, through the dev-dependencies.
#[test]
fn a_plain_build_has_none_of_the_simulators_hooks() {
    let tree = cargo_tree(&["--package=muster", "--edges=normal", "--format={p}:{f}"]);
    let ours: Vec<&str> = tree.lines().filter(|it| it.starts_with("muster")).collect();

    assert!(ours.iter().any(|it| it.starts_with("muster-model ")));
    for line in ours {
        assert!(line.trim_end_matches(" (*)").ends_with(':'), "{line}");
    }
}

#[test]
fn the_simulators_library_needs_no_real_agent_and_no_command_line() {
    let tree = cargo_tree(&[
        "--package=sim",
        "--no-default-features",
        "--features=commands",
        "--edges=normal",
    ]);

    for package in ["muster ", "muster-cli "] {
        assert!(!tree.lines().any(|it| it.starts_with(package)), "{tree}");
    }
}

#[test]
fn only_the_simulators_commands_need_clap() {
    for selection in [
        &["--package=sim", "--no-default-features"][..],
        &["--package=muster"],
    ] {
        let tree = cargo_tree(&[selection, &["--edges=normal"]].concat());
        assert!(!tree.lines().any(|it| it.starts_with("clap ")), "{tree}");
    }
}

#[test]
fn every_machine_is_under_the_laws() {
    let tests = ["src", "tests/machine_laws"]
        .into_iter()
        .flat_map(source::below);
    let tests: String = tests.map(|file| file.text).collect();

    for file in source::below("src") {
        let implementations = file
            .text
            .lines()
            .filter_map(|it| it.strip_prefix("impl Machine for "));

        for machine in implementations.map(|it| it.trim_end_matches(" {")) {
            let has_specimen = tests.contains(&format!("type Machine = {machine};"));
            assert!(
                has_specimen,
                "{}: {machine} needs a `Specimen` of tests/laws/",
                file.path
            );
        }
    }
}

/// Every crate sets `doctest = false`, and the gate runs the examples of those that it lists.
#[test]
fn no_example_is_left_untested() {
    let script = source::text(".ci/lib");
    let list = script
        .lines()
        .find_map(|it| it.strip_prefix("WITH_EXAMPLES=("));
    let listed: Vec<&str> = list.expect("a list").split([' ', ')']).collect();

    for file in ["src", "sim"].into_iter().flat_map(source::below) {
        let has_example = file
            .text
            .lines()
            .filter(|line| line.trim_start().starts_with("//"))
            .filter_map(|line| line.split_once("```"))
            .step_by(2)
            .any(|(_, language)| language != "text");

        if has_example {
            let package = package_of(&file.path);
            assert!(
                listed.contains(&package.as_str()),
                "{} has an example: add {package} to WITH_EXAMPLES in .ci/lib",
                file.path
            );
        }
    }
}

/// The name of the package that the file at `path` belongs to.
fn package_of(path: &str) -> String {
    let manifest = Path::new(path)
        .ancestors()
        .map(|dir| dir.join("Cargo.toml"))
        .find_map(|file| std::fs::read_to_string(source::root().join(file)).ok())
        .expect("the root has a manifest");

    let name = manifest.lines().find_map(|it| it.strip_prefix("name = "));
    name.expect("a name").trim_matches('"').to_owned()
}
