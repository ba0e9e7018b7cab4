//! The HTML timeline of a run: roles and terms of servers, messages, requests and faults. It does not affect the run.

use crate::checker::page::{Bar, Lane, Message, Page, Shade};
use crate::checker::{self, FaultSpan, History, Nanos};
use crate::record::{HostId, InjectedFault, PlanSyntax, Violation};
use crate::world::{self, World};
use muster::raft::RaftRole;
use std::collections::BTreeMap;

/// A page shows far fewer, but which ones is not known until the run ends.
const MAX_MESSAGES: usize = 2_000_000;
/// A server whose role was not seen for longer was dead or frozen meanwhile.
const UNSEEN: Nanos = 600_000_000;

/// The timeline recorded so far.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Timeline {
    page: Page,
    /// The bar of each server's latest role.
    roles: BTreeMap<HostId, usize>,
    /// KV requests. The history replaces them, if there is one.
    of_keys: Vec<Bar>,
    /// Display names for hosts such as `n1`.
    names: BTreeMap<String, String>,
}

fn lane(world: &World, host_id: HostId) -> Lane {
    let name = host_id.to_string();
    Lane::Node(world.timeline.as_ref().and_then(|timeline| timeline.names.get(&name).cloned()).unwrap_or(name))
}

/// Sets the display name of a host.
pub fn name(host_id: HostId, name: String) {
    world::with(|world| world.timeline.as_mut().map(|timeline| timeline.names.insert(host_id.to_string(), name)));
}

/// Records a message that leaves now. `arrives` is `None` if it is lost.
pub fn message(world: &mut World, (from, to): (HostId, HostId), port: u16, bytes: usize, arrives: Option<Nanos>) {
    let what = match port {
        _ if world.timeline.as_ref().is_none_or(|it| it.page.messages.len() >= MAX_MESSAGES) => return,
        8300 => "Raft or RPC",
        8301 | 8302 => "gossip",
        _ => return,
    };
    let message = Message { from: (lane(world, from), world.now()), to: (lane(world, to), arrives), text: format!("{what}, {bytes} B") };
    world.timeline.iter_mut().for_each(|timeline| timeline.page.messages.push(message.clone()));
}

/// Records a server's role.
pub fn role(world: &mut World, host_id: HostId, role: RaftRole, term: u64) {
    let (shade, word) = match role {
        _ if world.timeline.is_none() => return,
        RaftRole::Leader => (Shade::Leader, "leader"),
        RaftRole::Candidate => (Shade::Candidate, "candidate"),
        RaftRole::Follower => (Shade::Follower, "follower"),
        RaftRole::NonVoter => (Shade::Follower, "non-voter"),
        RaftRole::Stopped => return,
    };
    let (now, lane, text) = (world.now(), lane(world, host_id), format!("{word}, term {term}"));
    let Some(Timeline { page, roles, .. }) = &mut world.timeline else { return };
    if let Some(last) = roles.get(&host_id).map(|at| &mut page.bars[*at]).filter(|last| last.to.is_some_and(|seen| now - seen < UNSEEN)) {
        last.to = Some(now);
        if last.text == text {
            return;
        }
    }
    roles.insert(host_id, page.bars.len());
    page.bars.push(Bar { lane, asked: None, from: now, to: Some(now), shade, text });
}

/// Records a finished request. `text` describes it and its response.
pub fn request(world: &mut World, (from, to): (HostId, HostId), sent: Nanos, status: Option<u16>, text: String) {
    let shade = if status.is_some_and(|status| status < 500) { Shade::Unjudged } else { Shade::Unknown };
    let bar = Bar { lane: lane(world, from), asked: Some(lane(world, to)), from: sent, to: Some(world.now()), shade, text };
    if let Some(timeline) = &mut world.timeline {
        if bar.text.contains("/v1/kv/") { &mut timeline.of_keys } else { &mut timeline.page.bars }.push(bar);
    }
}

/// Adds a checked history.
pub fn history(history: &History, report: &checker::Report) {
    world::try_with(|world| {
        let Some(timeline) = world.timeline.as_mut().filter(|_| !history.operations.is_empty()) else { return };
        timeline.of_keys.retain(|bar| bar.text.contains("acquire=") || bar.text.contains("release="));
        timeline.page.add_history(history, report);
        for bar in &mut timeline.page.bars {
            if let Some(Lane::Node(asked)) = &mut bar.asked {
                *asked = timeline.names.get(asked).unwrap_or(asked).clone();
            }
        }
    });
}

/// The page of a run; `None` if no timeline was recorded. It marks `violation`.
pub fn page(
    timeline: Option<&Timeline>,
    injected: &[InjectedFault],
    title: String,
    text: String,
    violation: Option<&Violation>,
) -> Option<Page> {
    let Timeline { page, of_keys, names, .. } = timeline?.clone();
    let named =
        |words: String| words.split([' ', ',']).map(|word| names.get(word).map_or(word, String::as_str)).collect::<Vec<_>>().join(" ");
    let faults = injected.iter().map(|it| FaultSpan { fault: named(it.fault.words()), from: it.from, to: it.to }).collect();
    let is_of_history = violation.is_none_or(|it| it.id.starts_with('K') || it.id.contains("linearizable"));
    let violation = page.violation.filter(|_| is_of_history).or(violation.map(|it| (it.at, it.at)));
    Some(Page { title, text, faults, violation, bars: [page.bars, of_keys].concat(), ..page })
}
