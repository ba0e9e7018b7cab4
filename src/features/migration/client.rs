//! The HTTP client for Consul's servers. It repeats only requests that Consul has rate-limited.

use super::connections::{ConnectionBudget, RequestClass, WatchLedger};
use crate::rules::exchange::{ConsulIndex, ConsulRequest, ConsulResponse};
use crate::rules::servers::{self, ServerChoice};
use crate::rules::takeover::PortEvidence;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::uri::Authority;
use http_body_util::Full;
use muster_agent::cluster::cloud_client::tls_from_memory;
use muster_checks::dial;
use muster_config::TlsFiles;
use muster_http::{HttpConnection, ResponseBody, secure};
use muster_model::simulation::if_planted;
use muster_model::{Backoff, Instant, Secret, quote, without_credentials};
use muster_runtime::{Runtime, sleep, timeout, watch};
use muster_state::migration::MigrationSource;
use muster_tls::{MaybeTls, ServerTrust};
use rustls::ClientConfig;
use serde_json::Value;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Consul holds a request for up to 7 s during an election.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for each byte of a request: 1 Mbit/s.
const BYTE_TIME: Duration = Duration::from_micros(8);
/// A write on a connection that the other end has dropped has an unknown outcome, so only fresh ones are reused.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// For the mover's requests: the wait for a connection, and the retries of one that is rate-limited.
const MOVER_PATIENCE: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const INVALID_REQUEST: &str = "the token or path is not valid in HTTP";
const MAX_ADDRESSES: usize = 16;
/// A snapshot is the largest response.
const MAX_BODY_BYTES: usize = 2 << 30;

/// Why a request has no response.
#[derive(Debug, Clone, thiserror::Error)]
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

/// Why an exchange has broken off.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("timeout")]
    Timeout,
    #[error("{0}")]
    Broken(String),
    #[error("the response is longer than {MAX_BODY_BYTES} bytes, the limit")]
    TooLong,
}

impl ExchangeError {
    fn broken(cause: impl ToString) -> ExchangeError {
        ExchangeError::Broken(cause.to_string())
    }
}

struct ConsulConnections {
    choice: ServerChoice,
    /// Each with its server, and since when it is idle.
    idle: Vec<(usize, Instant, HttpConnection)>,
}

/// The body of a response, as it arrives.
pub(super) struct ConsulDownload {
    body: ResponseBody,
    received: usize,
    _connection: Option<(HttpConnection, OwnedSemaphorePermit)>,
}

impl ConsulDownload {
    pub(super) async fn next_bytes<R: Runtime>(&mut self) -> Result<Option<Bytes>, String> {
        self.next::<R>().await.map_err(|error| error.to_string())
    }

    async fn next<R: Runtime>(&mut self) -> Result<Option<Bytes>, ExchangeError> {
        let chunk = timeout::<R, _>(SILENCE_TIMEOUT, self.body.chunk()).await;
        let chunk = chunk.map_err(|_| ExchangeError::Timeout)?;
        let Some(bytes) = chunk.map_err(ExchangeError::broken)? else {
            return Ok(None);
        };

        self.received += bytes.len();
        if self.received > MAX_BODY_BYTES {
            return Err(ExchangeError::TooLong);
        }
        Ok(Some(bytes))
    }
}

/// The HTTP client for one Consul cluster.
pub struct ConsulClient<R: Runtime> {
    pub(super) source: MigrationSource,
    servers: Vec<(Authority, Option<Arc<ClientConfig>>)>,
    connections: Mutex<ConsulConnections>,
    pub(super) budget: ConnectionBudget<R>,
    /// How often each server was found dead.
    deaths: watch::Sender<[u64; MAX_ADDRESSES]>,
}

impl<R: Runtime> ConsulClient<R> {
    /// A client for the servers of `source`. It does not connect yet.
    pub async fn new(source: MigrationSource) -> Result<ConsulClient<R>, String> {
        ConsulClient::with_ledger(source, Arc::default()).await
    }

    /// A client for just one address, with the credentials of `source`.
    pub(super) async fn at(
        source: &MigrationSource,
        address: &str,
        trust: ServerTrust,
    ) -> Result<ConsulClient<R>, String> {
        let addresses = vec![address.to_owned()];
        let source = MigrationSource {
            addresses,
            ..source.clone()
        };
        ConsulClient::trusting(source, Arc::default(), trust).await
    }

