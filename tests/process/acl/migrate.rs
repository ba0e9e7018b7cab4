//! Follows `docs/operate/migrate.md` as it is written, from a real Consul and from a Muster cluster in its place.

use super::{Agent, CLOSED, LONG, ROOT, Site, eventually, string, text};
use base64::Engine;
use muster_checker::rounds::Budget;
use muster_checker::{Action, Found, Headers, History, Mode, Operation, Outcome};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

pub(super) const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
pub(super) const APP_RULES: &str = r#"key_prefix "" { policy = "write" } key "secret" { policy = "deny" } session_prefix "" { policy = "write" }"#;
const NOTHING: &Value = &Value::Null;

/// Three old servers, a new one, and the client agent `n5`, which has the service `web`.
struct TwoClusters {
    old: Vec<Agent>,
    new: Agent,
    host: Mutex<Agent>,
    app: String,
    site: Site,
}

pub(super) fn agent(site: &Site, host: u8, program: &PathBuf, flags: &[&str]) -> Agent {
    let tokens = format!("-hcl=acl {{ tokens {{ master = {ROOT:?} agent = {ROOT:?} }} }}");
    let quiet = "-hcl=disable_update_check = true retry_interval = \"1s\" performance { raft_multiplier = 3 }";
    let mut agent = site.agent(host, &[&[CLOSED, &tokens, quiet], flags].concat());
    agent.program.clone_from(program);
    agent.started()
}

pub(super) fn await_leader(agent: &Agent) {
    agent.until("it serves", || {
        agent.leader().is_some() && agent.ask(ROOT, "GET /v1/acl/token/self", "").status == 200
    });
}

