//! What happens to two clusters that run side by side for weeks, and the exits from that.

use super::migrate::{APP_RULES, MUSTER, agent, await_leader, commands};
use super::{Agent, LONG, ROOT, Site, string, text};
use crate::process::slow_link::relay;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

const NOTHING: &Value = &Value::Null;
const SERVER: [&str; 2] = ["-server", "-bootstrap-expect=1"];

/// One server of each cluster.
struct ServerPair {
    old: Agent,
    new: Agent,
    mover: String,
    site: Site,
}

impl ServerPair {
    fn new(test: &str, consul: &PathBuf, flags: &[&str]) -> ServerPair {
        let site = Site::new(test);
        let old = agent(&site, 1, consul, &[&SERVER, flags].concat());
        let new = agent(&site, 2, &MUSTER.into(), &SERVER);
        [&old, &new].into_iter().for_each(await_server);

        let mover = old.must(
            ROOT,
            "PUT /v1/acl/token",
            &json!({"Policies": [{"Name": "global-management"}]}),
        );
        ServerPair {
            mover: string(&mover["SecretID"]),
            old,
            new,
            site,
        }
    }

    fn source(&self, address: &str) -> String {
        format!("-consul-addr={address} -consul-token={}", self.mover)
    }

    fn start(&self, address: &str) {
        self.new.prints(
            ROOT,
            &format!("migrate start {}", self.source(address)),
            &[],
        );
    }

    fn refuses(&self, line: &str, why: &str) {
        let (code, printed) = self.new.run(ROOT, line, &[]);
        assert!(code == 1 && printed.contains(why), "{line}: {printed}");
    }
}

fn await_server(server: &Agent) {
    await_leader(server);
    server.until("it is in the catalog", || {
        text(&server.ask(ROOT, "GET /v1/health/service/consul", "").body).contains("serfHealth")
    });
}

/// Locks the key `lock`, and returns the session.
fn lock(agent: &Agent, token: &str, session: &Value) -> String {
    let session = string(&agent.must(token, "PUT /v1/session/create", session)["ID"]);
    assert_eq!(
        agent.must(
            token,
            &format!("PUT /v1/kv/lock?acquire={session}"),
            NOTHING
        ),
        true
    );
    session
}

