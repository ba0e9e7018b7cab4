//! A scenario file, read and checked. `docs/test/what-if.md` lists its keys.

use super::aimed::AimedEvent;
use super::faults::WhatIfEvent;
use super::probes::Request;
use super::tuning;
use muster_config::{Config, ConfigSource, SourceFormat};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use sim_record::{HostId, PlanSyntax};
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use toml::Spanned;

const MAX_ZONES: usize = 20;
const MAX_SERVERS: usize = 9;
const MAX_AGENTS: usize = 1_000;
/// The first so many agents are the hosts 1 and up. The numbers after them are reserved, up to [`HIGH_HOSTS`].
const LOW_HOSTS: u16 = 100;
const HIGH_HOSTS: u16 = 256;
const MAX_RUN_TIME: Duration = Duration::from_secs(3_600);
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A value that is written as in a plan file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InWords<T>(pub T);

impl<'de, T: PlanSyntax> Deserialize<'de> for InWords<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<InWords<T>, D::Error> {
        T::from_words(&String::deserialize(from)?)
            .map(InWords)
            .map_err(serde::de::Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawWhatIf {
    #[serde(default)]
    about: String,
    seeds: Option<u64>,
    duration: InWords<Duration>,
    #[serde(default)]
    network: RawNetwork,
    zone: Vec<Spanned<RawZone>>,
    #[serde(default)]
    link: Vec<Spanned<RawLink>>,
    #[serde(default)]
    config: RawConfig,
    #[serde(default)]
    workload: RawWorkload,
    #[serde(default)]
    fault: Vec<Spanned<RawFault>>,
    #[serde(default)]
    expect: Expectations,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawNetwork {
    within_zone: Option<InWords<Range<Duration>>>,
    between_zones: Option<InWords<Range<Duration>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawZone {
    name: String,
    #[serde(default)]
    servers: u32,
    #[serde(default)]
    clients: u32,
    #[serde(default)]
    config: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLink {
    zones: [String; 2],
    latency: InWords<Range<Duration>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RawConfig {
    all: Vec<String>,
    servers: Vec<String>,
    clients: Vec<String>,
    hcl: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawWorkload {
    requests: Option<Vec<Request>>,
    every: Option<InWords<Duration>>,
    timeout: Option<InWords<Duration>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFault {
    at: InWords<Duration>,
    #[serde(rename = "for")]
    lasts: InWords<Duration>,
    what: String,
}

/// The expectations of a scenario file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Expectations {
    /// The longest time without a leader.
    pub new_leader: Option<InWords<Duration>>,
    /// The maximum number of elections.
    pub elections: Option<u64>,
    /// The maximum number of false alarms.
    pub false_alarms: Option<u64>,
    /// The zones that `unavailable` and `stale` apply to; empty means all.
    pub zones: Vec<String>,
    /// The longest time without a response.
    pub unavailable: BTreeMap<Request, InWords<Duration>>,
    /// How far a response may be out of date.
    pub stale: BTreeMap<Request, InWords<Duration>>,
    /// The percentage of seeds in which each must hold. Default: 100.
    pub percent_of_seeds: Option<u8>,
}

/// One agent of a scenario file.
#[derive(Debug)]
pub struct PlacedAgent {
    /// The host that it runs on.
    pub host: HostId,
    /// Such as `a-server-1`.
    pub name: String,
    /// Index into [`WhatIf::zones`].
    pub zone: usize,
    /// Whether it takes part in Raft.
    pub is_server: bool,
    /// The configuration loaded from the user's files.
    pub config: Arc<Config>,
}

/// A parsed scenario file: a cluster, its faults and the expectations.
#[derive(Debug)]
pub struct WhatIf {
    /// The question that the scenario answers.
    pub about: String,
    /// How many seeds are run.
    pub seeds: u64,
    /// How long a run lasts, from when the cluster serves.
    pub duration: Duration,
    /// The names of the zones.
    pub zones: Vec<String>,
    /// All agents.
    pub agents: Vec<PlacedAgent>,
    /// One-way latency within a zone.
    pub within_zone: Range<Duration>,
    /// One-way latency from one zone to another.
    pub links: BTreeMap<(usize, usize), Range<Duration>>,
    /// The requests that each zone's clients send.
    pub requests: Vec<Request>,
    /// The interval between requests.
    pub every: Duration,
    /// Timeout per request.
    pub timeout: Duration,
    /// The scheduled faults.
    pub events: Vec<WhatIfEvent>,
    /// The limits that the runs must meet.
    pub expected: Expectations,
    /// The faults that are aimed at a program's copies.
    pub(crate) aimed: Vec<AimedEvent>,
    /// The tables that describe the cluster, for a file in any directory.
    pub(crate) cluster_text: String,
}

impl RawWhatIf {
    /// A string or a list of strings is the same in JSON and TOML.
    fn cluster_text(&self, directory: &Path) -> String {
        let paths = |names: &[String]| {
            let absolute = |name: &String| {
                std::path::absolute(directory.join(name)).unwrap_or_else(|_| name.into())
            };
            json!(Vec::from_iter(
                names
                    .iter()
                    .map(|name| absolute(name).display().to_string())
            ))
        };
        let mut lines = Vec::new();

        let RawNetwork {
            within_zone,
            between_zones,
        } = &self.network;
        for (key, latency) in [
            ("within_zone", within_zone),
            ("between_zones", between_zones),
        ] {
            lines.extend(
                latency
                    .iter()
                    .map(|it| format!("network.{key} = {}", json!(it.0.words()))),
            );
        }

        let RawConfig {
            all,
            servers,
            clients,
            hcl,
        } = &self.config;
        for (key, names) in [("all", all), ("servers", servers), ("clients", clients)] {
            if !names.is_empty() {
                lines.push(format!("config.{key} = {}", paths(names)));
            }
        }
        if !hcl.is_empty() {
            lines.push(format!("config.hcl = {}", json!(hcl)));
        }

        for RawZone {
            name,
            servers,
            clients,
            config,
        } in self.zone.iter().map(Spanned::get_ref)
        {
            lines.push(format!("\n[[zone]]\nname = {}", json!(name)));
            lines.push(format!("servers = {servers}\nclients = {clients}"));
            if !config.is_empty() {
                lines.push(format!("config = {}", paths(config)));
            }
        }
        for RawLink { zones, latency } in self.link.iter().map(Spanned::get_ref) {
            lines.push(format!("\n[[link]]\nzones = {}", json!(zones)));
            lines.push(format!("latency = {}", json!(latency.0.words())));
        }
        lines.join("\n")
    }
}

/// Reads a small text file, in UTF-8 or as Windows saves it.
pub fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    let text = match read {
        Err(e) => Err(e.to_string()),
        Ok(length) if length as u64 > MAX_FILE_BYTES => {
            Err("must not be larger than 1 MiB".to_owned())
        }
        Ok(_) => muster_model::decode_text(bytes).map_err(|e| e.to_string()),
    };
    text.map_err(|reason| format!("{}: {reason}", path.display()))
}

impl WhatIf {
    pub(crate) const MAX_DURATION: Duration = MAX_RUN_TIME;

    /// Reads a scenario. The configuration files that it names are looked for in `directory`.
    pub fn parse(text: &str, directory: &Path) -> Result<WhatIf, String> {
        let at = |span: Range<usize>, rule: &str| {
            format!(
                "line {}: {rule}",
                text[..span.start].matches('\n').count() + 1
            )
        };
        let raw: RawWhatIf =
            toml::from_str(text).map_err(|e| at(e.span().unwrap_or(0..0), e.message()))?;
        let time = |given: &Option<InWords<Duration>>, usual| {
            given
                .as_ref()
                .map_or(Duration::from_millis(usual), |time| time.0)
        };
        let latency = |given: &Option<InWords<Range<Duration>>>, from, to| {
            given.as_ref().map_or(
                Duration::from_micros(from)..Duration::from_micros(to),
                |latency| latency.0.clone(),
            )
        };
        let mut story = WhatIf {
            about: raw.about.clone(),
            seeds: raw.seeds.unwrap_or(20),
            duration: raw.duration.0,
            zones: Vec::new(),
            agents: Vec::new(),
            within_zone: latency(&raw.network.within_zone, 100, 400),
            links: BTreeMap::new(),
            requests: Request::ALL
                .into_iter()
                .filter(|it| {
                    raw.workload
                        .requests
                        .as_ref()
                        .is_none_or(|asked| asked.contains(it))
                })
                .collect(),
            every: time(&raw.workload.every, 200),
            timeout: time(&raw.workload.timeout, 2_000),
            events: Vec::new(),
            aimed: Vec::new(),
            cluster_text: raw.cluster_text(directory),
            expected: raw.expect,
        };
        for zone in &raw.zone {
            story
                .check_zone(zone.get_ref())
                .map_err(|rule| at(zone.span(), &rule))?;
            story
                .add_zone(zone.get_ref(), &raw.config, directory)
                .map_err(|rule| format!("config of zone {}: {rule}", zone.get_ref().name))?;
        }
        let pairs = (0..story.zones.len()).flat_map(|a| {
            (0..raw.zone.len())
                .filter(move |b| *b != a)
                .map(move |b| (a, b))
        });
        story.links = pairs
            .map(|pair| (pair, latency(&raw.network.between_zones, 500, 1_500)))
            .collect();
        for link in &raw.link {
            let [a, b] = link
                .get_ref()
                .zones
                .each_ref()
                .map(|name| story.zone(name).map_err(|rule| at(link.span(), &rule)));
            let (a, b) = (a?, b?);
            story
                .links
                .extend([(a, b), (b, a)].map(|pair| (pair, link.get_ref().latency.0.clone())));
        }
        for fault in &raw.fault {
            let RawFault {
                at: begin,
                lasts,
                what,
            } = fault.get_ref();
            story
                .add_fault(begin.0..begin.0 + lasts.0, what)
                .map_err(|rule| at(fault.span(), &rule))?;
        }
        story.check().map(|()| story)
    }

    fn add_fault(&mut self, during: Range<Duration>, what: &str) -> Result<(), String> {
        self.check_span(&during)?;

        match AimedEvent::parse(during.clone(), what, &self.zones)? {
            Some(aimed) => self.aimed.push(aimed),
            None => self.events.push(WhatIfEvent::parse(during, what, self)?),
        }
        Ok(())
    }

    pub(super) fn check_span(&self, during: &Range<Duration>) -> Result<(), String> {
        if during.is_empty() || during.end > self.duration {
            return Err(
                "a fault must last longer than 0s, and be over within the duration".to_owned(),
            );
        }
        Ok(())
    }

    /// The host of a zone's clients.
    pub fn programs_of(zone: usize) -> HostId {
        HostId(LOW_HOSTS + 1 + zone as u16)
    }

    /// The number of a zone.
    pub fn zone(&self, name: &str) -> Result<usize, String> {
        self.zones
            .iter()
            .position(|zone| zone == name)
            .ok_or_else(|| format!("{name:?} must be a zone: {}", self.zones.join(", ")))
    }

    /// The hosts of a zone, including that of its clients.
    pub fn machines(&self, zone: usize) -> impl Iterator<Item = HostId> {
        self.agents
            .iter()
            .filter(move |agent| agent.zone == zone)
            .map(|agent| agent.host)
            .chain([WhatIf::programs_of(zone)])
    }

    fn check_zone(&self, raw: &RawZone) -> Result<(), String> {
        let (name, count) = (&raw.name, raw.servers as usize + raw.clients as usize);
        let is_word = (1..=30).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !is_word || self.zones.contains(name) || super::faults::GROUPS.contains(&name.as_str()) {
            return Err(format!(
                "name {name:?} must be up to 30 letters, digits and dashes, and be no other zone's or group's"
            ));
        } else if count == 0
            || self.agents.len() + count > MAX_AGENTS
            || self.zones.len() == MAX_ZONES
        {
            return Err(format!(
                "zone {name} must have a server or a client; there are at most {MAX_ZONES} zones and {MAX_AGENTS} agents"
            ));
        }
        Ok(())
    }

    fn add_zone(
        &mut self,
        raw: &RawZone,
        config: &RawConfig,
        directory: &Path,
    ) -> Result<(), String> {
        let name = &raw.name;
        for (is_server, count, role, own) in [
            (true, raw.servers, "server", &config.servers),
            (false, raw.clients, "client", &config.clients),
        ] {
            let files = config
                .all
                .iter()
                .chain(own)
                .chain(&raw.config)
                .map(|name| tuning::sources(&directory.join(name)));
            let inline = ConfigSource {
                name: "config.hcl".to_owned(),
                format: SourceFormat::Hcl,
                text: config.hcl.clone(),
            };
            let files = [files.collect::<Result<Vec<_>, _>>()?.concat(), vec![inline]].concat();
            if count == 0 {
                continue;
            }

            let config = Arc::new(tuning::load(files, is_server)?);
            for number in 1..=count {
                let host = match self.agents.len() as u16 {
                    place @ ..LOW_HOSTS => HostId(place + 1),
                    place => HostId(HIGH_HOSTS + place - LOW_HOSTS),
                };
                self.agents.push(PlacedAgent {
                    host,
                    name: format!("{name}-{role}-{number}"),
                    zone: self.zones.len(),
                    is_server,
                    config: config.clone(),
                });
            }
        }
        self.zones.push(name.clone());
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let (servers, expected) = (
            self.agents.iter().filter(|agent| agent.is_server).count(),
            &self.expected,
        );
        let asked = |request: &Request| self.requests.contains(request);
        let rules = [
            (
                (1..=MAX_SERVERS).contains(&servers),
                format!("the zones have {servers} servers, and must have 1 to {MAX_SERVERS}"),
            ),
            (self.seeds > 0, "seeds must be above 0".to_owned()),
            (
                !self.duration.is_zero() && self.duration <= MAX_RUN_TIME,
                "duration must be above 0s and at most 1h".to_owned(),
            ),
            (
                self.every >= Duration::from_millis(10),
                "workload.every must be at least 10ms".to_owned(),
            ),
            (
                !self.timeout.is_zero() && self.timeout <= MAX_RUN_TIME,
                "workload.timeout must be above 0s and at most 1h".to_owned(),
            ),
            (
                expected
                    .percent_of_seeds
                    .is_none_or(|it| (1..=100).contains(&it)),
                "expect.percent_of_seeds must be 1 to 100".to_owned(),
            ),
            (
                expected
                    .unavailable
                    .keys()
                    .chain(expected.stale.keys())
                    .all(asked),
                "expect must name only workload.requests".to_owned(),
            ),
            (
                expected.false_alarms.is_none() || asked(&Request::Health),
                "expect.false_alarms needs health in workload.requests".to_owned(),
            ),
        ];
        rules
            .into_iter()
            .try_for_each(|(holds, rule)| if holds { Ok(()) } else { Err(rule) })?;
        expected.zones.iter().try_for_each(|name| {
            self.zone(name)
                .map(drop)
                .map_err(|rule| format!("expect.zones: {rule}"))
        })
    }
}
