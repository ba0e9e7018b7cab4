//! The driver between a mock engine on a real socket and a mock agent.

use super::{ContainerRegistrar, ServiceRegistry};
use crate::rules::{HostScripts, RegisteredServices, RegistrarOptions, RegistrationChange};
use muster_config::ContainerRules;
use muster_model::ServiceDefinition;
use muster_runtime::{Runtime, sleep, timeout, tokio::Tokio};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// A mock agent that records its registrations.
#[derive(Clone, Default)]
struct Registry(Arc<Mutex<BTreeMap<String, ServiceDefinition>>>);

impl Registry {
    fn ids(&self) -> Vec<String> {
        self.0
            .lock()
            .expect("no panic while held")
            .keys()
            .cloned()
            .collect()
    }

    /// Waits until exactly these are registered.
    async fn has(&self, ids: &[&str]) {
        let same = async {
            while self.ids() != ids {
                sleep::<Tokio>(Duration::from_millis(5)).await;
            }
        };
        assert!(
            timeout::<Tokio, _>(Duration::from_secs(20), same)
                .await
                .is_ok(),
            "registered are {:?}, not {ids:?}",
            self.ids()
        );
    }
}

impl ServiceRegistry for Registry {
    async fn registered(&self) -> Result<RegisteredServices, String> {
        let mut registered = RegisteredServices::default();
        for (id, definition) in &*self.0.lock().expect("no panic while held") {
            registered.add("me", id, &definition.spec.meta, |_| None);
        }
        Ok(registered)
    }

    async fn apply(
        &self,
        changes: Vec<RegistrationChange>,
    ) -> Result<Vec<(String, String)>, String> {
        let mut services = self.0.lock().expect("no panic while held");
        for change in changes {
            match change {
                RegistrationChange::Register(definition) => {
                    drop(services.insert(definition.spec.id.clone(), *definition))
                }
                RegistrationChange::Deregister(id) => drop(services.remove(&id)),
                RegistrationChange::Report { .. } => {}
            }
        }
        Ok(Vec::new())
    }
}

/// A mock engine with named containers and open event streams.
#[derive(Clone)]
struct Engine {
    path: PathBuf,
    names: Arc<Mutex<Vec<&'static str>>>,
    streams: Arc<Mutex<Vec<UnixStream>>>,
}

