//! The answering side: one task a connection drives its reads, its handlers and its writes.

use super::counters::{Counters, count};
use super::frame::{Frame, FrameKind};
use super::hello::{self, Hello};
use super::serving::Serving;
use super::wire::FrameStream;
use super::{Caller, Handler, ListenerLimits, PeerRole, ServerStatus};
use crate::runtime::{OpenFiles, Runtime, TcpListener, TcpStream, absorb_own_wakes, sleep, timeout};
use crate::tls::{AgentTls, MaybeTls, PeekedStream, PeerAdmission};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Pause after an accept that failed: out of file descriptors, most likely, and that passes only with time.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// Places of each kind for those who connect when clients have all the descriptors that they may have.
const MAX_KEPT_PLACES: usize = 256;

/// What every connection of a listener shares.
struct ListenerSide<H> {
    hello: Hello,
    handler: H,
    limits: ListenerLimits,
    tls: Arc<AgentTls>,
    counters: Arc<Counters>,
    addresses: Mutex<BTreeMap<IpAddr, usize>>,
    kept: KeptPlaces,
}

/// Places for those who connect when clients of all kinds have all the descriptors that they may have. Only servers may
/// always stay.
struct KeptPlaces {
    /// Of whom nobody knows yet whether it is a server.
    unknown: Arc<Semaphore>,
    /// Of client agents.
    client_agents: Arc<Semaphore>,
}

impl KeptPlaces {
    fn new(files: OpenFiles) -> KeptPlaces {
        let places = || Arc::new(Semaphore::new(files.at_most(MAX_KEPT_PLACES, 16)));
        KeptPlaces { unknown: places(), client_agents: places() }
    }
}

/// Serves every connection of `listener` as the agent `hello`, secured as `tls` says. It returns when the handler's
/// status is [`ServerStatus::Closing`] and all connections are closed. When it is dropped, its connections are, too.
pub async fn serve<R: Runtime, H: Handler>(
    listener: R::TcpListener,
    hello: Hello,
    handler: H,
    (limits, tls): (impl Into<ListenerLimits>, Arc<AgentTls>),
    counters: Arc<Counters>,
) {
    let kept = KeptPlaces::new(R::open_files());
    let side = Arc::new(ListenerSide { hello, handler, limits: limits.into(), tls, counters, addresses: Mutex::default(), kept });
    let mut tasks = Tasks::<R>(FuturesUnordered::new());
    let mut status = side.handler.status();
    tokio::select! {
        biased;
        Ok(_) = status.wait_for(|status| *status == ServerStatus::Closing) => {}
        () = accept_all::<R, H>(listener, &side, &mut tasks) => {}
    }
    let _ = timeout::<R, _>(side.limits.current().silence, async { while tasks.0.next().await.is_some() {} }).await;
}

async fn accept_all<R: Runtime, H: Handler>(listener: R::TcpListener, side: &Arc<ListenerSide<H>>, tasks: &mut Tasks<R>) {
    // The accept under way is kept, not repeated, while tasks end.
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

/// The tasks of a listener's connections, ended with it.
struct Tasks<R: Runtime>(FuturesUnordered<R::JoinHandle<()>>);

impl<R: Runtime> Drop for Tasks<R> {
    fn drop(&mut self) {
        self.0.iter().for_each(R::abort);
    }
}

fn admit<R: Runtime, H: Handler>(side: &Arc<ListenerSide<H>>, stream: R::TcpStream, peer: SocketAddr, tasks: &mut Tasks<R>) {
    let Some(place) = ConnectionSlot::take(side, peer.ip()) else {
        count(&side.counters.over_limit);
        return turn_away(
            stream,
            format!("too many connections from one address (limit {})", side.limits.current().connections_per_address),
        );
    };
    let kept = match R::open_files().has_room_for_client(stream.descriptor()) {
        true => None,
        false => match side.kept.unknown.clone().try_acquire_owned() {
            Ok(kept) => Some(kept),
            Err(_) => {
                count(&side.counters.over_limit);
                return turn_away(stream, NO_FILES_LEFT.to_owned());
            }
        },
    };
    tasks.0.push(R::spawn(converse::<R, H, _>(place, stream, peer, kept)));
}

/// What an agent hears that does not speak TLS.
const PLAINTEXT: &str = "Non-TLS connection attempted with VerifyIncoming set: this server takes agents with certificates only";

/// What an agent hears that claims to be a server.
const NOT_A_SERVERS_CERTIFICATE: &str = "its certificate is not that of a server, which verify_server_hostname asks for";

/// What a client agent hears that should ask another server.
const NO_FILES_LEFT: &str = "this server has as many connections as its limit of open files allows";

/// One connection's place among those of its address.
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
        Some(ConnectionSlot { side: side.clone(), address })
    }
}

