//! Tracks a server's connections: limits, activity and timeouts.

use super::connection_charge::ConnectionCharge;
use super::connection_room::ConnectionRoom;
use super::request_clock::RequestClock;
use muster_model::Instant;
use muster_route::connection_memory::ClientWait;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// In total. Further connections are closed at once.
    pub(crate) connections: usize,
    /// Per client address.
    pub(crate) per_client: usize,
    /// The timeout for a connection that sends no request, or does not read its response.
    pub(crate) idle: Duration,
    /// The timeout of the phase [`ConnectionPhase::Arriving`].
    pub(crate) arrival: Duration,
}

/// What a connection is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionPhase {
    /// Idle, or sending a finished response.
    Idle,
    /// A request is arriving. For HTTP that is its head.
    Arriving,
    /// A request is being served, under its own timeouts.
    Answering,
    /// The same, while the request is parked.
    Parked,
    /// Idle, and parked until its next request.
    ParkedIdle,
}

/// A command from the server to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionSignal {
    /// Take requests as usual.
    Serve,
    /// Finish the current request, then close.
    Finish,
    /// Close now.
    Cut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteProgress {
    /// The socket has not accepted all of it.
    Begun,
    /// The socket has accepted everything.
    Done,
}

/// The state of one connection, shared between its task and the server.
#[derive(Debug)]
pub struct ConnectionActivity {
    phase: AtomicU8,
    since: AtomicU64,
    order: AtomicU8,
    ordered: Notify,
    sending: AtomicBool,
    is_tls: AtomicBool,
    has_open_ended_body: AtomicBool,
    owes_response: AtomicBool,
    awaits_body: AtomicBool,
    peer_port: AtomicU16,
    /// `None` for a request within the process.
    pub(super) memory: Option<ConnectionCharge>,
    pub(crate) clock: RequestClock,
}

impl ConnectionActivity {
    pub(crate) fn new(now: Instant) -> ConnectionActivity {
        ConnectionActivity {
            phase: AtomicU8::new(0),
            since: AtomicU64::new(now.as_nanos()),
            order: AtomicU8::new(0),
            ordered: Notify::new(),
            sending: AtomicBool::new(false),
            is_tls: AtomicBool::new(false),
            has_open_ended_body: AtomicBool::new(false),
            owes_response: AtomicBool::new(false),
            awaits_body: AtomicBool::new(false),
            peer_port: AtomicU16::new(0),
            memory: None,
            clock: RequestClock::default(),
        }
    }

    pub(crate) fn set_peer_port(&self, port: u16) {
        self.peer_port.store(port, Ordering::Relaxed);
    }

    /// 0 for a Unix socket.
    pub(crate) fn peer_port(&self) -> u16 {
        self.peer_port.load(Ordering::Relaxed)
    }

    pub(crate) fn is_unix(&self) -> bool {
        self.peer_port() == 0
    }

    pub(crate) fn mark_tls(&self) {
        self.is_tls.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.is_tls.load(Ordering::Relaxed)
    }

    /// Whether the response is unfinished, and its client would take an orderly close for its end.
    pub(crate) fn has_open_ended_body(&self) -> bool {
        self.has_open_ended_body.load(Ordering::Relaxed)
    }

    pub(crate) fn set_open_ended_body(&self, is_unfinished: bool) {
        self.has_open_ended_body
            .store(is_unfinished, Ordering::Relaxed);
    }

    /// Whether a response is being produced that the client gets even if it has closed its sending side.
    pub(crate) fn owes_response(&self) -> bool {
        self.owes_response.load(Ordering::Relaxed)
    }

    pub(crate) fn set_owes_response(&self, owes: bool) {
        self.owes_response.store(owes, Ordering::Relaxed);
    }

    /// Whether there is output that the socket has not accepted yet.
    pub(crate) fn is_sending(&self) -> bool {
        self.sending.load(Ordering::Relaxed)
    }

