//! `translate_wan_addrs`: rewrites results from another datacenter to use WAN addresses.

use crate::{Instance, Rows};
use muster_state::nodes::Node;
use muster_state::services::Service;
use std::sync::Arc;

const WAN: &str = "wan";

/// Replaces the address of each node and instance with its `wan` tagged address, if any.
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
/// since an agent that does not translate might resolve the node's name.
pub fn translate_for_dns(rows: &mut Rows) {
    change_instances(rows, |instances| {
        for Instance { node, service, .. } in instances
            .iter_mut()
            .filter(|instance| instance.service.address().is_empty())
        {
            if let Some(address) = wan_address(node) {
                *service = Arc::new(service.reached_at(address, service.port()));
            }
        }
    });
    translate(rows);
}

fn change_instances(rows: &mut Rows, change: impl FnOnce(&mut [Instance])) {
    match rows {
        Rows::Instances(instances) => instances.change(|rows| change(rows)),
        Rows::Executed(Ok(found)) => found.instances.change(|rows| change(rows)),
        _ => {}
    }
}

fn wan_address(node: &Node) -> Option<&String> {
    node.spec
        .tagged_addresses
        .get(WAN)
        .filter(|address| !address.is_empty() && **address != node.spec.address)
}

fn translate_node(node: &mut Arc<Node>) {
    if let Some(address) = wan_address(node).cloned() {
        Arc::make_mut(node).spec.address = address;
    }
}

fn translate_service(service: &mut Arc<Service>) {
    if let Some(wan) = service
        .tagged_addresses()
        .iter()
        .find(|tagged| &*tagged.tag == WAN)
    {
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