impl Engine {
    fn new(test: &str, names: &[&'static str]) -> Engine {
        let path =
            std::env::temp_dir().join(format!("muster-containers-{test}-{}", std::process::id()));
        Engine {
            path,
            names: Arc::new(Mutex::new(names.to_vec())),
            streams: Arc::default(),
        }
    }

    /// Serves until the task is aborted.
    fn serve(&self) -> <Tokio as Runtime>::JoinHandle<()> {
        let _ = std::fs::remove_file(&self.path);
        let (listener, engine) = (UnixListener::bind(&self.path).expect("binds"), self.clone());
        Tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.expect("accepts");
                let mut request = vec![0; 4096];
                let n = stream.read(&mut request).await.expect("reads");
                let request = String::from_utf8_lossy(&request[..n]).into_owned();
                let target = request
                    .split(' ')
                    .nth(1)
                    .expect("a request line")
                    .to_owned();
                if target.starts_with("/v1.41/events") {
                    stream
                        .write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n")
                        .await
                        .expect("writes");
                    engine
                        .streams
                        .lock()
                        .expect("no panic while held")
                        .push(stream);
                    continue;
                }
                let body = engine.answer(&target);
                let head = format!(
                    "HTTP/1.1 {} Said\r\nContent-Length: {}\r\n\r\n",
                    if body.is_empty() { 404 } else { 200 },
                    body.len()
                );
                stream
                    .write_all(format!("{head}{body}").as_bytes())
                    .await
                    .expect("writes");
            }
        })
    }

    fn answer(&self, target: &str) -> String {
        let names = self.names.lock().expect("no panic while held");
        match target {
            "/version" => r#"{"ApiVersion":"1.41","MinAPIVersion":"1.12"}"#.to_owned(),
            list if list.starts_with("/v1.41/containers/json?") => {
                let listed: Vec<String> = names
                    .iter()
                    .map(|name| format!(r#"{{"Id":"{name}"}}"#))
                    .collect();
                format!("[{}]", listed.join(","))
            }
            _ => {
                let name = target
                    .trim_start_matches("/v1.41/containers/")
                    .trim_end_matches("/json");
                let described = format!(
                    r#"{{"Id":"{name}","Name":"/{name}","State":{{"Running":true}},"Config":{{"Image":"web"}},
                    "NetworkSettings":{{"Ports":{{"80/tcp":[{{"HostIp":"","HostPort":"8000"}}]}}}}}}"#
                );
                if names.contains(&name) {
                    described
                } else {
                    String::new()
                }
            }
        }
    }

    /// Sets the running containers, and sends an event to all listeners.
    async fn run(&self, names: &[&'static str], reported: &str) {
        *self.names.lock().expect("no panic while held") = names.to_vec();
        let mut streams = std::mem::take(&mut *self.streams.lock().expect("no panic while held"));
        for stream in &mut streams {
            let event =
                format!(r#"{{"Type":"container","Action":"start","Actor":{{"ID":"{reported}"}}}}"#);
            stream.write_all(event.as_bytes()).await.expect("writes");
        }
        self.streams
            .lock()
            .expect("no panic while held")
            .extend(streams);
    }
}

/// Registers the containers of this engine.
fn registrar(engine: &Engine, registry: &Registry) -> ContainerRegistrar<Registry> {
    let options = RegistrarOptions {
        rules: ContainerRules::default(),
        host: "host".to_owned(),
        host_address: "10.0.0.1".parse().expect("an address"),
        registrar: "me".to_owned(),
        scripts: HostScripts::Refused,
    };
    ContainerRegistrar {
        socket: engine.path.clone(),
        options,
        registry: registry.clone(),
    }
}

#[test]
fn an_engine_that_ends_each_stream_at_once_is_asked_less_and_less_often() {
    Tokio::block_on(async {
        let (engine, registry) = (Engine::new("cut", &["a"]), Registry::default());
        let serving = engine.serve();
        let start = Tokio::now();
        let registering = Tokio::spawn(registrar(&engine, &registry).run::<Tokio>());
        for _ in 0..4 {
            while engine
                .streams
                .lock()
                .expect("no panic while held")
                .pop()
                .is_none()
            {
                sleep::<Tokio>(Duration::from_millis(5)).await;
            }
        }
        let took = Tokio::now().since(start);
        assert!(
            took >= Duration::from_millis(250 + 500 + 1000),
            "four connections within {took:?}"
        );
        registry.has(&["host:a:80"]).await;
        Tokio::abort(&serving);
        Tokio::abort(&registering);
        std::fs::remove_file(&engine.path).expect("removes");
    });
}

#[test]
fn containers_come_and_go_and_so_may_the_engine() {
    Tokio::block_on(async {
        let (engine, registry) = (Engine::new("follow", &["a"]), Registry::default());
        let registrar = registrar(&engine, &registry);
        // The engine starts after the agent.
        let registering = Tokio::spawn(registrar.run::<Tokio>());
        sleep::<Tokio>(Duration::from_millis(50)).await;
        let serving = engine.serve();
        registry.has(&["host:a:80"]).await;
        engine.run(&["a", "b"], "b").await;
        registry.has(&["host:a:80", "host:b:80"]).await;
        engine.run(&["b"], "a").await;
        registry.has(&["host:b:80"]).await;
        Tokio::abort(&serving);
        engine.streams.lock().expect("no panic while held").clear();
        engine
            .names
            .lock()
            .expect("no panic while held")
            .clone_from(&vec!["b", "c"]);
        let serving = engine.serve();
        registry.has(&["host:b:80", "host:c:80"]).await;
        Tokio::abort(&serving);
        Tokio::abort(&registering);
        std::fs::remove_file(&engine.path).expect("removes");
    });
}
