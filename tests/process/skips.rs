//! A skipped test is reported, and fails where skips are forbidden.

use super::text;
use std::process::{Command, Output};
use test_support::skip::{NO_SKIP, WITHOUT};

const NEEDS_DIG: &str = "process::dns_clients::dig_reads_every_kind_of_answer_without_a_warning";

/// Runs the test [`NEEDS_DIG`] in a process of its own, with its output captured as usual.
fn run_with(variables: &[(&str, &str)]) -> Output {
    let mut test = Command::new(std::env::current_exe().expect("the test binary"));
    test.args(["--exact", NEEDS_DIG, "--test-threads=2"])
        .env_clear()
        .envs(variables.iter().copied());
    test.output().expect("it runs")
}

#[test]
fn a_skip_is_printed_despite_output_capture() {
    for (variable, reason) in [
        (("PATH", "/nowhere"), "dig is not installed"),
        ((WITHOUT, "go,dig"), "MUSTER_TEST_WITHOUT excludes dig"),
    ] {
        let output = run_with(&[variable]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            text(&output.stderr),
            format!("\nSKIPPED {NEEDS_DIG}: {reason}\n")
        );
    }
}

#[test]
fn a_skip_fails_where_everything_has_to_run() {
    let output = run_with(&[("PATH", "/nowhere"), (NO_SKIP, "1")]);
    assert!(
        !output.status.success()
            && text(&output.stdout).contains("this test cannot run: dig is not installed"),
        "{output:?}"
    );
}
