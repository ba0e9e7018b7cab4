//! Forwards requests to Consul, with the caller's token.
//!
//! A response counts only if no switch has begun since the request was sent. That alone keeps the promises to Muster's
//! clients, whatever happens to the fence, the gate or this leader: a write that Consul acknowledged before a switch
//! began is in that switch's snapshot.

use super::client::ConsulError;
use super::copies::CopyKind;
use super::{Migrator, until};
use crate::agent::cluster::requests::{AttemptEnd, Router};
use crate::agent::support::leader_wait::LeaderWait;
use crate::agent::wire::{Answered, Refusal};
use crate::api::read::ReadOptions;
use crate::gossip::MemberStatus;
use crate::logic::consul::record::ConsulRow;
use crate::logic::expiry::RenewalResult;
use crate::logic::migration::exchange::{ConsulRequest, ConsulResponse};
use crate::logic::migration::{reads, writes};
use crate::logic::query::Query;
use crate::model::simulation::is_planted;
use crate::model::{Index, NodeName, Requester};
use crate::runtime::{Runtime, sleep, timeout};
use crate::state::checks::SERF_HEALTH;
use crate::state::migration::MigrationPhase;
use crate::state::nodes::fold;
use crate::state::timers::Timer;
use crate::state::{Command, Reply, SessionCommand};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// Each takes a connection. Further blocking queries poll instead.
pub(super) const MAX_WATCHES: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a write waits for its copy, so that its client can use it at once.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);

/// `None` if the request had no effect and is to be retried.
type ForwardedAttempt<T> = Option<Result<T, Refusal>>;

fn attempt<'a, T>(
    forwarded: impl Future<Output = ForwardedAttempt<T>> + Send + 'a,
) -> BoxFuture<'a, AttemptEnd<T>> {
    forwarded
        .map(|done| done.map_or(AttemptEnd::Again, AttemptEnd::Done))
        .boxed()
}

impl<R: Runtime> Router<R> {
    pub(crate) fn forward_write<'a>(
        &'a self,
        requester: &'a Requester,
        command: &'a Command,
        hold: &LeaderWait,
    ) -> BoxFuture<'a, AttemptEnd<(Index, Reply)>> {
        let left = hold.left::<R>();
        attempt(async move {
            let migrator = self.migrator().load_full()?;
            Some(
                migrator
                    .write(requester, command, left)
                    .await?
                    .map(|reply| (migrator.raft.view().index, reply)),
            )
        })
    }

    pub(crate) fn forward_read<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
    ) -> BoxFuture<'a, AttemptEnd<Answered>> {
        attempt(async move {
            let (migrator, request) = (self.migrator().load_full()?, reads::request(query)?);
            let read = migrator.read(
                &options.requester,
                request,
                options.min_index,
                self.plain_wait(options),
            );
            let response = tokio::select! {
                biased;
                response = read => response?,
                () = self.stopping() => return Some(Err(Refusal::NotLeader(None))),
            };
            let answer = response.and_then(|response| {
                reads::answer(query, &response).map_err(|message| refusal(&response, message))
            });
            Some(answer.map(|answer| Answered {
                answer,
                known_leader: true,
                last_contact: Duration::ZERO,
                mode: options.mode,
            }))
        })
    }

    pub(crate) fn forward_renewal<'a>(
        &'a self,
        requester: &'a Requester,
        timer: &'a Timer,
    ) -> BoxFuture<'a, AttemptEnd<RenewalResult>> {
        attempt(async move {
            let request = match timer {
                Timer::Session(id) => Ok(ConsulRequest::new("PUT", format!("session/renew/{id}"))),
                Timer::Key(_) | Timer::LockDelay(_) => Err(writes::ONLY_IN_MUSTER.to_owned()),
            };
            let renewed = |response: &ConsulResponse| match response.status {
                404 if response.body.starts_with(b"Session id") => Ok(RenewalResult::Gone),
                _ => ConsulRow(&response.json()?)
                    .each(reads::read_session)?
                    .pop()
                    .map(RenewalResult::Session)
                    .ok_or_else(|| response.error()),
            };
            let response = self
                .migrator()
                .load_full()?
                .read(requester, request, 0, Duration::ZERO)
                .await?;
            Some(response.and_then(|response| {
                renewed(&response).map_err(|message| refusal(&response, message))
            }))
        })
    }
}

impl<R: Runtime> Migrator<R> {
    /// The epoch in which a request may be sent. During a switch there is none, and this waits for a while.
    async fn open_epoch(&self) -> Option<u64> {
        let migration = self.current().await.ok()?.1;
        if migration.phase == MigrationPhase::Following || is_planted("forwarding-during-switch") {
            return Some(migration.epoch);
        }
        _ = timeout::<R, _>(
            POLL_INTERVAL,
            until(&self.raft, |now| now.epoch != migration.epoch),
        )
        .await;
        None
    }

