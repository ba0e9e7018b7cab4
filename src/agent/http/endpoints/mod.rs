//! Dispatches requests to their endpoints.

mod absent;
mod acl;
mod agent;
mod catalog;
mod check_history;
mod coordinate;
mod event;
mod explain;
mod health;
mod history;
mod identity;
mod keyring;
mod kv;
mod list_stream;
mod local;
mod lock;
mod member_tags;
mod metrics;
mod migration;
mod operator;
mod profile;
mod proxy;
mod query;
mod registration;
mod respond;
mod rows;
mod session;
mod snapshot;
mod status;
mod txn;
mod ui;

pub(super) use metrics::MetricSources;
pub(super) use rows::unexpected_response;

use super::documents::Documents;
use super::reply::{self, HttpReply};
use super::routes::{Endpoint, Verb};
use super::settings::HttpSettings;
use super::telemetry::Telemetry;
use super::{Backend, Connections, QueryAnswer, RequestError};
use crate::http::body::ApiBody;
use crate::support::connections::{ConnectionActivity, ConnectionSignal};
use hyper::header::{CACHE_CONTROL, HeaderName};
use hyper::{HeaderMap, StatusCode};
use muster_acl::Rights;
use muster_api::ApiError;
use muster_api::json::Layout;
use muster_api::limit::BodyLimit;
use muster_api::params::Params;
use muster_api::read::{CacheControl, ReadMode, check_namespace, check_partition};
use muster_model::{CheckStatus, Datacenter, Index, Instant, Requester};
use muster_node::audit::ChangeNotes;
use muster_query::{Query, ReadOptions};
use muster_runtime::{Runtime, sleep};
use muster_state::{Command, Reply};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The default limit for JSON request bodies.
const MAX_JSON_BODY: BodyLimit = BodyLimit::fixed(64 * 1_024);

/// How often a blocking request for local data rechecks its token.
const RECHECK: Duration = Duration::from_millis(500);

/// Completes when `rights` must be rechecked. Never completes while ACLs are disabled.
async fn time_to_recheck<R: Runtime>(rights: &Rights) {
    if rights.is_unrestricted() {
        std::future::pending().await
    } else {
        sleep::<R>(RECHECK).await
    }
}

/// One request, with everything needed to answer it.
pub(super) struct RequestContext<'a, B> {
    pub(super) backend: &'a B,
    pub(super) settings: &'a HttpSettings,
    pub(super) telemetry: &'a Telemetry,
    pub(super) documents: &'a Arc<Documents>,
    /// The path of the route.
    pub(super) route: &'static str,
    pub(super) connections: &'a Connections,
    pub(super) activity: &'a Arc<ConnectionActivity>,
    pub(super) now: fn() -> Instant,
    pub(super) verb: Verb,
    /// The request's token, or else the agent's default token.
    pub(super) requester: &'a Requester,
    pub(super) headers: &'a HeaderMap,
    pub(super) params: &'a Params<'a>,
    /// The rest of the path after the route, percent-decoded.
    pub(super) segment: &'a [u8],
    pub(super) layout: Layout,
    /// The client's address.
    pub(super) peer: IpAddr,
    /// Where to note what the request changes, if it is recorded.
    pub(super) notes: Option<&'a Mutex<ChangeNotes>>,
}

pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: Endpoint,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        // A blocking query keeps its future for minutes, so each of these gets its own box, sized for it alone.
        Endpoint::Kv => Box::pin(kv::answer::<R, B>(call, body)).await,
        Endpoint::Catalog(one) => Box::pin(catalog::answer::<R, B>(one, call, body)).await,
        Endpoint::Health(one) => Box::pin(health::answer::<R, B>(one, call)).await,
        other => {
            call.activity.note_shared_handler();
            Box::pin(answer_other::<R, B>(other, call, body)).await
        }
    }
}

