//! An address and a port come from the same network, on Docker and on Podman.

use super::{container, options, problem, read, services, shown, with, with_rules};
use crate::rules::{
    Container, RegisteredServices, Registrar, RegistrarInput, RegistrarOptions, RegistrarOutput,
    RegistrationChange, services_of,
};
use muster_model::{Instant, Machine, Probe};
use serde_json::{Value, json};

const WEB: [(&str, u16); 1] = [("80/tcp", 8000)];

/// A container that exposes port 80 and publishes nothing.
fn in_network(mode: &str, networks: Value) -> Value {
    let web = with(
        container("web", "web", &[("80/tcp", 0)], &[]),
        "/HostConfig/NetworkMode",
        json!(mode),
    );
    with(
        web,
        "/NetworkSettings",
        json!({"Ports": {}, "Networks": networks}),
    )
}

fn with_ip() -> RegistrarOptions {
    with_rules(|rules| rules.ip = Some("10.9.9.9".parse().expect("an address")))
}

#[test]
fn a_container_without_a_network_has_no_services() {
    let none = in_network("none", json!({"none": {"IPAddress": ""}}));
    let guest = read(in_network("container:abc", json!({})));
    for options in [
        options(),
        with_ip(),
        with_rules(|rules| rules.internal = true),
    ] {
        assert_eq!(services(none.clone(), &options), []);
        assert_eq!(
            services(in_network("bridge", json!({})), &options),
            [],
            "disconnected"
        );
        assert_eq!(
            services_of(&guest, None, &options),
            [],
            "the owner has stopped"
        );
        assert_eq!(services_of(&guest, Some(&read(none.clone())), &options), []);
    }
}

#[test]
fn an_unpublished_port_is_never_at_the_hosts_address() {
    let macvlan = in_network("lan", json!({"lan": {"IPAddress": "192.168.1.7"}}));
    assert_eq!(
        shown(&services(macvlan, &with_ip())),
        ["hostname:web:80 web 192.168.1.7:80"]
    );
    assert_eq!(
        services(
            in_network("bridge", json!({"podman": {"IPAddress": "10.88.0.2"}})),
            &options()
        ),
        []
    );
    let named = container("web", "web", &[("80/tcp", 0)], &["SERVICE_NETWORK=bridge"]);
    assert_eq!(
        shown(&services(named, &with_ip())),
        ["hostname:web:80 web 172.17.0.2:80"]
    );
}

#[test]
fn a_label_with_the_containers_address_goes_with_its_own_port() {
    let web = with(
        container("web", "web", &WEB, &[]),
        "/Config/Labels",
        json!({"ip": "172.17.0.2/16"}),
    );
    assert_eq!(
        shown(&services(
            web,
            &with_rules(|rules| rules.ip_label = "ip".to_owned())
        )),
        ["hostname:web:80 web 172.17.0.2:80"]
    );
}

#[test]
fn a_port_on_loopback_is_the_last_choice_and_stays_there() {
    let published = |bindings: Value| {
        with(
            container("web", "web", &WEB, &[]),
            "/NetworkSettings/Ports/80~1tcp",
            bindings,
        )
    };
    let (local, all) = (
        json!({"HostIp": "127.0.0.1", "HostPort": "1"}),
        json!({"HostIp": "", "HostPort": "2"}),
    );
    assert_eq!(
        shown(&services(published(json!([local, all])), &with_ip())),
        ["hostname:web:80 web 10.9.9.9:2"]
    );
    assert_eq!(
        shown(&services(published(json!([local])), &with_ip())),
        ["hostname:web:80 web 127.0.0.1:1"]
    );
}

#[test]
fn a_swarm_task_is_not_registered_in_the_routing_mesh() {
    let task = in_network(
        "default",
        json!({"ingress": {"IPAddress": "10.0.0.5"}, "shop": {"IPAddress": "10.0.1.5"}}),
    );
    assert_eq!(
        shown(&services(task, &with_rules(|rules| rules.internal = true))),
        ["hostname:web:80 web 10.0.1.5:80"]
    );
}

