//! Faults of the quorum, and of the links between servers.

use super::lone;
use crate::process::Site;
use crate::process::cluster::Cluster;
use crate::process::slow_link::relay;
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

#[test]
#[ignore = "long tier"]
fn the_loss_of_each_further_server_is_explained() {
    let mut cluster = Cluster::formed("explain-quorum");
    let client = &cluster.client;
    client.runs("web-1", &Value::Null);
    client.says(
        "explain leader",
        &[
            "OK: n",
            " is the leader since ",
            "with 3 of 3 voters. The failure tolerance is 1.",
        ],
    );
    cluster.servers[0].kill();
    client.says(
        "explain leader",
        &[
            "WARNING",
            "with 2 of 3 voters",
            "Server n1 at",
            "is unreachable",
            "Start it, or check its RPC port",
        ],
    );
    client.says(
        "doctor",
        &["CRITICAL", "no failure tolerance", "Server n1", "exit 2"],
    );
    cluster.servers[1].signal(Signal::STOP);
    for agent in [client, &cluster.servers[2]] {
        agent.says(
            "explain leader",
            &[
                "CRITICAL: There is no leader: the quorum is 2, and this agent reaches 1 of 3",
                "Server n1",
                "Server n2",
            ],
        );
        agent.says(
            "explain service web",
            &[
                "UNKNOWN: web has 1 instance, 1 is served.",
                "Not checked: the leader: this is a server's state of",
            ],
        );
    }
    client.runs("web-2", &Value::Null);
    cluster.servers[2].says(
        "explain service web",
        &[
            "2 instances, 1 is served",
            "The agent on n4",
            "web-2 to the catalog",
        ],
    );
    cluster.servers.iter_mut().for_each(|server| server.kill());
    client.says(
        "doctor",
        &[
            "CRITICAL",
            "0 of 3 servers respond",
            "Not checked: the catalog",
            "exit 2",
        ],
    );
    client.says(
        "explain service web",
        &["UNKNOWN: The state of web is unknown."],
    );
}

#[test]
#[ignore = "long tier"]
fn a_cluster_that_has_not_formed_says_why() {
    let site = Site::new("explain-unformed");
    site.agent(3, &[]).started().says(
        "explain leader",
        &["this agent has no retry_join", "Set retry_join"],
    );
    let first = site
        .agent(
            1,
            &[
                "-server",
                "-bootstrap-expect=3",
                crate::process::acl::CLOSED,
            ],
        )
        .started();
    first.says_to(
        "unresolved",
        "explain leader",
        &[
            "has not formed: bootstrap_expect is 3, with 1 server joined",
            "Not checked: the token",
        ],
    );
    let second = site
        .agent(
            2,
            &[
                "-server",
                "-bootstrap-expect=5",
                &format!("-retry-join={}", first.address),
            ],
        )
        .started();
    // It has no `acl` block, and follows that of the first.
    second.says("doctor", &["Permission denied"]);
    second.says_to(
        "unresolved",
        "doctor",
        &["disagree on bootstrap_expect (3, 5)", "exit 2"],
    );
}

#[test]
fn a_closed_or_slow_link_and_mixed_timers_are_named() {
    let site = Site::new("explain-links");
    let (near, outside) = (lone(&site, &[]), site.address(12));
    // Gossip is direct, and RPCs go through the relay.
    let flags = [
        format!("-retry-join={}", near.address),
        format!("-advertise={outside}"),
        format!("-serf-lan-bind={outside}"),
    ];
    let far = site
        .agent(
            2,
            &[
                "-server",
                "-serf-wan-port=-1",
                "-hcl=performance { raft_multiplier = 8 }",
                &flags[0],
                &flags[1],
                &flags[2],
            ],
        )
        .started();
    near.says(
        "explain leader",
        &["Server n2", "is unreachable", "Gossip still shows it alive"],
    );
    far.says(
        "explain leader",
        &[
            "Server n2 responds, but has had no leader",
            "Server n1 cannot reach n2",
        ],
    );
    relay(
        &format!("{outside}:8300"),
        format!("{}:8300", far.address),
        |_| Duration::from_millis(100),
    );
    near.says(
        "doctor",
        &[
            "The link between n1 and n2 is slow",
            "performance.raft_multiplier is 5 on n1; 8 on n2",
        ],
    );
}
