//! Holding a lock while a command runs.

use super::LockPlan;
use super::claim::WAIT;
use super::compete::AcquiredLock;
use super::hold::{EndCause, HolderAction, HolderEvent, LockHold};
use super::place::LockPlace;
use super::roster::ContenderRole;
use super::session::LockSession;
use crate::cli::remote::RemoteError;
use crate::cli::report::{CommandResult, Report};
use crate::cli::supervise::{BoottimeTimer, ChildExit, CommandEvent, GuardedCommand, Notices, SignalNotice, finished, now, pause, say};
use crate::model::Instant;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use futures_util::future::{LocalBoxFuture, join};
use rustix::process::Signal;
use std::io;
use std::time::Duration;

/// Exit code for a command that failed, where it is asked for.
const COMMAND_FAILED: u8 = 2;

/// Runs the command as long as the lock is ours, and gives it back once nothing of the command is left.
pub(super) async fn keep(plan: &LockPlan, won: AcquiredLock, guarded: GuardedCommand, notices: &mut Notices) -> CommandResult {
    plan.tell(format_args!("Lock acquired: {}", won.held.key));
    let mut hold = LockHold::new(plan.terms, won.session.asked());
    // The command does not wait for the roster, and runs just as well without an entry.
    let listed = won.claim.roster.enter(ContenderRole::Holder, Tokio::wall());
    let (end, _) = join(run(&won, guarded, &mut hold, notices), listed).await;
    let mut report = Report::default();
    let mut failed = |text: String| {
        say(text);
        report.code = 1;
    };
    match hold.cause() {
        Some(EndCause::Lost(why)) => failed(format!("Lock lost: {why}")),
        Some(EndCause::Told) | None => {}
    }
    if let Err(trouble) = won.claim.give_up(Duration::ZERO).await {
        failed(format!("Lock release failed, it is free once the session is over: {trouble}"));
    }
    match end {
        Err(error) => failed(format!("Error executing command: {error}")),
        Ok(None | Some(ChildExit::Code(0))) => {}
        Ok(Some(end)) => {
            say(format_args!("Error running command: {end}"));
            if plan.child_exit_code && report.code == 0 {
                report.code = COMMAND_FAILED;
            }
        }
    }
    Ok(report)
}

/// Runs the command: how it ended, if that is known.
async fn run(won: &AcquiredLock, guarded: GuardedCommand, hold: &mut LockHold, notices: &mut Notices) -> io::Result<Option<ChildExit>> {
    let AcquiredLock { session, claim, held } = won;
    let alarm = BoottimeTimer::new()?;
    let mut env =
        vec![("CONSUL_LOCK_HELD", "true".to_owned()), ("MUSTER_LOCK_KEY", held.key.clone()), ("MUSTER_LOCK_SESSION", session.id.clone())];
    env.extend(held.token.clone().map(|token| ("MUSTER_LOCK_TOKEN", token)));
    let mut holder = LockHolder { session, place: &claim.place, hold, guarded, ended: None, told: None, index: None };
    holder.begin(&env);
    let (mut renewal, mut look) = (None, None);
    loop {
        // First of all, also after a freeze: is it still ours to run?
        let next = holder.obey(&mut renewal, &mut look);
        tokio::select! {
            biased;
            rang = alarm.at(next) => rang?,
            notice = notices.next() => holder.notice(notice),
            heard = holder.guarded.next() => match heard {
                CommandEvent::Failed(why) => {
                    holder.guarded.entrust(None);
                    return Err(io::Error::other(why));
                }
                CommandEvent::Ended(end) if holder.hold.cause().is_none() && holder.guarded.is_peaceful(end) => {
                    // Given up in peace: a service that the command has started goes on.
                    holder.guarded.dismiss();
                    return Ok(Some(end));
                }
                CommandEvent::Ended(end) => holder.ended(end),
                CommandEvent::Gone if holder.ended.is_some() => return Ok(holder.ended),
                CommandEvent::Gone => {
                    holder.hold.handle(HolderEvent::Unguarded, now());
                    holder.guarded.end_without_guard().await?;
                    return Ok(None);
                }
            },
            renewed = finished(&mut renewal) => holder.renewed(renewed),
            (event, index) = finished(&mut look) => {
                holder.index = index;
                holder.hold.handle(event, now());
            }
        }
    }
}

