//! Flags that several commands share.

use super::{Failure, values};
use crate::harness::report::DEFAULT_SCENARIO;
use crate::scenarios::{self, Scenario, lookup};
use crate::tools::fault_names;
use clap::{ArgAction, Args, ValueEnum};
use sim_plan::planted::Planted;
use sim_plan::{FaultKind, Plan};
use sim_record::PlanSyntax;
use std::ops::Range;
use std::path::{Path, PathBuf};

pub(super) const MAX_JOBS: usize = 1_024;

#[derive(Args)]
pub(super) struct SeedsFlag {
    /// Seeds to run, excluding B, or a single one.
    #[arg(id = "seeds", long, visible_alias = "seed", value_name = "A..B", value_parser = values::seeds)]
    pub given: Option<Range<u64>>,
}

impl SeedsFlag {
    pub fn or(&self, default: Range<u64>) -> Range<u64> {
        self.given.clone().unwrap_or(default)
    }
}

#[derive(Args)]
pub(super) struct JobsFlag {
    /// Parallel runs. Default: the number of CPUs.
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

impl JobsFlag {
    pub fn count(&self) -> usize {
        let all = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.jobs.unwrap_or(all).clamp(1, MAX_JOBS)
    }
}

/// `--format` of the commands that write no JUnit XML.
#[derive(Args)]
pub(super) struct JsonFlag {
    /// Output format. json prints one object per line.
    #[arg(id = "format", long, value_name = "FORMAT", default_value = "human", action = ArgAction::Set)]
    #[arg(value_parser = values::one_of([("human", false), ("json", true)]))]
    pub is_json: bool,
}

/// `--format` of the others.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum VerdictFormat {
    Human,
    Json,
    Junit,
}

#[derive(Args)]
pub(super) struct OutFlag {
    /// Directory for plan files.
    #[arg(id = "out", long, value_name = "DIR", default_value = "target/plans")]
    pub directory: PathBuf,
}

/// The value of `--plant`. It is empty for `none` and for a retired bug.
#[derive(Clone, Copy)]
struct PlantChoice(Option<&'static Planted>);

fn plant_choice(name: &str) -> Result<PlantChoice, String> {
    match name {
        "none" => Ok(PlantChoice(None)),
        _ => Planted::find_unless_retired(name).map(PlantChoice),
    }
}

#[derive(Args, Default)]
pub(super) struct PlantFlag {
    /// Enable a deliberate bug that the runs should detect, or `none`. `help bugs` lists them.
    #[arg(long, value_name = "BUG", value_parser = plant_choice)]
    plant: Option<PlantChoice>,
}

impl PlantFlag {
    pub fn bug(&self) -> Option<&'static Planted> {
        self.plant?.0
    }
}

#[derive(Args, Clone, Default)]
pub(super) struct ScenarioFlag {
    /// Scenario to run. Several (a,b), `all` or `mix` alternate by seed. `help scenarios` lists them.
    #[arg(id = "scenario", long, value_name = "NAME")]
    pub names: Option<String>,
}

impl ScenarioFlag {
    /// At least one.
    pub fn scenarios(&self) -> Result<Vec<Scenario>, String> {
        let flags = ScenarioFlags {
            scenario: self.clone(),
            ..ScenarioFlags::default()
        };
        flags.scenarios()
    }
}

/// The flags that decide the plan of a seed.
#[derive(Args, Default)]
pub(super) struct ScenarioFlags {
    #[command(flatten)]
    pub scenario: ScenarioFlag,
    /// Inject only these kinds of faults (a,b). `help faults` lists them.
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = fault_kind)]
    only: Vec<FaultKind>,
    /// Omit these kinds of faults. The others keep their times.
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = fault_kind)]
    without: Vec<FaultKind>,
    #[command(flatten)]
    plant: PlantFlag,
}

fn fault_kind(word: &str) -> Result<FaultKind, String> {
    FaultKind::from_words(fault_names::among(word, FaultKind::WORDS))
}

impl ScenarioFlags {
    /// Whether any of them was given.
    pub fn is_given(&self) -> bool {
        self.needs_seed() || self.plant.plant.is_some()
    }

    fn needs_seed(&self) -> bool {
        self.scenario.names.is_some() || !self.only.is_empty() || !self.without.is_empty()
    }

    /// At least one.
    pub fn scenarios(&self) -> Result<Vec<Scenario>, String> {
        let planted = self.plant.bug();
        let only = &*self.only.clone().leak();
        let without = &*self.without.clone().leak();
        if let Some(kind) = only.iter().find(|kind| without.contains(kind)) {
            return Err(format!("--only and --without both name {}", kind.word()));
        }
        // A scripted scenario ignores the choice of faults.
        let obeys = |it: &Scenario| {
            only.iter().all(|kind| it.kinds().contains(kind))
                && (without.is_empty() || it.profile.is_some())
        };
        let fitting: Vec<Scenario> = scenarios::ALL.iter().copied().filter(obeys).collect();
        let named: Vec<Scenario> = match self
            .scenario
            .names
            .as_deref()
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
                        _ => named.push(
                            Scenario::find(name).map_err(|rule| format!("--scenario: {rule}"))?,
                        ),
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
}

/// Several scenarios alternate by seed.
pub fn in_turn(scenarios: &[Scenario], seed: u64) -> &Scenario {
    &scenarios[(seed % scenarios.len() as u64) as usize]
}

/// The arguments that name one plan.
#[derive(Args)]
pub(super) struct PlanFlags {
    /// A plan file, or a seed.
    #[arg(value_name = "FILE|SEED", required_unless_present = "seed")]
    pub source: Option<String>,
    /// The seed, as a flag.
    #[arg(long, value_name = "N", conflicts_with = "source")]
    seed: Option<u64>,
    #[command(flatten)]
    choice: ScenarioFlags,
}

impl PlanFlags {
    /// The plan, and its file. `--plant` overrides the file's planted bug.
    pub fn load(&self) -> Result<(Plan, Option<PathBuf>), Failure> {
        let source = self.source.as_deref().unwrap_or_default();
        if let Some(seed) = self.seed.or(source.parse().ok()) {
            return Ok((in_turn(&self.choice.scenarios()?, seed).plan(seed), None));
        }
        if self.choice.needs_seed() {
            return Err(format!(
                "--scenario, --only and --without need a seed; to change the plan file {source}, edit it"
            )
            .into());
        }

        let mut plan = Plan::load(Path::new(source), lookup).map_err(Failure::File)?;
        if let Some(PlantChoice(bug)) = self.choice.plant.plant {
            plan.planted = bug.map(|bug| bug.name);
        }
        Ok((plan, Some(source.into())))
    }
}
