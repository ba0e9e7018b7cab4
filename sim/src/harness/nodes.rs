//! The lifecycle of hosts and their processes.

use crate::harness::fault::{DEATHS, is_under};
use crate::harness::run::current_plan;
use madsim::runtime::Handle;
use madsim::task::NodeId;
use muster_assembly::ShutdownMode;
use muster_checker::page::Shade;
use sim_record::{Crash, Entry, Fault, HostId};
use sim_world::runtime::{JoinHandle, KernelWait, tcp};
use sim_world::{self as world, Power, Topic};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;

/// The state of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The process is running.
    Running,
    /// The process is paused; the kernel keeps running.
    Frozen,
    /// The whole host is suspended.
    Suspended,
    /// The process is not running.
    Dead,
}

/// Delay before a process that exited by itself is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

struct Node {
    id: NodeId,
    condition: Condition,
    /// Requests a graceful shutdown.
    signal: Option<oneshot::Sender<ShutdownMode>>,
    /// How many active faults keep it stopped.
    holds: u32,
}

/// All hosts of a run, and the only place that starts, stops and freezes them.
#[derive(Default)]
pub struct Nodes {
    all: Mutex<BTreeMap<HostId, Node>>,
}

impl Nodes {
    /// Powers on a host whose process is `main`, which runs again at every [`restart`](Nodes::restart).
    pub fn add<F>(&self, host: HostId, main: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + 'static,
    {
        let node = Handle::current()
            .create_node()
            .name(host.to_string())
            .ip(host.ip())
            .init(main)
            .build();
        world::with(|w| w.add_host(host, node.id()));
        self.lock().insert(
            host,
            Node {
                id: node.id(),
                condition: Condition::Running,
                signal: None,
                holds: 0,
            },
        );
    }

    /// Powers on a host without a process of its own.
    pub fn add_idle(&self, host: HostId) {
        self.add(host, std::future::pending);
    }

    /// Starts a task on a host.
    pub fn spawn<T: Send + 'static>(
        &self,
        host: HostId,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let node = Handle::current()
            .get_node(self.id(host))
            .expect("a host of this run");
        JoinHandle::spawn_on(&node, task)
    }

    /// Runs a plan's client, given by its number and its host.
    pub fn spawn_client(
        &self,
        (number, host): (u32, HostId),
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn(host, super::workload::CLIENT.scope(number, task))
    }

    /// The current state of a host.
    pub fn condition(&self, host: HostId) -> Condition {
        self.lock()[&host].condition
    }

    /// Every host, in order.
    pub fn everyone(&self) -> Vec<HostId> {
        self.lock().keys().copied().collect()
    }

    /// The channel on which the host's process receives a shutdown request.
    pub fn signals(&self, host: HostId) -> oneshot::Receiver<ShutdownMode> {
        let (signal, signals) = oneshot::channel();
        self.change(host, |node| node.signal = Some(signal));
        signals
    }

    /// Asks a process to stop. It is not started again before [`release`](Nodes::release).
    pub fn stop(&self, host: HostId, mode: ShutdownMode) {
        self.change(host, |node| node.holds += 1);
        if let Some(signal) = self.change(host, |node| node.signal.take()) {
            // The process may have died in the meantime.
            let _ = signal.send(mode);
        }
    }

    /// Undoes a [`stop`](Nodes::stop).
    pub fn release(&self, host: HostId) {
        self.change(host, |node| node.holds -= 1);
    }

    /// Restarts a process that exited by itself after a delay, as a service manager would.
    pub async fn exited(&self, host: HostId, process: u64) {
        let is_at = |process| world::with(|w| w.host(host).process == process);
        if is_at(process) {
            self.kill(host, Crash::Process);
            KernelWait::after(RESTART_PAUSE).await;
            crate::harness::script::until(Duration::from_secs(86_400), || {
                self.lock()[&host].holds == 0
            })
            .await;
            if is_at(process + 1) && !is_under(host, DEATHS) {
                self.restart(host);
            }
        }
    }

    /// Kills a host's process or cuts its power. A host whose process is dead can still lose power.
    pub fn crash(&self, host: HostId, crash: Crash) {
        if self.condition(host) != Condition::Dead
            || crash == Crash::Power && world::with(|w| w.host(host).power == Power::On)
        {
            note_if_scripted(
                host,
                if crash == Crash::Power {
                    "loses power"
                } else {
                    "is killed"
                },
            );
            self.kill(host, crash);
        }
    }

    /// Cuts a host's power, and cancels the restart of a process that has exited by itself.
    pub fn switch_off(&self, host: HostId) {
        self.kill(host, Crash::Power);
        self.change(host, |node| node.holds = 0);
        world::with(|w| w.host(host).is_stopping = false);
    }

    fn kill(&self, host: HostId, crash: Crash) {
        // Resume first: madsim drops a paused node's ready tasks under a lock that their destructors may need.
        self.thaw(host);
        self.wake(host);
        world::with(|w| {
            w.record(host, Entry::plain("fault.crash", crash as u64, 0));
            match crash {
                Crash::Process => {
                    tcp::kill_process(w, host);
                    w.host(host).disk_state.owner_ends();
                }
                Crash::Power => {
                    w.host(host).power = Power::Off;
                    tcp::lose_power(w, host);
                    let torn = w.host(host).disk_state.lose_power();
                    w.record(host, Entry::plain("disk.power-loss", torn, 0));
                }
            }
            // From here on, the destructors of the dying tasks cannot reach a socket or the disk.
            w.host(host).process += 1;

            // A freeze ends with its process.
            let now = w.now();
            for injected in &mut w.injected {
                if matches!(injected.fault, Fault::Freeze(_)) && injected.hosts == [host] {
                    injected.to.get_or_insert(now);
                }
            }
        });
        Handle::current().kill(self.id(host));
        self.set(host, Condition::Dead);
    }

