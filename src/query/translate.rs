//! `translate_wan_addrs`: rewrites results from another datacenter to use WAN addresses.

use crate::{Instance, Rows};
use muster_model::{IpFamily, parse_ip};
use muster_state::nodes::Node;
use muster_state::services::{Service, TaggedAddress};
use std::sync::Arc;

const WAN: &str = "wan";

/// Replaces the address of each node and instance with its tagged address `wan`, or else that of its family.
pub fn translate(rows: &mut Rows) {
    match rows {
        Rows::Nodes(nodes) => nodes.iter_mut().for_each(translate_node),
        Rows::NodeServices(Some(found)) => {
            translate_node(&mut found.node);
            found.services.iter_mut().for_each(translate_service);
        }
        rows => change_instances(rows, translate_instances),
    }
}

/// Like [`translate`], for a list of instances.
pub fn translate_instances(instances: &mut [Instance]) {
    for instance in instances {
        translate_node(&mut instance.node);
        translate_service(&mut instance.service);
    }
}

/// Like [`translate`], but an instance without an address also gets its node's. SRV records then point at that address,
/// since an agent that does not translate might resolve the node's name. Only the tags of the two families remain.
pub fn translate_for_dns(rows: &mut Rows) {
    change_instances(rows, |instances| {
        for Instance { node, service, .. } in instances
            .iter_mut()
            .filter(|instance| instance.service.address().is_empty())
        {
            if let Some(address) = wan_address(node) {
                let inherited = node.spec.tagged_addresses.iter();
                let inherited = inherited.map(|(tag, address)| TaggedAddress {
                    tag: tag.as_str().into(),
                    address: address.as_str().into(),
                    port: 0,
                });
                // Its own tags come first, and so are found first.
                let tags = service.tagged_addresses().iter().cloned().chain(inherited);

                let moved = service.reached_at(address, service.port());
                *service = Arc::new(moved.with_tagged_addresses(tags.collect()));
            }
        }
    });
    translate(rows);

    if let Rows::NodeServices(Some(found)) = rows {
        translate_node_families(&mut found.node);
    }
    change_instances(rows, |instances| {
        for instance in instances {
            translate_node_families(&mut instance.node);
            translate_service_families(&mut instance.service);
        }
    });
}

/// DNS reads the tags `lan_ipv4` and `lan_ipv6`. This is their value for a row whose `main` address is translated.
///
/// That comes first: `wan_ipv4` is filled in with the LAN address where only `wan` is given.
fn family_address<'a>(
    family: IpFamily,
    main: &'a str,
    tagged: impl Fn(&str) -> Option<&'a str>,
) -> Option<&'a str> {
    let is_translated = tagged(WAN) == Some(main);
    if is_translated && (family.parse(main).is_some() || parse_ip(main).is_none()) {
        return None;
    }
    tagged(family.wan_tag()).or_else(|| tagged(family.lan_tag()))
}

fn translate_node_families(node: &mut Arc<Node>) {
    let spec = &mut Arc::make_mut(node).spec;
    let tagged = |tag: &str| spec.tagged_addresses.get(tag).map(String::as_str);

    let families = IpFamily::ALL.into_iter().filter_map(|family| {
        let address = family_address(family, &spec.address, tagged)?;
        Some((family.lan_tag().to_owned(), address.to_owned()))
    });
    spec.tagged_addresses = families.collect();
}

fn translate_service_families(service: &mut Arc<Service>) {
    let tagged = |tag: &str| {
        let found = service.tagged_addresses().iter().find(|it| &*it.tag == tag);
        found.map(|it| &*it.address)
    };

    let families = IpFamily::ALL.into_iter().filter_map(|family| {
        Some(TaggedAddress {
            tag: family.lan_tag().into(),
            address: family_address(family, service.address(), tagged)?.into(),
            port: service.port(),
        })
    });
    *service = Arc::new(service.with_tagged_addresses(families.collect()));
}

