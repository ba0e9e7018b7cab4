//! Implements openraft's `AsyncRuntime` on our [`Runtime`], for production and the simulator.
//!
//! openraft spawns tasks, reads the clock, gets randomness and selects only through this, so in the simulator its
//! behaviour is a function of the seed. `openraft_rt::testing::Suite` passes on both runtimes.

use muster_model as model;
use muster_runtime::watch::{self, Closed};
use muster_runtime::{Elapsed, Runtime, RuntimeRng, absorb_own_wakes, sleep};
use openraft::rt::watch::{RecvError, SendError, WatchReceiver, WatchSender};
use openraft::rt::{AsyncRuntime, OptionalSend, OptionalSync};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot};
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The `AsyncRuntime` that openraft uses, backed by `R`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftRuntime<R>(PhantomData<R>);

/// An instant on the [`boot_time`](Runtime::boot_time) clock of `R`, with the arithmetic that openraft needs.
///
/// openraft measures leases with it. While this host is suspended the others keep running, and may elect a new leader
/// once the lease expires. The monotonic clock stops during a suspend, so with it a leader would wake up with a
/// seemingly valid lease and serve stale reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftInstant<R>(model::Instant, PhantomData<R>);

impl<R: Runtime> RaftInstant<R> {
    /// The time since this instant.
    pub fn age(self) -> Duration {
        R::boot_time().since(self.0)
    }

    /// The time until this instant; zero if it has passed.
    fn left(self) -> Duration {
        self.0.since(R::boot_time())
    }
}

impl<R: Runtime> openraft::rt::Instant for RaftInstant<R> {
    fn now() -> RaftInstant<R> {
        RaftInstant(R::boot_time(), PhantomData)
    }

    fn checked_add(&self, duration: Duration) -> Option<RaftInstant<R>> {
        let room = Duration::from_nanos(u64::MAX - self.0.as_nanos());
        (duration <= room).then(|| *self + duration)
    }

    fn checked_sub(&self, duration: Duration) -> Option<RaftInstant<R>> {
        let room = Duration::from_nanos(self.0.as_nanos());
        (duration <= room).then(|| *self - duration)
    }
}

impl<R> Add<Duration> for RaftInstant<R> {
    type Output = RaftInstant<R>;
    fn add(self, d: Duration) -> RaftInstant<R> {
        RaftInstant(self.0 + d, PhantomData)
    }
}

impl<R> Sub<Duration> for RaftInstant<R> {
    type Output = RaftInstant<R>;
    fn sub(self, d: Duration) -> RaftInstant<R> {
        RaftInstant(self.0 - d, PhantomData)
    }
}

impl<R> Sub for RaftInstant<R> {
    type Output = Duration;
    fn sub(self, other: RaftInstant<R>) -> Duration {
        self.0.since(other.0)
    }
}

impl<R: Copy> AddAssign<Duration> for RaftInstant<R> {
    fn add_assign(&mut self, d: Duration) {
        *self = *self + d;
    }
}

impl<R: Copy> SubAssign<Duration> for RaftInstant<R> {
    fn sub_assign(&mut self, d: Duration) {
        *self = *self - d;
    }
}

/// A shorter sleep uses no timer. openraft sleeps for a microsecond after each log write to batch its notifications,
/// and a timer would round that up to a millisecond.
const LINGER: Duration = Duration::from_micros(20);

/// openraft's sleep future.
pub struct Pause<R: Runtime>(SleepStage<R>);

enum SleepStage<R: Runtime> {
    /// So short that it only yields.
    Near,
    Over,
    /// Long enough for a timer of the runtime.
    Far(Pin<Box<R::Sleep>>),
}

impl<R: Runtime> Pause<R> {
    fn of(duration: Duration) -> Pause<R> {
        Pause(if duration < LINGER {
            SleepStage::Near
        } else {
            SleepStage::Far(Box::pin(sleep::<R>(duration)))
        })
    }
}

impl<R: Runtime> Future for Pause<R> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            SleepStage::Near => {
                self.0 = SleepStage::Over;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            SleepStage::Over => Poll::Ready(()),
            SleepStage::Far(clock) => clock.as_mut().poll(cx),
        }
    }
}

/// A future with a deadline. If both are ready, the future wins.
pub struct Timeout<R: Runtime, F> {
    future: Pin<Box<F>>,
    clock: Pin<Box<R::Sleep>>,
}

