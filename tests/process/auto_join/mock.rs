//! A provider's API, token service and metadata service on loopback.

use percent_encoding::percent_decode_str;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

pub const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tls/agents");

/// The parts that a request must contain, percent-decoded, and the response to it.
pub type Rule = (&'static [&'static str], u16, String);

pub struct MockCloud {
    pub url: String,
    /// Every request so far.
    pub requests: Arc<Mutex<Vec<String>>>,
}

impl MockCloud {
    /// Responds by the first rule that matches, or with 403. A rule with the status 203, 429 or 503 applies once. `URL`
    /// in a response stands for the mock's own.
    pub fn start(scheme: &str, mut rules: Vec<Rule>) -> MockCloud {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mock = MockCloud {
            url: format!("{scheme}://{}", listener.local_addr().expect("an address")),
            requests: Arc::default(),
        };
        let (url, requests, tls) = (
            mock.url.clone(),
            mock.requests.clone(),
            (scheme == "https").then(server_config),
        );
        let mut respond = move |request: String| {
            let found = rules
                .iter()
                .position(|(parts, ..)| parts.iter().all(|part| request.contains(part)));
            requests.lock().expect("no panic").push(request);
            let Some(at) = found else {
                return (403, r#"{"message": "no rule matches"}"#.to_owned());
            };
            let (_, status, body) = if matches!(rules[at].1, 203 | 429 | 503) {
                rules.remove(at)
            } else {
                rules[at].clone()
            };
            (status, body.replace("URL", &url))
        };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The agent may be killed in the middle of a request.
                let _ = match &tls {
                    Some(tls) => serve(
                        StreamOwned::new(ServerConnection::new(tls.clone()).expect("TLS"), stream),
                        &mut respond,
                    ),
                    None => serve(stream, &mut respond),
                };
            }
        });
        mock
    }
}

fn server_config() -> Arc<ServerConfig> {
    let file = format!("{CERTIFICATES}/server.pem");
    let (certificate, key) = (
        CertificateDer::from_pem_file(&file).expect("PEM"),
        PrivateKeyDer::from_pem_file(&file).expect("PEM"),
    );
    let builder =
        ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth();
    Arc::new(
        builder
            .with_single_cert(vec![certificate], key)
            .expect("a pair"),
    )
}

fn serve(
    stream: impl Read + Write,
    respond: &mut impl FnMut(String) -> (u16, String),
) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head)? > 2 {}
    let mut body = vec![
        0;
        head.lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .unwrap_or(0)
    ];
    stream.read_exact(&mut body)?;
    let (status, body) = respond(
        percent_decode_str(&(head + &String::from_utf8_lossy(&body)))
            .decode_utf8_lossy()
            .into_owned(),
    );
    write!(
        stream.get_mut(),
        "HTTP/1.1 {status} -\r\nretry-after: 1\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )?;
    stream.get_mut().flush()
}
