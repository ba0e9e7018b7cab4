//! Faults of real processes: one at a time, with a pause between them.

use super::network::Namespaces;
use super::servers::Servers;
use super::{Api, LiveProblem, LiveRun, LiveWorkload, TICK, consul, etcd, sweeps};
use futures_util::future::join_all;
use muster_runtime::tokio::sys::system;
use rustix::fd::{AsFd, OwnedFd};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, test_kill_process};
use sim_record::Prng;
use sim_record::syntax::words;
use std::io;
use std::ops::Range;
use std::time::Duration;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveFault {
    /// `kill -9`, then a restart if this check started the server.
    Kill,
    /// `kill -STOP`, and then `kill -CONT`.
    Pause,
    /// A minority of the servers reaches the clients, but not the others.
    Partition,
    /// `kill -9` of all servers at once, then a restart and a read of the keys.
    KillAll,
}

words!(LiveFault, "a nemesis"; "kill" => Kill, "pause" => Pause, "partition" => Partition, "kill-all" => KillAll);

const CALM_MS: Range<u64> = 1_500..4_000;
const FAULT_MS: Range<u64> = 3_000..6_000;
/// Long enough for a server that is cut off to declare all others dead.
const LONG_PARTITION_MS: Range<u64> = 15_000..18_000;
/// Long enough for some writes, and shorter than an election timeout.
const HEAD_START: Duration = Duration::from_millis(300);
/// Consul's default timers take up to 15 s to replace a leader.
const MAX_ELECTION: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A process that the user named. It is held by a pidfd, so that no signal reaches a later process with its ID.
pub struct GivenServer {
    id: Pid,
    handle: OwnedFd,
    is_paused: bool,
}

impl GivenServer {
    /// Opens a process that may be signalled.
    pub fn open(text: &str) -> Result<GivenServer, String> {
        let id = text
            .parse()
            .ok()
            .filter(|id| *id > 1)
            .and_then(Pid::from_raw)
            .filter(|id| *id != getpid());
        let id =
            id.ok_or_else(|| format!("--pid {text:?} must be the ID of a server's process"))?;
        let handle = test_kill_process(id)
            .map_err(io::Error::from)
            .and_then(|()| system().open_process(id))
            .map_err(|e| refusal(id, &e))?;
        Ok(GivenServer {
            id,
            handle,
            is_paused: false,
        })
    }

    fn signal(&mut self, signal: Signal) -> Result<(), String> {
        self.is_paused = signal == Signal::STOP;
        system()
            .signal_process(self.handle.as_fd(), signal)
            .map_err(|e| refusal(self.id, &e))
    }
}

impl Drop for GivenServer {
    fn drop(&mut self) {
        if self.is_paused {
            // If the signal fails, the process has exited.
            let _ = self.signal(Signal::CONT);
        }
    }
}

fn refusal(id: Pid, error: &io::Error) -> String {
    match Errno::from_io_error(error) {
        Some(Errno::PERM) => {
            format!("process {id} may not be signalled; run this as the user who owns it")
        }
        Some(Errno::SRCH) => format!("there is no process {id} on this host"),
        _ => format!("process {id}: {error}"),
    }
}

/// The processes that faults may target.
pub enum Victims {
    /// Servers that were started for this check.
    Own(Servers),
    /// Processes that the user has named, and how many of them were killed.
    Given {
        processes: Vec<GivenServer>,
        killed: usize,
    },
}

impl Victims {
    /// Wraps user-supplied processes, none killed yet.
    pub fn given(processes: Vec<GivenServer>) -> Victims {
        Victims::Given {
            processes,
            killed: 0,
        }
    }

    /// Fails if a server has exited by itself. Call it while none is paused.
    pub(super) fn all_run(&mut self) -> Result<(), LiveProblem> {
        let checked = match self {
            Victims::Own(servers) => servers.all_run(),
            Victims::Given { processes, .. } => processes
                .iter_mut()
                .try_for_each(|it| it.signal(Signal::CONT)),
        };
        checked.map_err(LiveProblem::Broken)
    }
}

