//! Writes. The leader proposes each at most once.

use super::lock_delay::asks_for_lock;
use super::write_queue::WritePermit;
use super::{AttemptEnd, RouteTarget, Router, unexpected_response};
use crate::support::leader_wait::LeaderWait;
use crate::support::meters::AgentCount;
use crate::wire::{AgentRequest, AgentResponse, Refusal, Relay};
use futures_util::FutureExt;
use muster_acl::{Denial, Rights};
use muster_api::session;
use muster_config::IdentityMode;
use muster_logic::access::{WriteDenial, authorize_write, filter_txn, hide_txn_reads};
use muster_logic::admission::WriteSource;
use muster_logic::migration::writes::is_forwarded;
use muster_model::simulation::{TRAP_PAUSE, if_planted, reached, springs_trap};
use muster_model::{FormatLevel, Index, Requester, SessionId};
use muster_raft::{Consistency, ProposeError, Raft, Retry};
use muster_runtime::{Runtime, sleep};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::{Command, KvCommand, Reply, SessionCommand, State, TxnOp, TxnReply};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The rejection of a shed write waits this long. A client that ignores `Retry-After` would otherwise send the next one
/// at once, and reading those bodies takes the CPU time of the writes that are admitted.
const SHED_DELAY: Duration = Duration::from_millis(250);

