//! The simulator's side of [`muster_runtime::Runtime`]: madsim's tasks and virtual time, and a simulated kernel.
//!
//! Clock, sleep, UDP, TCP and disk are built here on the world's event queue rather than on madsim's, because the
//! faults that matter live in what a kernel does: a retransmitted SYN, an end of file that cannot get through a
//! partition, a reset from a rebooted host, a half-closed stream, a full buffer, a write that is visible and not
//! durable.

mod crypto;
pub mod disk;
mod kernel_wait;
pub mod meter;
pub mod packet_size;
pub mod preemption;
mod program;
mod sleep;
mod spinning;
mod task;
pub mod tcp;
pub mod udp;
pub mod unix;
pub(crate) mod work;

pub use kernel_wait::KernelWait;
pub use program::FakeProgram;
pub use sleep::Sleep;
pub use task::{JoinError, JoinHandle};
pub use unix::UnixStream;

use crate::World;
use muster_config::SocketAccess;
use muster_model::memory::MemoryLedger;
use muster_model::simulation::if_planted;
use muster_model::{Instant, Timestamp};
use muster_runtime::{
    CpuSamples, Executor, OpenFiles, OutputTail, ProgramEnd, ProgramOutcome, ProgramSpec, Runtime,
    UnixConnections,
};
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;

pub(crate) use crate::{collide, takes};

/// How long blocking work may take before its effect, and again before its result.
const MAX_BLOCKING_MICROS: u64 = 1_000;

/// [`Runtime`] in the simulator: that of the node whose task is running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sim;

/// Calls `f` with the world and the host of the running task.
fn here<T>(f: impl FnOnce(&mut World, crate::HostId) -> T) -> T {
    let id = madsim::plugin::node();
    crate::with(|w| {
        let host_id = w.host_id(id);
        f(w, host_id)
    })
}

impl Runtime for Sim {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type UdpSocket = udp::Socket;
    type TcpStream = tcp::Stream;
    type TcpListener = tcp::Listener;
    type UnixStream = UnixStream;
    type Disk = disk::SimDisk;

    #[track_caller]
    fn now() -> Instant {
        let (now, reading) = here(|w, host_id| {
            let now = w.now();
            (now, w.host(host_id).clock.monotonic(now))
        });

        spinning::count_reading(now);
        Instant::from_nanos(reading)
    }

    #[track_caller]
    fn boot_time() -> Instant {
        let (now, reading) = here(|w, host_id| {
            let now = w.now();
            let clock = &w.hosts[&host_id].clock;
            if_planted!("wall-clock-lease" => return (now, clock.wall(now)));
            if_planted!("monotonic-lease" => return (now, clock.monotonic(now)));
            (now, clock.boot_time(now))
        });

        spinning::count_reading(now);
        Instant::from_nanos(reading)
    }

    fn boot_time_counts_sleep() -> bool {
        true
    }

    fn wall() -> Timestamp {
        here(|w, host_id| {
            let now = w.now();
            Timestamp::from_unix_nanos(w.host(host_id).clock.wall(now))
        })
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Sleep::until(deadline)
    }

    // madsim names this place when the task panics.
    #[track_caller]
    fn spawn<F>(task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        JoinHandle::spawn(task)
    }

    // One executor stands for both, as on one core: the work of any task delays all others.
    #[track_caller]
    fn spawn_on<F>(_executor: Executor, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        JoinHandle::spawn(task)
    }

    fn run_on<T: Send + 'static>(
        _executor: Executor,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send {
        work
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send + 'static
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let time = || Duration::from_micros(Sim::random() % MAX_BLOCKING_MICROS);
        let (before, after) = (time(), time());

        // As on a thread, other tasks run meanwhile, and the work is done even if nobody awaits it.
        let task = JoinHandle::spawn(async move {
            KernelWait::after(before).await;
            let (output, took) = work::on_side_thread(work);
            KernelWait::after(took + after).await;
            output
        });
        async move { task.await.map_err(io::Error::other) }
    }

