//! A fake Docker engine. It is slow, loses and repeats events, drops its streams, and restarts with other API versions.

use muster_runtime::Runtime;
use serde_json::{Value, json};
use sim_record::{HostId, Prng};
use sim_world::runtime::{KernelWait, Sim, UnixStream, unix};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The path of the engine's Unix socket.
pub const SOCKET: &str = "/run/docker.sock";

/// The newest and oldest API versions of real engines.
const VERSIONS: [(u16, u16); 4] = [(41, 12), (43, 12), (47, 24), (52, 44)];

/// A shared handle to the engine.
#[derive(Clone)]
pub struct Engine(Arc<Mutex<EngineState>>);

struct EngineState {
    host: HostId,
    rng: Prng,
    /// As `docker inspect` shows them, by ID.
    containers: BTreeMap<String, Value>,
    streams: Vec<tokio::sync::mpsc::UnboundedSender<String>>,
    version: (u16, u16),
    /// Counts restarts. Requests to an earlier incarnation get no response.
    life: u64,
    is_calm: bool,
}

impl Engine {
    /// An engine that is not started yet.
    pub fn new(host: HostId, rng: Prng) -> Engine {
        let state = EngineState {
            host,
            rng,
            containers: BTreeMap::new(),
            streams: Vec::new(),
            version: VERSIONS[0],
            life: 0,
            is_calm: false,
        };
        Engine(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, EngineState> {
        self.0.lock().expect("no panic while held")
    }

    /// Starts the engine with a random API version.
    pub fn start(&self) {
        let (host, life) = {
            let mut state = self.state();
            state.life += 1;
            state.version = *state.rng.pick(&VERSIONS);
            (state.host, state.life)
        };
        let (mut incoming, engine) = (unix::listen(host, Path::new(SOCKET)), self.clone());
        drop(Sim::spawn(async move {
            while let Some(stream) = incoming.recv().await {
                if engine.state().life != life {
                    return;
                }
                drop(Sim::spawn(engine.clone().serve(stream, life)));
            }
        }));
    }

    /// Stops the engine. Its containers keep running.
    pub fn stop(&self) {
        let mut state = self.state();
        state.life += 1;
        state.streams.clear();
        // Closes the socket.
        drop(unix::listen(state.host, Path::new(SOCKET)));
    }

    /// Ends the streams of events.
    pub fn cut(&self) {
        self.state().streams.clear();
    }

    /// From now on it responds at once and loses no event.
    pub fn stop_faults(&self) {
        self.state().is_calm = true;
    }

    /// The current containers by ID.
    pub fn containers(&self) -> BTreeMap<String, Value> {
        self.state().containers.clone()
    }

    /// Changes or removes a container, and sends the event once, twice or not at all.
    pub fn change(&self, id: &str, container: Option<Value>) {
        let mut state = self.state();
        match container {
            Some(container) => drop(state.containers.insert(id.to_owned(), container)),
            None => drop(state.containers.remove(id)),
        }
        let told = if state.is_calm {
            1
        } else {
            *state.rng.pick(&[0, 1, 1, 1, 2])
        };
        let event =
            json!({"Type": "container", "Action": "start", "Actor": {"ID": id, "Attributes": {}}})
                .to_string();
        for _ in 0..told {
            state
                .streams
                .retain(|stream| stream.send(format!("{event}\n")).is_ok());
        }
    }

    /// Changes a container without sending an event.
    pub fn change_silently(&self, id: &str, container: Value) {
        self.state().containers.insert(id.to_owned(), container);
    }

    async fn serve(self, mut stream: UnixStream, life: u64) {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            if !matches!(stream.read_buf(&mut request).await, Ok(1..)) {
                return;
            }
        }
        let text = String::from_utf8_lossy(&request).into_owned();
        let target = text.split(' ').nth(1).unwrap_or_default().to_owned();
        let (before, after) = self.slowness();
        KernelWait::after(before).await;
        if self.state().life != life {
            return;
        }
        let (status, body) = self.state().answer(&target);
        if status == 200 && target.contains("/events") {
            return self.note(stream).await;
        }
        // The response may be stale when it arrives.
        KernelWait::after(after).await;
        let head = format!(
            "HTTP/1.1 {status} Said\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        // The client may be gone.
        let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
    }

    /// The delays before and after a response is built.
    fn slowness(&self) -> (Duration, Duration) {
        let mut state = self.state();
        let longest = match state.rng.below(100) {
            _ if state.is_calm => 2,
            0 => 40_000,
            1..10 => 2_000,
            _ => 20,
        };
        let mut time = || Duration::from_millis(state.rng.below(longest));
        (time(), time())
    }

    async fn note(self, mut stream: UnixStream) {
        let (told, mut events) = tokio::sync::mpsc::unbounded_channel();
        self.state().streams.push(told);
        if stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n")
            .await
            .is_err()
        {
            return;
        }
        while let Some(event) = events.recv().await {
            if stream.write_all(event.as_bytes()).await.is_err() {
                return;
            }
        }
    }
}

impl EngineState {
    fn answer(&self, target: &str) -> (u16, String) {
        let (newest, oldest) = self.version;
        if target == "/version" {
            return (200, json!({"ApiVersion": format!("1.{newest}"), "MinAPIVersion": format!("1.{oldest}")}).to_string());
        }
        let asked = target
            .strip_prefix("/v1.")
            .and_then(|rest| rest.split_once('/'));
        let Some((version, path)) =
            asked.and_then(|(version, path)| Some((version.parse::<u16>().ok()?, path)))
        else {
            return (404, json!({"message": "page not found"}).to_string());
        };
        if !(oldest..=newest).contains(&version) {
            let fault = if version < oldest {
                "too old"
            } else {
                "too new"
            };
            return (
                400,
                json!({"message": format!("client version 1.{version} is {fault}")}).to_string(),
            );
        }
        if path.starts_with("events") {
            return (200, String::new());
        }
        if path.starts_with("containers/json") {
            let up = self
                .containers
                .values()
                .filter(|container| container["State"]["Running"] == true);
            return (200, Value::Array(up.map(listed).collect()).to_string());
        }
        let id = path
            .trim_start_matches("containers/")
            .trim_end_matches("/json");
        let found = self
            .containers
            .get(id)
            .map(|container| (200, container.to_string()));
        found.unwrap_or_else(|| {
            (
                404,
                json!({"message": format!("No such container: {id}")}).to_string(),
            )
        })
    }
}

/// A container as the list shows it.
fn listed(container: &Value) -> Value {
    let health = container
        .pointer("/State/Health/Status")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let state = if container["State"]["Paused"] == true {
        "paused"
    } else {
        "running"
    };
    json!({
        "Id": container["Id"],
        "Names": [container["Name"]],
        "State": state,
        "Status": format!("Up 1 second ({health})"),
        "Ports": [{"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": published(container), "Type": "tcp"}],
    })
}

fn published(container: &Value) -> u64 {
    let port = container
        .pointer("/NetworkSettings/Ports/80~1tcp/0/HostPort")
        .and_then(Value::as_str);
    port.and_then(|port| port.parse().ok()).unwrap_or_default()
}
