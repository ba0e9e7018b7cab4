//! The HTML timeline of a run: roles and terms of servers, messages, requests and faults. It does not affect the run.

use crate::World;
use muster_checker::page::{Bar, Lane, Message, Page, Shade};
use muster_checker::{self as checker, FaultSpan, History, Nanos};
use muster_raft::RaftRole;
use sim_record::{HostId, InjectedFault, PlanSyntax, SUPERVISOR, Violation};
use std::collections::{BTreeMap, BTreeSet};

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
    /// The bar of each host that is down or paused.
    halts: BTreeMap<HostId, usize>,
    /// Requests that no history has replaced.
    requests: Vec<Bar>,
    /// The numbered clients of each host.
    clients: BTreeMap<HostId, BTreeSet<u32>>,
    /// The hosts of faults that are injected link by link, by the fault's position among the injected ones.
    targets: BTreeMap<usize, Vec<HostId>>,
    /// Display names for hosts such as `n1`.
    names: BTreeMap<String, String>,
}

impl Timeline {
    fn lane(&self, host_id: HostId) -> Lane {
        let name = host_id.to_string();
        Lane::Node(self.names.get(&name).cloned().unwrap_or(name))
    }

    /// The lanes that show what strikes a host: those of its clients, and its own unless that is otherwise empty.
    fn lanes(&self, host_id: HostId, drawn: &BTreeSet<Lane>) -> Vec<Lane> {
        let clients = self.clients.get(&host_id);
        let own = Some(self.lane(host_id)).filter(|lane| clients.is_none() || drawn.contains(lane));
        clients
            .into_iter()
            .flatten()
            .copied()
            .map(Lane::Client)
            .chain(own)
            .collect()
    }

