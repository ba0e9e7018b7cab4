//! The HTTP client for the APIs of cloud and identity providers: TLS, proxies, retries and paging. It follows no
//! redirects, since requests carry credentials.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::Full;
use muster_checks::dial;
use muster_config::TlsFiles;
use muster_http::{HttpConnection, ResponseBody, secure};
use muster_join::discover::{CloudList, CloudRequest, proxy_for};
use muster_model::Backoff;
use muster_runtime::{Runtime, os_text, sleep, timeout};
use muster_tls::{MaybeTls, ReadFiles, ServerTrust, https_client};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A metadata service is on the host's own link, so a longer wait means that there is none.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

const MAX_ATTEMPTS: u32 = 4;
/// The backoff before the second attempt. It doubles, and up to as much again is added as jitter.
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
/// If `Retry-After` asks for more, the request fails and `retry_interval` takes over.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

const MAX_BODY_BYTES: usize = 32 << 20;
const MAX_PROXY_HEAD_BYTES: usize = 16 << 10;
const MAX_PAGES: usize = 1_000;
const MAX_ITEMS: usize = 100_000;

/// Sends the requests of one lookup.
#[derive(Clone)]
pub(crate) struct CloudClient<R> {
    /// Unless it is given, the first HTTPS request builds it from the host's root CAs.
    tls: Option<Arc<ClientConfig>>,
    server_name: Option<String>,
    runtime: PhantomData<R>,
}

impl<R: Runtime> CloudClient<R> {
    pub fn new() -> CloudClient<R> {
        CloudClient {
            tls: None,
            server_name: None,
            runtime: PhantomData,
        }
    }

