//! The task that owns the gossip state machine: it feeds it inputs, executes its outputs and publishes the changes.

use super::member_file::MemberFileRequest;
use super::pool::{JoinError, PoolCommand, PublicPool, PublishedPool, UnknownMember};
use super::query_replies::ReplySender;
use super::streams::{OUTGOING, SlowPeer, StreamContext, StreamNotice, StreamWriter, dial};
use super::wire::send_datagram;
use bytes::Bytes;
use muster_gossip::IdentityConflict;
use muster_gossip::{
    EventKind, Gossip, GossipInput, GossipOutput, MemberEvent, Stats, StreamEvent, StreamId,
};
use muster_model::IncidentKind;
use muster_model::simulation::audit;
use muster_model::{Instant, Machine};
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Datagrams or stream events handled before the timers are checked again.
const BATCH: usize = 64;

/// How stale the published statistics may be.
const STATS_AGE: Duration = Duration::from_secs(1);

/// The driver's input channels.
#[derive(Debug)]
pub(super) struct Inbox {
    pub commands: mpsc::Receiver<PoolCommand>,
    pub datagrams: mpsc::Receiver<(SocketAddr, Bytes)>,
    pub arrivals: mpsc::Receiver<StreamNotice>,
}

pub(super) struct Driver<R: Runtime> {
    pub machine: Gossip,
    pub udp: Arc<R::UdpSocket>,
    pub line: StreamContext<R>,
    pub published: Arc<PublishedPool>,
    pub member_file: Option<mpsc::Sender<MemberFileRequest>>,
    /// Aborted when the driver ends.
    pub socket_tasks: Vec<R::JoinHandle<()>>,
    pub streams: BTreeMap<StreamId, StreamWriter>,
    /// Streams whose peers do not read. They are closed after the current outputs.
    pub overrun: Vec<StreamId>,
    pub joins: BTreeMap<u64, oneshot::Sender<(usize, JoinError)>>,
    pub tickets: u64,
    /// The reply channels of our open queries.
    pub askers: BTreeMap<u64, ReplySender>,
    /// Receives user events and queries.
    pub public: Option<mpsc::Sender<PublicPool>>,
    pub leavers: Vec<oneshot::Sender<()>>,
    /// Member events of this iteration, published after the member list.
    pub events: Vec<MemberEvent>,
    pub revision: Option<u64>,
    pub stats_at: Instant,
}

/// How long to sleep if the state machine has no timeout.
const IDLE: Duration = Duration::from_secs(60);

/// What woke the driver.
enum DriverEvent {
    Command(Option<PoolCommand>),
    Datagram((SocketAddr, Bytes)),
    Arrival(StreamNotice),
    Timer,
}

impl<R: Runtime> Driver<R> {
    /// A driver without persistence and without a receiver for events.
    pub fn new(
        machine: Gossip,
        udp: Arc<R::UdpSocket>,
        line: StreamContext<R>,
        published: Arc<PublishedPool>,
    ) -> Driver<R> {
        Driver {
            machine,
            udp,
            line,
            published,
            member_file: None,
            socket_tasks: Vec::new(),
            streams: BTreeMap::new(),
            overrun: Vec::new(),
            joins: BTreeMap::new(),
            tickets: 0,
            askers: BTreeMap::new(),
            public: None,
            leavers: Vec::new(),
            events: Vec::new(),
            revision: None,
            stats_at: R::now(),
        }
    }

    pub async fn run(mut self, mut inbox: Inbox) {
        self.publish();
        loop {
            match self.wait(&mut inbox).await {
                DriverEvent::Command(None) => return self.stop(None).await,
                DriverEvent::Command(Some(PoolCommand::Stop { reply })) => {
                    return self.stop(Some(reply)).await;
                }
                DriverEvent::Command(Some(command)) => self.command(command).await,
                DriverEvent::Datagram(datagram) => self.datagrams(datagram, &mut inbox).await,
                DriverEvent::Arrival(arrival) => self.arrivals(arrival, &mut inbox).await,
                DriverEvent::Timer => {}
            }
            let now = R::now();
            if self.machine.poll_timeout().is_some_and(|due| due.at <= now) {
                self.machine.handle_timeout(now);
                self.drain().await;
            }
            self.publish();
        }
    }

