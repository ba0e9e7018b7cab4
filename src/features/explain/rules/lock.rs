//! Who holds a lock or a semaphore, and when it will be free.

use super::words::{counted, excerpt, listed, since, span, suggestion};
use super::{Inquiry, LockTimers};
use muster_acl::Resource;
use muster_api::explain::Severity;
use muster_model::{SessionId, Timestamp};
use muster_state::kv::{Change, Entry};
use muster_state::sessions::{Session, SessionSpec};
use std::sync::Arc;
use std::time::Duration;

/// What is known about a lock or a semaphore.
#[derive(Default)]
pub struct LockEvidence {
    /// The lock's key.
    pub key: String,
    /// `None` if the key does not exist.
    pub entry: Option<Arc<Entry>>,
    /// The sessions of the holders, as far as the token may read them.
    pub sessions: Vec<Arc<Session>>,
    /// The key's recorded changes; empty if they could not be read.
    pub history: Vec<Arc<Change>>,
    /// `None` if no server reported them.
    pub timers: Option<LockTimers>,
    /// Similar keys, if this one does not exist.
    pub others: Vec<String>,
}

/// The limit and the listed holders, if `entry` is the coordination key of a semaphore.
pub fn semaphore_of(entry: &Entry) -> Option<(u64, Vec<SessionId>)> {
    let record: serde_json::Value = serde_json::from_slice(&entry.value).ok()?;
    let holders = record["Holders"]
        .as_object()?
        .iter()
        .filter(|(_, holds)| **holds == true);
    Some((
        record["Limit"].as_u64()?,
        holders
            .filter_map(|(id, _)| SessionId::parse(id).ok())
            .collect(),
    ))
}

impl Inquiry {
    /// Explains who holds the lock or semaphore, and when it will be free.
    pub fn explain_lock(&mut self, evidence: &LockEvidence) {
        let LockEvidence {
            key, entry, timers, ..
        } = evidence;
        let holder = |entry: &Option<Arc<Entry>>| entry.as_ref().and_then(|entry| entry.session());
        let handover = evidence
            .history
            .iter()
            .filter(|change| holder(&change.before) != holder(&change.after))
            .max_by_key(|change| change.index);
        let began = handover
            .filter(|change| holder(&change.after) == holder(entry))
            .map(|change| change.at);
        if !self.rights.allows(Resource::Key.write(), key) {
            self.add(
                Severity::Ok,
                "limited-token",
                format!("This token cannot take the lock: it lacks key:write on {key}."),
            );
        }
        let loss = self.note_lost_lock();
        if let Some(id) = holder(entry) {
            return self.explain_holder(evidence, id, began);
        }
        if let Some((limit, holders)) = entry.as_deref().and_then(semaphore_of) {
            return self.explain_semaphore(evidence, limit, &holders);
        }
        match timers {
            Some(LockTimers {
                is_delayed: true,
                left,
            }) => {
                let (when, left) = (
                    since(began, self.now),
                    left.map(|left| format!(" for another {}", span(left)))
                        .unwrap_or_default(),
                );
                self.add(
                    Severity::Warning,
                    "lock-delay",
                    format!("The lock-delay has run{when}: the holder's session ended without a release."),
                )
                .began(began)
                .advise("Wait; a new leader restarts the delay. To avoid it, release before the session ends, or lower its LockDelay.");
                self.conclude(
                    Severity::Warning,
                    format!("{key} is not held, but its lock-delay blocks it{left}."),
                );
            }
            None => self.conclude(
                Severity::Unknown,
                format!("{key} is not held. Whether a lock-delay runs is unknown."),
            ),
            Some(_) if entry.is_none() => self.conclude(
                Severity::Ok,
                format!(
                    "{key} is free: the key does not exist.{}",
                    suggestion(key, &evidence.others)
                ),
            ),
            Some(_) => self.conclude(
                Severity::Ok,
                format!("{key} is free{}.", since(began, self.now)),
            ),
        }

        // A later holder may have released it in order.
        let is_newest = handover.is_none_or(|change| self.lost_lock_at() >= Some(change.index));
        if let Some(loss) = loss.filter(|_| is_newest) {
            self.diagnosis.verdict += &format!(" {loss}");
        } else if let Some(deletion) = handover.filter(|change| change.after.is_none()) {
            let age = span(self.now.since(deletion.at));
            self.diagnosis.verdict +=
                &format!(" It was deleted {age} ago, while a session held it.");
        }
    }

