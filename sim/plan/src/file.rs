//! A plan as text: one statement a line. `docs/internals/plans.md` describes it.
//!
//! A plan has thousands of operations, which people delete and compare by lines. TOML and JSON do not suit that.

use super::{
    FaultProfile, Plan, Program, ScenarioOverrides, ScheduledFault, Step, agent_config, rules,
};
use crate::planted::Planted;
use crate::rare;
use sim_record::PlanSyntax;
use sim_record::syntax::Line;
use sim_world::HostResources;
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The scenarios that had a script in a release. Their plans of that time name no nodes.
const FORMER_SCRIPTS: [&str; 16] = [
    "new-keys",
    "suspended",
    "in-doubt",
    "dead-holder",
    "reverted-voter",
    "promise",
    "mixed-timers",
    "fresh-proof",
    "follower-reads",
    "comeback",
    "stale-dns",
    "half-made-change",
    "servers",
    "founding",
    "secure",
    "rotten-log",
];

/// Far larger than the plan of any run.
const MAX_BYTES: u64 = 64 << 20;
/// Statements that may appear at most once.
const SINGLE: [&str; 14] = [
    "scenario",
    "seed",
    "plant",
    "breaks",
    "latency",
    "features",
    "rare",
    "resources",
    "servers",
    "clients",
    "users",
    "older",
    "storm",
    "afterwards",
];

/// Resolves the name of a scenario to its static name and its fault profile, or to an error message.
pub type FindScenario = fn(&str) -> Result<(&'static str, Option<&'static FaultProfile>), String>;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes
            .iter()
            .try_for_each(|note| writeln!(f, "{}", format!("# {note}").trim_end()))?;
        writeln!(f, "scenario {}\nseed {}", self.scenario, self.seed)?;
        self.planted
            .iter()
            .try_for_each(|name| writeln!(f, "plant {name}"))?;
        self.breaks
            .iter()
            .try_for_each(|id| writeln!(f, "breaks {id}"))?;
        let rare: Vec<Arc<str>> = self.rare.iter().map(|name| Arc::from(*name)).collect();
        writeln!(
            f,
            "\nlatency {}\nfeatures {}\nrare {}",
            self.latency.words(),
            self.features.words(),
            rare.words()
        )?;
        if self.resources != HostResources::default() {
            writeln!(f, "resources {}", self.resources.words())?;
        }
        self.settings
            .iter()
            .try_for_each(|(key, value)| writeln!(f, "set {key} {value}"))?;
        if self.is_scripted() {
            return Ok(());
        }
        writeln!(
            f,
            "\nservers {}\nclients {}\nusers {}",
            self.servers.words(),
            self.clients.words(),
            self.users.words()
        )?;
        if !self.older.is_empty() {
            writeln!(f, "older {}", self.older.words())?;
        }
        self.links.iter().try_for_each(|((one, other), link)| {
            writeln!(f, "link {one} {other} {}", link.words())
        })?;
        for (host, settings) in &self.agent_settings {
            settings
                .iter()
                .try_for_each(|(key, value)| writeln!(f, "set-on {host} {key} {value}"))?;
        }
        self.drifts
            .iter()
            .try_for_each(|(host, ppm)| writeln!(f, "drift {host} {ppm} ppm"))?;
        writeln!(f, "\nstorm {}", self.storm.words())?;
        writeln!(f, "afterwards {}", self.afterwards.words())?;
        for ScheduledFault { at, lasts, fault } in &self.scheduled_faults {
            writeln!(
                f,
                "fault {} for {} {}",
                at.words(),
                lasts.words(),
                fault.words()
            )?;
        }
        for Program {
            number,
            machine,
            job,
            steps,
        } in &self.programs
        {
            writeln!(f, "\nprogram {number} on {machine} {}", job.words())?;
            steps.iter().try_for_each(|Step { at, agent, op }| {
                writeln!(f, "  at {} {agent} {}", at.words(), op.words())
            })?;
        }
        Ok(())
    }
}

