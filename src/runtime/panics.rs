//! Decides what a panic ends: one request, or the agent.
//!
//! Every task that descends from an agent's start belongs to its [`Supervisor`]. A panic is fatal, unless it happens
//! within [`contain`], which wraps the handling of a request. A request may be dropped at any `await`, so shared state
//! is consistent there, and changes that must complete run in tasks of their own. That leaves two ways in which a
//! request can break shared state, and both are fatal:
//!
//! - It panics while it holds a `std` lock. The next user of that lock panics on the poison, before it sees the state.
//! - It panics during a [`ChangeInProgress`]. That marks what an async mutex guards, because those have no poison.
//!
//! Only the production runtime passes the supervisor on to new tasks. Elsewhere nothing is caught.

use super::tokio::is_unwinding;
use crate::Runtime;
use muster_model::Index;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

/// How the message ends when `expect` or `unwrap` meets a poisoned lock. Such a panic has no type of its own.
const POISONED: &str = "PoisonError { .. }";

type PanicPayload = Box<dyn Any + Send>;

thread_local! {
    /// The supervisor of the code that runs on this thread.
    static SUPERVISOR: RefCell<Option<Supervisor>> = const { RefCell::new(None) };
    static IS_IN_REQUEST: Cell<bool> = const { Cell::new(false) };
    /// Whether the panic that is unwinding has interrupted a [`ChangeInProgress`].
    static IS_CHANGE_INTERRUPTED: Cell<bool> = const { Cell::new(false) };
    /// The index of the log entry that is being applied.
    static APPLYING: Cell<Option<Index>> = const { Cell::new(None) };
}

/// Receives the panics of one agent's tasks. Clones refer to the same one.
#[derive(Clone)]
pub struct Supervisor(Arc<SupervisorState>);

struct SupervisorState {
    on_fatal: Box<dyn Fn(&str) + Send + Sync>,
    has_failed: AtomicBool,
    contained: AtomicU64,
}

impl Supervisor {
    /// `on_fatal` gets the message of the first fatal panic. Later ones are usually its consequences.
    pub fn new(on_fatal: impl Fn(&str) + Send + Sync + 'static) -> Supervisor {
        Supervisor(Arc::new(SupervisorState {
            on_fatal: Box::new(on_fatal),
            has_failed: AtomicBool::new(false),
            contained: AtomicU64::new(0),
        }))
    }

    fn current() -> Option<Supervisor> {
        SUPERVISOR.with_borrow(Clone::clone)
    }

    /// Supervises the tasks that `future` spawns. Its own panic goes to whoever awaits it.
    pub fn scope<F: Future + Unpin>(&self, future: F) -> Supervised<F> {
        Supervised {
            future,
            supervisor: Some(self.clone()),
            is_task: false,
        }
    }

    /// The number of panics that failed only a request.
    pub fn contained(&self) -> u64 {
        self.0.contained.load(Ordering::Relaxed)
    }

    fn report(&self, payload: &(dyn Any + Send), is_in_request: bool) {
        let message = describe(payload);
        let is_change_interrupted = IS_CHANGE_INTERRUPTED.take();

        if is_in_request && !is_change_interrupted && !is_poisoning(payload) {
            self.0.contained.fetch_add(1, Ordering::Relaxed);
            tracing::error!(
                panic = message,
                "a request failed because of a bug; the agent goes on"
            );
        } else if !self.0.has_failed.swap(true, Ordering::Relaxed) {
            (self.0.on_fatal)(&message);
        }
    }
}

/// Runs `work` under `supervisor`, and catches its panic.
fn run_under(
    supervisor: &mut Option<Supervisor>,
    is_in_request: bool,
    work: &mut dyn FnMut(),
) -> Result<(), PanicPayload> {
    // Swapped in and out, so that a poll does not touch the reference count that all workers share.
    SUPERVISOR.with_borrow_mut(|current| std::mem::swap(current, supervisor));
    let outcome = run_catching(is_in_request, work);
    SUPERVISOR.with_borrow_mut(|current| std::mem::swap(current, supervisor));

    outcome
}

