//! A simulated Kubernetes API server. It pages, expires versions, throttles, stalls, restarts and rotates its token.

use muster_runtime::{Runtime, TcpListener};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use sim_record::{Prng, SUPERVISOR};
use sim_world::runtime::{KernelWait, Sim};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;

pub(super) const API_PORT: u16 = 6443;
pub(super) const TOKEN_FILE: &str = "/serviceaccount/token";
/// Below this path it is another cluster, which has no objects.
pub(super) const RIVAL_PATH: &str = "/rival";
pub(super) const CLUSTER_UID: &str = "the-cluster";

const KINDS: [(&str, &str); 3] = [
    ("/api/v1/services", "Service"),
    ("/apis/discovery.k8s.io/v1/endpointslices", "EndpointSlice"),
    ("/api/v1/nodes", "Node"),
];

/// An object's kind, namespace and name.
pub(super) type ObjectKey = (&'static str, String, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ApiMode {
    Calm,
    /// Some responses are errors or truncated, and all are slow.
    Flaky,
    Down,
    /// An empty cluster has taken over the address.
    Replaced,
}

enum WatchMessage {
    Line(String),
    Stall,
}

enum ApiReply {
    /// A status, a body, and how many bytes of it never come.
    Whole(u16, String, usize),
    Watch(mpsc::UnboundedReceiver<WatchMessage>, Duration),
    Close,
}