impl<H> Drop for ConnectionSlot<H> {
    fn drop(&mut self) {
        let mut addresses = self.side.addresses.lock().expect("no panic while held");
        let taken = addresses.get_mut(&self.address).expect("a place is counted while it is taken");
        *taken -= 1;
        if *taken == 0 {
            addresses.remove(&self.address);
        }
    }
}

/// Says why and closes, without waiting: a fresh stream has room for one frame, and if not there is nothing to be done.
fn turn_away<S: AsyncRead + AsyncWrite + Unpin>(stream: S, why: String) {
    let mut wire = FrameStream::new(stream, hello::MAX_HELLO_BYTES);
    wire.push(&Frame::plain(FrameKind::Refusal, 0, why.into()));
    let _ = wire.poll_write(&mut Context::from_waker(Waker::noop()));
}

/// One connection from its first byte to its end. `kept` is the place it has among those who are not known yet, if
/// there was no other.
async fn converse<R: Runtime, H: Handler, S: AsyncRead + AsyncWrite + Unpin>(
    place: ConnectionSlot<H>,
    stream: S,
    peer: SocketAddr,
    kept: Option<OwnedSemaphorePermit>,
) {
    let side = &*place.side;
    let limits = side.limits.current();
    let (mut wire, them, _place_of_client_agent) = match timeout::<R, _>(limits.handshake, meet::<R, H, S>(side, stream, kept)).await {
        Ok(Ok((wire, them, place))) => {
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
    count(&side.counters.connected);
    wire.set_limit(limits.frame);
    let caller = Caller { address: peer, role: them.role };
    let start = |id, method, body| {
        let handler = side.handler.clone();
        async move { (id, handler.handle(caller, method, body).await) }
    };
    let mut serving = Serving::<R, _, _, _>::new(wire, start, &limits, &side.counters);
    let why = absorb_own_wakes(|| false, serving.run(side.handler.status())).await;
    if serving.in_flight() > 0 {
        count(&side.counters.lost);
    }
    tracing::debug!(%peer, %why, "rpc: connection ended");
}

/// The frames of an agent's connection.
type AgentFrames<S> = FrameStream<MaybeTls<PeekedStream<S>>>;

/// Secures the connection and meets who made it. A peer in the clear hears why it is refused.
async fn meet<R: Runtime, H, S: AsyncRead + AsyncWrite + Unpin>(
    side: &ListenerSide<H>,
    stream: S,
    kept: Option<OwnedSemaphorePermit>,
) -> Result<(AgentFrames<S>, Hello, Option<OwnedSemaphorePermit>), String> {
    let (stream, admission) = side.tls.accept_agent(stream).await.map_err(|refused| refused.to_string())?;
    let mut wire = FrameStream::new(stream, hello::MAX_HELLO_BYTES);
    let (them, place) = greet::<R, H, _>(side, &mut wire, kept, admission).await?;
    Ok((wire, them, place))
}

/// Hears and answers the hello: who they are, and the place of a client agent that had to be given one that is kept.
/// The error tells why there will be no conversation.
async fn greet<R: Runtime, H, S: AsyncRead + AsyncWrite + Unpin>(
    side: &ListenerSide<H>,
    wire: &mut FrameStream<S>,
    kept: Option<OwnedSemaphorePermit>,
    admission: PeerAdmission,
) -> Result<(Hello, Option<OwnedSemaphorePermit>), String> {
    let first = wire.receive().await.map_err(|e| {
        if e.kind() == std::io::ErrorKind::InvalidData {
            count(&side.counters.malformed);
        }
        e.to_string()
    })?;
    let met = match first.kind {
        FrameKind::Hello if admission == PeerAdmission::Nobody => Err(PLAINTEXT.to_owned()),
        FrameKind::Hello if kept.is_some() => side.hello.meet(&first.body).and_then(|them| match them.role {
            PeerRole::Server => Ok((them, None)),
            PeerRole::Client => match side.kept.client_agents.clone().try_acquire_owned() {
                Ok(place) => Ok((them, Some(place))),
                Err(_) => Err(NO_FILES_LEFT.to_owned()),
            },
        }),
        FrameKind::Hello => side.hello.meet(&first.body).map(|them| (them, None)),
        other => {
            count(&side.counters.malformed);
            return Err(format!("the first frame is of kind {other:?}, not a hello"));
        }
    };
    let met = match met {
        Ok((them, _)) if admission == PeerAdmission::ClientAgents && them.role == PeerRole::Server => {
            Err(NOT_A_SERVERS_CERTIFICATE.to_owned())
        }
        met => met,
    };
    let answer = match &met {
        Ok(_) => Frame::plain(FrameKind::Hello, 0, side.hello.encode()),
        Err(text) => Frame::plain(FrameKind::Refusal, 0, text.clone().into()),
    };
    wire.send(&answer).await.map_err(|e| e.to_string())?;
    if met.is_err() {
        wire.shutdown().await;
    } else if Hello::names_newest_protocol(&first.body) {
        wire.upgrade(R::now);
    }
    met
}
