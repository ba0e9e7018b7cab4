//! A private network in which servers can be partitioned from each other.
//!
//! The check re-executes itself in an empty network namespace, which gets a bridge. Each server has a namespace of its
//! own on that bridge. None has a name, so the host's network is not touched and nothing is left behind.

use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// Identifies the parent's network namespace.
const CAME_FROM: &str = "MUSTER_SIM_OUTER_NETWORK";
/// Packets to this MAC address are dropped silently.
const NOWHERE: &str = "02:00:00:00:00:ff";
/// An address of the private network that no server has.
const NO_GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 253);
/// The routing table that leads there.
const DROP_TABLE: u8 = 100;
const GOSSIP_PORT: u16 = 8301;
const NEEDS: &str = "--nemesis partition needs unshare and nsenter (util-linux), ip (iproute2), and root or user namespaces";

/// Re-executes this command in an empty network namespace, unless it is already in one.
pub fn enter_own_network() -> Result<(), String> {
    let here = std::fs::read_link("/proc/self/ns/net")
        .map_err(|e| format!("/proc/self/ns/net: {e}. {NEEDS}"))?;
    // The variable alone is no proof: a namespace with a route is not ours.
    let has_no_route = std::fs::read_to_string("/proc/self/net/route")
        .is_ok_and(|routes| routes.lines().count() <= 1);
    if std::env::var_os(CAME_FROM).is_some_and(|outer| outer != here.as_os_str()) && has_no_route {
        return Ok(());
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command
            .arg("--net")
            .args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command
    };
    finish(unshare().arg("true"), "")?;
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let path = format!(
        "{}:/usr/sbin:/sbin",
        std::env::var("PATH").unwrap_or_default()
    );
    let failure = unshare()
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(CAME_FROM, here)
        .env("PATH", path)
        .exec();
    Err(format!("unshare: {failure}. {NEEDS}"))
}

/// The namespaces of the servers.
pub struct Namespaces {
    /// One process per namespace, which keeps it alive while its server is dead. It exits when its stdin closes.
    keepers: Vec<Child>,
}

impl Namespaces {
    /// Creates a namespace for each of `count` servers. Call [`enter_own_network`] first.
    pub fn new(count: u8) -> Result<Namespaces, String> {
        let mut network = Namespaces {
            keepers: Vec::new(),
        };
        network.ip(None, "link set lo up\nlink add name hub type bridge\naddr add 10.77.0.254/24 dev hub\nlink set dev hub up")?;
        for at in 0..count.into() {
            let mut keeper = Command::new("unshare");
            keeper
                .args(["--net", "sh", "-c", "echo && exec cat"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .process_group(0);
            let mut keeper = keeper
                .spawn()
                .map_err(|e| format!("unshare: {e}. {NEEDS}"))?;
            // The child prints once it has entered its namespace.
            keeper
                .stdout
                .as_mut()
                .expect("it is piped")
                .read_exact(&mut [0])
                .map_err(|_| format!("unshare failed. {NEEDS}"))?;
            let id = keeper.id();
            network.keepers.push(keeper);
            network
                .ip(None, &format!("link add name port{at} type veth peer name eth0 netns {id}\nlink set dev port{at} master hub up"))?;
            network.ip(
                Some(at),
                &format!(
                    "link set lo up\naddr add {}/24 dev eth0\nlink set dev eth0 up",
                    Namespaces::address(at)
                ),
            )?;
        }
        Ok(network)
    }

    /// The address of a server.
    pub fn address(at: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, 1 + at as u8)
    }

    /// The command prefix that enters a server's namespace.
    pub fn entrance(&self, at: usize) -> [String; 2] {
        [
            "nsenter".to_owned(),
            format!("--net=/proc/{}/ns/net", self.keepers[at].id()),
        ]
    }

    /// Partitions these servers from the others, in both directions. Clients still reach all.
    pub fn cut(&self, side: &[usize]) -> Result<(), String> {
        self.for_other_side(side, cut_from)
    }

    /// Drops what a server sends to these others. It is quicker than a [`cut`](Namespaces::cut), which must follow
    /// before [`heal`](Namespaces::heal) can undo it.
    pub(super) fn mute(&self, server: usize, others: &[usize]) -> Result<(), String> {
        let lines = others
            .iter()
            .map(|peer| cut_from(Namespaces::address(*peer)));
        self.ip(Some(server), &lines.collect::<String>())
    }

    /// Drops all gossip that a server sends, over UDP and TCP. Routing rules do that without a firewall program.
    pub(super) fn block_gossip(&self, server: usize) -> Result<(), String> {
        let route = format!("route replace default via {NO_GATEWAY} dev eth0 table {DROP_TABLE}\n");
        self.ip(
            Some(server),
            &(cut_from(NO_GATEWAY) + &route + &gossip_rules("add")),
        )
    }

    /// Undoes [`block_gossip`](Namespaces::block_gossip).
    pub(super) fn unblock_gossip(&self, server: usize) -> Result<(), String> {
        self.ip(Some(server), &gossip_rules("del"))
    }

    /// Undoes a [`cut`](Namespaces::cut).
    pub fn heal(&self, side: &[usize]) -> Result<(), String> {
        self.for_other_side(side, |peer| format!("neigh del {peer} dev eth0\n"))
    }

    fn for_other_side(
        &self,
        side: &[usize],
        line: impl Fn(Ipv4Addr) -> String,
    ) -> Result<(), String> {
        let all = || 0..self.keepers.len();
        all().try_for_each(|at| {
            let others = all().filter(|other| side.contains(other) != side.contains(&at));
            self.ip(
                Some(at),
                &others
                    .map(Namespaces::address)
                    .map(&line)
                    .collect::<String>(),
            )
        })
    }

    /// Runs lines of `ip` in a server's namespace, or in our own.
    fn ip(&self, at: Option<usize>, lines: &str) -> Result<(), String> {
        let words: Vec<String> = at
            .into_iter()
            .flat_map(|at| self.entrance(at))
            .chain(["ip", "-batch", "-"].map(str::to_owned))
            .collect();
        finish(Command::new(&words[0]).args(&words[1..]), lines)
    }
}

fn cut_from(peer: Ipv4Addr) -> String {
    format!("neigh replace {peer} lladdr {NOWHERE} dev eth0 nud permanent\n")
}

fn gossip_rules(verb: &str) -> String {
    ["sport", "dport"]
        .map(|end| format!("rule {verb} {end} {GOSSIP_PORT} lookup {DROP_TABLE}\n"))
        .concat()
}

/// Runs a command to its end.
fn finish(command: &mut Command, input: &str) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .and_then(|mut child| {
            // If the child has already exited, its status says why.
            let _ = writeln!(child.stdin.take().expect("it is piped"), "{input}");
            child.wait_with_output()
        });
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!(
            "{program}: {}. {NEEDS}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Err(e) => Err(format!("{program}: {e}. {NEEDS}")),
    }
}
