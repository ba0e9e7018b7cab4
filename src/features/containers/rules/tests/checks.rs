//! Checks that containers define, and Docker's health status.

use super::{container, options, problem, services, with};
use crate::rules::HostScripts;
use muster_model::{CertificateTrust, CheckDefinition, CheckStatus, Probe};
use serde_json::json;
use std::time::Duration;

fn checks(env: &[&str]) -> (Vec<CheckDefinition>, String) {
    let allowed = crate::rules::RegistrarOptions {
        scripts: HostScripts::Allowed,
        ..options()
    };
    let mut found = services(container("web", "web", &[("80/tcp", 8000)], env), &allowed);
    let service = found.remove(0);
    let problem = problem(&service).to_owned();
    (service.definition.checks, problem)
}

fn probe(env: &[&str]) -> Probe {
    let (mut checks, problem) = checks(env);
    assert_eq!((checks.len(), problem.as_str()), (1, ""), "{env:?}");
    checks.remove(0).probe
}

#[test]
fn an_http_check_asks_the_service_for_a_path() {
    let env = [
        "SERVICE_80_CHECK_HTTP=/health",
        "SERVICE_CHECK_INTERVAL=15s",
        "SERVICE_CHECK_TIMEOUT=1s",
        "SERVICE_CHECK_INITIAL_STATUS=passing",
    ];
    let (found, _) = checks(
        &[
            &env[..],
            &[
                "SERVICE_CHECK_HTTP_METHOD=HEAD",
                "SERVICE_CHECK_DEREGISTER_AFTER=10m",
            ],
        ]
        .concat(),
    );
    let [check] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!(
        (check.id.as_str(), check.name.as_str()),
        ("service:hostname:web:80", "Service 'web' check")
    );
    assert_eq!(
        (check.interval, check.timeout),
        (Duration::from_secs(15), Some(Duration::from_secs(1)))
    );
    assert_eq!(
        (check.initial, check.deregister_after),
        (Some(CheckStatus::Passing), Some(Duration::from_secs(600)))
    );
    let Probe::Http(http) = &check.probe else {
        panic!("{check:?}")
    };
    assert_eq!(
        (http.url.as_str(), http.method.as_str()),
        ("http://192.168.1.102:8000/health", "HEAD")
    );
    let Probe::Http(https) = probe(&[
        "SERVICE_CHECK_HTTPS=x",
        "SERVICE_CHECK_TLS_SKIP_VERIFY=true",
    ]) else {
        panic!("is one")
    };
    assert_eq!(
        (https.url.as_str(), https.tls.trust),
        ("https://192.168.1.102:8000/x", CertificateTrust::Any)
    );
}

#[test]
fn of_several_kinds_the_first_counts() {
    let kinds = [
        ("SERVICE_CHECK_HTTP=/", "http"),
        ("SERVICE_CHECK_HTTPS=/", "http"),
        ("SERVICE_CHECK_CMD=true", "docker"),
        ("SERVICE_CHECK_SCRIPT=true", "script"),
        ("SERVICE_CHECK_TTL=30s", "ttl"),
        ("SERVICE_CHECK_TCP=true", "tcp"),
        ("SERVICE_CHECK_GRPC=true", "grpc"),
    ];
    let env: Vec<&str> = kinds.iter().map(|(variable, _)| *variable).collect();
    for (first, (_, kind)) in kinds.iter().enumerate() {
        assert_eq!(muster_node::local::kind(&probe(&env[first..])), *kind);
    }
    assert_eq!(
        checks(&["SERVICE_CHECK_INTERVAL=5s"]),
        (vec![], String::new())
    );
}

