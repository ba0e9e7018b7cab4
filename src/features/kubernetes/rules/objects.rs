//! The API's objects, lists and watch events, as far as the sync reads them.

use super::KubeFailure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::fmt;

pub(super) const ANNOTATION_PREFIX: &str = "consul.hashicorp.com/";
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// A cluster has no ID of its own. This namespace lasts as long as it does.
pub(super) const IDENTITY_PATH: &str = "/api/v1/namespaces/kube-system";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KubeResource {
    Services,
    Slices,
    Nodes,
}

impl KubeResource {
    pub(super) const ALL: [KubeResource; 3] = [Self::Services, Self::Slices, Self::Nodes];

    pub(super) fn path(self) -> &'static str {
        match self {
            KubeResource::Services => "/api/v1/services",
            KubeResource::Slices => "/apis/discovery.k8s.io/v1/endpointslices",
            KubeResource::Nodes => "/api/v1/nodes",
        }
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            KubeResource::Services => "Service",
            KubeResource::Slices => "EndpointSlice",
            KubeResource::Nodes => "Node",
        }
    }
}

/// A Node has no namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectName {
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// An object's new content, or `None` if it is deleted.
pub(super) type ObjectChange = (ObjectName, Option<KubeObject>);

/// A Service, an EndpointSlice or a Node. The fields of the other kinds are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct KubeObject {
    pub metadata: ObjectMeta,
    pub spec: KubeServiceSpec,
    pub status: ObjectStatus,
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<KubePort>,
    #[serde(deserialize_with = "nullable")]
    pub endpoints: Vec<SliceEndpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ObjectMeta {
    name: String,
    namespace: String,
    uid: String,
    resource_version: String,
    /// Of a list.
    r#continue: String,
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub annotations: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct KubeServiceSpec {
    pub r#type: String,
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<KubePort>,
    #[serde(rename = "externalIPs", deserialize_with = "nullable")]
    pub external_ips: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ObjectStatus {
    pub load_balancer: LoadBalancerStatus,
    /// Of a Node.
    #[serde(deserialize_with = "nullable")]
    pub addresses: Vec<KubeNodeAddress>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancerStatus {
    #[serde(deserialize_with = "nullable")]
    pub ingress: Vec<LoadBalancerIngress>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancerIngress {
    pub ip: String,
    pub hostname: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct KubeNodeAddress {
    pub r#type: String,
    pub address: String,
}

/// A missing number is 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubePort {
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    #[serde(deserialize_with = "nullable")]
    pub port: i64,
    pub node_port: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SliceEndpoint {
    #[serde(deserialize_with = "nullable")]
    pub addresses: Vec<String>,
    pub conditions: EndpointConditions,
    pub target_ref: Option<EndpointTarget>,
    pub node_name: Option<String>,
    pub zone: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct EndpointConditions {
    /// Unknown counts as ready.
    pub ready: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct EndpointTarget {
    pub kind: String,
    pub name: String,
}

/// Go writes an empty list or map as `null`.
pub(super) fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl KubeObject {
    /// Drops what no row depends on, so that a change of it changes nothing.
    fn into_named(mut self) -> (ObjectName, KubeObject) {
        let mut meta = std::mem::take(&mut self.metadata);
        meta.labels.retain(|key, _| key == SERVICE_LABEL);
        meta.annotations
            .retain(|key, _| key.starts_with(ANNOTATION_PREFIX));

        self.metadata.labels = meta.labels;
        self.metadata.annotations = meta.annotations;
        let name = ObjectName {
            namespace: meta.namespace,
            name: meta.name,
        };
        (name, self)
    }

    /// The Service of the EndpointSlice with this name.
    pub(super) fn service_of(&self, slice: &ObjectName) -> Option<ObjectName> {
        Some(ObjectName {
            namespace: slice.namespace.clone(),
            name: self.metadata.labels.get(SERVICE_LABEL)?.clone(),
        })
    }
}

impl From<String> for KubeFailure {
    fn from(reason: String) -> KubeFailure {
        KubeFailure {
            reason,
            ..KubeFailure::default()
        }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, KubeFailure> {
    let invalid = |error| format!("the response is not that of an API server: {error}").into();
    serde_json::from_slice(bytes).map_err(invalid)
}

/// The cluster's ID, from the response for [`IDENTITY_PATH`].
pub(super) fn cluster_id(body: &[u8]) -> Result<String, KubeFailure> {
    let uid = decode::<KubeObject>(body)?.metadata.uid;
    if uid.is_empty() {
        return Err("the namespace kube-system has no UID".to_owned().into());
    }
    Ok(uid)
}

pub(super) struct ObjectPage {
    pub objects: Vec<(ObjectName, KubeObject)>,
    pub version: String,
    /// `None` on the last page.
    pub cursor: Option<String>,
}

impl ObjectPage {
    pub(super) fn parse(resource: KubeResource, body: &[u8]) -> Result<ObjectPage, KubeFailure> {
        #[derive(Deserialize)]
        struct SentPage {
            kind: String,
            metadata: ObjectMeta,
            #[serde(deserialize_with = "nullable")]
            items: Vec<KubeObject>,
        }

        // An empty list removes instances, so a proxy's `{}` must not pass for one.
        let SentPage {
            kind,
            metadata,
            items,
        } = decode(body)?;
        if kind != format!("{}List", resource.kind()) || metadata.resource_version.is_empty() {
            return Err(format!("the response is no {}List", resource.kind()).into());
        }

        Ok(ObjectPage {
            objects: items.into_iter().map(KubeObject::into_named).collect(),
            version: metadata.resource_version,
            cursor: Some(metadata.r#continue).filter(|it| !it.is_empty()),
        })
    }
}

/// One line of a watch.
pub(super) struct KubeWatchEvent {
    /// From where the next watch continues.
    pub version: String,
    /// `None` for a bookmark.
    pub change: Option<ObjectChange>,
}

impl KubeWatchEvent {
    pub(super) fn parse(line: &[u8]) -> Result<KubeWatchEvent, KubeFailure> {
        #[derive(Deserialize)]
        struct SentEvent<T> {
            r#type: String,
            object: T,
        }
        #[derive(Deserialize)]
        struct SentStatus {
            code: Option<u16>,
            #[serde(default)]
            message: String,
        }

        // The object of an error has another `status` than all others.
        let SentEvent { r#type, object } = decode::<SentEvent<SentStatus>>(line)?;
        if r#type == "ERROR" {
            return Err(KubeFailure {
                status: object.code,
                ..muster_model::visible(&object.message).into_owned().into()
            });
        }

        let object = decode::<SentEvent<KubeObject>>(line)?.object;
        let version = object.metadata.resource_version.clone();
        let (name, object) = object.into_named();
        let change = match r#type.as_str() {
            _ if version.is_empty() => return Err("an event has no version".to_owned().into()),
            "ADDED" | "MODIFIED" => Some((name, Some(object))),
            "DELETED" => Some((name, None)),
            "BOOKMARK" => None,
            other => return Err(format!("an event has the unknown type {other:?}").into()),
        };
        Ok(KubeWatchEvent { version, change })
    }
}