impl<R: Runtime, F: Future> Future for Timeout<R, F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(value) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(value));
        }
        self.clock.as_mut().poll(cx).map(|()| Err(Elapsed))
    }
}

/// openraft does not name its tasks, but their types tell them apart. Those that replicate or apply may read the disk.
fn disk_free_name<F>() -> Option<&'static str> {
    let task = std::any::type_name::<F>();
    if task.contains("::RaftCore<") {
        Some("Raft's core")
    } else if task.contains("::HeartbeatWorker<") {
        Some("Raft's heartbeats")
    } else {
        None
    }
}

impl<R: Runtime> AsyncRuntime for RaftRuntime<R> {
    type JoinError = R::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = R::JoinHandle<T>;
    type Sleep = Pause<R>;
    type Instant = RaftInstant<R>;
    type TimeoutError = Elapsed;
    type Timeout<O, F: Future<Output = O> + OptionalSend> = Timeout<R, F>;
    type ThreadLocalRng = RuntimeRng<R>;
    type Mpsc = TokioMpsc;
    type Watch = RaftWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<F>(task: F) -> R::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        let task = absorb_own_wakes(|| false, task);
        R::spawn(muster_runtime::without_disk(disk_free_name::<F>(), task))
    }

    fn sleep(duration: Duration) -> Pause<R> {
        Pause::of(duration)
    }

    fn sleep_until(deadline: RaftInstant<R>) -> Pause<R> {
        // Timers stop during a suspend, so this may fire late but never early.
        Pause::of(deadline.left())
    }

    fn timeout<O, F: Future<Output = O> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Timeout<R, F> {
        Timeout {
            future: Box::pin(future),
            clock: Box::pin(sleep::<R>(duration)),
        }
    }

    fn timeout_at<O, F: Future<Output = O> + OptionalSend>(
        deadline: RaftInstant<R>,
        future: F,
    ) -> Timeout<R, F> {
        Timeout {
            future: Box::pin(future),
            clock: Box::pin(sleep::<R>(deadline.left())),
        }
    }

    fn is_panic(_: &R::JoinError) -> bool {
        // Only used to word an error. Every unexpected stop of openraft is handled alike.
        false
    }

    fn thread_rng() -> RuntimeRng<R> {
        RuntimeRng::new()
    }

    fn new(_threads: usize) -> RaftRuntime<R> {
        RaftRuntime(PhantomData)
    }

    fn block_on<F, T>(&mut self, task: F) -> T
    where
        F: Future<Output = T>,
    {
        R::block_on(task)
    }

    /// The default starts an OS thread for each call, which the simulator forbids.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        R::spawn_blocking(work)
    }
}

/// openraft's watch channel, implemented by [`muster_runtime::watch`].
pub struct RaftWatch;

impl openraft::rt::watch::Watch for RaftWatch {
    type Sender<T: OptionalSend + OptionalSync> = watch::Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = watch::Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (watch::Sender<T>, watch::Receiver<T>) {
        watch::channel(value)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<RaftWatch, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.receivers() == 0 {
            return Err(SendError(value));
        }
        watch::Sender::send(self, value);
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        watch::Sender::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        watch::Sender::subscribe(self)
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<RaftWatch, T> for watch::Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        watch::Receiver::changed(self)
            .await
            .map_err(|Closed| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        watch::Receiver::borrow_and_update(self)
    }
}

#[cfg(test)]
mod tests {
    use super::RaftRuntime;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Runtime, own_wakes_let_others_run};
    use openraft::rt::AsyncRuntime;
    use std::time::Duration;

    #[test]
    fn openrafts_own_suite_passes_on_tokio() {
        openraft_rt::testing::Suite::<RaftRuntime<Tokio>>::test_all();
    }

    #[tokio::test]
    async fn a_task_that_wakes_itself_keeps_its_thread() {
        assert!(
            Tokio::spawn(own_wakes_let_others_run()).await.unwrap(),
            "a plain task gives it up"
        );
        assert!(
            !RaftRuntime::<Tokio>::spawn(own_wakes_let_others_run())
                .await
                .unwrap()
        );
    }

    #[test]
    fn a_pause_of_a_microsecond_takes_no_timers_millisecond() {
        Tokio::block_on(async {
            let mut backoff = std::pin::pin!(RaftRuntime::<Tokio>::sleep(Duration::from_micros(1)));
            assert!(
                futures_util::poll!(&mut backoff).is_pending(),
                "others run once"
            );
            assert!(futures_util::poll!(&mut backoff).is_ready());
        });
    }
}
