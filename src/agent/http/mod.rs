//! The HTTP server: sockets in, answers out, bounds on everything between. What it serves stands in `routes`; what it
//! knows comes from a [`Backend`].
//!
//! hyper frames the messages. The paths are Go's `ServeMux`'s and not a router's, because clients of Consul rely on its
//! redirects.

mod answer;
mod authorize;
mod backend;
mod body;
mod browser;
mod documents;
mod endpoints;
mod finish;
mod parking;
mod reply;
pub(crate) mod request;
mod routes;
mod settings;
mod stream;
mod telemetry;
mod turn_away;

pub use crate::agent::support::start_error::HeaderRefused;
pub use crate::agent::wire::{CacheStatus, PoolKind, QueryAnswer, QueryBackend, RequestError};
pub use authorize::route_permissions;
pub use backend::{AnswerSource, Backend, LeaveTrace};
pub use settings::{HttpSettings, LiveHttpSettings};

use crate::acl::Rights;
use crate::agent::support::connections::{
    Admission, AdmittedConnection, ConnectionActivity, ConnectionLimits, ConnectionSignal, Connections,
};
use crate::api::metrics::Metric;
use crate::runtime::{Runtime, TcpListener, TcpStream, UnixConnections, absorb_own_wakes, sleep, timeout};
use crate::tls::{AgentTls, MaybeTls, PeekedStream};
use endpoints::MetricSources;
use finish::DateHeader;
use futures_util::StreamExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking::{Driven, ParkingSlot, may_wait, stand_in};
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
use turn_away::{RejectReason, Rejector};

/// Connections of all clients together.
const MAX_CONNECTIONS: usize = 20_000;
/// How long a connection may be idle, and an answer wait to be taken.
const IDLE_LIMIT: Duration = Duration::from_secs(300);
/// How long a request may be under way.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(30);
/// How often that is looked at.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// After a failed accept (as a rule: no more file handles) the next is tried this much later.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The server. Clones are the same server; it may serve several sockets.
pub struct Http<R: Runtime, B: Backend> {
    shared: Arc<SharedHttp<B>>,
    runtime: PhantomData<fn() -> R>,
}

pub(crate) struct SharedHttp<B> {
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
}

impl<R: Runtime, B: Backend> Clone for Http<R, B> {
    fn clone(&self) -> Http<R, B> {
        Http { shared: self.shared.clone(), runtime: PhantomData }
    }
}

impl<R: Runtime, B: Backend> Http<R, B> {
    /// A server that serves no socket yet.
    pub fn new(settings: HttpSettings, backend: B) -> Http<R, B> {
        let mut wire = http1::Builder::new();
        wire.title_case_headers(true).auto_date_header(false).header_read_timeout(None);
        // hyper needs 8 KiB at least; what is above the header's bound is room for the body.
        wire.max_header_size(settings.max_header_bytes).max_buf_size(settings.max_header_bytes.max(64 * 1024));
        let shared = SharedHttp {
            backend,
            connections: Connections::new(ConnectionLimits {
                connections: MAX_CONNECTIONS,
                // The bound can be reloaded, so it is given with each connection.
                per_client: usize::MAX,
                idle: IDLE_LIMIT,
                arrival: ARRIVAL_LIMIT,
            }),
            turn_away: Rejector::new(R::open_files()),
            telemetry: Telemetry::new(),
            date: DateHeader::new(),
            documents: Arc::new(documents::Documents::new::<R>()),
            long_writes: Arc::new(tokio::sync::Semaphore::new(2 * R::cores())),
            wire,
            settings,
        };
        Http { shared: Arc::new(shared), runtime: PhantomData }
    }

    /// Serves one socket until [`Http::drain`] is called, in TLS if `tls` is given.
    pub async fn serve(&self, listener: R::TcpListener, tls: Option<Arc<AgentTls>>) {
        self.accept_until_drained(|| listener.accept(), |(stream, client)| self.welcome(stream, client, tls.as_ref())).await;
    }

