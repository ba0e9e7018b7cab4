//! The pods of a Kubernetes namespace (core API v1).

use super::{CloudList, CloudPage, CloudRequest, PageCursor, elements, escape, owned, text};
use http::Method;
use muster_config::CloudQuery;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};

/// The annotation with the name or number of a pod's gossip port.
const PORT_ANNOTATION: &str = "consul.hashicorp.com/auto-join-port";

/// The addresses of the ready pods that match the selectors.
pub fn pods(base: &str, query: &CloudQuery, authorization: Option<String>) -> CloudList {
    let namespace = escape(query.value("namespace").unwrap_or("default"));
    let mut request = CloudRequest::new(
        Method::GET,
        format!("{base}/api/v1/namespaces/{namespace}/pods?limit=250"),
    )
    .query("labelSelector", query.value("label_selector"))
    .query("fieldSelector", query.value("field_selector"));
    request
        .headers
        .extend(authorization.map(|value| ("authorization", value)));
    let on_host = query.is_on("host_network");
    CloudList::of_json(request, PageCursor::Query("continue"), move |page| {
        CloudPage {
            items: elements(page, "/items")
                .filter_map(|pod| address(pod, on_host))
                .collect(),
            next: owned(page, "/metadata/continue"),
        }
    })
}

fn address(pod: &Value, on_host: bool) -> Option<String> {
    let is_unready =
        |condition: &Value| condition["type"] == "Ready" && condition["status"] != "True";
    if text(pod, "/status/phase") != Some("Running")
        || elements(pod, "/status/conditions").any(is_unready)
    {
        return None;
    }
    let ip: IpAddr = text(
        pod,
        if on_host {
            "/status/hostIP"
        } else {
            "/status/podIP"
        },
    )?
    .parse()
    .ok()?;
    let Some(wanted) = text(&pod["metadata"]["annotations"][PORT_ANNOTATION], "") else {
        return Some(ip.to_string());
    };
    let mut ports =
        elements(pod, "/spec/containers").flat_map(|container| elements(container, "/ports"));
    let port = match ports.find(|port| port["name"] == wanted) {
        Some(named) => named[if on_host { "hostPort" } else { "containerPort" }]
            .as_u64()?
            .try_into()
            .ok()?,
        None => wanted.parse().ok()?,
    };
    Some(SocketAddr::new(ip, port).to_string())
}
