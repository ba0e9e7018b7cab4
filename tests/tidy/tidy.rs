//! Enforces the project's rules: layering, banned calls, sizes and names. `ARCHITECTURE.md` gives the reasons.
//!
//! It reads every source with syn, so that a rename, a group or a `super::` does not hide an import.

mod bans;
mod codecs;
mod comments;
mod crates;
mod environment;
mod findings;
mod layers;
mod names;
mod paths;
mod sizes;
mod skips;
mod source;
mod switches;
mod tiers;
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

/// One test for all rules that need syntax trees, because parsing takes most of the time.
#[test]
#[ignore = "long tier"]
fn layers_bans_names_and_sizes_hold() {
    let product = source::below("src");
    let mut simulator = source::below("sim");
    let others = ["tests", "benches", "fuzz"].map(source::below);
    let mut found: Vec<Breach> = product.iter().flat_map(bans::breaches).collect();

    let parser = source::text(switches::PARSER);
    let listed = switches::listed(&parser);
    found.extend(
        product
            .iter()
            .flat_map(|it| switches::breaches(it, &listed)),
    );

    for source in product.iter().chain(&simulator) {
        found.extend(layers::breaches(source));
        found.extend(layers::unknown_modules(source));
        found.extend(names::breaches(source));
        found.extend(sizes::breaches(source));
    }
    found.extend(others.iter().flatten().flat_map(sizes::breaches));

    // The checker is a library with a vocabulary of its own.
    simulator.retain(|it| it.path.contains("/src/") && !it.path.starts_with("sim/checker/"));
    found.extend(unique::breaches(&product));
    found.extend(unique::breaches(&simulator));

    assert_none(found);
}

#[test]
fn whatever_is_read_from_disk_or_wire_is_tried_with_all_its_values() {
    let files: Vec<(String, String)> = source::below("src")
        .into_iter()
        .map(|s| (s.path.clone(), source::text(&s.path)))
        .collect();
    assert_none(codecs::breaches(&files));

    for release in [
        "fbae89b", "5d270ed", "56b40a3", "017b93f", "2bb0d52", "495fd1a",
    ] {
        let samples = source::text(&format!("tests/released/{release}.samples"));
        assert_none(codecs::unread_samples(&files, &samples));
    }
}

#[test]
fn the_reference_has_every_code_of_a_finding() {
    let page = source::text("docs/reference/findings.md");
    assert_none(findings::breaches(&source::below("src"), &page));
}

#[test]
fn the_reference_has_every_environment_variable() {
    let table = source::text(environment::TABLE);
    assert_none(environment::breaches(&source::below("src"), &table));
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
