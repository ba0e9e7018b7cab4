//! Forwards requests to Consul, with the caller's token.
//!
//! A response counts only if no switch has paused requests since the request was sent. That alone keeps the promises to
//! Muster's clients, whatever happens to the fence, the gate or this leader: a write that Consul acknowledged before
//! the pause of a switch began is in that switch's snapshot.
//!
//! While a fence may be in place, Consul denies the caller's token. Muster's copies have its original rights, so the
//! leader then authorizes the request itself, and sends it again with the mover's token. Reads show those original
//! rights too.

use super::client::ConsulError;
use super::connections::RequestClass;
use super::copies::CopyKind;
use super::{Migrator, until};
use crate::rules::exchange::{ConsulIndex, ConsulRequest, ConsulResponse};
use crate::rules::{fence, reads, writes};
use muster_acl::{Resource, Rights};
use muster_agent::cluster::requests::Router;
use muster_agent::wire::{AgentResponse, Answered, AnsweredFields, Refusal};
use muster_api::read::{ReadMode, ReadOptions};
use muster_consul::record::ConsulRow;
use muster_gossip::MemberStatus;
use muster_leader::expiry::RenewalResult;
use muster_model::simulation::is_planted;
use muster_model::{Instant, NodeName, Requester, Secret, SessionId};
use muster_query::access::{authorize_write, filter_txn};
use muster_query::{Answer, Query};
use muster_runtime::{Runtime, timeout};
use muster_state::checks::SERF_HEALTH;
use muster_state::migration::{Migration, MigrationPhase, SwitchStage};
use muster_state::nodes::fold;
use muster_state::sessions::SessionSpec;
use muster_state::timers::Timer;
use muster_state::{Command, QueryCommand, Reply, SessionCommand, TxnOp, TxnRead};
use std::sync::Arc;
use std::time::Duration;

/// How long a write waits for its copy, so that its client can use it at once.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// This long before its hold timeout a request fails with its own reason. It would otherwise blame a lack of a leader.
const LAST_ATTEMPT: Duration = Duration::from_millis(400);

const IS_SWITCHING: &str =
    "the migration from Consul is switching, and holds this request: try again";
const IS_TAKING_OVER: &str =
    "Consul is lost, and this request waits for its backup: run 'muster migrate takeover BACKUP'";

/// `None` if the request had no effect and is to be retried.
type ForwardedAttempt<T> = Option<Result<T, Refusal>>;

/// One attempt at a client's request.
pub(super) struct Forwarding<'a, R: Runtime> {
    router: &'a Router<R>,
    migrator: Arc<Migrator<R>>,
    requester: &'a Requester,
    /// Until then it may wait for a switch, a connection or a rate limit.
    deadline: Instant,
}

impl<'a, R: Runtime> Forwarding<'a, R> {
    pub(super) fn new(
        router: &'a Router<R>,
        migrator: Arc<Migrator<R>>,
        requester: &'a Requester,
        deadline: Instant,
    ) -> Self {
        let time_left = deadline.since(R::now()).saturating_sub(LAST_ATTEMPT);
        Forwarding {
            router,
            migrator,
            requester,
            deadline: R::now() + time_left,
        }
    }

    pub(super) async fn forward_write(&self, command: &Command) -> ForwardedAttempt<AgentResponse> {
        let written = self.write(command).await?;
        let index = self.migrator.raft.view().index;
        Some(written.map(|reply| AgentResponse::Written { index, reply }))
    }

