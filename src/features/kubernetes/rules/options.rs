//! The settings of a sync.

use muster_model::NodeName;
use std::collections::BTreeSet;
use std::time::Duration;

/// Which address of its node an endpoint of a NodePort Service gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePortAddress {
    /// The external one, or else there is no instance.
    ExternalOnly,
    /// The external one, or else the internal one.
    ExternalFirst,
    /// The internal one.
    InternalOnly,
}

/// The defaults are those of consul-k8s's command, except that all namespaces are allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncOptions {
    /// The node that has the instances.
    pub node: NodeName,
    /// Marks the instances that the sync may remove.
    pub tag: String,
    /// Begins the name of each service.
    pub prefix: String,
    /// Whether a service's name ends with `-NAMESPACE`.
    pub has_namespace_suffix: bool,
    /// Whether a Service without the annotation `service-sync` is synced.
    pub syncs_by_default: bool,
    /// Whether ClusterIP Services are.
    pub syncs_cluster_ip: bool,
    /// Whether a LoadBalancer Service has its endpoints as instances, in place of its ingress addresses.
    pub syncs_load_balancer_endpoints: bool,
    /// For NodePort Services.
    pub node_port_address: NodePortAddress,
    /// `*` stands for all.
    pub allowed_namespaces: BTreeSet<String>,
    /// These overrule the allowed ones, and annotations.
    pub denied_namespaces: BTreeSet<String>,
    /// The cluster from which the node may be taken.
    pub take_over: Option<String>,
    /// Names this replica in its session and in the lock.
    pub replica: String,
    /// The TTL of the lock's session.
    pub session_ttl: Duration,
    /// The interval of full comparisons with the catalog, which repair what others have changed.
    pub resync: Duration,
    /// Whether it only lists what it would change.
    pub is_dry_run: bool,
}

impl Default for SyncOptions {
    fn default() -> SyncOptions {
        SyncOptions {
            node: NodeName::parse("k8s-sync").expect("it is valid"),
            tag: "k8s".to_owned(),
            prefix: String::new(),
            has_namespace_suffix: false,
            syncs_by_default: true,
            syncs_cluster_ip: true,
            syncs_load_balancer_endpoints: false,
            node_port_address: NodePortAddress::ExternalOnly,
            allowed_namespaces: BTreeSet::from(["*".to_owned()]),
            denied_namespaces: BTreeSet::new(),
            take_over: None,
            replica: String::new(),
            session_ttl: Duration::from_secs(10),
            resync: Duration::from_secs(300),
            is_dry_run: false,
        }
    }
}

impl SyncOptions {
    /// Names of nodes ignore case, and keys do not.
    pub fn lock_key(&self) -> String {
        format!("kubernetes-sync/{}/lock", self.node.as_str().to_lowercase())
    }

    pub(super) fn allows(&self, namespace: &str) -> bool {
        let allowed = &self.allowed_namespaces;
        let is_allowed = allowed.contains("*") || allowed.contains(namespace);

        is_allowed && !self.denied_namespaces.contains(namespace)
    }
}
