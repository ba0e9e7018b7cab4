//! The handle to a running pool. Reads use a published snapshot, and changes go through the driver's queue.

use super::encryption::PoolEncryption;
use super::events::{EventReader, Subscribers};
use super::member_counts::MemberCounts;
use super::query_replies::{QueryReplies, ReplySender, asker};
use arc_swap::ArcSwap;
use muster_api::metrics::Metric;
use muster_gossip::{
    ClustersByServer, JoinFailureKind, Member, MemberList, Question, QuestionReply, QuestionSpec,
    Stats, Tags, UserEvent,
};
use muster_model::{Coordinate, NodeName};
use muster_runtime::{Incidents, Runtime, watch};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The queue length. Senders wait when it is full.
pub(super) const COMMAND_QUEUE: usize = 64;

/// A request from the handle to the driver.
#[derive(Debug)]
pub(super) enum PoolCommand {
    Join {
        addrs: Vec<SocketAddr>,
        reply: oneshot::Sender<(usize, JoinError)>,
    },
    Leave {
        reply: oneshot::Sender<()>,
    },
    ForceLeave {
        name: NodeName,
        prune: Prune,
        reply: oneshot::Sender<Result<(), UnknownMember>>,
    },
    KnownClusters {
        clusters: ClustersByServer,
        reply: oneshot::Sender<()>,
    },
    SetTags {
        tags: Tags,
        reply: oneshot::Sender<()>,
    },
    HasAddress {
        has_address: bool,
        reply: oneshot::Sender<()>,
    },
    SetCluster {
        cluster: u64,
        reply: oneshot::Sender<()>,
    },
    SwitchCluster {
        cluster: Option<u64>,
        reply: oneshot::Sender<()>,
    },
    StopDelivery {
        reply: oneshot::Sender<()>,
    },
    Fire {
        event: UserEvent,
        reply: oneshot::Sender<()>,
    },
    Ask {
        ask: QuestionSpec,
        /// `None` broadcasts it.
        members: Option<Vec<NodeName>>,
        asker: ReplySender,
    },
    Say {
        question: Arc<Question>,
        word: QuestionReply,
    },
    Coordinates {
        reply: oneshot::Sender<BTreeMap<NodeName, Coordinate>>,
    },
    Stop {
        reply: oneshot::Sender<()>,
    },
}

/// A message that gossip delivers to every agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicPool {
    /// A user event, delivered at most once.
    Event(Arc<UserEvent>),
    /// A query, delivered at most once. Answer it with [`GossipPool::say`].
    Question(Arc<Question>),
}

pub use muster_gossip::Prune;

/// A join reached no member. As in Consul, the message lists every address with its error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinError {
    /// Each address tried and why it failed.
    pub reasons: Vec<(SocketAddr, String)>,
    /// The kinds of the failures of addresses that were dialled.
    pub kinds: BTreeMap<SocketAddr, JoinFailureKind>,
    /// Whether one failed because another member has this node's name.
    pub has_name_conflict: bool,
}

impl std::fmt::Display for JoinError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let plural = if self.reasons.len() == 1 {
            "error"
        } else {
            "errors"
        };
        writeln!(f, "{} {plural} occurred:", self.reasons.len())?;
        for (addr, reason) in &self.reasons {
            writeln!(f, "\t* Failed to join {addr}: {reason}")?;
        }
        writeln!(f)
    }
}

impl std::error::Error for JoinError {}

/// No member has this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("No node found with name '{name}'")]
pub struct UnknownMember {
    /// The name that was not found.
    pub name: NodeName,
}

/// The state that the driver publishes for readers.
#[derive(Debug)]
pub(super) struct PublishedPool {
    pub members: ArcSwap<MemberList>,
    pub local: ArcSwap<Member>,
    pub stats: ArcSwap<Stats>,
    pub cluster: watch::Sender<Option<u64>>,
    pub incidents: Incidents,
    /// Datagrams dropped because the driver's queue was full.
    pub dropped: std::sync::atomic::AtomicU64,
    /// User events and queries dropped because the agent's queue was full.
    pub unheard: std::sync::atomic::AtomicU64,
    /// Query responses dropped because the caller's queue was full.
    pub words_lost: std::sync::atomic::AtomicU64,
    /// Streams closed because the peer did not read.
    pub streams_overrun: std::sync::atomic::AtomicU64,
    pub subscribers: Subscribers,
    pub member_counts: std::sync::Mutex<MemberCounts>,
}