#[test]
fn a_pods_port_belongs_to_the_member_that_serves_it() {
    let infra = read(container(
        "pod-infra",
        "localhost/podman-pause:4.3.1-0",
        &WEB,
        &[],
    ));
    assert_eq!(services_of(&infra, None, &options()), []);
    let member = |image: &str, ports: &[&str], env: &[&str]| {
        let member = read(with(
            container("m", image, &WEB, env),
            "/HostConfig/NetworkMode",
            json!("container:pod-infra"),
        ));
        let member = Container {
            image_ports: Some(ports.iter().map(|port| (*port).to_owned()).collect()),
            ..member
        };
        shown(&services_of(&member, Some(&infra), &options()))
    };
    assert_eq!(
        member("nginx", &["80/tcp"], &[]),
        ["hostname:m:80 nginx 192.168.1.102:8000"]
    );
    assert_eq!(
        member("redis", &["6379/tcp"], &["SERVICE_NAME=cache"]),
        [""; 0]
    );
    assert_eq!(member("job", &[], &[]), [""; 0]);
    assert_eq!(
        member("app", &[], &["SERVICE_NAME=shop"]),
        ["hostname:m:80 shop 192.168.1.102:8000"]
    );
    assert_eq!(
        member("app", &["3000/tcp"], &["SERVICE_80_NAME=shop"]),
        ["hostname:m:80 shop 192.168.1.102:8000"]
    );
}

#[test]
fn a_udp_service_is_checked_at_its_containers_tcp_port_or_not_at_all() {
    let env = ["SERVICE_CHECK_TCP=true"];
    let both = services(
        container("dns", "dns", &[("53/tcp", 1053), ("53/udp", 2053)], &env),
        &options(),
    );
    assert_eq!(
        both[1].definition.checks[0].probe,
        Probe::Tcp {
            addr: "192.168.1.102:1053".to_owned(),
            tls: None
        }
    );
    let alone = services(
        container("dns", "dns", &[("53/udp", 2053)], &env),
        &options(),
    );
    assert_eq!(alone[0].definition.checks, []);
    assert!(
        problem(&alone[0]).contains("SERVICE_CHECK_TCP"),
        "{}",
        problem(&alone[0])
    );
}

#[test]
fn an_agents_own_container_is_not_taken_for_the_host() {
    let mut registrar = Registrar::new(RegistrarOptions {
        host_address: "172.17.0.9".parse().expect("an address"),
        ..options()
    });
    let listed = json!([{"Id": "web"}, {"Id": "agent", "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.9"}}}}]);
    let (now, mut inputs) = (Instant::ZERO, vec![RegistrarInput::Connected]);
    let (mut warnings, mut registered) = (Vec::new(), Vec::new());
    while let Some(input) = inputs.pop() {
        registrar.handle(now, input);
        let mut outputs: Vec<_> = std::iter::from_fn(|| registrar.poll_output()).collect();
        registrar.handle_timeout(now);
        outputs.extend(std::iter::from_fn(|| registrar.poll_output()));
        for output in outputs {
            match output {
                RegistrarOutput::Compare { round } => {
                    let listed = serde_json::from_value(listed.clone()).expect("a list");
                    inputs.push(RegistrarInput::Compared {
                        round,
                        found: Some((listed, RegisteredServices::default())),
                    });
                }
                // The agent's own container is never inspected: the list must be enough.
                RegistrarOutput::Inspect {
                    container: id,
                    look,
                } if id == "web" => {
                    let found = Ok(Some(Box::new(read(container("web", "web", &WEB, &[])))));
                    inputs.push(RegistrarInput::Inspected {
                        container: id,
                        look,
                        found,
                    });
                }
                RegistrarOutput::Inspect { .. } => {}
                RegistrarOutput::Apply(changes) => registered.extend(changes),
                RegistrarOutput::Warn(text) => warnings.push(text),
            }
        }
    }
    let [RegistrationChange::Register(web)] = &registered[..] else {
        panic!("{registered:?}")
    };
    assert_eq!(
        (web.spec.address.as_str(), web.spec.port),
        ("172.17.0.2", 80)
    );
    assert!(
        matches!(&warnings[..], [only] if only.contains("-advertise")),
        "{warnings:?}"
    );
}
