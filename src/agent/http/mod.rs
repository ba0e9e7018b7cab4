//! The HTTP server. `routes` lists what it serves, and a [`Backend`] supplies the data.
//!
//! hyper does the framing. Paths are matched like Go's `ServeMux`, not by a router library, because Consul clients rely
//! on its redirects.

mod answer;
mod audit;
mod audited_tokens;
mod authorize;
mod backend;
mod body;
mod browser;
mod deadline;
mod documents;
mod endpoints;
mod finish;
mod gzip;
mod paged_body;
mod parking;
mod parse_error;
mod rebinding;
mod reply;
pub mod request;
mod reserve;
mod routes;
mod settings;
mod stream;
mod telemetry;
mod turn_away;
mod web;

pub use crate::support::start_error::HeaderRefused;
pub use crate::wire::{CacheStatus, PoolKind, QueryAnswer, QueryBackend, RequestError};
pub use authorize::route_permissions;
pub use backend::{AnswerSource, Backend, LeaveTrace};
pub use deadline::ResponseDeadline;
pub use gzip::idle_compressor_bytes;
pub use muster_ui::UiSite;
pub use settings::{HttpSettings, LiveHttpSettings};

use crate::reads::Results;
use crate::support::connection_room::ConnectionRoom;
use crate::support::connections::{
    Admission, AdmittedConnection, ConnectionActivity, ConnectionLimits, ConnectionPhase,
    ConnectionSignal, Connections,
};
use crate::support::log_stream::AuditSink;
use crate::support::pending_responses::PendingResponses;
use endpoints::MetricSources;
use finish::DateHeader;
use futures_util::StreamExt;
use futures_util::TryFutureExt;
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use muster_acl::Rights;
use muster_api::metrics::Metric;
use muster_model::memory::MemoryOwner;
use muster_route::connection_memory::HttpStage;
use muster_runtime::panics::contain;
use muster_runtime::{
    Runtime, TcpListener, TcpStream, UnixConnections, absorb_own_wakes, sleep, timeout,
};
use muster_tls::{AgentTls, MaybeTls, PeekedStream};
use parking::{
    Driven, IdleRule, MAX_BUFFERED_IDLE, ParkingSlot, is_blocking, may_wait, park_idle, stand_in,
};
use reply::HttpReply;
use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use stream::{ClientStream, WatchedStream};
use telemetry::Telemetry;
use turn_away::{ConnectionCounts, RejectReason, Rejector};

/// In total, for all clients.
const MAX_CONNECTIONS: usize = 20_000;
/// The timeout for an idle connection, and for a client that does not read its response.
const IDLE_LIMIT: Duration = Duration::from_secs(300);
/// The timeout for receiving a request's head.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(30);
/// How often these timeouts are checked.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The stage of a connection that reads a request, or a TLS handshake.
const READING: HttpStage = HttpStage::Buffered { head_bytes: 0 };

/// The HTTP server. Clones refer to the same server, which may serve several sockets.
pub struct Http<R: Runtime, B: Backend> {
    shared: Arc<SharedHttp<B>>,
    runtime: PhantomData<fn() -> R>,
}

/// What all connections of the HTTP listeners share.
pub struct SharedHttp<B> {
    backend: B,
    settings: HttpSettings,
    connections: Connections,
    turn_away: Rejector,
    telemetry: Telemetry,
    date: DateHeader,
    documents: Arc<documents::Documents>,
    /// See [`WatchedStream`].
    long_writes: Arc<tokio::sync::Semaphore>,
    wire: http1::Builder,
    web: Option<Arc<web::WebUi>>,
    audit: Option<AuditSink>,
    audited_tokens: audited_tokens::AuditedTokens,
}

impl<R: Runtime, B: Backend> Clone for Http<R, B> {
    fn clone(&self) -> Http<R, B> {
        Http {
            shared: self.shared.clone(),
            runtime: PhantomData,
        }
    }
}

