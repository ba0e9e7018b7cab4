//! Routes around a server that has no leader while another server has one.
//!
//! Such a server announces this on its connections ([`ServerStatus`]). A client agent then finds a server with a
//! leader, switches to it, and moves its blocking queries there. The isolated server searches too, and forwards
//! requests through the one it finds (the *detour*), because a client agent may reach no other. While no server has a
//! leader, nothing moves. A leader that has lost its quorum counts as none, also for its remaining followers.
//!
//! A server that hears its leader but cannot connect to it, as behind a one-way firewall, does the same. A leader that
//! gets this status from its followers transfers leadership.

use super::Router;
use super::router_part;
use crate::wire::{self, AgentResponse};
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::{Index, if_planted};
use muster_raft::Raft;
use muster_rpc::ServerStatus;
use muster_runtime::{Runtime, sleep, timeout, watch};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// After this, a server no longer expects to catch up soon. It is less than any election timeout.
const MAX_LEADER_SILENCE: Duration = Duration::from_millis(400);
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// How long only the current server is asked. It usually answers, which saves connections to the others.
const HEAD_START: Duration = Duration::from_millis(250);

/// The result of the last search.
pub(super) struct Detours {
    /// On a client agent: servers without a leader while another has one.
    pub(super) abandoned: watch::Sender<BTreeSet<SocketAddr>>,
    /// On a server without a leader: a server that has one.
    via: watch::Sender<Option<SocketAddr>>,
    /// The highest index of a stale read that another server answered for this server.
    relayed: AtomicU64,
    /// Signals that an RPC to a server has failed.
    pub(super) search_due: Notify,
}

impl Detours {
    pub(super) fn new() -> Detours {
        Detours {
            abandoned: watch::channel(BTreeSet::new()).0,
            via: watch::channel(None).0,
            relayed: AtomicU64::new(0),
            search_due: Notify::new(),
        }
    }

    pub(super) fn via(&self) -> Option<SocketAddr> {
        *self.via.borrow()
    }

    pub(super) fn note_relayed(&self, index: Index) {
        self.relayed.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether a client may have got `index` from this server by a detour.
    pub(super) fn has_relayed(&self, index: Index) -> bool {
        index <= self.relayed.load(Ordering::Relaxed)
    }

    /// Whether this server hears a leader again, and its own state would still undo an answer that it has relayed.
    pub(super) fn is_catching_up<R: Runtime>(&self, raft: &Raft<R>) -> bool {
        if_planted!("stale-after-detour" => return false);

        let relayed = self.relayed.load(Ordering::Relaxed);
        if relayed == 0 {
            return false;
        }

        let view = raft.view();
        let hears_leader = raft
            .leader_silence()
            .is_some_and(|it| it < MAX_LEADER_SILENCE);
        hears_leader && view.state.index_of(view.log) < relayed
    }

    /// Completes when the detour differs from `known`.
    pub(super) async fn other_than(&self, known: Option<SocketAddr>) {
        let _ = self.via.subscribe().wait_for(|via| *via != known).await;
    }
}

/// Starts a search if a call is cancelled while its server is out of reach.
///
/// A client whose timeout is shorter than a dial's never sees an RPC fail, so no search would begin for it.
pub(super) struct SearchOnCancel<'a, R: Runtime> {
    router: &'a Router<R>,
    server: Option<SocketAddr>,
}

impl<'a, R: Runtime> SearchOnCancel<'a, R> {
    pub(super) fn arm(router: &'a Router<R>, server: SocketAddr) -> Self {
        SearchOnCancel {
            router,
            server: Some(server),
        }
    }

    pub(super) fn disarm(mut self) {
        self.server = None;
    }
}

impl<R: Runtime> Drop for SearchOnCancel<'_, R> {
    fn drop(&mut self) {
        let pool = &self.router.rpc_pool;
        if let Some(server) = self.server
            && (!pool.is_connected(server) || pool.is_unresponsive(server))
        {
            self.router.detours.search_due.notify_one();
        }
    }
}

fn publish<T: PartialEq>(watched: &watch::Sender<T>, value: T) {
    watched.send_if_modified(|known| *known != value && std::mem::replace(known, value) != *known);
}

router_part! {
    /// Keeps this agent at a server that has a leader.
    ServerFailover
}

