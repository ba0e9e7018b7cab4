//! Faults of real processes: one at a time, with a pause between them.

use super::servers::Servers;
use super::{Api, LiveProblem, LiveRun, consul, etcd};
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
}

words!(LiveFault, "a nemesis"; "kill" => Kill, "pause" => Pause, "partition" => Partition);

const CALM_MS: Range<u64> = 1_500..4_000;
const FAULT_MS: Range<u64> = 3_000..6_000;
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
pub async fn inject(run: &LiveRun<'_>, victims: &mut Victims) -> Result<(), LiveProblem> {
    let mut rng = Prng::new(run.settings.seed, "nemesis", 0);
    for (turn, harm) in run.settings.faults.iter().cycle().enumerate() {
        if !run.pause(rng.millis(CALM_MS)).await {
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
    run.recording
        .borrow_mut()
        .faults
        .last_mut()
        .expect("it was begun")
        .to = Some(run.now());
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
        LiveFault::Partition => unreachable!("it is refused for a cluster that runs already"),
    }
}
