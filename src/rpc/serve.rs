//! The RPC server. One task per connection drives its reads, handlers and writes.
//!
//! Raft shares its port with all other calls, but not its connections. So a server's first request shows on which
//! [`Executor`] its connection belongs. Those of client agents always belong on the main one.

use super::checksum::{checked_hello, verify_hello};
use super::counters::{Counters, count};
use super::enrollment::PendingEnrollment;
use super::frame::{Frame, FrameKind};
use super::guard::ClusterGuard;
use super::hello::{self, Hello};
use super::serving::Serving;
use super::wire::FrameStream;
use super::{Caller, Handler, ListenerLimits, PeerRole, ServerStatus};
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_runtime::Incidents;
use muster_runtime::panics::{RequestPanic, contain};
use muster_runtime::{
    Executor, OpenFiles, Runtime, TaskPlacement, TcpListener, TcpStream, absorb_own_wakes, movable,
    sleep, timeout,
};
use muster_tls::{AgentTls, MaybeTls, PeekedStream, PeerAdmission};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// Reserved slots of each kind, for when clients have used up their file descriptors or memory.
const MAX_KEPT_PLACES: usize = 256;

/// The memory of a connection's task and socket, besides its buffers.
const CONNECTION_BYTES: usize = 8 << 10;
/// What TLS adds.
const TLS_BYTES: usize = 12 << 10;
/// The read buffer of a handshake.
const HANDSHAKE_BYTES: usize = 16 << 10;

/// State shared by all connections of a listener.
struct ListenerSide<H> {
    guard: Arc<ClusterGuard>,
    hello: Hello,
    handler: H,
    limits: ListenerLimits,
    tls: Arc<AgentTls>,
    counters: Arc<Counters>,
    addresses: Mutex<BTreeMap<IpAddr, usize>>,
    kept: KeptPlaces,
}

/// What the clients have used up.
#[derive(Debug, Clone, Copy)]
enum Shortage {
    OpenFiles,
    Memory,
}

/// One of the [`KeptPlaces`].
struct KeptPlace {
    shortage: Shortage,
    _permit: OwnedSemaphorePermit,
}

impl<H> ListenerSide<H> {
    /// Takes one of `places`, or returns the error for a client agent that should switch to another server.
    fn keep_place<R: Runtime>(
        &self,
        places: &Arc<Semaphore>,
        shortage: Shortage,
    ) -> Result<KeptPlace, String> {
        if let Ok(_permit) = places.clone().try_acquire_owned() {
            return Ok(KeptPlace { shortage, _permit });
        }

        let limit = match shortage {
            Shortage::OpenFiles => {
                count(&self.counters.out_of_files);
                "limit of open files"
            }
            Shortage::Memory => {
                R::ledger().note_refusal(MemoryOwner::Connections);
                "memory limit"
            }
        };
        Err(format!(
            "this server has as many connections as its {limit} allows"
        ))
    }
}

/// Reserved slots for a [`Shortage`]. Only servers are always admitted.
struct KeptPlaces {
    /// For peers that have not sent their hello yet.
    unknown: Arc<Semaphore>,
    client_agents: Arc<Semaphore>,
}

impl KeptPlaces {
    fn new(files: OpenFiles) -> KeptPlaces {
        let places = || Arc::new(Semaphore::new(files.at_most(MAX_KEPT_PLACES, 16)));
        KeptPlaces {
            unknown: places(),
            client_agents: places(),
        }
    }
}

/// Serves all connections of `listener` as the agent `hello`, with `tls`. It returns when the handler's status is
/// [`ServerStatus::Closing`] and all connections have closed. Dropping it closes them.
pub async fn serve<R: Runtime, H: Handler>(
    listener: R::TcpListener,
    hello: Hello,
    handler: H,
    (limits, tls): (impl Into<ListenerLimits>, Arc<AgentTls>),
    counters: Arc<Counters>,
) {
    let guard = Arc::new(ClusterGuard::anonymous(Incidents::new::<R>()));
    serve_guarded::<R, H>(listener, hello, handler, (limits, tls), counters, guard).await;
}

