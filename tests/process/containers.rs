//! Registration of containers on a real Docker engine. Each engine has its own network, socket and directory, and its
//! image is built from busybox without a registry.

use super::engines::{has_docker, install};
use super::{Agent, LONG, Site, eventually, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use test_support::skip::program;

/// How long engines and containers may take.
const SLOW: Duration = Duration::from_secs(120);

struct DockerEngine {
    folder: std::path::PathBuf,
    subnet: u8,
    process: Option<Child>,
}

impl DockerEngine {
    /// An engine with the image `web`, which sleeps; or why there can be none here.
    fn start(site: &Site) -> Result<DockerEngine, String> {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let mut engine = DockerEngine {
            folder: site.folder.join("docker"),
            subnet: NEXT.fetch_add(1, Ordering::Relaxed),
            process: None,
        };
        fs::create_dir_all(engine.folder.join("root/bin")).map_err(|error| error.to_string())?;
        engine.run();
        let start = Instant::now();
        while !engine.docker(&["version"]).0 {
            let ended = engine
                .process
                .as_mut()
                .is_some_and(|process| process.try_wait().is_ok_and(|ended| ended.is_some()));
            if ended || start.elapsed() > SLOW {
                let log = fs::read_to_string(engine.folder.join("log")).unwrap_or_default();
                return Err(format!(
                    "Docker does not run: {}",
                    log.lines().last().unwrap_or_default()
                ));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        install(
            &program(&["busybox"]).ok_or("busybox is gone")?,
            &engine.folder.join("root"),
            "busybox",
        )?;
        let image = "ln -s busybox bin/sh && tar -c . | docker import - web";
        let made = engine
            .command("sh")
            .args(["-c", image])
            .current_dir(engine.folder.join("root"))
            .output();
        let made = made.map_err(|error| error.to_string())?;
        let (runs, said) = engine.docker(&["run", "--rm", "web", "/bin/busybox", "true"]);
        if runs {
            Ok(engine)
        } else {
            Err(format!(
                "no container runs here: {said}{}",
                text(&made.stderr)
            ))
        }
    }

    fn socket(&self) -> String {
        format!("unix://{}/sock", self.folder.display())
    }

    fn run(&mut self) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.join("log"))
            .expect("a log");
        let at = self.folder.display();
        let line = format!(
            "ip link set lo up && exec dockerd --iptables=false --storage-driver=vfs --bip 10.222.{}.1/24 -H {} --data-root {at}/data \
             --exec-root {at}/exec --pidfile {at}/pid",
            self.subnet,
            self.socket()
        );
        let _ = fs::remove_file(self.folder.join("pid"));
        let mut command = Command::new("unshare");
        // Mounts and containers die with it, as in a power loss.
        command
            .args([
                "--net",
                "--mount",
                "--pid",
                "--fork",
                "--kill-child",
                "--mount-proc",
                "sh",
                "-c",
                &line,
            ])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log);
        self.process = Some(command.spawn().expect("is installed"));
    }

    /// Restarts the engine, with retries: on a busy host its startup times out.
    fn come_back(&mut self) {
        let start = Instant::now();
        while !self.docker(&["version"]).0 {
            assert!(start.elapsed() < SLOW, "the engine is back");
            if self
                .process
                .as_mut()
                .is_none_or(|process| process.try_wait().is_ok_and(|ended| ended.is_some()))
            {
                self.process = None;
                self.run();
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn end(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("our own child");
            process.wait().expect("our own child");
        }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("DOCKER_HOST", self.socket())
            .stdin(Stdio::null());
        command
    }

    /// Whether a Docker command succeeded, and its output.
    fn docker(&self, args: &[&str]) -> (bool, String) {
        let output = self
            .command("docker")
            .args(args)
            .output()
            .expect("is installed");
        (
            output.status.success(),
            text(&output.stdout) + &text(&output.stderr),
        )
    }

    /// Starts a container that sleeps.
    fn start_container(&self, name: &str, args: &[&str]) {
        let args = [
            &["run", "-d", "--name", name, "-p", "80"],
            args,
            &["web", "/bin/busybox", "sleep", "100000"],
        ]
        .concat();
        let (started, said) = self.docker(&args);
        assert!(started, "{said}");
    }

    /// The names of the running containers.
    fn running(&self) -> BTreeSet<String> {
        let (_, names) = self.docker(&["ps", "--format", "{{.Names}}"]);
        names.lines().map(str::to_owned).collect()
    }
}

impl Drop for DockerEngine {
    fn drop(&mut self) {
        self.end();
    }
}

impl Agent {
    /// The containers whose services are in the catalog, by the names in their IDs.
    fn registered_containers(&self) -> Option<BTreeSet<String>> {
        let services = self.json("/v1/catalog/node/n1")?;
        let ids = services["Services"]
            .as_object()?
            .keys()
            .filter(|id| *id != "consul");
        Some(
            ids.filter_map(|id| id.split(':').nth(1))
                .map(str::to_owned)
                .collect(),
        )
    }

    fn health(&self, service: &str) -> Option<(String, String)> {
        // The agent's own list: a change of output alone reaches the catalog only after some minutes.
        let checks = self.json("/v1/agent/checks")?;
        let is_docker = |check: &&Value| {
            check["CheckID"]
                .as_str()
                .is_some_and(|id| id.starts_with("docker:"))
        };
        let check = checks
            .as_object()?
            .values()
            .filter(|check| check["ServiceName"] == service)
            .find(is_docker)?;
        let field = |name: &str| check[name].as_str().map(str::to_owned);
        Some((field("Status")?, field("Output")?))
    }
}

/// An agent beside an engine, or `None` if the test is skipped.
fn beside_an_engine(test: &str) -> Option<(Agent, DockerEngine, Site)> {
    let site = has_docker().then(|| Site::new(test))?;
    let engine = DockerEngine::start(&site)
        .unwrap_or_else(|why| panic!("the engine could not be set up: {why}"));
    let docker = format!(
        "docker {{ enabled = true socket = \"{}\" }}",
        engine.socket()
    );
    let agent = site
        .agent(1, &["-server", "-bootstrap-expect=1", "-hcl", &docker])
        .started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || agent.said(),
    );
    Some((agent, engine, site))
}

#[test]
#[ignore = "long tier"]
fn a_container_is_a_service_with_its_health_as_long_as_it_runs() {
    let Some((agent, engine, _site)) = beside_an_engine("container") else {
        return;
    };
    let healthy = [
        "-e",
        "SERVICE_NAME=web",
        "--health-cmd",
        "/bin/busybox cat /well",
        "--health-interval",
        "1s",
        "--health-retries",
        "1",
    ];
    engine.start_container("w1", &healthy);
    eventually(
        "it is registered",
        LONG,
        || agent.health("web").is_some(),
        || agent.said(),
    );
    eventually(
        "it is ill",
        LONG,
        || {
            agent
                .health("web")
                .is_some_and(|(_, output)| output.contains("No such file"))
        },
        || agent.said(),
    );
    assert!(
        engine
            .docker(&["exec", "w1", "/bin/busybox", "touch", "/well"])
            .0
    );
    eventually(
        "it is healthy",
        LONG,
        || agent.healthy("web") == Some(1),
        || agent.said(),
    );
    assert!(engine.docker(&["pause", "w1"]).0);
    eventually(
        "it is paused",
        LONG,
        || {
            agent
                .health("web")
                .is_some_and(|(_, output)| output.contains("paused"))
        },
        || agent.said(),
    );
    assert!(engine.docker(&["unpause", "w1"]).0);
    eventually(
        "it is healthy again",
        LONG,
        || agent.healthy("web") == Some(1),
        || agent.said(),
    );
    assert!(engine.docker(&["rename", "w1", "w2"]).0);
    let names = |names: &[&str]| {
        Some(
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<BTreeSet<_>>(),
        )
    };
    eventually(
        "it is renamed",
        LONG,
        || agent.registered_containers() == names(&["w2"]),
        || agent.said(),
    );
    assert!(engine.docker(&["rm", "-f", "w2"]).0);
    eventually(
        "it is gone",
        LONG,
        || agent.registered_containers() == names(&[]),
        || agent.said(),
    );
}

#[test]
#[ignore = "long tier"]
fn whatever_is_killed_the_catalog_ends_as_what_runs() {
    let Some((mut agent, mut engine, _site)) = beside_an_engine("churn") else {
        return;
    };
    for round in 0..6 {
        (0..4).for_each(|number| {
            engine.start_container(&format!("c{round}-{number}"), &["-e", "SERVICE_NAME=web"])
        });
        match round % 3 {
            0 => agent.kill(),
            1 => {
                engine.end();
                engine.come_back();
            }
            _ => {}
        }
        let gone: Vec<String> = engine.running().into_iter().step_by(2).collect();
        gone.iter()
            .for_each(|name| drop(engine.docker(&["rm", "-f", name])));
        if !agent.is_running() {
            agent.start();
        }
    }
    let running = engine.running();
    assert!(!running.is_empty(), "some are left");
    let explain = || {
        format!(
            "{:?}, not {running:?}{}",
            agent.registered_containers(),
            agent.said()
        )
    };
    eventually(
        "the catalog has what runs",
        LONG,
        || agent.registered_containers().as_ref() == Some(&running),
        explain,
    );
    assert_eq!(
        agent
            .json("/v1/catalog/service/web")
            .as_ref()
            .and_then(Value::as_array)
            .map(Vec::len),
        Some(running.len())
    );
}
