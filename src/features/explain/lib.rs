//! Collects the evidence for `/v1/explain/`. Rows are read with the caller's token, so the servers filter them as for
//! any other request. `rules/` draws the conclusions.

mod agents;
mod crashes;
mod disk_probe;
mod dns;
mod explainer;
mod lock;
mod probes;
mod rows;
pub mod rules;
mod self_test;
mod servers;
mod synced_nodes;

pub use crashes::CrashLog;
pub use explainer::ExplainBackend;
pub use explainer::ExplainState;
pub use explainer::Explainer;

use crate::rules::{
    AgentEvidence, DialledPorts, FLAP_WINDOW, GossipKeySource, Inquiry, JoinFailure,
    JournalRequest, ListedInstance, LockQuery, MEMORY, ServiceEvidence, listed, lock_query_names,
    suggestion,
};
use agents::VitalsQuery;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_acl::{Resource, Rights};
use muster_agent::cluster::requests::CallOrigin;
use muster_agent::wire::RequestError;
use muster_api::ApiError;
use muster_api::explain::{Diagnosis, ExplainRequest, ExplainSubject, OwnerMemory, Severity};
use muster_config::IdentityMode;
use muster_model::{Requester, Timestamp};
use muster_query::{Execution, Query, ReadMode, ReadOptions, RowFilter, Rows};
use muster_runtime::{Runtime, timeout};
use servers::ServerTopic;

/// How long a leader has to answer before a stale state is used, in the longest supported round trips.
const PROBE_ROUND_TRIPS: u32 = 4;

/// Enough for a display.
const MAX_QUICK_EVENTS: usize = 20;

/// One request's access to the evidence.
struct Collector<'a, R: Runtime> {
    explainer: &'a Explainer<'a, R>,
    requester: &'a Requester,
    /// Another datacenter, of which only the replicated state can be asked.
    dc: Option<String>,
    is_quick: bool,
    /// How the state can be read, once that has been tried.
    mode: Option<Result<ReadMode, String>>,
    inquiry: Inquiry,
}

/// The pure part of a diagnosis, which may take long for a large catalog.
type Conclusion = Box<dyn FnOnce(&mut Inquiry) + Send>;

fn undecided(name: String) -> Conclusion {
    Box::new(move |inquiry| inquiry.undecided(&name))
}