impl<R: Runtime, B: Backend> Http<R, B> {
    /// Creates a server without listeners.
    pub fn new(settings: HttpSettings, backend: B) -> Http<R, B> {
        let responses = PendingResponses::new::<R>();
        let results = Results::new::<R>(responses.max_bytes());
        let room = ConnectionRoom::new::<R>();
        Http::of_agent(settings, backend, None, responses, results, room)
    }

    /// The same, with the agent's audit log, and the memory and the results that it shares with the other listeners.
    pub fn of_agent(
        settings: HttpSettings,
        backend: B,
        audit: Option<AuditSink>,
        responses: PendingResponses,
        results: Results,
        room: ConnectionRoom,
    ) -> Http<R, B> {
        let mut wire = http1::Builder::new();
        wire.title_case_headers(true)
            .auto_date_header(false)
            .header_read_timeout(None);
        // hyper needs at least 8 KiB. The space above the header limit is for the body.
        wire.max_header_size(settings.max_header_bytes)
            .max_buf_size(settings.max_header_bytes.max(64 * 1024));
        let shared = SharedHttp {
            audited_tokens: Default::default(),
            backend,
            connections: Connections::new(
                ConnectionLimits {
                    connections: MAX_CONNECTIONS,
                    // The limit is reloadable, so it is passed with each connection.
                    per_client: usize::MAX,
                    idle: IDLE_LIMIT,
                    arrival: ARRIVAL_LIMIT,
                },
                room,
            ),
            turn_away: Rejector::new(R::open_files()),
            telemetry: Telemetry::new(),
            date: DateHeader::new(),
            documents: Arc::new(documents::Documents::new::<R>(responses, results.clone())),
            long_writes: Arc::new(tokio::sync::Semaphore::new(2 * R::cores())),
            wire,
            audit,
            web: settings
                .ui
                .clone()
                .map(|site| web::WebUi::new::<R>(site, results)),
            settings,
        };
        Http {
            shared: Arc::new(shared),
            runtime: PhantomData,
        }
    }

    /// Serves one listener until [`Http::drain`] is called, with TLS if `tls` is set.
    pub async fn serve(&self, listener: R::TcpListener, tls: Option<Arc<AgentTls>>) {
        self.accept_until_drained(
            || listener.accept(),
            |(stream, client)| self.welcome(stream, client, tls.as_ref()),
        )
        .await;
    }

    /// Serves a Unix socket until [`Http::drain`] is called.
    pub async fn serve_unix(&self, connections: UnixConnections<R::UnixStream>) {
        let connections = tokio::sync::Mutex::new(connections);
        let next = || async {
            connections
                .lock()
                .await
                .next()
                .await
                .unwrap_or_else(|| Err(io::ErrorKind::NotConnected.into()))
        };
        self.accept_until_drained(next, |(stream, descriptor)| {
            self.welcome_unix(stream, descriptor)
        })
        .await;
    }

    async fn accept_until_drained<C, F: Future<Output = io::Result<C>>>(
        &self,
        next: impl Fn() -> F,
        welcome: impl Fn(C),
    ) {
        let mut finish = pin!(self.shared.connections.draining());
        let mut sweep = Box::pin(sleep::<R>(SWEEP_INTERVAL));
        // Kept across iterations: dropping it could lose an incoming connection.
        let mut accept = pin!(next());
        loop {
            tokio::select! {
                biased;
                () = &mut finish => return,
                () = &mut sweep => {
                    self.sweep();
                    sweep = Box::pin(sleep::<R>(SWEEP_INTERVAL));
                }
                accepted = &mut accept => {
                    accept.set(next());
                    match accepted {
                        Ok(connection) => welcome(connection),
                        Err(error) => {
                            tracing::warn!(%error, "http: cannot accept a connection");
                            sleep::<R>(ACCEPT_BACKOFF).await;
                        }
                    }
                }
            }
        }
    }

    fn sweep(&self) {
        let now = R::now();
        let late_after = self.shared.settings.deadline.late_after();

        self.shared.connections.sweep(now);
        self.shared.connections.wake_late_requests(now, late_after);
    }

