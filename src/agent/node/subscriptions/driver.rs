//! Drives a client agent's single subscription: it sends long polls and receives batches of updates.

use super::Subscriptions;
use super::publish::CATCH_UP;
use super::subscription_cache::{CacheCommand, CopyTime};
use crate::cluster::requests::{AttemptEnd, Router};
use crate::wire::policy::{CHANGE_TIMEOUT, POLL_TIMEOUT};
use crate::wire::{AgentRequest, AgentResponse};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use muster_model::Instant;
use muster_query::subscriptions::{
    HEARTBEAT, HistoryMatch, SubscriberInput, SubscriptionReply, SubscriptionRequest, UpdateBatch,
};
use muster_runtime::{Runtime, sleep};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The agent switches away from a server that has had no leader for this long.
const CUT_OFF: Duration = Duration::from_secs(10);

const _: () = assert!(
    CATCH_UP.as_nanos() < CHANGE_TIMEOUT.as_nanos(),
    "a server that catches up first can still take a change"
);
const _: () = assert!(
    (CATCH_UP.as_nanos() + HEARTBEAT.as_nanos()) < POLL_TIMEOUT.as_nanos(),
    "a server without news is heard in time"
);

/// The RPCs in flight.
#[derive(Default)]
struct SubscriptionCalls {
    /// The subscription's server, and since when it is in use.
    server: Option<(SocketAddr, Instant)>,
    question: Option<BoxFuture<'static, SubscriberInput>>,
    change: Option<BoxFuture<'static, SubscriberInput>>,
}

impl<R: Runtime> Subscriptions<R> {
    /// Keeps this client agent's views current until it stops.
    pub async fn keep_views_current(&self) {
        let mut calls = SubscriptionCalls::default();
        loop {
            if self.cache.has_slept(CopyTime::read::<R>()) {
                tracing::info!("this host was suspended; restarting the subscription");
            }
            while let Some(command) = self.cache.next_command() {
                self.carry_out(command, &mut calls);
            }
            let due = self
                .cache
                .deadline()
                .map(|deadline| sleep::<R>(deadline.at.since(R::boot_time())));
            tokio::select! {
                biased;
                Some(reply) = OptionFuture::from(calls.question.as_mut()) => {
                    calls.question = None;
                    self.hear(reply, &mut calls);
                }
                Some(done) = OptionFuture::from(calls.change.as_mut()) => {
                    calls.change = None;
                    self.cache.feed(R::boot_time(), done);
                }
                () = self.cache.new_commands() => {}
                Some(()) = OptionFuture::from(due) => self.cache.fall_due(R::boot_time()),
                () = self.router.stopping() => return,
            }
        }
    }

    fn carry_out(&self, command: CacheCommand, calls: &mut SubscriptionCalls) {
        match command {
            CacheCommand::Ask(ask) => {
                // Only the first poll picks a server. The others go to the server that holds the subscription.
                if ask.subscription.is_none() {
                    let server = self
                        .router
                        .directory()
                        .preferred()
                        .map(|server| (server.addr, R::boot_time()));
                    *calls = SubscriptionCalls {
                        server,
                        ..SubscriptionCalls::default()
                    };
                }

                let request = if ask.subscription.is_none() {
                    AgentRequest::SubscribeSharing(ask)
                } else {
                    AgentRequest::Subscribe(ask)
                };
                calls.question = Some(match calls.server {
                    Some((server, _)) => send_query(self.router.clone(), server, request).boxed(),
                    None => std::future::ready(SubscriberInput::Failed).boxed(),
                });
            }
            CacheCommand::Change(ask) => {
                calls.change = Some(match calls.server {
                    Some((server, _)) => put_change(self.router.clone(), server, ask).boxed(),
                    None => std::future::ready(SubscriberInput::NotChanged).boxed(),
                });
            }
            CacheCommand::HangUp => *calls = SubscriptionCalls::default(),
        }
    }

    /// Handles a response, and switches servers if this one has lost its leader or is no longer the preferred one.
    fn hear(&self, reply: SubscriberInput, calls: &mut SubscriptionCalls) {
        let time = CopyTime::read::<R>();
        if self.cache.has_slept(time) {
            // It was sent before the host was suspended.
            return;
        }
        let now = time.now;
        let mut cut_off = false;
        if let SubscriberInput::Reply(SubscriptionReply::Batch(batch)) = &reply {
            if batch.history == HistoryMatch::Anew {
                tracing::warn!(
                    index = batch.index,
                    "cluster was rebuilt; resetting the cache"
                );
                self.cache.forget_seen(batch.index);
            }
            cut_off = is_cut_off(batch);
        }
        self.cache.feed(now, reply);
        let Some((server, since)) = calls
            .server
            .filter(|(_, since)| now.since(*since) >= HEARTBEAT)
        else {
            return;
        };
        if cut_off {
            self.router.distrust(server);
        }
        // The subscription follows the agent's requests, after a failover and when it rebalances.
        let preferred = self.router.directory().preferred();
        let has_other_server = preferred.is_some_and(|preferred| preferred.addr != server);
        if has_other_server {
            tracing::debug!(%server, since = since.as_nanos(), "the subscription moves to another server");
            self.cache.feed(now, SubscriberInput::Move);
        }
    }
}

async fn send_query<R: Runtime>(
    router: Arc<Router<R>>,
    server: SocketAddr,
    request: AgentRequest,
) -> SubscriberInput {
    match router
        .unless_abandoned(server, router.ask(server, &request))
        .await
    {
        AttemptEnd::Done(Ok(AgentResponse::Subscription(reply))) => {
            match reply {
                // A retry would get the same response, so the next poll goes to another server.
                SubscriptionReply::Behind | SubscriptionReply::Full => router.distrust(server),
                SubscriptionReply::Batch(_) | SubscriptionReply::Unknown => {}
            }
            SubscriberInput::Reply(reply)
        }
        AttemptEnd::Done(Ok(_) | Err(_)) => {
            router.distrust(server);
            SubscriberInput::Failed
        }
        // The router has already switched servers.
        _ => SubscriberInput::Failed,
    }
}

async fn put_change<R: Runtime>(
    router: Arc<Router<R>>,
    server: SocketAddr,
    ask: SubscriptionRequest,
) -> SubscriberInput {
    match router
        .ask(server, &AgentRequest::ChangeSubscription(ask))
        .await
    {
        AttemptEnd::Done(Ok(AgentResponse::Operated)) => SubscriberInput::Changed,
        _ => SubscriberInput::NotChanged,
    }
}

fn is_cut_off(batch: &UpdateBatch) -> bool {
    !batch.known_leader && batch.last_contact >= CUT_OFF
}
