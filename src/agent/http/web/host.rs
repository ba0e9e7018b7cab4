//! The agent and the runtime behind a trait object.

use super::WebUi;
use crate::http::answer::Stream;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::{
    Backend, HttpSettings, PoolKind, QueryAnswer, RequestError, SharedHttp, request,
};
use crate::support::connections::ConnectionActivity;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use hyper::Method;
use hyper::http::request::Parts;
use muster_acl::Rights;
use muster_api::agent::MemberShape;
use muster_api::limit::BodyLimit;
use muster_config::AclSettings;
use muster_model::{Instant, Requester, Timestamp};
use muster_query::{Query, ReadOptions};
use muster_runtime::panics::contain;
use muster_runtime::{Runtime, sleep};
use muster_state::{Command, Reply};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A line end in a form takes six bytes.
const FORM_BYTES_PER_BYTE: u64 = 6;

/// One request's access to the agent.
pub(super) trait WebHost: Send + Sync {
    fn settings(&self) -> &HttpSettings;
    fn acl(&self) -> Arc<AclSettings>;
    fn is_tls(&self) -> bool;
    fn now(&self) -> Instant;
    fn wall(&self) -> Timestamp;
    fn random(&self) -> u64;
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// Runs `work` on a side thread.
    fn compute<'a>(
        &self,
        ui: &'a WebUi,
        work: Box<dyn FnOnce() + Send>,
    ) -> BoxFuture<'a, Result<(), String>>;
    fn rights<'a>(
        &'a self,
        requester: &'a Requester,
    ) -> BoxFuture<'a, Result<Rights, RequestError>>;
    fn read(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<QueryAnswer, RequestError>>;
    fn write<'a>(
        &'a self,
        requester: &'a Requester,
        command: Command,
    ) -> BoxFuture<'a, Result<Reply, RequestError>>;
    fn members(&self) -> BoxFuture<'_, Result<Option<Vec<MemberShape>>, RequestError>>;
    /// Serves a request to the API as if the browser's address had sent it.
    fn serve<'a>(
        &'a self,
        route: usize,
        path: &'a [u8],
        head: &'a Parts,
        body: Bytes,
    ) -> BoxFuture<'a, HttpReply>;
    fn stream(&self, parts: BoxStream<'static, Bytes>) -> HttpReply;
}

struct AgentHost<R, B> {
    shared: Arc<SharedHttp<B>>,
    activity: Arc<ConnectionActivity>,
    client: IpAddr,
    runtime: PhantomData<fn() -> R>,
}

/// Answers a request that [`WebUi::serves`].
pub(in crate::http) async fn answer<R: Runtime, B: Backend>(
    ui: &Arc<WebUi>,
    shared: &Arc<SharedHttp<B>>,
    activity: &Arc<ConnectionActivity>,
    client: IpAddr,
    head: &Parts,
    body: &mut ApiBody,
) -> HttpReply {
    let host = Box::new(AgentHost::<R, B> {
        shared: shared.clone(),
        activity: activity.clone(),
        client,
        runtime: PhantomData,
    });
    let limit = BodyLimit::fixed(
        FORM_BYTES_PER_BYTE * shared.settings.kv_max_value_size.max(512 << 10) + (64 << 10),
    );

    let deadline = shared.settings.deadline;
    let in_time = {
        let answering = pin!(async {
            let form = match super::admit(&*host, head) {
                Ok(()) if head.method == Method::POST => {
                    body.collect::<R>(limit, activity).await.map(Some)
                }
                admitted => admitted.map(|()| None),
            };
            super::respond(ui, host, head, form).await
        });
        deadline.enforce::<R, _>(&activity.clock, answering).await
    };
    in_time.unwrap_or_else(|_| reply::refusal(deadline.refusal(&head.method, body)))
}

impl<R: Runtime, B: Backend> WebHost for AgentHost<R, B> {
    fn settings(&self) -> &HttpSettings {
        &self.shared.settings
    }

    fn acl(&self) -> Arc<AclSettings> {
        self.shared.backend.acl()
    }

    fn is_tls(&self) -> bool {
        self.activity.is_tls()
    }

    fn now(&self) -> Instant {
        R::boot_time()
    }

    fn wall(&self) -> Timestamp {
        R::wall()
    }

    fn random(&self) -> u64 {
        R::random()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(sleep::<R>(duration))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(R::spawn(contain(task)));
    }

    fn compute<'a>(
        &self,
        ui: &'a WebUi,
        work: Box<dyn FnOnce() + Send>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(ui.threads.run::<R, ()>(true, work))
    }

    fn rights<'a>(
        &'a self,
        requester: &'a Requester,
    ) -> BoxFuture<'a, Result<Rights, RequestError>> {
        Box::pin(self.shared.backend.rights(requester))
    }

    fn read(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<QueryAnswer, RequestError>> {
        Box::pin(self.shared.backend.read(query, options))
    }

    fn write<'a>(
        &'a self,
        requester: &'a Requester,
        command: Command,
    ) -> BoxFuture<'a, Result<Reply, RequestError>> {
        let backend = &self.shared.backend;
        let written = backend.write_for(self.client, requester, command, None);
        Box::pin(async { written.await.map(|(_, reply)| reply) })
    }

    fn members(&self) -> BoxFuture<'_, Result<Option<Vec<MemberShape>>, RequestError>> {
        Box::pin(self.shared.backend.members(PoolKind::Lan))
    }

    fn serve<'a>(
        &'a self,
        route: usize,
        path: &'a [u8],
        head: &'a Parts,
        body: Bytes,
    ) -> BoxFuture<'a, HttpReply> {
        // The request may outlive the browser's, so it must not change the phase of that connection.
        let activity = Arc::new(ConnectionActivity::new(R::now()));
        activity.set_peer_port(self.activity.peer_port());

        Box::pin(async move {
            request::serve::<R, B>(
                &self.shared,
                &activity,
                self.client,
                route,
                path,
                head,
                &mut ApiBody::in_process(body),
            )
            .await
        })
    }

    fn stream(&self, parts: BoxStream<'static, Bytes>) -> HttpReply {
        reply::stream(Stream::new(parts, &self.activity, R::now))
    }
}
