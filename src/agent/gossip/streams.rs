//! Gossip's TCP streams. One task per stream turns frames into state machine events, and writes the outgoing frames.

use super::encryption::PoolEncryption;
use super::sources::AllowedSources;
use super::wire::{take_frame, write_frame};
use bytes::{Bytes, BytesMut};
use muster_gossip::frame::{SyncFrame, encode};
use muster_gossip::{JoinFailureKind, MAX_ACCEPTED, MAX_FRAMES_AT_ONCE, StreamEvent, StreamId};
use muster_runtime::{Runtime, TcpListener, TcpStream, sleep, timeout};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};

/// More than the state machine admits. Further connections are closed at once.
const MAX_CONNECTIONS: usize = 1280;

const _: () = assert!(
    MAX_CONNECTIONS > MAX_ACCEPTED,
    "the machine closes those it has no place for, and counts them"
);

/// The outgoing queue of one stream: twice the largest burst. On overflow the stream is closed and counted.
pub(super) const OUTGOING: usize = 2 * MAX_FRAMES_AT_ONCE;

/// Keeps a process that is out of file descriptors from spinning.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// An event from a stream's task to the driver.
#[derive(Debug)]
pub(super) struct StreamNotice {
    pub id: StreamId,
    pub event: StreamEvent,
    /// Set with [`StreamEvent::Opened`] on an accepted stream.
    pub writer: Option<StreamWriter>,
}

/// The sending end of a stream. Dropping it closes the stream after the queued frames.
#[derive(Debug)]
pub(super) struct StreamWriter(mpsc::Sender<Bytes>);

/// The peer does not read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SlowPeer;

impl StreamWriter {
    /// A queue of `room` frames.
    pub fn new(room: usize) -> (StreamWriter, mpsc::Receiver<Bytes>) {
        let (frames, outgoing) = mpsc::channel(room);
        (StreamWriter(frames), outgoing)
    }

    /// Queues a frame. It is dropped if the stream has ended, which the driver is about to learn.
    pub fn write(&self, frame: Bytes) -> Result<(), SlowPeer> {
        match self.0.try_send(frame) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(SlowPeer),
        }
    }
}

/// State shared by all stream tasks.
#[derive(Debug)]
pub(super) struct StreamContext<R: Runtime> {
    pub arrivals: mpsc::Sender<StreamNotice>,
    /// The connect and idle timeout.
    pub tcp_timeout: Duration,
    pub encryption: Arc<PoolEncryption<R>>,
}

impl<R: Runtime> Clone for StreamContext<R> {
    fn clone(&self) -> StreamContext<R> {
        StreamContext {
            arrivals: self.arrivals.clone(),
            tcp_timeout: self.tcp_timeout,
            encryption: self.encryption.clone(),
        }
    }
}

impl<R: Runtime> StreamContext<R> {
    async fn tell(&self, id: StreamId, event: StreamEvent) {
        let _the_driver_is_gone = self
            .arrivals
            .send(StreamNotice {
                id,
                event,
                writer: None,
            })
            .await;
    }
}

/// Connects, then runs the stream.
pub(super) async fn dial<R: Runtime>(
    line: StreamContext<R>,
    id: StreamId,
    to: SocketAddr,
    outgoing: mpsc::Receiver<Bytes>,
) {
    let ended = match timeout::<R, _>(line.tcp_timeout, R::tcp_connect(to)).await {
        Ok(Ok(stream)) => {
            line.tell(id, StreamEvent::Opened).await;
            return converse::<R>(line, (id, to), stream, outgoing).await;
        }
        Ok(Err(error)) => {
            let reason = format!("dial tcp {to}: {}", consul_text(&error));
            match error.kind() {
                io::ErrorKind::ConnectionRefused => StreamEvent::Refused { reason },
                _no_word_of_its_machine => StreamEvent::Closed { reason },
            }
        }
        Err(_) => StreamEvent::Closed {
            reason: format!("dial tcp {to}: i/o timeout"),
        },
    };
    line.tell(id, ended).await;
}