/// Runs a line of the page in the site's folder, where `consul` and `muster` are those programs.
fn run_line(site: &Site, consul: &Path, agent: &Agent, line: &str) {
    for (name, program) in [("consul", consul), ("muster", Path::new(MUSTER))] {
        if !site.folder.join(name).exists() {
            symlink(program, site.folder.join(name)).expect("a link");
        }
    }

    let path = format!("{}:/usr/bin:/bin", site.folder.display());
    let variables = [
        ("PATH", &*path),
        ("CONSUL_HTTP_ADDR", &agent.http),
        ("CONSUL_HTTP_TOKEN", ROOT),
    ];
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-c", line])
        .env_clear()
        .envs(variables)
        .current_dir(&site.folder)
        .output()
        .expect("sh runs");
    assert!(
        output.status.success(),
        "{line}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
}

fn with_real_consul(test: impl FnOnce(&PathBuf)) {
    if let Some(consul) = test_support::skip::program(&["consul"]) {
        test(&consul);
    }
}

#[test]
#[ignore = "long tier"]
fn watches_share_their_queries_and_stay_within_the_limit() {
    let pair = ServerPair::new("beside-watches", &MUSTER.into(), &[]);
    let ServerPair { old, new, .. } = &pair;
    pair.start(&old.http);

    let write = |value: &str| {
        for first in (0..140).step_by(35) {
            let set =
                |key| json!({"KV": {"Verb": "set", "Key": format!("k{key}"), "Value": value}});
            old.must(ROOT, "PUT /v1/txn", &(first..first + 35).map(set).collect());
        }
    };
    let blocked = |agent: &Agent| {
        let metrics = agent.must(ROOT, "GET /v1/agent/metrics", NOTHING);
        let gauges = metrics["Gauges"].as_array().expect("a list").iter();
        let blocking = gauges.filter(|it| string(&it["Name"]).ends_with("rpc.queries_blocking"));
        blocking.filter_map(|it| it["Value"].as_f64()).sum::<f64>() as usize
    };
    let watch = |key: usize| {
        let index = &new.must(ROOT, &format!("GET /v1/kv/k{key}"), NOTHING)[0]["ModifyIndex"];
        format!("GET /v1/kv/k{key}?raw&index={index}")
    };

    // Five of the blocking queries at the old cluster are the copies'.
    for (keys, upstream) in [(2, 2 + 5), (140, 129 + 5)] {
        write("MQ==");
        let lines = Vec::from_iter((0..140).map(|number| watch(number % keys)));
        thread::scope(|scope| {
            let watches = Vec::from_iter(
                lines
                    .iter()
                    .map(|line| scope.spawn(|| new.must(ROOT, line, NOTHING))),
            );
            old.until("the watches have arrived", || blocked(old) >= upstream);
            new.must(ROOT, "PUT /v1/session/create", NOTHING);
            assert!(blocked(old) <= upstream);

            write("Mg==");
            assert!(
                watches
                    .into_iter()
                    .all(|watch| watch.join().expect("an answer") == 2)
            );
        });
    }
}

#[test]
#[ignore = "long tier"]
fn a_watch_leaves_a_frozen_server() {
    let site = Site::new("beside-frozen");
    let join = format!("-retry-join={}", site.address(1));
    let old = [1, 2, 3].map(|host| {
        site.agent(host, &["-server", "-bootstrap-expect=3", &join])
            .started()
    });
    let new = site.agent(4, &SERVER).started();
    new.until("both have a leader", || {
        old[0].put("a", "1") && new.leader().is_some()
    });

    let addresses = old.each_ref().map(|it| it.http.as_str()).join(",");
    new.prints("", "migrate start -consul-addr", &[&addresses]);
    let index = &new.must("", "GET /v1/kv/a", NOTHING)[0]["ModifyIndex"];

    thread::scope(|scope| {
        let watch = scope.spawn(|| {
            new.must(
                "",
                &format!("GET /v1/kv/a?raw&index={index}&wait=10m"),
                NOTHING,
            )
        });
        old[0].await_gauge("rpc.queries_blocking", 3);
        old[0].signal(Signal::STOP);

        new.until("the others accept a write", || old[1].put("a", "2"));
        assert_eq!(watch.join().expect("an answer"), 2);
    });
    old[0].signal(Signal::CONT);
}

/// For each test of the fence: whether the relay has seen one, and whether it holds back changes of ACLs.
static HAS_FENCE: [AtomicBool; 4] = [const { AtomicBool::new(false) }; 4];
static HOLDS_ACLS: [AtomicBool; 4] = [const { AtomicBool::new(false) }; 4];

/// Returns the address of a relay to the old server, which holds back the snapshot behind a fence.
fn fence_relay<const TEST: usize>(pair: &ServerPair) -> String {
    let address = format!("{}:8500", pair.site.address(9));
    relay(&address, pair.old.http.clone(), |bytes| {
        if bytes.starts_with(b"PUT /v1/acl/") {
            HAS_FENCE[TEST].store(true, Ordering::SeqCst);
            while HOLDS_ACLS[TEST].load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(10));
            }
        }
        let is_held =
            bytes.starts_with(b"GET /v1/snapshot") && HAS_FENCE[TEST].load(Ordering::SeqCst);
        if is_held { LONG } else { Duration::ZERO }
    });
    address
}

/// What a program would write back: each policy with its rules, and the secrets and links of the tokens.
fn acls(agent: &Agent) -> Vec<String> {
    let read = |route: &str| agent.must(ROOT, &format!("GET /v1/acl/{route}"), NOTHING);
    let mut lines = Vec::new();

    for listed in read("policies").as_array().expect("a list") {
        let policy = read(&format!("policy/{}", string(&listed["ID"])));
        lines.push(json!([policy["Name"], policy["Description"], policy["Rules"]]).to_string());
    }
    for listed in read("tokens").as_array().expect("a list") {
        let token = read(&format!("token/{}", string(&listed["AccessorID"])));
        lines.push(json!([token["SecretID"], token["Description"], token["Policies"]]).to_string());
    }
    lines.sort();
    lines
}

