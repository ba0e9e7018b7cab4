//! The replicas of the sync: the product's driver, each on a host of its own.

use super::api_server::{API_PORT, TOKEN_FILE};
use super::objects::DENIED_NAMESPACE;
use crate::harness::nodes::Nodes;
use crate::harness::workload::Connection;
use futures_util::FutureExt;
use muster_client::remote::RemoteAgent;
use muster_client::{AgentTransport, HttpRequest, HttpResponse};
use muster_join::discover::kubeconfig::{KubeAccess, KubeSource};
use muster_kubernetes::KubernetesSync;
use muster_kubernetes::rules::{NodePortAddress, SyncEnd, SyncOptions};
use muster_runtime::Runtime;
use sim_record::{HostId, SUPERVISOR};
use sim_world::runtime::Sim;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

/// Like a Kubernetes Service, it sends each request to any of the servers.
#[derive(Clone)]
struct AnyServer(&'static [HostId]);

impl fmt::Display for AnyServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the servers")
    }
}

impl AgentTransport for AnyServer {
    type Runtime = Sim;

    async fn send(&self, request: HttpRequest, timeout: Duration) -> io::Result<HttpResponse> {
        let server = self.0[Sim::random() as usize % self.0.len()];
        Connection::new(server)
            .ask_for_client(request, timeout)
            .await
    }
}

/// Why each replica has exited, if it has.
pub(super) type ReplicaEnds = Arc<Mutex<BTreeMap<HostId, SyncEnd>>>;

/// What is different about one replica.
#[derive(Clone, Default)]
pub(super) struct ReplicaSetup {
    /// Follows the API server's address in its URL.
    pub path: &'static str,
    pub take_over: Option<String>,
}

pub(super) fn add_replica(
    nodes: &Arc<Nodes>,
    (host, servers): (HostId, &'static [HostId]),
    setup: ReplicaSetup,
    ends: &ReplicaEnds,
) {
    let (all, ends) = (nodes.clone(), ends.clone());

    nodes.add(host, move || {
        let sync = KubernetesSync {
            options: SyncOptions {
                node_port_address: NodePortAddress::ExternalFirst,
                denied_namespaces: [DENIED_NAMESPACE.to_owned()].into(),
                take_over: setup.take_over.clone(),
                replica: host.to_string(),
                ..SyncOptions::default()
            },
            access: KubeAccess {
                server: format!("http://{}{}", SUPERVISOR.addr(API_PORT), setup.path),
                token: Some(KubeSource::File(TOKEN_FILE.into())),
                ..KubeAccess::default()
            },
            agent: RemoteAgent::new(AnyServer(servers), Vec::new(), None),
        };

        let (all, ends) = (all.clone(), ends.clone());
        async move {
            let end = sync.run(all.signals(host).map(drop)).await;
            ends.lock().expect("no panic while held").insert(host, end);
        }
    });
}