    /// The same for a Unix socket.
    pub async fn serve_unix(&self, connections: UnixConnections<R::UnixStream>) {
        let connections = tokio::sync::Mutex::new(connections);
        let next = || async { connections.lock().await.next().await.unwrap_or_else(|| Err(io::ErrorKind::NotConnected.into())) };
        self.accept_until_drained(next, |(stream, descriptor)| self.welcome_unix(stream, descriptor)).await;
    }

    async fn accept_until_drained<C, F: Future<Output = io::Result<C>>>(&self, next: impl Fn() -> F, welcome: impl Fn(C)) {
        let mut finish = pin!(self.shared.connections.draining());
        let mut sweep = Box::pin(sleep::<R>(SWEEP_INTERVAL));
        // Kept from one round to the next: dropping it could lose a connection that is just coming in.
        let mut accept = pin!(next());
        loop {
            tokio::select! {
                biased;
                () = &mut finish => return,
                () = &mut sweep => {
                    self.shared.connections.sweep(R::now());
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

    /// All metrics of the agent that its filter lets through, as of now.
    pub fn metrics(&self) -> Vec<Metric> {
        let SharedHttp { backend, settings, connections, telemetry, documents, .. } = &*self.shared;
        MetricSources { backend, settings, connections, telemetry, documents }.gather(R::now(), &Rights::UNRESTRICTED)
    }

    /// A handle that does not keep the server alive, for its own backend to hold.
    pub fn downgrade(&self) -> impl Fn() -> Option<Http<R, B>> + Send + Sync + use<R, B> {
        let shared = Arc::downgrade(&self.shared);
        move || Some(Http { shared: shared.upgrade()?, runtime: PhantomData })
    }

    /// Stops accepting, lets requests under way finish, ends blocking queries with what there is, and closes what is
    /// still open after `patience`.
    pub async fn drain(&self, time_limit: Duration) {
        self.shared.connections.order_all(ConnectionSignal::Finish);
        if timeout::<R, _>(time_limit, self.shared.connections.emptied()).await.is_err() {
            tracing::warn!(open = self.shared.connections.count(), "http: closing connections that did not finish in time");
            self.shared.connections.order_all(ConnectionSignal::Cut);
            self.shared.connections.emptied().await;
        }
    }

    fn welcome(&self, stream: R::TcpStream, client: SocketAddr, tls: Option<&Arc<AgentTls>>) {
        let has_room = R::open_files().has_room_for_client(stream.descriptor());
        let per_client = self.shared.settings.live.load().max_connections_per_client;
        let reason = match self.shared.connections.admit_up_to(per_client, client.ip().to_canonical(), R::now()) {
            Admission::Admitted(admitted) if has_room => {
                match tls {
                    None => drop(R::spawn(self.clone().converse(plaintext::<R>(stream), client, admitted))),
                    Some(tls) => drop(R::spawn(self.clone().secure(tls.clone(), stream, client, admitted))),
                }
                return;
            }
            Admission::Admitted(_) | Admission::Full => RejectReason::AgentIsFull,
            Admission::TooMany => RejectReason::TooManyOfClient,
        };
        // In TLS, telling would take a handshake, which costs more than an answer.
        if tls.is_none() {
            self.shared.turn_away.answer::<R>(plaintext::<R>(stream), reason);
        }
    }

    /// The permissions of the socket's file say who may connect, and all who do look alike. So there is no bound for
    /// one client, and they are counted apart from those of the loopback address that they stand for otherwise.
    fn welcome_unix(&self, stream: R::UnixStream, descriptor: usize) {
        let stream = ClientStream::<R>::Unix(stream);
        match self.shared.connections.admit(Ipv4Addr::UNSPECIFIED.into(), R::now()) {
            Admission::Admitted(admitted) if R::open_files().has_room_for_client(descriptor) => {
                drop(R::spawn(self.clone().converse(stream, (Ipv4Addr::LOCALHOST, 0).into(), admitted)));
            }
            Admission::Admitted(_) | Admission::Full | Admission::TooMany => {
                self.shared.turn_away.answer::<R>(stream, RejectReason::AgentIsFull)
            }
        }
    }

    /// Agrees on TLS before anything else.
    async fn secure(self, tls: Arc<AgentTls>, stream: R::TcpStream, client: SocketAddr, admitted: AdmittedConnection) {
        let time_limit = self.shared.settings.live.load().tls_handshake;
        match Box::pin(timeout::<R, _>(time_limit, tls.accept_client(stream))).await {
            Ok(Ok(stream @ MaybeTls::Tls(_))) => {
                admitted.activity.mark_tls();
                self.converse(ClientStream::Tcp(stream), client, admitted).await
            }
            Ok(Ok(stream @ MaybeTls::Plain(_))) => self.shared.turn_away.answer::<R>(ClientStream::Tcp(stream), RejectReason::PlainToHttps),
            Ok(Err(why)) => tracing::debug!(%client, %why, "https: no handshake"),
            Err(_) => tracing::debug!(%client, "https: no handshake in time"),
        }
    }

    fn converse(self, stream: ClientStream<R>, client: SocketAddr, admitted: AdmittedConnection) -> impl Future<Output = ()> {
        // A long answer yields between its parts on purpose.
        let activity = admitted.activity.clone();
        absorb_own_wakes(move || activity.is_sending(), self.answer_requests(stream, client, admitted))
    }

    async fn answer_requests(self, stream: ClientStream<R>, client: SocketAddr, admitted: AdmittedConnection) {
        let (shared, activity) = (&*self.shared, &admitted.activity);
        let place = ParkingSlot::new();
        let mut stream = WatchedStream::<R>::new(stream, admitted.activity.clone(), shared.long_writes.clone());
        loop {
            let service = service_fn(|request| answer_at::<R, B>(&place, shared, activity, client.ip(), request));
            // In a box, for while it is parked there is none.
            let mut connection = Box::pin(shared.wire.serve_connection(TokioIo::new(stream), service));
            let turn = tokio::select! {
                biased;
                turn = place.drive(&mut connection, activity) => turn,
                () = activity.ordered(ConnectionSignal::Finish) => {
                    connection.as_mut().graceful_shutdown();
                    Driven::Ended(until_cut(&mut connection, activity).await)
                }
            };
            let waiting = match turn {
                Driven::Waits(waiting) => waiting,
                Driven::Ended(Ok(())) => return,
                Driven::Ended(Err(error)) => return tracing::debug!(%client, %error, "http: connection ended"),
            };
            // The request has to wait, perhaps for minutes. hyper's connection goes with its buffers; the socket stays.
            let parts = Pin::into_inner(connection).into_parts();
            stream = parts.io.into_inner();
            stream.put_back(&parts.read_buf);
            // What the client sent ahead was copied, so this buffer of 8 KiB is free, too.
            drop(parts.read_buf);
            let Some(reply) = waiting.answer(&mut stream, activity).await else { return };
            // The next turn reads the request's saved head once more, and finds this answer instead of making one.
            place.bring(reply);
        }
    }
}

fn plaintext<R: Runtime>(stream: R::TcpStream) -> ClientStream<R> {
    ClientStream::Tcp(MaybeTls::Plain(PeekedStream::new(stream)))
}

/// Answers a request, or sends the answer that a parked one came to.
async fn answer_at<'a, R: Runtime, B: Backend>(
    place: &ParkingSlot<'a>,
    shared: &'a SharedHttp<B>,
    activity: &'a Arc<ConnectionActivity>,
    client: IpAddr,
    request: Request<Incoming>,
) -> Result<HttpReply, Infallible> {
    if let Some(reply) = place.brought() {
        return Ok(reply);
    }
    if may_wait(&request) {
        let stand_in = stand_in(&request);
        return Ok(place.answer(stand_in, request::answer::<R, B>(shared, activity, client, request)).await);
    }
    Ok(request::answer::<R, B>(shared, activity, client, request).await)
}

/// Finishes what `connection` has under way, for as long as it may.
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
