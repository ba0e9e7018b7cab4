//! Clients that download archives continuously. One of them sometimes restores one, or tries a corrupted one.

use super::plan::{BRIEF, PREFIX};
use super::recorder::{Archive, ChangesRecorder, now};
use crate::harness::workload::{Connection, HistoryRecorder, NoReply};
use bytes::Bytes;
use hyper::Method;
use muster_checker::{Action, Operation, Outcome as Completion};
use muster_model::Index;
use muster_state::State;
use muster_state::archive::ArchiveReader;
use sim_invariants::changes::observed::{Freshness, Restored, Saved};
use sim_invariants::state_model::StateModel;
use sim_plan::{Op, Schedule};
use sim_record::trace::digest;
use sim_record::{HostId, Outcome, Prng};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of a download or a restore.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A client number that no writer has.
const CLIENT: u32 = 0;
/// Bytes of a state read at once.
const PIECE: usize = 64 * 1024;

struct Keeper {
    rng: Prng,
    agent: HostId,
    /// The keys of all writers.
    keys: Vec<Arc<str>>,
    observations: ChangesRecorder,
    recorder: HistoryRecorder,
}

/// Runs a keeper.
pub async fn keep(
    mut schedule: Schedule,
    keys: Vec<Arc<str>>,
    observations: ChangesRecorder,
    recorder: HistoryRecorder,
) {
    while let Some((step, rng)) = schedule.next().await {
        let mut keeper = Keeper {
            rng,
            agent: step.agent,
            keys: keys.clone(),
            observations: observations.clone(),
            recorder: recorder.clone(),
        };
        match step.op {
            Op::Restore => keeper.restore().await,
            Op::RestoreDamaged => keeper.restore_damaged().await,
            Op::SaveStale => keeper.save("/v1/snapshot?stale", Freshness::Stale).await,
            _ => keeper.save("/v1/snapshot", Freshness::Current).await,
        }
    }
}

impl Keeper {
    async fn save(&mut self, path: &str, freshness: Freshness) {
        let invoked = now();
        let Ok(reply) = Connection::new(self.agent)
            .ask(Method::GET, path, Bytes::new(), TIMEOUT)
            .await
        else {
            return;
        };
        match reply.status {
            200 => {}
            500 => return,
            status => {
                return self.observations.malformed(format!(
                    "snapshot was answered {status} {}",
                    reply.body.escape_ascii()
                ));
            }
        }
        match open(&reply.body) {
            Ok((index, bytes, state)) => {
                let model = StateModel::of(&state);
                let known = model
                    .below(PREFIX)
                    .filter(|(key, _)| !key.starts_with(BRIEF.as_bytes()));
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                let rows = known
                    .map(|(key, row)| (text(key), text(&row.value)))
                    .collect();
                let state = digest(&bytes);
                let archive = Archive {
                    file: reply.body.clone(),
                    state,
                    rows,
                };
                self.observations.saved(
                    Saved {
                        invoked,
                        returned: now(),
                        freshness,
                        index,
                        state,
                        model,
                    },
                    archive,
                );
            }
            Err(why) => self
                .observations
                .malformed(format!("a snapshot is no archive: {why}")),
        }
    }

    async fn restore(&mut self) {
        let archives = self.observations.archives();
        if archives.is_empty() {
            return;
        }
        let archive = self.rng.pick(&archives).clone();
        let (invoked, outcome) = (now(), self.send(archive.file.clone()).await);
        self.observations.restored(Restored {
            state: Some(archive.state),
            invoked,
            over: now(),
            outcome,
        });
        // In each key's history, a restore is a write of the archive's value.
        let completion = match outcome {
            Outcome::Ok(()) => Completion::Wrote {
                at: now(),
                took: true,
            },
            Outcome::Failed => Completion::Failed,
            Outcome::Unknown => Completion::Unknown,
        };
        for key in &self.keys {
            let held = archive.rows.iter().find(|(name, _)| **name == **key);
            let action = held.map_or(Action::Delete, |(_, value)| Action::Put {
                value: value.as_str().into(),
            });
            let (asked, outcome) = ("".into(), completion.clone());
            self.recorder.operation(Operation {
                client: CLIENT,
                asked,
                key: key.clone(),
                action,
                invoked,
                outcome,
            });
        }
    }

    /// A truncated or corrupted archive must change nothing.
    async fn restore_damaged(&mut self) {
        let archives = self.observations.archives();
        let Some(archive) = archives.last() else {
            return;
        };
        let mut file = archive.file.to_vec();
        let place = self.rng.below(file.len() as u64) as usize;
        if self.rng.chance(500_000) {
            file.truncate(place);
        } else {
            file[place] ^= 1 << self.rng.below(8);
        }
        // A bit that gzip ignores is harmless: the content is unchanged.
        if open(&file).is_ok() {
            return;
        }
        let (invoked, outcome) = (now(), self.send(file.into()).await);
        if outcome == Outcome::Ok(()) {
            self.observations
                .malformed("a damaged archive was restored".to_owned());
        }
        self.observations.restored(Restored {
            state: None,
            invoked,
            over: now(),
            outcome,
        });
    }

    async fn send(&mut self, file: Bytes) -> Outcome {
        let answered = Connection::new(self.agent)
            .ask(Method::PUT, "/v1/snapshot", file, TIMEOUT)
            .await;
        match answered.as_ref().map(|reply| reply.status) {
            Ok(200) => Outcome::Ok(()),
            Ok(400..500) | Err(NoReply::NotSent) => Outcome::Failed,
            // Entries that were committed before the failure may still complete the restore.
            Ok(_) | Err(NoReply::Unknown) => Outcome::Unknown,
        }
    }
}

/// The index of an archive, the bytes of its state, and the state.
fn open(file: &[u8]) -> Result<(Index, Vec<u8>, State), String> {
    let mut reader = ArchiveReader::open(file).map_err(|e| e.to_string())?;
    let mut bytes = Vec::new();
    while let Some(piece) = reader.piece(PIECE).map_err(|e| e.to_string())? {
        bytes.extend_from_slice(&piece);
    }
    let state = State::decode(&bytes).map_err(|e| e.to_string())?;
    Ok((reader.meta().index, bytes, state))
}