impl TwoClusters {
    fn start(test: &str, consul: PathBuf) -> TwoClusters {
        let site = Site::new(test);
        let join = format!("-retry-join={}", site.address(1));
        let old: Vec<Agent> = (1..=3)
            .map(|host| {
                agent(
                    &site,
                    host,
                    &consul,
                    &["-server", "-bootstrap-expect=3", &join],
                )
            })
            .collect();
        let new = agent(
            &site,
            4,
            &MUSTER.into(),
            &["-server", "-bootstrap-expect=1"],
        );
        old.iter().chain([&new]).for_each(await_leader);
        let host = agent(&site, 5, &consul, &[&join]);
        await_leader(&host);
        for (name, program) in [("consul", consul), ("muster", MUSTER.into())] {
            std::os::unix::fs::symlink(program, site.folder.join(name)).expect("a link");
        }
        let discovery = json!({"Name": "dns", "Rules": r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#});
        host.must(ROOT, "PUT /v1/acl/policy", &discovery);
        host.must(
            ROOT,
            "PUT /v1/acl/token/00000000-0000-0000-0000-000000000002",
            &json!({"Policies": [{"Name": "dns"}]}),
        );
        host.must(
            ROOT,
            "PUT /v1/agent/service/register",
            &json!({"Name": "web", "Port": 80, "Check": {"TCP": new.http, "Interval": "2s"}}),
        );
        host.must(
            ROOT,
            "POST /v1/query",
            &json!({"Name": "front", "Service": {"Service": "web"}}),
        );
        host.must(ROOT, "PUT /v1/kv/counter", &json!(0));
        old[0].until("web is healthy", || {
            old[0].resolves("web.service.consul", 1).1
        });
        // A session needs this check. The leader registers it, possibly after the agent's services.
        old[0].until("the host has its serfHealth check", || {
            old[0].has("/v1/health/node/n5", "serfHealth")
        });
        TwoClusters {
            app: host.token(APP_RULES).secret,
            old,
            new,
            host: Mutex::new(host),
            site,
        }
    }

    fn run(&self, line: &str) {
        let mut host = self.host.lock().expect("no panic");
        if let Some(program) = line.strip_prefix("systemctl start ") {
            let server = if program == "muster" {
                &self.new
            } else {
                &self.old[0]
            };
            *host = agent(
                &self.site,
                5,
                &server.program,
                &[&format!("-retry-join={}", server.address)],
            );
            return await_leader(&host);
        } else if line.starts_with("systemctl stop ") {
            host.signal(Signal::INT);
            assert_eq!(host.ended(LONG), Some(0));
            // A Muster agent in Consul's place would remember the members of the other cluster.
            if !self.is_real() {
                fs::remove_dir_all(self.site.folder.join("n5/serf")).expect("removed");
            }
            return;
        }
        let data_dir = self.site.folder.join("n5");
        let config_dir = self.site.folder.join("muster.d");
        let config = json!({
            "node_name": "n5", "data_dir": data_dir, "bind_addr": self.site.address(5), "retry_join": [self.new.address],
            "acl": {"enabled": true, "tokens": {"agent": ROOT}},
        });
        fs::create_dir_all(&config_dir).expect("a directory");
        fs::write(config_dir.join("agent.json"), config.to_string()).expect("written");

        let line = line
            .trim_start_matches("sudo -E -u consul -g muster ")
            .replace("/etc/muster.d", config_dir.to_str().expect("UTF-8"))
            .replace("/opt/consul", data_dir.to_str().expect("UTF-8"));
        let line = (1..=3).fold(line.replace("web-1", "n5"), |line, number| {
            line.replace(&format!("consul-{number}"), &self.site.address(number))
        });
        let line = match self.is_real() {
            true => line,
            false => line.replace(
                "consul snapshot save",
                "consul snapshot save -format=consul",
            ),
        };
        let path = format!("{}:/usr/bin:/bin", self.site.folder.display());
        let variables = [
            ("PATH", &*path),
            ("CONSUL_HTTP_ADDR", &self.new.http),
            ("CONSUL_HTTP_TOKEN", ROOT),
        ];
        let output = Command::new("sh")
            .args(["-c", &line])
            .env_clear()
            .envs(variables)
            .current_dir(&self.site.folder)
            .output()
            .expect("sh runs");
        assert!(
            output.status.success(),
            "{line}: {}{}{}",
            text(&output.stdout),
            text(&output.stderr),
            self.new.said()
        );

        // The next line would run sooner than a person can type it, and a follower may lack the token until then.
        if line.ends_with("> migration.token") {
            let token = fs::read_to_string(self.site.folder.join("migration.token"));
            let token = token.expect("the token");
            for server in &self.old {
                server.until("it has applied the token", || {
                    server.ask(token.trim(), "GET /v1/agent/self", "").status == 200
                });
            }
        }
    }

    fn is_real(&self) -> bool {
        self.old[0].program.as_os_str() != MUSTER
    }

    fn await_advice(&self, words: &str) {
        let status = || self.new.must(ROOT, "GET /v1/operator/migration", NOTHING);
        eventually(
            words,
            LONG,
            || string(&status()["NextStep"]).contains(words),
            || format!("{}{}", status(), self.new.said()),
        );
    }

    fn refuses(&self, line: &str, why: &str) {
        let (code, printed) = self.new.run(ROOT, line, &[]);
        assert!(code == 1 && printed.contains(why), "{line}: {printed}");
    }

    /// Locks a key through the host's agent, and returns the session.
    fn lock(&self) -> String {
        let host = self.host.lock().expect("no panic");
        let session =
            string(&host.must(&self.app, "PUT /v1/session/create", &json!({"TTL": "10m"}))["ID"]);
        assert_eq!(
            host.must(
                &self.app,
                &format!("PUT /v1/kv/lock?acquire={session}"),
                NOTHING
            ),
            true
        );
        session
    }

    /// Runs `steps` while programs count with `?cas=` through both clusters and resolve names in both.
    fn under_load(&self, steps: impl FnOnce()) {
        let (began, running) = (Instant::now(), Arc::new(()));
        let first = self.old[0]
            .must(ROOT, "GET /v1/kv/counter?raw", NOTHING)
            .to_string();
        let written = Outcome::Wrote { at: 1, took: true };
        let mut operations = vec![operation(
            9,
            Action::Put {
                value: first.into(),
            },
            0,
            written,
        )];
        let watched = Arc::downgrade(&running);
        let goes_on = || {
            thread::sleep(Duration::from_millis(15));
            watched.strong_count() > 0
        };
        thread::scope(|scope| {
            let counters =
                [(0, &self.new), (1, &self.new), (2, &self.old[0])].map(|(client, agent)| {
                    scope.spawn(move || {
                        std::iter::from_fn(|| goes_on().then(|| self.count(client, agent, began)))
                            .flatten()
                            .collect::<Vec<_>>()
                    })
                });
            for agent in [&self.new, &self.old[0]] {
                scope.spawn(move || {
                    while goes_on() {
                        assert_eq!(
                            ["web.service.consul", "front.query.consul"]
                                .map(|name| agent.resolves(name, 1)),
                            [(0, true); 2],
                            "{}",
                            agent.http
                        );
                    }
                });
            }
            // Moved in, so that a panic in `steps` ends the threads too.
            let running = running;
            steps();
            drop(running);
            operations.extend(
                counters
                    .into_iter()
                    .flat_map(|counter| counter.join().expect("no request fails")),
            );
        });
        operations.extend(self.count(0, &self.new, began));
        assert!(
            operations
                .iter()
                .filter(|one| matches!(one.outcome, Outcome::Wrote { took: true, .. }))
                .count()
                > 10
        );
        let report = muster_checker::check(&History { operations }, None, Budget::default());
        assert_eq!(report.exit_code(), 0, "{report:?}");
    }

    /// One increment. The old cluster's reads are stale once it is fenced, so they count only with a write.
    fn count(&self, client: u32, agent: &Agent, began: Instant) -> Vec<Operation> {
        let now = || began.elapsed().as_nanos() as u64;
        let (invoked, entry, at) = (
            now(),
            agent.must(&self.app, "GET /v1/kv/counter", NOTHING)[0].clone(),
            now(),
        );
        let value = text(
            &base64::engine::general_purpose::STANDARD
                .decode(string(&entry["Value"]))
                .expect("base64"),
        );
        let [create, modify] =
            ["CreateIndex", "ModifyIndex"].map(|name| entry[name].as_u64().expect("an index"));
        let next = (value.parse::<u64>().expect("a number") + 1).to_string();
        let (sent, answer) = (
            now(),
            agent.ask(
                &self.app,
                &format!("PUT /v1/kv/counter?cas={modify}"),
                &next,
            ),
        );
        if answer.status == 403 && agent.http != self.new.http {
            return Vec::new();
        }
        assert_eq!(answer.status, 200, "{}", text(&answer.body));
        let read = Outcome::Read {
            at,
            found: Some(Found {
                value: value.into(),
                modify,
                create,
            }),
            headers: Headers {
                index: modify,
                ..Headers::default()
            },
        };
        let wrote = Outcome::Wrote {
            at: now(),
            took: answer.body.starts_with(b"true"),
        };
        vec![
            operation(
                client,
                Action::Get {
                    mode: Mode::Default,
                },
                invoked,
                read,
            ),
            operation(
                client,
                Action::Cas {
                    value: next.into(),
                    expect: modify,
                },
                sent,
                wrote,
            ),
        ]
    }

    /// What a move must keep, with the application's rights.
    fn state(&self, agent: &Agent) -> Value {
        let rights = [
            "GET /v1/kv/secret",
            "PUT /v1/kv/counter?cas=1",
            "PUT /v1/acl/bootstrap",
        ]
        .map(|line| agent.ask(&self.app, line, "").status);
        assert_eq!(rights, [403, 200, 403]);
        let listed = |path: &str, field: &str| -> Value {
            agent
                .must(ROOT, &format!("GET /v1/{path}"), NOTHING)
                .as_array()
                .expect("a list")
                .iter()
                .map(|row| row[field].clone())
                .collect()
        };
        json!([
            agent.must(ROOT, "GET /v1/kv/lock", NOTHING),
            listed("session/list", "NodeChecks"),
            listed("query", "ID"),
            listed("acl/roles", "Policies")
        ])
    }
}

fn operation(client: u32, action: Action, invoked: u64, outcome: Outcome) -> Operation {
    Operation {
        client,
        asked: "".into(),
        key: "counter".into(),
        action,
        invoked,
        outcome,
    }
}

/// The commands under a heading of the page.
pub(super) fn commands(heading: &str) -> Vec<&'static str> {
    let section = include_str!("../../../docs/operate/migrate.md")
        .split_once(&format!("# {heading}\n"))
        .expect("the heading")
        .1;
    section
        .lines()
        .take_while(|line| !line.starts_with('#'))
        .filter_map(|line| line.trim_start().strip_prefix("$ "))
        .collect()
}

fn with_a_short_stop(both: &TwoClusters) {
    both.lock();
    let before = both.state(&both.old[0]);
    commands("With a short stop")
        .into_iter()
        .for_each(|line| both.run(line));
    assert_eq!(both.state(&both.new), before);
    both.new.must(ROOT, "PUT /v1/kv/later?ttl=1h", &json!(7));
    let lost = both.new.prints(
        ROOT,
        "snapshot save -format=consul",
        &[both.site.folder.join("lost").to_str().expect("UTF-8")],
    );
    assert!(lost.contains("Only in Muster: TTLs of keys (1)"), "{lost}");
    fs::write(both.site.folder.join("migration.token"), ROOT).expect("written");
    commands("After the switch")
        .into_iter()
        .for_each(|line| both.run(line));
    assert_eq!(
        (
            &both.state(&both.old[0])[2],
            both.old[0].must(ROOT, "GET /v1/kv/later?raw", NOTHING)
        ),
        (&before[2], json!(7))
    );
    assert!(
        both.host
            .lock()
            .expect("no panic")
            .has("/v1/agent/services", "web")
    );
}

/// Each kind of write reaches the old cluster, and can be used in the new one at once.
fn writes_are_forwarded(TwoClusters { old, new, .. }: &TwoClusters) {
    let role = new.must(
        ROOT,
        "PUT /v1/acl/role",
        &json!({"Name": "admins", "Policies": [{"Name": "global-management"}]}),
    );
    let admin = new.must(
        ROOT,
        "PUT /v1/acl/token",
        &json!({"Roles": [{"ID": role["ID"]}], "ExpirationTTL": "1h"}),
    );
    let secret = string(&admin["SecretID"]);
    new.must(&secret, "GET /v1/agent/self", NOTHING);
    new.must(
        &secret,
        "PUT /v1/catalog/register",
        &json!({"Node": "ext", "Address": "192.0.2.1", "Service": {"Service": "db"}}),
    );
    let meta = &new.must(ROOT, "GET /v1/catalog/node/ext", NOTHING)["Node"]["Meta"];
    new.must(
        &secret,
        "PUT /v1/catalog/register",
        &json!({"Node": "ext", "Address": "192.0.2.2", "NodeMeta": meta}),
    );
    new.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"Name": "local", "SocketPath": "/run/local"}),
    );
    new.until("a service with a newer field is copied", || {
        old[0].has("/v1/catalog/services", "local")
    });
    new.must(ROOT, "PUT /v1/agent/service/deregister/local", NOTHING);
    let query = string(
        &new.must(
            &secret,
            "POST /v1/query",
            &json!({"Name": "back", "Service": {"Service": "db"}}),
        )["ID"],
    );
    new.must(
        &secret,
        "PUT /v1/txn",
        &json!([{"KV": {"Verb": "cas", "Key": "a b?&", "Value": "MQ==", "Flags": 3}}]),
    );
    for path in ["kv/a%20b%3F&", "kv/?keys&separator=%20", "kv/a?recurse"] {
        assert_eq!(
            new.must(&secret, &format!("GET /v1/{path}"), NOTHING),
            old[0].must(ROOT, &format!("GET /v1/{path}"), NOTHING)
        );
    }
    assert!(
        [new, &old[0]]
            .iter()
            .all(|agent| agent.has(&format!("/v1/query/{query}/execute"), "ext"))
    );
    new.must(
        ROOT,
        &format!("DELETE /v1/acl/token/{}", string(&admin["AccessorID"])),
        NOTHING,
    );
    assert_eq!(
        ["GET /v1/agent/self", "GET /v1/kv/counter"].map(|line| new.ask(&secret, line, "").status),
        [403; 2]
    );
    for line in ["PUT /v1/kv/a?ttl=1m", "GET /v1/snapshot"] {
        assert!(
            text(&new.ask(ROOT, line, "").body).contains("muster migrate switch"),
            "{line}"
        );
    }
}