    pub(crate) fn sends(&self, sending: WriteProgress) {
        self.sending
            .store(sending == WriteProgress::Begun, Ordering::Relaxed);
    }

    pub(crate) fn phase(&self) -> ConnectionPhase {
        match self.phase.load(Ordering::SeqCst) {
            0 => ConnectionPhase::Idle,
            1 => ConnectionPhase::Arriving,
            2 => ConnectionPhase::Answering,
            3 => ConnectionPhase::Parked,
            _ => ConnectionPhase::ParkedIdle,
        }
    }

    /// Enters `phase`, or records progress within it.
    pub(crate) fn enter(&self, phase: ConnectionPhase, now: Instant) {
        self.since.store(now.as_nanos(), Ordering::Relaxed);
        self.awaits_body.store(false, Ordering::Relaxed);
        self.phase.store(phase as u8, Ordering::SeqCst);

        if !matches!(phase, ConnectionPhase::Answering | ConnectionPhase::Parked) {
            self.note_client_wait();
        }
    }

    /// Notes that the request waits for more of its body, until [`end_body_wait`](Self::end_body_wait).
    pub(crate) fn await_body(&self, now: Instant) {
        self.since.store(now.as_nanos(), Ordering::Relaxed);
        self.awaits_body.store(true, Ordering::SeqCst);
        self.note_client_wait();
    }

    pub(crate) fn end_body_wait(&self) {
        self.awaits_body.store(false, Ordering::SeqCst);
    }

    /// What it waits for from its client, and since when. `None` while the client waits for this agent.
    pub(super) fn client_wait(&self) -> Option<(ClientWait, Instant)> {
        let wait = match self.phase() {
            ConnectionPhase::Answering if self.awaits_body.load(Ordering::SeqCst) => {
                ClientWait::Transfer
            }
            ConnectionPhase::Answering | ConnectionPhase::Parked => return None,
            _ if self.is_sending() => ClientWait::Transfer,
            _ => ClientWait::Request,
        };
        Some((
            wait,
            Instant::from_nanos(self.since.load(Ordering::Relaxed)),
        ))
    }

    pub(super) fn is_between_requests(&self) -> bool {
        let is_idle = matches!(
            self.phase(),
            ConnectionPhase::Idle | ConnectionPhase::ParkedIdle
        );
        is_idle && !self.is_sending()
    }

    /// The last command from the server.
    pub(crate) fn order(&self) -> ConnectionSignal {
        match self.order.load(Ordering::Acquire) {
            0 => ConnectionSignal::Serve,
            1 => ConnectionSignal::Finish,
            _ => ConnectionSignal::Cut,
        }
    }

    /// Closes the connection, also in the middle of a response.
    pub(crate) fn cut(&self) {
        self.give(ConnectionSignal::Cut);
    }

    pub(super) fn give(&self, order: ConnectionSignal) {
        if self.order.fetch_max(order as u8, Ordering::AcqRel) < order as u8 {
            self.ordered.notify_waiters();
        }
    }

    /// Completes on `order` or a stronger command.
    pub(crate) async fn ordered(&self, order: ConnectionSignal) {
        loop {
            let mut notified = pin!(self.ordered.notified());
            notified.as_mut().enable();
            if self.order() >= order {
                return;
            }
            notified.await;
        }
    }

    fn is_overdue(&self, now: Instant, allowed: &ConnectionLimits) -> bool {
        let lasted = now.since(Instant::from_nanos(self.since.load(Ordering::Relaxed)));
        match self.phase() {
            ConnectionPhase::Idle | ConnectionPhase::ParkedIdle => lasted > allowed.idle,
            ConnectionPhase::Arriving => lasted > allowed.arrival,
            ConnectionPhase::Answering | ConnectionPhase::Parked => false,
        }
    }
}

/// All connections of the server, on all its sockets.
#[derive(Debug, Clone)]
pub(crate) struct Connections {
    allowed: ConnectionLimits,
    room: ConnectionRoom,
    shared: Arc<SharedConnections>,
}

