//! The HTTP client for Consul's servers. It repeats only requests that Consul has rate-limited.

use super::connections::{ConnectionBudget, RequestClass, WatchLedger};
use crate::checks::dial;
use crate::cluster::cloud_client::tls_from_memory;
use bytes::Bytes;
use http::uri::Authority;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use muster_config::TlsFiles;
use muster_logic::migration::exchange::{ConsulIndex, ConsulRequest, ConsulResponse};
use muster_model::simulation::if_planted;
use muster_model::{Backoff, Instant, Secret, quote, without_credentials};
use muster_runtime::{Runtime, sleep, timeout, watch};
use muster_state::migration::MigrationSource;
use muster_tls::{MaybeTls, ServerTrust, handshake_text};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Consul holds a request for up to 7 s during an election.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for each byte of a request: 1 Mbit/s.
const BYTE_TIME: Duration = Duration::from_micros(8);
/// A write on a connection that the other end has dropped has an unknown outcome, so only fresh ones are reused.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A server answers the heartbeat by itself, even during an election.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);
/// For the mover's requests: the wait for a connection, and the retries of one that is rate-limited.
const MOVER_PATIENCE: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const TIMEOUT: &str = "timeout";
const MAX_ADDRESSES: usize = 16;
/// A snapshot is the largest response.
const MAX_BODY_BYTES: usize = 2 << 30;

type ConsulConnection = SendRequest<Full<Bytes>>;

/// Why a request has no response.
#[derive(Debug, Clone, thiserror::Error)]
#[doc(hidden)]
pub enum ConsulError {
    #[error("cannot reach Consul at {0}")]
    NotSent(String),
    #[error("no response from Consul at {0}")]
    Lost(String),
    #[error(
        "busy: all connections that Consul's limits.http_max_conns_per_client allows are in use"
    )]
    Busy,
}

impl From<ConsulError> for String {
    fn from(error: ConsulError) -> String {
        error.to_string()
    }
}

#[doc(hidden)]
pub struct ConsulClient<R: Runtime> {
    pub(super) source: MigrationSource,
    servers: Vec<(Authority, Option<Arc<ClientConfig>>)>,
    /// The server in use, and its idle connections.
    pool: Mutex<(usize, Vec<(Instant, ConsulConnection)>)>,
    pub(super) budget: ConnectionBudget<R>,
    /// How often each server was found dead.
    deaths: watch::Sender<[u64; MAX_ADDRESSES]>,
}

impl<R: Runtime> ConsulClient<R> {
    pub async fn new(source: MigrationSource) -> Result<ConsulClient<R>, String> {
        ConsulClient::with_ledger(source, Arc::default()).await
    }

    /// A client for just one of the addresses of `source`.
    pub(super) async fn at(
        source: &MigrationSource,
        address: &str,
    ) -> Result<ConsulClient<R>, String> {
        let addresses = vec![address.to_owned()];
        ConsulClient::new(MigrationSource {
            addresses,
            ..source.clone()
        })
        .await
    }

    pub(super) async fn with_ledger(
        source: MigrationSource,
        ledger: Arc<WatchLedger>,
    ) -> Result<ConsulClient<R>, String> {
        if !(1..=MAX_ADDRESSES).contains(&source.addresses.len()) {
            return Err(format!(
                "{} addresses are given, and there must be 1 to {MAX_ADDRESSES}",
                source.addresses.len()
            ));
        }
        let mut servers = Vec::new();
        for address in &source.addresses {
            let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
            let authority = rest.trim_end_matches('/').parse::<Authority>().ok();
            let authority = authority.filter(|at| {
                at.port().is_some() && !rest.contains('@') && matches!(scheme, "http" | "https")
            });
            let authority = authority.ok_or_else(|| {
                format!(
                    "the address {} must be [http[s]://]HOST:PORT",
                    quote(&without_credentials(address))
                )
            })?;
            if scheme == "http"
                && (source.ca_cert.is_some()
                    || source.client_cert.is_some()
                    || source.server_name.is_some())
            {
                return Err(format!(
                    "the address {} must begin with https://, because TLS settings are given",
                    quote(address)
                ));
            }
            servers.push((
                authority,
                if scheme == "https" {
                    Some(tls_config::<R>(&source).await?)
                } else {
                    None
                },
            ));
        }
        Ok(ConsulClient {
            source,
            servers,
            pool: Mutex::default(),
            budget: ConnectionBudget::new(ledger),
            deaths: watch::channel([0; MAX_ADDRESSES]).0,
        })
    }

    /// Sends `request` with the mover's token. `wait` is how long Consul may take for it.
    pub async fn send(
        &self,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let token = self.source.token.as_ref();
        self.send_as(
            token,
            request,
            RequestClass::Ordinary,
            wait,
            R::now() + MOVER_PATIENCE,
        )
        .await
    }

