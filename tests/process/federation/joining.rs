//! Joining the WAN pool, its protection, and removing a datacenter.

use super::{has, join, led, printed, read, server, until_answer_has, until_pool_has};
use crate::process::{LONG, Site, eventually, muster};
use serde_json::json;

#[test]
fn wrong_joins_are_refused_with_their_reason() {
    let site = Site::new("wan-refusals");
    let [home, far, twin] =
        [(1, "dc1"), (2, "dc2"), (3, "dc2")].map(|(host, name)| server(&site, host, name, &[]));
    let client = led(site
        .agent(
            4,
            &[
                "-retry-join",
                &home.address,
                "-retry-join-wan",
                &far.address,
            ],
        )
        .started());
    join(&far, &home);
    let attempts = [
        (&client, &far, 8302, "Must be a server"),
        (&far, &client, 8302, "a client agent, which has no WAN port"),
        (&far, &client, 8301, "'n4' is not a server"),
        (&far, &home, 8301, "LAN port of server 'n1'"),
        (&far, &home, 8500, "no WAN port"),
        (
            &twin,
            &home,
            8302,
            "two clusters with the same datacenter name",
        ),
        (
            &home,
            &twin,
            8302,
            "two clusters with the same datacenter name",
        ),
    ];
    for (caller, called, port, reason) in attempts {
        has(
            &printed(
                caller,
                "join",
                &["-wan", &format!("{}:{port}", called.address)],
            ),
            reason,
        );
    }
    has(
        &printed(&client, "join", &[&format!("{}:8302", home.address)]),
        "'n4' is not a server",
    );
    until_pool_has(&home, 2);
    has(
        &client.said(),
        "retry_join_wan and start_join_wan have no effect here",
    );
    let lonely = server(&site, 5, "dc5", &["-retry-join-wan", &site.address(5)]);
    eventually(
        "the log says it",
        LONG,
        || lonely.said().contains("only this server itself"),
        || lonely.said(),
    );
    let entries = [
        site.address(6),
        home.address.clone(),
        format!("{}:8301", far.address),
    ]
    .map(|entry| format!("-retry-join-wan={entry}"));
    let listed = server(&site, 6, "dc6", &entries.each_ref().map(String::as_str));
    for reason in ["names this server itself", "LAN port of server 'n2'"] {
        eventually(
            "the log says it though one entry works",
            LONG,
            || listed.said().contains(reason),
            || listed.said(),
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_datacenter_is_remembered_at_any_address_until_it_is_pruned() {
    let site = Site::new("wan-memory");
    let (mut home, mut far) = (server(&site, 1, "dc1", &[]), server(&site, 2, "dc2", &[]));
    join(&far, &home);
    far.kill();
    far.flags.push(format!("-bind={}", site.address(7)));
    far.start();
    until_answer_has(&home, "/v1/agent/members?wan=1", &site.address(7));
    until_answer_has(&home, "/v1/catalog/nodes?dc=dc2", "n2");
    far.kill();
    home.kill();
    home.start();
    until_answer_has(&home, "/v1/kv/k?dc=dc2", "dc2 has not answered since");
    assert_eq!(read(&home, "/v1/catalog/datacenters"), json!(["dc1"]));
    let twin = server(&site, 3, "dc2", &["-node=n2"]);
    has(
        &printed(&twin, "join", &["-wan", &home.address]),
        "two clusters with the same datacenter name",
    );
    // Before its first election a cluster has no ID, so it is not rejected. It gets no requests either.
    let unformed = site
        .agent(4, &["-server", "-bootstrap-expect=3", "-datacenter=dc2"])
        .started();
    until_pool_has(&unformed, 1);
    join(&home, &unformed);
    has(
        &printed(&home, "kv get", &["-stale", "-datacenter=dc2", "k"]),
        "dc2 has not answered since",
    );
    printed(&unformed, "leave", &[]);
    assert_eq!(
        printed(&home, "force-leave", &["-wan", "-prune", "n2.dc2"]),
        ""
    );
    // The twin that was refused is dialed at once.
    until_answer_has(&home, "/v1/catalog/nodes?dc=dc2", &twin.address);
}

#[test]
fn a_datacenter_that_is_rebuilt_at_its_old_address_federates_after_one_command() {
    let site = Site::new("wan-rebuilt");
    let home = server(&site, 1, "dc1", &[]);
    let mut far = server(&site, 2, "dc2", &[]);
    join(&far, &home);
    until_answer_has(&home, "/v1/catalog/nodes?dc=dc2", "n2");

    far.kill();
    std::fs::remove_dir_all(site.folder.join("n2")).unwrap();
    far.start();
    let far = led(far);
    has(
        &printed(&far, "join", &["-wan", &home.address]),
        "two clusters with the same datacenter name",
    );

    has(
        &printed(&home, "force-leave", &["-wan", "-prune", "*.dc9"]),
        "No server is known",
    );
    assert_eq!(
        printed(&home, "force-leave", &["-wan", "-prune", "*.dc2"]),
        ""
    );
    until_answer_has(&far, "/v1/catalog/nodes?dc=dc1", "n1");
    until_answer_has(&home, "/v1/catalog/nodes?dc=dc2", "n2");
}

#[test]
#[ignore = "long tier"]
fn keys_change_in_all_datacenters_over_calls_in_tls() {
    const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];
    let site = Site::new("wan-keys");
    let tls = |line: &str| {
        assert!(
            muster()
                .args(line.split(' '))
                .current_dir(&site.folder)
                .output()
                .unwrap()
                .status
                .success()
        )
    };
    tls("tls ca create");
    let [home, mut far] = [1, 2].map(|host| {
        tls(&format!("tls cert create -server -dc=dc{host}"));
        let own = format!("{}/dc{host}-server-consul-0", site.folder.display());
        let files = format!(
            "ca_file=\"{}/consul-agent-ca.pem\" cert_file=\"{own}.pem\" key_file=\"{own}-key.pem\"",
            site.folder.display()
        );
        server(
            &site,
            host,
            &format!("dc{host}"),
            &[
                "-encrypt",
                KEYS[0],
                "-hcl",
                &files,
                "-hcl=verify_incoming=true verify_server_hostname=true",
            ],
        )
    });
    join(&home, &far);
    for step in [
        ["-install", KEYS[1]],
        ["-use", KEYS[1]],
        ["-remove", KEYS[0]],
    ] {
        let done = home.command(&["keyring"], &step);
        assert!(done.status.success(), "{done:?}");
    }
    let rings = read(&far, "/v1/operator/keyring");
    assert_eq!(
        [0, 1, 2].map(|at| rings[at]["Keys"].clone()),
        [2, 1, 1].map(|members| json!({KEYS[1]: members}))
    );
    assert_eq!(rings[2]["Datacenter"], "dc1");
    far.kill();
    has(&printed(&home, "keyring", &["-list"]), "dc2 (LAN) error");
}