impl<R: Runtime> ServerFailover<'_, R> {
    /// On a client agent: stays with a server that has a leader, if there is one.
    pub async fn follow_the_leader(self) {
        let mut statuses = self.router.rpc_pool.watch_statuses();
        loop {
            tokio::select! {
                biased;
                _ = statuses.changed() => {}
                () = self.router.detours.search_due.notified() => {}
            }
            loop {
                let servers: Vec<SocketAddr> = self
                    .router
                    .directory
                    .all()
                    .iter()
                    .filter(|server| server.is_alive())
                    .map(|server| server.addr)
                    .collect();
                let found = self
                    .find_server_with_leader(
                        self.router.directory.to_ask().map(|server| server.addr),
                        &servers,
                    )
                    .await;
                let cut_off: BTreeSet<_> = servers
                    .into_iter()
                    .filter(|server| self.router.rpc_pool.is_cut_off(*server))
                    .collect();
                let in_use = self.router.directory.to_ask().map(|server| server.addr);
                // A leaderless server at least answers, and may have a detour.
                if let Some(best) = found
                    .or(in_use.filter(|in_use| cut_off.contains(in_use)))
                    .or(cut_off.first().copied())
                {
                    self.router.directory.prefer(best);
                    in_use
                        .filter(|in_use| *in_use != best)
                        .inspect(|in_use| self.router.rpc_pool.abandon_dial(*in_use));
                }
                let is_stranded = found.is_none() && !cut_off.is_empty();

                // A server that is leaving is no longer alive, but may still hold blocking queries.
                let abandoned = found.map(|_| self.router.rpc_pool.cut_off_peers());
                self.router.detours.abandoned.send_if_modified(|known| {
                    *known = abandoned.unwrap_or_default();
                    !known.is_empty()
                });

                sleep::<R>(SEARCH_INTERVAL).await;
                // A closed connection loses its status, which says nothing about the server.
                if !is_stranded
                    && self
                        .router
                        .detours
                        .abandoned
                        .borrow()
                        .iter()
                        .all(|server| self.router.rpc_pool.is_cut_off(*server))
                {
                    break;
                }
            }
        }
    }

    /// On a server: announces whether it has lost its leader, and maintains a detour meanwhile.
    pub async fn keep_detour(self, raft: &Raft<R>, status: &watch::Sender<ServerStatus>) {
        let mut cut_off = raft.watch_cut_off();
        let mut cannot_dial = false;

        loop {
            let has_lost_leader = *cut_off.borrow_and_update();
            let is_cut_off = has_lost_leader || cannot_dial;
            let new = if is_cut_off {
                ServerStatus::CutOff
            } else {
                ServerStatus::Serving
            };
            status.send_if_modified(|reported| {
                *reported != ServerStatus::Closing && std::mem::replace(reported, new) != new
            });
            // A detour is found only after the leader was lost, so two servers cannot forward to each other.
            publish(&self.router.detours.via, None);
            tokio::select! {
                biased;
                _ = cut_off.changed() => cannot_dial = false,
                () = self.search_for_detours(raft), if is_cut_off => {}
                () = self.dialing_changes(raft, cannot_dial), if !has_lost_leader => cannot_dial = !cannot_dial,
            }
        }
    }

    /// Completes when [`cannot_dial_leader`](Self::cannot_dial_leader) differs from what is `known`.
    async fn dialing_changes(self, raft: &Raft<R>, known: bool) {
        loop {
            if !known {
                self.router.detours.search_due.notified().await;
            }
            if self.cannot_dial_leader(raft).await != known {
                return;
            }
        }
    }

    /// Whether a dial to the leader fails, although its heartbeats go on afterwards.
    async fn cannot_dial_leader(self, raft: &Raft<R>) -> bool {
        let Some(leader) = self
            .router
            .known_leader(raft)
            .filter(|it| it.id != raft.id())
        else {
            return false;
        };
        let addr = self.router.address_of(leader);
        if self.router.rpc_pool.is_connected(addr) {
            return false;
        }

        let (request, limit) = (
            wire::encode_request(&wire::AgentRequest::Peers),
            self.router.rpc_pool.limits().dial,
        );
        let _ = self
            .router
            .rpc_pool
            .call(addr, wire::AGENT, request, limit)
            .await;
        sleep::<R>(SEARCH_INTERVAL).await;

        let is_same = self
            .router
            .known_leader(raft)
            .is_some_and(|it| it.id == leader.id);
        let is_heard = raft.leader_silence().is_some_and(|it| it < SEARCH_INTERVAL);
        is_same && is_heard && !self.router.rpc_pool.is_connected(addr)
    }

    async fn search_for_detours(self, raft: &Raft<R>) {
        loop {
            let configuration = raft.configuration();
            let others = configuration
                .servers
                .keys()
                .filter(|id| **id != raft.id())
                .filter_map(|id| self.router.directory.find(*id));
            let others: Vec<SocketAddr> = others.map(|server| server.addr).collect();
            publish(
                &self.router.detours.via,
                self.find_server_with_leader(self.router.detours.via(), &others)
                    .await,
            );
            let _ = timeout::<R, _>(SEARCH_INTERVAL * 2, async {
                tokio::join!(biased; sleep::<R>(SEARCH_INTERVAL / 2), self.router.detours.search_due.notified())
            })
            .await;
        }
    }

    /// The first of `servers` to report a leader.
    async fn find_server_with_leader(
        self,
        in_use: Option<SocketAddr>,
        servers: &[SocketAddr],
    ) -> Option<SocketAddr> {
        let ask = async |server: SocketAddr| {
            let call = self.router.rpc_pool.call(
                server,
                wire::AGENT,
                wire::encode_request(&wire::AgentRequest::Peers),
                self.router.rpc_pool.limits().silence,
            );
            let has_leader = matches!(wire::decode_response(&call.await.ok()?), Ok(AgentResponse::Peers(peers)) if peers.leader.is_some());
            (has_leader && !self.router.rpc_pool.is_cut_off(server)).then_some(server)
        };
        let mut answers: FuturesUnordered<_> = in_use.map(&ask).into_iter().collect();
        if let Ok(Some(Some(found))) = timeout::<R, _>(HEAD_START, answers.next()).await {
            return Some(found);
        }
        answers.extend(
            servers
                .iter()
                .copied()
                .filter(|server| Some(*server) != in_use)
                .map(&ask),
        );
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    }
}
