//! The scenarios that `cargo sim` plays by name.

use crate::catalog::{catalog, comeback};
use crate::changes::changes;
use crate::chaos::chaos;
use crate::checker::{self, Action, History, Operation, Verdict, rounds::Budget};
use crate::containers::containers;
use crate::disks;
use crate::draws::Draws;
use crate::fault::Kind;
use crate::findings::Findings;
use crate::hello;
use crate::invariants::planted::{Fsync, Planted};
use crate::joining::{founding, replaced};
use crate::locks::{dead_holder, hand_over, locks};
use crate::overrides::{Logs, Slant};
use crate::play::play;
use crate::regressions::{self, AS_DRAWN, ENCRYPTED, IN_TLS};
use crate::report::Report;
use crate::rotation::new_keys;
use crate::runtime::disk::Honesty;
use crate::tokens;
use crate::voters::{half_made_change, second_death};
use crate::whole_agent::WholeAgent;
use crate::workload::{forgotten_promise, wakened_leader};
use crate::world;
use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write;

/// A scenario: a seed makes a run of it.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// What `--scenario` calls it.
    pub name: &'static str,
    /// What happens in it, in a line.
    pub about: &'static str,
    /// A fault planted on purpose: runs are then meant to be wrong.
    pub planted: Option<&'static Planted>,
    /// What it asks of its runs.
    pub slant: Slant,
    play: fn(&Scenario, u64, Option<Box<dyn Write + Send>>) -> Report,
}

/// All of them.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "chaos",
        about: "whole agents, users and a storm of faults, then calm, then judgement",
        planted: None,
        slant: Slant::NONE,
        play: play_chaos,
    },
    Scenario {
        name: "catalog",
        about: "services registered on whole agents, checks that flap, faults, watchers; then the catalog must be what the agents have",
        planted: None,
        slant: Slant::NONE,
        play: play_catalog,
    },
    Scenario {
        name: "locks",
        about: "sessions, locks with fencing tokens, holders that stall, transactions, faults; then every session has to end",
        planted: None,
        slant: Slant::NONE,
        play: play_locks,
    },
    Scenario {
        name: "dead-holder",
        about: "a machine dies with the locks that its programs hold: those of sessions that stand on its health go to whoever waits, no others",
        planted: None,
        slant: Slant::NONE,
        play: play_dead_holder,
    },
    Scenario {
        name: "hand-over",
        about: "a `muster lock` is killed, also while a server restarts: its guard releases the lock, and a waiter has it at once",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, hand_over),
    },
    Scenario {
        name: "changes",
        about: "keys written in every way, followers of the changes, archives fetched and restored, faults; then all has to reach everybody",
        planted: None,
        slant: Slant::NONE,
        play: play_changes,
    },
    Scenario {
        name: "promise",
        about: "a follower restarts right after it promised its leader to elect nobody else: only the vote fence keeps default reads fresh",
        planted: None,
        slant: Slant::NONE,
        play: play_promise,
    },
    Scenario {
        name: "suspended",
        about: "a leader's machine is suspended until another leads, and wakes: only a lease that ran on meanwhile keeps its default reads fresh",
        planted: None,
        slant: Slant::NONE,
        play: play_suspended,
    },
    Scenario {
        name: "chaos-suspend",
        about: "chaos in which machines are suspended and wake, beside partitions and a slow network",
        planted: None,
        slant: Slant { kinds: &[Kind::Suspension, Kind::Partition, Kind::Delay], ..Slant::NONE },
        play: play_chaos,
    },
    Scenario {
        name: "comeback",
        about: "a server that was cut off and found everybody dead is elected as soon as it is back: it must hide nobody",
        planted: None,
        slant: Slant::NONE,
        play: play_comeback,
    },
    Scenario {
        name: "half-made-change",
        about: "a leader dies between the two steps of a change of voters, later a server that old and new voters need: writes must go on",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, half_made_change),
    },
    Scenario {
        name: "second-death",
        about: "one of three servers dies and another comes in its place, half a minute later a second one dies: writes must go on",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, second_death),
    },
    Scenario {
        name: "founding",
        about: "servers that expect others and servers that only join start one after the other, partly cut off: one cluster must come of it",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, founding),
    },
    Scenario {
        name: "replaced",
        about: "agents die and are back with empty disks at new addresses, others are only cut off while somebody claims their names",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, replaced),
    },
    Scenario {
        name: "new-keys",
        about: "gossip keys are changed while agents die and are cut off: whoever comes back must still be understood",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, new_keys),
    },
    Scenario {
        name: "tokens",
        about: "ACLs are bootstrapped, tokens made and revoked in a storm: one management token, none honoured past its bound",
        planted: None,
        slant: tokens::SLANT,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, tokens::tokens),
    },
    Scenario {
        name: "outage",
        about: "servers die for a minute: an agent's own checks go on counting, and a watch hears at once when they are back",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, crate::outage::outage),
    },
    Scenario {
        name: "containers",
        about: "containers come and go at a Docker engine that loses and repeats events and is exchanged: what runs has to be registered",
        planted: None,
        slant: Slant::NONE,
        play: |scenario, seed, text| play_guarded(scenario, seed, text, containers),
    },
    Scenario {
        name: "full-disk",
        about: "large values over few keys on disks of a few dozen megabytes, crashes and power losses: writes must come back by themselves",
        planted: None,
        slant: Slant::NONE,
        play: play_full_disk,
    },
    Scenario {
        name: "cut-log",
        about: "a segment of a server's log is cut short while it is down: it must not start as if nothing were missing",
        planted: None,
        slant: Slant::NONE,
        play: play_cut_log,
    },
    Scenario {
        name: "replaced-log",
        about: "a deposed leader loses power just as a snapshot has replaced the entries that nobody else has: it must start again",
        planted: None,
        slant: Slant { logs: Logs::Short, ..Slant::NONE },
        play: play_replaced_log,
    },
    Scenario {
        name: "hello",
        about: "the Runtime alone: HTTP, gossip and a journal of hello-world agents through every kind of fault",
        planted: None,
        slant: Slant::NONE,
        play: play_hello,
    },
];

