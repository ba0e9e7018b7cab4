//! Hosts with one Docker engine each: network namespaces on one isolated link. Nothing is pulled: images are built from
//! this host's programs.

use super::{eventually, text};
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::Duration;
use test_support::skip::{has_namespaces, has_programs};

/// How long an engine may take to start, and to stop its containers.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The address of the hosts' DNS server.
const RESOLVER: &str = "10.78.0.254";

/// The network of `compose.yaml`, which runs on the first host.
const COMPOSE_NETWORK: &str = "10.213.0.0/24";

/// Runs a program. Returns its standard output, or the reason it failed.
pub(super) fn ran(command: &mut Command) -> Result<String, String> {
    let name = format!("{command:?}");
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|e| format!("{name}: {e}"))?;
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{name}: {}", text(&output.stderr).trim()))
    }
}

/// Whether this host can run a private engine. If not, the test is skipped.
pub(super) fn has_docker() -> bool {
    has_programs(&["dockerd", "docker", "busybox", "nsenter"]) && has_namespaces()
}

fn ip(line: &str) -> Result<String, String> {
    ran(Command::new("ip").args(line.split(' ')))
}

/// Hosts on one link. Dropping it stops the engines and their containers.
pub(super) struct Engines {
    /// The hosts, 10.78.0.1 being the first one.
    pub(super) hosts: Vec<Engine>,
    wire: String,
    folder: PathBuf,
}

/// A host with its engine.
pub(super) struct Engine {
    /// The host's address.
    pub(super) address: String,
    /// The address by which its containers reach it.
    pub(super) bridge: String,
    /// The network namespace that is the host.
    pub(super) namespace: String,
    /// The engine's own files.
    pub(super) folder: PathBuf,
    /// Options of the engine's next start.
    pub(super) options: String,
    process: Option<Child>,
}

impl Engines {
    /// Starts `count` hosts with the images `muster` and `busybox`. Containers use their host's agent for DNS, as set
    /// by `muster docker dns-setup`.
    pub(super) fn start(test: &str, count: usize) -> Result<Engines, String> {
        Engines::with_options(test, count, |bridge| {
            format!(
                "$({} docker dns-setup -bridge={bridge})",
                env!("CARGO_BIN_EXE_muster")
            )
        })
    }

    /// The same with engines as they are installed.
    pub(super) fn without_dns(test: &str, count: usize) -> Result<Engines, String> {
        Engines::with_options(test, count, |_| String::new())
    }

    /// A shell command that runs `line` in a copy of the files that build the image.
    pub(super) fn in_checkout(&self, line: &str) -> String {
        let (copy, project) = (self.folder.join("checkout"), env!("CARGO_MANIFEST_DIR"));
        let (copy, binary) = (copy.display(), self.folder.join("muster/bin/muster"));
        format!(
            "mkdir -p {copy} && cd {copy} && cp -r {project}/Dockerfile {project}/.dockerignore {project}/scripts . && STATIC_BINARY={} {line}",
            binary.display()
        )
    }

    fn with_options(
        test: &str,
        count: usize,
        options: fn(&str) -> String,
    ) -> Result<Engines, String> {
        let id = std::process::id();
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{test}-{id}"));
        fs::create_dir_all(&folder).map_err(|e| e.to_string())?;
        let mut engines = Engines {
            hosts: Vec::new(),
            wire: format!("muster-{id}-{test}"),
            folder,
        };
        let wire = &engines.wire;
        ip(&format!("netns add {wire}"))?;
        ip(&format!("-n {wire} link set lo up"))?;
        ip(&format!("-n {wire} link add wire type bridge"))?;
        ip(&format!("-n {wire} addr add {RESOLVER}/24 dev wire"))?;
        ip(&format!("-n {wire} link set wire up"))?;
        answer_outside_names(&engines.wire);
        fs::write(
            engines.folder.join("resolv.conf"),
            format!("nameserver {RESOLVER}\n"),
        )
        .map_err(|e| e.to_string())?;
        let images = [
            muster_image(&engines.folder)?,
            busybox_image(&engines.folder)?,
        ];
        for number in 1..=count {
            engines.add(number, count, options)?;
        }
        for host in &engines.hosts {
            host.wait_for_engine()?;
            for image in &images {
                ran(host
                    .docker(&["import"])
                    .args(&image.settings)
                    .arg(&image.file)
                    .arg(image.name))?;
            }
        }
        Ok(engines)
    }