async fn answer_other<R: Runtime, B: Backend>(
    endpoint: Endpoint,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        Endpoint::Kv => kv::answer::<R, B>(call, body).await,
        Endpoint::LockVerify => lock::verify(call).await,
        Endpoint::Session(one) => session::answer::<R, B>(one, call, body).await,
        Endpoint::Txn => txn::answer::<R, B>(call, body).await,
        Endpoint::Root => Ok(reply::text(StatusCode::OK, "Consul Agent")),
        Endpoint::Profile => profile::answer::<R, B>(call).await,
        Endpoint::StatusLeader => status::leader(call).await,
        Endpoint::StatusPeers => status::peers(call).await,
        Endpoint::StatusReady => status::ready(call).await,
        Endpoint::AgentSelf => agent::itself(call).await,
        Endpoint::AgentMembers => agent::members::<R, B>(call).await,
        Endpoint::AgentTags => member_tags::answer::<R, B>(call, body).await,
        Endpoint::AgentHost => agent::host(call).await,
        Endpoint::AgentVersion => Ok(reply::json(call.layout, &call.backend.version())),
        Endpoint::AgentMonitor => agent::monitor::<R, B>(call),
        Endpoint::AgentLogLevel => agent::log_level::<R, B>(call, body).await,
        Endpoint::AgentMetrics => metrics::answer::<R, B>(call, &call.rights().await?),
        Endpoint::AgentJoin => agent::join(call).await,
        Endpoint::AgentLeave => agent::leave(call).await,
        Endpoint::AgentForceLeave => agent::force_leave(call).await,
        Endpoint::AgentProxies => proxy::answer::<R, B>(call, body).await,
        Endpoint::AgentReload => agent::reload::<R, B>(call, body).await,
        Endpoint::AgentServices => local::services::<R, B>(call, &call.rights().await?).await,
        Endpoint::AgentService if call.verb == Verb::Patch => {
            registration::edit_service::<R, B>(call, body).await
        }
        Endpoint::AgentService => local::service::<R, B>(call).await,
        Endpoint::AgentServiceRegister => registration::register_service::<R, B>(call, body).await,
        Endpoint::AgentServiceDeregister => registration::deregister_service(call).await,
        Endpoint::AgentServiceMaintenance => registration::service_maintenance(call).await,
        Endpoint::AgentMaintenance => registration::node_maintenance(call).await,
        Endpoint::AgentChecks => local::checks::<R, B>(call, &call.rights().await?).await,
        Endpoint::AgentCheckRegister => registration::register_check::<R, B>(call, body).await,
        Endpoint::AgentCheckDeregister => registration::deregister_check(call).await,
        Endpoint::AgentCheckPass => registration::told(call, CheckStatus::Passing).await,
        Endpoint::AgentCheckWarn => registration::told(call, CheckStatus::Warning).await,
        Endpoint::AgentCheckFail => registration::told(call, CheckStatus::Critical).await,
        Endpoint::AgentCheckUpdate => registration::update::<R, B>(call, body).await,
        Endpoint::AgentHealthById => local::health_by_id::<R, B>(call, call.rights().await?).await,
        Endpoint::AgentHealthByName => {
            local::health_by_name::<R, B>(call, call.rights().await?).await
        }
        Endpoint::Catalog(one) => Box::pin(catalog::answer::<R, B>(one, call, body)).await,
        Endpoint::Health(one) => Box::pin(health::answer::<R, B>(one, call)).await,
        Endpoint::HealthHistory => check_history::answer::<R, B>(call).await,
        Endpoint::Ui(one) => ui::answer::<R, B>(one, call).await,
        Endpoint::Coordinate(one) => coordinate::answer::<R, B>(one, call, body).await,
        Endpoint::EventFire => event::fire::<R, B>(call, body).await,
        Endpoint::EventList => event::list::<R, B>(call).await,
        Endpoint::EventQuery => event::query::<R, B>(call, body).await,
        Endpoint::Queries => Box::pin(query::all::<R, B>(call, body)).await,
        Endpoint::Query => Box::pin(query::one::<R, B>(call, body)).await,
        Endpoint::Snapshot => snapshot::answer::<R, B>(call, body).await,
        Endpoint::Acl(one) => Box::pin(acl::answer::<R, B>(one, call, body)).await,
        Endpoint::Identity(one) => Box::pin(identity::answer::<R, B>(one, call, body)).await,
        Endpoint::Migration => Box::pin(migration::answer::<R, B>(call, body)).await,
        Endpoint::Upgrade => Box::pin(operator::upgrade(call)).await,
        Endpoint::Explain => explain::answer::<R, B>(call).await,
        Endpoint::Mesh => absent::mesh(),
        Endpoint::ConfigEntries => absent::config_entries(call),
        Endpoint::RaftConfiguration => operator::raft_configuration(call).await,
        Endpoint::RaftPeer => operator::remove_peer(call).await,
        Endpoint::RaftVerify => Box::pin(operator::verify(call)).await,
        Endpoint::RaftTransferLeader => operator::transfer_leader(call).await,
        Endpoint::AutopilotConfiguration if call.verb == Verb::Get => {
            operator::autopilot_configuration(call).await
        }
        Endpoint::AutopilotConfiguration => operator::set_autopilot::<R, B>(call, body).await,
        Endpoint::StateUsage => Box::pin(operator::state_usage(call)).await,
        Endpoint::Usage => operator::usage(call).await,
        Endpoint::AutopilotHealth => operator::autopilot_health(call).await,
        Endpoint::Keyring => keyring::keyring::<R, B>(call, call.verb, body).await,
        Endpoint::AutopilotState => operator::autopilot_state(call).await,
    }
}

/// Marks a local list as ACL-filtered if only `shown` of `all` rows are visible to `rights`.
fn partly(mut reply: HttpReply, rights: &Rights, shown: usize, all: usize) -> HttpReply {
    reply::mark_filtered(reply.headers_mut(), shown < all && !rights.is_anonymous());
    reply
}

