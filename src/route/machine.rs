//! [`Route`]: the way of one request, from its first attempt to the outcome that its client is told.
//!
//! ```text
//!            Next                      Ended
//!  Choosing ──────► Attempting ─────────────────────► Over
//!     ▲      ServeHere, Send    │         Fail
//!     └─────────────────────────┘
//!            Wait, Reroute
//! ```

use crate::hold::{Hold, HoldRestart, RoutePause};
use crate::servers::{Destination, Hop, Relay, WayToLeader};
use muster_model::{Deadline, Instant, Machine};
use std::net::SocketAddr;
use std::time::Duration;

/// The hold timeouts of a request that is repeated [by its origin](Repeat::ByOrigin).
const MAX_ROUNDS: u8 = 5;
/// How many servers are tried that turn out to be unable. A hung disk takes each some seconds to notice.
const MAX_UNABLE: usize = 5;

/// Whether a request may be sent again after an attempt with an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// The request is harmless and cheap, so a second server may get it while the first is only slow.
    Hedged,
    /// The request is harmless, but may take long. It goes to another server only if the first is unresponsive.
    InTurn,
    /// The request stays with an unresponsive server until the connection drops. There may be 100,000 blocking queries.
    WhenLost,
    /// The request is idempotent. Only the agent that made it repeats it, so that no relay hides an unknown outcome.
    ByOrigin,
    /// A second execution would have a second effect.
    OnlyIfNotSent,
}

impl Repeat {
    /// Whether an agent that forwards the request sends it at most once.
    pub fn is_forwarded_once(self) -> bool {
        match self {
            Repeat::Hedged | Repeat::InTurn | Repeat::WhenLost => false,
            Repeat::ByOrigin | Repeat::OnlyIfNotSent => true,
        }
    }
}

/// What a [`Route`] knows of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteRules {
    /// From the table of request policy.
    pub repeat: Repeat,
    /// From the table of request policy.
    pub changes_state: bool,
    /// Who has forwarded the request to this agent. `None` if it began here.
    pub relay: Option<Relay>,
    /// The hold timeout. With zero, the first attempt that gets no response ends the request.
    pub hold: Duration,
    /// Which failed attempts restart that timeout.
    pub restart: HoldRestart,
}

/// What a [`Route`] is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteInput {
    /// An attempt may begin: the request is new, or its pause is over.
    Next(Destination),
    /// The attempt has failed.
    Ended(AttemptOutcome),
    /// Whether this server has neither a leader nor a detour. This input yields no action.
    Stranded(bool),
    /// Raft has stopped during a pause.
    RaftStopped,
}

/// How an attempt has failed. A successful one ends the request, and its route is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// A server has responded with an error.
    Refused(RefusalClass),
    /// The request was not sent, or its receiver did not take it. It had no effect.
    NotTaken,
    /// The leader has not set up what the request needs yet. It had no effect.
    NotReady,
    /// The destination may have changed while the attempt was prepared. It had no effect, and nothing has failed.
    Outdated,
    /// The request was sent, and no response arrived. It may have had an effect.
    Lost,
}

/// What a server's error means for the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalClass {
    /// The server found no leader in time. The request had no effect.
    NoLeader,
    /// The server cannot serve, as with a full disk. The request had no effect.
    Unable,
    /// The request may have had an effect.
    Unknown,
    /// The request had no effect, and another server would refuse it too.
    Final,
}

/// What the driver of a [`Route`] does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAction {
    /// Execute the request on this agent, and report [`RouteInput::Ended`].
    ServeHere,
    /// Send it, and report [`RouteInput::Ended`].
    Send(Hop),
    /// Pause, and then report [`RouteInput::Next`].
    Wait(RoutePause),
    /// Report [`RouteInput::Next`] at once.
    Reroute,
    /// Return an error.
    Fail(RouteFailure),
}

/// Why a request has failed, and what its client may conclude.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteFailure {
    /// The error to report.
    pub cause: FailureCause,
    /// Whether an attempt may have changed the cluster. The outcome is then unknown, whatever the cause.
    pub may_have_had_effect: bool,
}

/// The error of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// The error of the last attempt that had one.
    LastError,
    /// This agent knows or reaches no server.
    NoServers,
    /// No leader was found within the hold timeout.
    NoLeader,
    /// The other datacenter had no leader within the hold timeout.
    NoRemoteLeader,
    /// The sender took this server for the leader.
    NotLeader,
    /// This server reaches no leader, and the sender may reach another that does.
    HandedBack,
    /// The only server that can serve the request does not respond.
    Unresponsive(SocketAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoutePhase {
    Choosing,
    Attempting,
    Over,
}

/// The kind of the current attempt's [`Destination`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AttemptTarget {
    /// It depends on this datacenter's leader.
    Leader,
    /// One of several servers: this one (`None`) or another.
    AnyServer(Option<SocketAddr>),
    Holder(SocketAddr),
    OtherDatacenter,
}

