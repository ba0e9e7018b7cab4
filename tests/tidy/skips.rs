//! Skips must go through `tests/support/skip.rs`, where CI counts them.

use super::Breach;
use super::source::Source;

/// Lines that print a skip of their own, which the harness hides when the test passes.
pub fn breaches(source: &Source) -> Vec<Breach> {
    const RULE: &str = "a printed skip is hidden: call `skip` of tests/support/skip.rs";

    let mut found = Vec::new();
    for (offset, call) in source.text.match_indices("println!(") {
        let (before, rest) = source.text.split_at(offset + call.len());
        let start: String = rest.trim_start().chars().take(5).collect();
        if start.eq_ignore_ascii_case("\"skip") {
            found.push(Breach::at(source, before.lines().count(), RULE));
        }
    }
    found
}
