//! TLS with certificates from `muster tls`: enabled in a running cluster, and required of clients.

use super::{Agent, LONG, Site, eventually, muster, text};
use crate::http::{self, Request};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Certificates of one CA in a test's directory.
struct Certificates(PathBuf);

impl Certificates {
    fn new(site: &Site) -> Certificates {
        let made = Certificates(site.folder.join("tls"));
        fs::create_dir(&made.0).expect("a folder");
        made.make(&["ca", "create"]);
        for kind in ["-server", "-client", "-cli"] {
            made.make(&["cert", "create", kind]);
        }
        made
    }

    fn make(&self, words: &[&str]) {
        let made = muster()
            .arg("tls")
            .args(words)
            .current_dir(&self.0)
            .output()
            .expect("the binary runs");
        assert!(made.status.success(), "{}", text(&made.stderr));
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// The TLS settings for an agent of this kind, `server` or `client`.
    fn settings(&self, kind: &str) -> String {
        let [ca, certificate, key] = [
            "consul-agent-ca.pem",
            &format!("dc1-{kind}-consul-0.pem"),
            &format!("dc1-{kind}-consul-0-key.pem"),
        ]
        .map(|file| self.path(file));
        format!("ca_file = {ca:?}\ncert_file = {certificate:?}\nkey_file = {key:?}\n")
    }

    /// Requests a path over HTTPS, as users do.
    fn curl(&self, agent: &Agent, path: &str, identity: Option<&str>) -> Output {
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--max-time",
            "20",
            "--cacert",
            &self.path("consul-agent-ca.pem"),
        ]);
        // The certificate is for the servers' name, not for this address.
        curl.args([
            "--resolve",
            &format!("server.dc1.consul:8501:{}", agent.address),
        ]);
        if let Some(kind) = identity {
            curl.args([
                "--cert",
                &self.path(&format!("dc1-{kind}-consul-0.pem")),
                "--key",
                &self.path(&format!("dc1-{kind}-consul-0-key.pem")),
            ]);
        }
        curl.arg(format!("https://server.dc1.consul:8501{path}"))
            .output()
            .expect("curl runs")
    }
}

/// An agent whose configuration is in a file that the test changes.
fn agent_with_file(site: &Site, host: u8, flags: &[&str]) -> Agent {
    let file = site.folder.join(format!("n{host}.hcl"));
    fs::write(&file, "").expect("a file");
    let file = format!("-config-file={}", file.display());
    site.agent(host, &[flags, &[&file]].concat()).started()
}

fn all_said(agents: &[Agent]) -> String {
    agents.iter().map(Agent::said).collect()
}

/// Reloads an agent with another configuration, which it must accept.
fn reload(site: &Site, agent: &Agent, host: usize, settings: &str) {
    fs::write(site.folder.join(format!("n{host}.hcl")), settings).expect("a file");
    let reloaded = agent.command(&["reload"], &[]);
    assert!(
        reloaded.status.success(),
        "{}{}",
        text(&reloaded.stderr),
        agent.said()
    );
}

/// The steps of docs/secure/encryption.md, while a client reads and writes through all agents.
#[test]
#[ignore = "long tier"]
fn tls_is_turned_on_in_a_running_cluster_without_a_failed_request() {
    let site = Site::new("tls");
    let certificates = Certificates::new(&site);
    let join = format!("-retry-join={}", site.address(1));
    let mut agents: Vec<Agent> = (1..=3)
        .map(|n| agent_with_file(&site, n, &["-server", "-bootstrap-expect=3", &join]))
        .collect();
    agents.push(agent_with_file(&site, 4, &[&join]));
    eventually(
        "it takes writes",
        LONG,
        || agents.iter().all(|agent| agent.put("a", "0")),
        || all_said(&agents),
    );

    let (stop, addresses) = (
        AtomicBool::new(false),
        agents
            .iter()
            .map(|agent| agent.http.clone())
            .collect::<Vec<_>>(),
    );
    thread::scope(|scope| {
        let asked = scope.spawn(|| {
            let mut count = 0;
            while !stop.load(Ordering::SeqCst) {
                let address = &addresses[count % addresses.len()];
                let put = Request {
                    method: "PUT".to_owned(),
                    body: Some(count.to_string().into()),
                    ..Request::get("/v1/kv/a", LONG)
                };
                assert_eq!(
                    text(&http::call(address, &put).expect("it is up").body).trim(),
                    "true",
                    "write {count} through {address}"
                );
                let read =
                    http::call(address, &Request::get("/v1/kv/a?raw", LONG)).expect("it is up");
                assert_eq!(
                    text(&read.body),
                    count.to_string(),
                    "read {count} through {address}"
                );
                count += 1;
            }
            count
        });
        for step in [
            "",
            "verify_server_hostname = true\n",
            "verify_server_hostname = true\nverify_incoming = true\n",
        ] {
            for (at, agent) in agents.iter().enumerate() {
                let kind = if at < 3 { "server" } else { "client" };
                reload(&site, agent, at + 1, &(certificates.settings(kind) + step));
            }
        }
        stop.store(true, Ordering::SeqCst);
        assert!(asked.join().expect("no request failed") > 0);
    });

    let open = site.agent(5, &[&join]).started();
    let reported = || {
        open.get("/v1/kv/a").is_some_and(|answer| {
            text(&answer.body).contains(
                "failed to get conn: Non-TLS connection attempted with VerifyIncoming set",
            )
        })
    };
    eventually("who has no certificate is told so", LONG, reported, || {
        open.said() + &agents[0].said()
    });
    agents[2].kill();
    agents[2].start();
    eventually(
        "a server is back in TLS",
        LONG,
        || agents[2].put("a", "back"),
        || agents[2].said(),
    );
}

