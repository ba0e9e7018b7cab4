//! Implements the HTTP server's [`Backend`] for the agent.

mod agent_self;
mod members;
mod metrics;

use crate::handle::Agent;
use bytes::Bytes;
use futures_util::{FutureExt, Stream};
use muster_acl::Rights;
use muster_agent::cluster::archives::SavedSnapshot;
use muster_agent::cluster::journal::journal_key_change;
use muster_agent::cluster::requests::{AgentCall, AttemptEnd, CallContext, CallTarget};
use muster_agent::http::{AnswerSource, Backend, LeaveTrace};
use muster_agent::node::events::ask_for;
use muster_agent::node::local::NotStored;
use muster_agent::support::log_stream::LogLines;
use muster_agent::support::request_clock::RequestClock;
use muster_agent::wire::{
    AgentResponse, FailoverResult, FederationRequest, FederationResponse, FromResponse, Operation,
    PoolKind, QueryAnswer, RaftPeers, RequestError,
};
use muster_api::acl::ReplicationShape;
use muster_api::agent::{AgentSelf, HostShape, MemberShape, Version};
use muster_api::coordinate::{DatacenterMap, datacenter_maps};
use muster_api::event::GossipAnswers;
use muster_api::explain::{Diagnosis, ExplainRequest};
use muster_api::identity::{IdentityOperation, IdentityOutcome, NodeRevocation};
use muster_api::keyring::KeyringRequest;
use muster_api::keyring::{KeyringCall, RingReport};
use muster_api::metrics::Metric;
use muster_api::migration::{MigrationOperation, MigrationStatus};
use muster_api::monitor::{Level, Monitor};
use muster_api::operator::{
    AutopilotState, PeerSelector, RaftConfiguration, RaftServer, ServersHealth,
};
use muster_api::proxy::ProxyStatus;
use muster_api::read::{ReadMode, ReadOptions};
use muster_api::upgrade::{UpgradeOperation, UpgradeStatus};
use muster_api::verification::VerificationReport;
use muster_config::{AclSettings, AgentTokenKind, ChangedKeys};
use muster_gossip::{QuestionSpec, UserEvent};
use muster_leader::expiry::RenewalResult;
use muster_model::{Datacenter, Index, MemberTags, NodeName, Requester, Secret, TagEdit};
use muster_node::events::EventRing;
use muster_node::local::{LocalChange, LocalError, LocalView};
use muster_query::{Execution, ListCursor, Query, Rows};
use muster_route::admission::WriteSource;
use muster_route::budget::StateUsage;
use muster_runtime::{Runtime, contain_with_disk, watch};
use muster_state::acl::AclRestoreReport;
use muster_state::coordinates::Located;
use muster_state::timers::Timer;
use muster_state::{Command, Reply};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Builds are reproducible and have no date. Clients parse one, so this is the value that Consul reports in that case.
const BUILD_DATE: &str = "1970-01-01T00:00:01Z";

impl<R: Runtime> Backend for Agent<R> {
    fn acl(&self) -> Arc<AclSettings> {
        Arc::clone(&self.router().access().settings())
    }

    async fn rights(&self, requester: &Requester) -> Result<Rights, RequestError> {
        Ok(self.subscriptions().rights(requester).await?)
    }