/// With fewer rights, the mover is shown no prepared queries. Their copies must stay.
fn a_weakened_mover_deletes_nothing(both: &TwoClusters) {
    let secret = fs::read_to_string(both.site.folder.join("migration.token")).expect("the token");
    let line = format!(
        "PUT /v1/acl/token/{}",
        string(&both.old[0].must(secret.trim(), "GET /v1/acl/token/self", NOTHING)["AccessorID"])
    );
    both.old[0].must(ROOT, &line, &json!({"Policies": [{"Name": "dns"}]}));
    both.new.must(
        ROOT,
        "POST /v1/query",
        &json!({"Name": "trigger", "Service": {"Service": "db"}}),
    );
    both.await_advice("Fix the errors");
    assert!(both.new.resolves("front.query.consul", 1).1);
    both.old[0].must(
        ROOT,
        &line,
        &json!({"Policies": [{"Name": "global-management"}]}),
    );
    both.await_advice("migrate host n5");
}

fn without_downtime(both: &TwoClusters) {
    both.refuses(
        &format!(
            "migrate start -consul-addr={} -consul-token={}",
            both.old[0].http, both.app
        ),
        "global-management",
    );
    both.refuses(
        &format!(
            "migrate start -consul-addr={} -consul-token={ROOT}",
            both.new.http
        ),
        "a node named n4 too",
    );
    let all = commands("Without downtime");
    let (begin, rest) = all.split_at(
        all.iter()
            .position(|line| line.contains("migrate host"))
            .expect("a move"),
    );
    let (switch, moves) = rest.split_last().expect("the switch");
    let follow = |lines: &[&str], advice| {
        lines.iter().for_each(|line| both.run(line));
        both.await_advice(advice);
    };
    follow(begin, "migrate host n5");
    both.refuses("migrate switch", "hosts have not moved (n5)");
    writes_are_forwarded(both);
    a_weakened_mover_deletes_nothing(both);
    both.under_load(|| {
        follow(moves, "migrate switch");
        let later =
            json!({"Name": "later", "Meta": {"management.port": "1"}, "Check": {"TTL": "1h"}});
        both.host
            .lock()
            .expect("no panic")
            .must(ROOT, "PUT /v1/agent/service/register", &later);
        both.new.until("it is mirrored", || {
            both.old[0].has("/v1/catalog/services", "later")
        });

        assert!(
            both.new
                .prints(ROOT, "migrate abort", &[])
                .contains("-back NAME': n5.")
        );
        commands("Before the switch")
            .iter()
            .for_each(|line| both.run(line));
        {
            let host = both.host.lock().expect("no panic");
            assert!(
                host.has("/v1/agent/checks", "service:later"),
                "{}",
                host.said()
            );
            host.must(ROOT, "PUT /v1/agent/service/deregister/later", NOTHING);
        }
        // Consul's leader may notice a returning agent only at its next reconciliation, once a minute.
        let is_noticed = || both.old[0].has("/v1/health/node/n5", "serfHealth");
        eventually(
            "Consul has noticed n5",
            LONG + Duration::from_secs(60),
            is_noticed,
            || both.old[0].said(),
        );
        both.await_advice("No host is left");
        assert!(!both.old[0].has("/v1/catalog/nodes", "n4"));
        follow(begin, "migrate host n5");
        follow(moves, "migrate switch");
        let renewal = format!("PUT /v1/session/renew/{}", both.lock());
        let before = (
            both.state(&both.new),
            both.new.must(&both.app, &renewal, NOTHING),
        );
        follow(&[switch, switch], "Stop Consul's servers");
        assert_eq!(
            (
                both.state(&both.new),
                both.new.must(&both.app, &renewal, NOTHING)
            ),
            before
        );
    });
    assert_eq!(
        [ROOT, &both.app].map(|token| both.old[0].ask(token, "PUT /v1/kv/a", "").status),
        [403; 2]
    );
    assert!(
        both.new.has("/v1/catalog/nodes", "ext")
            && !both.new.has("/v1/catalog/nodes", "migrate-origin")
    );
    both.refuses("migrate abort", "the switch is done");
}