impl<R: Runtime> Router<R> {
    /// [`write_for`](Router::write_for) on behalf of this agent itself.
    pub(crate) fn write<'a>(
        &'a self,
        requester: &'a Requester,
        command: Command,
        relay: Option<Relay>,
    ) -> impl Future<Output = Result<(Index, Reply), Refusal>> + Send + 'a {
        self.write_for(WriteSource::Own, requester, command, relay)
    }

    /// Commits `command` through the leader. An error's [outcome](Refusal::outcome) says whether it may
    /// have had an effect.
    pub(crate) async fn write_for(
        &self,
        source: WriteSource,
        requester: &Requester,
        command: Command,
        relay: Option<Relay>,
    ) -> Result<(Index, Reply), Refusal> {
        let is_of_acls = matches!(command, Command::Acl(_)) && self.access().is_enabled();
        if let Some(raft) = self
            .raft()
            .filter(|raft| is_of_acls || self.cluster_acl().awaits_first_token(raft, requester))
        {
            Box::pin(self.cluster_acl().acls_ready(raft)).await?;
        }

        // It starts before the admission, so that without a leader the writes in the queue do not each wait in turn.
        let mut hold = LeaderWait::new::<R>(self.config().rpc_hold_timeout);
        let mut forwarding = None;

        let refusal = loop {
            let route = self.route_to_leader(relay)?;

            let needs_permit =
                matches!(route, RouteTarget::There { .. }) && !self.may_call_out(&command);
            if needs_permit && forwarding.is_none() {
                let admitted = self.forwarding_queue.admit(source, &command).await;
                match admitted {
                    Ok(permit) => forwarding = Some(permit),
                    Err(refusal) => break refusal,
                }
                // The leader may have changed meanwhile.
                continue;
            }
            let permit = forwarding.take().filter(|_| needs_permit);

            let step = match route {
                // All servers have announced the level, so a new cluster's leader is about to raise it.
                RouteTarget::Here(_) if self.awaits_format(command.needs(), &hold) => {
                    AttemptEnd::Again
                }
                RouteTarget::Here(raft) if is_forwarded(&command, &raft.view().state) => {
                    self.forward_write(requester, &command, &hold).await
                }
                RouteTarget::Here(raft) if self.access().is_enabled() => {
                    Box::pin(self.write_if_allowed(raft, requester, command.clone(), &hold, source))
                        .await
                }
                RouteTarget::Here(raft) => {
                    Box::pin(self.write_here(
                        raft,
                        &Rights::UNRESTRICTED,
                        command.clone(),
                        &hold,
                        source,
                    ))
                    .await
                }
                // The time beyond its deadline was granted only while the writes before it made progress.
                RouteTarget::There { .. }
                    if permit.as_ref().is_some_and(WritePermit::follows_stall)
                        && hold.left::<R>().is_zero() =>
                {
                    drop(permit);
                    AttemptEnd::Again
                }
                RouteTarget::There { addr, relay } => {
                    let forwarded =
                        self.write_there(requester, addr, relay, command.clone(), &hold);
                    let end = Box::pin(forwarded).await;
                    if let Some(permit) = permit {
                        note_forwarded(&permit, &end);
                    }
                    end
                }
                RouteTarget::Nobody => AttemptEnd::Again,
            };
            match step {
                AttemptEnd::Done(Ok(written)) => {
                    if springs_trap("before-reply") {
                        Box::pin(sleep::<R>(TRAP_PAUSE)).await;
                    }
                    return Ok(written);
                }
                AttemptEnd::Done(Err(refusal)) => return Err(refusal),
                AttemptEnd::Again => {
                    reached("retried-write", true);
                    self.hold(&mut hold, relay).await?
                }
            }
        };

        drop(command);
        Err(self.shed(refusal).await)
    }

    /// Whether the leader may ask another system about `command`. No permit must wait for that.
    fn may_call_out(&self, command: &Command) -> bool {
        let is_for_consul = |raft: &Raft<R>| is_forwarded(command, &raft.view().state);
        matches!(command, Command::Acl(_)) || self.raft().is_some_and(is_for_consul)
    }

    async fn shed(&self, refusal: Refusal) -> Refusal {
        self.meters.count(AgentCount::WriteOverloaded);
        Box::pin(sleep::<R>(SHED_DELAY)).await;
        refusal
    }

    /// Waits until `command` may be proposed. `None` if the leader changes, or the deadline passes and the log stands
    /// still.
    async fn await_turn(
        &self,
        raft: &Raft<R>,
        source: WriteSource,
        command: &Command,
        hold: &LeaderWait,
    ) -> Option<Result<WritePermit, Refusal>> {
        let mut admitting = pin!(self.proposal_queue.admit(source, command));
        if let Some(admitted) = admitting.as_mut().now_or_never() {
            return Some(admitted);
        }

        if_planted!("endless-admission" => return Some(admitting.await));

        let waiting = async {
            tokio::select! {
                biased;
                admitted = raft.commit_timeout(hold.left::<R>(), admitting) => admitted.ok(),
                _ = self.leader_update() => None,
            }
        };
        Box::pin(waiting).await
    }

    /// Only during the first half of the hold timeout: the error that follows says more than "No cluster leader".
    fn awaits_format(&self, needed: FormatLevel, hold: &LeaderWait) -> bool {
        needed > FormatLevel::FIRST
            && needed > self.format_in_force()
            && needed <= self.directory.format()
            && hold.left::<R>() > self.config().rpc_hold_timeout / 2
    }

    async fn write_if_allowed(
        &self,
        raft: &Raft<R>,
        requester: &Requester,
        mut command: Command,
        hold: &LeaderWait,
        source: WriteSource,
    ) -> AttemptEnd<(Index, Reply)> {
        // Without a linearizable view, a new leader that has not applied a revocation yet would accept the revoked
        // token.
        let Ok(Ok(view)) = raft
            .read_view_within(self.quorum_timeout(hold), Consistency::Default)
            .await
        else {
            return AttemptEnd::Again;
        };
        if let Command::Acl(change) = &command
            && let Some(done) = Box::pin(
                self.federation()
                    .write_in_primary(raft, &view, requester, change),
            )
            .await
        {
            return AttemptEnd::Done(done);
        }
        if let Command::Acl(AclCommand::Auth(AuthCommand::Login(request))) = &command {
            let verifying = self.cluster_acl();
            let verified = Box::pin(verifying.verify_login(view.state.acl().clone(), request));
            drop(view);
            return match verified.await {
                Ok(issue) => {
                    match Box::pin(self.propose(
                        raft,
                        Command::Acl(AclCommand::Auth(issue)),
                        None,
                        hold,
                        source,
                    ))
                    .await
                    {
                        AttemptEnd::Done(Ok((_, Reply::Took(false)))) => AttemptEnd::Again,
                        end => end,
                    }
                }
                Err(refusal) => AttemptEnd::refused(refusal),
            };
        }
        if let Err(refusal) = self.cluster_acl().look_up(requester).await {
            return AttemptEnd::refused(refusal);
        }
        let rights = self
            .access()
            .rights_in(&view.state, requester)
            .map_err(WriteDenial::Whole);
        let (index, allowed) = (
            view.index,
            rights.and_then(|rights| {
                authorize_write(&command, &view.state, &rights).map(|()| rights)
            }),
        );
        if let (Ok(rights), Command::Txn(ops)) = (&allowed, &mut command) {
            hide_txn_reads(
                ops.iter_mut().filter_map(|op| {
                    if let TxnOp::Read(read) = op {
                        Some(read)
                    } else {
                        None
                    }
                }),
                &view.state,
                rights,
            );
        }
        drop(view);
        match allowed {
            Ok(rights) => self.write_here(raft, &rights, command, hold, source).await,
            Err(WriteDenial::Whole(denial)) => AttemptEnd::refused(denial.into()),
            Err(WriteDenial::Operations(errors)) => {
                AttemptEnd::Done(Ok((index, Reply::Txn(TxnReply::Failed(errors)))))
            }
        }
    }

    async fn write_here(
        &self,
        raft: &Raft<R>,
        rights: &Rights,
        mut command: Command,
        hold: &LeaderWait,
        source: WriteSource,
    ) -> AttemptEnd<(Index, Reply)> {
        if let Err(refusal) = self.admit(&mut command, rights) {
            return AttemptEnd::refused(refusal);
        }
        if let Command::Acl(AclCommand::Bootstrap { reset, .. }) = &mut command {
            *reset = self.cluster_acl().reset_index().await;
        }
        let mut name_conflict = self.directory.refuse_taken_name(&command);
        if_planted!("taken-name" => name_conflict = None);
        if let Some(refused) = name_conflict {
            return AttemptEnd::Done(Ok((raft.view().index, refused)));
        }
        if let Command::Ordered { order, .. } = &mut command
            && let Err(refused) = raft.view().state.admit_order(order)
        {
            return AttemptEnd::Done(Ok((raft.view().index, refused)));
        }
        if asks_for_lock(&command) {
            Box::pin(self.wait_for_lock_delays(raft, &command, hold)).await;
        }
        let uses_reset_file = matches!(
            command,
            Command::Acl(AclCommand::Bootstrap { reset: Some(_), .. })
        );
        let acquirer = acquiring_session(&command);
        let author = author_of(&command, rights, source);

        let mut _result_room = None;
        if matches!(command, Command::Txn(_)) {
            let reserving = Box::pin(self.reserve_txn_result(raft, &command, rights, source));
            match muster_runtime::timeout::<R, _>(hold.left::<R>(), reserving).await {
                Ok(Ok(room)) => _result_room = room,
                Ok(Err(refusal)) => return AttemptEnd::refused(refusal),
                Err(_) => {
                    let why = "the server is busy with large responses, and has not begun the transaction: retry later";
                    return AttemptEnd::refused(Refusal::Overloaded(why.to_owned()));
                }
            }
        }

        let mut end = self.propose(raft, command, author, hold, source).await;
        match &mut end {
            AttemptEnd::Done(Ok((index, Reply::UnlistedTxn(result)))) => {
                let listing = self.list_txn_result(std::mem::take(result), rights, source);
                let listed = Box::pin(listing).await;
                return AttemptEnd::Done(listed.map(|reply| (*index, reply)));
            }
            AttemptEnd::Done(Ok((_, Reply::Refused(reason))))
                if acquirer.is_some_and(|id| lacks_session(&raft.view().state, id)) =>
            {
                return AttemptEnd::refused(Refusal::no_session(reason));
            }
            AttemptEnd::Done(Ok((_, Reply::Txn(reply)))) => _ = filter_txn(reply, rights),
            AttemptEnd::Done(Ok((_, Reply::Acl(_)))) if uses_reset_file => {
                self.cluster_acl().remove_reset_file().await;
            }
            AttemptEnd::Done(_) | AttemptEnd::Again => {}
        }
        end
    }

    /// Enforces limits from the configuration. As in Consul, the leader's configuration applies, not that of the agent
    /// that received the request.
    fn admit(&self, command: &mut Command, rights: &Rights) -> Result<(), Refusal> {
        match command {
            Command::Session(SessionCommand::Create { spec, .. }) => {
                session::check_ttl(spec.ttl.as_ref(), self.config().sessions.ttl_min)
                    .map_err(Refusal::Refused)
            }
            // Such as after the loss of every Raft log.
            Command::Acl(AclCommand::Bootstrap { .. })
                if self.config().identity.mode == IdentityMode::Secure
                    && self
                        .raft()
                        .is_some_and(|raft| !raft.view().state.acl().is_bootstrapped()) =>
            {
                let reason = "a secure cluster gives no management token to its first caller: set acl.tokens.initial_management";
                Err(Denial::Forbidden(reason.to_owned()).into())
            }
            // With a login here, ACLs were turned on after the request had skipped its verification.
            Command::Acl(AclCommand::Auth(AuthCommand::Login(_))) => Err(Refusal::AclDisabled),
            Command::Acl(_) if !self.access().is_enabled() => Err(Refusal::AclDisabled),
            Command::Acl(command) => self
                .cluster_acl()
                .prepare_acl_command(command, rights)
                .map_err(Refusal::Refused),
            _ => Ok(()),
        }
    }

    async fn write_there(
        &self,
        requester: &Requester,
        addr: SocketAddr,
        relay: Relay,
        command: Command,
        hold: &LeaderWait,
    ) -> AttemptEnd<(Index, Reply)> {
        let request = AgentRequest::Write { command, relay };
        let timeout = self.rpc_timeout(relay, hold);
        let asked = match relay {
            Relay::Client => self.ask_within(requester, addr, &request, timeout).await,
            Relay::Server => self.ask_leader(requester, addr, &request, timeout).await,
        };
        match asked {
            AttemptEnd::Done(Ok(AgentResponse::Written { index, reply })) => {
                AttemptEnd::Done(Ok((index, reply)))
            }
            AttemptEnd::Done(Ok(other)) => unexpected_response(&other),
            AttemptEnd::Done(Err(refusal)) => AttemptEnd::Done(Err(refusal)),
            AttemptEnd::Again => AttemptEnd::Again,
        }
    }

    async fn propose(
        &self,
        raft: &Raft<R>,
        command: Command,
        author: Option<muster_model::AclId>,
        hold: &LeaderWait,
        source: WriteSource,
    ) -> AttemptEnd<(Index, Reply)> {
        let Some(admitted) = self.await_turn(raft, source, &command, hold).await else {
            return AttemptEnd::Again;
        };
        let mut permit = match admitted {
            Ok(permit) => permit,
            Err(refusal) => return AttemptEnd::refused(self.shed(refusal).await),
        };
        if permit.needs_probe() && Box::pin(probe_log(raft, hold)).await {
            permit.end_probe();
        }
        let permit = Arc::new(permit);

        let _charge = match self.charge_budget(raft, &command).await {
            Ok(charge) => charge,
            Err(Refusal::NotLeader(_)) => return AttemptEnd::Again,
            Err(refusal) => return AttemptEnd::refused(refusal),
        };

        if springs_trap("before-proposal") {
            Box::pin(sleep::<R>(TRAP_PAUSE)).await;
        }

        // The entry stays in the log's way if its client gives up, so its room stays taken too.
        // It is pinned here, because every future that it is moved into would hold another copy of its 9 kB.
        let proposal = pin!(raft.propose_holding(command, author, Some(permit.clone())));

        // A leader without a quorum never commits, so the wait ends with an unknown outcome.
        let outcome = raft
            .commit_timeout(self.quorum_timeout(hold), proposal)
            .await;
        if_planted!("timeout-as-not-sent" => if outcome.is_err() {
            return AttemptEnd::refused(Refusal::NoLeader);
        });

        match outcome {
            Ok(Ok((_, Reply::Denied(denial)))) => AttemptEnd::refused(denial.into()),
            Ok(Ok((index, reply))) => {
                permit.note_commit();
                AttemptEnd::Done(Ok((index, reply)))
            }
            Ok(Err(e)) => match e.retry() {
                Retry::At(_) | Retry::Soon => AttemptEnd::Again,
                Retry::Never => AttemptEnd::Done(Err(refusal_of(&e))),
            },
            Err(_) => AttemptEnd::refused(Refusal::Unknown(
                "No cluster leader: no quorum acknowledged the write in time; it may still take effect".to_owned(),
            )),
        }
    }
}

/// Commits an empty entry, and returns whether it has. Reaping is harmless at any time, while [`Command::Nothing`]
/// would make every server keep a checkpoint.
async fn probe_log<R: Runtime>(raft: &Raft<R>, hold: &LeaderWait) -> bool {
    let probe = pin!(raft.propose(Command::Kv(KvCommand::ReapTombstones)));
    matches!(
        raft.commit_timeout(hold.left::<R>(), probe).await,
        Ok(Ok(_))
    )
}

fn note_forwarded(permit: &WritePermit, end: &AttemptEnd<(Index, Reply)>) {
    if let AttemptEnd::Done(Ok(_)) = end {
        permit.note_commit();
    }
    permit.note_stall(matches!(
        end,
        AttemptEnd::Again | AttemptEnd::Done(Err(Refusal::Unknown(_) | Refusal::NoLeader))
    ));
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

/// During a migration only Consul knows.
fn lacks_session(state: &State, id: SessionId) -> bool {
    !state.is_following() && state.sessions().get(id).is_none()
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
fn author_of(
    command: &Command,
    rights: &Rights,
    source: WriteSource,
) -> Option<muster_model::AclId> {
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