    /// Inputs come before timers: after a process stall, queued acks must be processed before any member is suspected.
    async fn wait(&self, inbox: &mut Inbox) -> DriverEvent {
        audit("gossip", || self.machine.check_invariants());
        let due = self
            .machine
            .poll_timeout()
            .map_or_else(|| R::now() + IDLE, |due| due.at);
        tokio::select! {
            biased;
            command = inbox.commands.recv() => DriverEvent::Command(command),
            Some(arrival) = inbox.arrivals.recv() => DriverEvent::Arrival(arrival),
            Some(datagram) = inbox.datagrams.recv() => DriverEvent::Datagram(datagram),
            () = R::sleep_until(due) => DriverEvent::Timer,
        }
    }

    pub async fn feed(&mut self, input: GossipInput) {
        self.machine.handle(R::now(), input);
        self.drain().await;
    }

    async fn datagrams(&mut self, first: (SocketAddr, Bytes), inbox: &mut Inbox) {
        let mut next = Some(first);
        let mut left = BATCH;
        while let Some((from, bytes)) = next {
            self.feed(GossipInput::Datagram { from, bytes }).await;
            left -= 1;
            next = if left > 0 {
                inbox.datagrams.try_recv().ok()
            } else {
                None
            };
        }
    }

    async fn arrivals(&mut self, first: StreamNotice, inbox: &mut Inbox) {
        let mut next = Some(first);
        let mut left = BATCH;
        while let Some(StreamNotice { id, event, writer }) = next {
            match (&event, writer) {
                (_, Some(writer)) => drop(self.streams.insert(id, writer)),
                (
                    StreamEvent::Closed { .. }
                    | StreamEvent::Refused { .. }
                    | StreamEvent::Failed { .. },
                    None,
                ) => drop(self.streams.remove(&id)),
                (StreamEvent::Opened | StreamEvent::Frame(_), None) => {}
            }
            self.feed(GossipInput::Stream { id, event }).await;
            left -= 1;
            next = if left > 0 {
                inbox.arrivals.try_recv().ok()
            } else {
                None
            };
        }
    }

    async fn command(&mut self, command: PoolCommand) {
        match command {
            PoolCommand::Join { addrs, reply } => {
                self.tickets += 1;
                self.joins.insert(self.tickets, reply);
                self.feed(GossipInput::Join {
                    ticket: self.tickets,
                    addrs,
                })
                .await;
            }
            PoolCommand::Leave { reply } => {
                self.leavers.push(reply);
                self.feed(GossipInput::Leave).await;
            }
            PoolCommand::ForceLeave { name, prune, reply } => {
                let known = self.machine.member(&name).is_some();
                if known {
                    self.feed(GossipInput::ForceLeave {
                        name: name.clone(),
                        prune,
                    })
                    .await;
                }
                let _nobody_waits = reply.send(if known {
                    Ok(())
                } else {
                    Err(UnknownMember { name })
                });
            }
            PoolCommand::KnownClusters { clusters, reply } => {
                self.feed(GossipInput::KnownClusters(clusters)).await;
                let _nobody_waits = reply.send(());
            }
            PoolCommand::HasAddress { has_address, reply } => {
                self.feed(GossipInput::HasAddress(has_address)).await;
                self.publish();
                let _nobody_waits = reply.send(());
            }
            PoolCommand::SetTags { tags, reply } => {
                self.feed(GossipInput::SetTags { tags }).await;
                self.publish();
                let _nobody_waits = reply.send(());
            }
            PoolCommand::SetCluster { cluster, reply } => {
                self.feed(GossipInput::SetCluster(cluster)).await;
                self.publish();
                let _nobody_waits = reply.send(());
            }
            PoolCommand::SwitchCluster { cluster, reply } => {
                self.feed(GossipInput::SwitchCluster(cluster)).await;
                self.publish();
                let _nobody_waits = reply.send(());
            }
            PoolCommand::StopDelivery { reply } => {
                self.public = None;
                let _nobody_waits = reply.send(());
            }
            PoolCommand::Fire { event, reply } => {
                self.feed(GossipInput::Fire { event }).await;
                let _nobody_waits = reply.send(());
            }
            PoolCommand::Ask {
                ask,
                members,
                asker,
            } => {
                self.tickets += 1;
                let ticket = self.tickets;
                self.askers.insert(ticket, asker);

                let id = u128::from(R::random()) << 64 | u128::from(R::random());
                let input = match members {
                    None => GossipInput::Ask { ticket, id, ask },
                    Some(members) => GossipInput::AskDirectly {
                        ticket,
                        id,
                        ask,
                        members,
                    },
                };
                self.feed(input).await;
            }
            PoolCommand::Say { question, word } => {
                self.feed(GossipInput::Say { question, word }).await
            }
            PoolCommand::Coordinates { reply } => {
                let _nobody_waits = reply.send(self.machine.coordinates());
            }
            PoolCommand::Stop { reply } => drop(reply),
        }
    }

