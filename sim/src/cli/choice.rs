//! Flags that several commands share.

use super::Failure;
use super::args::Args;
use crate::harness::report::DEFAULT_SCENARIO;
use crate::scenarios::{self, Scenario, lookup};
use sim_plan::planted::Planted;
use sim_plan::{FaultKind, Plan};
use std::path::{Path, PathBuf};

/// The scenarios of `--scenario`, with `--plant`, `--only` and `--without`. At least one.
pub fn scenarios_of(args: &Args) -> Result<Vec<Scenario>, String> {
    let planted = planted_of(args)?;
    let kinds = |flag| {
        args.faults::<FaultKind>(flag, FaultKind::WORDS)
            .map(|kinds| &*kinds.leak())
    };
    let (only, without) = (kinds("only")?, kinds("without")?);
    if let Some(kind) = only.iter().find(|kind| without.contains(kind)) {
        return Err(format!("--only and --without both name {}", kind.word()));
    }
    // A scripted scenario ignores the choice of faults.
    let obeys = |it: &Scenario| {
        only.iter().all(|kind| it.kinds().contains(kind))
            && (without.is_empty() || it.profile.is_some())
    };
    let fitting: Vec<Scenario> = scenarios::ALL.iter().copied().filter(obeys).collect();
    let named: Vec<Scenario> = match args
        .text("scenario")
        .unwrap_or(planted.map_or(DEFAULT_SCENARIO, |planted| planted.scenario))
    {
        _ if fitting.is_empty() => {
            return Err("no scenario has all the faults of --only".to_owned());
        }
        names => {
            let mut named = Vec::new();
            for name in names.split(',') {
                match name {
                    "all" => named.extend(&fitting),
                    "mix" => named.extend(scenarios::default_mix().into_iter().filter(obeys)),
                    _ => named.push(Scenario::find(name)?),
                }
            }
            named
        }
    };
    if let Some(other) = named.iter().find(|scenario| !obeys(scenario)) {
        let names: Vec<&str> = fitting.iter().map(|scenario| scenario.name).collect();
        return Err(format!(
            "these faults cannot be chosen in {}; give --scenario one of {}",
            other.name,
            names.join(", ")
        ));
    }
    let with_overrides = |scenario: Scenario| {
        let mut scenario = planted.map_or(scenario, |planted| scenario.planting(planted));
        (scenario.overrides.kinds, scenario.overrides.without) = (
            if only.is_empty() {
                scenario.overrides.kinds
            } else {
                only
            },
            without,
        );
        scenario
    };
    Ok(named.into_iter().map(with_overrides).collect())
}

/// Several scenarios alternate by seed.
pub fn in_turn(scenarios: &[Scenario], seed: u64) -> &Scenario {
    &scenarios[(seed % scenarios.len() as u64) as usize]
}

/// The plan that `FILE|SEED` names, and its file. `--plant` overrides the file's planted fault.
pub fn plan_of(args: &Args) -> Result<(Plan, Option<PathBuf>), Failure> {
    let words = Vec::from_iter(
        args.words
            .iter()
            .map(String::as_str)
            .chain(args.text("seed")),
    );
    let [word] = words[..] else {
        return Err("name one plan file, or one seed".into());
    };
    if let Ok(seed) = word.parse() {
        return Ok((in_turn(&scenarios_of(args)?, seed).plan(seed), None));
    }
    if let Some(flag) = ["scenario", "only", "without"]
        .into_iter()
        .find(|flag| args.has(flag))
    {
        return Err(format!("--{flag} needs a seed; to change a plan file, edit it").into());
    }
    let mut plan = Plan::load(Path::new(word), lookup).map_err(Failure::File)?;
    if args.has("plant") {
        plan.planted = planted_of(args)?.map(|planted| planted.name);
    }
    Ok((plan, Some(word.into())))
}

/// The fault of `--plant`.
pub fn planted_of(args: &Args) -> Result<Option<&'static Planted>, String> {
    args.text("plant")
        .filter(|name| *name != "none")
        .map_or(Ok(None), Planted::find_unless_retired)
}

/// The directory for plan files.
pub fn out_of(args: &Args) -> PathBuf {
    args.text("out").unwrap_or("target/plans").into()
}

/// The number of parallel runs.
pub fn jobs_of(args: &Args) -> Result<usize, String> {
    let all = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    Ok(args.number("jobs")?.unwrap_or(all).clamp(1, 1_024))
}

/// Whether `--format json` was given.
pub fn json_of(args: &Args) -> Result<bool, String> {
    Ok(args.one_of("format", &["human", "json"])? == "json")
}
