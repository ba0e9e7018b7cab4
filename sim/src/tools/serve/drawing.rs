//! What a served run adds to the simulator's page: lanes for locks, sessions and instances, and the merged log.

use super::facts::ClusterFacts;
use super::notes::MisuseNote;
use muster_checker::page::{Bar, Lane, LogLine, Page, Shade};
use muster_checker::{FaultSpan, Nanos};
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};

/// The most requests, bars and lines of output that are kept for the page, of each.
pub(super) const MAX_BARS: usize = 200_000;
/// Further locks and instances are not drawn.
const MAX_LANES: usize = 60;
/// So much of a session's ID is shown.
const SHORT_ID: usize = 8;
const LEGEND: [(Shade, &str); 3] = [
    (Shade::Unjudged, "answered"),
    (Shade::Unknown, "server error, or no response"),
    (Shade::Involved, "note"),
];

/// A lane's name, and the colour and text of a bar in it.
type LaneState = (String, Shade, String);

#[derive(Default)]
pub(super) struct PageAdditions {
    pub begin: Nanos,
    pub violation: Option<Nanos>,
    /// By agent.
    client_names: BTreeMap<HostId, String>,
    page: Page,
    /// The positions of the bars that have not ended.
    open: BTreeMap<LaneState, usize>,
    lanes: BTreeSet<String>,
}

impl PageAdditions {
    pub fn new(begin: Nanos, client_names: BTreeMap<HostId, String>) -> PageAdditions {
        PageAdditions {
            begin,
            client_names,
            ..PageAdditions::default()
        }
    }

    pub fn name_copy(&mut self, number: u32, name: &str) {
        self.page
            .names
            .insert(Lane::Client(number), name.to_owned());
    }

    pub fn log(&mut self, at: Nanos, text: &str) {
        if self.page.log.len() < MAX_BARS {
            let text = text.to_owned();
            self.page.log.push(LogLine { at, text });
        }
    }

    pub fn draw_faults(&mut self, faults: &[FaultSpan]) {
        self.page.faults.extend_from_slice(faults);
    }

    pub fn draw_note(&mut self, note: &MisuseNote) {
        let text = format!(
            "note {}, {}: {}",
            note.code.code(),
            note.client,
            note.summary
        );
        self.log(note.at, &text);
        self.page.bars.push(Bar {
            lane: Lane::Node("notes".to_owned()),
            asked: None,
            from: note.at,
            to: Some(note.at),
            shade: Shade::Involved,
            text,
        });
    }

    /// Ends and begins bars, so that the lanes show `facts`, and the copies that say that they lead.
    pub fn draw_state(
        &mut self,
        now: Nanos,
        facts: &ClusterFacts,
        leaders: &BTreeMap<HostId, Nanos>,
    ) {
        let present = self.states_of(facts, leaders);

        let ended = Vec::from_iter(
            self.open
                .extract_if(.., |state, _| !present.contains(state)),
        );
        for ((lane, shade, text), at) in ended {
            self.page.bars[at].to = Some(now);
            if shade == Shade::Session {
                self.log(
                    now,
                    &format!("{text} of {} has ended", lane.trim_end_matches(" sessions")),
                );
            }
        }

        for state in present {
            let (lane, shade, text) = &state;
            let has_room = self.lanes.len() < MAX_LANES || self.lanes.contains(lane);
            if self.open.contains_key(&state) || !has_room || self.page.bars.len() >= MAX_BARS {
                continue;
            }

            if *shade == Shade::Held {
                self.log(now, &format!("{lane}: {text}"));
            }
            self.lanes.insert(lane.clone());
            self.page.bars.push(Bar {
                lane: Lane::Node(lane.clone()),
                asked: None,
                from: now,
                to: None,
                shade: *shade,
                text: text.clone(),
            });
            self.open.insert(state, self.page.bars.len() - 1);
        }
    }

    fn states_of(
        &self,
        facts: &ClusterFacts,
        leaders: &BTreeMap<HostId, Nanos>,
    ) -> BTreeSet<LaneState> {
        let name = |agent: Option<HostId>| {
            agent.map_or("another node", |agent| &self.client_names[&agent])
        };
        let short = |id: &str| format!("session {}", String::from_iter(id.chars().take(SHORT_ID)));
        let mut states = BTreeSet::new();

        for (key, lock) in &facts.locks {
            let text = format!(
                "held by {}, {}",
                name(facts.holder_of(lock)),
                short(&lock.session)
            );
            states.insert((format!("lock {key}"), Shade::Held, text));
        }
        for (id, session) in &facts.sessions {
            states.insert((
                format!("{} sessions", name(session.agent)),
                Shade::Session,
                short(id),
            ));
        }
        for ((agent, id), critical) in &facts.instances {
            let lane = format!("{} instance {id}", name(Some(*agent)));
            states.insert(match critical {
                Some(check) => (lane, Shade::Critical, format!("critical: {check}")),
                None => (lane, Shade::Healthy, "healthy".to_owned()),
            });
        }
        for agent in leaders.keys() {
            let lane = format!("{} leadership", name(Some(*agent)));
            states.insert((lane, Shade::Held, "says that it leads".to_owned()));
        }
        states
    }

    /// Also drops the formation of the cluster, so that the page has the times that were printed.
    pub fn add_to(mut self, mut page: Page, end: Nanos) -> Page {
        for at in self.open.into_values() {
            self.page.bars[at].to = Some(end);
        }

        let shift = |time: Nanos| time.saturating_sub(self.begin);
        page.bars.extend(self.page.bars);
        page.faults.extend(self.page.faults);
        page.names.extend(self.page.names);
        page.log = self.page.log;
        page.legend = LEGEND
            .map(|(shade, meaning)| (shade, meaning.to_owned()))
            .into();
        page.violation = self.violation.map(|at| (shift(at), shift(at)));

        page.bars
            .retain(|bar| bar.to.is_none_or(|to| to >= self.begin));
        for bar in &mut page.bars {
            (bar.from, bar.to) = (shift(bar.from), bar.to.map(shift));
        }
        for fault in &mut page.faults {
            (fault.from, fault.to) = (shift(fault.from), fault.to.map(shift));
        }
        for line in &mut page.log {
            line.at = shift(line.at);
        }

        // The messages between agents say little about a program, and would crowd out its requests.
        page.messages.clear();
        page
    }
}