    /// The body of the mover's request, which must succeed and be complete.
    pub async fn json(&self, request: ConsulRequest) -> Result<Value, String> {
        let response = self.send(&request, Duration::ZERO).await?;
        let json = if response.is_filtered {
            Err("ACLs have filtered the response".to_owned())
        } else {
            response.json()
        };
        json.map_err(|why| {
            format!(
                "{} /v1/{}: {why}",
                request.method,
                request.target.split('?').next().unwrap_or_default()
            )
        })
    }

    /// Sends `request` within the connections of its `class`, and repeats it until `deadline` while it is rate-limited.
    pub(super) async fn send_as(
        &self,
        token: Option<&Secret>,
        request: &ConsulRequest,
        class: RequestClass,
        wait: Duration,
        deadline: Instant,
    ) -> Result<ConsulResponse, ConsulError> {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let permit = self.budget.acquire(class, deadline).await?;
            let response = self.exchange(token, request, wait).await;
            drop(permit);

            let is_lost = matches!(response, Err(ConsulError::Lost(_)));
            if_planted!("repeated-forward" => if is_lost && R::now() < deadline { continue });
            let response = response?;

            if !response.is_rate_limited() {
                return Ok(response);
            }
            let pause = backoff.next_delay(R::random());
            if R::now() + pause >= deadline {
                return Ok(response);
            }
            sleep::<R>(pause).await;
        }
    }

    /// Sends a blocking query, for which the caller has a place in the budget. It ends when its server is found dead.
    pub(super) async fn watch(
        &self,
        token: Option<&Secret>,
        request: &ConsulRequest,
        index: ConsulIndex,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let blocking = request
            .clone()
            .with("index", index)
            .with("wait", format_args!("{}ms", wait.as_millis()));
        let (server, connection) = self.connection().await.map_err(ConsulError::NotSent)?;

        let mut deaths = self.deaths.subscribe();
        let before = deaths.borrow_and_update()[server];
        let has_died = async { _ = deaths.wait_for(|deaths| deaths[server] != before).await };

        tokio::select! {
            biased;
            response = self.exchange_on(server, connection, token, &blocking, wait) => response,
            () = has_died => Err(ConsulError::Lost(format!("{}: timeout", self.servers[server].0))),
        }
    }

    /// Whether a server responds in any way.
    pub(super) async fn ping(&self) -> bool {
        let request = ConsulRequest::new("GET", "status/leader").with("stale", "");
        let exchange = self.exchange(self.source.token.as_ref(), &request, Duration::ZERO);
        matches!(
            timeout::<R, _>(HEARTBEAT_TIMEOUT, exchange).await,
            Ok(Ok(_))
        )
    }

    /// Leaves a server that is silent. A blocking query alone could not tell that from a lack of changes.
    pub(super) async fn keep_heartbeat(&self) {
        loop {
            let server = self.pool.lock().expect("no panic while held").0;
            if !self.ping().await {
                self.leave_dead(server);
            }
            sleep::<R>(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn exchange(
        &self,
        token: Option<&Secret>,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let (server, connection) = self.connection().await.map_err(ConsulError::NotSent)?;
        self.exchange_on(server, connection, token, request, wait)
            .await
    }

    async fn exchange_on(
        &self,
        server: usize,
        mut connection: ConsulConnection,
        token: Option<&Secret>,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let at = &self.servers[server].0;
        let head = http::Request::builder()
            .method(request.method)
            .uri(format!("/v1/{}", request.target))
            .header("host", at.as_str());
        // Without a token, the server's default token would apply.
        let head = head.header(
            "x-consul-token",
            token.unwrap_or(Secret::anonymous()).reveal(),
        );
        // The JSON of a catalog shrinks to a twentieth, and a snapshot is compressed already.
        let head = if request.target == "snapshot" {
            head
        } else {
            head.header("accept-encoding", "gzip")
        };
        let Ok(built) = head.body(Full::new(request.body.clone())) else {
            return Ok(ConsulResponse {
                status: 400,
                body: "the token or path is not valid in HTTP".into(),
                ..ConsulResponse::default()
            });
        };
        let limit = SILENCE_TIMEOUT + wait + wait / 16 + BYTE_TIME * request.body.len() as u32;
        let response = match timeout::<R, _>(limit, connection.send_request(built)).await {
            Ok(Ok(response)) => receive::<R>(response).await,
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(TIMEOUT.to_owned()),
        };
        let response = response.map_err(|why| {
            if why == TIMEOUT {
                self.leave_dead(server);
            } else {
                self.leave(server);
            }
            ConsulError::Lost(format!("{at}: {why}"))
        })?;
        if response.status >= 500 && !response.is_rate_limited() {
            self.leave(server);
        }

        // A connection is opened only if none is idle, so the pool stays within the budget.
        let mut pool = self.pool.lock().expect("no panic while held");
        if pool.0 == server && response.status != 429 {
            pool.1.push((R::now(), connection));
        }
        Ok(response)
    }

    fn leave_dead(&self, server: usize) {
        self.leave(server);
        self.deaths.send_if_modified(|deaths| {
            deaths[server] += 1;
            true
        });
    }

    fn leave(&self, server: usize) {
        let mut pool = self.pool.lock().expect("no panic while held");
        if pool.0 == server {
            *pool = ((server + 1) % self.servers.len(), Vec::new());
        }
    }

    async fn connection(&self) -> Result<(usize, ConsulConnection), String> {
        let (first, idle) = {
            let mut pool = self.pool.lock().expect("no panic while held");
            pool.1
                .retain(|(since, _)| R::now().since(*since) < IDLE_TIMEOUT);
            (pool.0, pool.1.pop())
        };
        if let Some((_, mut connection)) = idle
            && connection.ready().await.is_ok()
        {
            return Ok((first, connection));
        }
        let mut failures = Vec::new();
        for server in (first..self.servers.len()).chain(0..first) {
            match timeout::<R, _>(CONNECT_TIMEOUT, Box::pin(self.connect(server)))
                .await
                .unwrap_or_else(|_| Err(TIMEOUT.to_owned()))
            {
                Ok(connection) => return Ok((server, connection)),
                Err(why) => failures.push(format!("{}: {why}", self.servers[server].0)),
            }
            self.leave_dead(server);
        }
        Err(failures.join("; "))
    }

    async fn connect(&self, server: usize) -> Result<ConsulConnection, String> {
        let (at, tls) = &self.servers[server];
        let stream = dial::tcp::<R>(at.as_str())
            .await
            .map_err(|error| error.to_string())?;
        let stream = match tls {
            None => MaybeTls::Plain(stream),
            Some(tls) => {
                let name = self
                    .source
                    .server_name
                    .as_deref()
                    .unwrap_or(at.host().trim_matches(['[', ']']));
                let name = ServerName::try_from(name.to_owned())
                    .map_err(|_| format!("{} is not a server's name", quote(name)))?;
                MaybeTls::Tls(Box::new(
                    TlsConnector::from(tls.clone())
                        .connect(name, stream)
                        .await
                        .map_err(|error| handshake_text(&error))?
                        .into(),
                ))
            }
        };
        let (sender, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        // It ends when the sender and its request are dropped.
        drop(R::spawn(connection));
        Ok(sender)
    }
}

async fn receive<R: Runtime>(response: http::Response<Incoming>) -> Result<ConsulResponse, String> {
    let ((head, mut incoming), mut body) = (response.into_parts(), Vec::new());
    while let Some(frame) = timeout::<R, _>(SILENCE_TIMEOUT, incoming.frame())
        .await
        .map_err(|_| TIMEOUT)?
    {
        body.extend_from_slice(
            &frame
                .map_err(|error| error.to_string())?
                .into_data()
                .unwrap_or_default(),
        );
        if body.len() > MAX_BODY_BYTES {
            return Err(format!(
                "the response is longer than {MAX_BODY_BYTES} bytes, the limit"
            ));
        }
    }
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    if header("content-encoding") == Some("gzip") {
        body = R::spawn_blocking(move || decompress(&body))
            .await
            .flatten()
            .map_err(|error| error.to_string())?;
    }
    Ok(ConsulResponse {
        status: head.status.as_u16(),
        index: header("x-consul-index").and_then(ConsulIndex::parse),
        is_filtered: header("x-consul-results-filtered-by-acls") == Some("true"),
        default_policy: header("x-consul-default-acl-policy").map(str::to_owned),
        body: body.into(),
    })
}

fn decompress(compressed: &[u8]) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    match flate2::read::GzDecoder::new(compressed)
        .take(MAX_BODY_BYTES as u64 + 1)
        .read_to_end(&mut body)?
    {
        ..=MAX_BODY_BYTES => Ok(body),
        _ => Err(io::Error::other(format!(
            "the response is longer than {MAX_BODY_BYTES} bytes, the limit"
        ))),
    }
}

async fn tls_config<R: Runtime>(source: &MigrationSource) -> Result<Arc<ClientConfig>, String> {
    let key = source
        .client_key
        .as_ref()
        .map(|key| key.reveal().to_owned());
    let contents = [
        ("CACert", source.ca_cert.clone()),
        ("ClientCert", source.client_cert.clone()),
        ("ClientKey", key),
    ];
    let [ca_file, cert, key] = contents
        .each_ref()
        .map(|(name, pem)| pem.as_ref().map(|_| PathBuf::from(name)));
    if cert.is_some() != key.is_some() {
        return Err("a client certificate and its key must be given together".to_owned());
    }
    let contents = contents
        .into_iter()
        .filter_map(|(name, pem)| Some((name, pem?.into())))
        .collect();
    let files = TlsFiles {
        ca_file,
        identity: cert.zip(key),
        ..TlsFiles::default()
    };
    tls_from_memory::<R>(&files, contents, ServerTrust::Verified).await
}
