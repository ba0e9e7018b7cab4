//! The faults of a failed run as a scenario file, with roles in place of the hosts that had them.

use super::faults::FaultSource;
use super::stage::ServeStage;
use crate::tools::what_if::{AimedFault, WhatIf};
use muster_checker::Nanos;
use serde_json::json;
use sim_record::{Crash, Fault, HostId, InjectedFault, PlanSyntax};
use sim_world::{self as world, now};
use std::time::Duration;

/// The most changes of roles that are kept.
const MAX_ROLE_CHANGES: usize = 100_000;
/// A file's fault must last for some time, even one that is over in a moment.
const MIN_LENGTH: Duration = Duration::from_millis(100);

/// Raft's leader and the copy with the lock, at each change.
#[derive(Debug, Default)]
pub(super) struct HostRoles(Vec<(Nanos, Option<HostId>, Option<HostId>)>);

impl HostRoles {
    pub fn follow(&mut self, now: Nanos, leader: Option<HostId>, holder: Option<HostId>) {
        let has_changed = self
            .0
            .last()
            .is_none_or(|last| (last.1, last.2) != (leader, holder));
        if has_changed && self.0.len() < MAX_ROLE_CHANGES {
            self.0.push((now, leader, holder));
        }
    }

    /// The role that `host` had just before `at`, if a fault with this verb can name it.
    fn role_of(&self, host: HostId, at: Nanos, verb: &str) -> Option<&'static str> {
        let (_, leader, holder) = *self.0.iter().rfind(|(since, ..)| *since < at)?;
        if leader == Some(host) {
            return Some("leader");
        }
        (holder == Some(host) && AimedFault::named(verb).is_some()).then_some("holder")
    }
}

/// An entry of the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StruckFault {
    pub at: Duration,
    pub lasts: Duration,
    pub what: String,
}

/// What repeats a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Regression {
    cluster_text: String,
    /// Ordered by their starts.
    pub faults: Vec<StruckFault>,
    /// How long the run goes on after them.
    quiet: Duration,
}

impl Regression {
    /// The faults that had struck by the time at which the run `failed`.
    pub(super) fn of(
        stage: &ServeStage<'_>,
        roles: &HostRoles,
        failed: Nanos,
        quiet: Duration,
    ) -> Regression {
        let story = &stage.spec.story;
        let begin = stage.faults_begin.get().unwrap_or(Nanos::MAX);
        let strikes = stage.strikes.borrow();
        let mut struck = Vec::new();

        for strike in strikes.iter() {
            struck.push((
                strike.from,
                strike.lasts,
                format!("{} {}", strike.fault.word(), strike.role.word()),
            ));
        }

        if stage.spec.faults == FaultSource::File {
            for event in &story.events {
                let from = begin.saturating_add(event.during.start.as_nanos() as Nanos);
                let mut words = Vec::from_iter(event.what.split_whitespace());

                if let Some(role) = event
                    .only_host()
                    .and_then(|host| roles.role_of(host, from, words[0]))
                {
                    words[1] = role;
                }
                struck.push((from, event.during.end - event.during.start, words.join(" ")));
            }
        } else {
            let is_aimed = |position| strikes.iter().any(|it| it.positions.contains(&position));
            let injected = world::with(|w| w.injected.clone());

            for (_, fault) in injected
                .iter()
                .enumerate()
                .filter(|(position, _)| !is_aimed(*position))
            {
                let lasts = Duration::from_nanos(fault.to.unwrap_or(now()) - fault.from);
                struck.push((fault.from, lasts, words_of(fault, story, roles)));
            }
        }

        let entry = |(from, lasts, what): (Nanos, Duration, String)| StruckFault {
            at: Duration::from_millis((from - begin) / 1_000_000),
            lasts: Duration::from_millis(lasts.max(MIN_LENGTH).as_millis() as u64),
            what,
        };
        let mut faults = Vec::from_iter(struck.into_iter().filter(|it| it.0 <= failed).map(entry));
        faults.sort();

        Regression {
            cluster_text: story.cluster_text.clone(),
            faults,
            quiet,
        }
    }

    /// The same with only the faults at these places, from the start.
    pub fn with_only(&self, places: &[usize]) -> Regression {
        let mut faults = Vec::from_iter(places.iter().map(|place| self.faults[*place].clone()));
        let first = faults.first().map_or(Duration::ZERO, |it| it.at);

        faults.iter_mut().for_each(|it| it.at -= first);
        Regression {
            faults,
            ..self.clone()
        }
    }

    /// A run that is as long, in which nothing happens.
    pub fn without_faults(&self) -> Regression {
        Regression {
            cluster_text: self.cluster_text.clone(),
            faults: Vec::new(),
            quiet: self.duration(),
        }
    }

    /// The same faults so many times, for a bug that needs luck.
    pub fn repeated(&self, times: u32) -> Regression {
        let round = |number: u32| {
            let later = move |it: &StruckFault| StruckFault {
                at: it.at + self.duration() * number,
                ..it.clone()
            };
            self.faults.iter().map(later)
        };
        Regression {
            faults: (0..times).flat_map(round).collect(),
            ..self.clone()
        }
    }