    async fn drain(&mut self) {
        loop {
            while let Some(output) = self.machine.poll_output() {
                self.act(output).await;
            }
            let Some(id) = self.overrun.pop() else { return };
            if self.streams.remove(&id).is_some() {
                self.published
                    .streams_overrun
                    .fetch_add(1, Ordering::Relaxed);
                let reason = "the other side does not read what is sent".to_owned();
                self.machine.handle(
                    R::now(),
                    GossipInput::Stream {
                        id,
                        event: StreamEvent::Closed { reason },
                    },
                );
            }
        }
    }

    async fn act(&mut self, output: GossipOutput) {
        match output {
            GossipOutput::Send { to, bytes } => {
                send_datagram(&*self.udp, to, &self.line.encryption.outgoing(&bytes)).await
            }
            GossipOutput::Dial { id, to } => {
                let (writer, outgoing) = StreamWriter::new(OUTGOING);
                self.streams.insert(id, writer);
                drop(R::spawn(dial::<R>(self.line.clone(), id, to, outgoing)));
            }
            GossipOutput::StreamSend { id, frame } => {
                if self
                    .streams
                    .get(&id)
                    .is_some_and(|writer| writer.write(frame) == Err(SlowPeer))
                {
                    self.overrun.push(id);
                }
            }
            GossipOutput::StreamClose { id } => drop(self.streams.remove(&id)),
            GossipOutput::Event(event) => self.events.push(event),
            GossipOutput::Conflict(conflict) => self.report(&conflict),
            GossipOutput::TurnedAway(why) => tracing::warn!(%why, "gossip: member rejected"),
            GossipOutput::Joined {
                ticket,
                contacted,
                failures,
                kinds,
                has_name_conflict,
            } => {
                let others = JoinError {
                    reasons: failures,
                    kinds,
                    has_name_conflict,
                };
                self.joined(ticket, contacted, others);
            }
            GossipOutput::Fired(event) => self.notify_public(PublicPool::Event(event)),
            GossipOutput::Asked(question) => self.notify_public(PublicPool::Question(question)),
            GossipOutput::Said { ticket, by, word } => {
                if let Some(asker) = self.askers.get_mut(&ticket) {
                    asker.hear(by, word, &self.published.words_lost);
                }
            }
            GossipOutput::Finished { ticket, tally } => {
                if let Some(asker) = self.askers.remove(&ticket) {
                    asker.end(tally);
                }
            }
            GossipOutput::Departed => {
                for reply in self.leavers.drain(..) {
                    let _nobody_waits = reply.send(());
                }
            }
        }
    }