impl Plan {
    /// Reads a file. An error names file, line and rule.
    pub fn load(path: &Path, find: FindScenario) -> Result<Plan, String> {
        let (name, mut bytes) = (path.display(), Vec::new());
        let read =
            std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes));
        if read.map_err(|e| format!("{name}: {e}"))? as u64 == MAX_BYTES {
            return Err(format!(
                "{name}: a plan must be smaller than {} MiB",
                MAX_BYTES >> 20
            ));
        }
        let text = muster_model::decode_text(bytes).map_err(|e| format!("{name}: {e}"))?;
        Plan::parse(&text, find).map_err(|(line, rule)| format!("{name}:{line}: {rule}"))
    }

    /// Writes the plan to `path`, creating parent directories.
    pub fn save(&self, path: &Path) -> Result<(), String> {
        let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        directory
            .and_then(|()| std::fs::write(path, self.to_string()))
            .map_err(|e| format!("cannot write {}: {e}", path.display()))
    }

    /// Parses a plan. An error has the line number and a message.
    pub fn parse(text: &str, find: FindScenario) -> Result<Plan, (usize, String)> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let mut lines = (1..)
            .zip(text.lines().map(str::trim))
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let (first, head) = lines.next().unwrap_or((1, ""));
        let name = without_comment(head)
            .strip_prefix("scenario")
            .ok_or("a plan must begin with `scenario NAME`".to_owned());
        let (scenario, profile) = name
            .and_then(|name| find(name.trim()))
            .map_err(|rule| (first, rule))?;
        let mut plan = Plan::empty(scenario, 0);
        plan.afterwards = profile.map_or(Duration::ZERO, |it| it.afterwards);
        let notes = text.lines().map_while(|line| line.strip_prefix('#'));
        plan.notes = notes
            .map(|note| note.strip_prefix(' ').unwrap_or(note).to_owned())
            .collect();
        let mut single = std::collections::BTreeMap::from([("scenario", first)]);
        for (number, line) in lines {
            let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let word = if word == "protection" {
                "features"
            } else {
                word
            };
            if let Some(earlier) = single
                .insert(word, number)
                .filter(|_| SINGLE.contains(&word))
            {
                return Err((
                    number,
                    format!("`{word}` must stand once, and stands in line {earlier} too"),
                ));
            }
            plan.statement(profile, word, rest.trim())
                .map_err(|rule| (number, rule))?;
        }

        if let Some(profile) = profile
            && FORMER_SCRIPTS.contains(&scenario)
            && plan.agents().is_empty()
        {
            return Ok(plan.with_generated_script(profile));
        }
        if profile.is_some() && (plan.servers.is_empty() || plan.users.is_empty()) {
            return Err((
                first,
                format!(
                    "a plan of {} must name `servers` and `users`, at least one of each",
                    plan.scenario
                ),
            ));
        }
        if let Some(line) = single.get("features") {
            rules::hosts_of_features(&plan).map_err(|rule| (*line, rule))?;
        }

        plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        plan.programs
            .iter_mut()
            .for_each(|program| program.steps.sort_by_key(|step| step.at));
        Ok(plan)
    }

    /// Generates what a script used to decide: the nodes, the faults and the programs.
    fn with_generated_script(self, profile: &FaultProfile) -> Plan {
        let overrides = &ScenarioOverrides::NONE;
        let mut generated = Plan::generate(self.scenario, self.seed, Some(profile), overrides);

        // The core tier has none of the features of scripts.
        if !profile.features.is_empty() {
            generated.features.extend(self.features);
        }
        generated.features.sort_unstable();
        generated.features.dedup();
        generated.settings.extend(self.settings);

        Plan {
            notes: self.notes,
            planted: self.planted,
            breaks: self.breaks,
            latency: self.latency,
            rare: self.rare,
            resources: self.resources,
            ..generated
        }
    }

    fn statement(
        &mut self,
        profile: Option<&FaultProfile>,
        word: &str,
        rest: &str,
    ) -> Result<(), String> {
        let line = &mut Line::new(without_comment(rest));
        match word {
            "seed" => self.seed = line.read()?,
            "plant" => {
                self.planted = Planted::find_unless_retired(line.word("a fault to plant")?)?
                    .map(|planted| planted.name)
            }
            "breaks" => self.breaks = Some(line.word("an invariant")?.to_owned()),
            "latency" => self.latency = line.read()?,
            "features" => self.features = rules::features(self, profile, line.read()?)?,
            "rare" => {
                self.rare = line
                    .read::<Vec<Arc<str>>>()?
                    .iter()
                    .filter(|name| !rare::RETIRED.contains(&name.as_ref()))
                    .map(|name| rare::find(name))
                    .collect::<Result<_, _>>()?
            }
            "resources" => self.resources = line.read()?,
            "set" => return set(&mut self.settings, rest, false),
            "set-on" if profile.is_some() => {
                let host = rules::agent(self, line.read()?)?;
                let setting = rest
                    .split_once(char::is_whitespace)
                    .map_or("", |(_, rest)| rest.trim());

                // A plan lists a read replica among its client agents.
                let is_server =
                    self.all_servers().contains(&host) || setting.starts_with("read_replica ");
                let settings = self.agent_settings.entry(host).or_default();
                return set(settings, setting, is_server);
            }
            "servers" | "clients" | "users" | "older" | "link" | "set-on" | "drift" | "storm"
            | "afterwards" | "fault" | "program" | "at" => {
                let script = || {
                    format!(
                        "`{word}` cannot stand here: {} has a script that decides nodes, faults and programs",
                        self.scenario
                    )
                };
                self.statement_of_profile(profile.ok_or_else(script)?, word, line)?;
            }
            _ => {
                return Err(format!(
                    "{word:?} must be a statement: {}, set, set-on, link, drift, fault, program, at",
                    SINGLE.join(", ")
                ));
            }
        }
        line.end()
    }

    fn statement_of_profile(
        &mut self,
        profile: &FaultProfile,
        word: &str,
        line: &mut Line<'_>,
    ) -> Result<(), String> {
        match word {
            "servers" => self.servers = rules::new_machines(self, line.read()?)?,
            "clients" => self.clients = rules::new_machines(self, line.read()?)?,
            "users" => self.users = rules::new_machines(self, line.read()?)?,
            "afterwards" if self.programs.is_empty() => self.afterwards = line.read()?,
            "afterwards" => return Err("`afterwards` must stand above the programs".to_owned()),
            "older" => self.older = rules::older(self, profile, line.read()?)?,
            "storm" => self.storm = line.read()?,
            "link" => {
                let (one, other) = (
                    rules::agent(self, line.read()?)?,
                    rules::agent(self, line.read()?)?,
                );
                if one == other {
                    return Err(format!(
                        "a link must join two agents, not {one} with itself"
                    ));
                }
                self.links
                    .insert((one.min(other), one.max(other)), rules::link(line.read()?)?);
            }
            "drift" => {
                let (host, ppm, ()) = (line.read()?, line.read()?, line.expect("ppm")?);
                rules::drift(self, host, ppm)?;
                self.drifts.push((host, ppm));
            }
            "fault" => {
                let scheduled = ScheduledFault {
                    at: line.read()?,
                    lasts: line.expect("for").and_then(|()| line.read())?,
                    fault: line.read()?,
                };
                rules::scheduled_fault(self, profile, &scheduled)?;
                self.scheduled_faults.push(scheduled);
            }
            "program" => {
                let (number, (), machine) = (line.read()?, line.expect("on")?, line.read()?);
                let program = Program {
                    number,
                    machine,
                    job: line.read()?,
                    steps: Vec::new(),
                };
                rules::program(self, profile, &program)?;
                self.programs.push(program);
            }
            _ => {
                let step = Step {
                    at: line.read()?,
                    agent: line.read()?,
                    op: line.read()?,
                };
                let last = self
                    .programs
                    .len()
                    .checked_sub(1)
                    .ok_or("an operation must stand below a `program`")?;
                rules::step(self, profile, &self.programs[last].job, &step)?;
                self.programs[last].steps.push(step);
            }
        }
        Ok(())
    }
}

/// Reads `KEY VALUE` into `settings`.
fn set(
    settings: &mut serde_json::Map<String, serde_json::Value>,
    statement: &str,
    is_server: bool,
) -> Result<(), String> {
    let key = Line::new(without_comment(statement)).word("a key of the configuration")?;
    let text = statement[key.len()..].trim();
    let value = serde_json::from_str(text).or_else(|_| serde_json::from_str(without_comment(text)));
    settings.insert(
        key.to_owned(),
        value.map_err(|_| format!("{text:?} must be a JSON value such as 32 or \"5s\""))?,
    );
    agent_config::check_settings(settings, is_server)
}

fn without_comment(text: &str) -> &str {
    text.split('#').next().unwrap_or_default()
}
