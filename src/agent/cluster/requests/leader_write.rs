//! What the leader does with a write: authorize, validate, admit, charge, propose. It proposes each at most once.

use super::lock_delay::{asks_for_lock, wait_for_lock_delays};
use super::state_budget::BudgetCharge;
use super::write::{Written, shed};
use super::write_queue::WritePermit;
use super::{AttemptEnd, RequestSubject, Router};
use crate::support::pending_responses::ResponseRoom;
use crate::wire::Refusal;
use futures_util::FutureExt;
use muster_acl::{Denial, Rights};
use muster_api::session;
use muster_config::IdentityMode;
use muster_model::simulation::{TRAP_PAUSE, if_planted, reached, springs_trap};
use muster_model::{AclId, FormatLevel, Instant, Requester, SessionId};
use muster_query::access::{WriteDenial, authorize_write, filter_txn, hide_txn_reads};
use muster_raft::{Consistency, ProposeError, Raft, Retry, View};
use muster_route::admission::WriteSource;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::timers::Timer;
use muster_state::{Command, KvCommand, QueryCommand, Reply, SessionCommand, TxnOp, TxnReply};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The result of a stage. An `Err` ends the attempt, also with a reply that needs no log entry.
type Stage<T> = Result<T, AttemptEnd<Written>>;

/// One attempt at a write, on the leader.
pub(super) struct LeaderWrite<'a, R: Runtime> {
    pub router: &'a Router<R>,
    pub raft: &'a Raft<R>,
    pub requester: &'a Requester,
    pub source: WriteSource,
    /// The end of the hold timeout.
    pub deadline: Instant,
}

/// What a write is allowed by.
enum Authorization {
    /// With the term in which it must be proposed, if the state that allows it is not proven to be current.
    Token(Rights, Option<u64>),
    /// The command issues a token for a login, whose credentials the leader has verified.
    VerifiedLogin,
}

/// What the response needs to know of a command, which has gone into the log by then.
struct ResponseFacts {
    is_login: bool,
    uses_reset_file: bool,
    acquirer: Option<SessionId>,
}

impl<'a, R: Runtime> LeaderWrite<'a, R> {
    pub async fn execute(&self, command: &Command) -> AttemptEnd<Written> {
        let mut command = command.clone();
        if let Command::Query(
            QueryCommand::Create { query, .. } | QueryCommand::Update { query, .. },
        ) = &mut command
        {
            query.choose_dialect(self.router.format_in_force());
        }
        command.drop_tag_checks_below(self.router.format_in_force());

        if reached("write-awaits-format", self.awaits_format(command.needs())) {
            return AttemptEnd::NotTaken;
        }

        match self.run_stages(&mut command).await {
            Ok(written) => AttemptEnd::Done(Ok(written)),
            Err(end) => end,
        }
    }

    /// `command` is borrowed, because a future holds two copies of each argument. It is left empty.
    async fn run_stages(&self, command: &mut Command) -> Stage<Written> {
        let authorization = self.authorize(command).await?;
        let (rights, term) = match &authorization {
            Authorization::Token(rights, term) => {
                self.validate(command, rights).await?;
                (rights, *term)
            }
            Authorization::VerifiedLogin => (&Rights::UNRESTRICTED, None),
        };
        let facts = ResponseFacts::of(command, &authorization);

        let (permit, _result_room) = self.admit(command, rights).await?;
        let charge = self.charge(command).await?;
        let written = self.propose(command, rights, term, permit, charge).await?;

        self.respond(written, rights, facts).await
    }

    /// Checks the requester's token. It also hides the reads of a transaction that the token may not see, and replaces
    /// a login by the token to issue.
    async fn authorize(&self, command: &mut Command) -> Stage<Authorization> {
        if !self.router.access().is_enabled() {
            return Ok(Authorization::Token(Rights::UNRESTRICTED, None));
        }

        // A denial needs a proof, and so does a change of ACLs, which may go to the primary instead of into the log.
        let quorum_timeout = self.router.quorum_timeout(self.deadline);
        if !matches!(command, Command::Acl(_)) {
            self.look_up_token().await?;
            if let Some((term, view)) = self.raft.unproven_view(quorum_timeout).await
                && let Ok(rights) = self.check_rights(command, &view)
            {
                return Ok(Authorization::Token(rights, Some(term)));
            }
        }

        Box::pin(self.authorize_with_proof(command)).await
    }