fn change_instances(rows: &mut Rows, change: impl FnOnce(&mut [Instance])) {
    match rows {
        Rows::Instances(instances) => instances.change(|rows| change(rows)),
        Rows::Executed(Ok(found)) => found.instances.change(|rows| change(rows)),
        _ => {}
    }
}

/// The tags that may replace the address `main`, best first.
fn wan_tags(main: &str) -> [&'static str; 2] {
    let family = if main.contains(':') {
        IpFamily::V6
    } else {
        IpFamily::V4
    };
    [WAN, family.wan_tag()]
}

fn wan_address(node: &Node) -> Option<&String> {
    let tags = wan_tags(&node.spec.address);
    tags.iter()
        .find_map(|tag| node.spec.tagged_addresses.get(*tag))
        .filter(|address| !address.is_empty() && **address != node.spec.address)
}

fn translate_node(node: &mut Arc<Node>) {
    if let Some(address) = wan_address(node).cloned() {
        Arc::make_mut(node).spec.address = address;
    }
}

fn translate_service(service: &mut Arc<Service>) {
    let tagged = |tag| service.tagged_addresses().iter().find(|it| &*it.tag == tag);
    if let Some(wan) = wan_tags(service.address()).into_iter().find_map(tagged) {
        let address = if wan.address.is_empty() {
            service.address()
        } else {
            &wan.address
        };
        *service = Arc::new(service.reached_at(
            address,
            if wan.port == 0 {
                service.port()
            } else {
                wan.port
            },
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::{IpFamily, Rows, translate_for_dns};
    use crate::Instance;
    use muster_model::{NodeName, ServiceAddress, ServiceSpec};
    use muster_state::nodes::{Node, NodeSpec};
    use muster_state::services::Service;
    use std::sync::Arc;

    /// The main, IPv4 and IPv6 address that another datacenter gets for an instance at 10.0.0.1.
    fn translated(tags: &[(&str, &str)]) -> String {
        let tagged = tags.iter().map(|(tag, address)| {
            let address = (*address).to_owned();
            ((*tag).to_owned(), ServiceAddress { address, port: 0 })
        });
        let service = ServiceSpec {
            address: "10.0.0.1".to_owned(),
            tagged_addresses: tagged.collect(),
            ..ServiceSpec::new("web", "web")
        };
        let spec = NodeSpec {
            id: None,
            name: NodeName::parse("n1").unwrap(),
            address: "10.0.0.9".to_owned(),
            tagged_addresses: Default::default(),
            meta: Default::default(),
            optional: Default::default(),
        };
        let instance = Instance {
            service: Arc::new(Service::new(&spec.name, &service, 1, 1)),
            node: Arc::new(Node {
                spec,
                create_index: 1,
                modify_index: 1,
            }),
            checks: Vec::new(),
        };

        let mut rows = Rows::Instances([instance].into_iter().collect());
        translate_for_dns(&mut rows);

        let Rows::Instances(instances) = rows else {
            unreachable!()
        };
        let service = &instances.first().unwrap().service;
        let addresses = IpFamily::ALL
            .into_iter()
            .filter_map(|it| service.ip_address(it));
        addresses.fold(service.address().to_owned(), |text, ip| {
            format!("{text} {ip}")
        })
    }

    #[test]
    fn each_family_gets_its_wan_address() {
        let filled_in = [("lan_ipv4", "10.0.0.1"), ("wan_ipv4", "10.0.0.1")];
        assert_eq!(translated(&filled_in), "10.0.0.1 10.0.0.1");
        assert_eq!(
            translated(&[filled_in[0], filled_in[1], ("wan", "192.0.2.1")]),
            "192.0.2.1 192.0.2.1"
        );

        let by_family = [
            ("lan_ipv6", "fd00::1"),
            ("wan_ipv4", "192.0.2.1"),
            ("wan_ipv6", "2001:db8::1"),
        ];
        assert_eq!(translated(&by_family), "192.0.2.1 192.0.2.1 2001:db8::1");
    }
}