impl<B: Backend> RequestContext<'_, B> {
    /// The request's current permissions. A blocking request calls this again after waiting.
    pub(super) async fn rights(&self) -> Result<Rights, ApiError> {
        Ok(self.backend.rights(self.requester).await?)
    }

    fn read_options(&self) -> Result<ReadOptions, ApiError> {
        self.check_namespace()?;
        let mut options = ReadOptions::parse(self.params)?;
        if let Some(header) = self
            .headers
            .get(CACHE_CONTROL)
            .and_then(|value| value.to_str().ok())
        {
            let control = CacheControl::parse(header)?;
            options.cached = options.cached.map(|_| control);
        }
        Ok(options)
    }

    fn check_namespace(&self) -> Result<(), ApiError> {
        let header = |name| self.headers.get(name).and_then(|value| value.to_str().ok());
        check_namespace(
            self.params,
            header(const { HeaderName::from_static("x-consul-namespace") }),
        )?;
        check_partition(
            self.params,
            header(const { HeaderName::from_static("x-consul-partition") }),
        )
    }

    /// The client's address: from the first forwarding proxy, or else the connection's.
    fn client(&self) -> IpAddr {
        let forwarded = self
            .headers
            .get("x-forwarded-for")
            .and_then(|value| value.to_str().ok());
        let first = forwarded
            .and_then(|list| list.split(',').next())
            .and_then(|first| first.trim().parse().ok());
        first.unwrap_or(self.peer)
    }

    /// The `dc` parameter.
    pub(super) fn dc(&self) -> Option<String> {
        muster_api::read::datacenter(self.params)
    }

    /// The request's datacenter, or else the agent's own.
    pub(super) fn asked_datacenter(&self) -> Datacenter {
        self.dc()
            .and_then(|name| Datacenter::parse(&name).ok())
            .unwrap_or_else(|| self.backend.datacenter().clone())
    }

    /// The segment as text.
    fn name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.segment)
    }

    /// Reads from the backend. A blocking query returns its current result when the server drains.
    fn read(
        &self,
        query: Query,
        mut options: ReadOptions,
    ) -> impl Future<Output = Result<QueryAnswer, RequestError>> {
        options.requester = self.requester.clone();

        // An `async fn` would hold its arguments twice.
        async move {
            if options.min_index == 0 {
                // Boxed, or every blocking query would reserve space for it.
                return Box::pin(self.supervised(self.backend.read(query, options))).await;
            }
            let mut waiting = Box::pin(self.backend.read(query.clone(), options.clone()));
            let answered = tokio::select! {
                biased;
                answered = &mut waiting => Some(answered),
                () = self.activity.ordered(ConnectionSignal::Finish) => None,
            };
            match answered {
                Some(answered) => answered,
                None => Box::pin(self.read_at_drain(query, options)).await,
            }
        }
    }

    /// The current result of a blocking query whose connection is about to close.
    async fn read_at_drain(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> Result<QueryAnswer, RequestError> {
        let immediate = ReadOptions {
            min_index: 0,
            ..options.clone()
        };
        let current = self.backend.read(query.clone(), immediate).await?;

        let is_stale = matches!(current.mode, ReadMode::Stale { .. });
        if !is_stale || current.answer.marks.index >= options.min_index {
            return Ok(current);
        }

        // An isolated server forwards only blocking queries, so its own state may be older than its last response.
        // If it has lost that route too, the drain timeout closes the connection, as for a read that needs a leader.
        let brief = ReadOptions {
            wait: Some(ReadOptions::MIN_WAIT),
            ..options
        };
        self.backend.read(query, brief).await
    }

    fn note(&self, add: impl FnOnce(&mut ChangeNotes)) {
        if let Some(notes) = self.notes {
            add(&mut notes.lock().expect("no panic while held"));
        }
    }

    /// Writes with the request's token, in the datacenter `dc`.
    fn write(
        &self,
        command: Command,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(Index, Reply), RequestError>> {
        self.write_as(self.requester, command, dc)
    }

    async fn write_as(
        &self,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> Result<(Index, Reply), RequestError> {
        self.note(|notes| notes.note_command(&command));
        let (index, reply) = self
            .supervised(self.backend.write_for(self.peer, requester, command, dc))
            .await?;

        self.note(|notes| notes.note_reply(index, &reply));
        Ok((index, reply))
    }

    /// Exempts `wait` from the request's deadline. It must have a timeout of its own, also on a hung disk.
    fn supervised<T, E>(
        &self,
        wait: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, E>> {
        self.activity.clock.supervised(self.now, wait)
    }

    /// Reads the request body within `limit`.
    async fn body<R: Runtime>(
        &self,
        body: &mut ApiBody,
        limit: BodyLimit,
    ) -> Result<Vec<u8>, ApiError> {
        body.collect::<R>(limit, self.activity).await
    }
}