    fn add(
        &mut self,
        number: usize,
        count: usize,
        options: fn(&str) -> String,
    ) -> Result<(), String> {
        let (wire, namespace) = (&self.wire, format!("{}-{number}", self.wire));
        let (address, bridge) = (format!("10.78.0.{number}"), format!("10.79.{number}.1"));
        let folder = self.folder.join(format!("host{number}"));
        fs::create_dir_all(&folder).map_err(|e| e.to_string())?;
        ip(&format!("netns add {namespace}"))?;
        self.hosts.push(Engine {
            address: address.clone(),
            bridge: bridge.clone(),
            namespace,
            folder,
            options: options(&bridge),
            process: None,
        });
        let host = self.hosts.last_mut().expect("just pushed");
        let namespace = &host.namespace;
        ip(&format!(
            "link add eth0 netns {namespace} type veth peer name host{number} netns {wire}"
        ))?;
        ip(&format!("-n {wire} link set host{number} master wire up"))?;
        ip(&format!("-n {namespace} link set lo up"))?;
        ip(&format!("-n {namespace} addr add {address}/24 dev eth0"))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        ip(&format!("-n {namespace} route add default via {RESOLVER}"))?;
        // Without iptables there is no NAT, so every host needs routes to the containers.
        ip(&format!(
            "-n {wire} route add 10.79.{number}.0/24 via {address}"
        ))?;
        if number == 1 {
            ip(&format!(
                "-n {wire} route add {COMPOSE_NETWORK} via {address}"
            ))?;
        }
        for other in (1..=count).filter(|other| *other != number) {
            ip(&format!(
                "-n {namespace} route add 10.79.{other}.0/24 via 10.78.0.{other}"
            ))?;
        }
        ran(Command::new("ip").args([
            "netns",
            "exec",
            namespace,
            "sysctl",
            "-qw",
            "net.ipv4.ip_forward=1",
        ]))?;
        host.start()
    }
}

impl Engine {
    fn start(&mut self) -> Result<(), String> {
        let folder = self.folder.display();
        let line = format!(
            "dockerd --iptables=false --storage-driver=vfs --bip {bridge}/24 \
             -H unix://{folder}/sock --data-root {folder}/data --exec-root {folder}/exec --pidfile {folder}/pid \
             {options}",
            bridge = self.bridge,
            options = self.options,
        );
        self.process = Some(self.serve("log", &line)?);
        Ok(())
    }