impl<R: Runtime> Explainer<'_, R> {
    /// Collects the evidence for `request`, and returns the findings that `requester` may see.
    pub async fn diagnose(
        &self,
        requester: &Requester,
        request: ExplainRequest,
    ) -> Result<Diagnosis, RequestError> {
        let ExplainRequest {
            subject,
            is_quick,
            dc,
        } = request;
        self.router.charge_rpc_rate()?;

        let dc = self
            .router
            .other_datacenter(dc.as_deref())
            .map(str::to_owned);
        if let (
            Some(dc),
            ExplainSubject::Leader
            | ExplainSubject::Cluster
            | ExplainSubject::Dns(_)
            | ExplainSubject::Timeline(_)
            | ExplainSubject::TimelineFrom(_),
        ) = (&dc, &subject)
        {
            return Err(ApiError::bad_request(format!(
                "dc {dc:?} must be this agent's datacenter here: ask an agent there"
            ))
            .into());
        }
        if let Some(dc) = &dc {
            let known = self.backend.datacenters().await?;
            if !known.contains(dc) {
                let (hint, all) = (suggestion(dc, &known), listed(&known));
                return Err(ApiError::bad_request(format!(
                    "dc {dc:?} must be a known datacenter: {all}.{hint}"
                ))
                .into());
            }
        }
        let rights = match self.subscriptions.rights(requester).await {
            // The missing leader may be the reason why the token cannot be resolved.
            Err(error) if !error.is_denial() => {
                let explained =
                    self.explain_unresolved_token(&subject, error.to_string(), is_quick);
                return Ok(explained.boxed().await);
            }
            rights => rights?,
        };
        let inquiry = Inquiry::new(
            R::wall(),
            rights,
            &if dc.is_none() {
                self.lan.members()
            } else {
                Default::default()
            },
        );
        let mut collector = Collector {
            explainer: self,
            requester,
            dc,
            is_quick,
            mode: None,
            inquiry,
        };
        let dns = self.dns.settings();
        collector.inquiry.only_passing = dns.only_passing;
        collector.inquiry.prefer = dns.prefer.filter(|_| collector.dc.is_none());
        collector.inquiry.domain = self
            .config
            .dns
            .domain
            .trim_end_matches('.')
            .to_ascii_lowercase();
        let reads_log = collector
            .require(Resource::Agent, self.config.node_name.as_str())
            .is_ok();
        self.note_joins(&mut collector.inquiry, reads_log);
        collector.inquiry.own_node = self.config.node_name.to_string();
        if reads_log {
            collector.inquiry.own_log = self.hooks.log.problems(R::wall());
        }

        let conclude = match subject {
            ExplainSubject::Service { name, tags } => collector.service(name, tags).boxed(),
            ExplainSubject::Node(name) => collector.node(name).boxed(),
            ExplainSubject::Leader => collector.leader().boxed(),
            ExplainSubject::Lock(key) => collector.lock(key).boxed(),
            ExplainSubject::Dns(name) => collector.dns(name).boxed(),
            ExplainSubject::Cluster => collector.cluster().boxed(),
            ExplainSubject::Timeline(since) => collector.timeline(since, None).boxed(),
            ExplainSubject::TimelineFrom(time) => collector
                .timeline(R::wall().since(time), Some(time))
                .boxed(),
        };
        let (conclude, mut inquiry) = (conclude.await?, collector.inquiry);
        inquiry.now = R::wall();
        let concluded = R::spawn_blocking(move || {
            conclude(&mut inquiry);
            inquiry.finish()
        });
        concluded
            .await
            .map_err(|error| RequestError::Refused(error.to_string()))
    }

    /// Without the token's permissions it tells only what anyone may know about the leader.
    async fn explain_unresolved_token(
        &self,
        subject: &ExplainSubject,
        error: String,
        is_quick: bool,
    ) -> Diagnosis {
        let mut inquiry = Inquiry::new(R::wall(), Rights::UNRESTRICTED, &[]);
        inquiry.could_not_ask(format!("the token's permissions: {error}"));
        self.note_joins(&mut inquiry, false);

        let servers = self.survey_servers(&mut inquiry, None, is_quick).await;
        inquiry.explain_leader(&servers, false);

        let diagnosis = &mut inquiry.diagnosis;
        diagnosis.status = diagnosis.status.max(Severity::Unknown);
        if !matches!(subject, ExplainSubject::Leader | ExplainSubject::Cluster) {
            diagnosis
                .verdict
                .insert_str(0, "This agent cannot check the token. ");
        }
        inquiry.finish()
    }

    fn note_joins(&self, inquiry: &mut Inquiry, reads_log: bool) {
        let config = self.config;
        inquiry.lacks_join_addresses = config.retry_join.is_empty() && config.start_join.is_empty();
        inquiry.join_failure = self.backend.last_join_error().map(|failure| JoinFailure {
            attempt: failure.attempt.filter(|_| reads_log),
            ..failure
        });

        let keyring = self.lan.encryption().keyring();
        let configured = config.encryption.key.as_ref();
        let is_overridden = keyring
            .zip(configured)
            .is_some_and(|(ring, key)| ring.keys().all(|it| it != key));

        let identity = &config.identity;
        inquiry.key_source = match identity.mode {
            _ if identity.bootstrap_secret.is_some() && identity.join_token.is_none() => {
                GossipKeySource::BootstrapSecret
            }
            IdentityMode::Secure | IdentityMode::AutoConfig => GossipKeySource::Enrollment,
            _ if is_overridden => GossipKeySource::KeyringFile,
            _ => GossipKeySource::Configuration,
        };
    }
}