    pub fn duration(&self) -> Duration {
        let end = self.faults.iter().map(|it| it.at + it.lasts).max();
        end.unwrap_or_default() + self.quiet
    }

    /// The file. `about` is its first line.
    pub fn text(&self, about: &str) -> String {
        let duration = self.duration().min(WhatIf::MAX_DURATION);
        let mut text = format!(
            "about = {}\nduration = \"{}\"\n{}\n",
            json!(about),
            duration.words(),
            self.cluster_text
        );

        for StruckFault { at, lasts, what } in
            self.faults.iter().filter(|it| it.at + it.lasts <= duration)
        {
            text += &format!(
                "\n[[fault]]\nat = \"{}\"\nfor = \"{}\"\nwhat = \"{what}\"\n",
                at.words(),
                lasts.words()
            );
        }
        text
    }
}

/// A fault that a seed has drawn for the cluster, in the words of a file.
fn words_of(injected: &InjectedFault, story: &WhatIf, roles: &HostRoles) -> String {
    let names = |hosts: &[HostId]| {
        let agents = story.agents.iter().filter(|it| hosts.contains(&it.host));
        Vec::from_iter(agents.map(|it| it.name.as_str())).join(",")
    };
    let target = |hosts: &[HostId], verb| match hosts {
        [host] => roles
            .role_of(*host, injected.from, verb)
            .map_or_else(|| names(hosts), str::to_owned),
        _ => names(hosts),
    };

    let verb = match &injected.fault {
        Fault::Unlink(one, other) => {
            return format!("unlink {} {}", target(&[*one], ""), target(&[*other], ""));
        }
        Fault::Loss(ppm) => return format!("loss all {}%", f64::from(*ppm) / 1e4),
        Fault::Slow(delay) => {
            return format!("delay all {}", ((delay.start + delay.end) / 2).words());
        }
        Fault::Isolate(_) | Fault::Split(_) | Fault::Minority(..) => "partition",
        Fault::Crash(_, Crash::Process) => "process-crash",
        Fault::Crash(_, Crash::Power) | Fault::Blackout(_) => "power-loss",
        other => other.word(),
    };
    format!("{verb} {}", target(&injected.hosts, verb))
}

#[cfg(test)]
mod tests {
    use super::{
        Duration, HostId, HostRoles, InjectedFault, Regression, StruckFault, WhatIf, words_of,
    };
    use crate::tools::serve::faults::{ServedFault, generate};
    use sim_plan::Plan;
    use std::collections::BTreeSet;
    use std::path::Path;

    const STORY: &str = "duration = \"1s\"\nnetwork.between_zones = \"3ms..4ms\"\nconfig.hcl = \"log_level = \\\"warn\\\"\"
        [[zone]]\nname = \"a\"\nservers = 3\n[[zone]]\nname = \"b\"\nclients = 3\n[[zone]]\nname = \"c\"\nclients = 1
        [[link]]\nzones = [\"a\", \"b\"]\nlatency = \"9ms..11ms\"";

    #[test]
    fn every_fault_that_a_seed_draws_is_read_back_with_its_cluster_and_by_its_role() {
        let story = WhatIf::parse(STORY, Path::new("")).unwrap();
        let mut roles = HostRoles::default();
        roles.follow(0, Some(HostId(1)), Some(HostId(4)));
        let mut all = BTreeSet::new();

        for seed in 0..300 {
            let hosts = Plan {
                servers: (1..=3).map(HostId).collect(),
                clients: (4..=7).map(HostId).collect(),
                ..Plan::empty("play", seed)
            };
            let drawn =
                generate(&hosts, &ServedFault::ALL, Duration::from_secs(120)).scheduled_faults;

            all.extend(drawn.iter().map(|it| {
                let leader = Some(HostId(1));
                let injected = InjectedFault {
                    fault: it.fault.resolved(leader),
                    hosts: it.fault.hosts(leader),
                    from: 1,
                    to: None,
                };
                words_of(&injected, &story, &roles)
            }));
        }
        assert!(
            all.contains("freeze holder")
                && all.contains("mute leader")
                && all.contains("stop a-server-2"),
            "{all:?}"
        );

        let second = Duration::from_secs(1);
        let regression = Regression {
            cluster_text: story.cluster_text.clone(),
            faults: all
                .iter()
                .map(|what| StruckFault {
                    at: second,
                    lasts: second,
                    what: what.clone(),
                })
                .collect(),
            quiet: second,
        };
        let read =
            WhatIf::parse(&regression.repeated(2).text("a \"test\""), Path::new("")).unwrap();

        assert_eq!(read.events.len() + read.aimed.len(), 2 * all.len());
        assert_eq!(
            (read.duration, &read.links, &read.cluster_text),
            (6 * second, &story.links, &story.cluster_text)
        );
        assert_eq!(regression.with_only(&[1]).duration(), 2 * second);
    }
}
