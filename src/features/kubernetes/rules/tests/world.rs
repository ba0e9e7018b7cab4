//! A replica, with an API server and a catalog that respond at once.

use crate::rules::objects::{IDENTITY_PATH, KubeResource};
use crate::rules::{
    CatalogSync, KubeFailure, KubeResponse, SyncAction, SyncEnd, SyncEvent, SyncNotice,
    SyncOptions, SyncRequestId,
};
use muster_client::message::{HttpRequest, HttpResponse};
use muster_model::{Instant, Machine};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) struct World {
    machine: CatalogSync,
    now: Instant,
    pub cluster: &'static str,
    /// By resource and name.
    objects: [BTreeMap<String, Value>; 3],
    watches: [Option<SyncRequestId>; 3],
    /// The requests to the API server that begin so fail with 503.
    pub failing: Option<&'static str>,
    /// `false` for one that ACLs hide.
    pub node: Value,
    pub rows: BTreeMap<String, Value>,
    pub checks: BTreeMap<String, Value>,
    /// A status for the writes that it should fail, if any.
    pub refusal: fn(&[Value]) -> Option<u16>,
    /// The operations that ACLs deny.
    pub is_denied: fn(&Value) -> bool,
    pub has_session: bool,
    pub lock_index: u64,
    /// Another replica's session that holds the lock.
    pub holder: Option<&'static str>,
    /// A blocking query on the lock.
    lock_query: Option<SyncRequestId>,
    /// How long each of the next reads of the node's services takes, in seconds. Later ones take no time.
    pub read_times: VecDeque<u64>,
    /// The response to such a read, or its timeout, and when that is due.
    slow_read: Option<(Instant, SyncEvent)>,
    /// The operations of each write that was sent, with its fence.
    pub writes: Vec<Vec<Value>>,
    pub problems: Vec<String>,
    pub end: Option<SyncEnd>,
}

pub(super) fn service(name: &str, spec: Value, annotations: &[(&str, &str)]) -> Value {
    let prefixed =
        |(key, value): &(&str, &str)| (format!("consul.hashicorp.com/{key}"), json!(value));
    let annotations: Value = annotations.iter().map(prefixed).collect();
    json!({"metadata": {"name": name, "namespace": "shop", "annotations": annotations}, "spec": spec})
}

pub(super) fn cluster_ip(name: &str, annotations: &[(&str, &str)]) -> Value {
    let ports = json!([{"name": "http", "port": 80}, {"name": "admin", "port": 81}]);
    service(
        name,
        json!({"type": "ClusterIP", "ports": ports}),
        annotations,
    )
}

/// A slice of the Service whose name precedes the dash, with an address and its readiness for each endpoint.
pub(super) fn slice(name: &str, endpoints: &[(&str, bool)]) -> Value {
    let endpoint = |(address, is_ready): &(&str, bool)| json!({"addresses": [address], "conditions": {"ready": is_ready}, "nodeName": "k1"});
    let labels = json!({"kubernetes.io/service-name": name.split('-').next()});

    json!({
        "metadata": {"name": name, "namespace": "shop", "labels": labels},
        "ports": [{"name": "http", "port": 8080}, {"name": "admin", "port": 8081}],
        "endpoints": Vec::from_iter(endpoints.iter().map(endpoint)),
    })
}

pub(super) fn responded(status: u16, body: &Value) -> Result<HttpResponse, String> {
    Ok(HttpResponse {
        status,
        index: Some(1),
        body: body.to_string().into_bytes(),
        ..HttpResponse::default()
    })
}

impl World {
    pub(super) fn new(options: SyncOptions) -> World {
        World {
            machine: CatalogSync::new(options, 1, Instant::ZERO),
            now: Instant::ZERO,
            cluster: "one",
            objects: Default::default(),
            watches: [None; 3],
            failing: None,
            node: Value::Null,
            rows: BTreeMap::new(),
            checks: BTreeMap::new(),
            refusal: |_| None,
            is_denied: |_| false,
            has_session: false,
            lock_index: 0,
            holder: None,
            lock_query: None,
            read_times: VecDeque::new(),
            slow_read: None,
            writes: Vec::new(),
            problems: Vec::new(),
            end: None,
        }
    }

