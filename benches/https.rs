//! Read and write throughput of one server over HTTP and HTTPS: the server on one core, 64 keep-alive connections on
//! another. `cargo bench --bench https`.
#![allow(
    clippy::disallowed_methods,
    reason = "the client of a real process lives on the real clock"
)]

use rustix::thread::{CpuSet, sched_setaffinity};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const CONNECTIONS: usize = 64;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);
/// A loopback address that no other agent uses by default.
const HOST: &str = "127.44.0.1";

const READ: &str = "GET /v1/kv/key HTTP/1.1\r\nHost: muster\r\n\r\n";
const WRITE: &str = "PUT /v1/kv/key HTTP/1.1\r\nHost: muster\r\nContent-Length: 100\r\n\r\n";

fn main() {
    let dir = std::env::temp_dir().join(format!("muster-https-{}", std::process::id()));
    std::fs::create_dir(&dir).expect("a folder");
    let agent = start_server(&dir);
    let mut client = CpuSet::new();
    client.set(1);
    sched_setaffinity(None, &client).expect("two cores");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(measure(&dir));
    drop(agent);
    std::fs::remove_dir_all(&dir).expect("removed");
}

/// Starts a server with certificates from `muster tls`.
fn start_server(dir: &Path) -> AgentProcess {
    let muster = env!("CARGO_BIN_EXE_muster");
    for words in [["ca", "create", ""], ["cert", "create", "-server"]] {
        let made = Command::new(muster)
            .arg("tls")
            .args(words.iter().filter(|word| !word.is_empty()))
            .current_dir(dir)
            .stdout(Stdio::null())
            .status();
        assert!(made.expect("runs").success());
    }
    let file = |name: &str| dir.join(name).display().to_string();
    let settings = format!(
        "ca_file = {:?}\ncert_file = {:?}\nkey_file = {:?}\nports {{ https = 8501 }}",
        file("consul-agent-ca.pem"),
        file("dc1-server-consul-0.pem"),
        file("dc1-server-consul-0-key.pem")
    );

    let mut pinned = Command::new("taskset");
    pinned.args(["-c", "0", muster]);
    AgentLauncher::through(pinned)
        .flags([
            "-server",
            "-bootstrap-expect=1",
            "-log-level=error",
            "-dns-port=-1",
        ])
        .flags([
            format!("-bind={HOST}"),
            format!("-client={HOST}"),
            format!("-data-dir={}", file("data")),
            format!("-hcl={settings}"),
        ])
        .start()
}

async fn measure(dir: &Path) {
    let write = format!("{WRITE}{}", "x".repeat(100));
    while !written(&write).await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let tls = connector(dir);
    for (name, request) in [("reads", READ), ("writes", &write)] {
        let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            plain.push(rate(request, None).await);
            encrypted.push(rate(request, Some(&tls)).await);
        }
        let [plain, encrypted] = [median(plain), median(encrypted)];
        println!(
            "{name} per second: HTTP {plain:.0}, HTTPS {encrypted:.0}, {:.0} %",
            encrypted / plain * 100.0
        );
    }
}

/// Whether the server accepts writes yet.
async fn written(write: &str) -> bool {
    let Ok(mut stream) = TcpStream::connect((HOST, 8500)).await else {
        return false;
    };
    exchange(&mut stream, write, &mut vec![0; 4096])
        .await
        .starts_with(b"HTTP/1.1 200")
}

fn connector(dir: &Path) -> TlsConnector {
    let mut cas = RootCertStore::empty();
    let authority =
        CertificateDer::from_pem_file(dir.join("consul-agent-ca.pem")).expect("a certificate");
    cas.add(authority).expect("an authority");
    TlsConnector::from(Arc::new(
        rustls::ClientConfig::builder()
            .with_root_certificates(cas)
            .with_no_client_auth(),
    ))
}

/// Requests per second over all connections, counted once all are open.
async fn rate(request: &str, tls: Option<&TlsConnector>) -> f64 {
    let mut streams: Vec<Box<dyn Stream>> = Vec::new();
    for _ in 0..CONNECTIONS {
        let port = if tls.is_some() { 8501 } else { 8500 };
        let stream = TcpStream::connect((HOST, port)).await.expect("connects");
        stream.set_nodelay(true).expect("set");
        streams.push(match tls {
            None => Box::new(stream),
            Some(tls) => Box::new(
                tls.connect(
                    ServerName::try_from("server.dc1.consul").expect("a name"),
                    stream,
                )
                .await
                .expect("agrees"),
            ),
        });
    }
    let begun = Instant::now();
    let asking = streams.into_iter().map(|mut stream| async move {
        let (mut answer, mut asked) = (vec![0; 4096], 0);
        while begun.elapsed() < ROUND {
            let answer = exchange(&mut stream, request, &mut answer).await;
            assert!(
                answer.starts_with(b"HTTP/1.1 200"),
                "{}",
                String::from_utf8_lossy(answer)
            );
            asked += 1;
        }
        asked
    });
    let asked: u32 = futures_util::future::join_all(asking)
        .await
        .into_iter()
        .sum();
    f64::from(asked) / begun.elapsed().as_secs_f64()
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Sends a request and reads the response. The agent writes it at once, so a small response arrives whole.
async fn exchange<'a>(
    stream: &mut (impl Stream + ?Sized),
    request: &str,
    answer: &'a mut [u8],
) -> &'a [u8] {
    stream.write_all(request.as_bytes()).await.expect("written");
    stream.flush().await.expect("written");
    let read = stream.read(answer).await.expect("read");
    &answer[..read]
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
