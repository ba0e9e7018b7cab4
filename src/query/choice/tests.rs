use super::{HealthFilter, RowFilter, RowShape};
use crate::Instance;
use crate::records::{FlatRecord, HealthRecord, NodeRecord};
use muster_filter::{Field, FieldType, FieldValue, Filterable};
use muster_model::{CatalogStatus, Mesh, NodeId, NodeName, ServiceAddress, ServiceSpec, Weights};
use muster_state::checks::{Check, CheckSpec};
use muster_state::nodes::{Node, NodeSpec};
use muster_state::services::Service;
use std::collections::BTreeMap;
use std::sync::Arc;

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn node() -> Node {
    let spec = NodeSpec {
        id: NodeId::parse("adf4238a-882b-9ddc-4a9d-5b6758e4159e").ok(),
        name: NodeName::parse("n1").unwrap(),
        address: "10.0.0.1".to_owned(),
        tagged_addresses: pairs(&[("lan", "10.0.0.1")]),
        meta: pairs(&[("rack", "7"), ("empty", "")]),
        optional: Default::default(),
    };
    Node {
        spec,
        create_index: 1,
        modify_index: 1,
    }
}

fn spec() -> ServiceSpec {
    let lan = ServiceAddress {
        address: "10.0.0.5".to_owned(),
        port: 80,
    };
    let proxy = r#"{"Mode":"transparent","LocalServicePort":9,"Upstreams":[{"DestinationName":"db"}],"Expose":{"Checks":true}}"#;
    ServiceSpec {
        tags: vec!["V1".to_owned(), "prim\u{e4}r".to_owned()],
        port: 8080,
        tagged_addresses: [("lan".to_owned(), lan)].into(),
        meta: pairs(&[("ver", "4")]),
        weights: Weights {
            passing: 10,
            warning: 2,
        },
        mesh: Some(Box::new(Mesh {
            kind: "connect-proxy".to_owned(),
            proxy: proxy.to_owned(),
            native: true,
        })),
        ..ServiceSpec::new("web-1", "web")
    }
}

fn check(id: &str, status: &str) -> Arc<Check> {
    let spec = CheckSpec {
        status: CatalogStatus::parse(status),
        ..CheckSpec::of_node(id, id, muster_model::CheckStatus::Passing, "fine")
    };
    Arc::new(Check::new(
        &NodeName::parse("n1").unwrap(),
        &spec,
        None,
        1,
        1,
    ))
}

fn instance(statuses: &[&str]) -> Instance {
    let node = Arc::new(node());
    let service = Arc::new(Service::new(&node.spec.name, &spec(), 2, 2));
    let checks = statuses
        .iter()
        .enumerate()
        .map(|(at, status)| check(&format!("c{at}"), status))
        .collect();
    Instance {
        node,
        service,
        checks,
    }
}

fn takes(choice: &RowFilter, subject: RowShape) -> bool {
    choice
        .ready(subject)
        .takes_instance(&instance(&["passing", "warning"]))
}

fn filter(filter: &str) -> RowFilter {
    RowFilter {
        filter: filter.to_owned(),
        datacenter: "dc1".to_owned(),
        ..RowFilter::default()
    }
}

#[test]
fn passing_takes_only_what_has_no_other_check() {
    let choice = RowFilter {
        health: HealthFilter::Passing,
        ..RowFilter::default()
    };
    let chooser = choice.ready(RowShape::Instances);
    assert!(
        chooser.takes_instance(&instance(&[]))
            && chooser.takes_instance(&instance(&["passing", "passing"]))
    );
    for worse in ["warning", "critical", "weird"] {
        assert!(
            !chooser.takes_instance(&instance(&["passing", worse])),
            "{worse}"
        );
    }
    assert!(
        RowFilter::default()
            .ready(RowShape::Instances)
            .takes_instance(&instance(&["critical"]))
    );
}

#[test]
fn all_tags_must_be_there_in_any_case() {
    let of = |tags: &[&str]| {
        takes(
            &RowFilter {
                tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
                ..RowFilter::default()
            },
            RowShape::Instances,
        )
    };
    assert!(of(&["v1"]) && of(&["V1", "PRIM\u{c4}R"]));
    assert!(!of(&["v1", "v2"]) && !of(&["v"]) && !of(&[""]));
}

#[test]
fn all_pairs_must_be_in_the_nodes_meta() {
    let of = |meta: &[(&str, &str)]| {
        takes(
            &RowFilter {
                node_meta: pairs(meta).into_iter().collect(),
                ..RowFilter::default()
            },
            RowShape::Instances,
        )
    };
    assert!(of(&[("rack", "7")]) && of(&[("rack", "7"), ("empty", "")]));
    assert!(!of(&[("rack", "8")]) && !of(&[("rack", "7"), ("none", "")]) && !of(&[("rack", "")]));
    let choice = RowFilter {
        node_meta: vec![("rack".to_owned(), "8".to_owned())],
        ..RowFilter::default()
    };
    assert!(
        !choice.ready(RowShape::Nodes).takes_node(&node())
            && !choice
                .ready(RowShape::Checks)
                .takes_check(Some(&node()), &check("c", "passing"))
    );
    assert!(
        choice
            .ready(RowShape::Checks)
            .takes_check(None, &check("c", "passing"))
    );
}