    /// Restarts a dead process, and powers its host on if needed.
    pub fn restart(&self, host: HostId) {
        if self.condition(host) != Condition::Dead {
            return;
        }
        world::with(|w| {
            let now = w.now();
            let state = w.host(host);
            state.has_met_failure = false;
            if state.power == Power::Off {
                state.power = Power::On;
                state.clock.reboot(now);
            }
            if std::mem::take(&mut state.is_stopping) {
                // A stop fault lasts until the agent restarts, even if the plan gave it less time.
                let stop = w.injected.iter_mut().rfind(|injected| {
                    matches!(injected.fault, Fault::Stop(_) | Fault::Leave(_))
                        && injected.hosts == [host]
                });
                stop.into_iter()
                    .for_each(|stop| stop.to = stop.to.map(|_| now));
            }
            w.record(host, Entry::plain("fault.restart", 0, 0));
        });
        note_if_scripted(host, "starts");
        Handle::current().restart(self.id(host));
        self.set(host, Condition::Running);
    }

    /// Pauses a process, like SIGSTOP. Its kernel still accepts, receives and acknowledges.
    pub fn freeze(&self, host: HostId) {
        if self.condition(host) == Condition::Running {
            world::with(|w| w.record(host, Entry::plain("fault.freeze", 0, 0)));
            Handle::current().pause(self.id(host));
            self.set(host, Condition::Frozen);
        }
    }

    /// Resumes a frozen process. All overdue timers fire at once.
    pub fn thaw(&self, host: HostId) {
        if self.condition(host) == Condition::Frozen {
            world::with(|w| w.record(host, Entry::plain("fault.thaw", 0, 0)));
            Handle::current().resume(self.id(host));
            self.set(host, Condition::Running);
        }
    }

    /// Suspends a running host: its monotonic clock stops. The caller has to cut its network.
    pub fn suspend(&self, host: HostId) {
        if self.condition(host) == Condition::Running {
            world::with(|w| {
                w.record(host, Entry::plain("fault.suspend", 0, 0));
                let now = w.now();
                w.host(host).clock.suspend(now);
            });
            Handle::current().pause(self.id(host));
            self.set(host, Condition::Suspended);
        }
    }

    /// Resumes a suspended host. Its sleeps continue with the time that they had left.
    pub fn wake(&self, host: HostId) {
        if self.condition(host) == Condition::Suspended {
            let is_hidden = super::run::current_plan().has(sim_plan::Feature::HiddenPauses);
            world::with(|w| {
                w.record(host, Entry::plain("fault.wake", 0, 0));
                let now = w.now();
                let clock = &mut w.host(host).clock;
                match is_hidden {
                    true => clock.wake_unaware(now),
                    false => clock.wake(now),
                }
                w.wake_sleepers(host);
            });
            Handle::current().resume(self.id(host));
            self.set(host, Condition::Running);
        }
    }

    /// Lets a host's clocks run fast by `ppm` parts per million from now on (negative: slow).
    pub fn drift(&self, host: HostId, ppm: i64) {
        world::with(|w| {
            w.record(host, Entry::plain("fault.drift", ppm as u64, 0));
            let now = w.now();
            w.host(host).clock.set_drift(now, ppm);
            w.wake_sleepers(host);
        });
    }

    /// Sets a host's wall clock forward or back by `nanos`.
    pub fn step_wall(&self, host: HostId, nanos: i64) {
        world::with(|w| {
            w.record(host, Entry::plain("fault.wall-step", nanos as u64, 0));
            w.host(host).clock.step_wall(nanos);
        });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<HostId, Node>> {
        self.all.lock().expect("no panic while held")
    }

    fn id(&self, host: HostId) -> NodeId {
        self.lock()[&host].id
    }

    fn change<T>(&self, host: HostId, change: impl FnOnce(&mut Node) -> T) -> T {
        change(self.lock().get_mut(&host).expect("a host of this run"))
    }

    fn set(&self, host: HostId, condition: Condition) {
        self.change(host, |node| node.condition = condition);
        let halt = match condition {
            Condition::Running => None,
            Condition::Frozen => Some((Shade::Paused, "paused")),
            Condition::Suspended => Some((Shade::Paused, "suspended")),
            Condition::Dead => Some((Shade::Down, "down")),
        };

        world::with(|w| {
            world::timeline::halt(w, host, halt);

            let state = w.host(host);
            state.is_paused = matches!(condition, Condition::Frozen | Condition::Suspended);
            state.has_started &= condition != Condition::Dead;
            w.note_impairments();
        });
    }
}

/// With generated plans, the fault's own journal entry covers this.
fn note_if_scripted(host: HostId, what: &str) {
    world::with(|w| {
        if current_plan().is_scripted() {
            w.note(Topic::Script, format!("{host} {what}"));
        }
    });
}