fn run_catching(is_in_request: bool, work: &mut dyn FnMut()) -> Result<(), PanicPayload> {
    let was_in_request = IS_IN_REQUEST.replace(is_in_request);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    IS_IN_REQUEST.set(was_in_request);

    outcome
}

/// A future that is polled under a supervisor.
pub struct Supervised<F> {
    future: F,
    supervisor: Option<Supervisor>,
    /// Whether its panic is reported.
    is_task: bool,
}

/// Prepares a new task, whose panic is fatal even if a request spawns it.
pub(super) fn supervise_task<F: Future + Unpin>(future: F) -> Supervised<F> {
    Supervised {
        future,
        supervisor: Supervisor::current(),
        is_task: true,
    }
}

/// Prepares a part of the current task for another executor. Its panic goes to whoever awaits it.
pub(super) fn supervise_part<F: Future + Unpin>(future: F) -> Supervised<F> {
    Supervised {
        is_task: false,
        ..supervise_task(future)
    }
}

impl<F: Future + Unpin> Future for Supervised<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        let mut polled = Poll::Pending;
        let mut poll = || polled = Pin::new(&mut this.future).poll(cx);

        if let Err(payload) = run_under(&mut this.supervisor, false, &mut poll) {
            if let Some(supervisor) = &this.supervisor
                && this.is_task
            {
                supervisor.report(&*payload, false);
            }
            resume_unwind(payload);
        }
        polled
    }
}

/// Prepares `work` for another thread. It remains part of the caller's request, if there is one.
pub(super) fn supervise_blocking<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let mut supervisor = Supervisor::current();
    let is_in_request = IS_IN_REQUEST.get();

    move || {
        let mut work = Some(work);
        let mut result = None;
        let mut run = || result = work.take().map(|work| work());

        if let Err(payload) = run_under(&mut supervisor, is_in_request, &mut run) {
            if let Some(supervisor) = &supervisor {
                supervisor.report(&*payload, is_in_request);
            }
            resume_unwind(payload);
        }
        result.expect("the work has run")
    }
}

/// A request's handler panicked. The message is only logged, because it may quote what the client must not see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("internal error: the request's handler panicked; see the agent's log")]
pub struct RequestPanic;

/// Runs a request's handler, so that its panic fails only that request. It must [not call a disk](crate::without_disk).
pub fn contain<F: Future>(future: F) -> Contained<F> {
    let disk_free = Some("a request's task");
    Contained { future, disk_free }
}

/// Runs a part of a request that calls the disk, on a task of its own. Dropping the result cancels it.
pub async fn contain_with_disk<R: Runtime, T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, RequestPanic> {
    let contained = Contained {
        future,
        disk_free: None,
    };
    let mut task = AbortOnDrop::<R, _>(R::spawn(contained));
    (&mut task.0).await.unwrap_or(Err(RequestPanic))
}

struct AbortOnDrop<R: Runtime, T: Send + 'static>(R::JoinHandle<T>);

impl<R: Runtime, T: Send + 'static> Drop for AbortOnDrop<R, T> {
    fn drop(&mut self) {
        R::abort(&self.0);
    }
}

/// [`contain`], for a handler that does not wait.
pub fn contain_now<T>(work: impl FnOnce() -> T) -> Result<T, RequestPanic> {
    if SUPERVISOR.with_borrow(Option::is_none) {
        return Ok(work());
    }

    let mut work = Some(work);
    let mut result = None;
    let outcome = run_catching(true, &mut || result = work.take().map(|work| work()));

    if let Err(payload) = outcome
        && let Some(supervisor) = Supervisor::current()
    {
        supervisor.report(&*payload, true);
    }
    result.ok_or(RequestPanic)
}

pin_project_lite::pin_project! {
    /// The future of [`contain`].
    pub struct Contained<F> {
        #[pin]
        future: F,
        disk_free: Option<&'static str>,
    }
}

impl<F: Future> Future for Contained<F> {
    type Output = Result<F::Output, RequestPanic>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match contain_now(|| crate::disk_free::marked(*this.disk_free, || this.future.poll(cx))) {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    }
}

/// While a request holds this, its panic is fatal, because it may leave shared state half changed.
#[must_use]
pub struct ChangeInProgress;

