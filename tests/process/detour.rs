//! Stale reads at a server that is cut off from its leader.

use super::hosts::{Host, wrapped};
use super::{Agent, LONG, Site, eventually, text};
use test_support::skip::{has_namespaces, has_programs};

/// The index and body of the response to a stale read of the key `a`. An error has index 0.
fn read_stale(host: &Host, parameters: &str) -> (u64, String) {
    let url = format!("http://127.0.0.1:8500/v1/kv/a?raw&stale&{parameters}");
    let output = host
        .command("curl")
        .args(["-s", "--noproxy", "*", "-m", "60"])
        .args(["-w", "|%header{x-consul-index}", &url])
        .output()
        .expect("curl runs");

    let output = text(&output.stdout);
    let (body, index) = output.rsplit_once('|').expect("the separator");
    (index.parse().unwrap_or(0), body.to_owned())
}

fn start_servers(site: &Site, hosts: &[Host; 3]) -> [Agent; 3] {
    [0, 1, 2].map(|at| {
        let name = format!("s{at}");
        let mut agent = site.agent(at as u8, &[]);
        agent.flags = hosts[at].flags(&name, &site.folder.join(&name));
        agent.flags.extend([
            "-server".to_owned(),
            "-bootstrap-expect=3".to_owned(),
            "-hcl=performance { rpc_hold_timeout = \"2s\" }".to_owned(),
            format!("-retry-join={}", hosts[0].address),
            "-retry-interval=200ms".to_owned(),
        ]);
        wrapped(agent, hosts[at].muster())
    })
}

fn find_leader(hosts: &[Host; 3]) -> Option<usize> {
    let peers = text(&hosts[0].ask(&["operator", "raft", "list-peers"]).stdout);
    let line = peers.lines().find(|line| line.contains("leader"))?;
    hosts.iter().position(|host| line.contains(&host.address))
}

#[test]
fn a_watcher_never_gets_an_older_state_than_its_server_has_passed_on() {
    if !has_namespaces() || !has_programs(&["curl"]) {
        return;
    }
    let site = Site::new("detour");
    let hosts = Host::triangle("detour").expect("three hosts");
    let servers = start_servers(&site, &hosts);
    let logs = || servers.iter().map(Agent::said).collect::<String>();
    let put = |host: &Host, value: &str| {
        let is_written = || host.ask(&["kv", "put", "a", value]).status.success();
        eventually("the key is written", LONG, is_written, logs);
    };

    put(&hosts[0], "old");
    let is_replicated = || hosts.iter().all(|host| read_stale(host, "").1 == "old");
    eventually("every server has the key", LONG, is_replicated, logs);
    let at = find_leader(&hosts).expect("a leader");
    let [leader, watched, other] = [0, 1, 2].map(|offset| &hosts[(at + offset) % 3]);
    let (old_index, _) = read_stale(watched, "");

    // The watcher gets the change through the third server. A plain read stays local.
    watched.set_link(leader, "down").expect("its own link");
    put(leader, "new");
    let (new_index, value) = read_stale(watched, &format!("index={old_index}&wait=5m"));
    assert_eq!(value, "new", "{}", logs());
    assert_eq!(read_stale(watched, ""), (old_index, "old".to_owned()));

    // Without a detour, only a watcher that has not seen the change is served.
    watched.set_link(other, "down").expect("its own link");
    let is_local = || read_stale(watched, &format!("index={old_index}&wait=100ms")).1 == "old";
    eventually("the server gives up its detour", LONG, is_local, logs);
    let (_, body) = read_stale(watched, &format!("index={new_index}&wait=100ms"));
    assert!(body.starts_with("No cluster leader"), "{body}{}", logs());

    // A query that began without a detour takes the one that appears.
    let newest = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| read_stale(watched, &format!("index={new_index}&wait=5m")));
        put(leader, "newest");
        watched.set_link(other, "up").expect("its own link");
        waiting.join().expect("no panic")
    });
    assert_eq!(newest.1, "newest", "{}", logs());
}