pub(super) struct ApiState {
    pub objects: BTreeMap<ObjectKey, Value>,
    pub mode: ApiMode,
    /// The most objects in a page.
    pub page_size: usize,
    /// The pages that it has served.
    pub pages: u64,
    rng: Prng,
    version: u64,
    /// The events since the last compaction, each with its version and kind.
    history: Vec<(u64, &'static str, String)>,
    compacted: u64,
    watchers: Vec<(&'static str, mpsc::UnboundedSender<WatchMessage>)>,
    /// The version and the rest of each list that is being paged, by its `continue`.
    lists: BTreeMap<String, (u64, Vec<String>)>,
    token: u64,
}

#[derive(Clone)]
pub(super) struct ApiServer(Arc<Mutex<ApiState>>);

/// A client must neither compare versions, nor put them into a URL as they are.
fn opaque(version: u64) -> String {
    format!("{}+&=", u64::MAX - version)
}

fn failure(code: u16, message: &str) -> Value {
    json!({"kind": "Status", "status": "Failure", "code": code, "message": message})
}

fn refusal(code: u16, message: &str) -> ApiReply {
    ApiReply::Whole(code, failure(code, message).to_string(), 0)
}

impl ApiState {
    /// Creates, replaces or deletes an object.
    pub(super) fn store(&mut self, key: ObjectKey, object: Option<Value>) {
        let (kind, namespace, name) = key.clone();
        let (event, mut object) = match (object, self.objects.remove(&key)) {
            (Some(object), Some(_)) => ("MODIFIED", object),
            (Some(object), None) => ("ADDED", object),
            (None, Some(last)) => ("DELETED", last),
            (None, None) => return,
        };

        self.version += 1;
        object["metadata"]["namespace"] = namespace.into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["resourceVersion"] = opaque(self.version).into();

        let line = json!({"type": event, "object": object}).to_string();
        self.watchers.retain(|(watched, watcher)| {
            *watched != kind || watcher.send(WatchMessage::Line(line.clone())).is_ok()
        });
        self.history.push((self.version, kind, line));
        if event != "DELETED" {
            self.objects.insert(key, object);
        }
    }

    /// Forgets all older versions, also those of lists that are being paged.
    pub(super) fn compact(&mut self) {
        self.compacted = self.version;
        self.history.clear();
        self.lists.clear();
    }

    /// Breaks the connections of all watches.
    pub(super) fn cut_watches(&mut self) {
        self.watchers.clear();
    }

    /// Some watches stay open, and never send anything again.
    pub(super) fn stall_watches(&mut self) {
        for (_, watcher) in &self.watchers {
            if self.rng.chance(600_000) {
                // A watch that has ended needs no stall.
                let _ = watcher.send(WatchMessage::Stall);
            }
        }
    }

    /// The old token stops working at once.
    pub(super) fn rotate_token(&mut self) {
        self.token += 1;
        let token = format!("token-{}\n", self.token);
        sim_world::with(|w| w.files.insert(TOKEN_FILE.into(), token.into_bytes()));
    }

    fn respond(&mut self, head: &str) -> ApiReply {
        let target = head.split(' ').nth(1).unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let param = |name: &str| {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name)?;
            Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
        };

        let is_rival = path.starts_with(RIVAL_PATH);
        let is_other = is_rival || self.mode == ApiMode::Replaced;
        let path = path.trim_start_matches(RIVAL_PATH);
        let is_flaky = self.mode == ApiMode::Flaky && self.rng.chance(150_000);

        if self.mode == ApiMode::Down {
            return ApiReply::Close;
        } else if !head.contains(&format!("Bearer token-{}\r\n", self.token)) {
            return refusal(401, "Unauthorized");
        } else if is_flaky {
            return match self.rng.below(5) {
                0 => ApiReply::Whole(200, "{}".to_owned(), 0),
                1 => ApiReply::Whole(200, "{".to_owned(), 1),
                _ => refusal(*self.rng.pick(&[403, 429, 500, 504]), "drawn"),
            };
        } else if path == "/api/v1/namespaces/kube-system" {
            let uid = if is_other { "another" } else { CLUSTER_UID };
            return ApiReply::Whole(200, json!({"metadata": {"uid": uid}}).to_string(), 0);
        }

        let Some((_, kind)) = KINDS.into_iter().find(|(own, _)| *own == path) else {
            return refusal(404, "no such resource");
        };
        match (param("watch"), param("resourceVersion")) {
            (None, Some(_)) => refusal(400, "a list with a version may be stale"),
            (None, None) => {
                let limit = param("limit").and_then(|it| it.parse().ok());
                self.page(kind, param("continue"), limit, is_other)
            }
            (Some(_), version) => {
                let from = version.and_then(|it| it.strip_suffix("+&=")?.parse::<u64>().ok());
                let timeout = param("timeoutSeconds").and_then(|it| it.parse().ok());
                let timeout = Duration::from_secs(timeout.unwrap_or(3_600));

                match from.map(|it| u64::MAX - it) {
                    Some(from) if is_rival => self.watch("nothing", from, timeout),
                    Some(from) if from >= self.compacted && !is_other => {
                        self.watch(kind, from, timeout)
                    }
                    Some(_) => self.expired(timeout),
                    None => refusal(400, "a watch must begin at a version"),
                }
            }
        }
    }

    fn page(
        &mut self,
        kind: &'static str,
        cursor: Option<String>,
        limit: Option<usize>,
        is_empty: bool,
    ) -> ApiReply {
        let (version, mut items) = match cursor {
            Some(cursor) => match self.lists.remove(&cursor) {
                Some(rest) => rest,
                None => return refusal(410, "the continue parameter is too old"),
            },
            None => {
                let all = self
                    .objects
                    .iter()
                    .filter(|(key, _)| key.0 == kind && !is_empty);
                (self.version, all.map(|(_, it)| it.to_string()).collect())
            }
        };

        self.pages += 1;
        let size = limit.unwrap_or(usize::MAX).min(self.page_size);
        let rest = items.split_off(size.min(items.len()));

        let mut metadata = json!({"resourceVersion": opaque(version)});
        if !rest.is_empty() {
            let cursor = opaque(self.pages);
            metadata["continue"] = cursor.as_str().into();
            self.lists.insert(cursor, (version, rest));
        }

        let items = items.join(",");
        let body = format!(r#"{{"kind":"{kind}List","metadata":{metadata},"items":[{items}]}}"#);
        ApiReply::Whole(200, body, 0)
    }

    fn watch(&mut self, kind: &'static str, from: u64, timeout: Duration) -> ApiReply {
        let (watcher, messages) = mpsc::unbounded_channel();

        let missed = self.history.iter();
        for (.., line) in missed.filter(|(version, own, _)| *version > from && *own == kind) {
            let sent = watcher.send(WatchMessage::Line(line.clone()));
            assert!(sent.is_ok(), "the receiver is right here");
        }

        self.watchers.push((kind, watcher));
        ApiReply::Watch(messages, timeout)
    }

    /// As a status, or as an event after a 200.
    fn expired(&mut self, timeout: Duration) -> ApiReply {
        if self.rng.chance(300_000) {
            return refusal(410, "too old resource version");
        }

        let event = json!({"type": "ERROR", "object": failure(410, "too old resource version")});
        let (watcher, messages) = mpsc::unbounded_channel();
        let sent = watcher.send(WatchMessage::Line(event.to_string()));
        assert!(sent.is_ok(), "the receiver is right here");
        ApiReply::Watch(messages, timeout)
    }
}

impl ApiServer {
    /// Listens on the supervisor's host.
    pub(super) async fn start(rng: Prng) -> io::Result<ApiServer> {
        let server = ApiServer(Arc::new(Mutex::new(ApiState {
            objects: BTreeMap::new(),
            mode: ApiMode::Calm,
            page_size: usize::MAX,
            pages: 0,
            rng,
            version: 0,
            history: Vec::new(),
            compacted: 0,
            watchers: Vec::new(),
            lists: BTreeMap::new(),
            token: 0,
        })));
        server.state().rotate_token();

        let listener = Sim::tcp_listen(SUPERVISOR.addr(API_PORT)).await?;
        let serving = server.clone();
        drop(Sim::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(Sim::spawn(serving.clone().serve(stream)));
            }
        }));
        Ok(server)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ApiState> {
        self.0.lock().expect("no panic while held")
    }

