//! Bootstrapping, and nodes that come back with an empty disk at a new address.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually};

#[test]
fn one_server_that_expects_three_and_two_that_only_join_form_a_cluster() {
    let site = Site::new("joiners");
    let join = format!("-retry-join={}", site.address(1));
    // The servers that only join start first.
    let joiners = [2, 3].map(|host| {
        site.agent(host, &["-server", "-retry-interval=1s", &join])
            .started()
    });
    let first = site.agent(1, &["-server", "-bootstrap-expect=3"]).started();
    let said = || [&first, &joiners[0], &joiners[1]].map(Agent::said).concat();
    eventually(
        "a joiner's write is taken",
        LONG,
        || joiners[1].put("formed", "yes"),
        said,
    );
    let votes = || {
        first
            .json("/v1/operator/raft/configuration")
            .map(|c| c["Servers"].as_array().map_or(0, Vec::len))
    };
    eventually("all three take part", LONG, || votes() == Some(3), said);
}

/// If the old address is silent, a name is free after 30 s. With the failure detection time, that exceeds `LONG`.
#[test]
#[ignore = "long tier"]
fn a_client_agent_and_a_server_that_were_killed_are_back_under_their_names_at_new_addresses() {
    let mut cluster = Cluster::formed("replaced");
    let joins: Vec<String> = [1, 3]
        .map(|host| format!("-retry-join={}", cluster.site.address(host)))
        .into();
    cluster.other.kill();
    cluster.other = cluster
        .site
        .agent(6, &["-node=n5", &joins[0], &joins[1]])
        .started();
    let place = |cluster: &Cluster, name: &str| {
        let rows = cluster.client.json(&format!("/v1/health/node/{name}"))?;
        let healthy = rows
            .as_array()?
            .iter()
            .any(|check| check["CheckID"] == "serfHealth" && check["Status"] == "passing");
        let node = cluster.client.json(&format!("/v1/catalog/node/{name}"))?;
        healthy
            .then(|| node["Node"]["Address"].as_str().map(str::to_owned))
            .flatten()
    };
    let is_back = || place(&cluster, "n5").as_ref() == Some(&cluster.other.address);
    eventually("the client agent is back", LONG, is_back, || cluster.said());

    cluster.servers[1].kill();
    let old = cluster.servers[1].address.clone();
    cluster.servers[1] = cluster
        .site
        .agent(
            7,
            &[
                "-node=n2",
                "-server",
                "-bootstrap-expect=3",
                &joins[0],
                &joins[1],
            ],
        )
        .started();
    let new = &cluster.servers[1].address;
    eventually(
        "the server is back",
        LONG,
        || place(&cluster, "n2").as_ref() == Some(new),
        || cluster.said(),
    );
    let seats = || {
        let configuration = cluster
            .client
            .json("/v1/operator/raft/configuration")
            .unwrap_or_default();
        let servers = configuration["Servers"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let at = |address: &str| {
            servers.iter().any(|s| {
                s["Address"]
                    .as_str()
                    .is_some_and(|at| at.starts_with(&format!("{address}:")))
            })
        };
        (servers.len(), at(new), at(&old))
    };
    eventually(
        "it has the seat of the old one",
        LONG,
        || seats() == (3, true, false),
        || cluster.said(),
    );
}