#[derive(Debug, Default)]
struct SharedConnections {
    open: Mutex<OpenConnections>,
    emptied: Notify,
    closed: Notify,
}

#[derive(Debug, Default)]
struct OpenConnections {
    admitted: u64,
    draining: bool,
    by_number: BTreeMap<u64, Arc<ConnectionActivity>>,
    by_client: BTreeMap<IpAddr, usize>,
    /// The connections that give way at a limit, by client and number.
    abandoned: BTreeSet<(IpAddr, u64)>,
}

/// The result of admitting a connection.
#[derive(Debug)]
pub(crate) enum Admission {
    /// It counts towards the limits until this is dropped.
    Admitted(AdmittedConnection),
    /// The per-client limit is reached.
    TooMany,
    /// The total limit is reached, or the server is draining.
    Full,
}

#[derive(Debug)]
pub(crate) struct AdmittedConnection {
    number: u64,
    client: IpAddr,
    pub(crate) activity: Arc<ConnectionActivity>,
    shared: Arc<SharedConnections>,
}

impl Connections {
    pub(crate) fn new(allowed: ConnectionLimits, room: ConnectionRoom) -> Connections {
        Connections {
            allowed,
            room,
            shared: Arc::default(),
        }
    }

    pub(crate) fn room(&self) -> &ConnectionRoom {
        &self.room
    }

    /// Counts a connection. Its listener must then find memory for it.
    pub(crate) fn admit(&self, client: IpAddr, now: Instant) -> Admission {
        self.admit_up_to(self.allowed.per_client, client, now)
    }

    /// The same, with another per-client limit.
    pub(crate) fn admit_up_to(&self, per_client: usize, client: IpAddr, now: Instant) -> Admission {
        let mut open = self.shared.lock();
        if open.draining {
            return Admission::Full;
        }
        if open.by_number.len() >= self.allowed.connections && !open.evict_for(client) {
            return Admission::Full;
        }
        if open.count_of(client) >= per_client && !open.evict_own(client) {
            return Admission::TooMany;
        }

        *open.by_client.entry(client).or_default() += 1;
        open.admitted += 1;
        let number = open.admitted;
        let activity = Arc::new_cyclic(|connection| ConnectionActivity {
            memory: Some(ConnectionCharge::new(
                &self.room,
                client,
                connection.clone(),
            )),
            ..ConnectionActivity::new(now)
        });
        open.by_number.insert(number, activity.clone());
        Admission::Admitted(AdmittedConnection {
            number,
            client,
            activity,
            shared: self.shared.clone(),
        })
    }

    /// Closes an abandoned connection, so that `client` can have its open file. Returns whether there was one.
    pub(crate) fn evict_for(&self, client: IpAddr) -> bool {
        self.shared.lock().evict_for(client)
    }

    pub(crate) fn count(&self) -> usize {
        self.shared.lock().by_number.len()
    }

    pub(crate) fn count_in(&self, phase: ConnectionPhase) -> usize {
        self.shared
            .lock()
            .by_number
            .values()
            .filter(|activity| activity.phase() == phase)
            .count()
    }

    /// Closes the connections that have exceeded a timeout, and idle ones whose memory others have taken.
    pub(crate) fn sweep(&self, now: Instant) {
        self.room.close_excess();

        for activity in self
            .shared
            .lock()
            .by_number
            .values()
            .filter(|activity| activity.is_overdue(now, &self.allowed))
        {
            activity.give(ConnectionSignal::Cut);
        }
    }

    /// Wakes the requests that have made no progress for `late_after`, so that they time their deadline.
    pub(crate) fn wake_late_requests(&self, now: Instant, late_after: Duration) {
        for activity in self.shared.lock().by_number.values() {
            if activity.clock.sweep(now, late_after) {
                // A connection's task always listens for an order.
                activity.ordered.notify_waiters();
            }
        }
    }

