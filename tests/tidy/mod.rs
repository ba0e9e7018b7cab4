//! Reads every source with syn, so that a rename, a group or a `super::` does not hide an import.

mod bans;
mod codecs;
mod comments;
mod layers;
mod names;
mod paths;
mod sizes;
mod skips;
mod source;
mod unique;

#[cfg(test)]
mod broken;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use source::Source;
use std::fmt;

/// A rule violation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Breach {
    /// File and line.
    pub place: String,
    /// Which rule, and how.
    pub what: String,
}

impl Breach {
    /// A violation at this line of a source.
    pub fn at(source: &Source, line: usize, what: impl Into<String>) -> Breach {
        Breach {
            place: format!("{}:{line}", source.path),
            what: what.into(),
        }
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

fn assert_none(mut breaches: Vec<Breach>) {
    breaches.sort();
    breaches.dedup();
    let listed: Vec<String> = breaches.iter().map(Breach::to_string).collect();
    assert!(
        listed.is_empty(),
        "{} breaches of the house's rules:\n{}",
        listed.len(),
        listed.join("\n")
    );
}

#[test]
fn a_layer_imports_only_lower_ones() {
    assert_none(
        ["src", "sim/src"]
            .iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| layers::breaches(&s))
            .collect(),
    );
}

#[test]
fn whatever_is_read_from_disk_or_wire_is_tried_with_all_its_values() {
    let files: Vec<(String, String)> = source::below("src")
        .into_iter()
        .map(|s| (s.path.clone(), source::text(&s.path)))
        .collect();
    assert_none(codecs::breaches(&files));

    for release in ["fbae89b", "5d270ed", "56b40a3"] {
        let samples = source::text(&format!("tests/released/{release}.samples"));
        assert_none(codecs::unread_samples(&files, &samples));
    }
}

#[test]
fn every_module_belongs_to_a_layer() {
    assert_none(
        ["src", "sim/src"]
            .iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| layers::unknown_modules(&s))
            .collect(),
    );
}

#[test]
fn the_world_is_entered_through_the_runtime_only() {
    assert_none(
        source::below("src")
            .iter()
            .flat_map(bans::breaches)
            .collect(),
    );
}

#[test]
fn the_product_does_not_depend_on_the_simulator() {
    let manifest = source::text("Cargo.toml");
    let dependencies = manifest
        .split("\n[dependencies]")
        .nth(1)
        .and_then(|rest| rest.split("\n[").next())
        .expect("dependencies");
    let named: Vec<&str> = dependencies
        .lines()
        .filter(|l| l.starts_with("madsim") || l.split([' ', '.', '-', '=']).next() == Some("sim"))
        .collect();
    assert!(named.is_empty(), "{named:?}");
}

#[test]
fn no_file_and_no_function_is_too_long() {
    let dirs = ["src", "sim", "tests", "benches", "fuzz"];
    assert_none(
        dirs.iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| sizes::breaches(&s))
            .collect(),
    );
}

#[test]
fn comments_end_at_column_120() {
    let dirs = ["src", "sim", "tests", "benches", "fuzz"];
    assert_none(
        dirs.iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| comments::breaches(&s))
            .collect(),
    );
}

#[test]
fn names_say_what_a_thing_is() {
    assert_none(
        ["src", "sim"]
            .iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| names::breaches(&s))
            .collect(),
    );
}

#[test]
fn one_name_means_one_thing() {
    assert_none(
        ["src", "sim/src"]
            .iter()
            .flat_map(|f| unique::breaches(&source::below(f)))
            .collect(),
    );
}

/// `.cargo/config.toml` sets the seed, so that one commit always gets one verdict.
#[test]
fn property_tests_are_seeded() {
    let draw = || {
        proptest::prelude::any::<u128>()
            .new_tree(&mut TestRunner::default())
            .expect("a value")
            .current()
    };
    assert_eq!(draw(), draw());
}

#[test]
fn a_test_is_skipped_only_by_skip() {
    assert_none(
        ["src", "sim", "tests"]
            .iter()
            .flat_map(|f| source::below(f))
            .flat_map(|s| skips::breaches(&s))
            .collect(),
    );
}
