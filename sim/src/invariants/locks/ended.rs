//! L13: a session that has ended stays so: it cannot be renewed, and its ID is not given again.

use super::Replay;
use super::observed::{Seen, Told};
use crate::record::Violation;

pub(super) fn violations(seen: &Seen, replay: &Replay) -> Option<Violation> {
    let renewed = seen.renewals.iter().filter(|renewal| renewal.told == Told::Done).map(|it| (it.session, it.invoked, "renewed"));
    let created = seen.sessions.iter().map(|created| (created.session, created.invoked, "created"));
    renewed.chain(created).find_map(|(session, at, how)| {
        let ended = replay.ended.iter().find(|ended| ended.session == session && ended.at < at)?;
        let says = format!("session {session} ended at index {}, and was {how} afterwards", ended.index);
        Some(Violation { id: "L13-ended-stays-ended", says, at })
    })
}