    async fn authorize_with_proof(&self, command: &mut Command) -> Stage<Authorization> {
        let quorum_timeout = self.router.quorum_timeout(self.deadline);
        let Ok(Ok(view)) = self
            .raft
            .read_view_within(quorum_timeout, Consistency::Default)
            .await
        else {
            return Err(AttemptEnd::NotTaken);
        };

        if let Command::Acl(change) = &*command {
            let federation = self.router.federation();
            let in_primary = federation.write_in_primary(self.raft, &view, self.requester, change);
            if let Some(written) = Box::pin(in_primary).await {
                return Err(AttemptEnd::Done(written));
            }
        }

        let cluster_acl = self.router.cluster_acl();
        if let Command::Acl(AclCommand::Auth(AuthCommand::Login(request))) = &*command {
            let verifying = Box::pin(cluster_acl.verify_login(view.state.acl().clone(), request));
            drop(view);

            let issue = verifying.await.map_err(AttemptEnd::refused)?;
            *command = Command::Acl(AclCommand::Auth(issue));
            return Ok(Authorization::VerifiedLogin);
        }

        self.look_up_token().await?;
        let rights = self.check_rights(command, &view)?;
        Ok(Authorization::Token(rights, None))
    }

    async fn look_up_token(&self) -> Stage<()> {
        let looked_up = self.router.cluster_acl().look_up(self.requester).await;
        looked_up.map_err(AttemptEnd::refused)
    }

    fn check_rights(&self, command: &mut Command, view: &View) -> Stage<Rights> {
        let denied = |denial: Denial| AttemptEnd::refused(denial.into());
        let rights = self
            .router
            .access()
            .rights_in(&view.state, self.requester)
            .map_err(denied)?;

        authorize_write(command, &view.state, &rights).map_err(|denial| match denial {
            WriteDenial::Whole(denial) => denied(denial),
            WriteDenial::Operations(errors) => {
                AttemptEnd::Done(Ok((view.index, Reply::Txn(TxnReply::Failed(errors)))))
            }
        })?;

        if let Command::Txn(ops) = command {
            let reads = ops.iter_mut().filter_map(|op| match op {
                TxnOp::Read(read) => Some(read),
                _ => None,
            });
            hide_txn_reads(reads, &view.state, &rights);
        }
        Ok(rights)
    }

    /// Checks the command against what only the leader knows, and fills in what the leader decides.
    async fn validate(&self, command: &mut Command, rights: &Rights) -> Stage<()> {
        self.check_configured_limits(command, rights)
            .map_err(AttemptEnd::refused)?;
        if let Command::Acl(AclCommand::Bootstrap { reset, .. }) = command {
            *reset = self.router.cluster_acl().reset_index().await;
        }

        let rejected = |reply| AttemptEnd::Done(Ok((self.raft.view().index, reply)));
        let mut name_conflict = self.router.directory.refuse_taken_name(command);
        if_planted!("taken-name" => name_conflict = None);
        if let Some(reply) = name_conflict {
            return Err(rejected(reply));
        }

        if let Command::Ordered { order, .. } = command {
            self.raft
                .view()
                .state
                .admit_order(order)
                .map_err(rejected)?;
        }
        Ok(())
    }

    /// Enforces limits from the configuration. As in Consul, the leader's configuration applies, not that of the agent
    /// that received the request.
    fn check_configured_limits(
        &self,
        command: &mut Command,
        rights: &Rights,
    ) -> Result<(), Refusal> {
        match command {
            Command::Session(SessionCommand::Create { spec, .. }) => {
                session::check_ttl(spec.ttl.as_ref(), self.router.config().sessions.ttl_min)
                    .map_err(Refusal::Refused)
            }
            // Such as after the loss of every Raft log.
            Command::Acl(AclCommand::Bootstrap { .. })
                if self.router.config().identity.mode == IdentityMode::Secure
                    && !self.raft.view().state.acl().is_bootstrapped() =>
            {
                let reason = "a secure cluster gives no management token to its first caller: set acl.tokens.initial_management";
                Err(Denial::Forbidden(reason.to_owned()).into())
            }
            // With a login here, ACLs were turned on after the request had skipped its verification.
            Command::Acl(AclCommand::Auth(AuthCommand::Login(_))) => Err(Refusal::AclDisabled),
            Command::Acl(_) if !self.router.access().is_enabled() => Err(Refusal::AclDisabled),
            Command::Acl(command) => self
                .router
                .cluster_acl()
                .prepare_acl_command(command, rights)
                .map_err(Refusal::Refused),
            _ => Ok(()),
        }
    }