#[test]
fn a_command_runs_in_the_container_and_a_script_beside_the_agent() {
    let Probe::Docker {
        container: id,
        args,
        ..
    } = probe(&["SERVICE_CHECK_CMD=/check.sh -x"])
    else {
        panic!("is one")
    };
    assert_eq!(
        (id, args),
        (
            format!("{:0<64}", "web"),
            vec![
                "/bin/sh".into(),
                "-c".into(),
                "export SERVICE_ADDR=172.17.0.2:80; /check.sh -x".into()
            ]
        )
    );
    let Probe::Script { args } = probe(&["SERVICE_CHECK_SCRIPT=nc $SERVICE_IP $SERVICE_PORT"])
    else {
        panic!("is one")
    };
    assert_eq!(args[2], "nc 192.168.1.102 8000");
    let refused = services(
        container(
            "web",
            "web",
            &[("80/tcp", 8000)],
            &["SERVICE_CHECK_SCRIPT=rm x"],
        ),
        &options(),
    );
    assert_eq!(
        refused[0].definition.checks[0].probe,
        Probe::Ttl {
            ttl: Duration::from_secs(87_600 * 3_600)
        }
    );
    assert!(problem(&refused[0]).contains("enable_script_checks"));
}

#[test]
fn a_variable_that_cannot_be_read_makes_the_service_critical_and_is_named() {
    for variable in [
        "SERVICE_80_CHECK_INTERVAL=soon",
        "SERVICE_CHECK_INTERVAL=0s",
        "SERVICE_CHECK_TIMEOUT=5",
        "SERVICE_CHECK_INITIAL_STATUS=fine",
        "SERVICE_CHECK_DEREGISTER_AFTER=-1m",
    ] {
        let (found, problem) = checks(&["SERVICE_CHECK_HTTP=/", variable]);
        let (name, value) = variable.split_once('=').expect("a pair");
        let [check] = &found[..] else {
            panic!("{variable}: {found:?}")
        };
        assert_eq!(
            (check.id.as_str(), check.initial),
            ("invalid:hostname:web:80", Some(CheckStatus::Critical)),
            "{variable}"
        );
        assert!(check.notes.starts_with(name), "{}", check.notes);
        assert!(
            problem.starts_with(&format!("{name}={value:?} must be ")),
            "{problem}"
        );
    }
}

#[test]
fn dockers_own_health_is_a_check_with_the_last_output() {
    let web = |state: serde_json::Value| {
        with(
            container("web", "web", &[("80/tcp", 8000)], &[]),
            "/State",
            state,
        )
    };
    let health = |status: &str| json!({"Running": true, "Health": {"Status": status, "Log": [{"Output": "old"}, {"Output": "last\n"}]}});
    for (status, stands, says) in [
        ("healthy", CheckStatus::Passing, "last"),
        ("unhealthy", CheckStatus::Critical, "last"),
        (
            "starting",
            CheckStatus::Critical,
            "the container's HEALTHCHECK has not passed yet",
        ),
    ] {
        let found = services(web(health(status)), &options());
        let result = found[0]
            .docker_says
            .as_ref()
            .expect("Docker says something");
        assert_eq!((result.status, result.output.as_str()), (stands, says));
        assert_eq!(found[0].definition.checks[0].id, "docker:hostname:web:80");
    }
    assert_eq!(
        services(web(health("none")), &options())[0].docker_says,
        None
    );
    let paused = services(web(json!({"Running": true, "Paused": true})), &options());
    let result = paused[0]
        .docker_says
        .as_ref()
        .expect("Docker says something");
    assert!(
        result.status == CheckStatus::Critical && result.output.contains("paused"),
        "{result:?}"
    );
}

#[test]
fn https_has_a_method_of_its_own() {
    let Probe::Http(https) = probe(&["SERVICE_CHECK_HTTPS=/", "SERVICE_CHECK_HTTPS_METHOD=HEAD"])
    else {
        panic!("is one")
    };
    assert_eq!(https.method, "HEAD");
}

#[test]
fn a_command_gets_an_ipv6_address_in_brackets() {
    let web = container(
        "web",
        "web",
        &[("80/tcp", 8000)],
        &["SERVICE_CHECK_CMD=true"],
    );
    let web = with(
        web,
        "/NetworkSettings/Networks/bridge",
        json!({"GlobalIPv6Address": "fd00::2"}),
    );
    let Probe::Docker { args, .. } = services(web, &options())
        .remove(0)
        .definition
        .checks
        .remove(0)
        .probe
    else {
        panic!("is one")
    };
    assert_eq!(args[2], "export SERVICE_ADDR='[fd00::2]:80'; true");
}
