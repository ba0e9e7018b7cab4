//! The examples of registrator's manual.

use super::{attributes, container, options, services, shown, with};
use serde_json::json;

const REDIS: &str = "hostname:redis.0:6379 redis 192.168.1.102:10000";
const DB: &str = "hostname:redis.0:6379 db 192.168.1.102:10000 master|backups";

#[test]
fn a_single_service_with_defaults() {
    let found = services(
        container("redis.0", "progrium/redis", &[("6379/tcp", 10_000)], &[]),
        &options(),
    );
    assert_eq!(shown(&found), [REDIS]);
    assert_eq!(attributes(&found[0]), []);
}

#[test]
fn a_single_service_with_metadata() {
    let env = [
        "SERVICE_NAME=db",
        "SERVICE_TAGS=master,backups",
        "SERVICE_REGION=us2",
    ];
    let found = services(
        container("redis.0", "progrium/redis", &[("6379/tcp", 10_000)], &env),
        &options(),
    );
    assert_eq!(shown(&found), [DB]);
    assert_eq!(attributes(&found[0]), [("region", "us2")]);
}

#[test]
fn a_comma_with_a_backslash_belongs_to_its_tag() {
    let env = [
        "SERVICE_NAME=db",
        r"SERVICE_TAGS=/(;\,:-_)/",
        "SERVICE_REGION=us2",
    ];
    let found = services(
        container("redis.0", "progrium/redis", &[("6379/tcp", 10_000)], &env),
        &options(),
    );
    assert_eq!(found[0].definition.spec.tags, ["/(;,:-_)/"]);
}

#[test]
fn multiple_services_with_defaults() {
    let found = services(
        container(
            "nginx.0",
            "progrium/nginx",
            &[("443/tcp", 4443), ("80/tcp", 8000)],
            &[],
        ),
        &options(),
    );
    let expected = [
        "hostname:nginx.0:80 nginx-80 192.168.1.102:8000",
        "hostname:nginx.0:443 nginx-443 192.168.1.102:4443",
    ];
    assert_eq!(shown(&found), expected);
}

#[test]
fn multiple_services_with_metadata() {
    let env = [
        "SERVICE_443_NAME=https",
        "SERVICE_443_ID=https.12345",
        "SERVICE_443_SNI=enabled",
        "SERVICE_80_NAME=http",
        "SERVICE_TAGS=www",
    ];
    let found = services(
        container(
            "nginx.0",
            "progrium/nginx",
            &[("443/tcp", 4443), ("80/tcp", 8000)],
            &env,
        ),
        &options(),
    );
    assert_eq!(
        shown(&found),
        [
            "hostname:nginx.0:80 http 192.168.1.102:8000 www",
            "https.12345 https 192.168.1.102:4443 www"
        ]
    );
    assert_eq!(
        (attributes(&found[0]), attributes(&found[1])),
        (vec![], vec![("sni", "enabled")])
    );
}

#[test]
fn labels_define_metadata_too() {
    let labels =
        json!({"SERVICE_NAME": "db", "SERVICE_TAGS": "master,backups", "SERVICE_REGION": "us2"});
    let redis = container("redis.0", "dockerfile/redis", &[("6379/tcp", 10_000)], &[]);
    let found = services(with(redis, "/Config/Labels", labels), &options());
    assert_eq!(shown(&found), [DB]);
    assert_eq!(attributes(&found[0]), [("region", "us2")]);
}

#[test]
fn neither_a_check_nor_a_credential_of_the_environment_becomes_metadata() {
    let env = [
        "SERVICE_CHECK_CMD=redis-cli -a hunter2 ping",
        "SERVICE_PASSWORD=hunter2",
        "SERVICE_UPSTREAM=redis://:hunter2@db",
        "SERVICE_REGION=us2",
    ];
    let labels = json!({"SERVICE_KEY": "public", "SERVICE_CHECK_SCRIPT": "probe hunter2"});
    let redis = container("redis.0", "progrium/redis", &[("6379/tcp", 10_000)], &env);
    let found = services(with(redis, "/Config/Labels", labels), &options());

    let meta = &found[0].definition.spec.meta;
    assert!(!format!("{meta:?}").contains("hunter2"), "{meta:?}");
    assert_eq!([&meta["key"], &meta["region"]], ["public", "us2"]);
    for name in ["SERVICE_PASSWORD", "SERVICE_UPSTREAM"] {
        assert!(meta["docker-problem"].contains(name), "{meta:?}");
    }
}