    async fn is_still(&self, epoch: u64) -> bool {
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

    async fn write(
        &self,
        requester: &Requester,
        command: &Command,
        left: Duration,
    ) -> ForwardedAttempt<Reply> {
        let _pass = timeout::<R, _>(POLL_INTERVAL, self.gate.acquire())
            .await
            .ok()?;
        let epoch = self.open_epoch().await?;
        if let Command::Session(SessionCommand::Create { spec, .. }) = command
            && self.lacks_copy(&spec.node)
        {
            let why = format!(
                "Consul has no copy of the node {} yet: see 'muster migrate status', and try again",
                spec.node
            );
            return (left <= POLL_INTERVAL).then_some(Err(Refusal::Full(why)));
        }
        let request = match writes::request(command, &self.raft.view().state) {
            Ok(request) => request,
            Err(why) => return Some(Err(Refusal::Refused(why))),
        };
        let response = match self
            .consul
            .send_as(requester.secret(), &request, Duration::ZERO)
            .await
        {
            Ok(response) => response,
            Err(error @ ConsulError::NotSent(_)) => {
                return Some(Err(Refusal::Full(error.to_string())));
            }
            Err(error @ ConsulError::Lost(_)) => {
                return Some(Err(Refusal::Unknown(format!(
                    "{error}; the write may still take effect"
                ))));
            }
        };
        let changed = match command {
            Command::Session(SessionCommand::Create { spec, .. })
                if response.status == 500 && left > POLL_INTERVAL =>
            {
                // The check is new or has just recovered, and Consul's copy is behind.
                let state = &self.raft.view().state;
                let is_sound = |id| {
                    state
                        .checks()
                        .get(spec.node.as_str(), id)
                        .is_some_and(|check| !check.status().is_critical())
                };
                let is_behind = ["Missing node", "Missing check", "critical state"]
                    .iter()
                    .any(|words| response.error().contains(words));
                if is_behind && is_sound(SERF_HEALTH) && spec.checks().into_iter().all(is_sound) {
                    return None;
                }
                None
            }
            Command::Acl(_) => Some(CopyKind::Acls),
            Command::Query(_) => Some(CopyKind::Queries),
            Command::Catalog(_) => Some(CopyKind::Catalog),
            _ => None,
        };
        if let Some(kind) = changed.filter(|_| response.status == 200) {
            _ = timeout::<R, _>(COPY_TIMEOUT, self.refresh(kind)).await;
        }
        Some(match (response.status, self.is_still(epoch).await) {
            (403, false) => return None,
            (_, false) => {
                Err(Refusal::Unknown("leadership lost, or a switch began, while Consul had the write; it may still take effect".to_owned()))
            }
            (500, true) if response.lacks_session() => Err(Refusal::NoSession(response.error())),
            (200 | 409 | 500.., true) => response.json().and_then(|json| writes::reply(command, &json)).map_err(Refusal::Unknown),
            (_, true) => Err(refusal(&response, response.error())),
        })
    }

    /// Sends a request that can be repeated. With an `index` it blocks for up to `wait`.
    async fn read(
        &self,
        requester: &Requester,
        request: Result<ConsulRequest, String>,
        index: Index,
        wait: Duration,
    ) -> ForwardedAttempt<ConsulResponse> {
        let (epoch, deadline) = (self.open_epoch().await?, R::now() + wait);
        let request = match request {
            Ok(request) => request,
            Err(why) => return Some(Err(Refusal::Refused(why))),
        };
        let exchange = async {
            loop {
                let left = deadline.since(R::now());
                if let Some(_permit) = self.watches.try_acquire().ok().filter(|_| index > 0) {
                    let blocking = request
                        .with("index", index)
                        .with("wait", format_args!("{}ms", left.as_millis().max(1)));
                    return self
                        .consul
                        .send_as(requester.secret(), &blocking, left)
                        .await;
                }
                let response = self
                    .consul
                    .send_as(requester.secret(), &request, Duration::ZERO)
                    .await?;
                if index == 0 || response.index != Some(index) || left.is_zero() {
                    return Ok(response);
                }
                sleep::<R>(left.min(POLL_INTERVAL)).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = exchange => response,
            _ = until(&self.raft, |now| now.epoch != epoch) => return None,
        };
        match response {
            Ok(response) => self.is_still(epoch).await.then_some(Ok(response)),
            Err(ConsulError::Lost(_)) => None,
            Err(error @ ConsulError::NotSent(_)) => Some(Err(Refusal::Full(error.to_string()))),
        }
    }
}

/// The refusal for a response of Consul that was of no use.
fn refusal(response: &ConsulResponse, message: String) -> Refusal {
    response
        .denial()
        .map_or(Refusal::Refused(message), Refusal::Denied)
}
