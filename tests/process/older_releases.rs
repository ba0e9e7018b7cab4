//! Releases before the previous one: they share no cluster with this one, and their data still opens.
//!
//! `OLDER_BIN` names the binary of one, and `OLD_BIN` that of the previous release. `.ci/full mixed` builds them.

use super::cluster::Cluster;
use super::load::Load;
use super::mixed::{binary_in, check, old_binary, this_release};
use super::{Agent, LONG, Site, eventually, text};
use muster_agent::gossip::{self, GossipPool, PoolEncryption, PoolSetup, RejoinAfterLeave};
use muster_config::GossipTuning;
use muster_gossip::Tags;
use muster_model::{Datacenter, FormatLevel, NodeName};
use muster_runtime::tokio::Tokio;
use rustix::process::Signal;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const GOSSIP_KEY: &str = "-encrypt=c2FtcGxlIGtleSBvbmUgIQ==";
const STEP: &str = "stop all of them and start them on";
const ALIVE: u64 = 1;

pub(super) fn older_binary() -> Option<PathBuf> {
    binary_in("OLDER_BIN")
}

fn running(mut agent: Agent, program: &Path) -> Agent {
    agent.program = program.to_owned();
    agent.started()
}

/// The contents of all files below `dir`.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    files
}

impl Agent {
    fn status_of(&self, node: &str) -> Option<u64> {
        let members = self.json("/v1/agent/members")?;
        members.as_array()?.iter().find(|it| it["Name"] == node)?["Status"].as_u64()
    }

    fn await_alive(&self, node: &str) {
        self.until(&format!("{node} is alive"), || {
            self.status_of(node) == Some(ALIVE)
        });
    }

    fn await_log(&self, part: &str) {
        self.until(&format!("it logs {part:?}"), || self.said().contains(part));
    }

    fn stop(&mut self) {
        self.signal(Signal::TERM);
        self.ended(LONG);
    }
}

/// A member `old` at `address` that only gossips, and says that it runs 0.5.0. It ends with the runtime.
fn stand_in(address: &str) -> (GossipPool<Tokio>, tokio::runtime::Runtime) {
    let tags = [("dc", "dc1"), ("role", "node"), ("build", "1.10.11:0.5.0")];
    let addr = format!("{address}:8301").parse().unwrap();
    let setup = PoolSetup {
        name: NodeName::parse("old").unwrap(),
        tags: Tags::parse(
            tags.map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
        )
        .unwrap(),
        bind: addr,
        advertise: addr,
        datacenter: Datacenter::parse("dc1").ok(),
        tuning: GossipTuning::lan(),
        reconnect_timeout: LONG,
        memory: None,
        public: None,
        rejoin_after_leave: RejoinAfterLeave::No,
        sources: muster_agent::support::source_filter::SourceFilter::open().into(),
        encryption: PoolEncryption::off().into(),
    };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    (runtime.block_on(gossip::start(setup)).unwrap(), runtime)
}

#[test]
fn only_the_first_start_is_refused() {
    let site = Site::new("first-start");
    let old = stand_in(&site.address(1));
    let mut agent = site.agent(
        2,
        &[
            "-server",
            "-bootstrap",
            &format!("-retry-join={}", site.address(1)),
        ],
    );
    let data = site.folder.join("n2");

    for _ in 0..2 {
        agent.start();
        assert_eq!(agent.ended(LONG), Some(1));
    }
    let named = format!(
        "member 'old' at {}:8301 runs release 0.5.0",
        site.address(1)
    );
    assert!(
        agent.said().contains(&named) && agent.said().contains(STEP),
        "{}",
        agent.said()
    );
    assert!(files_in(&data).values().all(Vec::is_empty));
    assert!(!data.join("serf").exists());

    drop(old);
    agent.start();
    agent.until("it leads", || agent.put("a", "0"));
    agent.until("it has recorded its start", || {
        data.join("release").exists()
    });
    agent.kill();

    let _old = stand_in(&site.address(1));
    agent.flags.push(format!("-join={}", site.address(1)));
    agent.start();
    agent.await_log("gossip: member rejected");
    agent.until("it leads again", || agent.put("a", "1"));
    assert_eq!(agent.status_of("old"), None);
    agent.kill();

    agent.flags.pop();
    agent
        .flags
        .extend(["-retry-max=1", "-retry-interval=100ms"].map(String::from));
    let before = agent.said().matches("join failed").count();
    agent.start();
    agent.until("it has tried more often than retry_max", || {
        agent.said().matches("join failed").count() > before + 5
    });
    agent.until("it still leads", || agent.put("a", "2"));
}

