//! What the agents connect to with their secrets. Nearly all of it fails, because errors tend to quote secrets.

use super::marks::{HARMLESS, secret};
use crate::http::read_head;
use crate::process::Site;
use crate::process::auto_join::mock::MockCloud;
use serde_json::json;
use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::{fs, thread};

pub(super) struct Peers {
    /// Answers every request with 403.
    pub(super) refusing: MockCloud,
    /// The address of a server that closes every connection.
    pub(super) closing: String,
    /// The socket of a Docker engine with one container, whose service is `boxed`.
    pub(super) engine: PathBuf,
}

impl Peers {
    pub(super) fn start(site: &Site) -> Peers {
        let listener = TcpListener::bind((site.address(9), 0)).expect("a port");
        let closing = listener.local_addr().expect("an address").to_string();
        thread::spawn(move || listener.incoming().for_each(drop));

        Peers {
            refusing: MockCloud::start("http", Vec::new()),
            engine: start_engine(site, &closing),
            closing,
        }
    }

    /// A URL of the refusing server, with a secret in its query.
    pub(super) fn url_with_query(&self, place: &str) -> String {
        format!("{}/up?key={}", self.refusing.url, secret(place))
    }

    /// The same with secrets in its user information too.
    pub(super) fn url(&self, place: &str) -> String {
        let user = format!("://{}:{}@", secret(place), secret(place));
        self.url_with_query(place).replacen("://", &user, 1)
    }

    /// Keeps a provider's requests, also those for credentials, on the refusing server.
    pub(super) fn endpoints(&self) -> String {
        let url = &self.refusing.url;
        format!("endpoint={url} metadata_endpoint={url} token_endpoint={url}")
    }
}

fn start_engine(site: &Site, published: &str) -> PathBuf {
    let (ip, port) = published.rsplit_once(':').expect("an address");
    let id = "c0".repeat(32);
    let container = json!({
        "Id": id, "Name": "/boxed", "State": {"Running": true},
        "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": ip, "HostPort": port}]}},
        "Config": {"Image": "boxed", "ExposedPorts": {"80/tcp": {}}, "Env": [
            format!("SERVICE_NOTE={HARMLESS}"),
            format!("OTHER={}", secret("a container's variable")),
            format!("SERVICE_PASSWORD={}", secret("SERVICE_PASSWORD")),
            format!("SERVICE_80_API_KEY={}", secret("SERVICE_80_API_KEY")),
            format!("SERVICE_DATABASE=postgres://app:{}@db/app", secret("SERVICE_DATABASE")),
            format!("SERVICE_CHECK_HTTP=/up?key={}", secret("SERVICE_CHECK_HTTP")),
            format!("SERVICE_CHECK_CMD=probe {}", secret("SERVICE_CHECK_CMD")),
            format!("SERVICE_CHECK_SCRIPT=echo failed; false {}", secret("SERVICE_CHECK_SCRIPT")),
            "SERVICE_CHECK_INTERVAL=1s",
        ]},
    });

    let path = site.folder.join("engine");
    _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).expect("a socket");
    thread::spawn(move || {
        let mut subscribers = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let Ok((line, _)) = read_head(&mut BufReader::new(&stream)) else {
                continue;
            };
            let (status, body) = match line {
                _ if line.contains("/events") => {
                    _ = stream.write_all(b"HTTP/1.1 200 -\r\ntransfer-encoding: chunked\r\n\r\n");
                    subscribers.push(stream);
                    continue;
                }
                _ if line.contains("/version") => (200, json!({"ApiVersion": "1.44"})),
                _ if line.contains("/containers/json") => {
                    (200, json!([{"Id": id, "State": "running"}]))
                }
                _ if line.contains(&format!("{id}/json")) => (200, container.clone()),
                _ => (500, json!({"message": "refused"})),
            };

            let body = body.to_string();
            let length = body.len();
            // The agent may be killed in the middle of a request.
            _ = write!(
                stream,
                "HTTP/1.1 {status} -\r\ncontent-length: {length}\r\n\r\n{body}"
            );
        }
    });
    path
}