    fn report(&self, conflict: &IdentityConflict) {
        let kind = match conflict {
            IdentityConflict::Cluster { .. } => IncidentKind::ForeignCluster,
            IdentityConflict::Cloned { .. } => IncidentKind::CloneRefused,
            IdentityConflict::Datacenter { .. } => IncidentKind::DatacenterRefused,
            IdentityConflict::Name { .. } | IdentityConflict::Id { .. } => {
                return tracing::warn!(%conflict, "gossip: member rejected");
            }
        };
        self.published.incidents.record(kind, conflict);
    }

    /// Gossip never waits for the agent. If its queue is full, the event is dropped and counted.
    fn notify_public(&self, what: PublicPool) {
        if let Some(public) = &self.public
            && public.try_send(what).is_err()
        {
            self.published.unheard.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn joined(&mut self, ticket: u64, contacted: usize, others: JoinError) {
        // The caller of the join must see the new members.
        self.publish();
        if let Some(reply) = self.joins.remove(&ticket) {
            let _nobody_waits = reply.send((contacted, others));
        }
    }

    /// Publishes the member list, then the events about it.
    fn publish(&mut self) {
        let cluster = self.machine.cluster();
        self.published
            .cluster
            .send_if_modified(|known| std::mem::replace(known, cluster) != cluster);

        let (now, revision) = (R::now(), Some(self.machine.revision()));
        let changed = revision != self.revision;
        if changed {
            self.revision = revision;
            let members = self.machine.member_list(&self.published.members.load());
            self.published.members.store(members.into());
            self.published.local.store(self.machine.local().into());
            if let Some(member_file) = &self.member_file {
                let _one_is_waiting_already = member_file.try_send(MemberFileRequest::Changed);
            }
        }
        if changed || now.since(self.stats_at) >= STATS_AGE {
            self.stats_at = now;
            let counted = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let stats = Stats {
                datagrams_dropped: counted(&self.published.dropped),
                unheard: counted(&self.published.unheard),
                words_lost: counted(&self.published.words_lost),
                streams_overrun: counted(&self.published.streams_overrun),
                ..self.machine.stats()
            };
            if stats.corrupt > self.published.stats.load().corrupt {
                let detail = format!(
                    "gossip has dropped {} messages with a wrong checksum",
                    stats.corrupt
                );
                self.published
                    .incidents
                    .record(IncidentKind::CorruptFrame, detail);
            }
            self.published.stats.store(stats.into());
        }
        for event in std::mem::take(&mut self.events) {
            log(&event);
            self.published
                .member_counts
                .lock()
                .expect("no panic while held")
                .count(event.kind, event.member.name(), now);
            self.published.subscribers.publish(&event);
        }
    }

    async fn stop(self, reply: Option<oneshot::Sender<()>>) {
        for task in &self.socket_tasks {
            R::abort(task);
        }
        if let Some(member_file) = &self.member_file {
            let (done, flushed) = oneshot::channel();
            if member_file
                .send(MemberFileRequest::Flush(done))
                .await
                .is_ok()
            {
                let _its_task_is_gone = flushed.await;
            }
        }
        self.published.subscribers.close();
        if let Some(reply) = reply {
            let _nobody_waits = reply.send(());
        }
    }
}

fn log(event: &MemberEvent) {
    let (name, addr) = (event.member.name(), event.member.addr());
    let by = event
        .by
        .iter()
        .map(|name| name.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    match event.kind {
        EventKind::Joined => tracing::info!(%name, %addr, "member joined"),
        EventKind::Updated => tracing::info!(%name, %addr, "member updated"),
        EventKind::Leaving => tracing::debug!(%name, %addr, by, "member leaving"),
        EventKind::Left => tracing::info!(%name, %addr, by, "member left"),
        EventKind::Failed => tracing::info!(%name, %addr, by, "member failed"),
        EventKind::Reaped => tracing::info!(%name, %addr, by, "member forgotten"),
    }
}
