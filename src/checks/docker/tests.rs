//! The client against mock engines.

use super::{ContainerNews, DockerClient, DockerError, USUAL_SOCKET};
use muster_runtime::{Runtime, tokio::Tokio};
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

/// A mock engine that answers each request by its path.
struct Engine {
    path: PathBuf,
}

impl Engine {
    fn start(test: &str, answer: impl Fn(&str) -> (u16, String) + Send + 'static) -> Engine {
        let path =
            std::env::temp_dir().join(format!("muster-engine-{test}-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path).expect("binds");
        drop(Tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.expect("accepts");
                let mut request = vec![0; 4096];
                let n = stream.read(&mut request).await.expect("reads");
                let request = String::from_utf8_lossy(&request[..n]).into_owned();
                let target = request.split(' ').nth(1).expect("a request line");
                let (status, body) = answer(target);
                let head = format!(
                    "HTTP/1.1 {status} Said\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                );
                // The client may already have disconnected.
                let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
            }
        }));
        Engine { path }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

fn version(newest: &str, oldest: &str) -> (u16, String) {
    (
        200,
        format!(r#"{{"Version":"x","ApiVersion":"{newest}","MinAPIVersion":"{oldest}"}}"#),
    )
}

#[test]
fn containers_and_networks_are_read_in_the_version_that_was_agreed_on() {
    Tokio::block_on(async {
        let engine = Engine::start("reads", |target| {
            match target {
            "/version" => version("1.41", "1.12"),
            list if list.starts_with("/v1.41/containers/json?filters=") && list.contains("paused") => {
                (200, r#"[{"Id":"aa","Names":["/web"],"State":"running","Status":"Up 2 minutes (healthy)"}]"#.into())
            }
            "/v1.41/containers/aa/json" => (200, r#"{"Id":"aa","Name":"/web","State":{"Running":true},"Config":{"Env":null}}"#.into()),
            "/v1.41/networks" => {
                let bridge = r#"{"Name":"bridge","Driver":"bridge","IPAM":{"Config":[{"Subnet":"172.17.0.0/16","Gateway":"172.17.0.1"}]}}"#;
                (200, format!(r#"[{bridge},{{"Name":"host","Driver":"host","IPAM":{{"Config":null}}}}]"#))
            }
            _ => (404, r#"{"message":"No such container"}"#.into()),
        }
        });
        let docker = DockerClient::<Tokio>::connect(&engine.path)
            .await
            .expect("connects");
        let listed = docker.containers().await.expect("lists");
        assert_eq!(
            listed.iter().map(|one| one.id.as_str()).collect::<Vec<_>>(),
            ["aa"]
        );
        let container = docker
            .container("aa")
            .await
            .expect("answers")
            .expect("is there");
        assert_eq!((container.plain_name(), container.is_up()), ("web", true));
        assert_eq!(docker.container("b/b").await.expect("answers"), None);
        let networks = docker.networks().await.expect("lists");
        let gateways: Vec<_> = networks
            .iter()
            .map(|network| (network.name.as_str(), network.gateways()))
            .collect();
        assert_eq!(
            gateways,
            [
                ("bridge", vec!["172.17.0.1".parse().expect("an address")]),
                ("host", Vec::new())
            ]
        );
    });
}

#[test]
fn an_engine_that_was_exchanged_is_asked_again_which_version_it_speaks() {
    Tokio::block_on(async {
        let upgraded = std::sync::atomic::AtomicBool::new(false);
        let engine = Engine::start("upgrade", move |target| {
            match target {
            "/version" if upgraded.swap(true, std::sync::atomic::Ordering::SeqCst) => version("1.52", "1.44"),
            "/version" => version("1.41", "1.12"),
            list if list.starts_with("/v1.51/containers/json?") => (200, "[]".into()),
            _ => (400, r#"{"message":"client version 1.41 is too old. Minimum supported API version is 1.44"}"#.into()),
        }
        });
        let docker = DockerClient::<Tokio>::connect(&engine.path)
            .await
            .expect("connects");
        assert_eq!(docker.version().to_string(), "1.41");
        assert_eq!(docker.containers().await.expect("lists"), []);
        assert_eq!(docker.version().to_string(), "1.51");
    });
}

#[test]
fn a_stream_of_events_ends_with_an_error() {
    Tokio::block_on(async {
        let engine = Engine::start("events", |target| match target {
            "/version" => version("1.41", "1.12"),
            _ => (
                200,
                r#"{"Type":"container","Action":"start","Actor":{"ID":"aa","Attributes":{}}}"#
                    .into(),
            ),
        });
        let docker = DockerClient::<Tokio>::connect(&engine.path)
            .await
            .expect("connects");
        let mut events = docker.events().await.expect("subscribes");
        assert_eq!(
            events.next().await.expect("an event"),
            ContainerNews {
                container: "aa".to_owned()
            }
        );
        assert!(events.next().await.is_err());
    });
}

#[test]
fn who_cannot_be_talked_to_is_told_with_what_to_do() {
    let refused = |socket: PathBuf| async move {
        DockerClient::<Tokio>::connect(&socket)
            .await
            .expect_err("is no engine")
    };
    Tokio::block_on(async {
        let error = refused("/no/such/socket".into()).await;
        assert!(
            error
                .advice()
                .is_some_and(|advice| advice.contains(USUAL_SOCKET)),
            "{error}"
        );
        for (test, answer) in [("page", "<html>"), ("json", "{}")] {
            let other = Engine::start(test, move |_| (200, answer.into()));
            let error = refused(other.path.clone()).await;
            assert!(
                matches!(error, DockerError::NotDocker { .. }),
                "{test}: {error}"
            );
        }
        let old = Engine::start("old", |_| version("1.20", ""));
        assert!(matches!(
            refused(old.path.clone()).await,
            DockerError::TooOld { .. }
        ));
        let shut = std::env::temp_dir().join(format!("muster-engine-shut-{}", std::process::id()));
        drop(UnixListener::bind(&shut).expect("binds"));
        let error = refused(shut.clone()).await;
        assert!(
            error
                .advice()
                .is_some_and(|advice| advice.contains("running")),
            "{error}"
        );
        std::fs::remove_file(&shut).expect("removes");
    });
    assert!(Path::new(USUAL_SOCKET).is_absolute());
}

#[test]
fn a_member_of_a_pod_comes_with_the_ports_of_its_image() {
    Tokio::block_on(async {
        let member = r#"{"Id":"aa","Image":"sha256:ff","HostConfig":{"NetworkMode":"container:bb"},"NetworkSettings":{"Ports":{"80/tcp":null}}}"#;
        let engine = Engine::start("pod", move |target| match target {
            "/version" => version("1.41", "1.24"),
            "/v1.41/containers/aa/json" => (200, member.into()),
            "/v1.41/images/ff/json" => (
                200,
                r#"{"Id":"sha256:ff","Config":{"ExposedPorts":{"6379/tcp":{}}}}"#.into(),
            ),
            _ => (404, r#"{"message":"no such object"}"#.into()),
        });
        let docker = DockerClient::<Tokio>::connect(&engine.path)
            .await
            .expect("connects");
        let member = docker
            .container("aa")
            .await
            .expect("answers")
            .expect("is there");
        assert_eq!(member.image_ports, Some(["6379/tcp".to_owned()].into()));
    });
}
