//! Forming a `-secure` cluster without a person: the bootstrap secret, and join tokens for launch templates.

use super::secure::{assert_refused, await_writes, first_server, new_line, run_line};
use super::{Agent, LONG, Site};
use std::fs;

const SECRET: &str = "a-bootstrap-secret-of-sufficient-length";

/// A server with the file that all share.
fn founder(site: &Site, host: u8, secret: &str) -> Agent {
    let servers = [1, 2, 3, 4].map(|host| site.address(host));
    let file = site.folder.join(format!("{secret}.hcl"));
    let settings = format!(
        "server = true bootstrap_expect = 3 retry_join = {servers:?} bootstrap_secret = {secret:?}"
    );
    fs::write(&file, settings).expect("a file");

    let config = format!("-config-file={}", file.display());
    site.agent(host, &[&config, "-log-level=debug"])
}

fn identity_file(site: &Site, host: u8, name: &str) -> Option<String> {
    fs::read_to_string(site.folder.join(format!("n{host}/identity/{name}"))).ok()
}

#[test]
#[ignore = "long tier"]
fn one_file_forms_one_cluster_and_admits_nobody_afterwards() {
    let site = Site::new("founders");
    let foreign = founder(&site, 4, &SECRET.replace('a', "b")).started();
    let mut servers = [1, 2, 3].map(|host| founder(&site, host, SECRET));

    // The oldest CA is lost again, after another server has taken it over.
    servers[2].start();
    servers[2].until("it runs", || servers[2].said().contains("agent running!"));
    servers[0].start();
    servers[0].until("it adopts the CA", || {
        servers[0].said().contains("taking over the CA")
    });
    servers[2].kill();
    fs::remove_dir_all(site.folder.join("n3")).expect("its data directory");
    servers[1].start();
    servers[2].start();

    for (host, server) in (1..).zip(&servers) {
        server.until("it has the token", || {
            identity_file(&site, host, "management-token").is_some()
        });
    }
    let root = identity_file(&site, 1, "management-token").expect("the token");
    let root = root.trim();
    for (host, server) in (1..).zip(&servers) {
        await_writes(server, root);
        server.until("DNS answers", || {
            server.resolves("consul.service.consul", 1) == (0, true)
        });
        assert_eq!(
            identity_file(&site, host, "ca.pem"),
            identity_file(&site, 1, "ca.pem")
        );

        let log = server.said();
        assert!(
            [SECRET, root, "mjt1_"]
                .iter()
                .all(|secret| !log.contains(secret)),
            "{log}"
        );
    }
    assert_ne!(
        identity_file(&site, 4, "ca.pem"),
        identity_file(&site, 1, "ca.pem")
    );
    assert_eq!(foreign.leader(), None);

    let [first, second, mut third] = servers;
    third.kill();
    fs::remove_dir_all(site.folder.join("n3")).expect("its data directory");
    assert_refused(third.started(), "This one needs a join_token");

    await_writes(&first, root);
    first.prints(root, "force-leave", &["-prune", "n3"]);
    let line = new_line(&second, root, &["-role=server"]);
    let mut third = founder(&site, 3, SECRET);
    third
        .flags
        .extend(line.split(' ').next_back().map(str::to_owned));
    await_writes(&third.started(), root);
}

#[test]
fn a_server_that_is_reinstalled_before_the_quorum_gets_another_token() {
    let site = Site::new("founders-reinstalled");
    let (mut first, root, lines) = first_server(&site, 1, &["-bootstrap-expect=3"]);
    let second = run_line(&site, 2, &lines[0]);
    second.until("it runs", || second.said().contains("agent running!"));
    drop(second);
    fs::remove_dir_all(site.folder.join("n2")).expect("its data directory");
    let third = run_line(&site, 3, &lines[1]);
    third.until("it runs", || third.said().contains("agent running!"));

    first.kill();
    first.start();
    first.until("it prints again", || {
        first.said().matches("agent running!").count() == 2
    });
    let lines = super::secure::join_commands(&first);
    let line = lines.iter().find(|line| line.starts_with("-server"));

    let second = run_line(&site, 2, line.expect("a command for a server"));
    await_writes(&second, &root);
    second.until("its token works", || {
        second.resolves("consul.service.consul", 1) == (0, true)
    });
}

#[test]
#[ignore = "long tier"]
fn a_launch_template_admits_its_names_and_their_identities_expire() {
    let site = Site::new("founders-template");
    let periods = r#"-hcl=certificate_ttl = "10s" client_identity_ttl = "10s""#;
    let (server, root, _) = first_server(&site, 1, &["-bootstrap", periods]);
    await_writes(&server, &root);

    let line = new_line(&server, &root, &["-uses=3", "-name-pattern=web-*"]);
    let instance = |host, name: &str| run_line(&site, host, &format!("{line} -node={name}"));
    assert_refused(instance(2, "db-1"), "names that match \"web-*\"");
    let [staying, mut departed] = [instance(3, "web-1"), instance(4, "web-2")];
    await_writes(&staying, &root);
    await_writes(&departed, &root);
    assert!(
        server
            .prints(&root, "join-token list", &[])
            .contains("2 of 3 (web-*)")
    );

    departed.signal(rustix::process::Signal::TERM);
    assert_eq!(departed.ended(LONG), Some(0));
    let nodes = || server.prints(&root, "node list", &[]);
    assert!(
        nodes().contains("web-2") && !nodes().contains("unknown"),
        "{}",
        nodes()
    );
    server.until("the identity expires", || !nodes().contains("web-2"));
    assert!(nodes().contains("web-1"));

    departed.start();
    await_writes(&departed, &root);
    departed.until("it has a token", || {
        departed.resolves("consul.service.consul", 1) == (0, true)
    });
    assert_refused(instance(5, "web-3"), "by 3 nodes, its limit");
}

#[test]
fn an_empty_secret_founds_no_open_cluster() {
    let site = Site::new("founders-empty");
    let flags = [
        "-server",
        "-bootstrap-expect=1",
        r#"-hcl=bootstrap_secret = """#,
    ];
    assert_refused(site.agent(1, &flags).started(), "bootstrap_secret is empty");
}
