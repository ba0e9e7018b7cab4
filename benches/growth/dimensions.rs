//! The dimensions in which a cluster grows. Each fills a new agent, then measures one small change.

use super::agent::{Agent, Connection, Usage};
use serde_json::{Value, json};

pub struct Dimension {
    pub name: &'static str,
    /// Units at 1x.
    pub base: usize,
    /// Starts a server with the given number of units.
    fill: fn(usize) -> FilledServer,
}

struct FilledServer {
    server: Agent,
    /// Bytes per unit.
    memory: f64,
    /// Makes the change with this number.
    change: Box<dyn FnMut(usize)>,
}

#[derive(Debug)]
pub struct Growth {
    /// Bytes per unit.
    pub memory: f64,
    pub change: Usage,
}

impl Dimension {
    /// Interleaves the servers, in `turns` of `changes` each. Measured sequentially, their times would differ up to
    /// twofold with the host's load.
    pub fn measure<const N: usize>(
        &self,
        units: [usize; N],
        turns: usize,
        changes: usize,
    ) -> [Growth; N] {
        let mut trials = units.map(|units| ((self.fill)(units), Vec::new()));
        for turn in 0..turns {
            for (FilledServer { server, change, .. }, costs) in &mut trials {
                // Not counted: caches are cold after the turns of the others.
                let first = turn * (changes + 1);
                change(first);
                costs.push(server.cost_of(changes, |number| change(first + 1 + number)));
            }
        }
        trials.map(|(filled, mut costs)| {
            costs.sort_by(|a, b| a.micros.total_cmp(&b.micros));
            let mean = |of: fn(&Usage) -> f64| costs.iter().map(of).sum::<f64>() / turns as f64;
            let (rows, bytes, entries) = (
                mean(|it| it.rows),
                mean(|it| it.bytes),
                mean(|it| it.entries),
            );
            Growth {
                memory: filled.memory,
                change: Usage {
                    micros: costs[turns / 2].micros,
                    rows,
                    bytes,
                    entries,
                },
            }
        })
    }
}

pub const DIMENSIONS: [Dimension; 12] = [
    Dimension {
        name: "keys",
        base: 10_000,
        fill: keys,
    },
    Dimension {
        name: "services",
        base: 100,
        fill: services,
    },
    Dimension {
        name: "instances",
        base: 100,
        fill: instances,
    },
    Dimension {
        name: "instances, one watched by its tag",
        base: 100,
        fill: tagged_instance,
    },
    Dimension {
        name: "the same, with a token that sees one node",
        base: 100,
        fill: hidden_instances,
    },
    Dimension {
        name: "the same at a client agent: the server",
        base: 100,
        fill: |count| followed_instances(count, false),
    },
    Dimension {
        name: "the same at a client agent: that agent",
        base: 100,
        fill: |count| followed_instances(count, true),
    },
    Dimension {
        name: "instances, with a filter on all services",
        base: 100,
        fill: filtered_catalog,
    },
    Dimension {
        name: "watchers",
        base: 100,
        fill: watchers,
    },
    Dimension {
        name: "sessions",
        base: 100,
        fill: sessions,
    },
    Dimension {
        name: "checks",
        base: 100,
        fill: checks,
    },
    Dimension {
        name: "followed services",
        base: 50,
        fill: followed_services,
    },
];

fn memory_each(agent: &Agent, units: usize, fill: impl FnOnce()) -> f64 {
    let before = agent.memory();
    fill();
    agent.settle();
    (agent.memory() - before) / units as f64
}

pub fn fill_keys(agent: &Agent, count: usize) {
    let set = |key| json!({"KV": {"Verb": "set", "Key": format!("app/{key:07}"), "Value": "eHh4".repeat(33)}});
    agent.put_all(count / 50, |batch| {
        (
            "/v1/txn".to_owned(),
            (batch * 50..batch * 50 + 50).map(set).collect(),
        )
    });
}

pub fn instance(service: &str, number: usize, port: usize) -> (String, Value) {
    let id = format!("{service}-{number}");
    let check = json!({"CheckID": id, "Name": "alive", "ServiceID": id, "Status": "passing"});
    let service = json!({"ID": id, "Service": service, "Port": port});
    (
        "/v1/catalog/register".to_owned(),
        json!({"Node": format!("n{}", number / 20), "Address": "10.0.0.1", "Service": service, "Check": check}),
    )
}

/// Fills a server with `count` requests. A change is one more request.
fn of_requests(
    count: usize,
    fill: fn(usize) -> (String, Value),
    change: impl Fn(usize) -> (String, Value) + 'static,
) -> FilledServer {
    let server = Agent::server();
    let (memory, mut writer) = (
        memory_each(&server, count, || server.put_all(count, fill)),
        server.connect(),
    );
    FilledServer {
        server,
        memory,
        change: Box::new(move |number| drop(writer.put(change(number)))),
    }
}

fn keys(count: usize) -> FilledServer {
    let server = Agent::server();
    let (memory, mut writer) = (
        memory_each(&server, count, || fill_keys(&server, count)),
        server.connect(),
    );
    let change = move |n: usize| {
        drop(writer.put((format!("/v1/kv/app/{:07}", n * 7_919 % count), json!(n))))
    };
    FilledServer {
        server,
        memory,
        change: Box::new(change),
    }
}

fn services(count: usize) -> FilledServer {
    fn service(number: usize, port: usize) -> (String, Value) {
        (
            "/v1/agent/service/register".to_owned(),
            json!({"Name": format!("s{number}"), "Port": port, "Check": {"TTL": "1h"}}),
        )
    }
    of_requests(
        count,
        |number| service(number, 1),
        move |n| service(n % count, n + 2),
    )
}

