//! A client agent without gossip and listeners, so that one process can hold thousands. `benches/fleet` uses it.
//!
//! Everything that a server sees of a client agent is the real code: RPC, failover, rebalancing, anti-entropy and the
//! subscription. What gossip would tell it, the caller does.

use crate::start::{hello_of, rpc_limits};
use muster_agent::cluster::access::AccessControl;
use muster_agent::cluster::requests::Router;
use muster_agent::node::local::{LocalAgent, RegistrationDriver};
use muster_agent::node::subscriptions::Subscriptions;
use muster_agent::support::data_dir::{self, DataDir};
use muster_agent::support::directory::Directory;
use muster_agent::support::lifecycle::Lifecycle;
use muster_agent::support::start_error::StartError;
use muster_agent::wire::Refusal;
use muster_checks::ProbeSetting;
use muster_config::Config;
use muster_gossip::{Member, MemberList};
use muster_model::Index;
use muster_node::antientropy::{SyncInput, SyncStatus};
use muster_query::{Answer, Query, ReadOptions};
use muster_rpc::{RpcPool, SourceAddress};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::sync::Arc;

/// A client agent that only speaks RPC. Its tasks run as long as the runtime.
pub struct LightAgent {
    subscriptions: Arc<Subscriptions<Tokio>>,
    local: LocalAgent<Tokio>,
}

impl LightAgent {
    /// Starts an agent that knows `servers`, and behaves as one of `pool_size` members.
    pub async fn start(
        config: Config,
        servers: &[Member],
        pool_size: usize,
    ) -> Result<LightAgent, StartError> {
        let path = config.data_dir.clone().ok_or(StartError::NoDataDir)?;
        let DataDir { disk, node_id } = data_dir::open::<Tokio>(path, &config).await?;
        let local =
            LocalAgent::open(&config, node_id, disk.clone(), ProbeSetting::default()).await?;
        local.tell(SyncInput::Members(pool_size));

        let directory = Arc::new(Directory::new(Tokio::random()));
        directory.learn(
            MemberList::of(servers.to_vec()).into(),
            &config.datacenter,
            &Default::default(),
        );
        let source = SourceAddress::of(&config.listen);
        let calls = RpcPool::anonymous(
            hello_of(&config),
            rpc_limits::<Tokio>(&config),
            Arc::default(),
            source,
        );

        let config = Arc::new(config);
        let lifecycle = Lifecycle::default();
        let access = AccessControl::open(config.clone(), disk);
        let router = Router::new(
            config,
            None,
            (calls, directory),
            access,
            Arc::default(),
            lifecycle.clone(),
        );
        let router = Arc::new(router);
        let subscriptions = Arc::new(Subscriptions::new(router.clone()));

        let registrations = RegistrationDriver {
            local: local.clone(),
            router: router.clone(),
            lan: None,
            lifecycle,
            tokens: Default::default(),
        };
        drop(Tokio::spawn(async move {
            registrations.sync_registrations().await
        }));
        let views = subscriptions.clone();
        drop(Tokio::spawn(
            async move { views.keep_views_current().await },
        ));
        drop(Tokio::spawn(async move {
            tokio::join!(biased; router.failover().follow_the_leader(), router.failover().rebalance(|| pool_size));
        }));

        Ok(LightAgent {
            subscriptions,
            local,
        })
    }

    /// A blocking query in the default consistency mode.
    pub async fn watch(&self, query: &Query, min_index: Index) -> Result<Answer, Refusal> {
        let options = ReadOptions {
            min_index,
            ..ReadOptions::default()
        };
        let answered = self.subscriptions.read_for_client(query, &options).await?;
        Ok(answered.answer)
    }

    /// Does what the agent does when gossip reports that a server has failed or returned.
    pub fn notice_server(&self) {
        self.local.tell(SyncInput::ServerFound);
    }

    /// The counters of its anti-entropy.
    pub fn sync_status(&self) -> SyncStatus {
        self.local.sync_status()
    }
}
