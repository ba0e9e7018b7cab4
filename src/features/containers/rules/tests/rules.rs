//! Registrator's rules, with their edge cases.

use super::{attributes, container, options, problem, read, services, shown, with, with_rules};
use crate::rules::{CONTAINER_KEY, services_of};
use serde_json::json;

const WEB: [(&str, u16); 1] = [("80/tcp", 8000)];

fn names(image: &str) -> String {
    services(container("c", image, &WEB, &[]), &options())[0]
        .definition
        .spec
        .name
        .clone()
}

#[test]
fn a_name_is_the_last_part_of_the_image_without_tag_and_digest() {
    for image in [
        "web",
        "web:7",
        "team/web",
        "registry:5000/team/web:7",
        "registry:5000/web@sha256:abc",
        "web:7@sha256:abc",
    ] {
        assert_eq!(names(image), "web", "{image}");
    }
    for id in ["sha256:0123456789abcdef", "0123456789ab"] {
        assert_eq!(
            names(id),
            "c",
            "an image without a name leaves the container's"
        );
    }
}

#[test]
fn only_published_ports_are_services_unless_internal_ones_are_asked_for() {
    let web = container("web", "web", &[("80/tcp", 8000), ("9000/tcp", 0)], &[]);
    assert_eq!(
        shown(&services(web.clone(), &options())),
        ["hostname:web:80 web 192.168.1.102:8000"]
    );
    let internal = with_rules(|rules| rules.internal = true);
    assert_eq!(
        shown(&services(web, &internal)),
        [
            "hostname:web:80 web-80 172.17.0.2:80",
            "hostname:web:9000 web-9000 172.17.0.2:9000"
        ]
    );
}

#[test]
fn what_is_said_of_a_port_is_stronger_and_labels_are_at_equal_strength() {
    let env = [
        "SERVICE_80_NAME=port-env",
        "SERVICE_NAME=env",
        "SERVICE_REGION=env",
        "SERVICE_ZONE=env",
    ];
    let labels = json!({"SERVICE_NAME": "label", "SERVICE_REGION": "label", "SERVICE_80_ZONE": "port-label", "service_zone": "no"});
    let found = services(
        with(
            container("web", "web", &WEB, &env),
            "/Config/Labels",
            labels,
        ),
        &options(),
    );
    assert_eq!(found[0].definition.spec.name, "port-env");
    assert_eq!(
        attributes(&found[0]),
        [("region", "label"), ("zone", "port-label")]
    );
}

#[test]
fn a_name_for_all_ports_gets_the_port_and_one_for_a_port_does_not() {
    let env = ["SERVICE_NAME=all", "SERVICE_443_NAME=tls"];
    let found = services(
        container("web", "web", &[("80/tcp", 8000), ("443/tcp", 4443)], &env),
        &options(),
    );
    assert_eq!(
        found
            .iter()
            .map(|one| one.definition.spec.name.as_str())
            .collect::<Vec<_>>(),
        ["all-80", "tls"]
    );
}

#[test]
fn any_text_ignores_and_an_ignored_port_still_counts() {
    assert_eq!(
        services(
            container("web", "web", &WEB, &["SERVICE_IGNORE=false"]),
            &options()
        ),
        []
    );
    assert_eq!(
        services(
            container("web", "web", &WEB, &["SERVICE_IGNORE="]),
            &options()
        )
        .len(),
        1
    );
    let two = container(
        "web",
        "web",
        &[("80/tcp", 8000), ("443/tcp", 4443)],
        &["SERVICE_443_IGNORE=yes"],
    );
    assert_eq!(
        shown(&services(two, &options())),
        ["hostname:web:80 web-80 192.168.1.102:8000"]
    );
}

#[test]
fn udp_is_in_id_and_tags() {
    let found = services(
        container(
            "dns",
            "dns",
            &[("53/tcp", 53), ("53/udp", 53)],
            &["SERVICE_TAGS=a"],
        ),
        &options(),
    );
    let expected = [
        "hostname:dns:53 dns-53 192.168.1.102:53 a",
        "hostname:dns:53:udp dns-53 192.168.1.102:53 a|udp",
    ];
    assert_eq!(shown(&found), expected);
}

#[test]
fn explicit_asks_for_a_name() {
    let explicit = with_rules(|rules| rules.explicit = true);
    assert_eq!(services(container("web", "web", &WEB, &[]), &explicit), []);
    assert_eq!(
        services(
            container("web", "web", &WEB, &["SERVICE_NAME=x"]),
            &explicit
        )
        .len(),
        1
    );
}

#[test]
fn the_address_is_the_one_that_was_given_or_published_or_the_hosts() {
    let at = |found: &[super::ContainerService]| {
        format!(
            "{}:{}",
            found[0].definition.spec.address, found[0].definition.spec.port
        )
    };
    let published = json!([{"HostIp": "10.0.0.7", "HostPort": "8000"}]);
    let web = with(
        container("web", "web", &WEB, &[]),
        "/NetworkSettings/Ports/80~1tcp",
        published,
    );
    assert_eq!(at(&services(web.clone(), &options())), "10.0.0.7:8000");
    let forced = with_rules(|rules| rules.ip = Some("10.9.9.9".parse().expect("an address")));
    assert_eq!(at(&services(web.clone(), &forced)), "10.9.9.9:8000");
    let labelled = with_rules(|rules| rules.ip_label = "ip".to_owned());
    assert_eq!(
        at(&services(
            with(web.clone(), "/Config/Labels", json!({"ip": "10.1.1.1/24"})),
            &labelled
        )),
        "10.1.1.1:8000"
    );
    assert_eq!(
        at(&services(web, &labelled)),
        "10.0.0.7:8000",
        "without the label nothing changes"
    );
}

