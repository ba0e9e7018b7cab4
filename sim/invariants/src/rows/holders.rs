//! L12: the holder of a lock exists. A session and its locks end at one index.

use super::Rows;

pub(super) fn violation(rows: &Rows) -> Option<(&'static str, String)> {
    let (key, session) = rows
        .holders
        .iter()
        .find(|(_, session)| !rows.sessions.contains_key(session))?;
    Some((
        "L12-holder-exists",
        format!("{key} is locked by session {session}, which has ended"),
    ))
}
