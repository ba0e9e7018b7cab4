//! The channel for query responses, from the driver to the caller.

use muster_gossip::{QuestionReply, QuestionResult};
use muster_model::NodeName;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};

/// The queue length per query. On overflow a response is dropped and counted, and its member is reported as silent.
const WORDS: usize = 1024;

/// An item of a query's response stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryReply {
    /// A member's ack or response.
    Word {
        /// The member that answered.
        by: NodeName,
        /// The ack or the response.
        word: QuestionReply,
    },
    /// The query has ended.
    End(QuestionResult),
}

/// The receiving end of a query's responses.
#[derive(Debug)]
pub struct QueryReplies {
    words: mpsc::Receiver<(NodeName, QuestionReply)>,
    end: Option<oneshot::Receiver<QuestionResult>>,
}

impl QueryReplies {
    /// The next item. [`QueryReply::End`] is the last, unless the pool stops first. Cancel safe.
    pub async fn next(&mut self) -> Option<QueryReply> {
        if let Some((by, word)) = self.words.recv().await {
            return Some(QueryReply::Word { by, word });
        }
        let tally = self.end.as_mut()?.await.ok();
        self.end = None;
        tally.map(QueryReply::End)
    }
}

#[derive(Debug)]
pub(super) struct ReplySender {
    words: mpsc::Sender<(NodeName, QuestionReply)>,
    end: oneshot::Sender<QuestionResult>,
    /// The members whose newest reply was dropped.
    lost: BTreeSet<NodeName>,
}

/// Creates the channel.
pub(super) fn asker() -> (ReplySender, QueryReplies) {
    let ((words, received), (end, ended)) = (mpsc::channel(WORDS), oneshot::channel());
    (
        ReplySender {
            words,
            end,
            lost: BTreeSet::new(),
        },
        QueryReplies {
            words: received,
            end: Some(ended),
        },
    )
}

impl ReplySender {
    /// Queues a reply, or counts it in `lost` if the queue is full. A dropped receiver is ignored.
    pub fn hear(&mut self, by: NodeName, word: QuestionReply, lost: &AtomicU64) {
        match self.words.try_reserve() {
            Ok(room) => {
                self.lost.remove(&by);
                room.send((by, word));
            }
            Err(mpsc::error::TrySendError::Full(())) => {
                lost.fetch_add(1, Ordering::Relaxed);
                self.lost.insert(by);
            }
            Err(mpsc::error::TrySendError::Closed(())) => {}
        }
    }

    /// Ends the stream.
    pub fn end(self, mut tally: QuestionResult) {
        let silent: BTreeSet<NodeName> = tally.silent.drain(..).chain(self.lost).collect();
        tally.silent.extend(silent);
        let _it_has_heard_enough = self.end.send(tally);
    }
}

#[cfg(test)]
mod tests {
    use super::{QueryReply, WORDS, asker};
    use muster_gossip::{QuestionReply, QuestionResult};
    use muster_model::NodeName;
    use muster_runtime::{Runtime, tokio::Tokio};
    use std::sync::atomic::{AtomicU64, Ordering};

    fn name(n: usize) -> NodeName {
        NodeName::parse(&format!("n{n:04}")).unwrap()
    }

    #[test]
    fn words_come_in_their_order_and_the_end_after_all_of_them() {
        let (mut asker, mut replies) = asker();
        let lost = AtomicU64::new(0);
        asker.hear(name(2), QuestionReply::Heard, &lost);
        asker.hear(name(1), QuestionReply::Nothing, &lost);
        asker.end(QuestionResult {
            members: 3,
            silent: vec![name(2), name(3)],
        });
        Tokio::block_on(async {
            assert_eq!(
                replies.next().await,
                Some(QueryReply::Word {
                    by: name(2),
                    word: QuestionReply::Heard
                })
            );
            assert_eq!(
                replies.next().await,
                Some(QueryReply::Word {
                    by: name(1),
                    word: QuestionReply::Nothing
                })
            );
            assert_eq!(
                replies.next().await,
                Some(QueryReply::End(QuestionResult {
                    members: 3,
                    silent: vec![name(2), name(3)]
                }))
            );
            assert_eq!(replies.next().await, None);
        });
        assert_eq!(lost.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn whose_word_finds_no_room_is_told_among_the_silent() {
        let (mut asker, mut replies) = asker();
        let lost = AtomicU64::new(0);
        (0..WORDS + 2).for_each(|n| asker.hear(name(n), QuestionReply::Nothing, &lost));
        assert_eq!(lost.load(Ordering::Relaxed), 2);
        asker.end(QuestionResult {
            members: WORDS + 3,
            silent: vec![name(WORDS + 2)],
        });
        Tokio::block_on(async {
            for n in 0..WORDS {
                assert_eq!(
                    replies.next().await,
                    Some(QueryReply::Word {
                        by: name(n),
                        word: QuestionReply::Nothing
                    })
                );
            }
            let silent = (WORDS..WORDS + 3).map(name).collect();
            assert_eq!(
                replies.next().await,
                Some(QueryReply::End(QuestionResult {
                    members: WORDS + 3,
                    silent
                }))
            );
        });
    }

    #[test]
    fn a_pool_that_stops_leaves_the_asker_without_an_end() {
        let (asker, mut replies) = asker();
        drop(asker);
        assert_eq!(Tokio::block_on(replies.next()), None);
    }
}
