//! Ends `cargo test --workspace` by saying what it has left out. Cargo runs the tests in the order of their packages
//! and their names, so this is the last, and `tiers.rs` checks that it stays so.

#[expect(dead_code, reason = "shared with the rules")]
mod source;

/// Marks a test of the long tier.
const LONG_TIER: &str = "#[ignore = \"long tier\"]";

fn main() {
    // With a filter or a flag, the user has chosen what runs.
    let is_whole_tier = std::env::args().skip(1).all(|it| it == "--quiet");
    if !is_whole_tier {
        return;
    }

    let long_tests = |dir| {
        let sources = source::below(dir);
        let lines = sources.iter().flat_map(|it| it.text.lines());
        lines.filter(|line| line.trim() == LONG_TIER).count()
    };
    let with_processes = long_tests("tests/process");
    let all: usize = ["src", "sim", "tests"].into_iter().map(long_tests).sum();

    println!("That was the short tier of the tests. It left out:");
    println!("  {with_processes} further tests with real processes");
    println!("  {} other slow tests", all - with_processes);
    println!("  the examples in the documentation");
    if let Ok(cases) = std::env::var("PROPTEST_CASES") {
        println!("  all but {cases} cases of each property test");
    }
    println!("Tests that need Docker, Patroni or an older release are steps of .ci/full.");
    println!("To run both tiers in full: .ci/run test long");
}