    /// A fault's words with the display names of its hosts.
    fn named(&self, words: &str) -> String {
        let name = |word: &str| self.names.get(word).map_or(word, String::as_str).to_owned();
        words
            .split(' ')
            .map(|list| list.split(',').map(name).collect::<Vec<_>>().join(", "))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

fn lane(world: &World, host_id: HostId) -> Lane {
    world.timeline.as_ref().map_or_else(
        || Lane::Node(host_id.to_string()),
        |timeline| timeline.lane(host_id),
    )
}

/// Sets the display name of a host.
pub fn name(host_id: HostId, name: String) {
    crate::with(|world| {
        world
            .timeline
            .as_mut()
            .map(|timeline| timeline.names.insert(host_id.to_string(), name))
    });
}

/// Records a message that leaves now. `arrives` is `None` if it is lost.
pub fn message(
    world: &mut World,
    (from, to): (HostId, HostId),
    port: u16,
    bytes: usize,
    arrives: Option<Nanos>,
) {
    let what = match port {
        _ if world
            .timeline
            .as_ref()
            .is_none_or(|it| it.page.messages.len() >= MAX_MESSAGES) =>
        {
            return;
        }
        8300 => "Raft or RPC",
        8301 | 8302 => "gossip",
        _ => return,
    };
    let message = Message {
        from: (lane(world, from), world.now()),
        to: (lane(world, to), arrives),
        text: format!("{what}, {bytes} B"),
    };
    world
        .timeline
        .iter_mut()
        .for_each(|timeline| timeline.page.messages.push(message.clone()));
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
    let (now, lane, text) = (
        world.now(),
        lane(world, host_id),
        format!("{word}, term {term}"),
    );
    let Some(Timeline { page, roles, .. }) = &mut world.timeline else {
        return;
    };
    if let Some(datacenter) = world
        .settings
        .get(&host_id)
        .and_then(|settings| settings.get("datacenter")?.as_str())
    {
        page.captions
            .entry(lane.clone())
            .or_insert_with(|| format!("in {datacenter}"));
    }
    if let Some(last) = roles
        .get(&host_id)
        .map(|at| &mut page.bars[*at])
        .filter(|last| last.to.is_some_and(|seen| now - seen < UNSEEN))
    {
        last.to = Some(now);
        if last.text == text {
            return;
        }
    }
    roles.insert(host_id, page.bars.len());
    page.bars.push(Bar {
        lane,
        asked: None,
        from: now,
        to: Some(now),
        shade,
        text,
    });
}

/// Records that a host's process is down or paused from now on; with `None`, that it runs.
pub fn halt(world: &mut World, host_id: HostId, halt: Option<(Shade, &str)>) {
    let now = world.now();
    let Some(timeline) = &mut world.timeline else {
        return;
    };
    if let Some(at) = timeline.halts.remove(&host_id) {
        timeline.page.bars[at].to = Some(now);
    }
    if let Some((shade, text)) = halt {
        // Roles are sampled, so the last one lasted until now.
        if let Some(role) = timeline
            .roles
            .remove(&host_id)
            .map(|at| &mut timeline.page.bars[at])
        {
            role.to = role
                .to
                .map(|seen| if now - seen < UNSEEN { now } else { seen });
        }
        timeline.halts.insert(host_id, timeline.page.bars.len());
        timeline.page.bars.push(Bar {
            lane: timeline.lane(host_id),
            asked: None,
            from: now,
            to: None,
            shade,
            text: text.to_owned(),
        });
    }
}

/// Records an action of a scenario's script as a fault, in the lane of the first host that its text names.
pub fn scripted(world: &mut World, at: Nanos, text: &str) {
    // The script's first note describes the cluster.
    let Some(timeline) = world
        .timeline
        .as_mut()
        .filter(|_| !text.starts_with("servers "))
    else {
        return;
    };
    match text
        .split(' ')
        .find_map(|word| HostId::from_words(word).ok())
        .map(|host_id| timeline.lane(host_id))
    {
        Some(lane) => timeline.page.bars.push(Bar {
            lane,
            asked: None,
            from: at,
            to: Some(at),
            shade: Shade::Fault,
            text: text.to_owned(),
        }),
        None => timeline.page.faults.push(FaultSpan {
            fault: text.to_owned(),
            from: at,
            to: Some(at),
        }),
    }
}

/// Draws the latest fault in the lanes of these hosts, if it names none itself.
pub fn aim_last_fault(hosts: &[HostId]) {
    crate::with(|world| {
        if let (Some(timeline), Some(last)) =
            (&mut world.timeline, world.injected.len().checked_sub(1))
        {
            timeline.targets.insert(last, hosts.to_vec());
        }
    });
}

/// Records a finished request in the lane of its host. `text` describes it and its response.
pub fn request(
    world: &mut World,
    hosts: (HostId, HostId),
    sent: Nanos,
    status: Option<u16>,
    text: String,
) {
    request_of(world, None, hosts, sent, status, text);
}

/// Like [`request`], but in the lane of `client` if there is one.
pub fn request_of(
    world: &mut World,
    client: Option<u32>,
    (from, to): (HostId, HostId),
    sent: Nanos,
    status: Option<u16>,
    text: String,
) {
    let now = world.now();
    let Some(timeline) = &mut world.timeline else {
        return;
    };
    let shade = if status.is_some_and(|status| status < 500) {
        Shade::Unjudged
    } else {
        Shade::Unknown
    };
    let lane = client.map_or_else(|| timeline.lane(from), Lane::Client);
    client
        .into_iter()
        .for_each(|client| timeline.clients.entry(from).or_default().extend([client]));
    timeline.requests.push(Bar {
        lane,
        asked: Some(timeline.lane(to)),
        from: sent,
        to: Some(now),
        shade,
        text,
    });
}

/// Adds a checked history. Its operations replace the requests that carried them.
pub fn history(history: &History, report: &checker::Report) {
    crate::try_with(|world| {
        let Some(Timeline {
            page,
            requests,
            names,
            ..
        }) = &mut world.timeline
        else {
            return;
        };
        let ends: BTreeMap<_, _> = requests
            .iter()
            .map(|bar| ((bar.from, bar.asked.clone()), bar.to))
            .collect();
        let (first, mut replaced) = (page.bars.len(), BTreeSet::new());
        page.add_history(history, report);
        for bar in &mut page.bars[first..] {
            if let Some(Lane::Node(asked)) = &mut bar.asked {
                *asked = names.get(asked).unwrap_or(asked).clone();
            }
            let request = (bar.from, bar.asked.clone());
            bar.to = bar.to.or(ends.get(&request).copied().flatten());
            replaced.insert(request);
        }
        requests.retain(|bar| !replaced.contains(&(bar.from, bar.asked.clone())));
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
    let timeline = timeline?;
    let mut page = Page {
        title,
        text,
        ..timeline.page.clone()
    };
    page.bars.extend(timeline.requests.iter().cloned());
    let drawn: BTreeSet<Lane> = page
        .bars
        .iter()
        .flat_map(|bar| bar.asked.iter().chain([&bar.lane]))
        .cloned()
        .collect();
    for (
        at,
        InjectedFault {
            fault,
            hosts,
            from,
            to,
        },
    ) in injected.iter().enumerate()
    {
        let (text, hosts) = (
            timeline.named(&fault.words()),
            timeline
                .targets
                .get(&at)
                .filter(|_| hosts.is_empty())
                .unwrap_or(hosts),
        );
        let lanes = hosts
            .iter()
            .flat_map(|host_id| timeline.lanes(*host_id, &drawn));
        page.bars.extend(lanes.map(|lane| Bar {
            lane,
            asked: None,
            from: *from,
            to: *to,
            shade: Shade::Fault,
            text: text.clone(),
        }));
        page.faults.extend(hosts.is_empty().then_some(FaultSpan {
            fault: text,
            from: *from,
            to: *to,
        }));
    }
    for (host_id, clients) in &timeline.clients {
        page.captions.extend(clients.iter().map(|client| {
            (
                Lane::Client(*client),
                format!("on {}", timeline.named(&host_id.to_string())),
            )
        }));
    }
    page.captions
        .insert(timeline.lane(SUPERVISOR), "operators and crowds".to_owned());
    let is_of_history =
        violation.is_none_or(|it| it.id.starts_with('K') || it.id.contains("linearizable"));
    page.violation = page
        .violation
        .filter(|_| is_of_history)
        .or(violation.map(|it| (it.at, it.at)));
    Some(page)
}