    pub(super) async fn with_ledger(
        source: MigrationSource,
        ledger: Arc<WatchLedger>,
    ) -> Result<ConsulClient<R>, String> {
        ConsulClient::trusting(source, ledger, ServerTrust::Verified).await
    }

    async fn trusting(
        source: MigrationSource,
        ledger: Arc<WatchLedger>,
        trust: ServerTrust,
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
                    Some(tls_config::<R>(&source, trust).await?)
                } else {
                    None
                },
            ));
        }
        Ok(ConsulClient {
            connections: Mutex::new(ConsulConnections {
                choice: ServerChoice::new(servers.len()),
                idle: Vec::new(),
            }),
            source,
            servers,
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
        let (server, connection) = self.connection().await?;

        let exchange = self.exchange_on(server, connection, token, &blocking, wait);
        self.while_alive(server, exchange).await
    }

    /// Sends the mover's `request`, which must succeed, and leaves its body to the caller.
    pub(super) async fn download(
        &self,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulDownload, String> {
        let deadline = R::now() + MOVER_PATIENCE;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let built = |server| self.build(server, self.source.token.as_ref(), request);

        loop {
            let permit = self
                .budget
                .acquire(RequestClass::Ordinary, deadline)
                .await?;
            let (server, mut connection) = self.connection().await?;
            let sent = send::<R>(&mut connection, built(server).ok_or(INVALID_REQUEST)?, wait);
            let head = async { sent.await.map_err(|error| self.lost(server, &error)) };

            let response = self.while_alive(server, head).await?;
            if response.status() == 200 {
                return Ok(ConsulDownload {
                    body: response.into_body(),
                    received: 0,
                    _connection: Some((connection, permit)),
                });
            }

            let refusal = receive::<R>(response).await;
            let refusal = refusal.map_err(|error| self.lost(server, &error))?;
            if !refusal.is_rate_limited() || R::now() >= deadline {
                return Err(refusal.error());
            }
            drop((connection, permit));
            sleep::<R>(backoff.next_delay(R::random())).await;
        }
    }

    /// Gives `exchange` up when its server is found dead.
    async fn while_alive<T>(
        &self,
        server: usize,
        exchange: impl Future<Output = Result<T, ConsulError>>,
    ) -> Result<T, ConsulError> {
        let mut deaths = self.deaths.subscribe();
        let before = deaths.borrow_and_update()[server];
        let has_died = async { _ = deaths.wait_for(|deaths| deaths[server] != before).await };

        tokio::select! {
            biased;
            outcome = exchange => outcome,
            () = has_died => Err(ConsulError::Lost(format!("{}: timeout", self.servers[server].0))),
        }
    }

    /// Probes every server for ever. A blocking query alone could not tell silence from a lack of changes.
    pub(super) async fn keep_probing(&self) {
        let probe_forever = |server| async move {
            loop {
                _ = self.probe(server).await;
                sleep::<R>(PROBE_INTERVAL).await;
            }
        };
        join_all((0..self.servers.len()).map(probe_forever)).await;
    }

    async fn probe(&self, server: usize) -> Result<(), String> {
        let exchange = async {
            let connection = self.connect(server).await?;
            self.ask_for_leader(server, connection).await
        };

        let outcome = timeout::<R, _>(PROBE_TIMEOUT, Box::pin(exchange)).await;
        match outcome.unwrap_or(Err(ExchangeError::Timeout)) {
            Ok(response) => {
                self.connections().choice.probed(server, &response);
                Ok(())
            }
            Err(error) => Err(self.found_dead(server, &error)),
        }
    }

    /// Probes the first address. It sends no token, because the address may belong to somebody else by now.
    pub(super) async fn sign_of_life(&self) -> PortEvidence {
        let stream = match knock::<R>(self.servers[0].0.as_str()).await {
            Ok(stream) => stream,
            Err(sign) => return sign,
        };

        let exchange = async {
            let connection = self.handshake(0, stream).await?;
            self.ask_for_leader(0, connection).await
        };
        match timeout::<R, _>(PROBE_TIMEOUT, Box::pin(exchange)).await {
            Ok(Ok(response)) => PortEvidence::of(&response),
            Ok(Err(_)) | Err(_) => PortEvidence::Connection,
        }
    }

    async fn ask_for_leader(
        &self,
        server: usize,
        mut connection: HttpConnection,
    ) -> Result<ConsulResponse, ExchangeError> {
        let request = self.build(server, None, &servers::probe());
        let request = request.ok_or_else(|| ExchangeError::broken(INVALID_REQUEST))?;
        receive::<R>(send::<R>(&mut connection, request, Duration::ZERO).await?).await
    }

    async fn exchange(
        &self,
        token: Option<&Secret>,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let (server, connection) = self.connection().await?;
        self.exchange_on(server, connection, token, request, wait)
            .await
    }

    async fn exchange_on(
        &self,
        server: usize,
        mut connection: HttpConnection,
        token: Option<&Secret>,
        request: &ConsulRequest,
        wait: Duration,
    ) -> Result<ConsulResponse, ConsulError> {
        let Some(built) = self.build(server, token, request) else {
            return Ok(ConsulResponse {
                status: 400,
                body: INVALID_REQUEST.into(),
                ..ConsulResponse::default()
            });
        };

        let wait = wait + BYTE_TIME * request.body.len() as u32;
        let response = async { receive::<R>(send::<R>(&mut connection, built, wait).await?).await };
        let response = response.await.map_err(|error| self.lost(server, &error))?;

        // A connection is opened only if none is idle, so the pool stays within the budget.
        if response.status != 429 {
            self.connections().idle.push((server, R::now(), connection));
        }
        Ok(response)
    }

    fn build(
        &self,
        server: usize,
        token: Option<&Secret>,
        request: &ConsulRequest,
    ) -> Option<http::Request<Full<Bytes>>> {
        // Without a token, the server's default token would apply.
        let token = token.unwrap_or(Secret::anonymous());
        let mut head = http::Request::builder()
            .method(request.method)
            .uri(format!("/v1/{}", request.target))
            .header("host", self.servers[server].0.as_str())
            .header("x-consul-token", token.reveal());

        // The JSON of a catalog shrinks to a twentieth, and a snapshot is compressed already.
        if request.target != "snapshot" {
            head = head.header("accept-encoding", "gzip");
        }
        head.body(Full::new(request.body.clone())).ok()
    }

    fn connections(&self) -> MutexGuard<'_, ConsulConnections> {
        self.connections.lock().expect("no panic while held")
    }

    fn lost(&self, server: usize, error: &ExchangeError) -> ConsulError {
        match error {
            ExchangeError::Timeout => _ = self.found_dead(server, error),
            // The blocking queries there notice by themselves if the server is gone.
            ExchangeError::Broken(_) => self.connections().choice.failed(server),
            ExchangeError::TooLong => {}
        }
        ConsulError::Lost(format!("{}: {error}", self.servers[server].0))
    }

    /// Returns the text for an operator.
    fn found_dead(&self, server: usize, error: &ExchangeError) -> String {
        self.connections().choice.failed(server);
        self.deaths.send_if_modified(|deaths| {
            deaths[server] += 1;
            true
        });
        format!("{}: {error}", self.servers[server].0)
    }

    /// The server to use, and an idle connection to it.
    fn choose(&self) -> Option<(usize, Option<HttpConnection>)> {
        let mut connections = self.connections();
        let current = connections.choice.current();

        let idle = &mut connections.idle;
        idle.retain(|(server, since, _)| {
            Some(*server) == current && R::now().since(*since) < IDLE_TIMEOUT
        });
        Some((current?, idle.pop().map(|(.., connection)| connection)))
    }

    /// Waits until a server has answered a probe, so that an outage ends as soon as one is back.
    async fn revive_any(&self) -> Result<(), ConsulError> {
        let all = 0..self.servers.len();
        let mut probes = FuturesUnordered::from_iter(all.map(|server| self.probe(server)));

        let mut failures = Vec::new();
        while let Some(outcome) = probes.next().await {
            match outcome {
                Ok(()) => return Ok(()),
                Err(why) => failures.push(why),
            }
        }
        failures.sort();
        Err(ConsulError::NotSent(failures.join("; ")))
    }

    async fn connection(&self) -> Result<(usize, HttpConnection), ConsulError> {
        if self.connections().choice.current().is_none() {
            self.revive_any().await?;
        }

        let mut failures = Vec::new();
        while failures.len() < self.servers.len()
            && let Some((server, idle)) = self.choose()
        {
            if let Some(mut connection) = idle
                && connection.ready().await.is_ok()
            {
                return Ok((server, connection));
            }

            let connected = timeout::<R, _>(CONNECT_TIMEOUT, Box::pin(self.connect(server))).await;
            match connected.unwrap_or(Err(ExchangeError::Timeout)) {
                Ok(connection) => return Ok((server, connection)),
                Err(error) => failures.push(self.found_dead(server, &error)),
            }
        }
        Err(ConsulError::NotSent(failures.join("; ")))
    }

    async fn connect(&self, server: usize) -> Result<HttpConnection, ExchangeError> {
        let stream = dial::tcp::<R>(self.servers[server].0.as_str()).await;
        self.handshake(server, stream.map_err(ExchangeError::broken)?)
            .await
    }

    async fn handshake(
        &self,
        server: usize,
        stream: R::TcpStream,
    ) -> Result<HttpConnection, ExchangeError> {
        let (at, tls) = &self.servers[server];
        let stream = match tls {
            None => MaybeTls::Plain(stream),
            Some(tls) => {
                let name = self.source.server_name.as_deref().unwrap_or(at.host());
                secure(stream, tls.clone(), name)
                    .await
                    .map_err(ExchangeError::broken)?
            }
        };
        HttpConnection::open::<R>(stream)
            .await
            .map_err(ExchangeError::broken)
    }
}

