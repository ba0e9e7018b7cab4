//! What the short tier of the tests must keep. `CONTRIBUTING.md` describes the tiers.

use super::source::{self, Source};
use std::process::Command;

/// The files of `tests/process/` without a test in the short tier, and why.
const ONLY_LONG: [(&str, &str); 6] = [
    ("containers.rs", "it needs Docker"),
    ("docker/consul_image.rs", "it needs Docker"),
    ("docker/page.rs", "it needs Docker"),
    ("mixed.rs", "it needs an older release"),
    ("patroni.rs", "it needs Patroni"),
    (
        "stopping.rs",
        "`lifecycle.rs` stops an agent too, without load",
    ),
];

/// Whether the file has tests, and all of them are ignored.
fn is_only_long(file: &Source) -> bool {
    let count = |start| {
        let lines = file.text.lines().map(str::trim);
        lines.filter(|line| line.starts_with(start)).count()
    };

    let tests = count("#[test]") + count("#[tokio::test");
    tests > 0 && count("#[ignore") == tests
}

/// Each file is about one feature.
#[test]
fn every_feature_has_a_short_test_with_real_processes() {
    let files = source::below("tests/process");
    let only_long: Vec<&str> = files
        .iter()
        .filter(|file| is_only_long(file))
        .map(|file| file.path.trim_start_matches("tests/process/"))
        .collect();

    assert_eq!(only_long, ONLY_LONG.map(|(file, _)| file));
}

/// Doc tests would follow the note, and so would the tests of a package with a later name.
#[test]
fn the_note_on_what_was_left_out_comes_last() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--frozen", "--no-deps", "--format-version=1"])
        .output()
        .expect("cargo runs");
    let workspace: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");

    let mut tested = Vec::new();
    for package in workspace["packages"].as_array().expect("a list") {
        for target in package["targets"].as_array().expect("a list") {
            let name = [package, target].map(|it| it["name"].as_str().expect("a name"));
            assert_eq!(target["doctest"], false, "set doctest = false in {name:?}");

            if target["test"] == true {
                tested.push(name);
            }
        }
    }

    assert_eq!(tested.iter().max(), Some(&["tidy", "what_was_left_out"]));
}