/// A handle to a running pool, cheap to clone. The pool runs until [`GossipPool::shutdown`].
#[derive(Debug)]
pub struct GossipPool<R: Runtime> {
    pub(super) commands: mpsc::Sender<PoolCommand>,
    pub(super) published: Arc<PublishedPool>,
    pub(super) addr: SocketAddr,
    pub(super) encryption: Arc<PoolEncryption<R>>,
}

impl<R: Runtime> Clone for GossipPool<R> {
    fn clone(&self) -> GossipPool<R> {
        GossipPool {
            commands: self.commands.clone(),
            published: self.published.clone(),
            addr: self.addr,
            encryption: self.encryption.clone(),
        }
    }
}

impl<R: Runtime> GossipPool<R> {
    /// A snapshot of all known members, including this one, sorted by name. The first call after a change copies them.
    pub fn members(&self) -> Arc<Vec<Member>> {
        self.published.members.load().sorted()
    }

    /// The same with indexes, and without a copy.
    pub fn member_list(&self) -> Arc<MemberList> {
        self.published.members.load_full()
    }

    /// This agent's own member.
    pub fn local(&self) -> Arc<Member> {
        self.published.local.load_full()
    }

    /// The bound address, with port 0 resolved.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Counters and gauges, at most a second old.
    pub fn stats(&self) -> Arc<Stats> {
        self.published.stats.load_full()
    }

    /// How often members joined, left and failed.
    pub fn member_metrics(&self) -> [Metric; 5] {
        self.published
            .member_counts
            .lock()
            .expect("no panic while held")
            .metrics()
    }

    /// The pool's keys.
    pub fn encryption(&self) -> &PoolEncryption<R> {
        &self.encryption
    }

    /// Subscribes to member events. Read [`GossipPool::members`] after subscribing and before the first event.
    pub fn events(&self) -> EventReader {
        self.published.subscribers.subscribe()
    }

    /// Joins all `addrs` concurrently. Returns how many answered, and fails if none did.
    pub async fn join(&self, addrs: &[SocketAddr]) -> Result<usize, JoinError> {
        let (contacted, others) = self.join_each(addrs).await;
        if contacted > 0 {
            Ok(contacted)
        } else {
            Err(others)
        }
    }

    /// Like [`join`](GossipPool::join), and also returns the errors of the others.
    pub async fn join_each(&self, addrs: &[SocketAddr]) -> (usize, JoinError) {
        let addrs = addrs.to_vec();
        let stopped = || JoinError {
            has_name_conflict: false,
            kinds: BTreeMap::new(),
            reasons: addrs
                .iter()
                .map(|a| (*a, "the gossip pool is stopped".to_owned()))
                .collect(),
        };
        let asked = self
            .ask(|reply| PoolCommand::Join {
                addrs: addrs.clone(),
                reply,
            })
            .await;
        asked.unwrap_or_else(|PoolStopped| (0, stopped()))
    }

    /// Leaves gracefully, and returns once the leave has been broadcast. The pool keeps answering peers until
    /// [`GossipPool::shutdown`], but no longer takes part.
    pub async fn leave(&self) {
        let _stopped_is_left = self.ask(|reply| PoolCommand::Leave { reply }).await;
    }

    /// Marks a failed member as left. A live member refutes that.
    pub async fn force_leave(&self, name: &NodeName, prune: Prune) -> Result<(), UnknownMember> {
        let asked = self
            .ask(|reply| PoolCommand::ForceLeave {
                name: name.clone(),
                prune,
                reply,
            })
            .await;
        asked.unwrap_or_else(|PoolStopped| Err(UnknownMember { name: name.clone() }))
    }