/// Connects to `authority`, or says what the failure shows.
pub(super) async fn knock<R: Runtime>(authority: &str) -> Result<R::TcpStream, PortEvidence> {
    let resolved = timeout::<R, _>(PROBE_TIMEOUT, dial::addresses::<R>("tcp", authority)).await;
    let Ok(Ok(addresses)) = resolved else {
        return Err(PortEvidence::Unresolved);
    };

    let attempt = |address| timeout::<R, _>(PROBE_TIMEOUT, R::tcp_connect(address));
    let attempts = join_all(addresses.into_iter().map(attempt)).await;
    let mut streams = attempts.into_iter().flatten().flatten();
    streams.next().ok_or(PortEvidence::Silence)
}

/// `wait` is how long Consul may take beyond the usual.
async fn send<R: Runtime>(
    connection: &mut HttpConnection,
    request: http::Request<Full<Bytes>>,
    wait: Duration,
) -> Result<http::Response<ResponseBody>, ExchangeError> {
    let limit = SILENCE_TIMEOUT + wait + wait / 16;
    match timeout::<R, _>(limit, connection.send(request)).await {
        Ok(response) => response.map_err(ExchangeError::broken),
        Err(_) => Err(ExchangeError::Timeout),
    }
}

async fn receive<R: Runtime>(
    response: http::Response<ResponseBody>,
) -> Result<ConsulResponse, ExchangeError> {
    let (head, body) = response.into_parts();
    let mut download = ConsulDownload {
        body,
        received: 0,
        _connection: None,
    };
    let mut body = Vec::new();
    while let Some(bytes) = download.next::<R>().await? {
        body.extend_from_slice(&bytes);
    }

    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    if header("content-encoding") == Some("gzip") {
        let plain = R::spawn_blocking(move || decompress(&body)).await;
        body = plain.map_err(ExchangeError::broken)??;
    }
    Ok(ConsulResponse {
        status: head.status.as_u16(),
        index: header("x-consul-index").and_then(ConsulIndex::parse),
        is_filtered: header("x-consul-results-filtered-by-acls") == Some("true"),
        default_policy: header("x-consul-default-acl-policy").map(str::to_owned),
        body: body.into(),
    })
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, ExchangeError> {
    let mut body = Vec::new();
    let mut plain = flate2::read::GzDecoder::new(compressed).take(MAX_BODY_BYTES as u64 + 1);

    match plain
        .read_to_end(&mut body)
        .map_err(ExchangeError::broken)?
    {
        ..=MAX_BODY_BYTES => Ok(body),
        _ => Err(ExchangeError::TooLong),
    }
}

async fn tls_config<R: Runtime>(
    source: &MigrationSource,
    trust: ServerTrust,
) -> Result<Arc<ClientConfig>, String> {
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
    tls_from_memory::<R>(&files, contents, trust).await
}