impl<R: Runtime> Collector<'_, R> {
    fn require(&self, resource: Resource, name: &str) -> Result<(), ApiError> {
        Ok(self.inquiry.rights.require(resource.read(), name)?)
    }

    /// Finds out with a tiny read whether a leader answers, so that large reads need no deadline of their own.
    async fn probe(&self) -> Result<ReadMode, String> {
        let limit = self.explainer.config.raft.max_round_trip()
            * if self.is_quick {
                PROBE_ROUND_TRIPS / 2
            } else {
                PROBE_ROUND_TRIPS
            };
        let mut why = String::new();
        for mode in [ReadMode::Default, ReadMode::Stale { max_age: None }] {
            let options = ReadOptions {
                mode,
                dc: self.dc.clone(),
                requester: self.requester.clone(),
                ..ReadOptions::default()
            };
            why = match timeout::<R, _>(
                limit,
                self.explainer
                    .router
                    .read(&Query::LastChange, &options, CallOrigin::Agent)
                    .boxed(),
            )
            .await
            {
                Ok(Ok(_)) => return Ok(mode),
                Ok(Err(refusal)) => refusal.to_string(),
                Err(_) => format!("no server answered within {limit:?}"),
            };
        }
        Err(why)
    }

    /// The rows of `query`. If there are none, the diagnosis says that `source` could not be asked.
    fn read(&mut self, source: &'static str, query: Query) -> BoxFuture<'_, Option<Rows>> {
        self.read_as(self.requester.clone(), source, query)
    }

    fn read_as(
        &mut self,
        requester: Requester,
        source: &'static str,
        query: Query,
    ) -> BoxFuture<'_, Option<Rows>> {
        Box::pin(async move {
            if self.mode.is_none() {
                self.mode = Some(self.probe().await);
            }
            let read = match self.mode.clone()? {
                Ok(mode) => {
                    let options = ReadOptions {
                        mode,
                        dc: self.dc.clone(),
                        requester,
                        ..ReadOptions::default()
                    };
                    self.explainer
                        .router
                        .read(&query, &options, CallOrigin::Agent)
                        .boxed()
                        .await
                        .map_err(|refusal| refusal.to_string())
                }
                Err(why) => Err(why),
            };
            let answered = read
                .map_err(|why| self.inquiry.could_not_ask(format!("{source}: {why}")))
                .ok()?;
            if answered.mode != ReadMode::Default {
                self.inquiry.used_stale(answered.last_contact);
            }
            Some(answered.answer.rows.into_rows())
        })
    }

    async fn agents(&mut self, query: VitalsQuery) -> Vec<AgentEvidence> {
        match &self.dc {
            _ if self.is_quick => {}
            Some(dc) => self.inquiry.could_not_ask(format!(
                "the agents of {dc}: only an agent there can ask them"
            )),
            None => {
                return self
                    .explainer
                    .survey_agents(&mut self.inquiry, query)
                    .boxed()
                    .await;
            }
        }
        Vec::new()
    }

    /// Fetches the journal's entries for `request`. An explanation does without them if no server has any.
    async fn remember(&mut self, request: JournalRequest) {
        if self.dc.is_none() {
            let topic = ServerTopic::Journal(request);
            let asked = self
                .explainer
                .ask_best_server(self.requester, topic)
                .boxed()
                .await;
            let vitals = asked.unwrap_or_default();
            self.inquiry.is_migrating = vitals.is_migrating;
            self.inquiry.journal = vitals.journal;
        }
    }

    async fn timeline(
        &mut self,
        since: std::time::Duration,
        from: Option<Timestamp>,
    ) -> Result<Conclusion, ApiError> {
        let request = JournalRequest {
            since,
            from,
            limit: self.is_quick.then_some(MAX_QUICK_EVENTS),
            ..JournalRequest::default()
        };
        let vitals = self
            .server("the journal", ServerTopic::Journal(request))
            .await;

        if vitals.journal.is_some() && vitals.leader_since.is_none() {
            self.inquiry.used_stale(vitals.behind.unwrap_or_default());
        }
        self.inquiry.journal = vitals.journal;
        Ok(Box::new(move |inquiry| inquiry.explain_timeline(since)))
    }

    async fn service(&mut self, name: String, tags: Vec<String>) -> Result<Conclusion, ApiError> {
        self.require(Resource::Service, &name)?;
        let dns = self.check_dns_token().await;
        let Some(mut evidence) = self.service_evidence(&name, tags, dns).await else {
            return Ok(undecided(name));
        };
        if !evidence.instances.is_empty() {
            evidence.lock_queries = self.lock_queries(&name).boxed().await;
        }

        Ok(Box::new(move |inquiry| {
            let mut served = inquiry.explain_service(&evidence);
            // Not a warning: many clusters do not use DNS.
            inquiry.apply_dns_token(&evidence, &mut served, Severity::Ok);
        }))
    }

    async fn service_evidence(
        &mut self,
        name: &str,
        tags: Vec<String>,
        dns: Rights,
    ) -> Option<ServiceEvidence> {
        let name = name.to_owned();
        // Before the catalog is read, so that an instance which is being synced is in one of the two.
        let asked = || VitalsQuery {
            service: Some(name.clone()),
            ..VitalsQuery::default()
        };
        let agents = self.agents(asked()).await;
        agents
            .iter()
            .for_each(|agent| self.inquiry.note_truncation(agent));
        let misconfigured = agents.iter().filter(|it| !it.vitals.faults.is_empty());
        let misconfigured = Vec::from_iter(misconfigured.cloned());
        let mut unsynced: Vec<_> = agents
            .iter()
            .flat_map(|agent| agent.vitals.unsynced.clone())
            .collect();
        if self.is_quick
            && self.dc.is_none()
            && self
                .require(Resource::Node, self.explainer.config.node_name.as_str())
                .is_ok()
        {
            unsynced = self.explainer.unsynced_rows(Some(&name));
        }
        let query = Query::HealthService {
            service: name.clone(),
            choice: RowFilter::default(),
        };
        let Rows::Instances(instances) = self.read("the catalog", query.clone()).await? else {
            return None;
        };
        let instances = instances.into_vec();

        let rows = instances.iter().map(ListedInstance::of_instance).collect();
        self.compare_with_agents((asked(), &agents), (query, rows))
            .boxed()
            .await;
        let nodes = instances.iter().map(|it| &*it.node).collect();
        self.check_synced_nodes(nodes).boxed().await;
        let churning = self.find_churn(&name, &instances).boxed().await;

        let more = match instances.is_empty() {
            true => self.read(
                "the catalog",
                Query::CatalogServices {
                    choice: RowFilter::default(),
                },
            ),
            false => self.read(
                "the history of checks",
                Query::HealthHistory {
                    service: name.clone(),
                },
            ),
        };
        let (histories, others) = match more.await {
            Some(Rows::CheckHistories(histories)) => (histories, Vec::new()),
            Some(Rows::ServiceNames(names)) => (
                Vec::new(),
                names.into_iter().map(|(name, _)| name).collect(),
            ),
            _ => Default::default(),
        };
        self.remember(JournalRequest {
            since: MEMORY,
            service: Some(name.clone()),
            ..JournalRequest::default()
        })
        .await;

        let ports = if self.is_quick {
            DialledPorts::default()
        } else {
            self.explainer
                .dial_instances(&self.inquiry, &instances)
                .boxed()
                .await
        };

        Some(ServiceEvidence {
            misconfigured,
            ports,
            churning,
            name,
            tags,
            instances,
            histories,
            unsynced,
            others,
            dns,
            lock_queries: Vec::new(),
        })
    }

    /// Executes the prepared queries that follow a lock to `service`. They have no stale result.
    async fn lock_queries(&mut self, service: &str) -> Vec<LockQuery> {
        if self.inquiry.diagnosis.stale_millis.is_some() || self.inquiry.is_migrating {
            return Vec::new();
        }
        let all = Query::PreparedQueries { id: None };
        let Some(Rows::PreparedQueries(all)) = self.read("the prepared queries", all).await else {
            return Vec::new();
        };

        let mut found = Vec::new();
        for (name, is_template) in lock_query_names(&all, service) {
            let execute = Query::ExecutePrepared {
                name: name.clone(),
                execution: Execution::default(),
            };
            if let Some(Rows::Executed(Ok(result))) =
                self.read("a query with a lock", execute).await
            {
                found.extend(LockQuery::of(name, is_template, &result));
            }
        }
        found
    }

    async fn node(&mut self, name: String) -> Result<Conclusion, ApiError> {
        self.require(Resource::Node, &name)?;
        let query = Query::WholeNode { node: name.clone() };
        let Some(Rows::WholeNode(rows)) = self.read("the catalog", query.clone()).await else {
            return Ok(undecided(name));
        };
        let asked = || VitalsQuery {
            node: Some(name.clone()),
            ..VitalsQuery::default()
        };
        let agents = self.agents(asked()).await;

        let services = rows.iter().flat_map(ListedInstance::all_on).collect();
        self.compare_with_agents((asked(), &agents), (query, services))
            .boxed()
            .await;

        let nodes = rows.iter().map(|it| &*it.node).collect();
        self.check_synced_nodes(nodes).boxed().await;

        let others = if rows.is_none() {
            self.node_names().await
        } else {
            Vec::new()
        };
        let changed = match rows
            .iter()
            .flat_map(|rows| &rows.checks)
            .all(|check| check.status().is_passing())
        {
            true => Default::default(),
            false => {
                self.server("the history of checks", ServerTopic::Node(name.clone()))
                    .await
                    .changed
            }
        };
        self.remember(JournalRequest {
            since: MEMORY,
            node: Some(name.clone()),
            ..JournalRequest::default()
        })
        .await;

        Ok(Box::new(move |inquiry| {
            inquiry.explain_node(&name, rows.as_ref(), &changed, &agents, &others)
        }))
    }

    async fn node_names(&mut self) -> Vec<String> {
        let Some(Rows::Nodes(nodes)) = self
            .read(
                "the catalog",
                Query::CatalogNodes {
                    choice: RowFilter::default(),
                },
            )
            .await
        else {
            return Vec::new();
        };
        nodes
            .iter()
            .map(|node| node.spec.name.to_string())
            .collect()
    }

    async fn server(&mut self, source: &str, topic: ServerTopic) -> crate::rules::ServerVitals {
        let asked = match &self.dc {
            Some(dc) => Err(format!("only an agent in {dc} can ask for it")),
            None => {
                self.explainer
                    .ask_best_server(self.requester, topic)
                    .boxed()
                    .await
            }
        };
        asked
            .map_err(|why| self.inquiry.could_not_ask(format!("{source}: {why}")))
            .unwrap_or_default()
    }

    async fn leader(&mut self) -> Result<Conclusion, ApiError> {
        let is_operator = self.require(Resource::Operator, "").is_ok();
        let servers = self
            .explainer
            .survey_servers(
                &mut self.inquiry,
                is_operator.then_some(self.requester),
                self.is_quick,
            )
            .boxed()
            .await;
        if is_operator && !self.is_quick {
            self.remember_recent(&servers).await;
        }

        Ok(Box::new(move |inquiry| {
            _ = inquiry.explain_leader(&servers, is_operator)
        }))
    }

    /// Without a leader, asking would wait for the servers that are gone once more.
    async fn remember_recent(&mut self, servers: &[crate::rules::ServerEvidence]) {
        if servers.iter().any(|it| it.leader() == Some(it.id)) {
            let request = JournalRequest {
                since: FLAP_WINDOW,
                ..JournalRequest::default()
            };
            self.remember(request).await;
        }
    }

    async fn cluster(&mut self) -> Result<Conclusion, ApiError> {
        self.require(Resource::Operator, "")?;
        if self.is_quick {
            self.inquiry.could_not_ask(
                "the agents and the links between servers: ?quick skips them".to_owned(),
            );
        }
        let (explainer, requester, is_quick) = (self.explainer, self.requester, self.is_quick);
        // Concurrently, because a dead server makes each wait for its timeout.
        let mut of_servers = Inquiry::new(R::wall(), self.inquiry.rights.clone(), &[]);
        let (servers, (agents, catalog)) = tokio::join!(biased; explainer.survey_servers(&mut of_servers, Some(requester), is_quick).boxed(), async {
            (self.agents(VitalsQuery::default()).await, self.read("the catalog", Query::WholeCatalog).await)
        });
        if catalog.is_some() && !is_quick {
            self.remember_recent(&servers).await;
        }
        // Otherwise this agent's self-test has done that.
        if catalog.is_some() && (is_quick || agents.len() > agents::MAX_SELF_TESTS) {
            self.check_dns_token().await;
        }
        self.inquiry
            .diagnosis
            .not_asked
            .extend(of_servers.diagnosis.not_asked);
        self.inquiry.diagnosis.agent_load = of_servers.diagnosis.agent_load;
        self.inquiry.diagnosis.memory = OwnerMemory::all_of(&R::ledger());
        let catalog = if let Some(Rows::WholeNodes(nodes)) = catalog {
            let rows = nodes.iter().flat_map(ListedInstance::all_on).collect();
            let compared = self.compare_with_agents(
                (VitalsQuery::default(), &agents),
                (Query::WholeCatalog, rows),
            );
            compared.boxed().await;

            let synced = nodes.iter().map(|it| &*it.node).collect();
            self.check_synced_nodes(synced).boxed().await;
            nodes
        } else {
            Vec::new()
        };

        let mut vitals = servers.iter().filter_map(|it| it.vitals.as_ref());
        self.inquiry.is_migrating |= vitals.any(|it| it.is_migrating);
        Ok(Box::new(move |inquiry| {
            inquiry.explain_cluster(&servers, &agents, &catalog)
        }))
    }
}