    /// Stops admitting connections, and sends `order` to all open ones.
    pub(crate) fn order_all(&self, order: ConnectionSignal) {
        let mut open = self.shared.lock();
        open.draining = true;
        self.shared.closed.notify_waiters();
        open.by_number
            .values()
            .for_each(|activity| activity.give(order));
    }

    /// Completes when the server stops admitting connections.
    pub(crate) async fn draining(&self) {
        loop {
            let mut notified = pin!(self.shared.closed.notified());
            notified.as_mut().enable();
            if self.shared.lock().draining {
                return;
            }
            notified.await;
        }
    }

    /// Completes when no connection is open.
    pub(crate) async fn emptied(&self) {
        loop {
            let mut notified = pin!(self.shared.emptied.notified());
            notified.as_mut().enable();
            if self.count() == 0 {
                return;
            }
            notified.await;
        }
    }
}

impl SharedConnections {
    fn lock(&self) -> MutexGuard<'_, OpenConnections> {
        self.open
            .lock()
            .expect("nothing panics while it holds the connections")
    }
}

impl OpenConnections {
    fn count_of(&self, client: IpAddr) -> usize {
        self.by_client.get(&client).copied().unwrap_or(0)
    }

    /// Closes the oldest abandoned connection of `client`. Returns whether there was one.
    fn evict_own(&mut self, client: IpAddr) -> bool {
        let own = (client, 0)..=(client, u64::MAX);
        let Some(&(_, number)) = self.abandoned.range(own).next() else {
            return false;
        };

        let evicted = self.remove(client, number);
        evicted.expect("an abandoned connection is open").cut();
        true
    }

    /// The same, or else one of any other client.
    fn evict_for(&mut self, client: IpAddr) -> bool {
        let Some(&(other, _)) = self.abandoned.first() else {
            return false;
        };
        self.evict_own(client) || self.evict_own(other)
    }

    /// Frees a connection's place. `None` if an eviction has already done that.
    fn remove(&mut self, client: IpAddr, number: u64) -> Option<Arc<ConnectionActivity>> {
        let activity = self.by_number.remove(&number)?;
        self.abandoned.remove(&(client, number));

        let count = self.by_client.get_mut(&client).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.by_client.remove(&client);
        }
        Some(activity)
    }
}

impl AdmittedConnection {
    /// Notes that the client has closed its sending side before its response. It may still read, but most have gone. So
    /// the connection keeps its place only until another needs it.
    pub(crate) fn mark_abandoned(&self) {
        let mut open = self.shared.lock();
        if open.by_number.contains_key(&self.number) {
            open.abandoned.insert((self.client, self.number));
        }
    }
}

impl Drop for AdmittedConnection {
    fn drop(&mut self) {
        self.activity.release_memory();

        let mut open = self.shared.lock();
        open.remove(self.client, self.number);
        if open.by_number.is_empty() {
            self.shared.emptied.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Admission, AdmittedConnection, ConnectionLimits, ConnectionPhase, ConnectionSignal,
        Connections,
    };
    use muster_model::Instant;
    use std::net::IpAddr;
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);
    const IDLE_LIMIT: Duration = Duration::from_secs(300);
    const ARRIVAL_LIMIT: Duration = Duration::from_secs(30);

    fn connections(per_client: usize) -> Connections {
        Connections::new(
            ConnectionLimits {
                connections: 10,
                per_client,
                idle: IDLE_LIMIT,
                arrival: ARRIVAL_LIMIT,
            },
            super::ConnectionRoom::in_ledger(Default::default(), || Instant::ZERO),
        )
    }