#[test]
fn the_hosts_of_a_provider_are_asked_before_any_data_is_written() {
    let site = Site::new("first-provider");
    let _old = stand_in(&site.address(1));
    let join = format!("-retry-join=exec=echo {}", site.address(1));
    let mut agent = site.agent(2, &["-server", "-bootstrap", &join]).started();

    assert_eq!(agent.ended(LONG), Some(1));
    assert!(agent.said().contains(STEP), "{}", agent.said());
    assert!(
        files_in(&site.folder.join("n2"))
            .values()
            .all(Vec::is_empty)
    );
}

#[test]
#[ignore = "long tier"]
fn an_agent_that_has_left_such_a_cluster_starts_without_it() {
    let Some(older) = older_binary() else { return };
    let site = Site::new("left-older");
    let server = running(site.agent(1, &["-server", "-bootstrap-expect=1"]), &older);
    let join = format!("-retry-join={}", server.address);
    let mut client = running(site.agent(2, &[&join]), &older);
    client.await_alive("n1");
    client.stop();

    client.flags.retain(|flag| *flag != join);
    client.program = this_release().to_owned();
    client.start();
    client.await_alive("n2");
    assert_eq!(client.status_of("n1"), None);
}

#[test]
#[ignore = "long tier"]
fn an_upgraded_agent_refuses_to_start_beside_them_and_leaves_its_data_as_it_is() {
    let Some(older) = older_binary() else { return };
    let mut cluster = Cluster::formed_by("refused", |agent| {
        agent.program = older.clone();
        agent.flags.push(GOSSIP_KEY.to_owned());
    });
    let load = Load::on(cluster.everyone());

    for (host, agent) in [("n1", &mut cluster.servers[0]), ("n5", &mut cluster.other)] {
        agent.stop();
        let data = cluster.site.folder.join(host);
        let before = files_in(&data);

        // It asks the members that it remembers, with the key of its keyring file.
        let flags = agent.flags.clone();
        agent
            .flags
            .retain(|flag| !flag.starts_with("-retry-join") && flag != GOSSIP_KEY);
        agent.flags.push("-rejoin".to_owned());
        agent.program = this_release().to_owned();
        for attempt in 1..=2 {
            agent.start();
            assert_eq!(
                agent.ended(LONG),
                Some(1),
                "attempt {attempt}: {}",
                agent.said()
            );
        }

        let said = agent.said();
        assert!(said.contains(STEP) && said.contains("member 'n"), "{said}");
        assert!(!said.contains(&format!("member '{host}'")), "{said}");
        assert!(files_in(&data) == before, "{host} has changed its data");

        agent.flags = flags;
        agent.program = older.clone();
        agent.start();
        agent.until("it writes again", || agent.put("back", host));
    }
    check(cluster, load);
}

#[test]
#[ignore = "long tier"]
fn a_new_agent_joins_only_once_the_last_of_them_is_upgraded() {
    let Some((older, previous)) = older_binary().zip(old_binary()) else {
        return;
    };
    let site = Site::new("last-older");
    let join = format!("-retry-join={}", site.address(1));
    let server = running(
        site.agent(1, &["-server", "-bootstrap-expect=1"]),
        &previous,
    );
    let mut last = running(site.agent(2, &[&join]), &older);
    server.await_alive("n2");

    let mut refused = site.agent(3, &[&join]).started();
    assert_eq!(refused.ended(LONG), Some(1));
    assert!(
        refused.said().contains("member 'n2' at "),
        "{}",
        refused.said()
    );

    let by_hand = site.agent(4, &[]).started();
    by_hand.await_alive("n4");
    let output = by_hand.command(&["join"], &[&server.address]);
    assert!(
        !output.status.success() && text(&output.stderr).contains("member 'n2' at "),
        "{output:?}"
    );
    assert_eq!(["n3", "n4"].map(|node| server.status_of(node)), [None; 2]);

    // Its own row of the last run does not keep it out.
    last.kill();
    last.program = this_release().to_owned();
    last.start();
    server.until("it lists the new release", || {
        let members = server.json("/v1/agent/members").unwrap_or_default();
        members
            .to_string()
            .contains(&format!(":{}", muster_model::VERSION))
    });

    refused.start();
    assert!(
        by_hand
            .command(&["join"], &[&server.address])
            .status
            .success()
    );
    ["n3", "n4"]
        .iter()
        .for_each(|node| server.await_alive(node));
}