    /// Waits until the write may be proposed: for a lock-delay that is about to end, for room for its result, and for
    /// its turn in the log.
    async fn admit(
        &self,
        command: &Command,
        rights: &Rights,
    ) -> Stage<(WritePermit, Option<ResponseRoom>)> {
        if asks_for_lock(command) {
            Box::pin(wait_for_lock_delays(
                self.router,
                self.raft,
                command,
                self.deadline,
            ))
            .await;
        }

        let mut result_room = None;
        if matches!(command, Command::Txn(_)) {
            result_room = Box::pin(self.reserve_result_room(command, rights)).await?;
        }

        let mut permit = match self.await_turn(command).await {
            Some(Ok(permit)) => permit,
            Some(Err(refusal)) => return Err(shed(self.router, refusal).await),
            None => return Err(AttemptEnd::NotTaken),
        };
        if permit.needs_probe() && Box::pin(probe_log(self.raft, self.deadline)).await {
            permit.end_probe();
        }
        Ok((permit, result_room))
    }

    async fn reserve_result_room(
        &self,
        command: &Command,
        rights: &Rights,
    ) -> Stage<Option<ResponseRoom>> {
        let reserving =
            self.router
                .answers()
                .reserve_txn_result(self.raft, command, rights, self.source);
        let reserved = timeout::<R, _>(self.time_left(), reserving).await.unwrap_or_else(|_| {
            let why = "the server is busy with large responses, and has not begun the transaction: retry later";
            Err(Refusal::Overloaded(why.to_owned()))
        });
        reserved.map_err(AttemptEnd::refused)
    }

    /// `None` if the leader changes, or the deadline passes and the log stands still.
    async fn await_turn(&self, command: &Command) -> Option<Result<WritePermit, Refusal>> {
        let mut admitting = pin!(self.router.proposal_queue.admit(self.source, command));
        if let Some(admitted) = admitting.as_mut().now_or_never() {
            return Some(admitted);
        }

        if_planted!("endless-admission" => return Some(admitting.await));

        let waiting = async {
            tokio::select! {
                biased;
                admitted = self.raft.commit_timeout(self.time_left(), admitting) => admitted.ok(),
                _ = self.router.leader_update() => None,
            }
        };
        Box::pin(waiting).await
    }

    /// Charges the command's growth to the state's budget.
    async fn charge(&self, command: &Command) -> Stage<Option<BudgetCharge<'a>>> {
        let charged = self.router.budget().charge_budget(self.raft, command).await;
        charged.map_err(|refusal| match refusal {
            Refusal::NotLeader(_) => AttemptEnd::NotTaken,
            refusal => AttemptEnd::refused(refusal),
        })
    }

    /// Commits the command. The charge is released only then, when the state's size includes the write.
    async fn propose(
        &self,
        command: &mut Command,
        rights: &Rights,
        term: Option<u64>,
        permit: WritePermit,
        _charge: Option<BudgetCharge<'_>>,
    ) -> Stage<Written> {
        if springs_trap("before-proposal") {
            Box::pin(sleep::<R>(TRAP_PAUSE)).await;
        }

        // The entry stays in the log's way if its client gives up, so its room stays taken too.
        // It is pinned here, because every future that it is moved into would hold another copy of it.
        let permit = Arc::new(permit);
        let author = author_of(command, rights, self.source);
        let proposal = pin!(self.raft.propose_holding(
            std::mem::replace(command, Command::Nothing),
            author,
            term,
            Some(permit.clone())
        ));

        // A leader without a quorum never commits, so the wait ends with an unknown outcome.
        let outcome = self
            .raft
            .commit_timeout(self.router.quorum_timeout(self.deadline), proposal)
            .await;
        if_planted!("timeout-as-not-sent" => if outcome.is_err() {
            return Err(AttemptEnd::refused(Refusal::NoLeader));
        });

        match outcome {
            Ok(Ok((_, Reply::Denied(denial)))) => Err(AttemptEnd::refused(denial.into())),
            Ok(Ok(written)) => {
                permit.note_commit();
                Ok(written)
            }
            Ok(Err(error)) => match error.retry() {
                Retry::At(_) | Retry::Soon => Err(AttemptEnd::NotTaken),
                Retry::Never => Err(AttemptEnd::refused(refusal_of(&error))),
            },
            Err(_) => {
                let why = "No cluster leader: no quorum acknowledged the write in time; it may still take effect";
                Err(AttemptEnd::refused(Refusal::Unknown(why.to_owned())))
            }
        }
    }

    /// Turns the state machine's reply into what the requester may see.
    async fn respond(
        &self,
        (index, mut reply): Written,
        rights: &Rights,
        facts: ResponseFacts,
    ) -> Stage<Written> {
        match &mut reply {
            // The auth method has changed since the verification.
            Reply::Took(false) if facts.is_login => return Err(AttemptEnd::NotTaken),
            Reply::UnlistedTxn(result) => {
                let listing = self.router.answers().list_txn_result(
                    std::mem::take(result),
                    rights,
                    self.source,
                );
                reply = Box::pin(listing).await.map_err(AttemptEnd::refused)?;
            }
            Reply::Refused(reason) if facts.acquirer.is_some_and(|id| self.lacks_session(id)) => {
                return Err(AttemptEnd::refused(Refusal::no_session(reason)));
            }
            Reply::Txn(rows) => _ = filter_txn(rows, rights),
            Reply::Acl(_) if facts.uses_reset_file => {
                self.router.cluster_acl().remove_reset_file().await
            }
            _ => {}
        }
        Ok((index, reply))
    }

    /// Whether all servers have announced the `needed` level, so that a new cluster's leader is about to raise it. A
    /// write waits for that during half of its hold timeout: the error that follows says more than "No cluster leader".
    fn awaits_format(&self, needed: FormatLevel) -> bool {
        needed > FormatLevel::FIRST
            && needed > self.router.format_in_force()
            && needed <= self.router.directory.format()
            && self.time_left() > self.router.config.rpc_hold_timeout / 2
    }

    /// Only the delegate knows the sessions that it renews.
    fn lacks_session(&self, id: SessionId) -> bool {
        let state = &self.raft.view().state;
        let is_delegated = self
            .router
            .is_delegated(state, RequestSubject::Renewal(&Timer::Session(id)));
        !is_delegated && state.sessions().get(id).is_none()
    }

    fn time_left(&self) -> Duration {
        self.deadline.since(R::now())
    }
}