#[test]
fn clients_are_served_over_https_and_show_certificates_where_they_have_to() {
    if !test_support::skip::has_programs(&["curl"]) {
        return;
    }
    let site = Site::new("https");
    let certificates = Certificates::new(&site);
    let settings = certificates.settings("server");
    fs::write(site.folder.join("n1.hcl"), &settings).expect("a file");
    let file = format!("-config-file={}", site.folder.join("n1.hcl").display());
    let agent = site
        .agent(
            1,
            &["-server", "-bootstrap-expect=1", "-https-port=8501", &file],
        )
        .started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "secured"),
        || agent.said(),
    );
    let read = |identity| text(&certificates.curl(&agent, "/v1/kv/a?raw", identity).stdout);
    assert_eq!(read(None), "secured");

    reload(
        &site,
        &agent,
        1,
        &format!("{settings}verify_incoming_https = true"),
    );
    assert_eq!(read(None), "", "who shows no certificate is not served");
    for kind in ["client", "server", "cli"] {
        assert_eq!(read(Some(kind)), "secured", "{kind}");
    }
    let plain = Request::get("/v1/kv/a", LONG);
    let reported = http::call(&format!("{}:8501", agent.address), &plain).expect("an answer");
    assert_eq!(
        (reported.status, text(&reported.body)),
        (
            400,
            "Client sent an HTTP request to an HTTPS server.\n".to_owned()
        )
    );

    let command = |variables: &[(&str, String)]| {
        let mut command = muster();
        command
            .args(["kv", "get", "a"])
            .env("CONSUL_HTTP_ADDR", format!("{}:8501", agent.address))
            .env("CONSUL_HTTP_SSL", "true");
        let output = command
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .output()
            .expect("the binary runs");
        text(&output.stdout) + &text(&output.stderr)
    };
    let identity = [
        ("CONSUL_CACERT", certificates.path("consul-agent-ca.pem")),
        (
            "CONSUL_CLIENT_CERT",
            certificates.path("dc1-cli-consul-0.pem"),
        ),
        (
            "CONSUL_CLIENT_KEY",
            certificates.path("dc1-cli-consul-0-key.pem"),
        ),
        ("CONSUL_TLS_SERVER_NAME", "server.dc1.consul".to_owned()),
    ];
    assert_eq!(command(&identity), "secured\n");
    let wrong_name = command(&identity[..3]);
    assert!(
        wrong_name.contains("x509: certificate is valid for")
            && wrong_name.contains(&agent.address),
        "{wrong_name}"
    );
    let unknown = command(&[]);
    assert!(unknown.contains("certificate"), "{unknown}");

    // A certificate that cannot be used changes nothing.
    fs::write(
        site.folder.join("n1.hcl"),
        settings.replace("server-consul-0-key", "client-consul-0-key"),
    )
    .expect("a file");
    let refused = agent.command(&["reload"], &[]);
    assert!(
        text(&refused.stderr)
            .contains("Failed reloading tls configuration: Failed to load cert/key pair"),
        "{}",
        text(&refused.stderr)
    );
    assert!(
        text(&refused.stderr).contains("private key does not match public key"),
        "{}",
        text(&refused.stderr)
    );
    assert_eq!(read(Some("cli")), "secured");
}