    /// A replica that has synced `web` with one ready endpoint.
    pub(super) fn synced() -> World {
        let mut world = World::new(SyncOptions::default());
        world.put(KubeResource::Services, cluster_ip("web", &[]));
        world.put(KubeResource::Slices, slice("web-1", &[("10.0.0.1", true)]));
        world.pass(1);

        assert_eq!(world.rows.len(), 1);
        world.writes.clear();
        world
    }

    pub(super) fn restart(&mut self, options: SyncOptions) {
        self.machine = CatalogSync::new(options, 2, self.now);
        self.watches = [None; 3];
        self.end = None;
        self.pass(1);
    }

    /// Lets so many seconds pass.
    pub(super) fn pass(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);

        while self.now < end {
            self.pass_until(self.now + Duration::from_secs(1));

            let now = self.now;
            let due = self.slow_read.take_if(|(at, _)| *at <= now);
            self.feed(due.map(|(_, event)| event));
        }
    }

    fn pass_until(&mut self, end: Instant) {
        while let Some(deadline) = self.machine.poll_timeout().filter(|it| it.at <= end) {
            self.now = self.now.max(deadline.at);
            self.machine.handle_timeout(self.now);
            self.feed([]);
        }
        self.now = end;
    }

    pub(super) fn put(&mut self, resource: KubeResource, object: Value) {
        let name = object["metadata"]["name"].to_string();
        self.objects[resource as usize].insert(name, object.clone());
        self.send_event(resource, "MODIFIED", object);
    }

    pub(super) fn delete(&mut self, resource: KubeResource, name: &str) {
        let object = self.objects[resource as usize].remove(&json!(name).to_string());
        self.send_event(resource, "DELETED", object.unwrap());
    }

    pub(super) fn send_event(&mut self, resource: KubeResource, kind: &str, mut object: Value) {
        object["metadata"]["resourceVersion"] = "2".into();
        let line = format!("{}\n", json!({"type": kind, "object": object}));

        if let Some(id) = self.watches[resource as usize] {
            let parts = line.as_bytes().chunks(100);
            self.feed(parts.map(|part| SyncEvent::Api(id, KubeResponse::Chunk(part.to_vec()))));
        }
    }

    pub(super) fn cut_watch(&mut self, resource: KubeResource) {
        let id = self.watches[resource as usize].take().unwrap();
        self.feed([SyncEvent::Api(
            id,
            KubeResponse::Failed(KubeFailure::default()),
        )]);
    }

    /// Gives the lock to another replica, and responds to the blocking query on it.
    pub(super) fn hand_lock_to(&mut self, holder: &'static str) {
        self.holder = Some(holder);

        let id = self.lock_query.take().expect("the replica stands by");
        let response = responded(200, &json!([{"Session": holder}]));
        self.feed([SyncEvent::Catalog(id, response)]);
    }

    /// Handles these events, and the responses to all that follows from them.
    pub(super) fn feed(&mut self, events: impl IntoIterator<Item = SyncEvent>) {
        let mut events = VecDeque::from_iter(events);
        loop {
            while let Some(action) = self.machine.poll_output() {
                match action {
                    SyncAction::Api(id, target) => {
                        let parts = self.serve_api(id, &target).into_iter();
                        events.extend(parts.map(|part| SyncEvent::Api(id, part)));
                    }
                    SyncAction::Catalog(id, request, _) if request.target.contains("?index=1&") => {
                        self.lock_query = Some(id);
                    }
                    SyncAction::Catalog(id, request, timeout)
                        if request.target.contains("node-services")
                            && !self.read_times.is_empty() =>
                    {
                        self.read_slowly(id, &request, timeout);
                    }
                    SyncAction::Catalog(id, request, _) => {
                        events.push_back(SyncEvent::Catalog(id, self.serve_agent(&request)));
                    }
                    SyncAction::Log(SyncNotice::Problem(text)) => self.problems.push(text),
                    SyncAction::Log(_) | SyncAction::Cancel(_) => {}
                    SyncAction::End(end) => self.end = Some(end),
                }
            }
            self.machine.check_invariants();

            let Some(event) = events.pop_front() else {
                return;
            };
            self.machine.handle(self.now, event);
        }
    }

    fn read_slowly(&mut self, id: SyncRequestId, request: &HttpRequest, timeout: Duration) {
        let takes = Duration::from_secs(self.read_times.pop_front().unwrap());

        let response = if takes < timeout {
            self.serve_agent(request)
        } else {
            Err("timed out".to_owned())
        };
        let at = self.now + takes.min(timeout);
        self.slow_read = Some((at, SyncEvent::Catalog(id, response)));
    }

    fn serve_api(&mut self, id: SyncRequestId, target: &str) -> Vec<KubeResponse> {
        if self.failing.is_some_and(|it| target.starts_with(it)) {
            let failure = KubeFailure {
                status: Some(503),
                ..KubeFailure::default()
            };
            return vec![KubeResponse::Failed(failure)];
        }

        let mut resources = KubeResource::ALL.into_iter();
        let body = match resources.find(|it| target.starts_with(it.path())) {
            None => {
                assert_eq!(target, IDENTITY_PATH);
                json!({"metadata": {"uid": self.cluster}})
            }
            Some(resource) if target.contains("watch=true") => {
                self.watches[resource as usize] = Some(id);
                return vec![KubeResponse::Opened];
            }
            Some(resource) => json!({
                "kind": format!("{}List", resource.kind()), "metadata": {"resourceVersion": "1"},
                "items": Vec::from_iter(self.objects[resource as usize].values()),
            }),
        };

        let body = KubeResponse::Chunk(body.to_string().into_bytes());
        vec![KubeResponse::Opened, body, KubeResponse::Ended]
    }

    fn serve_agent(&mut self, request: &HttpRequest) -> Result<HttpResponse, String> {
        let body = match Vec::from_iter(request.target.split(['/', '?']))[2..] {
            ["session", verb, ..] => {
                self.has_session = verb != "destroy";
                json!({"ID": "s"})
            }
            ["catalog", ..] => {
                json!({"Node": self.node, "Services": Vec::from_iter(self.rows.values())})
            }
            ["kv", ..] => json!([{"Session": self.holder}]),
            ["health", ..] => self.checks.values().cloned().collect(),
            _ => return self.transact(serde_json::from_slice(&request.body).unwrap()),
        };
        responded(200, &body)
    }

    fn transact(&mut self, ops: Vec<Value>) -> Result<HttpResponse, String> {
        let done = |row: Value| responded(200, &json!({"Results": [row], "Errors": null}));
        let failed = |what: &str| {
            responded(
                409,
                &json!({"Results": null, "Errors": [{"OpIndex": 0, "What": what}]}),
            )
        };

        if let Some(op) = ops[0].get("Node") {
            if op["Verb"] == "cas" {
                self.node = op["Node"].clone();
            }
            return match self.node {
                Value::Null => failed("node doesn't exist"),
                Value::Bool(false) => done(json!({})),
                _ => done(json!({"Node": self.node})),
            };
        }

        if self.holder.is_some() {
            return failed("the lock is held");
        }

        let index = &ops[0]["KV"]["Index"];
        if index.is_null() {
            self.lock_index += 1;
        } else if *index != self.lock_index {
            return failed("the index is stale");
        }
        if ops.len() == 1 {
            return done(json!({"KV": {"ModifyIndex": self.lock_index}}));
        }

        self.writes.push(ops.clone());
        if let Some(status) = (self.refusal)(&ops) {
            return responded(status, &json!("no"));
        }
        if let Some(place) = ops.iter().position(self.is_denied) {
            let error = json!({"OpIndex": place, "What": "Permission denied: no"});
            return responded(409, &json!({"Results": null, "Errors": [error]}));
        }

        for op in &ops {
            let (table, kind, key) = match op.get("Service") {
                Some(_) => (&mut self.rows, "Service", "ID"),
                None => (&mut self.checks, "Check", "CheckID"),
            };
            let row = &op[kind][kind];
            let Some(id) = row[key].as_str() else {
                continue;
            };

            if op[kind]["Verb"] == "set" {
                table.insert(id.to_owned(), row.clone());
            } else {
                table.remove(id);
                self.checks.retain(|_, check| check["ServiceID"] != id);
            }
        }
        self.lock_index += 1;
        done(json!({"KV": {"ModifyIndex": self.lock_index}}))
    }

    /// The address and the port of each instance, and the status of its check.
    pub(super) fn summary(&self) -> Vec<String> {
        let line = |row: &Value| {
            let check = self.checks.values().find(|it| it["ServiceID"] == row["ID"]);
            let status = check.map_or(&Value::Null, |it| &it["Status"]);
            format!(
                "{} {}:{} {status}",
                row["Service"], row["Address"], row["Port"]
            )
            .replace('"', "")
        };

        let mut lines = Vec::from_iter(self.rows.values().map(line));
        lines.sort();
        lines
    }
}
