//! What a simulation takes from its process: environment variables, the test's name, and a directory for files.

use super::plans::MAX_SEED;
use std::ops::Range;
use std::path::PathBuf;

pub const SEED: &str = "MUSTER_SIM_SEED";
pub const PLAN: &str = "MUSTER_SIM_PLAN";

pub struct Environment {
    pub seed: Option<u64>,
    pub seeds: Option<Range<u64>>,
    pub plan: Option<PathBuf>,
    /// The level of the agents' logs in a replay.
    pub log: Option<tracing::Level>,
    /// Where plans and pages are written.
    pub directory: PathBuf,
    /// The test's name, which the test harness gives to its thread.
    test: Option<String>,
}

/// An empty variable counts as unset.
fn variable<T>(
    name: &str,
    rule: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value
        .map(|value| {
            value
                .to_str()
                .and_then(parse)
                .ok_or_else(|| format!("{name} is {value:?} and must be {rule}"))
        })
        .transpose()
}

fn seed_range(text: &str) -> Option<Range<u64>> {
    let (from, to) = text.split_once("..").unwrap_or(("0", text));
    Some(from.parse().ok()?..to.parse().ok()?)
        .filter(|seeds| !seeds.is_empty() && seeds.end <= MAX_SEED)
}

/// A directory in cargo's target directory, which cargo marks as a cache.
fn default_directory() -> PathBuf {
    let program = std::env::current_exe().unwrap_or_default();
    let target = program
        .ancestors()
        .find(|directory| directory.join("CACHEDIR.TAG").exists() || directory.ends_with("target"));
    target
        .map_or_else(std::env::temp_dir, PathBuf::from)
        .join("muster-sim")
}

/// The name of this executable, without cargo's hash.
fn program_name() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().unwrap_or_default().to_string_lossy();
    program
        .rsplit_once('-')
        .filter(|(_, hash)| hash.len() == 16)
        .map_or(&*program, |(name, _)| name)
        .to_owned()
}

/// Cargo's flag for this integration test or example. Other targets may have a test of the same name.
fn target_flag() -> Option<String> {
    let (package, name) = (
        PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR")?),
        program_name(),
    );
    let exists = |kind: &&str| {
        [".rs", "/main.rs"]
            .iter()
            .any(|end| package.join(format!("{kind}s/{name}{end}")).exists())
    };
    ["test", "example"]
        .into_iter()
        .find(exists)
        .map(|kind| format!(" --{kind} {name}"))
}

impl Environment {
    pub fn read() -> Result<Environment, String> {
        let path = |name| {
            variable(name, "a path in UTF-8", |text| {
                std::path::absolute(text).ok()
            })
        };
        Ok(Environment {
            seed: variable(SEED, "a whole number", |text| text.parse().ok())?,
            seeds: variable(
                "MUSTER_SIM_SEEDS",
                "a count such as 500, or a range such as 100..200 that is not empty",
                seed_range,
            )?,
            plan: path(PLAN)?,
            log: variable(
                "MUSTER_SIM_LOG",
                "error, warn, info, debug or trace",
                |text| text.parse().ok(),
            )?,
            directory: path("MUSTER_SIM_OUT")?.unwrap_or_else(default_directory),
            test: std::thread::current()
                .name()
                .filter(|name| *name != "main")
                .map(str::to_owned),
        })
    }

    /// The start of the names of this test's files.
    pub fn file_stem(&self) -> String {
        let program = program_name();
        let name = self.test.as_ref().map_or_else(
            || program.clone(),
            |test| format!("{program}-{}", test.replace("::", "-")),
        );
        name.chars()
            .map(|c| {
                if c.is_ascii_alphanumeric() || c == '-' {
                    c
                } else {
                    '_'
                }
            })
            .take(200)
            .collect()
    }

    /// The shell command that runs this test again with a variable set.
    pub fn command(&self, variable: &str, value: &str) -> String {
        let is_plain = value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
        let value = if is_plain {
            value.to_owned()
        } else {
            format!("'{}'", value.replace('\'', r"'\''"))
        };
        let package = std::env::var("CARGO_PKG_NAME")
            .map(|name| format!(" -p {name}"))
            .unwrap_or_default();

        // Without the flag, the command would pass and run nothing.
        let may_be_ignored =
            std::env::args().any(|it| it == "--ignored" || it == "--include-ignored");
        let flag = if may_be_ignored {
            " --include-ignored"
        } else {
            ""
        };

        match &self.test {
            Some(test) => {
                format!(
                    "{variable}={value} cargo test{package}{} -- --exact {test} --nocapture{flag}",
                    target_flag().unwrap_or_default()
                )
            }
            None => format!(
                "{variable}={value} {}",
                std::env::args().next().unwrap_or_default()
            ),
        }
    }
}
