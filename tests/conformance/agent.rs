//! An agent under test: its directory, configuration and process.

use super::Failure;
use super::corpus::{AgentSpec, merged};
use super::fixtures::Fixtures;
use super::http::{self, Request};
use super::patience::Patience;
use super::ports::free_port;
use super::variables::Variables;
use rustix::process::Signal;
use serde_json::{Map, Value, json};
use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};

/// How much of the agent's output a failure shows.
const TAIL: usize = 3000;

/// Time an agent gets to shut down before it is killed.
const MAX_END: Duration = Duration::from_secs(10);

/// A temporary directory, removed on drop.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    /// Creates a directory under cargo's temporary directory for tests.
    pub fn new(kind: &str) -> Folder {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "{kind}-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir_all(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        Folder(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Leftovers under the target directory are harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A started agent. Dropping it kills the process.
#[derive(Debug)]
pub struct Agent {
    binary: PathBuf,
    spec: AgentSpec,
    variables: Variables,
    process: Option<AgentProcess>,
    folder: Folder,
}

impl Agent {
    /// Starts an agent as `spec` asks and waits until it is ready; the failure shows its output.
    pub fn start(
        binary: &Path,
        spec: &AgentSpec,
        fixtures: &Arc<Fixtures>,
        patience: Patience,
    ) -> Result<Agent, Failure> {
        let folder = Folder::new("agent");
        let mut variables = Variables::new(Arc::clone(fixtures));
        for (name, value) in [("node", "golden"), ("dc", "dc1"), ("addr", "127.0.0.1")] {
            variables.set(name, value);
        }
        variables.set("fixture", fixtures.http_address());
        variables.set("recursor", fixtures.recursor_address());
        let mut agent = Agent {
            binary: binary.to_owned(),
            spec: spec.clone(),
            variables,
            process: None,
            folder,
        };
        agent.configure()?;
        agent.run(patience)?;
        Ok(agent)
    }

    /// The variables available to this agent's cases.
    pub fn variables(&self) -> &Variables {
        &self.variables
    }

    /// Writes a file of the configuration directory, or removes it for `null`.
    pub fn write(&self, name: &str, content: &Value) -> Result<(), Failure> {
        let path = self.folder.path().join("config").join(name);
        let done = match content {
            Value::Null => fs::remove_file(&path),
            Value::String(text) => fs::write(&path, text),
            json => fs::write(&path, json.to_string()),
        };
        done.map_err(|e| Failure::new(format!("{}: {e}", path.display())))
    }

    /// Stops the process with `signal` and starts it again on the same data.
    pub fn restart(&mut self, signal: Signal, patience: Patience) -> Result<(), Failure> {
        self.end(signal);
        self.run(patience)
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.process.as_mut().and_then(AgentProcess::exit_status)
    }

    /// The end of the agent's output.
    pub fn tail(&self) -> String {
        let text = fs::read(self.log())
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default();
        let start = text
            .char_indices()
            .rev()
            .nth(TAIL - 1)
            .map_or(0, |(at, _)| at);
        text[start..].to_owned()
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// Writes the generated configuration merged with the case's own, and the case's files.
    fn configure(&mut self) -> Result<(), Failure> {
        fs::create_dir(self.folder.path().join("config"))
            .map_err(|e| Failure::new(e.to_string()))?;
        let mut ports = Map::new();
        for name in ["http", "dns", "server", "serf_lan", "serf_wan"] {
            ports.insert(name.to_owned(), json!(free_port()?));
        }
        for listener in ["http", "dns"] {
            self.variables
                .set(listener, format!("127.0.0.1:{}", ports[listener]));
        }
        let generated = self.generated(ports);
        let own = self
            .variables
            .substitute_object(&self.spec.object("config"))?;
        let config = merged(&generated, &own);
        for (variable, key) in [("node", "node_name"), ("dc", "datacenter")] {
            self.variables.set(variable, config[key].clone());
        }
        self.write("agent.json", &Value::Object(config))?;
        for (name, content) in self.spec.object("files") {
            let content = self.variables.substitute(&content)?;
            self.write(&name, &content)?;
        }
        Ok(())
    }

    fn generated(&self, mut ports: Map<String, Value>) -> Map<String, Value> {
        ports.extend([
            ("https".to_owned(), json!(-1)),
            ("grpc".to_owned(), json!(-1)),
        ]);
        let mut config = json!({
            "node_name": "golden", "datacenter": "dc1", "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1",
            "log_level": std::env::var("CONFORMANCE_LOG").unwrap_or_else(|_| "warn".to_owned()),
            "ports": ports, "disable_update_check": true,
        });
        if !self.spec.dev() {
            config["server"] = json!(true);
            config["bootstrap_expect"] = json!(1);
            config["data_dir"] = json!(self.folder.path().join("data"));
            config["performance"] = json!({"raft_multiplier": 1});
        }
        config.as_object().cloned().expect("written as an object")
    }

    /// Starts the process and waits until it is ready.
    fn run(&mut self, patience: Patience) -> Result<(), Failure> {
        let unstarted = |e: std::io::Error| Failure::new(format!("{}: {e}", self.binary.display()));
        let folder = self.folder.path();
        let mut launcher = AgentLauncher::new(&self.binary)
            .flags(self.spec.dev().then_some("-dev"))
            .flags([Path::new("-config-dir"), &folder.join("config")])
            // A killed agent's temporary files are then removed with our directory.
            .variables([("TMPDIR", folder)])
            .in_directory(folder)
            .log_to(&self.log());
        self.process = Some(launcher.try_start().map_err(unstarted)?);

        let end = Instant::now() + patience.start();
        while !self.is_ready() {
            if let Some(status) = self.ended() {
                return Err(Failure::new(format!(
                    "the agent ended ({status}) before it was ready:\n{}",
                    self.tail()
                )));
            }
            if Instant::now() >= end {
                return Err(Failure::new(format!(
                    "the agent was not ready within {:?}:\n{}",
                    patience.start(),
                    self.tail()
                )));
            }
            thread::sleep(Duration::from_millis(25));
        }
        Ok(())
    }

    /// There is a leader and, unless the case opts out, the agent's own health check passes.
    fn is_ready(&self) -> bool {
        let has_leader = self
            .document("/v1/status/leader")
            .is_some_and(|leader| leader.as_str().is_some_and(|l| !l.is_empty()));
        let is_passing =
            |check: &Value| check["CheckID"] == "serfHealth" && check["Status"] == "passing";
        let health = format!("/v1/health/node/{}", self.variables.text_of("node"));
        let is_healthy = || {
            self.document(&health).is_some_and(|d| {
                d.as_array()
                    .is_some_and(|checks| checks.iter().any(is_passing))
            })
        };
        has_leader && (!self.spec.ready() || is_healthy())
    }

    /// How many blocking queries are open at the agent, if it has a gauge of them.
    pub fn blocking_queries(&self) -> Option<usize> {
        http::gauge(
            &self.document("/v1/agent/metrics")?,
            "http.blocking_queries",
        )
    }

    fn document(&self, path: &str) -> Option<Value> {
        let mut request = Request::get(path, Duration::from_secs(10));
        request.headers.extend(
            self.spec
                .token()
                .map(|token| ("X-Consul-Token".to_owned(), token.to_owned())),
        );
        let answer = http::call(&self.variables.text_of("http"), &request).ok()?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// The exit status after a failed case. An exiting agent no longer responds, so this waits for it.
    pub fn ended_meanwhile(&mut self) -> Option<ExitStatus> {
        let end = Instant::now() + MAX_END;
        let address = self.variables.text_of("http");
        let answers = || {
            http::call(
                &address,
                &Request::get("/v1/status/leader", Duration::from_secs(10)),
            )
            .is_ok()
        };
        while self.ended().is_none() && !answers() && Instant::now() < end {
            thread::sleep(Duration::from_millis(10));
        }
        self.ended()
    }

    fn end(&mut self, signal: Signal) {
        if let Some(process) = self.process.take() {
            process.stop(signal, MAX_END);
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.end(Signal::KILL);
        super::http::secrets::search_log(&self.log());
    }
}
