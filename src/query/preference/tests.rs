use super::CallerPlace;
use crate::{Instance, InstanceList};
use muster_model::CheckStatus::{self, Critical, Passing, Warning};
use muster_model::Preference::{self, Host, Zone};
use muster_model::{CatalogFields, NodeName, ServiceSpec};
use muster_state::checks::{Check, CheckSpec};
use muster_state::nodes::{Node, NodeSpec};
use muster_state::services::Service;
use proptest::prelude::*;
use std::sync::Arc;

/// `REGION/ZONE`, or only a zone.
fn locality(text: &str) -> CatalogFields {
    let (region, zone) = text.split_once('/').unwrap_or(("", text));
    let mut fields = CatalogFields::default();
    fields.set_locality(region, zone);
    fields
}

fn instance(node: &str, [of_node, own]: [&str; 2], status: CheckStatus) -> Instance {
    let name = NodeName::parse(node).unwrap();
    let service = ServiceSpec {
        optional: locality(own),
        ..ServiceSpec::new("web", "web")
    };
    let check = CheckSpec::of_node("check", "check", status, "");

    Instance {
        service: Arc::new(Service::new(&name, &service, 1, 1)),
        checks: vec![Arc::new(Check::new(&name, &check, None, 1, 1))],
        node: Arc::new(Node {
            spec: NodeSpec {
                id: None,
                name,
                address: String::new(),
                tagged_addresses: [].into(),
                meta: [].into(),
                optional: locality(of_node),
            },
            create_index: 1,
            modify_index: 1,
        }),
    }
}

/// So many passing instances in the zones `a`, `b` and `c`, on the nodes `a0`, `a1` and so on.
fn spread(counts: [usize; 3]) -> Vec<Instance> {
    let in_zone = |(zone, count)| {
        (0..count).map(move |n| instance(&format!("{zone}{n}"), [zone, ""], Passing))
    };
    ["a", "b", "c"]
        .into_iter()
        .zip(counts)
        .flat_map(in_zone)
        .collect()
}

fn kept(
    list: &InstanceList,
    [node, zone]: [&str; 2],
    asked: (Preference, CheckStatus),
) -> Vec<String> {
    let caller = CallerPlace::new(NodeName::parse(node).unwrap(), locality(zone));
    let narrowed = list.preferred(&caller, asked.0, asked.1);

    let instances = narrowed.as_ref().unwrap_or(list).iter();
    instances.map(|it| it.node.spec.name.to_string()).collect()
}

#[test]
fn a_zone_spills_over_when_its_instances_would_get_too_much() {
    let count = |counts, zone| kept(&spread(counts).into(), ["x", zone], (Zone, Warning)).len();

    assert_eq!(count([1, 10, 10], "a"), 21);
    assert_eq!(count([1, 10, 10], "b"), 10);
    assert_eq!(count([5, 8, 8], "a"), 5);
    assert_eq!(count([5, 8, 9], "a"), 22);
    assert_eq!(count([0, 2, 2], "a"), 4);
    assert_eq!(count([2, 2, 2], ""), 6);
}

#[test]
fn the_host_falls_back_to_the_zone_and_then_to_all() {
    let list = spread([2, 2, 0]).into();

    assert_eq!(kept(&list, ["A1", "a"], (Host, Warning)), ["a1"]);
    assert_eq!(kept(&list, ["a1", "a"], (Zone, Warning)), ["a0", "a1"]);
    assert_eq!(kept(&list, ["x", "a"], (Host, Warning)), ["a0", "a1"]);
    assert_eq!(kept(&list, ["x", "c"], (Host, Warning)).len(), 4);
}

#[test]
fn only_healthy_instances_count_and_each_question_has_its_own_answer() {
    let mut instances = spread([0, 2, 0]);
    instances.push(instance("a0", ["a", ""], Warning));
    instances.push(instance("a1", ["a", ""], Warning));
    instances.push(instance("a2", ["a", ""], Critical));
    let list = instances.into();

    for _ in 0..2 {
        assert_eq!(
            kept(&list, ["a2", "a"], (Host, Warning)),
            ["a0", "a1", "a2"]
        );
        assert_eq!(kept(&list, ["a2", "a"], (Host, Passing)).len(), 5);
        assert_eq!(kept(&list, ["a2", "a"], (Host, Critical)), ["a2"]);
    }
}

#[test]
fn an_instance_inherits_the_locality_that_it_does_not_name() {
    for (localities, is_in_zone) in [
        (["eu/a", ""], true),
        (["eu/a", "eu/"], true),
        (["eu/b", "a"], true),
        (["a", ""], true),
        (["eu/a", "b"], false),
        (["eu/a", "us/"], false),
        (["us/a", ""], false),
    ] {
        let list = vec![
            instance("n", localities, Passing),
            instance("m", ["eu/c", ""], Passing),
        ];
        let kept = kept(&list.into(), ["x", "eu/a"], (Zone, Warning));
        assert_eq!(kept == ["n"], is_in_zone, "{localities:?}");
    }
}

proptest! {
    #[test]
    fn a_preference_never_removes_the_last_healthy_instance(
        rows in prop::collection::vec((0..4usize, 0..3usize), 1..12),
        zone in 0..4usize,
        is_of_host: bool,
    ) {
        let (zones, statuses) = (["", "a", "b", "c"], [Passing, Warning, Critical]);
        let list: InstanceList = (rows.iter().enumerate())
            .map(|(n, (zone, status))| instance(&format!("{status}-{n}"), [zones[*zone], ""], statuses[*status]))
            .collect();

        let preference = if is_of_host { Host } else { Zone };
        let kept = kept(&list, ["2-0", zones[zone]], (preference, Warning));
        prop_assert!(!kept.is_empty());
        prop_assert_eq!(
            kept.iter().any(|node| !node.starts_with('2')),
            rows.iter().any(|(_, status)| *status < 2)
        );
    }
}
