//! Which Kubernetes cluster a node belongs to. Its metadata says so.

use super::SyncError;
use super::options::SyncOptions;
use serde_json::{Value, json};

const CLUSTER_KEY: &str = "external-k8s-cluster";
/// By this `doctor` and `explain` find out whether a sync runs.
const LOCK_KEY: &str = "external-sync-lock";

/// The node as this cluster must write it, or `None` if it is already. One without an owner, such as consul-k8s's, is
/// adopted.
pub(super) fn claim(
    options: &SyncOptions,
    cluster: &str,
    found: Option<&Value>,
) -> Result<Option<Value>, SyncError> {
    let name = options.node.as_str();

    // Its instances all have addresses of their own.
    let new = json!({"Node": name, "Address": "127.0.0.1", "ModifyIndex": 0});
    let mut node = found.filter(|it| it.is_object()).cloned().unwrap_or(new);
    if node["ID"].as_str().is_some_and(|id| !id.is_empty()) {
        return Err(SyncError::AgentNode(name.to_owned()));
    }

    if let Some(owner) = node["Meta"][CLUSTER_KEY].as_str()
        && owner != cluster
        && options.take_over.as_deref() != Some(owner)
    {
        return Err(SyncError::OtherCluster {
            node: name.to_owned(),
            owner: muster_model::visible(owner).into_owned(),
            cluster: cluster.to_owned(),
        });
    }

    let mut meta = node["Meta"].as_object().cloned().unwrap_or_default();
    meta.insert("external-source".to_owned(), "kubernetes".into());
    meta.insert(CLUSTER_KEY.to_owned(), cluster.into());
    meta.insert(LOCK_KEY.to_owned(), options.lock_key().into());

    node["Meta"] = meta.into();
    Ok((Some(&node) != found).then_some(node))
}