/// [`serve`], for the requests that `guard` admits.
pub async fn serve_guarded<R: Runtime, H: Handler>(
    listener: R::TcpListener,
    hello: Hello,
    handler: H,
    (limits, tls): (impl Into<ListenerLimits>, Arc<AgentTls>),
    counters: Arc<Counters>,
    guard: Arc<ClusterGuard>,
) {
    let kept = KeptPlaces::new(R::open_files());
    let side = Arc::new(ListenerSide {
        guard,
        hello,
        handler,
        limits: limits.into(),
        tls,
        counters,
        addresses: Mutex::default(),
        kept,
    });
    let mut tasks = Tasks::<R>(FuturesUnordered::new());
    let mut status = side.handler.status();
    tokio::select! {
        biased;
        Ok(_) = status.wait_for(|status| *status == ServerStatus::Closing) => {}
        () = accept_all::<R, H>(listener, &side, &mut tasks) => {}
    }
    let _ = timeout::<R, _>(side.limits.current().silence, async {
        while tasks.0.next().await.is_some() {}
    })
    .await;
}

async fn accept_all<R: Runtime, H: Handler>(
    listener: R::TcpListener,
    side: &Arc<ListenerSide<H>>,
    tasks: &mut Tasks<R>,
) {
    // Kept across iterations, so that a finishing task does not cancel it.
    let mut accept = pin!(listener.accept());
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.0.next() => {}
            accepted = &mut accept => {
                match accepted {
                    Ok((stream, peer)) => admit::<R, H>(side, stream, peer, tasks),
                    Err(e) => {
                        tracing::warn!(error = %e, "rpc: cannot accept a connection");
                        sleep::<R>(ACCEPT_AGAIN).await;
                    }
                }
                accept.set(listener.accept());
            }
        }
    }
}

/// A listener's connection tasks, aborted on drop.
struct Tasks<R: Runtime>(FuturesUnordered<R::JoinHandle<Result<(), RequestPanic>>>);

impl<R: Runtime> Drop for Tasks<R> {
    fn drop(&mut self) {
        self.0.iter().for_each(R::abort);
    }
}

fn admit<R: Runtime, H: Handler>(
    side: &Arc<ListenerSide<H>>,
    stream: R::TcpStream,
    peer: SocketAddr,
    tasks: &mut Tasks<R>,
) {
    if !side.tls.refuses_plaintext()
        && let Err(why) = side.handler.check_source(peer.ip())
    {
        return turn_away(&side.tls, stream, why);
    }

    let Some(place) = ConnectionSlot::take(side, peer.ip()) else {
        count(&side.counters.over_limit);
        return turn_away(
            &side.tls,
            stream,
            format!(
                "too many connections from one address (limit {})",
                side.limits.current().connections_per_address
            ),
        );
    };
    let ledger = R::ledger();
    let bytes = CONNECTION_BYTES + HANDSHAKE_BYTES;
    let shortage = if !R::open_files().has_room_for_client(stream.descriptor()) {
        Some(Shortage::OpenFiles)
    } else if !ledger.may_grow(MemoryOwner::Connections, bytes) {
        Some(Shortage::Memory)
    } else {
        None
    };

    let kept = shortage.map(|shortage| side.keep_place::<R>(&side.kept.unknown, shortage));
    let kept = match kept.transpose() {
        Ok(kept) => kept,
        Err(why) => return turn_away(&side.tls, stream, why),
    };
    let charge = ledger.charge(MemoryOwner::Connections, bytes);

    let executor = match side.handler.has_server_at(peer.ip().to_canonical()) {
        true => Executor::Control,
        false => Executor::Main,
    };
    let conversation = movable::<R, _>(executor, move |placement| {
        contain(converse::<R, H>(
            place, stream, peer, kept, charge, placement,
        ))
    });
    tasks.0.push(R::spawn_on(executor, conversation));
}

/// The error for an agent that connects in plaintext.
const PLAINTEXT: &str = "Non-TLS connection attempted with VerifyIncoming set: this server takes agents with certificates only";

