//! The production runtime: tokio, with the operating system's clocks, sockets and files.

mod blocking;
mod command;
pub mod descendants;
mod descriptors;
mod executors;
mod ownership;
mod profile;
pub mod resolver;
mod sync_thread;
pub mod sys;
mod udp;
pub mod unix;
#[cfg(any(test, feature = "testing"))]
pub mod virtual_time;

use super::panics::{supervise_blocking, supervise_task};
use super::{
    CpuSamples, Disk, DiskFile, Executor, FileSyncer, OpenFiles, ProgramEnd, ProgramOutcome,
    ProgramSpec, Runtime, TcpListener, TcpStream, UnixConnections,
};
use blocking::may_block;
pub use blocking::statvfs_unless_hung;
use descriptors::opened;
use futures_util::future::BoxFuture;
use muster_config::SocketAccess;
use muster_model::memory::MemoryLedger;
use muster_model::{Instant, Timestamp};
use rustix::fs::FlockOperation;
use std::fs::{File, OpenOptions, Permissions};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use sys::system;

/// That of tokio's own listeners.
const LISTEN_BACKLOG: u32 = 128;

/// [`Runtime`] on tokio.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tokio;

#[expect(
    clippy::disallowed_methods,
    reason = "this is the door to the operating system's clocks"
)]
mod clock {
    use super::{Instant, OnceLock, Timestamp};

    /// The clock's origin: one second before its first use, so that slightly earlier instants exist.
    fn start() -> std::time::Instant {
        static START: OnceLock<std::time::Instant> = OnceLock::new();
        *START.get_or_init(|| {
            let now = std::time::Instant::now();
            now.checked_sub(std::time::Duration::from_secs(1))
                .unwrap_or(now)
        })
    }

    pub fn now() -> Instant {
        #[cfg(any(test, feature = "testing"))]
        if super::virtual_time::is_on() {
            let elapsed = tokio::time::Instant::now().into_std() - start();
            return Instant::from_nanos(elapsed.as_nanos() as u64);
        }

        Instant::from_nanos(start().elapsed().as_nanos() as u64)
    }

    /// Counted from the host's boot, so it is the same in all its processes.
    pub fn boot_time() -> Instant {
        #[cfg(any(test, feature = "testing"))]
        if super::virtual_time::is_on() {
            return now();
        }

        let since_boot = super::system().boot_time();
        #[cfg(feature = "testing")]
        let since_boot = since_boot + super::pretended_suspend();
        since_boot
    }

    pub fn std_instant(at: Instant) -> std::time::Instant {
        start() + std::time::Duration::from_nanos(at.as_nanos())
    }

    pub fn wall() -> Timestamp {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        Timestamp::from_unix_nanos(since.map_or(0, |d| d.as_nanos() as u64))
    }
}

/// The CPU time of all threads of this process since its start.
pub fn cpu_time() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(
        rustix::time::ClockId::ProcessCPUTime,
    ))
    .unwrap_or_default()
}

/// Whether a panic is unwinding this thread.
pub(super) fn is_unwinding() -> bool {
    std::thread::panicking()
}

/// Replaces the memory limit of a test's process.
#[cfg(feature = "testing")]
pub static PRETENDED_MEMORY_LIMIT: std::sync::OnceLock<u64> = std::sync::OnceLock::new();

/// For how many seconds a test's process believes that its host has been suspended.
#[cfg(feature = "testing")]
pub static PRETENDED_SUSPEND_SECS: std::sync::atomic::AtomicU64 =
    std::sync::atomic::AtomicU64::new(0);

#[cfg(feature = "testing")]
fn pretended_suspend() -> Duration {
    Duration::from_secs(PRETENDED_SUSPEND_SECS.load(Ordering::Relaxed))
}

impl Runtime for Tokio {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: Send + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type UdpSocket = tokio::net::UdpSocket;
    type TcpStream = tokio::net::TcpStream;
    type TcpListener = tokio::net::TcpListener;
    type UnixStream = tokio::net::UnixStream;
    type Disk = TokioDisk;

    fn now() -> Instant {
        clock::now()
    }

    fn boot_time() -> Instant {
        clock::boot_time()
    }

    fn boot_time_counts_sleep() -> bool {
        system().is_linux()
    }