    /// Starts a program on this host, which writes to the file `log`.
    pub(super) fn serve(&self, log: &str, line: &str) -> Result<Child, String> {
        let log = File::create(self.folder.join(log)).map_err(|e| e.to_string())?;
        let told = log.try_clone().map_err(|e| e.to_string())?;
        // `ip netns exec` would hide the cgroups. The test must not use this host's DNS servers.
        let script = format!(
            "mount --bind {}/../resolv.conf /etc/resolv.conf && exec {line}",
            self.folder.display()
        );
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.namespace))
            .args(["unshare", "--mount", "sh", "-c", &script]);
        command
            .stdin(Stdio::null())
            .stdout(told)
            .stderr(log)
            .spawn()
            .map_err(|e| format!("nsenter: {e}"))
    }

    /// Runs a program on this host, and returns its output.
    pub(super) fn run(&self, line: &str) -> String {
        let end = self
            .serve("output", line)
            .expect("started")
            .wait()
            .expect("our own child");
        let output = fs::read_to_string(self.folder.join("output")).unwrap_or_default();
        assert!(end.success(), "{line}: {output}");
        output
    }

    /// Starts the engine again after [`Engine::halt`].
    pub(super) fn resume(&mut self) {
        self.start()
            .and_then(|()| self.wait_for_engine())
            .unwrap_or_else(|why| panic!("{why}"));
    }

    fn wait_for_engine(&self) -> Result<(), String> {
        let log = || fs::read_to_string(self.folder.join("log")).unwrap_or_default();
        let start = std::time::Instant::now();
        while ran(&mut self.docker(&["version"])).is_err() {
            let failed = log()
                .lines()
                .rev()
                .find(|line| line.starts_with("failed to start daemon"))
                .map(str::to_owned);
            if failed.is_some() || start.elapsed() > TIMEOUT {
                return Err(
                    failed.unwrap_or_else(|| format!("the engine does not start: {}", log()))
                );
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// The program `docker`, for this host.
    pub(super) fn docker(&self, words: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command
            .args(words)
            // BuildKit would ask a registry about the base.
            .env("DOCKER_BUILDKIT", "0")
            .env(
                "DOCKER_HOST",
                format!("unix://{}/sock", self.folder.display()),
            )
            .env("HOSTNAME", self.address.replace('.', "-"));
        command
    }

    /// What a `docker` command prints. Panics if it fails.
    pub(super) fn told(&self, line: &str) -> String {
        ran(self.docker(&[]).args(line.split(' '))).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Runs a shell command on this host.
    pub(super) fn type_in(&self, line: &str) -> Output {
        let mut shell = Command::new("sh");
        let docker = self.docker(&[]);
        shell.envs(
            docker
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        shell
            .args(["-c", line])
            .stdin(Stdio::null())
            .output()
            .expect("a shell")
    }

    /// The output of a command against the agent in this container. Empty if it does not respond.
    pub(super) fn ask(&self, container: &str, line: &str) -> String {
        ran(self
            .docker(&["exec", container, "muster"])
            .args(line.split(' ')))
        .unwrap_or_default()
    }

    fn stop(&mut self) {
        let running = ran(&mut self.docker(&["ps", "--all", "--quiet"])).unwrap_or_default();
        let _ = ran(self
            .docker(&["rm", "--force", "--volumes"])
            .args(running.split_whitespace()));
        self.halt();
    }

    /// Stops the engine, which stops its containers.
    pub(super) fn halt(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        if let Some(id) = i32::try_from(process.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(id, Signal::TERM);
        }
        if !thread::panicking() {
            eventually(
                "the engine ends",
                TIMEOUT,
                || process.try_wait().is_ok_and(|end| end.is_some()),
                String::new,
            );
        }
    }
}

impl Drop for Engines {
    fn drop(&mut self) {
        self.hosts.iter_mut().for_each(Engine::stop);
        for namespace in self
            .hosts
            .iter()
            .map(|host| &host.namespace)
            .chain([&self.wire])
        {
            // It may not have been created.
            let _ = ip(&format!("netns del {namespace}"));
        }
        if !thread::panicking() {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// An image to import.
struct ImageFile {
    name: &'static str,
    file: PathBuf,
    settings: Vec<String>,
}

/// The image that `Dockerfile` describes, with the program under test, which is not static.
fn muster_image(folder: &Path) -> Result<ImageFile, String> {
    let root = folder.join("muster");
    install(Path::new(env!("CARGO_BIN_EXE_muster")), &root, "muster")?;
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/image"));
    ran(script
        .env("STATIC_BINARY", root.join("bin/muster"))
        .env("FILES_ONLY", folder.join("files")))?;
    let copy =
        "cp -a files/*/root/. files/*/bin files/*/consul muster && chown -R 100:1000 muster/consul";
    ran(Command::new("sh").args(["-c", copy]).current_dir(folder))?;
    let described = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/Dockerfile"))
        .map_err(|e| e.to_string())?;
    let of_build = |line: &&str| {
        !line.is_empty()
            && !["#", "FROM", "ARG", "COPY"]
                .iter()
                .any(|word| line.starts_with(word))
    };
    let settings = described
        .lines()
        .skip_while(|line| *line != "FROM $BASE")
        .filter(of_build)
        .map(|line| format!("--change={}", line.replace("$IMAGE", "muster")));
    Ok(ImageFile {
        name: "muster",
        file: packed(&root)?,
        settings: settings.collect(),
    })
}

fn busybox_image(folder: &Path) -> Result<ImageFile, String> {
    let program = ["/bin/busybox", "/usr/bin/busybox"]
        .into_iter()
        .map(Path::new)
        .find(|path| path.exists());
    let program = program.ok_or("busybox is not installed")?;
    let root = folder.join("busybox");
    install(program, &root, "busybox")?;
    // It is also a base for the program under test.
    install_libraries(Path::new(env!("CARGO_BIN_EXE_muster")), &root)?;
    for name in ran(Command::new(program).arg("--list"))?
        .lines()
        .filter(|name| *name != "busybox")
    {
        symlink("busybox", root.join("bin").join(name)).map_err(|e| e.to_string())?;
    }
    Ok(ImageFile {
        name: "busybox",
        file: packed(&root)?,
        settings: Vec::new(),
    })
}

/// Copies a program, and the libraries that it needs.
pub(super) fn install(program: &Path, root: &Path, name: &str) -> Result<(), String> {
    for folder in ["bin", "tmp"] {
        fs::create_dir_all(root.join(folder)).map_err(|e| e.to_string())?;
    }
    ran(Command::new("chmod").arg("1777").arg(root.join("tmp")))?;
    fs::copy(program, root.join("bin").join(name)).map_err(|e| e.to_string())?;
    // The engine copies an image for each container. Half of a debug build are its symbols, so strip them if possible.
    let _ = ran(Command::new("strip").arg(root.join("bin").join(name)));
    install_libraries(program, root)
}

fn install_libraries(program: &Path, root: &Path) -> Result<(), String> {
    let libraries = ran(Command::new("ldd").arg(program)).unwrap_or_default();
    for library in libraries
        .split_whitespace()
        .filter(|word| word.starts_with('/'))
    {
        let target = root.join(library.trim_start_matches('/'));
        fs::create_dir_all(target.parent().expect("it is below the root"))
            .and_then(|()| fs::copy(library, &target))
            .map_err(|e| e.to_string())?;
    }
    Ok(())
}

fn packed(root: &Path) -> Result<PathBuf, String> {
    let file = root.with_extension("tar");
    ran(Command::new("tar")
        .arg("-C")
        .arg(root)
        .arg("-cf")
        .arg(&file)
        .arg("."))?;
    Ok(file)
}

/// The hosts' DNS server. It knows `example.org`, which has an IPv4 address only.
fn answer_outside_names(wire: &str) {
    let namespace = File::open(format!("/run/netns/{wire}")).expect("just made");
    let (ready, is_ready) = std::sync::mpsc::channel();
    thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("who made it may enter it");
        let socket = UdpSocket::bind((RESOLVER, 53)).expect("its own address");
        ready.send(()).expect("somebody waits");
        let mut buffer = [0; 512];
        // It ends with the test.
        while let Ok((length, caller)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&outside_answer(&buffer[..length]), caller);
        }
    });
    is_ready.recv().expect("it is bound");
}

fn outside_answer(query: &[u8]) -> Vec<u8> {
    let name = b"\x07example\x03org\0";
    let is_known = query[12..].starts_with(name);
    let has_address = is_known && query[12 + name.len()..].starts_with(&[0, 1]);
    let question = query[12..]
        .iter()
        .position(|byte| *byte == 0)
        .map_or(query.len(), |length| 12 + length + 5);
    let mut answer = [
        &query[..2],
        &[
            0x81,
            if is_known { 0x80 } else { 0x83 },
            0,
            1,
            0,
            u8::from(has_address),
            0,
            0,
            0,
            0,
        ],
    ]
    .concat();
    answer.extend(&query[12..question]);
    if has_address {
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 78, 0, 254]);
    }
    answer
}