    /// A client with its own CAs or certificate. `contents` has the bytes of each path in `files`.
    pub async fn with_tls(
        files: &TlsFiles,
        contents: Vec<(&'static str, Vec<u8>)>,
        trust: ServerTrust,
        server_name: Option<String>,
    ) -> Result<CloudClient<R>, String> {
        let tls = tls_from_memory::<R>(files, contents, trust).await?;
        Ok(CloudClient {
            tls: Some(tls),
            server_name,
            runtime: PhantomData,
        })
    }

    /// A client that trusts the CAs in `pem`, or the host's if that is empty.
    pub async fn trusting(pem: &str) -> Result<CloudClient<R>, String> {
        if pem.is_empty() {
            return Ok(CloudClient::new());
        }
        let files = TlsFiles {
            ca_file: Some("CACert".into()),
            ..TlsFiles::default()
        };
        CloudClient::with_tls(
            &files,
            vec![("CACert", pem.into())],
            ServerTrust::Verified,
            None,
        )
        .await
    }

    /// The body of a successful response, with only one retry, because a client is waiting.
    pub async fn send_briefly(&mut self, request: &CloudRequest) -> Result<Bytes, String> {
        self.send(request, REQUEST_TIMEOUT, 2).await
    }

    /// All items of a list. `sign` completes each request.
    pub async fn list_signed(
        &mut self,
        list: CloudList,
        sign: &(dyn Fn(CloudRequest) -> CloudRequest + Sync),
    ) -> Result<Vec<String>, String> {
        let (mut items, mut cursor) = (Vec::new(), None);
        for _ in 0..MAX_PAGES {
            let page = self
                .fetch(&sign(list.request(cursor.as_deref())?), |body| {
                    list.parse(body)
                })
                .await?;
            items.extend(page.items);
            if items.len() > MAX_ITEMS {
                return Err(format!(
                    "the list has more than {MAX_ITEMS} items: narrow the query"
                ));
            }
            match page.next {
                None => return Ok(items),
                next if next == cursor => return Err("the API repeats a page".to_owned()),
                next => cursor = next,
            }
        }
        Err(format!(
            "the list has more than {MAX_PAGES} pages: narrow the query"
        ))
    }

    pub async fn list(&mut self, list: CloudList) -> Result<Vec<String>, String> {
        self.list_signed(list, &|request| request).await
    }

    /// Sends `request` and parses the body of a successful response. Failures that may pass are retried.
    pub async fn fetch<T>(
        &mut self,
        request: &CloudRequest,
        parse: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<T, String> {
        let body = self.send(request, REQUEST_TIMEOUT, MAX_ATTEMPTS).await?;
        parse(&body).map_err(|why| format!("{}: {why}", place(request)))
    }

    /// The text of a successful response from a metadata service, which may not exist.
    pub async fn probe(&mut self, request: &CloudRequest) -> Result<String, String> {
        Ok(
            String::from_utf8_lossy(&self.send(request, METADATA_TIMEOUT, 2).await?)
                .trim()
                .to_owned(),
        )
    }

    async fn send(
        &mut self,
        request: &CloudRequest,
        limit: Duration,
        attempts: u32,
    ) -> Result<Bytes, String> {
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        loop {
            let attempt = backoff.failures() + 1;
            let sent = timeout::<R, _>(limit, Box::pin(self.exchange(request))).await;
            let (why, pause) = match sent
                .unwrap_or_else(|_| Err(format!("no response within {limit:?}")))
            {
                Ok(response) if response.status().is_success() => return Ok(response.into_body()),
                Ok(response) => {
                    let (why, may_pass) =
                        request.refusal(response.status().as_u16(), response.body());
                    (why, may_pass.then(|| retry_after(&response)))
                }
                Err(why) => (why, Some(Duration::ZERO)),
            };
            let Some(pause) = pause.filter(|pause| attempt < attempts && *pause <= MAX_BACKOFF)
            else {
                return Err(format!("{}: {why}", place(request)));
            };
            tracing::debug!(
                request = place(request),
                why,
                attempt,
                "retrying a request to a provider"
            );
            sleep::<R>(pause + backoff.next_delay(R::random())).await;
        }
    }

    async fn exchange(&mut self, request: &CloudRequest) -> Result<Response<Bytes>, String> {
        let (head, body) = self.open(request).await?.into_parts();
        let body = body.read_all(MAX_BODY_BYTES).await;
        let body = body.map_err(|error| error.to_string())?;
        Ok(Response::from_parts(head, body))
    }

    /// Sends `request` once, and returns when the response's head has arrived.
    pub async fn open(&mut self, request: &CloudRequest) -> Result<Response<ResponseBody>, String> {
        let (uri, (is_secure, host, port)) = request
            .url
            .parse::<Uri>()
            .ok()
            .zip(request.origin())
            .ok_or("the URL is invalid")?;
        let content = request.content();
        let mut head = Request::builder()
            .method(request.method.clone())
            .uri(uri.path_and_query().map_or("/", |target| target.as_str()))
            .header(
                "host",
                uri.authority().map_or("", |authority| authority.as_str()),
            )
            .header("user-agent", format!("muster/{}", muster_model::VERSION));
        if request.method != http::Method::GET {
            head = head.header("content-length", content.len());
        }
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }
        let request = head
            .body(Full::new(Bytes::from(content)))
            .map_err(|_| "a credential has characters that a header cannot hold")?;
        let connected =
            timeout::<R, _>(CONNECT_TIMEOUT, self.connect(is_secure, &host, port)).await;
        let stream =
            connected.map_err(|_| format!("no connection within {CONNECT_TIMEOUT:?}"))??;

        let sent = async {
            let mut connection = HttpConnection::open::<R>(stream).await?;
            connection.send(request).await
        };
        sent.await.map_err(|error| error.to_string())
    }

    async fn connect(
        &mut self,
        is_secure: bool,
        host: &str,
        port: u16,
    ) -> Result<MaybeTls<R::TcpStream>, String> {
        let (address, exceptions) = (
            format!("{host}:{port}"),
            setting::<R>(None, &["NO_PROXY", "no_proxy"]).unwrap_or_default(),
        );
        let stream = match proxy_for(
            host,
            port,
            setting::<R>(None, &["HTTPS_PROXY", "https_proxy"]).filter(|_| is_secure),
            &exceptions,
        ) {
            Some(proxy) => tunnel::<R>(&proxy, &address)
                .await
                .map_err(|why| format!("HTTPS_PROXY: {why}"))?,
            None => dial::tcp::<R>(&address)
                .await
                .map_err(|error| error.to_string())?,
        };
        if !is_secure {
            return Ok(MaybeTls::Plain(stream));
        }
        if self.tls.is_none() {
            let usual = Self::with_tls(
                &TlsFiles::default(),
                Vec::new(),
                ServerTrust::Verified,
                None,
            )
            .await;
            self.tls = usual.ok().and_then(|client| client.tls);
        }
        let tls = self
            .tls
            .clone()
            .ok_or("this host has no root CAs: install ca-certificates, or set SSL_CERT_FILE")?;
        let name = self.server_name.as_deref().unwrap_or(host);
        secure(stream, tls, name)
            .await
            .map_err(|error| error.to_string())
    }
}

/// The TLS settings of an HTTPS client. `contents` has the bytes of each path in `files`.
pub async fn tls_from_memory<R: Runtime>(
    files: &TlsFiles,
    contents: Vec<(&'static str, Vec<u8>)>,
    trust: ServerTrust,
) -> Result<Arc<ClientConfig>, String> {
    let read: Box<ReadFiles> = Box::new(move |path| {
        Ok(contents
            .iter()
            .filter(|(name, _)| Path::new(name) == path)
            .map(|(_, bytes)| (path.to_owned(), bytes.clone()))
            .collect())
    });
    https_client::<R>(files, trust, &*read)
        .await
        .map_err(|error| error.to_string())
}

/// The value of a key, or else of the first of `variables` that is set.
pub(crate) fn setting<R: Runtime>(value: Option<&str>, variables: &[&str]) -> Option<String> {
    value.map(str::to_owned).or_else(|| {
        variables
            .iter()
            .find_map(|name| R::variable(name))
            .map(|value| value.trim().to_owned())
    })
}

/// The wait that a response asks for, or none.
pub(crate) fn retry_after<B>(response: &Response<B>) -> Duration {
    let header = response.headers().get("retry-after");
    let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(0))
}

/// A request's URL for errors, without its query.
fn place(request: &CloudRequest) -> String {
    muster_model::without_credentials(request.url.split('?').next().unwrap_or_default())
}

/// Connects to `address` through an HTTP proxy (RFC 9110, section 9.3.6).
async fn tunnel<R: Runtime>(proxy: &str, address: &str) -> Result<R::TcpStream, String> {
    let uri = proxy
        .parse::<Uri>()
        .ok()
        .filter(|uri| uri.scheme_str() == Some("http"))
        .ok_or("it must be an http:// URL")?;
    let user = uri
        .authority()
        .and_then(|authority| authority.as_str().rsplit_once('@'));
    let login = user.map(|(user, _)| {
        format!(
            "Proxy-Authorization: Basic {}\r\n",
            STANDARD.encode(percent_decode_str(user).collect::<Vec<u8>>())
        )
    });
    let proxy = format!(
        "{}:{}",
        uri.host().unwrap_or_default(),
        uri.port_u16().unwrap_or(80)
    );
    let mut stream = dial::tcp::<R>(&proxy)
        .await
        .map_err(|error| error.to_string())?;
    let request = format!(
        "CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{}\r\n",
        login.unwrap_or_default()
    );
    stream
        .write_all(request.as_bytes())
        .await
        .map_err(|error| os_text(&error))?;
    // Byte by byte, so that nothing of the tunnel is consumed.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == MAX_PROXY_HEAD_BYTES {
            return Err(format!(
                "its response is longer than {MAX_PROXY_HEAD_BYTES} bytes"
            ));
        }
        head.push(stream.read_u8().await.map_err(|error| os_text(&error))?);
    }
    match String::from_utf8_lossy(&head)
        .split_whitespace()
        .nth(1)
        .and_then(|status| status.parse::<u16>().ok())
    {
        Some(200..=299) => Ok(stream),
        Some(status) => Err(format!("status {status}")),
        None => Err("its response is not HTTP".to_owned()),
    }
}
