//! Layer 4: the only access to clocks, timers, tasks, randomness, the network, the disk and child processes.
//!
//! Of Muster's crates this one may use `muster-model` and `muster-config`.
//!
//! Production implements it on tokio ([`tokio::Tokio`]), the simulator on madsim (`sim/world/src/runtime`). Everything
//! above is generic over `R: Runtime`. The functions are associated, so there is no handle to pass around; outside the
//! simulator that means one agent per process.
//!
//! Also allowed, because they are deterministic on both: `tokio::sync::{mpsc, oneshot, Mutex, Notify, Semaphore}`, the
//! tokio I/O traits and `tokio::select! { biased; .. }`. Not allowed: `tokio::sync::watch` and `broadcast` (their wake
//! order depends on process-wide state), unbiased `select!`, std's clocks, threads, and `HashMap` iteration.

pub mod checked_file;
mod command;
mod disk;
mod disk_free;
mod executor;
mod file_cursor;
mod incidents;
mod net;
mod open_files;
mod own_wakes;
pub mod panics;
mod profile;
pub mod progress;
#[cfg(any(test, feature = "contract-suite"))]
pub mod suite;
mod tail;
mod timeout;
pub mod tokio;
pub mod watch;

pub use self::tokio::without_forced_yields;
pub use command::{ProgramEnd, ProgramOutcome, ProgramSpec, shell};
pub use disk::is_media_error;
pub use disk::{Disk, DiskFile, FileSyncer, is_no_room, replace_file};
pub use disk_free::{DiskFree, disk_free_task, without_disk};
pub use executor::{Executor, TaskPlacement, movable};
pub use file_cursor::{FileCursor, FileHolder};
pub use incidents::Incidents;
pub use net::{TcpListener, TcpStream, UdpSocket, os_text};
pub use open_files::OpenFiles;
pub use own_wakes::absorb_own_wakes;
#[cfg(any(test, feature = "testing"))]
pub use own_wakes::own_wakes_let_others_run;
pub use panics::contain_with_disk;
pub use profile::CpuSamples;
pub use tail::OutputTail;
pub use timeout::yield_now;
pub use timeout::{Elapsed, sleep, timeout};

use ::tokio::io::{AsyncRead, AsyncWrite};
use ::tokio::sync::mpsc;
use muster_config::SocketAccess;
use muster_model::memory::MemoryLedger;
use muster_model::{Instant, Timestamp};
use rustls::crypto::CryptoProvider;
use std::fmt::{Debug, Display};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::time::Duration;