    async fn run_to_end<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        JoinHandle::spawn(work).await.map_err(io::Error::other)
    }

    fn abort<T: Send + 'static>(task: &JoinHandle<T>) {
        task.abort();
    }

    fn random() -> u64 {
        here(|w, host_id| {
            let now = w.now();
            w.host(host_id).rng.at(now).bits()
        })
    }

    fn block_on<F: Future>(task: F) -> F::Output {
        let runtime = madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default());
        let value = runtime.block_on(async {
            crate::begin(1, None);
            task.await
        });
        drop(crate::end());
        value
    }

    fn cores() -> usize {
        crate::with(|w| w.resources.cores())
    }

    fn open_files() -> OpenFiles {
        crate::with(|w| w.resources.open_files())
    }

    fn memory_limit() -> Option<u64> {
        crate::with(|w| w.resources.memory_limit())
    }

    fn ledger() -> MemoryLedger {
        here(|w, host_id| {
            let memory_limit = w.resources.memory_limit();
            w.host(host_id).ledger(memory_limit)
        })
    }

    async fn sample_cpu(_: Duration, _: impl Future<Output = ()> + Send) -> io::Result<CpuSamples> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this runtime has no profiler",
        ))
    }

    async fn udp_bind(addr: SocketAddr) -> io::Result<udp::Socket> {
        udp::bind(addr)
    }

    // The simulated kernel has no SO_REUSEPORT.
    async fn udp_bind_shared(addr: SocketAddr, _max: usize) -> io::Result<Vec<udp::Socket>> {
        Ok(vec![udp::bind(addr)?])
    }

    async fn tcp_listen(addr: SocketAddr) -> io::Result<tcp::Listener> {
        tcp::Listener::bind(addr)
    }

    async fn tcp_connect(addr: SocketAddr) -> io::Result<tcp::Stream> {
        match crate::with(|w| w.real_dial) {
            Some(dial) => dial(addr).await,
            None => tcp::connect(addr).await,
        }
    }

    // A host has one address.
    async fn tcp_connect_from(_source: IpAddr, addr: SocketAddr) -> io::Result<tcp::Stream> {
        Sim::tcp_connect(addr).await
    }

    // Its interface has no name.
    fn interface_index(_name: &str) -> Option<u32> {
        None
    }

    fn has_address(ip: IpAddr) -> Option<bool> {
        here(|w, host_id| Some(ip == host_id.ip() && !w.host(host_id).lacks_address))
    }

    async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
        if host == "localhost" && crate::with(|w| w.real_dial.is_some()) {
            return Ok(vec![Ipv4Addr::LOCALHOST.into()]);
        }

        let unknown = |_| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("host {host:?}: this runtime has no resolver"),
            )
        };
        host.parse().map(|ip| vec![ip]).map_err(unknown)
    }

    async fn unix_listen(path: &Path) -> io::Result<UnixConnections<UnixStream>> {
        let mut incoming = unix::listen(crate::me(), path);
        Ok(Box::pin(futures_util::stream::poll_fn(move |cx| {
            incoming.poll_recv(cx).map(|stream| Some(Ok((stream?, 0))))
        })))
    }

    // A host has no users.
    async fn unix_listen_with(
        path: &Path,
        _: &SocketAccess,
    ) -> io::Result<UnixConnections<UnixStream>> {
        Sim::unix_listen(path).await
    }

    async fn unix_connect(path: &Path) -> io::Result<UnixStream> {
        unix::connect(crate::me(), path)
    }

    async fn run_command(command: ProgramSpec) -> io::Result<ProgramOutcome> {
        program::run(command).await
    }

    // A fake program writes all its output as it exits.
    async fn stream_command(
        command: ProgramSpec,
        output: mpsc::Sender<Vec<u8>>,
    ) -> io::Result<ProgramEnd> {
        let outcome = program::run(command).await?;
        let _nobody_reads = output.send(outcome.output.bytes().to_vec()).await;
        Ok(outcome.ended)
    }

    // It writes nothing to stderr.
    async fn capture_command(command: ProgramSpec) -> io::Result<(ProgramOutcome, OutputTail)> {
        Ok((program::run(command).await?, OutputTail::new(0)))
    }

    // The environment is empty, so that no run depends on that of the simulator.
    fn variable(_name: &str) -> Option<String> {
        None
    }

    async fn read_file(path: &std::path::Path, _: usize) -> std::io::Result<Vec<u8>> {
        crate::with(|w| w.files.get(path).cloned())
            .ok_or_else(|| std::io::ErrorKind::NotFound.into())
    }

    async fn trusted_authorities() -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn crypto() -> rustls::crypto::CryptoProvider {
        crypto::provider()
    }

    fn disk(root: &Path) -> io::Result<disk::SimDisk> {
        disk::SimDisk::mount(root)
    }
}