    fn wall() -> Timestamp {
        clock::wall()
    }

    fn sleep_until(deadline: Instant) -> tokio::time::Sleep {
        tokio::time::sleep_until(clock::std_instant(deadline).into())
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn spawn<F>(task: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // tokio monomorphizes its task machinery four times per future type. Boxing lets all tasks with the same output
        // share one copy.
        let task: BoxFuture<'static, F::Output> = Box::pin(task);
        tokio::spawn(supervise_task(task))
    }

    fn spawn_on<F>(executor: Executor, task: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let runtime = executors::other_runtime(executor);
        let _entered = runtime.as_ref().map(tokio::runtime::Handle::enter);
        Tokio::spawn(task)
    }

    fn run_on<T: Send + 'static>(
        executor: Executor,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send {
        executors::run_on(executor, Box::pin(work))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send + 'static
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
        let task = tokio::task::spawn_blocking(supervise_blocking(work));
        async move { task.await.map_err(io::Error::other) }
    }

    async fn run_to_end<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        Tokio::spawn(work).await.map_err(io::Error::other)
    }

    fn abort<T: Send + 'static>(task: &tokio::task::JoinHandle<T>) {
        task.abort();
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn random() -> u64 {
        rand::random()
    }

    fn block_on<F: Future>(task: F) -> F::Output {
        executors::block_on(Box::pin(task))
    }

    fn memory_limit() -> Option<u64> {
        #[cfg(feature = "testing")]
        if let Some(bytes) = PRETENDED_MEMORY_LIMIT.get() {
            return Some(*bytes);
        }
        system().memory_limit()
    }

    fn ledger() -> MemoryLedger {
        static LEDGER: OnceLock<MemoryLedger> = OnceLock::new();
        let ledger = LEDGER.get_or_init(|| MemoryLedger::new(Tokio::memory_limit()));
        ledger.clone()
    }

    fn cores() -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    fn open_files() -> OpenFiles {
        descriptors::open_files()
    }

    async fn sample_cpu(
        length: Duration,
        enough: impl Future<Output = ()> + Send,
    ) -> io::Result<CpuSamples> {
        profile::sample(length, enough).await
    }

    async fn udp_bind(addr: SocketAddr) -> io::Result<tokio::net::UdpSocket> {
        udp::bind(addr)
    }

    async fn udp_bind_shared(
        addr: SocketAddr,
        max: usize,
    ) -> io::Result<Vec<tokio::net::UdpSocket>> {
        udp::bind_shared(addr, max)
    }

    async fn tcp_listen(addr: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        if addr.ip() != std::net::Ipv6Addr::UNSPECIFIED {
            return tokio::net::TcpListener::bind(addr).await;
        }

        // `::` takes IPv4 too, whatever `net.ipv6.bindv6only` says, as in Go.
        let socket = tokio::net::TcpSocket::new_v6()?;
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
        socket.set_reuseaddr(true)?;
        socket.bind(addr)?;
        socket.listen(LISTEN_BACKLOG)
    }

    async fn tcp_connect(addr: SocketAddr) -> io::Result<tokio::net::TcpStream> {
        let stream = tokio::net::TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn has_address(ip: IpAddr) -> Option<bool> {
        match std::net::UdpSocket::bind((ip, 0)) {
            Ok(_) => Some(true),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Some(false),
            Err(_) => None,
        }
    }

    fn interface_index(name: &str) -> Option<u32> {
        // The C library reads a zone on every system, and looks nothing up for a numeric address.
        let zoned = (format!("fe80::1%{name}"), 0);
        match std::net::ToSocketAddrs::to_socket_addrs(&zoned)
            .ok()?
            .next()?
        {
            SocketAddr::V6(addr) => Some(addr.scope_id()).filter(|index| *index > 0),
            SocketAddr::V4(_) => None,
        }
    }

    async fn tcp_connect_from(
        source: IpAddr,
        addr: SocketAddr,
    ) -> io::Result<tokio::net::TcpStream> {
        let socket = match source {
            IpAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
            IpAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
        };
        // The port stays free for a listener while a closed connection is in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::new(source, 0))?;

        let stream = socket.connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }

        let host = host.to_owned();
        Tokio::spawn_blocking(move || resolver::resolve(&host)).await?
    }