/// What [`run`] holds.
struct LockHolder<'a> {
    session: &'a LockSession,
    place: &'a LockPlace,
    hold: &'a mut LockHold,
    guarded: GuardedCommand,
    /// How the command ended, while something that it started may still run.
    ended: Option<ChildExit>,
    /// The last signal that it was sent to end by.
    told: Option<Signal>,
    /// The index of the last look.
    index: Option<u64>,
}

type PendingRenewal<'a> = Option<LocalBoxFuture<'a, Result<Instant, RemoteError>>>;
type PendingRead<'a> = Option<LocalBoxFuture<'a, (HolderEvent, Option<u64>)>>;

impl<'a> LockHolder<'a> {
    /// Does all that is due; when the next thing is.
    fn obey(&mut self, renewal: &mut PendingRenewal<'a>, look: &mut PendingRead<'a>) -> Instant {
        while let Some(order) = self.hold.next(now()) {
            match order {
                HolderAction::End(signal) => {
                    self.told = Some(signal);
                    self.guarded.end(signal);
                }
                HolderAction::Kill => self.guarded.end(Signal::KILL),
                HolderAction::Renew => *renewal = Some(Box::pin(self.session.renew())),
                HolderAction::Look => *look = Some(Box::pin(see(self.place, self.index))),
            }
        }
        self.hold.deadline()
    }

    /// Has the command run.
    fn begin(&mut self, env: &[(&str, String)]) {
        if self.guarded.extend(self.hold.lapse()).and_then(|()| self.guarded.run(env)).is_err() {
            self.hold.handle(HolderEvent::Unguarded, now());
        }
    }

    /// The command has ended by a signal, or was told to. What it started has to go before the lock does. Parts of it
    /// may have been deaf to the signal: a shell's background commands ignore SIGINT and SIGQUIT.
    fn ended(&mut self, end: ChildExit) {
        self.ended = Some(end);
        if self.told != Some(Signal::TERM) {
            self.hold.handle(HolderEvent::Told(Signal::TERM), now());
        }
    }

    fn renewed(&mut self, renewed: Result<Instant, RemoteError>) {
        let event = match renewed {
            Ok(asked) => HolderEvent::Renewed(asked),
            Err(RemoteError::SessionGone) => HolderEvent::SessionGone,
            Err(RemoteError::Passing(_) | RemoteError::Lasting(_)) => HolderEvent::NotRenewed,
        };
        self.hold.handle(event, now());
        if self.hold.cause().is_none() && self.guarded.extend(self.hold.lapse()).is_err() {
            self.hold.handle(HolderEvent::Unguarded, now());
        }
    }

    fn notice(&mut self, notice: SignalNotice) {
        match notice {
            SignalNotice::End(signal) => self.hold.handle(HolderEvent::Told(signal), now()),
            // It ends us. A command that goes on all the same, as bash does, would keep the lock.
            SignalNotice::Forward(Signal::QUIT) => self.hold.handle(HolderEvent::Told(Signal::QUIT), now()),
            SignalNotice::Forward(signal) => self.guarded.pass(signal),
            SignalNotice::Pause => {
                self.guarded.pass(Signal::STOP);
                pause();
                // Continued. What is stopped can be ended before it does more work.
                if self.hold.cause().is_none() && now() < self.hold.lapse() {
                    self.guarded.pass(Signal::CONT);
                }
            }
        }
    }
}

/// Looks whether the place is still ours, once something has changed or a while has passed.
async fn see(place: &LockPlace, index: Option<u64>) -> (HolderEvent, Option<u64>) {
    match place.look(index, WAIT).await {
        Ok(seen) if seen.ours => (HolderEvent::StillOurs, Some(seen.index)),
        Ok(seen) => {
            let whose = seen.holder.map_or_else(|| "it was taken from us".to_owned(), |other| format!("session {other} holds it"));
            (HolderEvent::NotOurs(whose), None)
        }
        Err(trouble) => (HolderEvent::NotSeen(trouble.to_string()), None),
    }
}