/// The error for an agent that claims to be a server without a server's certificate.
const NOT_A_SERVERS_CERTIFICATE: &str =
    "its certificate is not that of a server, which verify_server_hostname asks for";

/// Counts a connection towards its address's limit.
struct ConnectionSlot<H> {
    side: Arc<ListenerSide<H>>,
    address: IpAddr,
}

impl<H> ConnectionSlot<H> {
    fn take(side: &Arc<ListenerSide<H>>, address: IpAddr) -> Option<ConnectionSlot<H>> {
        let mut addresses = side.addresses.lock().expect("no panic while held");
        let taken = addresses.entry(address).or_default();
        if *taken >= side.limits.current().connections_per_address {
            return None;
        }
        *taken += 1;
        Some(ConnectionSlot {
            side: side.clone(),
            address,
        })
    }
}

impl<H> Drop for ConnectionSlot<H> {
    fn drop(&mut self) {
        let mut addresses = self.side.addresses.lock().expect("no panic while held");
        let taken = addresses
            .get_mut(&self.address)
            .expect("a place is counted while it is taken");
        *taken -= 1;
        if *taken == 0 {
            addresses.remove(&self.address);
        }
    }
}

/// Sends the reason and closes, without waiting. A new stream has buffer space for one frame.
fn turn_away<S: AsyncRead + AsyncWrite + Unpin>(tls: &AgentTls, stream: S, why: String) {
    // The peer would take the plaintext for a failed handshake, and blame the certificates.
    if tls.refuses_plaintext() {
        return;
    }

    let mut wire = FrameStream::new(stream, hello::MAX_HELLO_BYTES);
    wire.push(&Frame::plain(FrameKind::Refusal, 0, why.into()));
    let _ = wire.poll_write(&mut Context::from_waker(Waker::noop()));
}

/// Serves one connection to its end. `kept` is its reserved slot, if it needed one.
async fn converse<R: Runtime, H: Handler>(
    place: ConnectionSlot<H>,
    mut stream: R::TcpStream,
    peer: SocketAddr,
    kept: Option<KeptPlace>,
    mut charge: MemoryCharge,
    placement: TaskPlacement,
) {
    stream.adopt();

    let side = &*place.side;
    let limits = side.limits.current();

    let (mut wire, them, _place_of_client_agent) =
        match timeout::<R, _>(limits.handshake, meet::<R, H, _>(side, stream, peer, kept)).await {
            Ok(Ok(AcceptedPeer::Enrolling(request, _place))) => {
                placement.move_to(Executor::Main).await;
                return Box::pin(request.answer::<R>(&side.handler, peer)).await;
            }
            Ok(Ok(AcceptedPeer::Agent(wire, them, place))) => {
                tracing::debug!(%peer, node = %them.node, role = ?them.role, "rpc: connected");
                (wire, them, place)
            }
            Ok(Err(why)) => {
                count(&side.counters.refused);
                return tracing::warn!(%peer, %why, "rpc: connection refused");
            }
            Err(_) => {
                count(&side.counters.refused);
                return tracing::debug!(%peer, "rpc: handshake timed out");
            }
        };
    let is_tls = matches!(wire.stream(), MaybeTls::Tls(_));
    charge.resize(CONNECTION_BYTES + usize::from(is_tls) * TLS_BYTES);

    count(&side.counters.connected);
    wire.set_limit(limits.frame);
    wire.set_chunked_limit(limits.max_request(them.role));
    let caller = Caller {
        address: peer,
        role: them.role,
    };
    let start = |id, method, body| {
        let handler = side.handler.clone();
        async move {
            super::room_for_reply().await;
            (id, handler.handle(caller, method, body).await)
        }
    };
    let revoked = side.tls.revoked(wire.stream().issued_peer());
    let mut serving =
        Serving::<R, _, _>::new(wire, start, &limits, &side.counters, &side.guard, peer);
    let executor_of = |method| match them.role {
        PeerRole::Server => side.handler.executor_of(method),
        PeerRole::Client => Executor::Main,
    };
    let running = serving.run(side.handler.status(), &placement, &executor_of);
    let why = tokio::select! {
        biased;
        why = revoked => why,
        why = absorb_own_wakes(|| false, running) => why,
    };
    count(&side.counters.closed);
    if serving.in_flight() > 0 {
        count(&side.counters.lost);
    }
    tracing::debug!(%peer, %why, "rpc: connection ended");
}