/// Injects the faults in turn until the run is over. A fault that cannot be injected ends the run.
///
/// Every second pause is longer by `recovery`, for the laws that apply only that long after a fault.
pub async fn inject(
    run: &LiveRun<'_>,
    victims: &mut Victims,
    recovery: Duration,
) -> Result<(), LiveProblem> {
    let mut rng = Prng::new(run.settings.seed, "nemesis", 0);
    for (turn, harm) in run.settings.faults.iter().cycle().enumerate() {
        let calm = rng.millis(CALM_MS) + recovery * (turn % 2) as u32;
        if !run.pause(calm).await {
            break;
        }

        let injected = strike(run, victims, *harm, turn, &mut rng).await;
        if injected.is_err() {
            run.is_over.set(true);
            return injected;
        }
    }
    Ok(())
}

async fn strike(
    run: &LiveRun<'_>,
    victims: &mut Victims,
    harm: LiveFault,
    turn: usize,
    rng: &mut Prng,
) -> Result<(), LiveProblem> {
    victims.all_run()?;

    match victims {
        Victims::Own(servers) if harm == LiveFault::KillAll => kill_all(run, servers, rng).await,
        Victims::Own(servers) => strike_own(run, servers, harm, turn, rng)
            .await
            .map_err(LiveProblem::NoFault),
        // These could be signalled before, so one has exited.
        Victims::Given { processes, killed } => strike_given(run, processes, killed, harm, rng)
            .await
            .map_err(LiveProblem::Broken),
    }
}

/// The one of these servers that calls itself the leader.
async fn leader_among(run: &LiveRun<'_>, servers: impl Iterator<Item = usize>) -> Option<usize> {
    let leaders = join_all(servers.map(|at| async move {
        let leads = match run.settings.api {
            Api::Consul => consul::leads(&mut run.connect(at)).await,
            Api::Etcd => etcd::leads(&mut run.connect(at)).await,
        };
        leads.then_some(at)
    }));
    leaders.await.into_iter().flatten().next()
}

/// Keeps an injected fault active for its duration. That counts from when the `spared` servers have a leader, because
/// a deposed leader can be wrong only after its successor has committed writes.
async fn last(run: &LiveRun<'_>, fault: String, spared: &[usize], rng: &mut Prng) {
    run.begin_fault(fault);
    if spared.len() > run.endpoints.len() / 2 {
        let election = async {
            while leader_among(run, spared.iter().copied()).await.is_none()
                && run.pause(POLL_INTERVAL).await
            {}
        };
        let _ = tokio::time::timeout(MAX_ELECTION, election).await;
    }
    run.pause(rng.millis(FAULT_MS)).await;
    run.end_fault();
}

/// Kills and restarts all servers, and reads the keys that were in use.
async fn kill_all(
    run: &LiveRun<'_>,
    servers: &mut Servers,
    rng: &mut Prng,
) -> Result<(), LiveProblem> {
    let harm = LiveFault::KillAll;
    let all = Vec::from_iter(0..run.endpoints.len());
    servers.harm(harm, &all).map_err(LiveProblem::NoFault)?;
    run.were_all_killed.set(true);

    // A later write would hide a lost one. The writers of `discovery` keep their keys, and read before they write.
    let generation = run.generations.borrow().current();
    if run.settings.workload != LiveWorkload::Discovery {
        run.generations.borrow_mut().advance();
    }

    last(run, format!("{} servers", harm.word()), &[], rng).await;
    servers.heal(harm, &all).map_err(LiveProblem::NoFault)?;

    // If the run ends first, the keys are read with all others after it.
    tokio::select! {
        biased;
        () = run.ended() => Ok(()),
        read = sweeps::read_keys(run, generation..=generation) => read.map(drop),
    }
}

/// Cuts a follower off until its gossip takes all others for dead, and makes it the leader before its gossip works
/// again. After a plain partition gossip corrects that view sooner than an election can end.
async fn elect_after_partition(
    run: &LiveRun<'_>,
    network: &Namespaces,
    follower: usize,
    rng: &mut Prng,
) -> Result<(), String> {
    let name = &run.endpoints[follower].name;
    network.cut(&[follower])?;
    network.block_gossip(follower)?;
    run.begin_fault(format!(
        "partition {name}, whose gossip stays blocked during the next election"
    ));
    run.pause(rng.millis(LONG_PARTITION_MS)).await;
    run.end_fault();
    network.heal(&[follower])?;

    let key = format!("{}probe", run.settings.prefix).into();
    let mut connection = run.connect(follower);
    let caught_up = async {
        while run.try_out(&mut connection, &key).await.is_err() && run.pause(TICK).await {}
    };
    let _ = tokio::time::timeout(MAX_ELECTION, caught_up).await;

    let leader = leader_among(run, 0..run.endpoints.len()).await;
    if let Some(leader) = leader.filter(|leader| *leader != follower && !run.is_over.get()) {
        depose(run, network, leader, follower, rng).await?;
    }
    network.unblock_gossip(follower)
}

