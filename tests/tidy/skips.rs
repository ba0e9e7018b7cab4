//! Skips must go through `tests/support/skip.rs`, where CI counts them.

use super::Breach;
use super::source::Source;

/// Lines that print a skip of their own, which the harness hides when the test passes.
pub fn breaches(source: &Source) -> Vec<Breach> {
    let prints_skip = |line: &str| {
        line.split("println!(")
            .skip(1)
            .any(|printed| printed.to_lowercase().starts_with("\"skip"))
    };
    let lines = source
        .text
        .lines()
        .zip(1..)
        .filter(|(line, _)| prints_skip(line));
    lines
        .map(|(_, number)| {
            Breach::at(
                source,
                number,
                "a printed skip is hidden: call `skip` of tests/support/skip.rs",
            )
        })
        .collect()
}