pub(super) type AgentFrames<S> = FrameStream<MaybeTls<PeekedStream<S>>>;

/// A connection after its handshakes, with its reserved slot if it needed one.
enum AcceptedPeer<S> {
    Agent(AgentFrames<S>, Hello, Option<KeptPlace>),
    Enrolling(PendingEnrollment<PeekedStream<S>>, Option<KeptPlace>),
}

/// Performs the TLS and hello handshakes. A plaintext peer is told why it is rejected.
async fn meet<R: Runtime, H, S: AsyncRead + AsyncWrite + Unpin>(
    side: &ListenerSide<H>,
    stream: S,
    peer: SocketAddr,
    kept: Option<KeptPlace>,
) -> Result<AcceptedPeer<S>, String> {
    let (stream, admission) = side
        .tls
        .accept_agent(stream)
        .await
        .map_err(|refused| refused.to_string())?;
    if admission == PeerAdmission::Enrollment {
        return Ok(AcceptedPeer::Enrolling(
            PendingEnrollment::receive(stream).await?,
            kept,
        ));
    }
    let mut wire = FrameStream::new(stream, hello::MAX_HELLO_BYTES);
    let (them, place) = greet::<R, H, _>(side, &mut wire, peer, kept, admission).await?;
    Ok(AcceptedPeer::Agent(wire, them, place))
}

/// Reads and answers the hello. Returns the peer's identity, and a client agent's reserved slot if it needed one. The
/// error is the reason for rejecting it.
async fn greet<R: Runtime, H, S: AsyncRead + AsyncWrite + Unpin>(
    side: &ListenerSide<H>,
    wire: &mut FrameStream<MaybeTls<S>>,
    peer: SocketAddr,
    kept: Option<KeptPlace>,
    admission: PeerAdmission,
) -> Result<(Hello, Option<KeptPlace>), String> {
    let first = wire.receive().await.map_err(|e| {
        if e.kind() == std::io::ErrorKind::InvalidData {
            count(&side.counters.malformed);
        }
        e.to_string()
    })?;
    if first.kind == FrameKind::Hello {
        verify_hello(&first).map_err(|error| {
            count(&side.counters.malformed);
            side.guard.note_frame_error(peer, error);
            error.to_string()
        })?;
    }

    let met = match first.kind {
        FrameKind::Hello if admission == PeerAdmission::Nobody => Err(PLAINTEXT.to_owned()),
        FrameKind::Hello if admission == PeerAdmission::Revoked => {
            Err("the certificate of this node is revoked".to_owned())
        }
        FrameKind::Hello if let Some(KeptPlace { shortage, .. }) = kept => side
            .hello
            .meet(&first.body)
            .and_then(|them| match them.role {
                PeerRole::Server => Ok((them, None)),
                PeerRole::Client => {
                    let place = side.keep_place::<R>(&side.kept.client_agents, shortage)?;
                    Ok((them, Some(place)))
                }
            }),
        FrameKind::Hello => side.hello.meet(&first.body).map(|them| (them, None)),
        other => {
            count(&side.counters.malformed);
            return Err(format!("the first frame is of kind {other:?}, not a hello"));
        }
    };
    let met = match met {
        Ok((them, _))
            if admission == PeerAdmission::ClientAgents && them.role == PeerRole::Server =>
        {
            Err(NOT_A_SERVERS_CERTIFICATE.to_owned())
        }
        met => met,
    };
    let answer = match &met {
        Ok(_) => checked_hello(side.hello.encode()),
        Err(text) => Frame::plain(FrameKind::Refusal, 0, text.clone().into()),
    };
    wire.send(&answer).await.map_err(|e| e.to_string())?;
    if met.is_err() {
        wire.shutdown().await;
    } else {
        wire.end_handshake(R::now);
    }
    met
}