/// Decides for one request where each attempt goes, whether another follows, and how the request ends.
#[derive(Debug, Clone)]
pub struct Route {
    rules: RouteRules,
    phase: RoutePhase,
    hold: Hold,
    round: u8,
    target: AttemptTarget,
    /// When the current attempt began.
    sent: Instant,
    may_have_had_effect: bool,
    is_stranded: bool,
    /// The servers that cannot serve the request. `None` is this one.
    unable: Vec<Option<SocketAddr>>,
    /// The servers that have not responded since all were last tried.
    silent: Vec<Option<SocketAddr>>,
    action: Option<RouteAction>,
}

impl Route {
    /// The route of a request that arrives `now`.
    pub fn new(now: Instant, rules: RouteRules) -> Route {
        Route {
            rules,
            phase: RoutePhase::Choosing,
            hold: Hold::new(now, rules.hold),
            round: 1,
            target: AttemptTarget::Leader,
            sent: now,
            may_have_had_effect: false,
            is_stranded: false,
            unable: Vec::new(),
            silent: Vec::new(),
            action: None,
        }
    }

    /// When the hold timeout ends. An attempt waits for a quorum or a permit until then.
    pub fn deadline(&self) -> Instant {
        self.hold.deadline()
    }

    fn choose(&mut self, now: Instant, destination: Destination) -> RouteAction {
        self.sent = now;
        self.target = AttemptTarget::Leader;

        match destination {
            Destination::Leader(WayToLeader::Leader) | Destination::ThisAgent => {
                RouteAction::ServeHere
            }
            Destination::Leader(WayToLeader::Follower { .. })
                if self.rules.relay == Some(Relay::Server) =>
            {
                self.fail(FailureCause::NotLeader)
            }
            // As in Consul, the client learns this at once, so that it can fall back.
            Destination::Leader(WayToLeader::ClientAgent { server: None }) => {
                self.fail(FailureCause::NoServers)
            }
            Destination::Leader(known) => match known.hop_to_leader() {
                Some(hop) => RouteAction::Send(hop),
                None => self.back_off(now),
            },
            Destination::AnyServer { is_server, others } => {
                self.choose_any_server(is_server, &others)
            }
            Destination::Detour(addr) => RouteAction::Send(Hop::forwarding(addr)),
            Destination::Holder(addr) => {
                self.target = AttemptTarget::Holder(addr);
                RouteAction::Send(Hop::forwarding(addr))
            }
            Destination::OtherDatacenter => {
                self.target = AttemptTarget::OtherDatacenter;
                RouteAction::ServeHere
            }
            Destination::Nobody => self.back_off(now),
        }
    }

    fn choose_any_server(&mut self, is_server: bool, others: &[SocketAddr]) -> RouteAction {
        let all = is_server
            .then_some(None)
            .into_iter()
            .chain(others.iter().copied().map(Some));
        let mut able = all.filter(|server| !self.unable.contains(server));

        let mut chosen = able.clone().find(|server| !self.silent.contains(server));
        if chosen.is_none() {
            self.silent.clear();
            chosen = able.next();
        }

        let Some(server) = chosen else {
            return self.fail(self.cause_without_server());
        };
        self.target = AttemptTarget::AnyServer(server);
        server.map_or(RouteAction::ServeHere, |addr| {
            RouteAction::Send(Hop::forwarding(addr))
        })
    }

    fn end_attempt(&mut self, now: Instant, outcome: AttemptOutcome) -> RouteAction {
        let is_unknown = matches!(
            outcome,
            AttemptOutcome::Lost | AttemptOutcome::Refused(RefusalClass::Unknown)
        );
        self.may_have_had_effect |= is_unknown && self.rules.changes_state;

        match (outcome, self.target) {
            (AttemptOutcome::Outdated, _) => RouteAction::Reroute,

            (AttemptOutcome::Refused(RefusalClass::Unable), AttemptTarget::AnyServer(server)) => {
                self.unable.push(server);
                if self.unable.len() == MAX_UNABLE {
                    return self.fail(FailureCause::LastError);
                }
                RouteAction::Reroute
            }
            (AttemptOutcome::Refused(RefusalClass::Unable | RefusalClass::Final), _) => {
                self.fail(FailureCause::LastError)
            }
            (AttemptOutcome::Refused(RefusalClass::NoLeader | RefusalClass::Unknown), _) => {
                self.end_round(now, FailureCause::LastError)
            }

            (AttemptOutcome::Lost, _) if self.rules.repeat.is_forwarded_once() => {
                self.end_round(now, FailureCause::LastError)
            }
            (AttemptOutcome::Lost | AttemptOutcome::NotTaken, _) => self.back_off(now),
            (AttemptOutcome::NotReady, _) => {
                // The election may have used up the hold timeout.
                self.hold.restart_once(now);
                if now >= self.hold.deadline() {
                    return self.end_round(now, FailureCause::LastError);
                }
                self.back_off(now)
            }
        }
    }