    async fn unix_listen(path: &Path) -> io::Result<UnixConnections<tokio::net::UnixStream>> {
        unix::listen(path, &SocketAccess::default()).await
    }

    async fn unix_listen_with(
        path: &Path,
        access: &SocketAccess,
    ) -> io::Result<UnixConnections<tokio::net::UnixStream>> {
        unix::listen(path, access).await
    }

    async fn unix_connect(path: &Path) -> io::Result<tokio::net::UnixStream> {
        tokio::net::UnixStream::connect(path).await
    }

    async fn run_command(command: ProgramSpec) -> io::Result<ProgramOutcome> {
        command::run(command).await
    }

    async fn stream_command(
        command: ProgramSpec,
        output: tokio::sync::mpsc::Sender<Vec<u8>>,
    ) -> io::Result<ProgramEnd> {
        command::stream(command, output).await
    }

    async fn capture_command(
        command: ProgramSpec,
    ) -> io::Result<(ProgramOutcome, super::OutputTail)> {
        command::capture(command).await
    }

    fn variable(name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    }

    async fn read_file(path: &Path, max: usize) -> io::Result<Vec<u8>> {
        let (file, mut bytes) = (tokio::fs::File::open(path).await?, Vec::new());
        tokio::io::AsyncReadExt::read_to_end(
            &mut tokio::io::AsyncReadExt::take(file, max as u64 + 1),
            &mut bytes,
        )
        .await?;
        if bytes.len() > max {
            Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("longer than {max} bytes"),
            ))
        } else {
            Ok(bytes)
        }
    }

    async fn trusted_authorities() -> Vec<Vec<u8>> {
        let found = Tokio::spawn_blocking(rustls_native_certs::load_native_certs).await;
        // An unreadable file's CAs are skipped. Certificates that they signed are then rejected with a clear error.
        found
            .map(|found| found.certs.iter().map(|der| der.to_vec()).collect())
            .unwrap_or_default()
    }

    fn crypto() -> rustls::crypto::CryptoProvider {
        rustls::crypto::ring::default_provider()
    }

    fn disk(root: &Path) -> io::Result<TokioDisk> {
        let missing: Vec<&Path> = root
            .ancestors()
            .take_while(|directory| !directory.as_os_str().is_empty() && !directory.exists())
            .collect();
        std::fs::create_dir_all(root)?;
        // Files synced in a directory are lost if its own entry is not durable, so that is synced first.
        for directory in missing {
            let parent = directory
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty())
                .unwrap_or(Path::new("."));
            File::open(parent)?.sync_all()?;
        }
        Ok(TokioDisk {
            root: root.into(),
            lock: Arc::default(),
            is_shared: Arc::default(),
        })
    }
}

impl TcpStream for tokio::net::TcpStream {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.peer_addr()
    }

    fn descriptor(&self) -> usize {
        descriptors::number(self)
    }

    fn adopt(&mut self) {
        if let Err(error) = executors::adopt(self) {
            tracing::debug!(%error, "a socket stays with the executor that opened it");
        }
    }

    fn reset_on_close(&self) {
        let _ = self.set_zero_linger();
    }

    fn close_in_order(&self) {
        let _ = rustix::net::sockopt::set_socket_linger(self, None);
    }
}

impl TcpListener for tokio::net::TcpListener {
    type Stream = tokio::net::TcpStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    async fn accept(&self) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
        let (stream, peer) = self.accept().await?;
        stream.set_nodelay(true)?;
        Ok((stream, peer))
    }
}

/// A directory on the real file system.
#[derive(Debug, Clone)]
pub struct TokioDisk {
    root: PathBuf,
    lock: Arc<Mutex<Option<DirectoryLock>>>,
    /// See [`Disk::share_with_owner`].
    is_shared: Arc<AtomicBool>,
}

/// The file whose `flock` marks the directory as in use.
pub const LOCK_FILE: &str = ".lock";

impl Disk for TokioDisk {
    type File = Arc<File>;

