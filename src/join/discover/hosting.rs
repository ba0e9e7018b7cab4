//! DigitalOcean (API v2), Linode (v4) and Hetzner Cloud (v1): JSON with a bearer token and numbered pages.

use super::{CloudList, CloudPage, CloudRequest, PageCursor, elements, escape, owned, text};
use muster_config::CloudQuery;
use serde_json::Value;
use std::net::Ipv6Addr;

const PAGE: PageCursor = PageCursor::Query("page");

/// The private IPv4 addresses of the droplets that have the tag.
pub fn droplets(base: &str, query: &CloudQuery, token: &str) -> CloudList {
    let request = CloudRequest::with_token(format!("{base}/v2/droplets?per_page=200"), token)
        .query("tag_name", query.value("tag_name"));
    let region = query.value("region").map(str::to_owned);
    CloudList::of_json(request, PAGE, move |page| {
        let droplets = elements(page, "/droplets").filter(|droplet| {
            region.is_none() || text(droplet, "/region/slug") == region.as_deref()
        });
        let private = |droplet| {
            owned(
                elements(droplet, "/networks/v4")
                    .find(|net| text(net, "/type") == Some("private"))?,
                "/ip_address",
            )
        };
        let number = |link: &str| {
            link.split(['?', '&'])
                .find_map(|pair| pair.strip_prefix("page="))
                .map(str::to_owned)
        };
        CloudPage {
            items: droplets.filter_map(private).collect(),
            next: text(page, "/links/pages/next").and_then(number),
        }
    })
}

/// The IDs of the Linodes that have the tag and are in the region.
pub fn linodes(base: &str, query: &CloudQuery, token: &str) -> CloudList {
    let conditions = [("region", "region"), ("tags", "tag_name")].into_iter();
    let filter: Value = Value::Object(
        conditions
            .filter_map(|(field, key)| Some((field.to_owned(), query.value(key)?.into())))
            .collect(),
    );
    let request =
        CloudRequest::with_token(format!("{base}/v4/linode/instances?page_size=500"), token)
            .header("x-filter", filter.to_string());
    CloudList::of_json(request, PAGE, |page| {
        let next = page["page"]
            .as_u64()
            .filter(|number| Some(*number) < page["pages"].as_u64())
            .map(|number| (number + 1).to_string());
        CloudPage {
            items: elements(page, "/data")
                .filter_map(|linode| Some(linode["id"].as_u64()?.to_string()))
                .collect(),
            next,
        }
    })
}

/// The address of the Linode `id`, if it has one of the wanted type.
pub fn linode_address(base: &str, query: &CloudQuery, token: &str, id: &str) -> CloudList {
    let pointer = match query.value("address_type") {
        Some("public_v4") => "/ipv4/public/0/address",
        Some("vpc_v4") => "/ipv4/vpc/0/address",
        Some("public_v6") => "/ipv6/slaac/address",
        Some("private_v6") => "/ipv6/link_local/address",
        _ => "/ipv4/private/0/address",
    };
    let request = CloudRequest::with_token(
        format!("{base}/v4/linode/instances/{}/ips", escape(id)),
        token,
    );
    CloudList::of_json(request, PAGE, move |page| CloudPage {
        items: owned(page, pointer).into_iter().collect(),
        next: None,
    })
}

/// A list of Hetzner's servers, with what `read` takes from each.
fn hetzner(
    request: CloudRequest,
    read: impl Fn(&Value) -> Option<String> + Send + Sync + 'static,
) -> CloudList {
    CloudList::of_json(request, PAGE, move |page| {
        let next = page["meta"]["pagination"]["next_page"]
            .as_u64()
            .map(|number| number.to_string());
        CloudPage {
            items: elements(page, "/servers").filter_map(&read).collect(),
            next,
        }
    })
}

fn location_of(server: &Value) -> Option<String> {
    owned(server, "/location/name").or_else(|| owned(server, "/datacenter/location/name"))
}

/// The location of Hetzner's server called `name`, if there is one.
pub fn hetzner_location(base: &str, token: &str, name: &str) -> CloudList {
    hetzner(
        CloudRequest::with_token(format!("{base}/v1/servers"), token).query("name", Some(name)),
        location_of,
    )
}

/// The addresses of Hetzner's running servers that match the selector and are in `location`.
pub fn hetzner_servers(
    base: &str,
    query: &CloudQuery,
    token: &str,
    location: Option<String>,
) -> CloudList {
    let request = CloudRequest::with_token(
        format!("{base}/v1/servers?status=running&per_page=50"),
        token,
    );
    let kind = query.value("address_type").map(str::to_owned);
    hetzner(
        request.query("label_selector", query.value("label_selector")),
        move |server| {
            let public = |family: &str| {
                Some(&server["public_net"][family])
                    .filter(|net| net["blocked"] != true)
                    .and_then(|net| text(net, "/ip"))
            };
            match kind.as_deref() {
                _ if location.is_some() && location_of(server) != location => None,
                Some("public_v4") => public("ipv4").map(str::to_owned),
                // A server has a /64, and Hetzner's images configure its first address.
                Some("public_v6") => {
                    let network: Ipv6Addr = public("ipv6")?.split('/').next()?.parse().ok()?;
                    Some(Ipv6Addr::from_bits(network.to_bits() | 1).to_string())
                }
                _ => owned(server, "/private_net/0/ip"),
            }
        },
    )
}
