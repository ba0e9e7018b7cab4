//! A tokio runtime for each [`Executor`].
//!
//! tokio has no priorities, and polls sockets and timers only between tasks. The kernel does preempt, so a runtime of
//! its own gets its share of even a single core.
//!
//! Only [`block_on`] makes the pair. Under any other tokio runtime, that one stands for both executors.

use crate::Executor;
use crate::panics::supervise_part;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use std::cell::RefCell;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::AbortHandle;

/// A second one sends heartbeats while the first applies a large entry.
const CONTROL_THREADS: usize = 2;

/// Weak, because each runtime keeps one for the threads that it starts.
type ThreadRole = (Weak<Executors>, Executor);

thread_local! {
    static ROLE: RefCell<Option<ThreadRole>> = const { RefCell::new(None) };
}

struct Executors {
    main: Handle,
    /// Started on first use, which most commands never make.
    control: OnceLock<Handle>,
    /// Owns that runtime until [`block_on`] ends.
    control_runtime: Mutex<Option<Runtime>>,
}

impl Executors {
    fn handle(self: &Arc<Self>, executor: Executor) -> &Handle {
        let start_control = || {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(CONTROL_THREADS);
            builder.thread_name("control");
            let runtime = build(builder, (Arc::downgrade(self), Executor::Control));

            let mut owner = self.control_runtime.lock().expect("no panic while held");
            owner.insert(runtime).handle().clone()
        };

        match executor {
            Executor::Main => &self.main,
            Executor::Control => self.control.get_or_init(start_control),
        }
    }
}

fn build(mut builder: Builder, role: ThreadRole) -> Runtime {
    builder.on_thread_start(move || ROLE.set(Some(role.clone())));
    let built = builder.enable_all().build();
    built.expect("the operating system gives threads")
}

/// Runs `task` on the main executor, and then stops both.
pub(super) fn block_on<T>(task: LocalBoxFuture<'_, T>) -> T {
    let mut main = None;
    let executors = Arc::new_cyclic(|executors| {
        let role = (executors.clone(), Executor::Main);
        let runtime = main.insert(build(Builder::new_multi_thread(), role));
        Executors {
            main: runtime.handle().clone(),
            control: OnceLock::new(),
            control_runtime: Mutex::default(),
        }
    });
    let main = main.expect("it was just built");

    ROLE.set(Some((Arc::downgrade(&executors), Executor::Main)));
    let output = main.block_on(task);
    ROLE.set(None);

    // In this order no request sees Raft vanish.
    drop(main);
    let control = (executors.control_runtime.lock())
        .expect("no panic while held")
        .take();
    drop(control);
    output
}

/// The runtime of `executor`, unless it is the caller's own.
pub(super) fn other_runtime(executor: Executor) -> Option<Handle> {
    let (executors, own) = ROLE.with_borrow(Clone::clone)?;
    let executors = executors.upgrade().filter(|_| own != executor)?;
    Some(executors.handle(executor).clone())
}

/// See [`Runtime::run_on`](crate::Runtime::run_on).
pub(super) async fn run_on<T: Send + 'static>(
    executor: Executor,
    work: BoxFuture<'static, T>,
) -> T {
    let Some(runtime) = other_runtime(executor) else {
        return work.await;
    };

    let task = runtime.spawn(supervise_part(work));
    let _cancel = CancelGuard(task.abort_handle());
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // That runtime has stopped, and the caller's is about to.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

struct CancelGuard(AbortHandle);

impl Drop for CancelGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Registers `stream` with the caller's runtime. After an error it still works.
pub(super) fn adopt(stream: &mut TcpStream) -> io::Result<()> {
    // The duplicate only stands in. Keeping it would free the lower number, by which open files are counted.
    let duplicate = stream.as_fd().try_clone_to_owned()?;
    let original = std::mem::replace(stream, TcpStream::from_std(duplicate.into())?);

    *stream = TcpStream::from_std(original.into_std()?)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::tokio::Tokio;
    use crate::{Executor, Runtime, TcpStream, movable, sleep};
    use futures_util::FutureExt;
    use std::panic::AssertUnwindSafe;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn is_on_control() -> bool {
        std::thread::current().name() == Some("control")
    }

    #[test]
    fn a_moved_connection_is_served_while_every_main_thread_is_busy() {
        Tokio::block_on(async {
            let listener = Tokio::tcp_listen(([127, 0, 0, 1], 0).into()).await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();

            let (moved, has_moved) = std::sync::mpsc::channel();
            let echo = movable::<Tokio, _>(Executor::Main, |placement| async move {
                placement.move_to(Executor::Control).await;
                let descriptor = stream.descriptor();
                stream.adopt();
                moved.send(stream.descriptor() == descriptor).unwrap();

                let byte = stream.read_u8().await.unwrap();
                sleep::<Tokio>(Duration::from_millis(1)).await;
                stream.write_u8(byte + 1).await.unwrap();
            });
            let echo = Tokio::spawn(echo);
            assert!(has_moved.recv().unwrap(), "it keeps its descriptor");

            let workers = tokio::runtime::Handle::current().metrics().num_workers();
            let gate = std::sync::Arc::new(std::sync::Barrier::new(workers + 1));
            for _ in 0..workers {
                let gate = gate.clone();
                drop(Tokio::spawn(async move { [gate.wait(), gate.wait()] }));
            }
            gate.wait();

            let mut reply = [0];
            client
                .set_read_timeout(Some(Duration::from_secs(30)))
                .unwrap();
            std::io::Write::write_all(&mut client, &[7]).unwrap();
            let read = std::io::Read::read_exact(&mut client, &mut reply);
            gate.wait();

            assert_eq!((read.ok(), reply), (Some(()), [8]));
            echo.await.unwrap();
        });
    }

    #[test]
    fn a_task_spawns_others_on_its_own_executor() {
        Tokio::block_on(async {
            let places = Tokio::run_on(Executor::Control, async {
                let inherited = Tokio::spawn(async { is_on_control() });
                let returned = Tokio::spawn_on(Executor::Main, async { is_on_control() });
                [inherited.await.unwrap(), returned.await.unwrap()]
            });
            assert_eq!(places.await, [true, false]);
        });
    }

    #[test]
    fn work_on_the_other_executor_ends_and_panics_as_if_it_ran_here() {
        Tokio::block_on(async {
            let (held, dropped) = tokio::sync::oneshot::channel::<()>();
            let endless = Tokio::run_on(Executor::Control, async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
            assert_eq!(endless.now_or_never(), None);
            dropped.await.unwrap_err();

            let failing = Tokio::run_on(Executor::Control, async { panic!("expected") });
            let panic = AssertUnwindSafe(failing).catch_unwind().await.unwrap_err();
            assert_eq!(panic.downcast_ref(), Some(&"expected"));
        });
    }
}