    async fn lag(&self) {
        let delay = {
            let mut state = self.state();
            let max = if state.mode == ApiMode::Flaky { 800 } else { 5 };
            state.rng.millis(1..max)
        };
        KernelWait::after(delay).await;
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}

        self.lag().await;
        let reply = self.state().respond(&head);
        match reply {
            ApiReply::Close => Ok(()),
            ApiReply::Whole(status, body, missing) => {
                let length = body.len() + missing;
                let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {length}\r\n\r\n");
                stream.write_all((head + &body).as_bytes()).await
            }
            ApiReply::Watch(messages, timeout) => self.stream(stream, messages, timeout).await,
        }
    }

    async fn stream(
        &self,
        mut stream: impl AsyncWrite + Unpin,
        mut messages: mpsc::UnboundedReceiver<WatchMessage>,
        timeout: Duration,
    ) -> io::Result<()> {
        let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        stream.write_all(head.as_bytes()).await?;

        let mut end = std::pin::pin!(KernelWait::after(timeout));
        loop {
            let message = tokio::select! {
                biased;
                message = messages.recv() => message,
                () = &mut end => break,
            };

            match message {
                Some(WatchMessage::Line(line)) => {
                    let (first, second) = line.split_at(line.len() / 2);
                    stream.write_all(chunk(first).as_bytes()).await?;
                    self.lag().await;
                    let rest = chunk(&format!("{second}\n"));
                    stream.write_all(rest.as_bytes()).await?;
                }
                Some(WatchMessage::Stall) => {
                    KernelWait::after(Duration::from_secs(600)).await;
                    return Ok(());
                }
                None => return Ok(()),
            }
        }

        // No event is pending, so the client has all up to the present version.
        let bookmark = {
            let mut state = self.state();
            let object = json!({"metadata": {"resourceVersion": opaque(state.version)}});
            let line = format!("{}\n", json!({"type": "BOOKMARK", "object": object}));
            state.rng.chance(700_000).then(|| chunk(&line))
        };
        let last = bookmark.unwrap_or_default() + &chunk("");
        stream.write_all(last.as_bytes()).await
    }
}