    fn open(&self, name: &str) -> io::Result<Arc<File>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        may_block(|| opened(|| options.open(self.root.join(name)).map(Arc::new)))
    }

    fn create(&self, name: &str) -> io::Result<Arc<File>> {
        if self.is_shared.load(Ordering::Relaxed) {
            return may_block(|| {
                opened(|| ownership::create_file(&self.root.join(name)).map(Arc::new))
            });
        }

        let mut options = OpenOptions::new();
        // These files hold keys and user data, so only their owner may read them.
        options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600);
        may_block(|| opened(|| options.open(self.root.join(name)).map(Arc::new)))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        may_block(|| opened(|| std::fs::read(self.root.join(name))))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        may_block(|| files_in(&self.root.join(dir)))
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        if self.is_shared.load(Ordering::Relaxed) {
            return may_block(|| ownership::create_directories(&self.root.join(dir)));
        }
        may_block(|| std::fs::create_dir_all(self.root.join(dir)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        may_block(|| std::fs::rename(self.root.join(from), self.root.join(to)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        may_block(|| std::fs::remove_file(self.root.join(name)))
    }

    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let dir = self.root.join(dir);
        Tokio::spawn_blocking(move || opened(|| File::open(&dir))?.sync_all()).await?
    }

    fn lock(&self) -> io::Result<()> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.root.join(LOCK_FILE))?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                *self.lock.lock().expect("no panic while held") = Some(DirectoryLock(file));
                Ok(())
            }
            Err(rustix::io::Errno::WOULDBLOCK) => Err(io::Error::from(io::ErrorKind::AddrInUse)),
            Err(e) => Err(e.into()),
        }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = may_block(|| rustix::fs::statvfs(&self.root))?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn make_public(&self, name: &str) -> io::Result<()> {
        may_block(|| std::fs::set_permissions(self.root.join(name), Permissions::from_mode(0o644)))
    }

    fn share_with_owner(&self) {
        self.is_shared.store(true, Ordering::Relaxed);
    }

    fn syncer(&self) -> impl FileSyncer<Arc<File>> {
        sync_thread::ThreadSyncer::default()
    }
}

fn files_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match opened(|| std::fs::read_dir(dir)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.extend(entry.file_name().into_string());
        }
    }
    names.retain(|name| name != LOCK_FILE);
    names.sort_unstable();
    Ok(names)
}

/// Exempts `future` from tokio's cooperative budget. Futures that run out of that resume in reverse order.
pub fn without_forced_yields<F: Future>(future: F) -> impl Future<Output = F::Output> {
    tokio::task::coop::unconstrained(future)
}

/// Extends a file to `size` bytes by writing zeros.
fn fill_with_zeros(file: &File, size: u64) -> io::Result<()> {
    let zeros = vec![0; 64 * 1024];
    let mut end = file.metadata()?.len();
    while end < size {
        let part = (size - end).min(zeros.len() as u64);
        file.write_all_at(&zeros[..part as usize], end)?;
        end += part;
    }
    Ok(())
}

impl DiskFile for Arc<File> {
    fn size(&self) -> io::Result<u64> {
        Ok(may_block(|| self.metadata())?.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        may_block(|| self.read_exact_at(buf, offset))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        may_block(|| self.write_all_at(bytes, offset))
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        may_block(|| match system().allocate(self, size) {
            // Some network and overlay file systems lack `fallocate` too, so only writing reserves space.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => fill_with_zeros(self, size),
            done => done,
        })
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        may_block(|| self.set_len(size))
    }

    fn evict(&self, _length: u64) {
        system().evict(self);
    }

    async fn sync(&self) -> io::Result<()> {
        let file = self.clone();
        Tokio::spawn_blocking(move || file.sync_data()).await?
    }
}

/// The lock on a directory, released on drop.
#[derive(Debug)]
struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough: a forked child holds a copy of the descriptor until its `exec`.
        let _closed_next = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::Tokio;
    use crate::{Disk, Runtime};

    #[test]
    fn a_directory_is_unlocked_although_a_child_still_has_its_descriptor() {
        let directory =
            std::env::temp_dir().join(format!("muster-folder-lock-{}", std::process::id()));
        let holder = Tokio::disk(&directory).unwrap();
        holder.lock().unwrap();
        let _inherited = holder
            .lock
            .lock()
            .unwrap()
            .as_ref()
            .unwrap()
            .0
            .try_clone()
            .unwrap();
        drop(holder);
        let locked = Tokio::disk(&directory).unwrap().lock();
        std::fs::remove_dir_all(&directory).unwrap();
        locked.unwrap();
    }
}