fn instances(count: usize) -> FilledServer {
    of_requests(
        count,
        |number| instance("web", number, 1),
        move |n| instance("web", n % count, n + 2),
    )
}

fn sessions(count: usize) -> FilledServer {
    let create = |_| ("/v1/session/create".to_owned(), json!({"TTL": "1h"}));
    of_requests(count, create, create)
}

fn checks(count: usize) -> FilledServer {
    fn check(number: usize, output: usize) -> (String, Value) {
        let (path, mut body) = instance(&format!("s{}", number / 10), number / 10, 1);
        (body["Check"]["CheckID"], body["Check"]["Output"]) =
            (json!(format!("c{number}")), json!(output.to_string()));
        (path, body)
    }
    of_requests(
        count,
        |number| check(number, 0),
        move |n| check(n % count, n + 1),
    )
}

/// Changes the instance of `s0` tagged `primary`, and waits until `reader`, which queries its health with `params`,
/// sees the update. Keeps `needed` alive.
fn watched_change(
    mut writer: Connection,
    mut reader: Connection,
    params: &str,
    needed: impl Sized + 'static,
) -> Box<dyn FnMut(usize)> {
    let path = format!("/v1/health/service/s0?{params}");
    let mut index = reader.get(&path).index;
    Box::new(move |n| {
        let _kept = &needed;
        reader.send("GET", &format!("{path}&index={index}"), "");
        let (register, mut body) = instance("s0", 0, n + 2);
        body["Service"]["Tags"] = json!(["primary"]);
        writer.put((register, body));
        index = reader.receive().ok().index;
    })
}

fn tagged_instance(count: usize) -> FilledServer {
    let server = Agent::server();
    let memory = memory_each(&server, count, || {
        server.put_all(count, |number| instance("s0", number, 1))
    });
    FilledServer {
        change: watched_change(server.connect(), server.connect(), "tag=primary", ()),
        server,
        memory,
    }
}

/// A server with ACLs, and the parameter for a token that may read `s0` on the node `n0` alone.
pub fn server_with_acls() -> (Agent, String) {
    let acls = r#"acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", default = "root" } }"#;
    let server = Agent::start(&["-server", "-bootstrap", "-hcl", acls]);
    let rules = r#"service "s0" { policy = "read" } node "n0" { policy = "read" }"#;
    server.connect().put((
        "/v1/acl/policy".to_owned(),
        json!({"Name": "one-node", "Rules": rules}),
    ));
    let token = server.connect().put((
        "/v1/acl/token".to_owned(),
        json!({"Policies": [{"Name": "one-node"}]}),
    ));
    let token: Value = serde_json::from_slice(&token.body).expect("JSON");
    (
        server,
        format!("token={}", token["SecretID"].as_str().expect("a secret")),
    )
}

fn hidden_instances(count: usize) -> FilledServer {
    let (server, token) = server_with_acls();
    let memory = memory_each(&server, count, || {
        server.put_all(count, |number| instance("s0", number, 1))
    });
    FilledServer {
        change: watched_change(
            server.connect(),
            server.connect(),
            &format!("tag=primary&{token}"),
            (),
        ),
        server,
        memory,
    }
}

fn followed_instances(count: usize, measures_client: bool) -> FilledServer {
    let server = Agent::server();
    server.put_all(count, |number| instance("s0", number, 1));
    let client = Agent::client_of(&server);
    let (mut reader, writer) = (client.connect(), server.connect());
    let (measured, other) = if measures_client {
        (client, server)
    } else {
        (server, client)
    };
    let memory = memory_each(&measured, count, || {
        drop(reader.get("/v1/health/service/s0?cached&tag=primary"))
    });
    FilledServer {
        change: watched_change(writer, reader, "cached&tag=primary", other),
        server: measured,
        memory,
    }
}

fn filtered_catalog(count: usize) -> FilledServer {
    let server = Agent::server();
    let memory = memory_each(&server, count, || {
        server.put_all(count, |number| instance(&format!("s{number}"), number, 1))
    });
    let (mut writer, mut reader, path) = (
        server.connect(),
        server.connect(),
        "/v1/catalog/services?filter=ServicePort==2",
    );
    let mut index = reader.get(path).index;
    let change = move |n| {
        reader.send("GET", &format!("{path}&index={index}"), "");
        writer.put(instance("s0", 0, 2 + n % 2));
        index = reader.receive().ok().index;
    };
    FilledServer {
        server,
        memory,
        change: Box::new(change),
    }
}

fn watchers(count: usize) -> FilledServer {
    let (server, mut open) = (Agent::server(), Vec::new());
    server.connect().put(instance("s0", 0, 1));
    let index = server.connect().get("/v1/health/service/s0").index;
    let memory = memory_each(&server, count, || {
        open = server.open_watchers(count, |n| format!("/v1/health/service/w{n}?index={index}"))
    });
    FilledServer {
        change: watched_change(server.connect(), server.connect(), "", open),
        server,
        memory,
    }
}

fn followed_services(count: usize) -> FilledServer {
    let server = Agent::server();
    server.put_all(count, |number| instance(&format!("s{number}"), number, 1));
    let client = Agent::client_of(&server);
    let mut reader = client.connect();
    let memory = memory_each(&server, count, || {
        (0..count).for_each(|n| drop(reader.get(&format!("/v1/health/service/s{n}?cached"))))
    });
    FilledServer {
        change: watched_change(server.connect(), reader, "", client),
        server,
        memory,
    }
}