#[test]
fn a_filter_speaks_of_the_rows_own_shape() {
    for (expression, subject) in [
        (
            "Node.ID == \"adf4238a-882b-9ddc-4a9d-5b6758e4159e\"",
            RowShape::Instances,
        ),
        (
            "Node.Datacenter == dc1 and Service.Weights.Passing == 10",
            RowShape::Instances,
        ),
        (
            "Checks.Status == warning and Checks.Status != warning",
            RowShape::Instances,
        ),
        (
            "Service.Meta.ver == 4 and Service.TaggedAddresses.lan.Port == 80",
            RowShape::Instances,
        ),
        (
            "Service.Proxy.Mode == transparent and Service.Proxy.Upstreams.DestinationName == db",
            RowShape::Instances,
        ),
        (
            "ServiceName == web and Node == n1 and NodeMeta.rack == 7",
            RowShape::CatalogServices,
        ),
        (
            "ServicePort == 8080 and ServiceKind contains proxy and ServiceConnect.Native == true",
            RowShape::CatalogServices,
        ),
        (
            "ServiceProxy.Expose.Checks == true and ServiceEnableTagOverride != true",
            RowShape::CatalogServices,
        ),
        (
            "Service == web and V1 in Tags and Address == \"\"",
            RowShape::Services,
        ),
    ] {
        assert_eq!(subject.check(expression), Ok(()), "{expression}");
        assert!(takes(&filter(expression), subject), "{expression}");
        assert!(
            !takes(&filter(&format!("not ({expression})")), subject),
            "{expression}"
        );
    }
    let choice = filter("Service == web and Tags is not empty");
    assert!(choice.ready(RowShape::Services).takes_record(&spec()));
    assert!(
        choice
            .ready(RowShape::Services)
            .takes_service(&instance(&[]).service)
    );
    assert!(
        filter("Status == passing and ServiceTags is empty")
            .ready(RowShape::Checks)
            .takes_check(None, &check("c", "passing"))
    );
    assert!(
        filter("Meta.rack == 7 and TaggedAddresses.lan == \"10.0.0.1\"")
            .ready(RowShape::Nodes)
            .takes_node(&node())
    );
    for (expression, subject) in [
        ("CreateIndex == 1", RowShape::Nodes),
        ("ServiceName == web", RowShape::Services),
        ("Definition.TCP == a", RowShape::Checks),
    ] {
        assert!(subject.check(expression).is_err(), "{expression}");
    }
}

#[test]
fn an_expression_of_a_peer_that_does_not_parse_takes_nothing() {
    assert!(
        !takes(&filter("Bogus == 1"), RowShape::Instances)
            && !takes(&filter("("), RowShape::Instances)
    );
}

/// Asserts that every declared field exists and has its declared type.
fn honours(record: &dyn Filterable, fields: &'static [Field]) {
    for field in fields {
        let kept = record.field(field.name, &mut |value| match (field.kind, value) {
            (FieldType::Text, FieldValue::Text(_))
            | (FieldType::Integer, FieldValue::Integer(_))
            | (FieldType::Boolean, FieldValue::Boolean(_))
            | (FieldType::Texts, FieldValue::Texts(_))
            | (FieldType::TextMap, FieldValue::TextMap(_)) => true,
            (FieldType::Record(fields), FieldValue::Record(inner)) => {
                honours(inner, fields);
                true
            }
            (FieldType::Records(fields), FieldValue::Records(list)) => {
                list.any(&mut |inner| {
                    honours(inner, fields);
                    false
                });
                true
            }
            (FieldType::RecordMap(fields), FieldValue::RecordMap(map)) => {
                honours(map.get("lan").expect("the samples have it"), fields);
                true
            }
            _ => false,
        });
        assert!(kept, "{}", field.name);
    }
}

#[test]
fn every_row_has_every_field_that_can_be_asked_for() {
    let instance = instance(&["passing"]);
    honours(
        &NodeRecord {
            node: &instance.node,
            datacenter: "dc1",
        },
        RowShape::Nodes.fields(),
    );
    honours(
        &FlatRecord {
            node: &instance.node,
            service: &instance.service,
            datacenter: "dc1",
        },
        RowShape::CatalogServices.fields(),
    );
    honours(&*instance.service, RowShape::Services.fields());
    honours(&spec(), RowShape::Services.fields());
    honours(
        &HealthRecord {
            instance: &instance,
            datacenter: "dc1",
        },
        RowShape::Instances.fields(),
    );
    honours(&*instance.checks[0], RowShape::Checks.fields());
}