impl ResponseFacts {
    fn of(command: &Command, authorization: &Authorization) -> ResponseFacts {
        ResponseFacts {
            is_login: matches!(authorization, Authorization::VerifiedLogin),
            uses_reset_file: matches!(
                command,
                Command::Acl(AclCommand::Bootstrap { reset: Some(_), .. })
            ),
            acquirer: acquiring_session(command),
        }
    }
}

/// Commits an empty entry, and returns whether it has. Reaping is harmless at any time, while [`Command::Nothing`]
/// would make every server keep a checkpoint.
async fn probe_log<R: Runtime>(raft: &Raft<R>, deadline: Instant) -> bool {
    let probe = pin!(raft.propose(Command::Kv(KvCommand::ReapTombstones)));
    matches!(
        raft.commit_timeout(deadline.since(R::now()), probe).await,
        Ok(Ok(_))
    )
}

/// The session for which `command` acquires a lock. A transaction reports its errors in its reply.
fn acquiring_session(command: &Command) -> Option<SessionId> {
    if matches!(command, Command::Txn(_)) {
        return None;
    }

    match command.kv_writes().next()? {
        KvCommand::Lock { session, .. } => Some(*session),
        _ => None,
    }
}

fn refusal_of(e: &ProposeError) -> Refusal {
    match e {
        ProposeError::NotLeader { leader } => Refusal::NotLeader(*leader),
        ProposeError::Unsettled => Refusal::NoLeader,
        ProposeError::TooLarge { .. } => Refusal::TooLarge(e.to_string()),
        ProposeError::NoSpace | ProposeError::Busy { .. } | ProposeError::DiskStalled => {
            Refusal::Full(e.to_string())
        }
        ProposeError::TooNew { .. } => Refusal::Refused(e.to_string()),
        ProposeError::Unknown => {
            Refusal::Unknown(format!("leadership lost while committing log: {e}"))
        }
        ProposeError::Stopped(_) => Refusal::Unknown(e.to_string()),
    }
}

/// Whose change this is, if the history of keys or the journal keeps that.
fn author_of(command: &Command, rights: &Rights, source: WriteSource) -> Option<AclId> {
    if let WriteSource::OnBehalfOf(accessor) = source {
        return Some(accessor);
    }

    let is_kept = matches!(
        command,
        Command::Kv(_)
            | Command::Fenced { .. }
            | Command::Sequence { .. }
            | Command::Txn(_)
            | Command::Acl(_)
            | Command::Restore(_)
            | Command::Journal(_)
    );
    rights
        .grant()
        .filter(|_| is_kept)
        .map(|grant| grant.accessor)
}