impl Scenario {
    /// The scenario called `name`; those of etcd's record are found by [`crate::etcd::find`].
    pub fn named(name: &str) -> Option<Scenario> {
        ALL.iter().copied().find(|scenario| scenario.name == name)
    }

    /// The same scenario with a fault planted.
    pub fn planting(self, planted: &'static Planted) -> Scenario {
        Scenario { planted: Some(planted), ..self }
    }

    /// The same under another name, with a slant.
    pub fn under(self, name: &'static str, about: &'static str, slant: Slant) -> Scenario {
        Scenario { name, about, slant, ..self }
    }

    /// Plays a run; the trace goes to `text`.
    pub fn play(&self, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
        (self.play)(self, seed, text)
    }
}

fn play_chaos(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    let lying = matches!(scenario.planted.map(|planted| planted.fsync), Some(Fsync::Lying));
    play_guarded(scenario, seed, text, move || chaos::<WholeAgent>(if lying { Honesty::Lying } else { Honesty::Honest }))
}

fn play_catalog(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    let lying = matches!(scenario.planted.map(|planted| planted.fsync), Some(Fsync::LyingOnClients));
    play_guarded(scenario, seed, text, move || catalog(if lying { Honesty::Lying } else { Honesty::Honest }))
}

fn play_locks(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, locks)
}

fn play_dead_holder(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, dead_holder)
}

fn play_changes(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, changes)
}

fn play_comeback(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, comeback)
}

fn play_full_disk(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, disks::full_disk)
}

fn play_cut_log(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, disks::cut_log)
}

fn play_replaced_log(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, disks::replaced_log)
}

/// Whether the run of this seed has encrypted gossip, calls in TLS, and ACLs: each in half of the runs. All three take
/// draws of the agents, so the seeds that found something are played as they were then.
fn protection(seed: u64) -> [bool; 3] {
    match regressions::found(seed).filter(|regression| !regression.why.starts_with(AS_DRAWN)) {
        Some(regression) => {
            let in_tls = regression.why.starts_with(IN_TLS);
            [in_tls || regression.why.starts_with(ENCRYPTED), in_tls, false]
        }
        None => ["gossip key", "certificates", "acls"].map(|what| Draws::new(seed, what, 0).chance(500_000)),
    }
}

/// Plays a run with the scenario's slant, and with the servers' safety measures as the planted fault has them.
fn play_guarded<F>(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>, run: impl FnOnce() -> F + Send + 'static) -> Report
where
    F: Future<Output = Findings>,
{
    let (planted, slant) = (scenario.planted, scenario.slant);
    let protection = if planted.is_none() { protection(seed) } else { [false; 3] };
    let played = play(seed, text, move || {
        world::with(|w| {
            [w.encrypted, w.in_tls, w.with_acls] = protection;
            w.slant = slant;
            w.controls = planted.map_or(w.controls, |planted| planted.controls);
        });
        run()
    });
    Report::new(seed, scenario.name, scenario.planted.map(|planted| planted.name), played)
}

fn play_promise(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, || async { second_leaders(&forgotten_promise::<WholeAgent>().await) })
}

fn play_suspended(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    play_guarded(scenario, seed, text, || async { second_leaders(&wakened_leader::<WholeAgent>().await) })
}

/// Judges what users saw while a leader that did not know of it had a successor.
fn second_leaders(history: &History) -> Findings {
    let report = checker::check(history, None, Budget::default());
    let mut violations = Vec::new();
    if report.verdict() != Verdict::Linearizable {
        violations.push(report.to_string());
    }
    let after = |o: &&Operation| matches!(&o.action, Action::Put { value } if value.starts_with("after")) && o.returned().is_some();
    let second = history.operations.iter().filter(after).count() as u64;
    Findings { violations, counts: BTreeMap::from([("requests", history.operations.len() as u64), ("second-leader-writes", second)]) }
}

/// At least half of the requests are answered, whatever happens.
fn play_hello(scenario: &Scenario, seed: u64, text: Option<Box<dyn Write + Send>>) -> Report {
    let played = play(seed, text, || async {
        let answered = hello::scenario().await;
        let few = answered < hello::REQUESTS / 2;
        let violations = few.then(|| format!("only {answered} of {} requests were answered", hello::REQUESTS));
        Findings { violations: violations.into_iter().collect(), counts: BTreeMap::from([("answered", answered)]) }
    });
    Report::new(seed, scenario.name, scenario.planted.map(|planted| planted.name), played)
}
