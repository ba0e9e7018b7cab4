//! The runbooks of `docs/operate/`, as they are written.

use super::machines::Machines;
use super::pages::{Typed, section};
use crate::process::text;

fn steps(heading: &str) -> Vec<Typed> {
    let page = match heading {
        "Back up and restore" => "operate/backup.md",
        "Recover from a lost majority" | "Restore into a new cluster" => "operate/recovery.md",
        _ => "operate/servers.md",
    };
    section(page, heading)
}

#[test]
fn a_lost_server_is_replaced() {
    let mut machines = Machines::installed("replace");
    machines.follow(&section("start/install.md", "The name consul"), ..);
    machines.kill("s3");
    machines.follow(&steps("Replace a lost server"), 1..);
    machines.are_whole(&["s1", "s2", "s4"]);
    machines.until(
        "s4",
        "muster members | cut -d ' ' -f 1",
        "Node\nc1\ns1\ns2\ns4",
    );
}

#[test]
#[ignore = "long tier"]
fn all_original_servers_are_replaced_with_secure() {
    let mut machines = Machines::secured("replace");
    let replace = steps("Replace a lost server");

    for (old, new, others) in [
        ("s3", "s4", ["1", "2"]),
        ("s1", "s5", ["2", "4"]),
        ("s2", "s6", ["4", "5"]),
    ] {
        machines.kill(old);
        let addresses = format!(r#""10.0.0.{}", "10.0.0.{}""#, others[0], others[1]);
        let names = [
            ("s4", new),
            ("s3", old),
            (r#""10.0.0.1", "10.0.0.2""#, &addresses),
        ];
        machines.follow_renamed(&replace, 2.., &names);
    }

    // Its configuration names only servers that are gone, and it misses two rotations.
    machines.until(
        "c1",
        "muster members | cut -d ' ' -f 1",
        "Node\nc1\ns4\ns5\ns6",
    );
    machines.run("c1", "sudo systemctl stop muster");
    machines.until(
        "s4",
        "muster doctor | grep -q 'revoked server: s1, s2' && echo warned",
        "warned",
    );
    machines.run("s4", "muster tls rotate-ca && muster keyring rotate");
    machines.run("c1", "sudo systemctl start muster");

    machines.are_whole(&["s4", "s5", "s6"]);
    machines.until(
        "c1",
        "muster node list | cut -d ' ' -f 1; muster catalog services",
        "Node\nc1\ns4\ns5\ns6\nconsul\nweb",
    );
}

#[test]
#[ignore = "long tier"]
fn the_last_server_of_three_becomes_a_cluster_again() {
    recover_majority(Machines::installed("majority"));
}

#[test]
#[ignore = "long tier"]
fn the_last_server_of_three_becomes_a_cluster_again_with_secure() {
    recover_majority(Machines::secured("majority"));
}

fn recover_majority(mut machines: Machines) {
    machines.until("s1", "muster kv get -stale app/greeting", "hello");
    machines.kill("s2");
    machines.kill("s3");
    machines.run("s1", "sudo systemctl restart muster");
    machines.follow(&steps("Recover from a lost majority"), 1..);
    assert!(
        !machines
            .site
            .folder
            .join("s1/var/lib/muster/raft/peers.json")
            .exists()
    );
    machines.are_whole(&["s1"]);
    let replace = steps("Replace a lost server");
    // Both start before either is waited for, which is quicker.
    for (steps, new) in [(2..4, "s4"), (2..4, "s5"), (4..5, "s4"), (4..5, "s5")] {
        machines.follow_renamed(&replace, steps, &[("s4", new)]);
    }
    machines.are_whole(&["s1", "s4", "s5"]);
}

#[test]
fn a_needless_recovery_is_refused_with_secure() {
    let mut machines = Machines::secured("needless");
    machines.follow(&steps("Recover from a lost majority"), 2..=3);
    machines.run("s1", "sudo systemctl start muster");

    machines.run("s1", "test -e /var/lib/muster/raft/peers.json.ignored");
    machines.are_whole(&["s1", "s2", "s3"]);
}

/// `s1` has missed a write, `s2` has it, and `s3` is not reconfigured and comes back later.
#[test]
#[ignore = "long tier"]
fn of_several_survivors_the_newest_data_count_and_a_wrong_file_changes_nothing() {
    let mut machines = Machines::installed("survivors");
    machines.run("s1", "sudo systemctl stop muster");
    machines.until(
        "s2",
        "muster kv put newest yes",
        "Success! Data written to: newest",
    );
    machines.kill("s2");
    machines.kill("s3");
    let listed = |hosts: &[u8]| {
        let entry = |n: &u8| {
            format!(r#"{{"id": "$(cat s{n}/var/lib/*/node-id)", "address": "10.0.0.{n}:8300"}}"#)
        };
        format!(
            "cat > /var/lib/muster/raft/peers.json <<EOF\n[{}]\nEOF",
            hosts.iter().map(entry).collect::<Vec<_>>().join(",")
        )
    };
    machines.run("s1", &listed(&[2]));
    let agent = machines.agent("s1");
    let refused = crate::process::muster()
        .arg("agent")
        .args(&agent.flags)
        .output()
        .expect("the binary runs");
    let message = text(&refused.stdout) + &text(&refused.stderr);
    assert!(
        refused.status.code() == Some(1)
            && message.contains("raft/peers.json: it must list this server"),
        "{message}"
    );
    // The first file names a server that does not come, and is corrected.
    machines.run("s1", &listed(&[1, 2, 3]));
    machines.run("s1", "sudo systemctl start muster");
    machines.kill("s1");
    for host in ["s1", "s2"] {
        machines.run(host, &listed(&[1, 2]));
        machines.run(host, "sudo systemctl start muster");
    }
    machines.until("s1", "muster kv get -stale newest", "yes");
    machines.run("s3", "sudo systemctl start muster");
    machines.are_whole(&["s1", "s2", "s3"]);
    // What is left is an ordinary cluster, which starts from its disks and works with a quorum.
    ["s1", "s2", "s3"]
        .into_iter()
        .for_each(|host| machines.kill(host));
    ["s1", "s3"]
        .into_iter()
        .for_each(|host| machines.run(host, "sudo systemctl start muster"));
    machines.until("s1", "muster kv get newest", "yes");
}

#[test]
#[ignore = "long tier"]
fn a_backup_is_restored_into_a_new_cluster() {
    let mut machines = Machines::installed("restore");
    for typed in steps("Check cluster health")
        .iter()
        .chain(&steps("Back up and restore"))
    {
        machines.run("s1", &typed.line);
    }
    machines.run("c1", "muster kv put app/greeting later");
    machines.follow(&steps("Restore into a new cluster"), 1..);
    machines.are_whole(&["s1", "s2", "s3"]);
    // The archive has nodes with these names and other IDs. A service registered before such a node is replaced may be
    // missing until the agent's next full sync, up to two minutes later.
    let id = r#"$(muster catalog nodes -detailed | awk '$1 == "s2" { print $2 }')"#;
    machines.until(
        "s2",
        &format!(r#"test "{id}" = "$(sudo cat /var/lib/muster/node-id)" && echo replaced"#),
        "replaced",
    );
    machines.run("s2", "muster services register -name=db");
    machines.until("c1", "muster catalog services", "consul\ndb\nweb");
}

#[test]
#[ignore = "long tier"]
fn a_backup_is_restored_into_a_new_cluster_with_secure() {
    let mut machines = Machines::secured("restore");
    machines.run("s1", "muster snapshot save backup.snap");
    machines.run("c1", "muster kv put app/greeting later");

    machines.follow(&steps("Restore into a new cluster"), 1..=4);
    machines.admit("c1");
    machines.run("c1", "sudo systemctl restart muster");

    machines.are_whole(&["s1", "s2", "s3"]);
    machines.until("c1", "muster node list | grep -c alive", "4");
}

#[test]
#[ignore = "long tier"]
fn a_cluster_moves_to_new_addresses() {
    move_cluster(Machines::installed("move"));
}

#[test]
#[ignore = "long tier"]
fn a_cluster_moves_to_new_addresses_with_secure() {
    move_cluster(Machines::secured("move"));
}

fn move_cluster(mut machines: Machines) {
    let steps = steps("Move to new addresses");
    machines.follow(&steps, 1..2);
    machines.network = 1;
    machines.follow(&steps, 3..);
    machines.are_whole(&["s1", "s2", "s3"]);
    machines.until(
        "s1",
        "muster catalog nodes | grep -c '10.0.1.'; muster catalog services",
        "4\nconsul\nweb",
    );
}