    pub(super) async fn forward_read(
        mut self,
        query: &Query,
        options: &ReadOptions,
    ) -> ForwardedAttempt<AgentResponse> {
        let request = match reads::request(query)? {
            Ok(request) => request,
            Err(why) => return Some(Err(Refusal::Refused(why))),
        };

        // A transaction is told apart from others only by its body, and cannot block.
        let index = ConsulIndex::of_client(options.min_index).filter(|_| request.body.is_empty());
        let watch = index.map(|index| (index, R::now() + self.router.reads().plain_wait(options)));
        if let Some((_, end)) = watch {
            self.deadline = self.deadline.max(end);
        }

        let answer = tokio::select! {
            biased;
            answer = self.read(query, &request, watch) => answer?,
            () = self.router.stopping() => return Some(Err(Refusal::NotLeader(None))),
        };

        // Consul's leader has answered, also a stale read.
        let mode = match options.mode {
            ReadMode::Stale { .. } => ReadMode::Default,
            mode => mode,
        };
        let answered = |answer| Answered {
            answer,
            known_leader: true,
            last_contact: Duration::ZERO,
            mode,
            optional: AnsweredFields {
                is_of_consul: true,
                ..AnsweredFields::default()
            },
            confirmed_updates: None,
        };
        Some(answer.map(answered).map(AgentResponse::from))
    }

    pub(super) async fn forward_renewal(&self, timer: &Timer) -> ForwardedAttempt<AgentResponse> {
        match timer {
            Timer::Session(id) => Some(self.renew(*id).await?.map(AgentResponse::Renewed)),
            Timer::Key(_) | Timer::LockDelay(_) => {
                Some(Err(Refusal::Refused(writes::ONLY_IN_MUSTER.to_owned())))
            }
        }
    }
}

/// Whether a request for keys or sessions may be sent.
fn is_open(migration: &Migration) -> bool {
    matches!(migration.stage(), None | Some(SwitchStage::Fencing))
        || is_planted("forwarding-during-switch")
}

