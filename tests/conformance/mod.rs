//! The runner: turns the corpus and the list of expected failures into tests.

mod agent;
mod corpus;
mod dns;
mod expected;
mod fake;
mod fixtures;
mod http;
mod matcher;
mod openapi;
mod openapi_tests;
mod patience;
mod player;
mod pool;
mod ports;
mod selftest;
mod steps;
mod variables;

use corpus::Case;
use expected::ExpectedFailures;
use libtest_mimic::{Arguments, Failed, Trial};
use openapi::OpenApi;
use patience::Patience;
use pool::Pool;
use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

/// Concurrent agents, unless `--test-threads` is given. Cases mostly wait.
const AGENTS_AT_A_TIME: usize = 4;

/// The message of a failed case or step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure(pub String);

impl Failure {
    pub fn new(text: impl Into<String>) -> Failure {
        Failure(text.into())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Runs what the command line asks for. Called as `conformance agent ...` it is the scripted agent of the runner's own
/// tests.
pub fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("agent") {
        return fake::main();
    }
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(AGENTS_AT_A_TIME);
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/conformance");
    let cases = corpus::load(&dir.join("cases"));
    let expected = ExpectedFailures::read(&dir.join("expected-fail.txt"));
    let pool = Arc::new(pool());
    let mut trials = selftest::trials();
    trials.extend(openapi_tests::trials());
    trials.push(list_trial(&expected, &cases));
    trials.extend(cases.into_iter().map(|case| trial(case, &expected, &pool)));
    let conclusion = libtest_mimic::run(&arguments, trials);
    pool.close();
    conclusion.exit_code()
}

/// The agents under test: ours, unless `CONFORMANCE_AGENT` names another binary (another implementation, to validate
/// the corpus). The OpenAPI document describes only this build.
fn pool() -> Pool {
    match std::env::var_os("CONFORMANCE_AGENT") {
        Some(binary) => Pool::new(binary.into(), None),
        None => Pool::new(env!("CARGO_BIN_EXE_muster").into(), Some(OpenApi::read())),
    }
}

fn list_trial(expected: &ExpectedFailures, cases: &[Case]) -> Trial {
    let faults = expected.faults(cases.iter().map(|c| c.name.as_str()));
    Trial::test("expected-fail.txt/names-cases-once", move || {
        match faults.as_slice() {
            [] => Ok(()),
            faults => Err(Failed::from(faults.join("\n"))),
        }
    })
}

fn trial(case: Case, expected: &ExpectedFailures, pool: &Arc<Pool>) -> Trial {
    let (name, pool) = (case.name.clone(), Arc::clone(pool));
    if !expected.contains(&name) {
        return Trial::test(name, move || {
            pool.play(&case, Patience::Full)
                .map_err(|f| Failed::from(explained(&case, &f)))
        });
    }
    let patience = Patience::of_a_listed_case();
    Trial::test(name, move || expected::judge(pool.play(&case, patience)))
        .with_kind("expected to fail")
}

fn explained(case: &Case, failure: &Failure) -> String {
    format!("{}\n    {failure}", case.why)
}
