//! Servers that are started for one check: on loopback addresses of their own, or each in a network namespace.

use super::network::Namespaces;
use super::{Api, Endpoint, LiveFault};
use crate::harness::dns::DNS;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, DirBuilder, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The servers to start.
pub struct Launch {
    /// The number of servers.
    pub count: u8,
    /// The server binary.
    pub program: PathBuf,
    /// The fault to plant, if the binary is this one.
    pub planted: Option<&'static str>,
    /// Whether each gets its own network namespace, so that they can be partitioned.
    pub are_apart: bool,
    /// Makes this check's directory and addresses unique.
    pub seed: u64,
}

/// Running servers. Dropping this kills them and removes their data.
pub struct Servers {
    launch: Launch,
    api: Api,
    directory: PathBuf,
    network: Option<Namespaces>,
    running: Vec<Child>,
}

impl Servers {
    /// Starts the servers, without waiting for them to form a cluster.
    pub fn start(launch: Launch, api: Api) -> Result<Servers, String> {
        let network = launch
            .are_apart
            .then(|| Namespaces::new(launch.count))
            .transpose()?;
        let directory = std::env::temp_dir().join(format!(
            "muster-check-{}-{}",
            std::process::id(),
            launch.seed
        ));
        DirBuilder::new()
            .mode(0o700)
            .create(&directory)
            .map_err(|e| {
                format!(
                    "{}: {e}; set TMPDIR to another directory",
                    directory.display()
                )
            })?;
        let mut servers = Servers {
            launch,
            api,
            directory,
            network,
            running: Vec::new(),
        };
        for at in 0..servers.launch.count.into() {
            let child = servers.spawn(at)?;
            servers.running.push(child);
        }
        Ok(servers)
    }

    /// The servers' HTTP endpoints.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let port = if self.api == Api::Etcd { 2379 } else { 8500 };
        let endpoint = |at| Endpoint {
            name: name(at).into(),
            host: self.address(at).to_string(),
            port,
            is_secure: false,
        };
        (0..self.launch.count.into()).map(endpoint).collect()
    }

    /// The servers' DNS interfaces.
    pub(super) fn dns_endpoints(&self) -> Vec<Endpoint> {
        let http = self.endpoints().into_iter();
        http.map(|endpoint| Endpoint {
            port: DNS,
            ..endpoint
        })
        .collect()
    }

    /// Fails with the tail of its log if a server has exited by itself.
    pub fn all_run(&mut self) -> Result<(), String> {
        let Some((at, status)) = self
            .running
            .iter_mut()
            .enumerate()
            .find_map(|(at, child)| Some((at, child.try_wait().ok()??)))
        else {
            return Ok(());
        };
        let log = fs::read_to_string(self.log(at)).unwrap_or_default();
        let end: Vec<&str> = log
            .lines()
            .skip(log.lines().count().saturating_sub(8))
            .collect();
        Err(format!(
            "server {} of {} has ended ({status}). Its log ends:\n  {}\n",
            name(at),
            self.launch.program.display(),
            end.join("\n  ")
        ))
    }

    /// Injects a fault into these servers.
    pub fn harm(&mut self, harm: LiveFault, some: &[usize]) -> Result<(), String> {
        match harm {
            // All get the signal before any is awaited, so that none outlives the others for long.
            LiveFault::Kill | LiveFault::KillAll => some
                .iter()
                .try_for_each(|at| self.running[*at].kill())
                .and_then(|()| {
                    some.iter()
                        .try_for_each(|at| self.running[*at].wait().map(drop))
                }),
            LiveFault::Pause => self.signal(some, Signal::STOP),
            LiveFault::Partition => return self.network().cut(some),
        }
        .map_err(|e| format!("{}: {e}", harm.word()))
    }

    /// Ends a fault.
    pub fn heal(&mut self, harm: LiveFault, some: &[usize]) -> Result<(), String> {
        match harm {
            LiveFault::Kill | LiveFault::KillAll => some
                .iter()
                .try_for_each(|at| self.spawn(*at).map(|child| self.running[*at] = child)),
            LiveFault::Pause => self
                .signal(some, Signal::CONT)
                .map_err(|e| format!("pause: {e}")),
            LiveFault::Partition => self.network().heal(some),
        }
    }

    /// The network of servers that were started apart.
    pub(super) fn network(&self) -> &Namespaces {
        self.network.as_ref().expect("they were started apart")
    }

    fn signal(&self, some: &[usize], signal: Signal) -> std::io::Result<()> {
        some.iter()
            .try_for_each(|at| Ok(kill_process(Pid::from_child(&self.running[*at]), signal)?))
    }

    fn address(&self, at: usize) -> Ipv4Addr {
        // Derived from the process ID, so that concurrent checks do not collide.
        let [.., high, low] = std::process::id().to_be_bytes();
        if self.network.is_some() {
            Namespaces::address(at)
        } else {
            Ipv4Addr::new(127, high | 0x80, low, 201 + at as u8)
        }
    }

    fn log(&self, at: usize) -> PathBuf {
        self.directory.join(format!("{}.log", name(at)))
    }

    fn spawn(&self, at: usize) -> Result<Child, String> {
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(self.log(at))
                .map_err(|e| format!("{}: {e}", self.log(at).display()))
        };
        // The server dies with this process, even if that is killed.
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL"])
            .args(self.network.iter().flat_map(|network| network.entrance(at)));
        command
            .arg(&self.launch.program)
            .args(self.arguments(at))
            .stdin(Stdio::null())
            .stdout(log()?)
            .stderr(log()?);
        // In a group of its own it does not get the terminal's Ctrl-C.
        command
            .process_group(0)
            .spawn()
            .map_err(|e| format!("setpriv: {e}; install util-linux"))
    }

    fn arguments(&self, at: usize) -> Vec<String> {
        let (name, ip, count) = (name(at), self.address(at), usize::from(self.launch.count));
        let words = match self.api {
            Api::Consul => {
                let plant = self
                    .launch
                    .planted
                    .map(|fault| format!("--plant {fault}"))
                    .unwrap_or_default();
                let join: String = (0..count)
                    .filter(|it| *it != at)
                    .map(|it| format!(" -retry-join={}", self.address(it)))
                    .collect();
                format!(
                    "agent {plant} -server -bootstrap-expect={count} -node={name} -bind={ip} -client={ip} -retry-interval=1s {join}"
                )
            }
            Api::Etcd => {
                let peers: Vec<String> = (0..count)
                    .map(|it| format!("{}=http://{}:2380", self::name(it), self.address(it)))
                    .collect();
                let urls = format!(
                    "--listen-client-urls=http://{ip}:2379 --advertise-client-urls=http://{ip}:2379"
                );
                let peer_urls = format!(
                    "--listen-peer-urls=http://{ip}:2380 --initial-advertise-peer-urls=http://{ip}:2380"
                );
                format!(
                    "--name={name} {urls} {peer_urls} --initial-cluster={}",
                    peers.join(",")
                )
            }
        };
        words
            .split_whitespace()
            .map(str::to_owned)
            .chain([format!(
                "--data-dir={}",
                self.directory.join(name).display()
            )])
            .collect()
    }
}

fn name(at: usize) -> String {
    format!("s{}", at + 1)
}

impl Drop for Servers {
    fn drop(&mut self) {
        // A failure here means that it is already gone.
        for child in &mut self.running {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