#[test]
#[ignore = "long tier"]
fn one_that_joins_is_turned_away_and_one_that_got_in_stays_and_stops_no_restart() {
    let Some((older, previous)) = older_binary().zip(old_binary()) else {
        return;
    };
    let site = Site::new("turned-away");
    let join = |host| format!("-retry-join={}", site.address(host));
    let mut server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    server.until("it leads", || server.put("a", "1"));

    let joiner = running(site.agent(2, &[&join(1)]), &older);
    joiner.await_log(STEP);
    server.await_log("member 'n2' at ");
    assert_eq!(server.status_of("n2"), None);
    drop(joiner);

    // The previous release admits it.
    let mut door = running(site.agent(3, &[&join(1)]), &previous);
    door.await_alive("n1");
    let inside = running(site.agent(4, &[&join(3)]), &older);
    server.await_alive("n4");
    server.says("doctor", &["The agent on n4 is too old for this cluster"]);

    // No other member is left to vouch for it.
    door.stop();
    let recorded = site.folder.join("n1/serf/local.snapshot.unsupported");
    server.until("it has recorded the member", || recorded.exists());
    server.kill();
    server.start();
    server.await_alive("n4");
    inside.await_alive("n1");
    server.until("it leads again", || server.put("a", "2"));
    server.until("the catalog has the node", || {
        server.has("/v1/catalog/nodes", "n4")
    });
}

#[test]
#[ignore = "long tier"]
fn an_older_datacenter_is_reported_and_stops_no_start() {
    let Some(older) = older_binary() else { return };
    let site = Site::new("older-datacenter");
    let far = running(
        site.agent(1, &["-server", "-bootstrap-expect=1", "-datacenter=dc2"]),
        &older,
    );
    far.until("it leads", || far.put("a", "1"));

    let join = format!("-join-wan={}", far.address);
    let near = site
        .agent(2, &["-server", "-bootstrap-expect=1", &join])
        .started();
    near.until("it leads", || near.put("a", "2"));

    near.await_log("upgrade its servers to 0.6.0 or later");
    near.says("doctor", &["Datacenter dc2 runs release 0."]);
}

#[test]
#[ignore = "long tier"]
fn a_cluster_that_is_stopped_as_a_whole_starts_on_this_release_with_all_its_data() {
    let Some(older) = older_binary() else { return };
    let mut cluster = Cluster::formed_by("all-at-once", |agent| {
        agent.program = older.clone();
        agent.flags.push(GOSSIP_KEY.to_owned());
    });
    let load = Load::on(cluster.everyone());
    cluster.client.register_located("before");
    cluster.servers[0].await_located("before", "");
    let session = cluster.servers[0].must(
        "",
        "PUT /v1/session/create",
        &json!({"NodeChecks": [], "Checks": []}),
    );
    let session = session["ID"].as_str().unwrap();
    assert!(
        cluster
            .client
            .put(&format!("lock?acquire={session}"), "held")
    );
    eventually(
        "writes are taken",
        LONG,
        || load.acknowledged() > 20,
        || cluster.said(),
    );

    cluster.client.stop();
    cluster.other.stop();
    cluster.servers.iter_mut().for_each(Agent::stop);

    for agent in cluster.servers.iter_mut().chain([&mut cluster.client]) {
        agent.program = this_release().to_owned();
        agent.start();
    }
    let server = &cluster.servers[0];
    server.await_located("before", "");
    server.until("the lock is held", || server.has("/v1/kv/lock", session));

    // A host that was forgotten.
    cluster.other.start();
    cluster.other.await_log(STEP);
    assert_ne!(cluster.servers[0].status_of("n5"), Some(ALIVE));
    cluster.other.kill();
    cluster.other.program = this_release().to_owned();
    cluster.other.start();
    cluster.servers[0].await_alive("n5");

    assert_eq!(cluster.client.upgrade_status()["Finalized"], false);
    cluster
        .client
        .says("operator upgrade finalize", &["exit 0"]);
    for server in &cluster.servers {
        server.await_level(FormatLevel::NEWEST.version() - 1);
    }
    check(cluster, load);
}