#[test]
fn a_cluster_moves_with_a_short_stop_and_back() {
    with_a_short_stop(&TwoClusters::start("migrate-stop", MUSTER.into()));
}

#[test]
#[ignore = "long tier"]
fn a_cluster_moves_without_downtime() {
    without_downtime(&TwoClusters::start("migrate-live", MUSTER.into()));
}

#[test]
#[ignore = "long tier"]
fn real_consul_moves_with_a_short_stop_and_back() {
    let Some(consul) = test_support::skip::program(&["consul"]) else {
        return;
    };
    with_a_short_stop(&TwoClusters::start("migrate-consul-stop", consul));
}

#[test]
#[ignore = "long tier"]
fn real_consul_moves_without_downtime() {
    let Some(consul) = test_support::skip::program(&["consul"]) else {
        return;
    };
    without_downtime(&TwoClusters::start("migrate-consul-live", consul));
}

#[test]
fn other_settings_are_refused_and_a_cluster_without_acls_needs_force() {
    let site = Site::new("migrate-open");
    let agents = [
        (1, "-datacenter=dc1"),
        (2, "-datacenter=dc1"),
        (3, "-datacenter=east"),
    ]
    .map(|(host, flag)| {
        site.agent(host, &["-server", "-bootstrap-expect=1", flag])
            .started()
    });
    agents.iter().for_each(|agent| {
        agent.until("it leads", || {
            agent.leader().is_some() && agent.has("/v1/catalog/services", "consul")
        })
    });
    let ([old, new, east], closed) = (
        &agents,
        agent(
            &site,
            4,
            &MUSTER.into(),
            &["-server", "-bootstrap-expect=1"],
        ),
    );
    await_leader(&closed);
    let start = format!("migrate start -consul-addr={}", old.http);
    assert!(
        east.run("", &start, &[])
            .1
            .contains("datacenter \"dc1\", and this is \"east\"")
    );
    assert!(
        closed
            .run(ROOT, &start, &[])
            .1
            .contains("Consul has no ACLs, and Muster has ACLs")
    );
    new.prints("", &start, &[]);
    assert!(
        new.put("a", "1")
            && new
                .run("", "migrate switch", &[])
                .1
                .contains("the write block cannot hold: Consul has no ACLs")
    );
    new.until("the status advises -force", || {
        new.prints("", "migrate status", &[])
            .contains("switch -force")
    });
    assert!(old.put("a", "2"));
    new.prints("", "migrate switch -force", &[]);
    assert!(old.put("a", "3") && new.value("a").as_deref() == Some("2"));
}

#[test]
#[ignore = "long tier"]
fn a_catalog_that_takes_seconds_to_read_does_not_prevent_the_switch() {
    let site = Site::new("migrate-slow");
    let [old, new] = [1, 2].map(|host| {
        site.agent(host, &["-server", "-bootstrap-expect=1"])
            .started()
    });
    old.until("both have a leader", || {
        old.put("kept", "yes") && new.leader().is_some()
    });
    let (relay, latency) = (format!("{}:8500", site.address(3)), |bytes: &[u8]| {
        std::time::Duration::from_secs(if bytes.starts_with(b"GET /v1/internal/ui/nodes") {
            6
        } else {
            0
        })
    });
    crate::process::slow_link::relay(&relay, old.http.clone(), latency);
    assert_eq!(
        new.prints("", "migrate start -consul-addr", &[&relay])
            .matches("Wait for the first copy")
            .count(),
        1
    );
    new.prints("", "migrate switch -force", &[]);
    drop(old);
    assert_eq!(new.value("kept").as_deref(), Some("yes"));
}