    fn back_off(&mut self, now: Instant) -> RouteAction {
        self.hold.note_failure(now, self.sent, self.rules.restart);

        let awaits_leader = self.target == AttemptTarget::Leader;
        if awaits_leader && self.is_stranded && self.rules.relay.is_some() {
            return self.fail(FailureCause::HandedBack);
        }
        if let AttemptTarget::AnyServer(server) = self.target {
            self.silent.push(server);
        }
        if let Some(pause) = self.hold.next_pause(now, awaits_leader) {
            return RouteAction::Wait(pause);
        }

        let cause = match self.target {
            AttemptTarget::Leader => FailureCause::NoLeader,
            AttemptTarget::AnyServer(_) => self.cause_without_server(),
            AttemptTarget::Holder(addr) => FailureCause::Unresponsive(addr),
            AttemptTarget::OtherDatacenter => FailureCause::NoRemoteLeader,
        };
        self.end_round(now, cause)
    }

    /// Fails, unless the request began here and has another hold timeout left.
    fn end_round(&mut self, now: Instant, cause: FailureCause) -> RouteAction {
        let is_repeated_here = self.rules.repeat == Repeat::ByOrigin && self.rules.relay.is_none();
        if !is_repeated_here || self.round == MAX_ROUNDS {
            return self.fail(cause);
        }

        self.round += 1;
        self.hold = Hold::new(now, self.rules.hold);
        RouteAction::Reroute
    }

    fn cause_without_server(&self) -> FailureCause {
        if self.unable.is_empty() {
            FailureCause::NoServers
        } else {
            FailureCause::LastError
        }
    }

    fn fail(&self, cause: FailureCause) -> RouteAction {
        // The sender repeats a request that it gets back. Only one that may be repeated is still held after a loss.
        let goes_back = matches!(cause, FailureCause::HandedBack | FailureCause::NotLeader)
            && self.rules.relay.is_some();

        RouteAction::Fail(RouteFailure {
            cause,
            may_have_had_effect: self.may_have_had_effect && !goes_back,
        })
    }
}

impl Machine for Route {
    type Input = RouteInput;
    type Output = RouteAction;

    /// Ignores an input that the last action has not asked for.
    fn handle(&mut self, now: Instant, input: RouteInput) {
        assert!(self.action.is_none(), "the last action was not taken");

        let action = match (self.phase, input) {
            (_, RouteInput::Stranded(is_stranded)) => return self.is_stranded = is_stranded,
            (RoutePhase::Choosing, RouteInput::Next(destination)) => self.choose(now, destination),
            (RoutePhase::Choosing, RouteInput::RaftStopped) => self.fail(FailureCause::HandedBack),
            (RoutePhase::Attempting, RouteInput::Ended(outcome)) => self.end_attempt(now, outcome),
            (RoutePhase::Choosing | RoutePhase::Attempting | RoutePhase::Over, _) => return,
        };

        self.phase = match action {
            RouteAction::ServeHere | RouteAction::Send(_) => RoutePhase::Attempting,
            RouteAction::Wait(_) | RouteAction::Reroute => RoutePhase::Choosing,
            RouteAction::Fail(_) => RoutePhase::Over,
        };
        self.action = Some(action);
    }

    /// The driver times the pauses, because their jitter and an election decide when they end.
    fn handle_timeout(&mut self, _: Instant) {
        assert!(self.action.is_none(), "the last action was not taken");
    }

    fn poll_output(&mut self) -> Option<RouteAction> {
        self.action.take()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        None
    }

    fn check_invariants(&self) {
        assert!((1..=MAX_ROUNDS).contains(&self.round));
        assert!(self.rules.changes_state || !self.may_have_had_effect);

        if self.may_have_had_effect && self.rules.repeat == Repeat::OnlyIfNotSent {
            assert_eq!(
                self.phase,
                RoutePhase::Over,
                "a request that is sent once ends with its loss"
            );
        }
    }
}

#[cfg(test)]
mod tests;
