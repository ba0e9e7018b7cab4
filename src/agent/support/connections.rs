//! Tracks a server's connections: limits, activity and timeouts.

use muster_model::Instant;
use std::collections::BTreeMap;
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
    /// The timeout from a request's first byte to its last.
    pub(crate) arrival: Duration,
}

/// What a connection is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionPhase {
    /// Idle, or sending a finished response.
    Idle,
    /// A request is arriving.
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
    peer_port: AtomicU16,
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
            peer_port: AtomicU16::new(0),
        }
    }

    pub(crate) fn set_peer_port(&self, port: u16) {
        self.peer_port.store(port, Ordering::Relaxed);
    }

    /// 0 for a Unix socket.
    pub(crate) fn peer_port(&self) -> u16 {
        self.peer_port.load(Ordering::Relaxed)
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
        match self.phase.load(Ordering::Relaxed) {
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
        self.phase.store(phase as u8, Ordering::Relaxed);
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

    fn give(&self, order: ConnectionSignal) {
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
    pub(crate) fn new(allowed: ConnectionLimits) -> Connections {
        Connections {
            allowed,
            shared: Arc::default(),
        }
    }

    pub(crate) fn admit(&self, client: IpAddr, now: Instant) -> Admission {
        self.admit_up_to(self.allowed.per_client, client, now)
    }

    /// The same, with another per-client limit.
    pub(crate) fn admit_up_to(&self, per_client: usize, client: IpAddr, now: Instant) -> Admission {
        let mut open = self.shared.lock();
        if open.draining || open.by_number.len() >= self.allowed.connections {
            return Admission::Full;
        }
        let count = open.by_client.entry(client).or_default();
        if *count >= per_client {
            return Admission::TooMany;
        }
        *count += 1;
        open.admitted += 1;
        let number = open.admitted;
        let activity = Arc::new(ConnectionActivity::new(now));
        open.by_number.insert(number, activity.clone());
        Admission::Admitted(AdmittedConnection {
            number,
            client,
            activity,
            shared: self.shared.clone(),
        })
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

    /// Closes the connections that have exceeded a timeout.
    pub(crate) fn sweep(&self, now: Instant) {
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

impl Drop for AdmittedConnection {
    fn drop(&mut self) {
        let mut open = self.shared.lock();
        open.by_number.remove(&self.number);
        if let Some(count) = open.by_client.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                open.by_client.remove(&self.client);
            }
        }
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
        Connections::new(ConnectionLimits {
            connections: 10,
            per_client,
            idle: IDLE_LIMIT,
            arrival: ARRIVAL_LIMIT,
        })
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