/// Cuts the leader off so that `successor` is likely to win the election, and among three servers certain to.
async fn depose(
    run: &LiveRun<'_>,
    network: &Namespaces,
    leader: usize,
    successor: usize,
    rng: &mut Prng,
) -> Result<(), String> {
    let count = run.endpoints.len();
    let spared = Vec::from_iter((0..count).filter(|at| *at != leader));

    // The leader first loses as many others as its quorum can spare. Their logs fall behind, so they get no votes.
    let rivals = spared.iter().copied().filter(|at| *at != successor);
    network.mute(leader, &Vec::from_iter(rivals.take((count - 1) / 2)))?;
    run.pause(HEAD_START).await;

    // The election begins at once, so that the rivals are not without a leader for long enough to count as absent.
    network.mute(leader, &spared)?;
    network.cut(&[leader])?;
    let fault = format!("partition {} (leader)", run.endpoints[leader].name);
    last(run, fault, &spared, rng).await;
    network.heal(&[leader])
}

async fn strike_own(
    run: &LiveRun<'_>,
    servers: &mut Servers,
    harm: LiveFault,
    turn: usize,
    rng: &mut Prng,
) -> Result<(), String> {
    let count = run.endpoints.len();
    let leader = leader_among(run, 0..count).await;

    // Only this workload sees what a new leader believes about the other nodes. Every fourth partition is plain.
    let round = turn / run.settings.faults.len();
    let is_long = harm == LiveFault::Partition
        && run.settings.workload == LiveWorkload::Discovery
        && count >= 3
        && round % 4 < 3;
    if let Some(leader) = leader.filter(|_| is_long) {
        let follower = (leader + 1 + rng.below(count as u64 - 1) as usize) % count;
        return elect_after_partition(run, servers.network(), follower, rng).await;
    }

    let first = leader
        .filter(|_| turn == 0 || rng.chance(500_000))
        .unwrap_or_else(|| rng.below(count as u64) as usize);
    let minority: Vec<usize> = (first..=first + rng.below((count as u64 - 1).max(2) / 2) as usize)
        .map(|at| at % count)
        .collect();
    let name = |at: &usize| {
        format!(
            "{}{}",
            run.endpoints[*at].name,
            if Some(*at) == leader { " (leader)" } else { "" }
        )
    };
    let spared: Vec<usize> = (0..count).filter(|at| !minority.contains(at)).collect();
    servers.harm(harm, &minority)?;
    last(
        run,
        format!(
            "{} {}",
            harm.word(),
            minority.iter().map(name).collect::<Vec<_>>().join(", ")
        ),
        &spared,
        rng,
    )
    .await;
    servers.heal(harm, &minority)
}

async fn strike_given(
    run: &LiveRun<'_>,
    processes: &mut Vec<GivenServer>,
    killed: &mut usize,
    harm: LiveFault,
    rng: &mut Prng,
) -> Result<(), String> {
    // We cannot restart these processes, so leave a quorum alive.
    if processes.is_empty()
        || (harm == LiveFault::Kill && *killed >= (run.endpoints.len() - 1).max(2) / 2)
    {
        return Ok(());
    }
    let at = rng.below(processes.len() as u64) as usize;
    let fault = format!("{} process {}", harm.word(), processes[at].id);
    match harm {
        LiveFault::Kill => {
            processes.remove(at).signal(Signal::KILL)?;
            *killed += 1;
            run.begin_fault(format!("{fault}, which this check does not start again"));
            Ok(())
        }
        LiveFault::Pause => {
            processes[at].signal(Signal::STOP)?;
            last(run, fault, &[], rng).await;
            processes[at].signal(Signal::CONT)
        }
        LiveFault::Partition | LiveFault::KillAll => {
            unreachable!("it is refused for a cluster that runs already")
        }
    }
}