#[test]
fn in_the_hosts_network_exposed_ports_are_reached_as_they_are() {
    let web = with(
        container("web", "web", &[("80/tcp", 0)], &[]),
        "/HostConfig/NetworkMode",
        json!("host"),
    );
    let web = with(
        with(web, "/NetworkSettings/Ports", json!({})),
        "/NetworkSettings/Networks",
        json!({"host": {"IPAddress": ""}}),
    );
    let web = with(web, "/NetworkSettings/IPAddress", json!(""));
    assert_eq!(
        shown(&services(web, &options())),
        ["hostname:web:80 web 192.168.1.102:80"]
    );
}

#[test]
fn in_the_network_of_another_container_its_address_counts() {
    let connection = with(
        container("guest", "web", &[("80/tcp", 0)], &[]),
        "/HostConfig/NetworkMode",
        json!("container:abc"),
    );
    let connection = with(
        with(connection, "/NetworkSettings/Ports", json!({})),
        "/NetworkSettings/Networks",
        json!({}),
    );
    let (connection, owner) = (
        read(with(connection, "/NetworkSettings/IPAddress", json!(""))),
        read(container("owner", "pause", &[], &[])),
    );
    let forced = with_rules(|rules| rules.ip = Some("10.9.9.9".parse().expect("an address")));
    for options in [options(), forced] {
        assert_eq!(
            shown(&services_of(&connection, Some(&owner), &options)),
            ["hostname:guest:80 web 172.17.0.2:80"]
        );
    }
}

#[test]
fn in_a_network_of_its_own_a_container_has_its_own_address_and_port() {
    let networks =
        json!({"back": {"IPAddress": "172.19.0.5"}, "front": {"IPAddress": "172.18.0.5"}});
    let on = |env: &[&str]| {
        let web = with(
            container("web", "web", &WEB, env),
            "/HostConfig/NetworkMode",
            json!("front"),
        );
        with(
            with(web, "/NetworkSettings/IPAddress", json!("")),
            "/NetworkSettings/Networks",
            networks.clone(),
        )
    };
    assert_eq!(
        shown(&services(on(&[]), &options())),
        ["hostname:web:80 web 172.18.0.5:80"]
    );
    assert_eq!(
        shown(&services(on(&["SERVICE_NETWORK=back"]), &options())),
        ["hostname:web:80 web 172.19.0.5:80"]
    );
    let lost = services(on(&["SERVICE_NETWORK=none-such"]), &options());
    assert!(
        problem(&lost[0]).contains("SERVICE_NETWORK=\"none-such\""),
        "{}",
        problem(&lost[0])
    );
    let forced = with_rules(|rules| rules.ip = Some("10.9.9.9".parse().expect("an address")));
    assert_eq!(
        shown(&services(on(&[]), &forced)),
        ["hostname:web:80 web 10.9.9.9:8000"]
    );
}

#[test]
fn tags_for_all_services_may_say_something_of_the_container() {
    for (template, tags) in [
        ("a,b", vec!["own", "a", "b"]),
        ("{{ Config.Hostname }},x", vec!["own", "inside", "x"]),
        ("{{.Config.Hostname}}", vec!["own", "inside"]),
        (
            "{% for pair in Config.Env %}{{ pair }}{% endfor %}",
            vec!["own", "SERVICE_TAGS=own"],
        ),
    ] {
        let found = services(
            container("web", "web", &WEB, &["SERVICE_TAGS=own"]),
            &with_rules(|rules| rules.tags = template.to_owned()),
        );
        assert_eq!(found[0].definition.spec.tags, tags, "{template}");
    }
    for template in [
        "{{ Config.Nothing }}",
        "{{",
        "{% for a in range(9999) %}{% for b in range(9999) %}x{% endfor %}{% endfor %}",
    ] {
        let found = services(
            container("web", "web", &WEB, &[]),
            &with_rules(|rules| rules.tags = template.to_owned()),
        );
        assert!(
            problem(&found[0]).starts_with("tags of all services:"),
            "{template}: {}",
            problem(&found[0])
        );
    }
}

#[test]
fn what_cannot_be_metadata_is_left_out_and_told() {
    let long = format!("SERVICE_LONG={}", "x".repeat(600));
    let found = services(
        container(
            "web",
            "web",
            &WEB,
            &["SERVICE_a b=1", "SERVICE_OK=1", &long],
        ),
        &options(),
    );
    assert_eq!(attributes(&found[0]), [("ok", "1")]);
    let problem = problem(&found[0]);
    assert!(
        problem.contains("SERVICE_a b") && problem.contains("SERVICE_LONG") && problem.len() <= 512,
        "{problem}"
    );
}

#[test]
fn metadata_knows_container_and_group() {
    let labels = json!({"com.docker.compose.project": "shop", "com.docker.compose.service": "front", "other": "x"});
    let found = services(
        with(container("web", "web", &WEB, &[]), "/Config/Labels", labels),
        &options(),
    );
    assert_eq!(
        attributes(&found[0]),
        [("compose-project", "shop"), ("compose-service", "front")]
    );
    assert_eq!(
        found[0].definition.spec.meta[CONTAINER_KEY],
        format!("{:0<64}", "web")
    );
}
