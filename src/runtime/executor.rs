//! The two sets of threads that run an agent's tasks, and tasks that move between them.

use crate::Runtime;
use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

/// A set of threads with its own queue of tasks, timers and sockets. A task spawns others on its own executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Executor {
    /// Requests, and everything else.
    Main,
    /// Raft, its connections and gossip. No request runs here, so no number of them delays a heartbeat.
    Control,
}

/// Lets a [`movable`] future choose its executor.
#[derive(Debug, Clone)]
pub struct TaskPlacement(Arc<Mutex<Executor>>);

impl TaskPlacement {
    /// The executor that polls the future.
    pub fn executor(&self) -> Executor {
        *self.chosen()
    }

    /// Continues on `executor`. Earlier timers stay behind, and so do sockets until they are
    /// [adopted](crate::TcpStream::adopt).
    pub async fn move_to(&self, executor: Executor) {
        let mut must_move = std::mem::replace(&mut *self.chosen(), executor) != executor;

        // No wake-up is needed: `movable` polls again as soon as it has moved.
        poll_fn(|_| match std::mem::take(&mut must_move) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        })
        .await;
    }

    fn chosen(&self) -> MutexGuard<'_, Executor> {
        self.0.lock().expect("no panic while held")
    }
}

/// Runs the future that `make` returns, first on `executor`, and then wherever it moves.
pub fn movable<R: Runtime, F>(
    executor: Executor,
    make: impl FnOnce(TaskPlacement) -> F,
) -> impl Future<Output = F::Output> + Send + 'static
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let placement = TaskPlacement(Arc::new(Mutex::new(executor)));
    let mut future = Box::pin(make(placement.clone()));

    async move {
        loop {
            let staying = run_until_moved(future, placement.clone());
            match R::run_on(placement.executor(), staying).await {
                ControlFlow::Break(output) => return output,
                ControlFlow::Continue(unfinished) => future = unfinished,
            }
        }
    }
}

async fn run_until_moved<F: Future>(
    mut future: Pin<Box<F>>,
    placement: TaskPlacement,
) -> ControlFlow<F::Output, Pin<Box<F>>> {
    let here = placement.executor();

    let output = poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if placement.executor() != here => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    match output.await {
        Some(output) => ControlFlow::Break(output),
        None => ControlFlow::Continue(future),
    }
}
