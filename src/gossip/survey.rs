//! Reads the member table of an agent of any release, without joining its pool.
//!
//! It is the dialer's side of a [sync](super::sync), with an empty table and without a row of its own. So the listener
//! sends all its rows, and learns nothing.

use super::frame::{self, BucketDigests, EventSummary, LastingCondition, SyncFrame, SyncOpening};
use super::member::{Profile, Versions};
use super::releases::UnsupportedMember;
use super::table::{BUCKETS, MAX_MEMBERS};
use muster_model::NodeName;
use std::sync::Arc;

/// One survey, on one stream.
#[derive(Debug)]
pub struct PoolSurvey {
    own_name: NodeName,
    /// Whether the listener has introduced itself, and so expects labels.
    is_labelled: bool,
    listener: Option<NodeName>,
    alive: Vec<Arc<Profile>>,
}

/// What the driver does after a frame has arrived.
#[derive(Debug, PartialEq, Eq)]
pub enum SurveyStep {
    /// Sends this frame, and reads the next.
    Send(Vec<u8>),
    /// Reads the next frame.
    Read,
    /// Closes the stream. `None` if the listener has refused, or has broken the protocol.
    Done(Option<SurveyedPool>),
}

/// What one agent knows of its pool.
#[derive(Debug, PartialEq, Eq)]
pub struct SurveyedPool {
    /// The agent that has answered.
    pub listener: Arc<Profile>,
    /// Whether it knows a live member besides itself and the surveyor.
    pub has_others: bool,
    /// The live members of an unsupported release, except the surveyor, whose row may be that of its last run.
    pub unsupported: Vec<UnsupportedMember>,
}

impl PoolSurvey {
    /// A survey by the agent called `own_name`.
    pub fn new(own_name: NodeName) -> PoolSurvey {
        PoolSurvey {
            own_name,
            is_labelled: false,
            listener: None,
            alive: Vec::new(),
        }
    }

    /// The first frame to send.
    pub fn opening(&self) -> Vec<u8> {
        self.encode(&SyncFrame::Open(SyncOpening {
            from: self.own_name.clone(),
            versions: Versions::OURS,
            own: None,
            root: 0,
            lore: EventSummary {
                // No event is above it, so the listener sends none.
                floor: u64::MAX,
                ..EventSummary::default()
            },
        }))
    }

    /// Handles a frame of the listener.
    pub fn handle(&mut self, bytes: &[u8]) -> SurveyStep {
        match frame::decode(bytes) {
            Ok(SyncFrame::Introduction { .. }) if !self.is_labelled => {
                self.is_labelled = true;
                SurveyStep::Send(self.opening())
            }
            Ok(SyncFrame::Told(_)) => SurveyStep::Read,
            Ok(SyncFrame::Buckets { from, .. }) if self.listener.is_none() => {
                self.listener = Some(from);

                let empty = |bucket| BucketDigests {
                    bucket,
                    digests: Vec::new(),
                };
                let buckets = (0..BUCKETS as u8).map(empty).collect();
                SurveyStep::Send(self.encode(&SyncFrame::Digests { buckets }))
            }
            Ok(SyncFrame::Rows { rows, more, .. })
                if self.alive.len() + rows.len() <= MAX_MEMBERS =>
            {
                let alive = rows
                    .into_iter()
                    .filter(|row| row.mark == LastingCondition::Here);
                self.alive.extend(alive.map(|row| row.profile));

                match more {
                    0 => SurveyStep::Done(self.result()),
                    _ => SurveyStep::Read,
                }
            }
            Ok(_) | Err(_) => SurveyStep::Done(None),
        }
    }

    fn result(&self) -> Option<SurveyedPool> {
        let name = self.listener.as_ref()?;
        let listener = self.alive.iter().find(|it| it.name == *name)?;
        let members = self.alive.iter().filter(|it| it.name != self.own_name);

        Some(SurveyedPool {
            listener: listener.clone(),
            has_others: members.clone().any(|it| it.name != *name),
            unsupported: members.filter_map(|it| it.unsupported()).collect(),
        })
    }

    fn encode(&self, frame: &SyncFrame) -> Vec<u8> {
        if self.is_labelled {
            frame::encode_labelled(None, frame)
        } else {
            frame::encode(frame)
        }
    }
}
