//! One request and its reply on an enrollment connection. The peer is not authenticated yet, so it gets none of the
//! buffers and concurrency of RPC.

use super::frame::{Frame, FrameKind};
use super::source::SourceAddress;
use super::wire::FrameStream;
use super::{Handler, transfer_time};
use bytes::Bytes;
use muster_model::PrivateScalar;
use muster_runtime::{Runtime, os_text, timeout};
use muster_tls::{AgentTls, EnrollmentTrust, MaybeTls, PublicPoint, handshake_text};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Leaves room for a large JWT.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// Leaves room for a full revocation list.
const MAX_REPLY_BYTES: usize = 2 << 20;
/// Allows for one lost SYN on the longest supported link. An agent with an expired certificate serves nothing while it
/// waits for a dead server.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_600);
/// Includes the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A server may wait for a leader and fetch a JWT's keys before it replies.
const REPLY_DELAY: Duration = Duration::from_secs(20);

fn reply_timeout() -> Duration {
    REPLY_DELAY + transfer_time(MAX_REPLY_BYTES)
}

/// Sends `body` to the server at `to`, with proof that this agent holds `key`. The error is a message for operators.
pub async fn enroll<R: Runtime>(
    tls: &AgentTls,
    to: SocketAddr,
    key: &PrivateScalar,
    trust: EnrollmentTrust<'_>,
    body: Bytes,
) -> Result<Bytes, String> {
    enroll_from::<R>(SourceAddress::default(), tls, to, key, trust, body).await
}

/// Like [`enroll`], dialing from `source`.
pub async fn enroll_from<R: Runtime>(
    source: SourceAddress,
    tls: &AgentTls,
    to: SocketAddr,
    key: &PrivateScalar,
    trust: EnrollmentTrust<'_>,
    body: Bytes,
) -> Result<Bytes, String> {
    if body.len() > MAX_REQUEST_BYTES {
        return Err(format!(
            "the request has {} bytes, and the limit is {MAX_REQUEST_BYTES}",
            body.len()
        ));
    }
    let dial = async {
        let connected = timeout::<R, _>(CONNECT_TIMEOUT, source.connect::<R>(to)).await;
        let stream = connected
            .map_err(|late| late.to_string())?
            .map_err(|error| os_text(&error))?;
        tls.enroll(stream, to.ip(), key, trust).await
    };
    let mut wire = FrameStream::new(
        timeout::<R, _>(DIAL_TIMEOUT, dial)
            .await
            .map_err(|late| late.to_string())??,
        MAX_REPLY_BYTES,
    );
    let exchange = async {
        wire.send(&Frame::plain(FrameKind::Hello, 0, body)).await?;
        // A server that has lost power closes no connection, so only a reply that has begun gets the whole timeout.
        match timeout::<R, _>(
            REPLY_DELAY + transfer_time(MAX_REQUEST_BYTES),
            wire.receive(),
        )
        .await
        {
            Ok(reply) => reply,
            Err(_) if wire.is_receiving() => wire.receive().await,
            Err(_) => Err(std::io::ErrorKind::TimedOut.into()),
        }
    };
    let reply = timeout::<R, _>(reply_timeout(), exchange)
        .await
        .map_err(|late| late.to_string())?
        .map_err(|error| handshake_text(&error))?;
    if reply.kind == FrameKind::Hello {
        Ok(reply.body)
    } else {
        Err(String::from_utf8_lossy(&reply.body).into_owned())
    }
}

/// A connection whose request has arrived.
pub(super) struct PendingEnrollment<S> {
    wire: FrameStream<MaybeTls<S>>,
    key: PublicPoint,
    body: Bytes,
}

impl<S: AsyncRead + AsyncWrite + Unpin> PendingEnrollment<S> {
    pub(super) async fn receive(stream: MaybeTls<S>) -> Result<PendingEnrollment<S>, String> {
        let key = stream
            .peer_certificate()
            .and_then(|own| PublicPoint::in_certificate(own))
            .ok_or("enrollment needs a P-256 key")?;
        let mut wire = FrameStream::new(stream, MAX_REQUEST_BYTES);
        let body = wire
            .receive()
            .await
            .map_err(|error| error.to_string())?
            .body;
        Ok(PendingEnrollment { wire, key, body })
    }

    pub(super) async fn answer<R: Runtime>(mut self, handler: &impl Handler, peer: SocketAddr) {
        let exchange = async {
            let reply = match handler.enroll(peer, self.key, self.body).await {
                Ok(body) => Frame::plain(FrameKind::Hello, 0, body),
                Err(why) => Frame::plain(FrameKind::Refusal, 0, why.into()),
            };
            if self.wire.send(&reply).await.is_ok() {
                self.wire.shutdown().await;
            }
        };
        // The agent retries.
        let _ = timeout::<R, _>(reply_timeout(), exchange).await;
    }
}