impl Drop for ChangeInProgress {
    fn drop(&mut self) {
        if is_unwinding() {
            IS_CHANGE_INTERRUPTED.set(true);
        }
    }
}

/// Runs `apply`, so that the report of its panic names the log entry.
pub fn applying<T>(index: Index, apply: impl FnOnce() -> T) -> T {
    APPLYING.set(Some(index));
    let outcome = catch_unwind(AssertUnwindSafe(apply)).map_err(|payload| describe(&*payload));
    APPLYING.set(None);

    outcome.unwrap_or_else(|message| resume_unwind(Box::new(message)))
}

/// For a panic hook: whether [`contain`] will deal with the panic that is beginning on this thread.
pub fn is_contained(payload: &(dyn Any + Send)) -> bool {
    IS_IN_REQUEST.get() && !is_poisoning(payload)
}

/// A panic's message, with the log entry that this thread is applying.
pub fn describe(payload: &(dyn Any + Send)) -> String {
    let message = message_of(payload);

    match APPLYING.get() {
        Some(index) => format!(
            "{message} (while applying log entry {index}; if every server fails on it, \
             'muster operator raft salvage -stop-before={index}' saves the state before it)"
        ),
        None => message.to_owned(),
    }
}

fn is_poisoning(payload: &(dyn Any + Send)) -> bool {
    message_of(payload).ends_with(POISONED)
}

fn message_of(payload: &(dyn Any + Send)) -> &str {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let literal = payload.downcast_ref::<&str>().copied();

    formatted.or(literal).unwrap_or("a panic without a message")
}

#[cfg(test)]
mod tests {
    use super::{ChangeInProgress, RequestPanic, Supervisor, contain};
    use crate::Runtime;
    use crate::tokio::Tokio;
    use std::sync::{Arc, Mutex};

    fn bug() {
        panic!("a bug");
    }

    /// Runs `request` as an agent does. Returns its result, the fatal panics, and the number of contained ones.
    fn serve(
        request: impl Future<Output = ()> + Send + 'static,
    ) -> (Result<(), RequestPanic>, Vec<String>, u64) {
        let fatal = Arc::new(Mutex::new(Vec::new()));
        let reported = fatal.clone();
        let supervisor =
            Supervisor::new(move |message| reported.lock().unwrap().push(message.to_owned()));

        let agent = Box::pin(async { Tokio::spawn(contain(request)).await.unwrap() });
        let result = Tokio::block_on(supervisor.scope(agent));

        let fatal = fatal.lock().unwrap().clone();
        (result, fatal, supervisor.contained())
    }

    #[test]
    fn a_request_fails_alone_also_on_a_side_thread() {
        assert_eq!(serve(async { bug() }), (Err(RequestPanic), vec![], 1));

        let aside = async { assert!(Tokio::spawn_blocking(bug).await.is_err()) };
        assert_eq!(serve(aside), (Ok(()), vec![], 1));
    }

    #[test]
    fn a_task_that_a_request_spawns_is_fatal_and_reported_once() {
        let request = async {
            let _ = Tokio::spawn(async { Tokio::spawn_blocking(bug).await.unwrap() }).await;
        };

        assert_eq!(serve(request), (Ok(()), vec!["a bug".to_owned()], 0));
    }

    #[test]
    fn a_request_is_fatal_during_a_change_but_not_after_it() {
        let during = async {
            let _change = ChangeInProgress;
            Tokio::spawn(async {}).await.unwrap();
            bug();
        };
        assert_eq!(
            serve(during),
            (Err(RequestPanic), vec!["a bug".to_owned()], 0)
        );

        let after = async {
            drop(ChangeInProgress);
            bug();
        };
        assert_eq!(serve(after), (Err(RequestPanic), vec![], 1));
    }

    #[test]
    fn a_poisoned_lock_is_fatal_to_its_next_user() {
        let request = async {
            let lock = Mutex::new(());
            let poisoning = contain(async {
                let _held = lock.lock().unwrap();
                bug();
            });
            assert_eq!(poisoning.await, Err(RequestPanic));

            drop(lock.lock().expect("no panic while held"));
        };

        let (_, fatal, contained) = serve(request);
        assert_eq!((fatal.len(), contained), (1, 1), "{fatal:?}");
    }
}