    /// All current metrics of the agent that its filter allows.
    pub fn metrics(&self) -> Vec<Metric> {
        let SharedHttp {
            backend,
            settings,
            connections,
            telemetry,
            documents,
            ..
        } = &*self.shared;
        MetricSources {
            backend,
            settings,
            connections,
            telemetry,
            documents,
        }
        .gather(R::now(), &Rights::UNRESTRICTED)
    }

    /// The numbers of open and rejected connections, for metrics.
    pub fn connection_counts(&self) -> ConnectionCounts {
        let rejected = &self.shared.turn_away;
        ConnectionCounts {
            open: self.shared.connections.count(),
            max: MAX_CONNECTIONS,
            max_per_client: self.shared.settings.live.load().max_connections_per_client,
            over_total: rejected.total(RejectReason::AgentIsFull),
            over_per_client: rejected.total(RejectReason::TooManyOfClient),
            out_of_files: rejected.total(RejectReason::OutOfFiles),
        }
    }

    /// A weak handle, for the server's own backend to hold.
    pub fn downgrade(&self) -> impl Fn() -> Option<Http<R, B>> + Send + Sync + use<R, B> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            Some(Http {
                shared: shared.upgrade()?,
                runtime: PhantomData,
            })
        }
    }

    /// Graceful shutdown: stops accepting, finishes in-flight requests, returns the current result to blocking queries,
    /// and closes whatever is still open after the timeout.
    pub async fn drain(&self, time_limit: Duration) {
        self.shared.connections.order_all(ConnectionSignal::Finish);
        if timeout::<R, _>(time_limit, self.shared.connections.emptied())
            .await
            .is_err()
        {
            tracing::warn!(
                open = self.shared.connections.count(),
                "http: closing connections that did not finish in time"
            );
            self.shared.connections.order_all(ConnectionSignal::Cut);
            self.shared.connections.emptied().await;
        }
    }

    fn welcome(&self, stream: R::TcpStream, client: SocketAddr, tls: Option<&Arc<AgentTls>>) {
        let address = client.ip().to_canonical();
        let has_room = self.has_file_for(address, stream.descriptor());
        let per_client = self.shared.settings.live.load().max_connections_per_client;
        let reason = match self
            .shared
            .connections
            .admit_up_to(per_client, address, R::now())
        {
            Admission::Admitted(admitted) if has_room && !has_memory(&admitted, tls.is_some()) => {
                self.out_of_memory()
            }
            Admission::Admitted(admitted) if has_room => {
                match tls {
                    None => drop(R::spawn(contain(self.clone().converse(
                        plaintext::<R>(stream),
                        client,
                        admitted,
                    )))),
                    Some(tls) => drop(R::spawn(contain(self.clone().secure(
                        tls.clone(),
                        stream,
                        client,
                        admitted,
                    )))),
                }
                return;
            }
            Admission::Admitted(_) => RejectReason::OutOfFiles,
            Admission::Full => RejectReason::AgentIsFull,
            Admission::TooMany => RejectReason::TooManyOfClient,
        };
        // Over TLS an error response would need a handshake, which costs more than serving a request.
        if tls.is_none() {
            self.shared
                .turn_away
                .answer::<R>(plaintext::<R>(stream), reason);
        } else {
            self.shared.turn_away.count(reason);
        }
    }

    /// Counts a connection for which not even the reserve has room.
    fn out_of_memory(&self) -> RejectReason {
        let ledger = self.shared.connections.room().ledger();
        ledger.note_refusal(MemoryOwner::Connections);
        ledger.note_refusal(MemoryOwner::Reserve);
        RejectReason::OutOfMemory
    }

    /// Whether a new connection may keep its `descriptor`, if need be in exchange for an abandoned one.
    fn has_file_for(&self, client: IpAddr, descriptor: usize) -> bool {
        R::open_files().has_room_for_client(descriptor) || self.shared.connections.evict_for(client)
    }

    /// File permissions control who may connect, and those clients are indistinguishable. So there is no per-client
    /// limit, and they are counted apart from the loopback address that they otherwise appear as.
    fn welcome_unix(&self, stream: R::UnixStream, descriptor: usize) {
        let stream = ClientStream::<R>::Unix(stream);
        let address = Ipv4Addr::UNSPECIFIED.into();
        let has_room = self.has_file_for(address, descriptor);

        match self.shared.connections.admit(address, R::now()) {
            Admission::Admitted(admitted) if has_room && !has_memory(&admitted, false) => self
                .shared
                .turn_away
                .answer::<R>(stream, self.out_of_memory()),
            Admission::Admitted(admitted) if has_room => {
                drop(R::spawn(contain(self.clone().converse(
                    stream,
                    (Ipv4Addr::LOCALHOST, 0).into(),
                    admitted,
                ))));
            }
            Admission::Admitted(_) => self
                .shared
                .turn_away
                .answer::<R>(stream, RejectReason::OutOfFiles),
            Admission::Full | Admission::TooMany => self
                .shared
                .turn_away
                .answer::<R>(stream, RejectReason::AgentIsFull),
        }
    }

    /// Performs the TLS handshake, then serves the connection.
    async fn secure(
        self,
        tls: Arc<AgentTls>,
        stream: R::TcpStream,
        client: SocketAddr,
        admitted: AdmittedConnection,
    ) {
        let time_limit = self.shared.settings.live.load().tls_handshake;
        admitted.activity.enter(ConnectionPhase::Arriving, R::now());
        let handshake = tokio::select! {
            biased;
            handshake = Box::pin(timeout::<R, _>(time_limit, tls.accept_client(stream))) => handshake,
            () = admitted.activity.ordered(ConnectionSignal::Cut) => return,
        };

        match handshake {
            Ok(Ok(stream @ MaybeTls::Tls(_))) => {
                admitted.activity.enter(ConnectionPhase::Idle, R::now());
                tokio::select! {
                    biased;
                    why = tls.revoked(stream.issued_peer()) => tracing::debug!(%client, why, "https: connection closed"),
                    () = self.converse(ClientStream::Tcp(stream), client, admitted) => {}
                }
            }
            Ok(Ok(stream @ MaybeTls::Plain(_))) => self
                .shared
                .turn_away
                .answer::<R>(ClientStream::Tcp(stream), RejectReason::PlainToHttps),
            Ok(Err(why)) => tracing::debug!(%client, %why, "https: TLS handshake failed"),
            Err(_) => tracing::debug!(%client, "https: TLS handshake timed out"),
        }
    }

    fn converse(
        self,
        stream: ClientStream<R>,
        client: SocketAddr,
        admitted: AdmittedConnection,
    ) -> impl Future<Output = ()> {
        // A large response yields between its parts on purpose.
        let activity = admitted.activity.clone();
        absorb_own_wakes(
            move || activity.is_sending(),
            self.answer_requests(stream, client, admitted),
        )
    }

    async fn answer_requests(
        self,
        stream: ClientStream<R>,
        client: SocketAddr,
        admitted: AdmittedConnection,
    ) {
        let (shared, activity) = (&self.shared, &admitted.activity);
        activity.set_peer_port(client.port());
        let place = ParkingSlot::new();
        let mut stream = WatchedStream::<R>::new(stream, &admitted, shared.long_writes.clone());
        let is_crowded = shared.connections.count() > MAX_BUFFERED_IDLE;

        // A connection that stays silent then never gets buffers.
        if (is_crowded || activity.is_on_reserve()) && !park_idle(&mut stream, activity).await {
            return;
        }

        loop {
            if activity.fit_http(READING).is_err() {
                return shared
                    .turn_away
                    .answer::<R>(stream.into_client(), self.out_of_memory());
            }

            let idle_rule = IdleRule::new(is_crowded);
            let service = service_fn(|request: Request<Incoming>| {
                // Outside the future, which hyper need not poll at once: the connection is no longer idle.
                let brought = place.brought();
                let has_body = !request.body().is_end_stream();
                let parking = idle_rule.after_request(request.body().size_hint().exact());
                let place = &place;
                // A blocking query that cannot be parked ends at the client's EOF.
                activity.set_owes_response(!has_body || !is_blocking(&request));

                async move {
                    let reply = match brought {
                        Some(reply) => reply,
                        None => {
                            answer_at::<R, B>(place, shared, activity, client.ip(), request).await
                        }
                    };
                    place.finish::<R>(&reply, has_body, parking);
                    Ok::<_, Infallible>(reply.map(|body| body.settling_debt(activity)))
                }
            });
            // Boxed, so that a parked request does not keep its memory.
            let mut connection =
                Box::pin(shared.wire.serve_connection(TokioIo::new(stream), service));
            let turn = tokio::select! {
                biased;
                turn = place.drive::<R, _>(&mut connection, activity) => turn,
                () = activity.ordered(ConnectionSignal::Finish) => {
                    connection.as_mut().graceful_shutdown();
                    Driven::Ended(until_cut(&mut connection, activity).await)
                }
            };
            let waiting = match turn {
                Driven::Waits(waiting) => Some(waiting),
                Driven::Idle => None,
                Driven::Ended(Ok(())) if place.is_closing() => {
                    stream = Pin::into_inner(connection).into_parts().io.into_inner();
                    return linger(&mut stream, activity).await;
                }
                Driven::Ended(Ok(())) => return,
                Driven::Ended(Err(error)) if stream::is_out_of_memory(&error) => {
                    stream = Pin::into_inner(connection).into_parts().io.into_inner();
                    return shared
                        .turn_away
                        .answer::<R>(stream.into_client(), self.out_of_memory());
                }
                Driven::Ended(Err(error)) => {
                    return tracing::debug!(%client, %error, "http: connection ended");
                }
            };

            // Nothing may happen for minutes. Drop hyper's connection and its buffers, and keep the socket.
            let parts = Pin::into_inner(connection).into_parts();
            stream = parts.io.into_inner();
            stream.put_back(&parts.read_buf);
            // Pipelined bytes were copied, so this 8 KiB buffer can go too.
            drop(parts.read_buf);

            let Some(waiting) = waiting else {
                if park_idle(&mut stream, activity).await {
                    continue;
                }
                return;
            };
            let Some(reply) = waiting.answer(&mut stream, activity).await else {
                return;
            };
            // The next iteration replays the saved request head, and the service finds this response in the slot.
            place.bring(reply);
        }
    }
}