impl<R: Runtime> Forwarding<'_, R> {
    /// Retries while there is time, and then fails with `why`.
    fn retry<T>(&self, why: impl ToString) -> ForwardedAttempt<T> {
        (R::now() >= self.deadline).then(|| Err(Refusal::Full(why.to_string())))
    }

    /// Waits for the next epoch, before a retry.
    async fn hold<T>(&self, migration: &Migration) -> ForwardedAttempt<T> {
        let next = until(&self.migrator.raft, |now| now.epoch != migration.epoch);
        // In slices, because a leader that is cut off learns of no new epoch.
        let slice = self.deadline.since(R::now()).min(Duration::from_secs(4));
        timeout::<R, _>(slice, next).await.err()?;

        let is_taking_over = migration.stage() == Some(SwitchStage::AwaitingBackup);
        self.retry(if is_taking_over {
            IS_TAKING_OVER
        } else {
            IS_SWITCHING
        })
    }

    async fn send(
        &self,
        request: &ConsulRequest,
        class: RequestClass,
    ) -> Result<ConsulResponse, ConsulError> {
        let consul = &self.migrator.consul;
        consul
            .send_as(
                self.requester.secret(),
                request,
                class,
                Duration::ZERO,
                self.deadline,
            )
            .await
    }

    async fn send_as_mover(
        &self,
        request: &ConsulRequest,
        class: RequestClass,
    ) -> Result<ConsulResponse, ConsulError> {
        let consul = &self.migrator.consul;
        consul
            .send_as(
                consul.source.token.as_ref(),
                request,
                class,
                Duration::ZERO,
                self.deadline,
            )
            .await
    }

    /// The caller's original rights, if a fence may be the reason for `response`.
    fn rights_behind_fence(
        &self,
        migration: &Migration,
        response: &ConsulResponse,
    ) -> Option<Rights> {
        if migration.phase == MigrationPhase::Following
            || !migration.has_acls
            || !response.is_forbidden()
        {
            return None;
        }
        self.router
            .access()
            .rights_in(&self.migrator.raft.view().state, self.requester)
            .ok()
    }

    /// Whether `rights` may renew or destroy a session. Only Consul knows its node.
    async fn may_use_session(
        &self,
        rights: &Rights,
        id: SessionId,
        class: RequestClass,
    ) -> Result<bool, ConsulError> {
        let response = self
            .send_as_mover(&ConsulRequest::read(format!("session/info/{id}")), class)
            .await?;
        let sessions = response
            .json()
            .and_then(|json| ConsulRow(&json).each(reads::read_session));
        let sessions = sessions.map_err(ConsulError::NotSent)?;

        Ok(sessions
            .iter()
            .all(|it| rights.allows(Resource::Session.write(), it.spec.node.as_str())))
    }

    async fn may_write(&self, rights: &Rights, command: &Command) -> Result<bool, ConsulError> {
        let is_allowed = authorize_write(command, &self.migrator.raft.view().state, rights).is_ok();
        let hides = |op: &TxnOp| match op {
            TxnOp::Read(TxnRead::Get { key } | TxnRead::GetOrEmpty { key }) => {
                !rights.allows(Resource::Key.read(), &**key)
            }
            _ => false,
        };

        match command {
            Command::Session(SessionCommand::Destroy { id }) => {
                // Whatever became of this read, the write was not sent.
                let may_use = self
                    .may_use_session(rights, *id, RequestClass::Ordinary)
                    .await;
                may_use.map_err(|error| ConsulError::NotSent(error.to_string()))
            }
            Command::Txn(ops) => Ok(is_allowed && !ops.iter().any(hides)),
            Command::Kv(_) | Command::Session(_) | Command::Catalog(_) => Ok(is_allowed),
            // The copy of an unnamed query lacks the session that decides on it.
            Command::Query(QueryCommand::Create { query, .. }) => {
                Ok(is_allowed && query.is_named())
            }
            _ => Ok(false),
        }
    }

    async fn write(&self, command: &Command) -> ForwardedAttempt<Reply> {
        let migrator = &self.migrator;
        let copied_kind = match command {
            Command::Acl(_) => Some(CopyKind::Acls),
            Command::Query(_) => Some(CopyKind::Queries),
            Command::Catalog(_) => Some(CopyKind::Catalog),
            _ => None,
        };

        let passing = migrator.gate.pass(copied_kind.is_some());
        let Ok(pass) = timeout::<R, _>(self.deadline.since(R::now()), passing).await else {
            return self.retry(IS_SWITCHING);
        };
        let migration = migrator.current().await.ok()?.1;

        // The copied ACLs must stay the original rights. Lifting the fence would undo the write, and a clone of a
        // fenced token would keep that token's rights for good.
        let changes_fence =
            copied_kind == Some(CopyKind::Acls) && migration.phase != MigrationPhase::Following;
        if !is_open(&migration) || changes_fence {
            drop(pass);
            return self.hold(&migration).await;
        }
        if let Command::Session(SessionCommand::Create { spec, .. }) = command
            && migrator.lacks_copy(&spec.node)
        {
            let node = &spec.node;
            return self.retry(format!("Consul has no copy of the node {node} yet: see 'muster migrate status', and try again"));
        }

        let request = match writes::request(command, &migrator.raft.view().state) {
            Ok(request) => request,
            Err(why) => return Some(Err(Refusal::Refused(why))),
        };
        let (response, rights) = match self.send_write(&migration, command, &request).await {
            Ok(sent) => sent,
            Err(error @ (ConsulError::NotSent(_) | ConsulError::Busy)) => {
                return Some(Err(Refusal::Full(error.to_string())));
            }
            Err(error @ ConsulError::Lost(_)) => {
                return Some(Err(Refusal::Unknown(format!(
                    "{error}; the write may still take effect"
                ))));
            }
        };

        if let Command::Session(SessionCommand::Create { spec, .. }) = command
            && R::now() < self.deadline
            && migrator.has_outdated_checks(spec, &response)
        {
            return None;
        }
        if let Some(kind) = copied_kind.filter(|_| response.status == 200) {
            _ = timeout::<R, _>(COPY_TIMEOUT, migrator.refresh(kind)).await;
        }

        let now = migrator.current().await.ok().map(|(_, now)| now);
        drop(pass);
        let is_current = now.as_ref().is_some_and(|now| now.epoch == migration.epoch);

        // These need rights that only Consul can judge, once its fence is gone.
        let is_fenced =
            migration.phase != MigrationPhase::Following && matches!(command, Command::Query(_));
        if response.is_forbidden() && (is_fenced || !is_current) {
            return self.hold(&migration).await;
        }

        // A pause has an epoch of its own, so there was none between two consecutive ones that are open.
        let is_unpaused = now.is_some_and(|now| now.epoch == migration.epoch + 1 && is_open(&now))
            && copied_kind.is_none();
        if !is_current && !is_unpaused && !response.is_rate_limited() {
            let why = "leadership lost, or a switch began, while Consul had the write; it may still take effect";
            return Some(Err(Refusal::Unknown(why.to_owned())));
        }
        Some(reply(command, &response, rights.as_ref()))
    }

    /// Also returns the caller's rights, if the response is the mover's.
    async fn send_write(
        &self,
        migration: &Migration,
        command: &Command,
        request: &ConsulRequest,
    ) -> Result<(ConsulResponse, Option<Rights>), ConsulError> {
        let response = self.send(request, RequestClass::Ordinary).await?;

        match self.rights_behind_fence(migration, &response) {
            Some(rights) if self.may_write(&rights, command).await? => Ok((
                self.send_as_mover(request, RequestClass::Ordinary).await?,
                Some(rights),
            )),
            _ => Ok((response, None)),
        }
    }

    /// The token for `query`. The fence takes `acl:write`, which also shows secrets, so the mover's stands in for it.
    fn reading_token(&self, migration: &Migration, query: &Query) -> Option<&Secret> {
        let own = self.requester.secret()?;
        if migration.phase == MigrationPhase::Following || !reads::depends_on_acl_write(query) {
            return Some(own);
        }

        let state = &self.migrator.raft.view().state;
        let rights = self.router.access().rights_in(state, self.requester);
        if migration.has_acls && rights.is_ok_and(|it| it.allows(Resource::Acl.write(), "")) {
            self.migrator.consul.source.token.as_ref()
        } else {
            Some(own)
        }
    }

    /// Sends `request` for `query`. With `watch` it blocks on that index until that time.
    async fn read(
        &self,
        query: &Query,
        request: &ConsulRequest,
        watch: Option<(ConsulIndex, Instant)>,
    ) -> ForwardedAttempt<Answer> {
        let migrator = &self.migrator;
        let migration = migrator.current().await.ok()?.1;
        if !is_open(&migration) {
            return self.hold(&migration).await;
        }

        let token = self.reading_token(&migration, query);
        let consul = &migrator.consul;
        let exchange = async {
            match watch {
                Some((index, end)) => {
                    migrator
                        .watches
                        .wait(consul, token, request, index, end)
                        .await
                }
                None => {
                    let class = RequestClass::Ordinary;
                    consul
                        .send_as(token, request, class, Duration::ZERO, self.deadline)
                        .await
                }
            }
        };
        let response = tokio::select! {
            biased;
            response = exchange => response,
            _ = until(&migrator.raft, |now| now.epoch != migration.epoch || now.source != migration.source) => return None,
            () = migrator.ended() => return None,
        };

        let response = match response {
            Ok(response) => response,
            Err(ConsulError::Lost(_)) => return None,
            Err(error @ (ConsulError::NotSent(_) | ConsulError::Busy)) => {
                return Some(Err(Refusal::Full(error.to_string())));
            }
        };
        let (view, now) = migrator.current().await.ok()?;
        if now.epoch != migration.epoch {
            return None;
        }

        // In any phase, because a delayed request of an earlier leader may have fenced a row.
        let answer = reads::answer(query, &response).map(|mut answer| {
            fence::hide(&mut answer.rows, view.state.acl());
            answer
        });
        Some(answer.map_err(|message| refusal(&response, message)))
    }

    /// A renewal is sent even during the pause. It changes no row, and the activation restarts every TTL.
    async fn renew(&self, id: SessionId) -> ForwardedAttempt<RenewalResult> {
        let migration = self.migrator.current().await.ok()?.1;
        if migration.stage() == Some(SwitchStage::AwaitingBackup) {
            return self.hold(&migration).await;
        }

        let request = ConsulRequest::new("PUT", format!("session/renew/{id}"));
        let class = RequestClass::Renewal;
        let exchange = async {
            let response = self.send(&request, class).await?;
            match self.rights_behind_fence(&migration, &response) {
                Some(rights) if self.may_use_session(&rights, id, class).await? => {
                    self.send_as_mover(&request, class).await
                }
                _ => Ok(response),
            }
        };
        let response = match exchange.await {
            Ok(response) => response,
            Err(error) => return self.retry(error),
        };
        if !self.migrator.is_still(migration.epoch).await {
            return None;
        }

        if response.status == 404 && response.body.starts_with(b"Session id") {
            // It may have ended after the snapshot was saved.
            return if is_open(&migration) {
                Some(Ok(RenewalResult::Gone))
            } else {
                self.hold(&migration).await
            };
        }
        let sessions = response
            .json()
            .and_then(|json| ConsulRow(&json).each(reads::read_session));
        let session = sessions.and_then(|mut all| all.pop().ok_or_else(|| response.error()));
        Some(
            session
                .map(RenewalResult::Session)
                .map_err(|message| refusal(&response, message)),
        )
    }
}

