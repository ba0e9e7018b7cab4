//! The part of HTTP/2 that checks need: a PING (RFC 9113, section 6.7), or one gRPC call.

use super::tls::{self, ApplicationProtocol, TlsError};
use super::{ProbeSetting, RunLimits, critical, passing};
use bytes::Bytes;
use h2::client::{Builder, Connection, SendRequest};
use h2::{Ping, PingPong};
use muster_health::CheckResult;
use muster_model::TlsProbe;
use muster_runtime::{Runtime, timeout};
use muster_tls::MaybeTls;
use std::fmt;
use std::future::Future;
use std::pin::pin;

const MAX_HEADERS_BYTES: u32 = 16 * 1024;

/// The flow control window, in bytes.
const WINDOW: u32 = 64 * 1024;

/// An HTTP/2 connection. It makes progress only inside [`Http2Connection::during`].
pub struct Http2Connection<S> {
    pub requests: SendRequest<Bytes>,
    connection: Connection<MaybeTls<S>, Bytes>,
}

impl<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin> Http2Connection<S> {
    /// Performs the HTTP/2 handshake.
    pub async fn begin(wire: MaybeTls<S>) -> Result<Http2Connection<S>, h2::Error> {
        let mut builder = Builder::new();
        builder
            .enable_push(false)
            .max_header_list_size(MAX_HEADERS_BYTES)
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW);
        let (requests, connection) = builder.handshake(wire).await?;
        Ok(Http2Connection {
            requests,
            connection,
        })
    }

    fn pings(&mut self) -> PingPong {
        self.connection.ping_pong().expect("asked for once")
    }

    /// Drives the connection until `exchange` completes. `None` if the connection ends first.
    pub async fn during<T>(self, exchange: impl Future<Output = T>) -> Option<T> {
        let mut exchange = pin!(exchange);
        let ended = tokio::select! {
            biased;
            done = &mut exchange => return Some(done),
            ended = self.connection => ended,
        };
        // `exchange` reports the end of the connection with a better error.
        drop(ended);
        tokio::select! {
            biased;
            done = &mut exchange => Some(done),
            () = std::future::ready(()) => None,
        }
    }
}

#[derive(Debug)]
enum PingError {
    Connect(TlsError),
    Begin(h2::Error),
    Ping(h2::Error),
    Ended,
}

/// Sends a PING and waits for its acknowledgement.
pub async fn run<R: Runtime>(
    addr: &str,
    tls: Option<&TlsProbe>,
    bounds: RunLimits,
    setting: &ProbeSetting,
) -> CheckResult {
    match timeout::<R, _>(bounds.timeout, ping::<R>(addr, tls, setting)).await {
        Ok(Ok(())) => passing("HTTP2 ping was successful"),
        Ok(Err(PingError::Connect(cause))) => {
            critical(format!("Failed to dial to {addr}: {cause}"))
        }
        Ok(Err(PingError::Begin(cause))) => critical(format!(
            "Failed to create client connection {}",
            Http2Error(&cause)
        )),
        Ok(Err(PingError::Ping(cause))) => {
            critical(format!("HTTP2 ping failed: {}", Http2Error(&cause)))
        }
        Ok(Err(PingError::Ended)) => critical("HTTP2 ping failed: EOF"),
        Err(_) => critical("HTTP2 ping failed: context deadline exceeded"),
    }
}

async fn ping<R: Runtime>(
    addr: &str,
    tls: Option<&TlsProbe>,
    setting: &ProbeSetting,
) -> Result<(), PingError> {
    let wire = tls::connect::<R>(addr, tls, ApplicationProtocol::Http2, &setting.tls)
        .await
        .map_err(PingError::Connect)?;
    let mut spoken = Http2Connection::begin(wire)
        .await
        .map_err(PingError::Begin)?;
    let mut pings = spoken.pings();
    match spoken.during(pings.ping(Ping::opaque())).await {
        Some(Ok(_)) => Ok(()),
        Some(Err(cause)) => Err(PingError::Ping(cause)),
        None => Err(PingError::Ended),
    }
}

/// Formats an HTTP/2 error for a check's output.
pub struct Http2Error<'a>(pub &'a h2::Error);

impl fmt::Display for Http2Error<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.get_io() {
            Some(cause) => f.write_str(&muster_runtime::os_text(cause)),
            None => self.0.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::seconds;
    use super::super::tests::servers::{SERVER, acceptor, found, unverified, verified};
    use muster_model::{CheckStatus, Probe, TlsProbe};
    use std::net::SocketAddr;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn ping(tls: Option<TlsProbe>) -> impl FnOnce(SocketAddr) -> Probe {
        move |at| Probe::H2Ping {
            addr: at.to_string(),
            tls,
        }
    }

    /// A minimal HTTP/2 server.
    async fn answer(stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
        let mut connection = h2::server::handshake(stream).await.expect("speaks HTTP/2");
        while connection.accept().await.is_some() {}
    }

    #[test]
    fn an_acknowledged_ping_passes_in_plaintext_and_in_tls() {
        let plain = found(answer, ping(None), seconds(10));
        assert_eq!(
            (plain.status, plain.output.as_str()),
            (CheckStatus::Passing, "HTTP2 ping was successful")
        );
        for tls in [verified("localhost"), unverified()] {
            let acceptor = acceptor(SERVER, &[b"h2"]);
            let serve = move |stream| {
                let acceptor = acceptor.clone();
                async move { answer(acceptor.accept(stream).await.expect("agrees")).await }
            };
            assert_eq!(
                found(serve, ping(Some(tls)), seconds(10)).output,
                "HTTP2 ping was successful"
            );
        }
    }

    #[test]
    fn no_acknowledgement_is_critical() {
        let garbage = |mut stream: tokio::net::TcpStream| async move {
            drop(stream.write_all(&[0x55; 64]).await)
        };
        let verdict = found(garbage, ping(None), seconds(10));
        assert_eq!(verdict.status, CheckStatus::Critical);
        assert!(
            verdict.output.starts_with("HTTP2 ping failed: "),
            "{}",
            verdict.output
        );
        let hangs_up = found(
            |stream| async move { drop(stream) },
            ping(None),
            seconds(10),
        );
        assert!(
            hangs_up.status == CheckStatus::Critical
                && hangs_up.output.starts_with("HTTP2 ping failed: "),
            "{}",
            hangs_up.output
        );
        let silence = |mut stream: tokio::net::TcpStream| async move {
            while stream.read(&mut [0; 512]).await.is_ok_and(|n| n > 0) {}
        };
        let verdict = found(silence, ping(None), Duration::from_millis(200));
        assert_eq!(
            (verdict.status, verdict.output.as_str()),
            (
                CheckStatus::Critical,
                "HTTP2 ping failed: context deadline exceeded"
            )
        );
        let refused = super::super::tests::on_tokio(
            &Probe::H2Ping {
                addr: "127.0.0.1:1".into(),
                tls: None,
            },
            seconds(5),
            4096,
        );
        assert_eq!(
            refused.output,
            "Failed to dial to 127.0.0.1:1: dial tcp 127.0.0.1:1: connect: connection refused"
        );
    }
}