/// The error text that Consul operators know for a failed connection.
fn consul_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
        io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _another_of_the_system => error.to_string(),
    }
}

/// Accepts connections forever, and numbers them.
pub(super) async fn accept<R: Runtime>(
    line: StreamContext<R>,
    listener: R::TcpListener,
    sources: AllowedSources,
) {
    let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    // Reserved descriptors keep gossip working when HTTP clients have used up theirs.
    let kept_room = Arc::new(Semaphore::new(R::open_files().at_most(MAX_CONNECTIONS, 8)));
    let mut number = 0;
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "gossip connection not accepted");
                sleep::<R>(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        if !sources.admits_connection(peer, R::now) {
            continue;
        }

        let room = if R::open_files().has_room_for_client(stream.descriptor()) {
            &room
        } else {
            &kept_room
        };
        let Ok(place) = room.clone().try_acquire_owned() else {
            continue;
        };
        number += 1;
        let (id, line) = (StreamId::Accepted(number), line.clone());
        drop(R::spawn(async move {
            let (writer, outgoing) = StreamWriter::new(OUTGOING);
            let opened = StreamNotice {
                id,
                event: StreamEvent::Opened,
                writer: Some(writer),
            };
            if line.arrivals.send(opened).await.is_ok() {
                converse::<R>(line, (id, peer), stream, outgoing).await;
            }
            drop(place);
        }));
    }
}

/// Runs a stream until either side closes it. The state machine closes it by dropping the writer; queued frames are
/// still sent.
async fn converse<R: Runtime>(
    line: StreamContext<R>,
    (id, peer): (StreamId, SocketAddr),
    mut stream: R::TcpStream,
    mut outgoing: mpsc::Receiver<Bytes>,
) {
    let timed_out = || (JoinFailureKind::Other, "i/o timeout".to_owned());
    let closed = || {
        let reason = "connection closed by the other side".to_owned();
        (JoinFailureKind::ConnectionClosed, reason)
    };

    let mut arrived = BytesMut::new();
    let (kind, reason) = loop {
        match take_frame(&mut arrived) {
            Ok(Some(frame)) => match line.encryption.incoming(frame) {
                Ok(frame) => {
                    line.tell(id, StreamEvent::Frame(frame)).await;
                    continue;
                }
                Err(why) => {
                    line.encryption.complain(peer, &why);
                    if matches!(id, StreamId::Accepted(_)) {
                        turn_away(&line, &mut stream, &why).await;
                    }
                    break (line.encryption.kind_of_rejection(), why);
                }
            },
            Ok(None) => {}
            Err(reason) => break (JoinFailureKind::NoGossipPort, reason),
        }
        tokio::select! {
            biased;
            frame = outgoing.recv() => match frame {
                Some(frame) => match timeout::<R, _>(line.tcp_timeout, write_frame(&mut stream, &line.encryption.outgoing(&frame))).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => break (JoinFailureKind::Other, error.to_string()),
                    Err(_) => break timed_out(),
                },
                None => {
                    let _lost_either_way = timeout::<R, _>(line.tcp_timeout, stream.shutdown()).await;
                    return;
                }
            },
            read = timeout::<R, _>(line.tcp_timeout, stream.read_buf(&mut arrived)) => match read {
                Ok(Ok(0)) => break closed(),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => break (JoinFailureKind::Other, error.to_string()),
                Err(_) => break timed_out(),
            },
        }
    };
    line.tell(id, StreamEvent::Failed { kind, reason }).await;
}

/// Replies to a peer with the wrong key, or with none. It cannot decrypt the reply, but can tell what is wrong, so both
/// sides log the cause.
async fn turn_away<R: Runtime>(line: &StreamContext<R>, stream: &mut R::TcpStream, why: &str) {
    let refusal = encode(&SyncFrame::Refused {
        reason: why.to_owned(),
    });
    let answer = async {
        write_frame(stream, &line.encryption.outgoing(&refusal)).await?;
        stream.shutdown().await
    };
    let _it_may_be_gone = timeout::<R, _>(line.tcp_timeout, answer).await;
}