impl<R: Runtime> Migrator<R> {
    pub(super) async fn is_still(&self, epoch: u64) -> bool {
        self.current()
            .await
            .is_ok_and(|(_, migration)| migration.epoch == epoch)
    }

    /// A session on the node of the old agent would end when that is pruned, while its holder still counts on it.
    fn lacks_copy(&self, node: &NodeName) -> bool {
        let name = fold(node.as_str());
        let is_ours = self
            .lan
            .members()
            .iter()
            .any(|one| one.status == MemberStatus::Alive && fold(one.name().as_str()) == name);
        is_ours && !self.copies.in_consul.load().contains(&name)
    }

    /// Whether Consul has rejected a session for a check that is new or has just recovered.
    fn has_outdated_checks(&self, spec: &SessionSpec, response: &ConsulResponse) -> bool {
        let reasons = ["Missing node", "Missing check", "critical state"];
        if response.status != 500 || !reasons.iter().any(|words| response.error().contains(words)) {
            return false;
        }

        let state = &self.raft.view().state;
        let is_sound = |id| {
            let check = state.checks().get(spec.node.as_str(), id);
            check.is_some_and(|check| !check.status().is_critical())
        };
        is_sound(SERF_HEALTH) && spec.checks().into_iter().all(is_sound)
    }
}

