//! Servers of two releases in one cluster, as while it is upgraded.
//!
//! `OLD_BIN` names the binary of the previous release. `.ci/full mixed` builds it and runs these tests.

use super::cluster::Cluster;
use super::load::Load;
use super::{Agent, LONG, Site, eventually, text};
use muster_model::FormatLevel;
use serde_json::Value;
use std::path::{Path, PathBuf};
use test_support::skip::skip;

/// Writes to wait for between two steps.
const ENOUGH: u32 = 20;
/// The orders in which three servers can be restarted.
const ORDERS: [[usize; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

/// The binary of the previous release, or `None` if the test is skipped.
pub(super) fn old_binary() -> Option<PathBuf> {
    binary_in("OLD_BIN")
}

pub(super) fn binary_in(variable: &str) -> Option<PathBuf> {
    let Some(path) = std::env::var_os(variable) else {
        skip(&format!(
            "{variable} does not name the binary of an older release"
        ));
        return None;
    };
    Some(
        Path::new(&path)
            .canonicalize()
            .unwrap_or_else(|error| panic!("{variable}={}: {error}", path.display())),
    )
}

pub(super) fn this_release() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_muster"))
}

/// The newest format level that this server announces.
fn format_of(server: &Agent) -> FormatLevel {
    let mut itself = None;
    let answers = || {
        itself = server.json("/v1/agent/self");
        itself.is_some()
    };
    eventually("it answers", LONG, answers, || server.said());
    FormatLevel::of_tag(itself.expect("just read")["Member"]["Tags"][FormatLevel::TAG].as_str())
}

/// Whether a server's log reports that the newest format level is active.
fn is_newest_in_force(log: &str) -> bool {
    log.lines().any(|line| {
        line.contains("format level") && line.contains(&format!("level={}", FormatLevel::NEWEST))
    })
}

/// The number of voters in the Raft configuration.
fn voters(agent: &Agent) -> usize {
    let configuration = agent
        .json("/v1/operator/raft/configuration")
        .unwrap_or_default();
    configuration["Servers"].as_array().map_or(0, |servers| {
        servers
            .iter()
            .filter(|server| server["Voter"] == true)
            .count()
    })
}

/// Kills a server and starts it again from `program`; returns when it has caught up and writes resume.
fn restart(cluster: &mut Cluster, server: usize, program: Option<&Path>, load: &Load) {
    let running = cluster
        .servers
        .iter_mut()
        .position(|server| !server.is_running());
    assert_eq!(running, None, "a server has stopped{}", cluster.said());
    cluster.servers[server].kill();
    if let Some(program) = program {
        cluster.servers[server].program = program.to_owned();
    }
    cluster.servers[server].start();
    let before = load.acknowledged();
    eventually(
        "writes go on",
        LONG,
        || load.acknowledged() >= before + ENOUGH,
        || cluster.said(),
    );
    let mark = format!("{before}");
    eventually(
        "a mark is written",
        LONG,
        || cluster.client.put("mark", &mark),
        || cluster.said(),
    );
    // Whichever release leads, a server that answers at all has the mark.
    for read in cluster
        .servers
        .iter()
        .filter_map(|server| server.value("mark"))
    {
        assert_eq!(read, mark, "{}", cluster.said());
    }
    let restarted = &cluster.servers[server];
    let holds = || {
        restarted
            .get("/v1/kv/mark?raw&stale")
            .is_some_and(|answer| answer.body == mark.as_bytes())
    };
    eventually("the restarted server follows", LONG, holds, || {
        cluster.said()
    });
    eventually(
        "three servers vote",
        LONG,
        || voters(restarted) == 3,
        || cluster.said(),
    );
}

/// Stops the load and verifies every acknowledged write on every server.
pub(super) fn check(mut cluster: Cluster, load: Load) {
    let written = load.stop();
    assert!(!written.is_empty(), "no write was acknowledged");
    // The write that was acknowledged last need not be the last in the log.
    eventually(
        "a mark is written",
        LONG,
        || cluster.client.put("w/end", ""),
        || cluster.said(),
    );
    for server in 0..3 {
        assert!(
            cluster.servers[server].is_running(),
            "server {server} has stopped{}",
            cluster.said()
        );
        let keys = || {
            cluster.servers[server]
                .json("/v1/kv/w/?keys&stale")
                .unwrap_or_default()
        };
        let has_mark = || {
            keys()
                .as_array()
                .is_some_and(|keys| keys.contains(&"w/end".into()))
        };
        eventually("it has the last write", LONG, has_mark, || cluster.said());
        let keys: std::collections::BTreeSet<String> =
            serde_json::from_value(keys()).expect("a list of keys");
        let lost: Vec<u32> = written
            .iter()
            .map(|write| write.number)
            .filter(|number| !keys.contains(&format!("w/{number}")))
            .collect();
        assert!(
            lost.is_empty(),
            "server {server} lost acknowledged writes {lost:?}{}",
            cluster.said()
        );
    }
    let said = cluster.said();
    assert!(!said.contains("panicked"), "{said}");
}

#[test]
#[ignore = "long tier"]
fn one_server_of_the_old_release_and_two_of_this_are_restarted_in_every_order() {
    let Some(old) = old_binary() else { return };
    let is_old = |agent: &Agent| agent.address.ends_with(".1") || agent.address.ends_with(".4");
    let mut cluster = Cluster::formed_by("mixed", |agent| {
        if is_old(agent) {
            agent.program = old.clone();
        }
    });

    cluster
        .other
        .says("doctor", &["mixed releases: ", " on n1, n4; "]);

    let load = Load::on(cluster.everyone());
    for order in ORDERS {
        order
            .into_iter()
            .for_each(|server| restart(&mut cluster, server, None, &load));
    }
    check(cluster, load);
}

#[test]
#[ignore = "long tier"]
fn a_cluster_is_upgraded_one_server_at_a_time_in_every_order() {
    let Some(old) = old_binary() else { return };
    for order in ORDERS {
        let mut cluster = Cluster::formed_by("upgrade", |agent| agent.program = old.clone());
        let old_level = format_of(&cluster.servers[0]);
        let load = Load::on(cluster.everyone());

        for server in order {
            restart(&mut cluster, server, Some(this_release()), &load);
        }

        if old_level < FormatLevel::NEWEST {
            cluster.servers[0].await_level(old_level.version() - 1);
            assert!(!is_newest_in_force(&cluster.said()), "{}", cluster.said());
        }

        cluster.servers[order[0]].says("operator upgrade finalize", &["exit 0"]);
        for server in &cluster.servers {
            server.await_level(FormatLevel::NEWEST.version() - 1);
        }

        let before = load.acknowledged();
        eventually(
            "writes go on",
            LONG,
            || load.acknowledged() >= before + ENOUGH,
            || cluster.said(),
        );
        check(cluster, load);
    }
}

#[test]
#[ignore = "long tier"]
fn an_upgrade_is_rolled_back_and_repeated_under_load() {
    let Some(old) = old_binary() else { return };
    // Frequent snapshots, so that each release also starts from those of the other.
    let snapshots = r#"-hcl=raft_snapshot_threshold = 20 raft_snapshot_interval = "1s" raft_trailing_logs = 10"#;
    let mut cluster = Cluster::formed_by("rollback", |agent| {
        agent.program = old.clone();
        agent.flags.push(snapshots.to_owned());
    });

    let old_level = format_of(&cluster.servers[0]);
    let has_new_level = old_level < FormatLevel::NEWEST;

    // `client` stays on the old release.
    cluster.other.kill();
    cluster.other.program = this_release().to_owned();
    cluster.other.start();
    cluster
        .other
        .until("it answers", || cluster.other.leader().is_some());

    let load = Load::on(cluster.everyone());
    let mut names = Vec::new();
    let mut register_and_read = |cluster: &Cluster, step: &str| {
        for (at, agent) in [&cluster.servers[0], &cluster.client, &cluster.other]
            .into_iter()
            .enumerate()
        {
            names.push(format!("{step}-{at}"));
            agent.register_located(&format!("{step}-{at}"));
        }
        for name in &names {
            cluster
                .servers
                .iter()
                .for_each(|server| server.await_located(name, "stale"));
            for query in ["", "cached"] {
                cluster.client.await_located(name, query);
                cluster.other.await_located(name, query);
            }
        }
    };
    let install = |cluster: &mut Cluster, program: &Path, servers: &[usize]| {
        for server in servers {
            restart(cluster, *server, Some(program), &load);
        }
    };

    register_and_read(&cluster, "old");
    install(&mut cluster, this_release(), &[0, 1]);
    if has_new_level {
        // It would answer for its own upgrade.
        let old_server = &cluster.servers[2];
        let id = old_server.must("", "GET /v1/agent/self", &Value::Null)["Config"]["NodeID"].take();
        let transfer = format!(
            "POST /v1/operator/raft/transfer-leader?id={}",
            id.as_str().expect("an ID")
        );
        old_server.until("it leads", || {
            cluster.leader() == 2 || old_server.ask("", &transfer, "").status == 200
        });

        for agent in [&cluster.servers[0], &cluster.other] {
            agent.says("operator upgrade finalize", &["upgrade n3 first", "exit 1"]);
        }
        cluster
            .other
            .says("doctor", &["waits for the upgrade of n3"]);
    }

    install(&mut cluster, this_release(), &[2]);
    register_and_read(&cluster, "forward");

    install(&mut cluster, &old, &[1, 2, 0]);
    register_and_read(&cluster, "back");

    install(&mut cluster, this_release(), &[2, 0, 1]);
    assert_eq!(
        is_newest_in_force(&cluster.said()),
        !has_new_level,
        "{}",
        cluster.said()
    );
    cluster.other.says("operator upgrade finalize", &["exit 0"]);
    register_and_read(&cluster, "final");

    // Without a new level, finalizing leaves the way back open.
    if !has_new_level {
        install(&mut cluster, &old, &[0]);
        return check(cluster, load);
    }

    // The old release now refuses the data, and leaves it as it is.
    cluster.servers[0].kill();
    cluster.servers[0].program = old.clone();
    cluster.servers[0].start();
    assert_eq!(
        cluster.servers[0].ended(LONG),
        Some(1),
        "{}",
        cluster.said()
    );
    let too_new = format!("is newer than {}", old_level.version());
    assert!(
        cluster.servers[0].said().contains(&too_new),
        "{}",
        cluster.said()
    );

    cluster.servers[0].program = this_release().to_owned();
    cluster.servers[0].start();
    check(cluster, load);
}

#[test]
#[ignore = "long tier"]
fn a_server_of_the_old_release_that_joins_later_is_added_only_if_it_reads_the_format_in_force() {
    let Some(old) = old_binary() else { return };
    let site = Site::new("late");
    let mut new = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    eventually(
        "the format level rises",
        LONG,
        || is_newest_in_force(&new.said()),
        || new.said(),
    );
    let mut late = site.agent(2, &["-server", &format!("-retry-join={}", new.address)]);
    late.program = old;
    let mut late = late.started();
    let why = "release is too old for the cluster";
    if format_of(&late) == FormatLevel::NEWEST {
        eventually(
            "it votes",
            LONG,
            || voters(&new) == 2,
            || new.said() + &late.said(),
        );
        eventually(
            "both take a write",
            LONG,
            || late.put("a", "1"),
            || new.said() + &late.said(),
        );
        assert!(!new.said().contains(why), "{}", new.said());
        return;
    }
    eventually(
        "the log says why",
        LONG,
        || new.said().contains(why),
        || new.said() + &late.said(),
    );
    // Long enough for several more evaluations by the leader.
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert_eq!(new.said().matches(why).count(), 1, "{}", new.said());
    assert_eq!(voters(&new), 1);
    let peers = text(&new.command(&["operator", "raft", "list-peers"], &[]).stdout);
    assert!(peers.contains("n1 ") && !peers.contains("n2 "), "{peers}");
    assert!(
        new.is_running() && late.is_running() && new.put("a", "1"),
        "{}{}",
        new.said(),
        late.said()
    );
}

#[test]
#[ignore = "long tier"]
fn a_large_list_comes_whole_between_the_releases() {
    let Some(old) = old_binary() else { return };

    for (test, programs) in [
        ("old-server", [&*old, this_release()]),
        ("old-client", [this_release(), &*old]),
    ] {
        let site = Site::new(test);
        let join = format!("-retry-join={}", site.address(1));
        let agents = [
            site.agent(1, &["-server", "-bootstrap-expect=1"]),
            site.agent(2, &[&join]),
        ];
        let [mut server, mut client] = agents;
        [server.program, client.program] = programs.map(Path::to_owned);

        let (server, client) = (server.started(), client.started());
        super::large_lists::fill(&client, 8);
        let [direct, forwarded] = [&server, &client].map(|agent| agent.json("/v1/kv/big/?recurse"));
        assert!(direct.is_some() && direct == forwarded, "{test}");
    }
}