    fn client(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn admit(connections: &Connections, last: u8) -> Option<AdmittedConnection> {
        match connections.admit(client(last), Instant::ZERO) {
            Admission::Admitted(connection) => Some(connection),
            Admission::TooMany => None,
            Admission::Full => panic!("there is room"),
        }
    }

    #[test]
    fn a_client_has_a_number_of_connections_and_others_are_not_its_concern() {
        let connections = connections(2);
        let (first, second) = (admit(&connections, 1), admit(&connections, 1));
        assert!(first.is_some() && second.is_some() && admit(&connections, 1).is_none());
        let _other = admit(&connections, 2).unwrap();
        drop(first);
        assert!(admit(&connections, 1).is_some());
    }

    #[test]
    fn the_oldest_abandoned_connection_of_a_client_gives_way_to_its_next() {
        let connections = connections(3);
        let [other, live, older, newer] =
            [2, 1, 1, 1].map(|last| admit(&connections, last).unwrap());
        for connection in [&other, &newer, &older] {
            connection.mark_abandoned();
        }

        let _first = admit(&connections, 1).unwrap();
        let is_cut =
            [&other, &live, &older, &newer].map(|it| it.activity.order() == ConnectionSignal::Cut);
        assert_eq!(is_cut, [false, false, true, false]);

        // Its place is freed once, whatever its task does before it ends.
        older.mark_abandoned();
        drop(older);
        let _second = admit(&connections, 1).unwrap();
        assert!(admit(&connections, 1).is_none());
    }

    #[test]
    fn at_the_total_limit_any_abandoned_connection_gives_way() {
        let connections = connections(9);
        let open = Vec::from_iter((1..=10).map(|last| admit(&connections, last).unwrap()));
        open[4].mark_abandoned();

        let _admitted = admit(&connections, 11).unwrap();
        assert_eq!(open[4].activity.order(), ConnectionSignal::Cut);
        assert!(matches!(
            connections.admit(client(12), Instant::ZERO),
            Admission::Full
        ));
    }

    #[test]
    fn the_slow_and_the_idle_are_cut_and_a_waiting_query_is_not() {
        let connections = connections(9);
        let [idle, slow, waiting, parked] =
            [1, 2, 3, 4].map(|last| admit(&connections, last).unwrap());
        slow.activity
            .enter(ConnectionPhase::Arriving, Instant::ZERO);
        waiting
            .activity
            .enter(ConnectionPhase::Answering, Instant::ZERO);
        parked
            .activity
            .enter(ConnectionPhase::Parked, Instant::ZERO);
        let orders =
            || [&idle, &slow, &waiting, &parked].map(|connection| connection.activity.order());
        connections.sweep(Instant::ZERO + ARRIVAL_LIMIT);
        assert_eq!(orders(), [ConnectionSignal::Serve; 4]);
        connections.sweep(Instant::ZERO + ARRIVAL_LIMIT + SECOND);
        assert_eq!(
            orders(),
            [
                ConnectionSignal::Serve,
                ConnectionSignal::Cut,
                ConnectionSignal::Serve,
                ConnectionSignal::Serve
            ]
        );
        connections.sweep(Instant::ZERO + IDLE_LIMIT + SECOND);
        assert_eq!(
            orders(),
            [
                ConnectionSignal::Cut,
                ConnectionSignal::Cut,
                ConnectionSignal::Serve,
                ConnectionSignal::Serve
            ]
        );
    }

    #[test]
    fn a_parked_idle_connection_has_the_idle_timeout() {
        let connections = connections(9);
        let connection = admit(&connections, 1).unwrap();
        let activity = &connection.activity;
        activity.enter(ConnectionPhase::ParkedIdle, Instant::ZERO);

        connections.sweep(Instant::ZERO + IDLE_LIMIT);
        assert_eq!(activity.order(), ConnectionSignal::Serve);

        connections.sweep(Instant::ZERO + IDLE_LIMIT + SECOND);
        assert_eq!(activity.order(), ConnectionSignal::Cut);
    }

    #[test]
    fn nobody_is_admitted_once_draining_has_begun() {
        let connections = connections(9);
        let connection = admit(&connections, 1).unwrap();
        connections.order_all(ConnectionSignal::Finish);
        assert_eq!(connection.activity.order(), ConnectionSignal::Finish);
        assert!(matches!(
            connections.admit(client(2), Instant::ZERO),
            Admission::Full
        ));
    }
}