/// The reply to a write. With `rights`, it has only the rows that they may read.
fn reply(
    command: &Command,
    response: &ConsulResponse,
    rights: Option<&Rights>,
) -> Result<Reply, Refusal> {
    if response.status == 500 && response.lacks_session() {
        return Err(Refusal::NoSession(response.error()));
    }
    if !matches!(response.status, 200 | 409 | 500..) || response.is_rate_limited() {
        return Err(refusal(response, response.error()));
    }

    let reply = response
        .json()
        .and_then(|json| writes::reply(command, &json));
    let mut reply = reply.map_err(Refusal::Unknown)?;
    if let (Reply::Txn(rows), Some(rights)) = (&mut reply, rights) {
        filter_txn(rows, rights);
    }
    Ok(reply)
}

/// The refusal for a response of Consul that was of no use.
fn refusal(response: &ConsulResponse, message: String) -> Refusal {
    match (response.denial(), response.status) {
        (Some(denial), 403) => Refusal::Denied(denial),
        (_, 503) if response.is_rate_limited() => Refusal::ByConsul(503, message),
        _ if response.is_rate_limited() => Refusal::ByConsul(429, message),
        (_, status @ 300..500) => Refusal::ByConsul(status, message),
        _ => Refusal::Refused(message),
    }
}