    /// Keeps other clusters from taking the datacenter names of these servers.
    pub async fn set_known_clusters(&self, clusters: ClustersByServer) {
        let _moot_if_stopped = self
            .ask(|reply| PoolCommand::KnownClusters { clusters, reply })
            .await;
    }

    /// The cluster of this LAN pool, once it is known.
    pub fn cluster(&self) -> Option<u64> {
        *self.published.cluster.borrow()
    }

    /// Follows the ID of the cluster that the pool belongs to.
    pub fn watch_cluster(&self) -> watch::Receiver<Option<u64>> {
        self.published.cluster.subscribe()
    }

    /// Sets the cluster whose log this server holds.
    pub async fn set_cluster(&self, cluster: u64) {
        let _moot_if_stopped = self
            .ask(|reply| PoolCommand::SetCluster { cluster, reply })
            .await;
    }

    /// Leaves the pool and forgets its members, in order to join `cluster`.
    pub async fn switch_cluster(&self, cluster: Option<u64>) {
        let _moot_if_stopped = self
            .ask(|reply| PoolCommand::SwitchCluster { cluster, reply })
            .await;
    }

    /// Replaces our tags and broadcasts them.
    pub async fn set_tags(&self, tags: Tags) {
        let _moot_if_stopped = self.ask(|reply| PoolCommand::SetTags { tags, reply }).await;
    }

    /// Says whether this host has the advertised address. Without it the pool declares this agent failed.
    pub async fn set_has_address(&self, has_address: bool) {
        let _moot_if_stopped = self
            .ask(|reply| PoolCommand::HasAddress { has_address, reply })
            .await;
    }

    /// Stops handing user events and queries to the agent, so that the next process receives later events.
    pub async fn stop_delivery(&self) {
        let _moot_if_stopped = self.ask(|reply| PoolCommand::StopDelivery { reply }).await;
    }

    /// Fires a user event of at most [`muster_gossip::MAX_SAID`] bytes. It is queued for broadcast when this returns.
    pub async fn fire(&self, event: UserEvent) {
        let _moot_if_stopped = self.ask(|reply| PoolCommand::Fire { event, reply }).await;
    }

    /// Sends a query of at most [`muster_gossip::MAX_SAID`] bytes to all members. Each sends at most an ack and a
    /// response, and the stream ends with [`super::QueryReply::End`].
    pub async fn question(&self, ask: QuestionSpec) -> QueryReplies {
        self.query_members(ask, None).await
    }

    /// The same for `members` only, if they are given. No other member then hears of it.
    pub async fn query_members(
        &self,
        ask: QuestionSpec,
        members: Option<Vec<NodeName>>,
    ) -> QueryReplies {
        let (asker, replies) = asker();
        let command = PoolCommand::Ask {
            ask,
            members,
            asker,
        };
        let _ends_at_once_if_stopped = self.commands.send(command).await;
        replies
    }

    /// Sends this agent's ack or response to a query. A response has at most [`muster_gossip::MAX_SAID`] bytes.
    pub async fn say(&self, question: Arc<Question>, word: QuestionReply) {
        let _moot_if_stopped = self
            .commands
            .send(PoolCommand::Say { question, word })
            .await;
    }

    /// The network coordinates of this agent and of the members that it has probed.
    pub async fn coordinates(&self) -> BTreeMap<NodeName, Coordinate> {
        self.ask(|reply| PoolCommand::Coordinates { reply })
            .await
            .unwrap_or_default()
    }

    /// Stops the tasks and closes the sockets without leaving. The member file is durable when this returns.
    pub async fn shutdown(&self) {
        let _already_stopped = self.ask(|reply| PoolCommand::Stop { reply }).await;
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> PoolCommand,
    ) -> Result<T, PoolStopped> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(command(reply))
            .await
            .map_err(|_| PoolStopped)?;
        answer.await.map_err(|_| PoolStopped)
    }
}

/// The driver is gone.
struct PoolStopped;