    fn explain_holder(&mut self, evidence: &LockEvidence, id: SessionId, began: Option<Timestamp>) {
        let session = evidence.sessions.iter().find(|session| session.id == id);
        let verdict = format!(
            "{} is held by {}{}.",
            evidence.key,
            session.map_or(format!("session {id}"), |one| described(one)),
            since(began, self.now)
        );
        self.hint_at_hidden(
            Resource::Session,
            "sessions on other nodes are not described",
        );
        if let Some(Session { spec, .. }) = session.map(|session| &**session) {
            let left = evidence.timers.and_then(|timers| timers.left);
            let finding = match ending(spec, left) {
                None => self.add(
                    Severity::Warning,
                    "endless-session",
                    "The session has no TTL and no check, so it outlives its program.".to_owned(),
                ),
                Some(ends) => self.add(
                    Severity::Ok,
                    "lock-held",
                    format!(
                        "The session ends {ends}. Its lock-delay is {}.",
                        span(spec.lock_delay)
                    ),
                ),
            };
            finding
                .about(spec.node.as_str(), "")
                .began(began)
                .advise(format!(
                    "To take the lock away, stop the holder, then PUT /v1/session/destroy/{id}."
                ));
        }
        self.conclude(self.worst(), verdict);
    }

    fn explain_semaphore(&mut self, evidence: &LockEvidence, limit: u64, holders: &[SessionId]) {
        let alive: Vec<_> = evidence
            .sessions
            .iter()
            .filter(|session| holders.contains(&session.id))
            .collect();
        for session in &alive {
            let ends =
                ending(&session.spec, None).unwrap_or("only when it is destroyed".to_owned());
            let summary = format!(
                "One slot is held by {}, which ends {ends}.",
                described(session)
            );
            self.add(Severity::Ok, "lock-held", summary)
                .about(session.spec.node.as_str(), "");
        }
        // The key lists a dead holder until the next contender removes it.
        let held = match self.hint_at_hidden(
            Resource::Session,
            "sessions on other nodes are not described",
        ) {
            true => format!("at most {}", holders.len()),
            false => alive.len().to_string(),
        };
        let wait = if alive.len() as u64 >= limit {
            " Others wait until a holder releases its slot, or its session ends."
        } else {
            ""
        };
        self.conclude(
            Severity::Ok,
            format!(
                "{} is a semaphore, with {held} of {} held.{wait}",
                evidence.key,
                counted(limit as usize, "slot")
            ),
        );
    }
}

/// When a session ends by itself. `left` is the rest of its TTL.
fn ending(spec: &SessionSpec, left: Option<Duration>) -> Option<String> {
    let left = left.map(|left| format!(", in {} unless renewed", span(left)));
    let ttl = spec.ttl.as_ref().map(|ttl| {
        format!(
            "when its TTL of {} expires{}",
            ttl.text,
            left.unwrap_or_default()
        )
    });
    let checks = Some(spec.checks())
        .filter(|checks| !checks.is_empty())
        .map(|checks| format!("when a check fails ({})", listed(checks)));

    match (ttl, checks) {
        (Some(ttl), Some(checks)) => Some(format!("{ttl}, or {checks}")),
        (None, Some(checks)) => Some(format!(
            "{checks}. It has no TTL, so the exit of its program may not end it"
        )),
        (ttl, None) => ttl,
    }
}

fn described(session: &Session) -> String {
    format!(
        "session {}{} on node {}",
        session.id,
        excerpt(&session.spec.name),
        session.spec.node
    )
}