/// The relay also holds back the lifting of the fence.
fn abort_behind_the_fence<const TEST: usize>(pair: &ServerPair) {
    let ServerPair { old, new, .. } = pair;
    let address = fence_relay::<TEST>(pair);

    let app = old.token(APP_RULES).secret;
    let reader = old.token(r#"key_prefix "" { policy = "read" }"#).secret;
    old.must(ROOT, "PUT /v1/kv/secret", &json!(1));
    let auditor = old.token(r#"acl = "read""#).secret;
    pair.start(&address);
    let before = acls(new);
    let renewal = format!(
        "PUT /v1/session/renew/{}",
        lock(new, &app, &json!({"TTL": "10m"}))
    );
    pair.refuses(
        "migrate switch -max-pause=1ms",
        "the pause would last about",
    );

    let direct_writes = || [ROOT, &app].map(|token| old.ask(token, "PUT /v1/kv/a", "").status);
    new.must(ROOT, "PUT /v1/operator/migration/switch", NOTHING);
    new.until("the pause has begun", || {
        text(&new.ask(&app, "PUT /v1/kv/b", "").body)
            .contains("the migration from Consul is switching")
    });
    assert_eq!(direct_writes(), [403; 2]);
    assert_eq!(
        [&app, &reader].map(|token| new.ask(token, &renewal, "").status),
        [200, 403]
    );

    HOLDS_ACLS[TEST].store(true, Ordering::SeqCst);
    assert_eq!(
        new.must(ROOT, "PUT /v1/operator/migration/abort", NOTHING)["Phase"],
        "lifting"
    );
    let forwarded = [
        (&app, "PUT /v1/kv/b"),
        (&app, "PUT /v1/kv/secret"),
        (&reader, "PUT /v1/kv/b"),
    ];
    assert_eq!(
        forwarded.map(|(token, line)| new.ask(token, line, "").status),
        [200, 403, 403]
    );

    let operations =
        json!([{"KV": {"Verb": "set", "Key": "b"}}, {"KV": {"Verb": "get-tree", "Key": "s"}}]);
    let results = new.must(&app, "PUT /v1/txn", &operations)["Results"].to_string();
    assert!(
        results.contains(r#""b""#) && !results.contains("secret"),
        "{results}"
    );
    assert_eq!(direct_writes(), [403; 2]);
    assert_eq!(acls(new), before);
    let tokens = new
        .must(&auditor, "GET /v1/acl/tokens", NOTHING)
        .to_string();
    assert!(
        !tokens.contains(ROOT) && !tokens.contains("fence"),
        "{tokens}"
    );

    HOLDS_ACLS[TEST].store(false, Ordering::SeqCst);
    new.prints(ROOT, "migrate abort", &[]);
    new.until("the fence is gone", || {
        let is_marked = |list| {
            old.must(ROOT, &format!("GET /v1/acl/{list}"), NOTHING)
                .to_string()
                .contains("fence")
        };
        direct_writes() == [200; 2] && !["policies", "tokens"].into_iter().any(is_marked)
    });
}

#[test]
#[ignore = "long tier"]
fn requests_pass_the_fence_with_their_own_rights() {
    abort_behind_the_fence::<0>(&ServerPair::new("beside-fence", &MUSTER.into(), &[]));
}

#[test]
#[ignore = "long tier"]
fn real_consul_is_fenced_and_gets_its_rights_back() {
    with_real_consul(|consul| {
        abort_behind_the_fence::<1>(&ServerPair::new("beside-consul-fence", consul, &[]))
    });
}

fn lose_muster_behind_the_fence<const TEST: usize>(consul: &PathBuf, test: &str) {
    let mut pair = ServerPair::new(test, consul, &[]);
    let app = pair.old.token(APP_RULES).secret;
    let before = acls(&pair.old);
    let writes = |old: &Agent| [ROOT, &app].map(|token| old.ask(token, "PUT /v1/kv/a", "").status);

    pair.start(&fence_relay::<TEST>(&pair));
    pair.new
        .must(ROOT, "PUT /v1/operator/migration/switch", NOTHING);
    pair.old
        .until("the fence is set", || writes(&pair.old) == [403; 2]);
    let unblock = format!("migrate unblock {}", pair.source(&pair.old.http));
    pair.refuses(&unblock, "'muster migrate abort' lifts");

    pair.new.kill();
    HAS_FENCE[TEST].store(false, Ordering::SeqCst);
    fs::write(pair.site.folder.join("migration.token"), &pair.mover).expect("written");
    for line in commands("If Muster is lost during the switch") {
        run_line(
            &pair.site,
            consul,
            &pair.new,
            &line.replace("consul-1", &pair.old.address),
        );
    }

    assert_eq!(writes(&pair.old), [200; 2]);
    assert_eq!(acls(&pair.old), before);
    assert!(
        pair.new
            .prints(ROOT, &unblock, &[])
            .contains("no write block")
    );

    // It must not take up the switch again.
    pair.new.start();
    await_leader(&pair.new);
    pair.new.until("the switch has failed", || {
        let status = pair.new.must(ROOT, "GET /v1/operator/migration", NOTHING);
        status["Phase"] == "following" && string(&status["Failure"]).contains("no write block now")
    });
    assert_eq!(writes(&pair.old), [200; 2]);
}

#[test]
fn the_fence_can_be_lifted_without_muster() {
    lose_muster_behind_the_fence::<2>(&MUSTER.into(), "beside-unblock");
}

#[test]
#[ignore = "long tier"]
fn real_consul_gets_its_rights_back_without_muster() {
    with_real_consul(|consul| lose_muster_behind_the_fence::<3>(consul, "beside-consul-unblock"));
}

fn take_over(consul: &PathBuf, test: &str) {
    let mut pair = ServerPair::new(test, consul, &[]);
    let (kept, revoked) = (pair.old.token(APP_RULES), pair.old.token(APP_RULES));
    pair.old.must(ROOT, "PUT /v1/kv/a", &json!(1));
    lock(&pair.old, ROOT, &json!({"Node": "n1"}));
    let format = if consul.as_os_str() == MUSTER {
        "-format=consul"
    } else {
        ""
    };
    run_line(
        &pair.site,
        consul,
        &pair.new,
        "muster snapshot save own.snap",
    );
    run_line(
        &pair.site,
        consul,
        &pair.old,
        &format!("consul snapshot save {format} backup.snap"),
    );

    pair.start(&pair.old.http);
    pair.new.must(ROOT, "PUT /v1/kv/a", &json!(2));
    pair.new.must(
        ROOT,
        &format!("DELETE /v1/acl/token/{}", revoked.accessor),
        NOTHING,
    );

    let backup = pair.site.folder.join("backup.snap");
    let backup = backup.to_str().expect("UTF-8");
    pair.refuses(
        &format!("migrate takeover {backup}"),
        "Consul still responds",
    );
    pair.refuses(&format!("migrate takeover {backup}"), "The backup is ");
    let modify_index =
        |pair: &ServerPair| pair.new.must(ROOT, "GET /v1/kv/a", NOTHING)[0]["ModifyIndex"].as_u64();
    for _ in 0..50 {
        pair.new.must(ROOT, "PUT /v1/kv/a", &json!(2));
    }
    let last_seen = modify_index(&pair);

    pair.old.kill();
    pair.refuses(
        &format!(
            "migrate takeover {}",
            backup.replace("backup.snap", "own.snap")
        ),
        "a snapshot of Muster's",
    );
    pair.refuses(
        &format!("snapshot restore {backup}"),
        "muster migrate takeover",
    );

    let staging = agent(&pair.site, 3, consul, &SERVER);
    await_server(&staging);
    run_line(
        &pair.site,
        consul,
        &staging,
        &format!("consul snapshot save {format} staging.snap"),
    );
    let foreign = backup.replace("backup.snap", "staging.snap");
    for flag in ["", "-dry-run "] {
        pair.refuses(
            &format!("migrate takeover {flag}{foreign}"),
            "may be another cluster's",
        );
    }

    // Only the copies know this port.
    let rpc_port = format!("{}:8300", pair.old.address);
    let stranger = std::net::TcpListener::bind(&rpc_port).expect("it is free");
    pair.refuses(
        &format!("migrate takeover {backup}"),
        &format!("add -assume-dead={rpc_port}"),
    );
    pair.refuses(
        &format!("migrate takeover -assume-dead=elsewhere {backup}"),
        "is none of Consul's addresses",
    );
    drop(stranger);

    for line in commands("If Consul is lost before the switch") {
        run_line(&pair.site, consul, &pair.new, line);
    }
    pair.new.kill();
    pair.new.start();
    await_leader(&pair.new);

    assert_eq!(pair.new.must(&kept.secret, "GET /v1/kv/a?raw", NOTHING), 1);
    assert_eq!(
        pair.new.ask(&revoked.secret, "GET /v1/kv/a", "").status,
        403
    );
    assert!(pair.new.must(ROOT, "GET /v1/kv/lock", NOTHING)[0]["Session"].is_null());
    assert_eq!(pair.new.must(&kept.secret, "PUT /v1/kv/a", &json!(3)), true);
    assert!(modify_index(&pair) > last_seen);
}

#[test]
#[ignore = "long tier"]
fn a_backup_replaces_a_lost_cluster_and_revives_no_token() {
    take_over(&MUSTER.into(), "beside-takeover");
}

#[test]
#[ignore = "long tier"]
fn real_consul_is_replaced_by_its_backup() {
    with_real_consul(|consul| take_over(consul, "beside-consul-takeover"));
}

#[test]
#[ignore = "long tier"]
fn real_consul_has_rows_that_are_set_aside_and_statuses_of_its_own() {
    with_real_consul(|consul| {
        let pair = ServerPair::new(
            "beside-consul-rows",
            consul,
            &["-hcl=limits { kv_max_value_size = 2000000 }"],
        );
        let ServerPair { old, new, .. } = &pair;
        let check = format!("migrate check {}", pair.source(&old.http));
        let checked = new.prints(ROOT, &check, &[]);
        assert!(checked.contains("limits.kv_max_value_size is 2000000"));
        assert_eq!(checked.matches("and Muster's is").count(), 1, "{checked}");
        pair.start(&old.http);

        let moved = new.ask(ROOT, "GET /v1/kv/app//port?raw", "");
        assert_eq!(moved.status, 301, "{}", text(&moved.body));

        let policy = |name: &str, rules: &str| {
            old.must(
                ROOT,
                "PUT /v1/acl/policy",
                &json!({"Name": name, "Rules": rules}),
            )
        };
        policy("odd", r#"service_prefix { policy = "read" }"#);
        policy("agents", r#"agent_prefix "" { policy = "read" }"#);
        let tokens = [
            json!([{"Name": "agents"}]),
            json!([{"Name": "agents"}, {"Name": "odd"}]),
        ]
        .map(|policies| {
            string(&old.must(ROOT, "PUT /v1/acl/token", &json!({"Policies": policies}))["SecretID"])
        });
        let rights = || {
            tokens
                .each_ref()
                .map(|token| new.ask(token, "GET /v1/agent/self", "").status)
        };

        pair.refuses("migrate switch", r#"objects are skipped: policy "odd""#);
        assert_eq!(rights(), [200, 403]);
        assert!(new.prints(ROOT, "migrate status", &[]).contains("Skipped:"));
        pair.refuses(&check, "until the refused objects are changed");

        assert!(
            new.prints(ROOT, "migrate switch -drop-skipped", &[])
                .contains("Dropped:")
        );
        assert_eq!(rights(), [200, 403]);
    });
}

#[test]
#[ignore = "long tier"]
fn a_move_lists_the_locks_and_can_be_cancelled() {
    let pair = ServerPair::new("beside-cancel", &MUSTER.into(), &[]);
    let ServerPair { old, new, site, .. } = &pair;
    let host = agent(
        site,
        3,
        &MUSTER.into(),
        &[&format!("-retry-join={}", old.address)],
    );
    old.until("the host is there", || {
        old.has("/v1/health/node/n3", "serfHealth")
    });
    // The server may have registered the host before the host has finished its join.
    host.until("it knows its server", || {
        host.has("/v1/health/node/n3", "serfHealth")
    });
    lock(&host, ROOT, NOTHING);
    pair.start(&old.http);

    pair.refuses(
        "migrate host -data-dir=/nonexistent n3",
        "Nothing was changed",
    );
    assert!(!old.has("/v1/catalog/nodes", "n3-moving"));
    assert!(
        new.prints(ROOT, "migrate host n3", &[])
            .contains("\n  lock")
    );
    pair.refuses("migrate switch -force", "host -cancel n3");

    new.prints(ROOT, "migrate host -cancel n3", &[]);
    assert!(
        [old, new]
            .iter()
            .all(|it| !it.has("/v1/catalog/nodes", "n3-moving"))
    );

    let ending = r#"the lock "lock" of a session on n3"#;
    for command in ["migrate status", "migrate switch -force"] {
        let printed = new.prints(ROOT, command, &[]);
        assert!(printed.contains(ending), "{printed}");
    }
    new.until("the lock has ended", || {
        new.must(ROOT, "GET /v1/kv/lock", NOTHING)[0]["Session"].is_null()
    });
}

#[test]
#[ignore = "long tier"]
fn a_move_is_refused_while_the_new_agent_would_fail() {
    let pair = ServerPair::new("beside-rehearsal", &MUSTER.into(), &[]);
    let ServerPair { old, new, site, .. } = &pair;
    let _host = agent(
        site,
        3,
        &MUSTER.into(),
        &[&format!("-retry-join={}", old.address)],
    );
    old.until("the host is there", || {
        old.has("/v1/health/node/n3", "serfHealth")
    });
    let reader = old.token(r#"node_prefix "" { policy = "read" }"#).secret;
    pair.start(&old.http);

    let data_dir = site.folder.join("moved");
    fs::create_dir_all(data_dir.join("serf")).expect("a directory");
    let file = site.folder.join("moved.json");
    let configure = |more: Value| {
        let mut config = json!({
            "node_name": "n3", "data_dir": data_dir, "bind_addr": site.address(3), "retry_join": [new.address],
            "acl": {"enabled": true, "tokens": {"agent": ROOT}},
        });
        config
            .as_object_mut()
            .expect("an object")
            .extend(more.as_object().expect("an object").clone());
        fs::write(&file, config.to_string()).expect("written");
    };
    let line = format!("migrate host -config-file={} n3", file.display());

    run_line(site, Path::new(MUSTER), new, "muster tls ca create");
    let key = "c2ltdWxhdGVkIGdvc3NpcA==";
    for (more, why) in [
        (json!({"node_name": "n4"}), r#"node_name is "n4""#),
        (
            json!({"retry_join": [old.address]}),
            "retry_join names none of Muster's agents",
        ),
        (json!({"encrypt": key}), "encrypt is not the gossip key"),
        (
            json!({"acl": {"tokens": {"agent": reader}}}),
            "lacks node:write on n3",
        ),
        (json!({"pid_file": "/nonexistent/pid"}), "/nonexistent"),
        (
            json!({"verify_outgoing": true, "ca_file": site.folder.join("consul-agent-ca.pem")}),
            "check its TLS settings",
        ),
    ] {
        configure(more);
        pair.refuses(&line, why);
    }

    configure(json!({}));
    let keyring = data_dir.join("serf/local.keyring");
    fs::write(&keyring, json!([key]).to_string()).expect("written");
    pair.refuses(&line, "serf/local.keyring has gossip keys");
    assert!(!old.has("/v1/catalog/nodes", "n3-moving"));

    fs::remove_file(keyring).expect("removed");
    let printed = new.prints(ROOT, &line, &[]);
    assert!(
        printed.contains("Replace its agent now") && !printed.contains("Warning"),
        "{printed}"
    );
}

#[test]
#[ignore = "long tier"]
fn real_consul_host_moves_into_a_secure_cluster_and_back() {
    with_real_consul(|consul| {
        let site = Site::new("beside-consul-secure");
        let key = "-encrypt=c2ltdWxhdGVkIGdvc3NpcA==";
        let old = agent(&site, 1, consul, &[SERVER[0], SERVER[1], key]);
        let root = format!("-hcl=acl {{ tokens {{ initial_management = {ROOT:?} }} }}");
        let new = site
            .agent(2, &[SERVER[0], SERVER[1], "-secure", &root])
            .started();
        [&old, &new].into_iter().for_each(await_server);

        let of_consul = [key, &format!("-retry-join={}", old.address)];
        let mut host = agent(&site, 3, consul, &of_consul);
        await_leader(&host);
        host.must(
            ROOT,
            "PUT /v1/agent/service/register",
            &json!({"Name": "web"}),
        );
        old.until("it has the service", || {
            old.has("/v1/health/node/n3", "serfHealth") && old.has("/v1/catalog/services", "web")
        });

        let source = format!("-consul-addr={} -consul-token={ROOT}", old.http);
        new.prints(ROOT, &format!("migrate start {source}"), &[]);
        let token = string(&new.must(ROOT, "PUT /v1/operator/join-token", &json!({}))["Token"]);
        let settings = format!(
            r#"-hcl=node_name = "n3" secure = true join_token = {token:?} bind_addr = {:?} retry_join = [{:?}]"#,
            host.address, new.address
        );
        let data_dir = format!("-data-dir={}", site.folder.join("n3").display());
        new.prints(ROOT, "migrate host", &[&settings, &data_dir, "n3"]);

        let has_moved = |place: &str| {
            let status = new.must(ROOT, "GET /v1/operator/migration", NOTHING);
            let host = json!({"Node": "n3", "Agent": place, "Server": false, "Services": 1});
            status["Hosts"]
                .as_array()
                .is_some_and(|hosts| hosts.contains(&host))
        };
        host.signal(Signal::INT);
        assert_eq!(host.ended(LONG), Some(0));
        host = site.agent(3, &[&settings]).started();
        host.until("it has moved with its service", || has_moved("muster"));

        new.prints(ROOT, "migrate host -back n3", &[]);
        host.signal(Signal::INT);
        assert_eq!(host.ended(LONG), Some(0));
        host = agent(&site, 3, consul, &of_consul);
        host.until("it is back with its service", || has_moved("consul"));
    });
}

#[test]
fn files_in_consuls_directory_stay_readable_for_its_user() {
    let site = Site::new("beside-owner");
    let root = site.folder.join("n1");
    fs::create_dir_all(root.join("serf")).expect("a directory");
    fs::write(root.join("serf/local.snapshot"), "clock: 1\n").expect("written");

    // Only root can act as another user. For the rest, the owner stays the same.
    let owner = Some(fs::metadata(&root).expect("it exists").uid())
        .filter(|it| *it != 0)
        .unwrap_or(2001);
    for path in [&root, &root.join("serf")] {
        chown(path, Some(owner), None).expect("given away");
    }

    let agent = site
        .agent(1, &["-encrypt=c2ltdWxhdGVkIGdvc3NpcA=="])
        .started();
    agent.until("it serves", || agent.json("/v1/agent/services").is_some());
    agent.must(
        "",
        "PUT /v1/agent/service/register",
        &json!({"Name": "web"}),
    );

    // The MD5 of the ID.
    let file = "services/2567a5ec9705eb7ac2c984033e06189d";
    agent.until("Consul has its file", || root.join(file).exists());
    for path in [
        file,
        "services",
        "checks/state",
        "serf/local.keyring",
        "node-id",
    ] {
        assert_eq!(
            fs::metadata(root.join(path)).expect(path).uid(),
            owner,
            "{path}"
        );
    }
}

#[test]
#[ignore = "long tier"]
fn real_consul_starts_again_with_the_current_health() {
    with_real_consul(|consul| {
        let site = Site::new("beside-consul-back");
        let register = |agent: &Agent, name: &str, check: Value| {
            agent.must(
                "",
                "PUT /v1/agent/service/register",
                &json!({"Name": name, "Check": check}),
            );
        };
        let open = |program: &PathBuf| {
            let mut agent = site.agent(1, &["-hcl=disable_update_check = true"]);
            agent.program.clone_from(program);
            let agent = agent.started();
            agent.until("it serves", || agent.json("/v1/agent/services").is_some());
            agent
        };
        let old = open(consul);
        register(&old, "fails", json!({"TTL": "1h"}));
        old.must("", "PUT /v1/agent/check/pass/service:fails", NOTHING);
        drop(old);

        let mut new = open(&MUSTER.into());
        register(&new, "passes", json!({"TTL": "1h"}));
        register(
            &new,
            "newer",
            json!({"TCP": format!("{}:1", new.address), "TCPUseTLS": true, "Interval": "1s"}),
        );
        new.must("", "PUT /v1/agent/check/pass/service:passes", NOTHING);
        new.must("", "PUT /v1/agent/check/fail/service:fails", NOTHING);
        new.signal(Signal::INT);
        assert_eq!(new.ended(LONG), Some(0));

        let checks = open(consul).must("", "GET /v1/agent/checks", NOTHING);
        let statuses = ["fails", "passes", "newer"]
            .map(|name| checks[format!("service:{name}")]["Status"].clone());
        assert_eq!(statuses, ["critical", "passing", "critical"]);
    });
}

fn move_servers_alone(consul: &PathBuf, test: &str) {
    let site = Site::new(test);
    let (old_dir, new_dir) = (site.folder.join("n1"), site.folder.join("own"));
    fs::create_dir(&new_dir).expect("a directory");

    let mut server = agent(&site, 1, consul, &SERVER);
    await_server(&server);
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web"}),
    );
    let session = lock(&server, ROOT, NOTHING);

    for line in commands("A cluster of servers alone") {
        match line {
            "systemctl stop consul" => server.kill(),
            "systemctl start muster" => {
                server = agent(
                    &site,
                    1,
                    &MUSTER.into(),
                    &[
                        SERVER[0],
                        SERVER[1],
                        &format!("-data-dir={}", new_dir.display()),
                    ],
                );
                await_leader(&server);
            }
            _ => {
                let [old_dir, new_dir] = [&old_dir, &new_dir].map(|it| it.to_str().expect("UTF-8"));
                let line = line
                    .replace("/opt/consul", old_dir)
                    .replace("/var/lib/muster", new_dir);
                run_line(&site, consul, &server, &line.replace("sudo -u muster ", ""));
            }
        }
    }

    server.until("its service is back", || {
        server.has("/v1/catalog/services", "web")
    });
    assert!(server.has("/v1/agent/services", "web") && server.has("/v1/kv/lock", &session));
}

#[test]
fn servers_alone_move_in_place() {
    move_servers_alone(&MUSTER.into(), "beside-alone");
}

#[test]
#[ignore = "long tier"]
fn real_consul_servers_alone_move_in_place() {
    with_real_consul(|consul| move_servers_alone(consul, "beside-consul-alone"));
}

fn move_federation(consul: &PathBuf, test: &str) {
    let site = Site::new(test);
    let settings = format!(
        r#"-hcl=primary_datacenter = "dc1" retry_interval_wan = "1s" acl {{ enable_token_replication = true tokens {{ replication = {ROOT:?} }} }}"#
    );
    let federation = |program: &PathBuf, host: u8| {
        let join = format!("-retry-join-wan={}", site.address(host));
        let primary = agent(&site, host, program, &[SERVER[0], SERVER[1], &settings]);
        await_server(&primary);
        let secondary = agent(
            &site,
            host + 1,
            program,
            &[SERVER[0], SERVER[1], &settings, &join, "-datacenter=dc2"],
        );
        primary.until("it reaches dc2", || {
            primary.ask(ROOT, "PUT /v1/kv/probe?dc=dc2", "").status == 200
        });
        [primary, secondary]
    };
    let (old, new) = (federation(consul, 1), federation(&MUSTER.into(), 3));

    let app = old[0].token(APP_RULES).secret;
    for (number, server) in old.iter().enumerate() {
        server.until("it knows the token", || {
            server.ask(&app, "PUT /v1/kv/a", &number.to_string()).status == 200
        });
    }
    for line in commands("A federation") {
        run_line(
            &site,
            consul,
            &new[0],
            &line.replace("consul-1", &old[0].address),
        );
    }
    drop(old);

    for (server, other, value) in [(&new[0], "dc2", "1"), (&new[1], "dc1", "0")] {
        let line = format!("GET /v1/kv/a?raw&dc={other}");
        server.until("it reads the other datacenter", || {
            text(&server.ask(&app, &line, "").body) == value
        });
    }
    let later = new[0].token(APP_RULES).secret;
    new[1].until("ACLs are replicated", || {
        new[1].ask(&later, "GET /v1/kv/a", "").status == 200
    });
}

#[test]
#[ignore = "long tier"]
fn a_federation_moves_with_a_short_stop() {
    move_federation(&MUSTER.into(), "beside-federation");
}

#[test]
#[ignore = "long tier"]
fn real_consul_federation_moves_with_a_short_stop() {
    with_real_consul(|consul| move_federation(consul, "beside-consul-federation"));
}