/// An implementation of the agent's environment, as a zero-sized type. The module lists what may be used beside it.
///
/// No method has a default, so each world decides every one of them.
pub trait Runtime:
    Debug + Default + Copy + Ord + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + 'static
{
    /// Why a task has no result: it panicked or was aborted.
    type JoinError: Debug + Display + Send;
    /// A spawned task. Dropping the handle detaches it.
    type JoinHandle<T: Send + 'static>: Future<Output = Result<T, Self::JoinError>>
        + Send
        + Sync
        + Unpin;
    /// Completes at its deadline.
    type Sleep: Future<Output = ()> + Send + Sync + 'static;
    /// A bound UDP socket.
    type UdpSocket: UdpSocket;
    /// A connected TCP stream.
    type TcpStream: TcpStream;
    /// A listening TCP socket.
    type TcpListener: TcpListener<Stream = Self::TcpStream>;
    /// A connected stream to a Unix socket.
    type UnixStream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    /// A directory on a disk.
    type Disk: Disk;

    /// The monotonic clock, which stops while the host is suspended. Use it for this node's own deadlines, so that a
    /// resume does not expire them all.
    fn now() -> Instant;
    /// A monotonic clock that keeps running while the host is suspended. Use it for what depends on other nodes:
    /// leases, and the age of their last message. Timers do not use it, and its instants are not comparable with those
    /// of [`now`](Runtime::now).
    fn boot_time() -> Instant;
    /// Whether [`boot_time`](Runtime::boot_time) keeps that promise on this system. If not, reads use no lease.
    fn boot_time_counts_sleep() -> bool;
    /// This node's wall clock. It may be wrong and may jump.
    fn wall() -> Timestamp;
    /// Waits until the monotonic clock reaches `deadline`.
    fn sleep_until(deadline: Instant) -> Self::Sleep;
    /// Spawns a task on this node.
    fn spawn<F>(task: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static;
    /// Spawns a task on `executor`, instead of the caller's.
    fn spawn_on<F>(executor: Executor, task: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static;
    /// Awaits `work` on `executor`, to which its tasks, timers and sockets then belong. As with any `await`, dropping
    /// the caller cancels it, and its panic is the caller's.
    fn run_on<T: Send + 'static>(
        executor: Executor,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send;
    /// Runs `work` on a thread that may block. In the simulator it takes up to 2 ms.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send + 'static
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static;
    /// Runs `work` to completion even if the caller is dropped.
    fn run_to_end<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + Send;
    /// Cancels a task at its next await.
    fn abort<T: Send + 'static>(task: &Self::JoinHandle<T>);
    /// 64 random bits.
    fn random() -> u64;

    /// The available parallelism.
    fn cores() -> usize;
    /// Runs `task` to completion from outside any runtime. Timers and other runtime resources must be created inside
    /// it.
    fn block_on<F: Future>(task: F) -> F::Output;
    /// How many files and sockets this process may have open.
    fn open_files() -> OpenFiles;

    /// The bytes of memory that this process may use, if that is known.
    fn memory_limit() -> Option<u64>;
    /// The one ledger of this process, which divides that limit.
    fn ledger() -> MemoryLedger;

    /// Samples this process's CPU time for `length`, or until `enough` completes. Only one profile can run at a time.
    fn sample_cpu(
        length: Duration,
        enough: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = io::Result<CpuSamples>> + Send;

    /// Binds a UDP socket; port 0 picks a free one.
    fn udp_bind(addr: SocketAddr) -> impl Future<Output = io::Result<Self::UdpSocket>> + Send;
    /// Binds up to `max` UDP sockets to one address, with the senders spread over them, so that tasks need not share a
    /// socket. It returns at least one. The address must be unused, which holds if the caller listens on its TCP port.
    /// On a wildcard address, a reply from the receiving socket has the address that the request was sent to.
    fn udp_bind_shared(
        addr: SocketAddr,
        max: usize,
    ) -> impl Future<Output = io::Result<Vec<Self::UdpSocket>>> + Send;
    /// Listens for TCP connections; port 0 picks a free one.
    fn tcp_listen(addr: SocketAddr) -> impl Future<Output = io::Result<Self::TcpListener>> + Send;
    /// Connects. An unreachable host fails only when the SYN retries end, so callers add a [`timeout`].
    fn tcp_connect(addr: SocketAddr) -> impl Future<Output = io::Result<Self::TcpStream>> + Send;
    /// Like [`tcp_connect`](Runtime::tcp_connect), from the local address `source`.
    fn tcp_connect_from(
        source: IpAddr,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::TcpStream>> + Send;
    /// Whether an interface of this host has the address `ip`. `None` if that cannot be told.
    fn has_address(ip: IpAddr) -> Option<bool>;
    /// The index of the network interface `name`, for the zone of an IPv6 address.
    fn interface_index(name: &str) -> Option<u32>;
    /// Listens on a Unix socket until the stream of its connections is dropped. Each comes with its file descriptor.
    fn unix_listen(
        path: &Path,
    ) -> impl Future<Output = io::Result<UnixConnections<Self::UnixStream>>> + Send;
    /// The same, with the socket's owner and mode set before it accepts connections.
    fn unix_listen_with(
        path: &Path,
        access: &SocketAccess,
    ) -> impl Future<Output = io::Result<UnixConnections<Self::UnixStream>>> + Send;
    /// Connects to the Unix socket at `path`.
    fn unix_connect(path: &Path) -> impl Future<Output = io::Result<Self::UnixStream>> + Send;
    /// Resolves a host name, in the resolver's order. An IP address resolves to itself.
    fn resolve(host: &str) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send;
    /// Runs a command to its end. It fails only if the command cannot start (`NotFound`, `PermissionDenied`, ..).
    /// Dropping the future kills its process group.
    fn run_command(command: ProgramSpec)
    -> impl Future<Output = io::Result<ProgramOutcome>> + Send;
    /// The same, and streams the command's output to `output` with backpressure.
    fn stream_command(
        command: ProgramSpec,
        output: mpsc::Sender<Vec<u8>>,
    ) -> impl Future<Output = io::Result<ProgramEnd>> + Send;
    /// Like [`run_command`](Runtime::run_command), but returns the tail of stderr apart.
    fn capture_command(
        command: ProgramSpec,
    ) -> impl Future<Output = io::Result<(ProgramOutcome, OutputTail)>> + Send;
    /// An environment variable, unless it is unset or empty.
    fn variable(name: &str) -> Option<String>;
    /// Reads a file outside the data directory, and fails if it has more than `max` bytes.
    fn read_file(path: &Path, max: usize) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
    /// The host's root CA certificates, in DER.
    fn trusted_authorities() -> impl Future<Output = Vec<Vec<u8>>> + Send;
    /// The crypto provider for TLS.
    fn crypto() -> CryptoProvider;
    /// Opens the directory `root`, and creates it durably if it is missing.
    fn disk(root: &Path) -> io::Result<Self::Disk>;
}

/// Adapts [`Runtime::random`] to `rand`'s generator traits.
#[derive(Debug, Clone, Copy, Default)]
pub struct RuntimeRng<R>(std::marker::PhantomData<R>);

impl<R> RuntimeRng<R> {
    /// This node's generator.
    pub fn new() -> RuntimeRng<R> {
        RuntimeRng(std::marker::PhantomData)
    }
}

impl<R: Runtime> rand::TryRng for RuntimeRng<R> {
    type Error = std::convert::Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Self::Error> {
        Ok((R::random() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Self::Error> {
        Ok(R::random())
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Self::Error> {
        for chunk in out.chunks_mut(8) {
            chunk.copy_from_slice(&R::random().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}

/// See [`Runtime::unix_listen`].
pub type UnixConnections<S> = futures_util::stream::BoxStream<'static, io::Result<(S, usize)>>;
