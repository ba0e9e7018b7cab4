//! Drives the leader's timers for session TTLs, key TTLs and lock-delays. They use the monotonic clock, which stops
//! while the host is suspended, so that sessions which could not be renewed meanwhile do not expire on wake-up.

use super::term::{LeaderTerm, LeaderTerms};
use super::{LeaderDuties, LeaderState};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_leader::expiry::{
    ExpiryInput, ExpiryOutput, ExpiryTimers, LeaderProof, Lifetimes, ProposalResult, Renewal,
    TimerSnapshot,
};
use muster_model::simulation::audit;
use muster_model::{Index, Instant, Machine, Table, Topic};
use muster_raft::{Consistency, ProposeError, Raft, View};
use muster_runtime::{Runtime, sleep};
use muster_state::Command;
use muster_state::timers::{Expiry, Timer};
use std::sync::MutexGuard;
use std::time::Duration;

/// Retry delay.
const AGAIN: Duration = Duration::from_millis(100);

/// The timers of the current term.
#[derive(Debug)]
pub(super) struct TermTimers {
    term: u64,
    timers: ExpiryTimers,
}

impl<R: Runtime> LeaderDuties<R> {
    /// Expires sessions, keys and lock-delays whenever this server is the leader.
    pub async fn expire_timers(&self) {
        let mut terms = LeaderTerms::of(&self.raft);
        while let Some(mut term) = terms.next().await {
            if term.is_proven().await {
                self.expire_timers_of(&mut term).await;
            }
            *self.state.timers() = None;
        }
    }

    async fn expire_timers_of(&self, term: &mut LeaderTerm<'_, R>) {
        let raft = &self.raft;
        let rules = Lifetimes {
            session_permille: self.config.sessions.ttl_permille,
        };
        *self.state.timers() = Some(TermTimers {
            term: term.number,
            timers: ExpiryTimers::new(rules, R::now()),
        });
        let mut running: Option<BoxFuture<'_, ExpiryInput>> = None;
        let mut news = None;
        loop {
            let view = raft.view();
            let (output, due) = self.state.step_timers::<R>(&view, news.take());
            let looked_at = view.index;
            // The timers may not change for days, and a view keeps every replaced row in memory.
            drop(view);

            if let Some(output) = output {
                running = Some(run(raft, output).boxed());
            }
            tokio::select! {
                biased;
                () = term.news() => if term.is_over() { return },
                input = finished(&mut running) => news = Some(input),
                () = timers_changed(raft, looked_at) => {}
                () = until::<R>(due) => {}
            }
        }
    }
}

impl LeaderState {
    fn timers(&self) -> MutexGuard<'_, Option<TermTimers>> {
        self.timers.lock().expect("no panic while held")
    }

    /// Feeds the timers the newest view and an optional input. Returns their next output and timeout.
    fn step_timers<R: Runtime>(
        &self,
        view: &View,
        news: Option<ExpiryInput>,
    ) -> (Option<ExpiryOutput>, Option<Instant>) {
        let mut current = self.timers();
        let Some(TermTimers { timers, .. }) = current.as_mut() else {
            return (None, None);
        };
        let now = R::now();
        timers.handle(now, ExpiryInput::Timers(snapshot(view)));
        let mut output = timers.poll_output();
        if let Some(input) = news {
            // The timers emit nothing new while an output is in progress.
            assert!(output.is_none(), "one request at a time");
            timers.handle(now, input);
            output = timers.poll_output();
        }
        let output = output.or_else(|| {
            timers.handle_timeout(now);
            timers.poll_output()
        });
        audit("expiry", || timers.check_invariants());
        (output, timers.poll_timeout().map(|deadline| deadline.at))
    }

    /// Renews a timer of `view`. `None` if this server's timers have not started or belong to another term.
    pub fn renew_timer<R: Runtime>(
        &self,
        term: u64,
        view: &View,
        timer: &Timer,
    ) -> Option<Renewal> {
        let mut current = self.timers();
        let current = current.as_mut().filter(|current| current.term == term)?;
        Some(current.timers.renew(R::now(), snapshot(view), timer))
    }

    /// The minimum time left on a timer of `view`: zero if it is about to expire, `None` if the timers belong to
    /// another term.
    pub fn time_left<R: Runtime>(&self, term: u64, view: &View, timer: &Timer) -> Option<Duration> {
        let mut current = self.timers();
        let current = current.as_mut().filter(|current| current.term == term)?;
        current.timers.time_left(R::now(), snapshot(view), timer)
    }
}

fn snapshot(view: &View) -> TimerSnapshot {
    TimerSnapshot {
        as_of: view.index,
        rows: view.state.timers().rows().clone(),
        restored_at: view.state.restored_at(),
    }
}

/// Executes an output of the timers.
async fn run<R: Runtime>(raft: &Raft<R>, output: ExpiryOutput) -> ExpiryInput {
    match output {
        ExpiryOutput::Prove => {
            ExpiryInput::Proof(match raft.read_view(Consistency::Consistent).await {
                Ok(_) => LeaderProof::Leads,
                Err(_) => LeaderProof::Unknown,
            })
        }
        ExpiryOutput::Expire(expired) => {
            say(&expired);
            ExpiryInput::Proposed(match raft.propose(Command::Expire(expired)).await {
                Ok(_) => ProposalResult::Committed,
                Err(
                    ProposeError::NotLeader { .. }
                    | ProposeError::Unsettled
                    | ProposeError::NoSpace
                    | ProposeError::Busy { .. }
                    | ProposeError::TooNew { .. }
                    | ProposeError::TooLarge { .. }
                    | ProposeError::DiskStalled,
                ) => ProposalResult::Refused,
                Err(ProposeError::Unknown | ProposeError::Stopped(_)) => ProposalResult::Unknown,
            })
        }
    }
}

/// Logs each expiry, so that an operator can see why a lock was lost.
fn say(expired: &[Expiry]) {
    for Expiry { timer, .. } in expired {
        match timer {
            Timer::Session(id) => {
                tracing::info!(session = %id, "session TTL expired; invalidating the session")
            }
            Timer::Key(key) => tracing::debug!(?key, "key TTL expired; deleting the key"),
            Timer::LockDelay(id) => tracing::debug!(session = %id, "lock-delay ended"),
        }
    }
}

/// The result of the running output. Pending forever if there is none.
async fn finished(running: &mut Option<BoxFuture<'_, ExpiryInput>>) -> ExpiryInput {
    match running {
        None => std::future::pending().await,
        Some(request) => {
            let input = request.await;
            *running = None;
            input
        }
    }
}

/// Completes when the timers may differ from those at `index`.
async fn timers_changed<R: Runtime>(raft: &Raft<R>, index: Index) {
    if raft
        .changed(vec![Topic::Table(Table::Timers)], index)
        .await
        .is_err()
    {
        // The limit on waiters is reached, so poll instead.
        sleep::<R>(AGAIN).await;
    }
}

async fn until<R: Runtime>(due: Option<Instant>) {
    match due {
        Some(due) => R::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