    async fn set_agent_token(
        &self,
        kind: AgentTokenKind,
        secret: Option<Secret>,
    ) -> Result<(), RequestError> {
        let agent = self.clone();
        // Spawned, so that the file and the agent agree even if the client disconnects.
        let set = R::spawn(async move {
            agent
                .router()
                .access()
                .set_token(kind, secret)
                .await
                .map(|()| Agent::local(&agent).sync_soon())
        });
        set.await
            .unwrap_or_else(|error| Err(std::io::Error::other(error.to_string())))
            .map_err(|error| RequestError::Refused(format!("failed to persist the token: {error}")))
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "an `async fn` would hold its arguments twice, for every blocking query"
    )]
    fn read(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> impl Future<Output = Result<QueryAnswer, RequestError>> + Send {
        async move {
            let timed = self
                .router()
                .meters()
                .meter_of(&query)
                .map(|meter| (meter, R::now()));
            let answered = self.subscriptions().read_for_client(&query, &options).await;
            if let Some((meter, began)) = timed {
                meter.since::<R>(began);
            }
            self.router().meters().count_read(
                R::now,
                &query,
                options.cached.is_some(),
                answered.as_ref().ok(),
            );
            Ok(answered?)
        }
    }

    fn write(
        &self,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(Index, Reply), RequestError>> + Send {
        // All other clients count as one.
        self.write_for(Ipv4Addr::UNSPECIFIED.into(), requester, command, dc)
    }

    async fn write_for(
        &self,
        client: IpAddr,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> Result<(Index, Reply), RequestError> {
        let is_local = self.router().other_datacenter(dc.as_deref()).is_none();
        let changes_acls = matches!(command, Command::Acl(_));
        let addressee = super::maintenance::addressee(&command);

        let context = CallContext::of_client(requester, dc.as_deref());
        let (index, reply) = self
            .router()
            .write_for(context, WriteSource::Client(client), command)
            .await?;

        if is_local {
            if changes_acls {
                self.router()
                    .access()
                    .confirmation
                    .note_write(R::boot_time());
            }
            self.pass_on_maintenance_request(addressee, &reply);
            self.subscriptions().saw(index);
        }
        Ok((index, reply))
    }

    async fn renew(
        &self,
        requester: &Requester,
        timer: Timer,
        dc: Option<String>,
    ) -> Result<RenewalResult, RequestError> {
        let began = R::now();
        let context = CallContext::of_client(requester, dc.as_deref());
        let renewed = self.router().renew(context, &timer).await?;

        let is_local = self.router().other_datacenter(dc.as_deref()).is_none();
        if is_local && matches!(timer, Timer::Session(_)) {
            self.router().meters().renewals.since::<R>(began);
        }
        Ok(renewed)
    }

    async fn leader(&self, dc: Option<String>) -> Result<Option<SocketAddr>, RequestError> {
        let context = CallContext::of_client(&Requester::Anonymous, dc.as_deref());
        let peers = self.router().operations().peers(context).await?;
        Ok(peers.leader.map(|leader| leader.addr))
    }

    fn server_readiness(&self) -> Option<Result<(), String>> {
        let readiness = self.raft()?.readiness(self.config().read_replica);
        Some(readiness.map_err(|why| why.to_string()))
    }

    async fn explain_no_leader(&self) -> Option<String> {
        self.router().quorum().explain_no_leader().await
    }

    async fn peers(&self, dc: Option<String>) -> Result<Vec<SocketAddr>, RequestError> {
        let context = CallContext::of_client(&Requester::Anonymous, dc.as_deref());
        let peers = self.router().operations().peers(context).await?;
        let known = peers.leader.is_some();
        Ok(peers
            .voters
            .into_iter()
            .chain(peers.non_voters)
            .filter(|_| known)
            .map(|(_, server)| server.addr)
            .collect())
    }

    async fn raft_configuration(
        &self,
        requester: &Requester,
        source: AnswerSource,
        dc: Option<String>,
    ) -> Result<RaftConfiguration, RequestError> {
        if source != AnswerSource::Any {
            return self
                .operate_for_client(requester, dc, Operation::Configuration)
                .await;
        }

        let operations = self.router().operations();
        if let Some(raft) = self.raft()
            && self.router().other_datacenter(dc.as_deref()).is_none()
        {
            return Ok(operations.raft_configuration_here(raft));
        }

        let context = CallContext::of_client(&Requester::Anonymous, dc.as_deref());
        Ok(shown_configuration(operations.peers(context).await?))
    }

    async fn remove_peer(
        &self,
        requester: &Requester,
        peer: PeerSelector,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.operate_for_client(requester, dc, Operation::RemoveServer(peer))
            .await
    }

    async fn transfer_leader(
        &self,
        requester: &Requester,
        to: Option<String>,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.operate_for_client(requester, dc, Operation::TransferLeader(to))
            .await
    }

    async fn manage_identity(
        &self,
        requester: &Requester,
        operation: IdentityOperation,
        dc: Option<String>,
    ) -> Result<IdentityOutcome, RequestError> {
        self.operate_for_client(requester, dc, Operation::Identity(operation))
            .await
    }

    async fn manage_migration(
        &self,
        requester: &Requester,
        operation: MigrationOperation,
        dc: Option<String>,
    ) -> Result<MigrationStatus, RequestError> {
        self.operate_for_client(requester, dc, Operation::Migration(operation))
            .await
    }

    async fn verify_servers(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> Result<VerificationReport, RequestError> {
        let context = CallContext::of_client(requester, dc.as_deref());
        let verification = self.router().operations().verify_servers(context).await?;
        Ok(VerificationReport::of(verification))
    }

    async fn state_usage(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> Result<StateUsage, RequestError> {
        self.operate_for_client(requester, dc, Operation::StateUsage)
            .await
    }

    async fn budget_source(&self, requester: &Requester, dc: Option<String>) -> Option<String> {
        let context = CallContext::of_agent(requester).in_datacenter(dc.as_deref());
        let source = self
            .router()
            .operations()
            .operate(context, Operation::BudgetSource)
            .await;
        source.unwrap_or_default()
    }

    async fn read_page(&self, cursor: ListCursor) -> Result<Rows, RequestError> {
        Ok(self.router().pages().page(cursor).await?)
    }

    async fn manage_upgrade(
        &self,
        requester: &Requester,
        operation: UpgradeOperation,
        dc: Option<String>,
    ) -> Result<UpgradeStatus, RequestError> {
        let context = CallContext::of_client(requester, dc.as_deref());
        Ok(self
            .router()
            .operations()
            .manage_upgrade(context, operation)
            .await?)
    }

    async fn explain(
        &self,
        requester: &Requester,
        request: ExplainRequest,
    ) -> Result<Diagnosis, RequestError> {
        self.explainer().diagnose(requester, request).boxed().await
    }

    async fn autopilot_health(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> Result<ServersHealth, RequestError> {
        self.operate_for_client(requester, dc, Operation::Health)
            .await
    }

    async fn autopilot_state(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> Result<AutopilotState, RequestError> {
        self.operate_for_client(requester, dc, Operation::State)
            .await
    }

    async fn save_snapshot(
        &self,
        requester: &Requester,
        mode: ReadMode,
        dc: Option<String>,
    ) -> Result<SavedSnapshot, RequestError> {
        let context = CallContext::of_client(requester, dc.as_deref());
        Ok(self.0.archives.save_snapshot(context, mode).await?)
    }

    async fn restore_snapshot(
        &self,
        requester: &Requester,
        body: impl Stream<Item = Result<Bytes, String>> + Send,
        dc: Option<String>,
        revives_tokens: bool,
        clock: &RequestClock,
    ) -> Result<Option<AclRestoreReport>, RequestError> {
        // A restore counts as one request, however many writes it takes.
        self.router().charge_rpc_rate()?;

        let context = CallContext::of_agent(requester).in_datacenter(dc.as_deref());
        Ok(self
            .0
            .archives
            .restore_snapshot(context, body, revives_tokens, clock)
            .await?)
    }

    fn proxies(&self) -> Vec<ProxyStatus> {
        self.0.proxies.statuses(R::now())
    }

    fn report_proxy(&self, status: ProxyStatus) -> bool {
        self.0.proxies.report(R::now(), status)
    }

    async fn datacenters(&self) -> Result<Vec<String>, RequestError> {
        self.router().charge_rpc_rate()?;

        let others = self
            .router()
            .federation()
            .other_datacenters()
            .await?
            .into_iter()
            .filter(|other| other.is_listed)
            .map(|other| other.name);
        Ok([self.config().datacenter.to_string()]
            .into_iter()
            .chain(others)
            .collect())
    }

    async fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: ReadOptions,
    ) -> Result<FailoverResult, RequestError> {
        let mut found = self
            .router()
            .federation()
            .fail_over(name, execution, &options)
            .await?;
        if self
            .router()
            .federation()
            .translates_from(found.datacenter.as_deref())
        {
            found
                .instances
                .change(|rows| muster_query::translate::translate_instances(rows));
        }
        Ok(found)
    }

    async fn acl_replication(&self, dc: Option<String>) -> Result<ReplicationShape, RequestError> {
        // A client agent may not know the primary, so it asks its servers.
        let may_copy = !self.config().server || self.config().federation.primary.is_some();
        if !may_copy && self.router().other_datacenter(dc.as_deref()).is_none() {
            return Ok(ReplicationShape::of_primary());
        }
        self.operate_for_client(&Requester::Anonymous, dc, Operation::Replication)
            .await
    }

    fn datacenter(&self) -> &Datacenter {
        &self.config().datacenter
    }

    fn node_name(&self) -> &NodeName {
        &self.config().node_name
    }

    fn local(&self) -> Arc<LocalView> {
        Agent::local(self).view()
    }

    fn watch_local(&self) -> watch::Receiver<Arc<LocalView>> {
        Agent::local(self).watch()
    }

    async fn change_local(&self, change: LocalChange) -> Result<(), LocalError> {
        Agent::local(self).change(change).await.map(drop)
    }

    async fn change_local_or_warn(
        &self,
        change: LocalChange,
    ) -> Result<Option<NotStored>, LocalError> {
        let mut changed = Agent::local(self).change(change).await;

        if let Err(LocalError::OwnedByFile { id, file }) = &mut changed {
            *file = self
                .0
                .reloaded
                .load()
                .place_of_service(id)
                .map(|it| it.source);
        }
        changed
    }

    fn withdraw_pending(&self, change: &LocalChange, rights: &Rights) {
        Agent::local(self).withdraw_pending(change, &self.config().node_name, rights);
    }

    async fn reload(&self) -> Result<ChangedKeys, RequestError> {
        Agent::reload(self).await.map_err(|why| {
            // A warning, unlike after SIGHUP: here the caller gets the error.
            tracing::warn!(%why, "reload failed; keeping the previous configuration");
            RequestError::Refused(why.to_string())
        })
    }

    async fn member_tags(&self) -> MemberTags {
        self.0.member_tags.lock().await.current.clone()
    }

    async fn edit_member_tags(&self, edit: TagEdit) -> Result<MemberTags, String> {
        self.apply_tag_edit(edit).await
    }

    async fn fire(
        &self,
        requester: &Requester,
        event: UserEvent,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        let serve = || {
            let firing = self.lan().fire(event.clone());
            firing
                .map(|()| AttemptEnd::Done(Ok(AgentResponse::Operated)))
                .boxed()
        };
        let call = AgentCall {
            router: self.router(),
            context: CallContext::of_client(requester, dc.as_deref()),
            request: FederationRequest::Fire(event.clone()).into(),
            target: CallTarget::ThisAgent(&serve),
        };
        Ok(call.run().await?)
    }

    fn events(&self) -> watch::Receiver<Arc<EventRing>> {
        self.0.events.watch()
    }

    async fn ask_everybody(
        &self,
        requester: &Requester,
        ask: QuestionSpec,
        dc: Option<String>,
    ) -> Result<GossipAnswers, RequestError> {
        let ask_here = async || {
            let rights = self.subscriptions().rights(requester).await?;
            let answers = ask_for(&rights, self.lan(), ask.clone()).await?;
            Ok(AgentResponse::Federation(FederationResponse::Answers(
                answers,
            )))
        };
        let serve = || ask_here().map(AttemptEnd::Done).boxed();

        let call = AgentCall {
            router: self.router(),
            context: CallContext::of_client(requester, dc.as_deref()),
            request: FederationRequest::AskEverybody(ask.clone()).into(),
            target: CallTarget::ThisAgent(&serve),
        };
        Ok(call.run().await?)
    }

    async fn keyring(
        &self,
        requester: &Requester,
        call: KeyringCall,
    ) -> Result<Vec<RingReport>, RequestError> {
        if !self.config().server {
            return Err(RequestError::Refused(
                "keyring operations must run against a server node".to_owned(),
            ));
        }

        let own_keys = || {
            let ring = self.lan().encryption().keyring()?;
            Some((ring.primary().clone(), ring.keys().count()))
        };
        let before = own_keys();
        let rings = self.ask_all_rings(requester, &call).await;

        if let KeyringRequest::Change(change) = &call.request
            && own_keys() != before
            && muster_api::keyring::failure(&rings).is_none()
        {
            Box::pin(journal_key_change(self.router(), requester, change)).await;
        }
        Ok(rings)
    }

    async fn locate(
        &self,
        requester: &Requester,
        located: Located,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.operate_for_client(requester, dc, Operation::Locate(located))
            .await
    }

    async fn servers_in_wan(&self) -> Result<Vec<DatacenterMap>, RequestError> {
        Ok(datacenter_maps(&Agent::servers_in_wan(self).await?))
    }

    async fn agent_self(&self) -> Result<AgentSelf, RequestError> {
        Ok(self.describe().await)
    }

    async fn members(&self, pool: PoolKind) -> Result<Option<Vec<MemberShape>>, RequestError> {
        Ok(self.members_of(pool))
    }

    async fn join(&self, address: String, pool: PoolKind) -> Result<(), RequestError> {
        let joined = match pool {
            PoolKind::Lan => self.join_lan(&[address]).await,
            PoolKind::Wan => {
                let agent = self.clone();
                let joining =
                    contain_with_disk::<R, _>(async move { agent.join_wan(&[address]).await });
                joining
                    .await
                    .map_err(|panic| RequestError::Unknown(panic.to_string()))?
            }
        };
        joined
            .map(drop)
            .map_err(|e| RequestError::Refused(e.to_string()))
    }

    async fn leave(&self) -> Result<(), RequestError> {
        self.begin_leave().await;
        Ok(())
    }

    async fn force_leave(
        &self,
        node: String,
        pool: PoolKind,
        trace: LeaveTrace,
    ) -> Result<(), RequestError> {
        let agent = self.clone();
        let declaring = async move { agent.declare_left(&node, pool, trace).await };
        let declared = contain_with_disk::<R, _>(declaring).await;
        declared
            .map_err(|panic| RequestError::Unknown(panic.to_string()))?
            .map_err(RequestError::Refused)
    }

    async fn revoke_pruned(
        &self,
        requester: &Requester,
        node: &str,
    ) -> Result<Option<NodeRevocation>, RequestError> {
        let Some(operation) = self.revocation_for_prune(node) else {
            return Ok(None);
        };

        match self.manage_identity(requester, operation, None).await? {
            IdentityOutcome::Revoked(revocation) => Ok(Some(revocation)),
            _ => Ok(None),
        }
    }

    async fn host(&self) -> Result<HostShape, RequestError> {
        Ok((self.0.hooks.host)())
    }

    fn monitor(&self, wants: Monitor) -> Result<LogLines, RequestError> {
        self.0
            .hooks
            .log
            .read(wants)
            .map_err(|e| RequestError::Refused(e.to_string()))
    }

    fn log_level(&self) -> Level {
        self.current_log_level()
    }

    fn set_log_level(&self, level: Level) {
        self.change_log_level(level, || {
            tracing::info!(
                log_level = level.as_str(),
                "the log level was set, until the next reload"
            )
        });
    }

    fn version(&self) -> Version {
        Version {
            sha: String::new(),
            build_date: BUILD_DATE.to_owned(),
            human_version: muster_model::CONSUL_VERSION.to_owned(),
            fips: String::new(),
        }
    }

    fn metrics(&self) -> Vec<Metric> {
        self.metrics_of_parts()
    }
}

impl<R: Runtime> Agent<R> {
    async fn operate_for_client<T: FromResponse>(
        &self,
        requester: &Requester,
        dc: Option<String>,
        operation: Operation,
    ) -> Result<T, RequestError> {
        let context = CallContext::of_client(requester, dc.as_deref());
        Ok(self
            .router()
            .operations()
            .operate(context, operation)
            .await?)
    }
}

/// The Raft configuration as any server knows it. Only the leader knows the followers' progress.
fn shown_configuration(peers: RaftPeers) -> RaftConfiguration {
    let leader = peers.leader.map(|leader| leader.id);
    let voters = peers.voters.into_iter().map(|server| (server, true));
    let servers = voters
        .chain(peers.non_voters.into_iter().map(|server| (server, false)))
        .map(|((id, server), voter)| RaftServer {
            id: id.to_string(),
            node: server.name.to_string(),
            address: server.addr.to_string(),
            leader: leader == Some(id),
            protocol_version: "3".to_owned(),
            voter,
            last_index: None,
        });
    RaftConfiguration {
        servers: servers.collect(),
        index: peers.index,
    }
}