/// Finds room for a connection that has just been accepted.
fn has_memory(admitted: &AdmittedConnection, is_tls: bool) -> bool {
    if is_tls {
        admitted.activity.mark_tls();
    }
    let stage = if is_tls { READING } else { HttpStage::Parked };
    admitted.activity.fit_http(stage).is_ok()
}

fn plaintext<R: Runtime>(stream: R::TcpStream) -> ClientStream<R> {
    ClientStream::Tcp(MaybeTls::Plain(PeekedStream::new(stream)))
}

/// Answers a request. If it may block, it waits in `place`.
async fn answer_at<'a, R: Runtime, B: Backend>(
    place: &ParkingSlot<'a>,
    shared: &'a Arc<SharedHttp<B>>,
    activity: &'a Arc<ConnectionActivity>,
    client: IpAddr,
    request: Request<Incoming>,
) -> HttpReply {
    let answer = |request| {
        contain(request::answer::<R, B>(shared, activity, client, request))
            .unwrap_or_else(reply::after_panic)
    };
    if may_wait(&request) {
        let stand_in = stand_in(&request);
        return place.answer(stand_in, answer(request)).await;
    }
    answer(request).await
}

/// Lets a client finish sending a body that nobody reads, unless the server closes its connections.
async fn linger<R: Runtime>(stream: &mut WatchedStream<'_, R>, activity: &ConnectionActivity) {
    tokio::select! {
        biased;
        () = activity.ordered(ConnectionSignal::Finish) => {}
        () = Box::pin(stream.linger()) => {}
    }
}

/// Drives `connection` until its in-flight request is done or it is cut off.
async fn until_cut<C>(connection: &mut C, activity: &ConnectionActivity) -> hyper::Result<()>
where
    C: Future<Output = hyper::Result<()>> + Unpin,
{
    tokio::select! {
        biased;
        ended = connection => ended,
        () = activity.ordered(ConnectionSignal::Cut) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
