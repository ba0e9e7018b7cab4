//! `auto_encrypt` and `auto_config`.

use super::{Agent, CLOSED, LONG, ROOT, Site, server, text};
use crate::process::muster;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData, SigningKey};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// A server that requires mTLS, and the flag by which a client agent trusts it.
fn issuing_server(site: &Site, flags: &[&str]) -> (Agent, String) {
    for words in [&["ca", "create"][..], &["cert", "create", "-server"]] {
        assert!(
            muster()
                .arg("tls")
                .args(words)
                .current_dir(&site.folder)
                .output()
                .expect("the binary runs")
                .status
                .success()
        );
    }
    let [ca, certificate, key] = [
        "consul-agent-ca.pem",
        "dc1-server-consul-0.pem",
        "dc1-server-consul-0-key.pem",
    ]
    .map(|name| site.folder.join(name));
    let trust =
        format!("-hcl=ca_file = {ca:?} verify_server_hostname = true verify_incoming_rpc = true");
    (
        server(
            site,
            &[
                &[format!("{trust} cert_file = {certificate:?} key_file = {key:?}").as_str()],
                flags,
            ]
            .concat(),
        ),
        trust,
    )
}

fn await_writes(agent: &Agent) {
    agent.until("it serves writes", || {
        agent.leader().is_some() && agent.ask(ROOT, "PUT /v1/kv/a", "1").status == 200
    });
}

#[test]
#[ignore = "long tier"]
fn auto_encrypt_needs_node_write_and_the_certificate_outlives_a_restart() {
    if !test_support::skip::has_programs(&["curl"]) {
        return;
    }
    let site = Site::new("auto-encrypt");
    let (mut server, trust) = issuing_server(&site, &["-hcl=auto_encrypt { allow_tls = true }"]);
    let wanted = format!(
        r#"-hcl=auto_encrypt {{ tls = true dns_san = ["web.example"] ip_san = ["{}"] }}"#,
        site.address(2)
    );
    let flags = [
        &trust,
        &wanted,
        CLOSED,
        "-https-port=8501",
        &format!("-retry-join={}", site.address(1)),
    ];
    let with_token = |node: &str, more: &[&str]| {
        let token = server
            .token(&format!("node {node:?} {{ policy = \"write\" }}"))
            .secret;
        site.agent(
            2,
            &[
                &flags[..],
                &[&format!("-hcl=acl {{ tokens {{ agent = {token:?} }} }}")],
                more,
            ]
            .concat(),
        )
        .started()
    };
    let denied = with_token("other", &[]);
    denied.until("it is refused", || {
        denied
            .said()
            .contains("needs an agent token with node:write")
    });
    drop(denied);
    let client = with_token("n2", &[]);
    await_writes(&client);

    server.prints(ROOT, "node revoke", &["n2"]);
    client.until("it gets no new certificate", || {
        client.said().contains("this node was revoked")
    });
    drop(client);
    let mut client = with_token(
        "n2",
        &[server
            .prints(ROOT, "join-token create", &[])
            .lines()
            .next()
            .expect("a flag")],
    );
    await_writes(&client);
    server.prints(ROOT, "tls rotate-ca", &[]);

    let roots = site.folder.join("roots.pem");
    fs::write(
        &roots,
        server.ask("", "GET /v1/connect/ca/roots?pem=true", "").body,
    )
    .expect("a file");
    server.kill();
    client.kill();
    client.start();
    let serves_as = |name: &str| {
        let (to, url) = (
            format!("::{}:", client.address),
            format!("https://{name}:8501/v1/agent/version"),
        );
        let asked = Command::new("curl")
            .args([
                "-fsS",
                "--noproxy",
                "*",
                "--connect-to",
                &to,
                &url,
                "--cacert",
            ])
            .arg(&roots)
            .output();
        asked.expect("curl runs").status.success()
    };
    client.until("it serves HTTPS without a server", || {
        serves_as("web.example")
    });
    assert!(serves_as(&client.address) && !serves_as("server.dc1.consul"));

    fs::remove_dir_all(site.folder.join("n1")).expect("its data directory");
    server.start();
    drop(client);
    await_writes(
        &site
            .agent(
                2,
                &[
                    &flags[..],
                    &[&format!("-hcl=acl {{ tokens {{ agent = {ROOT:?} }} }}")],
                ]
                .concat(),
            )
            .started(),
    );
}

fn jwt(key: &KeyPair, node: &str) -> String {
    let claims = json!({"iss": "issuer", "aud": "cluster", "sub": node, "exp": 4_000_000_000_u64, "nbf": 1_000_000_000});
    let content = [json!({"alg": "EdDSA"}), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!(
        "{content}.{}",
        URL_SAFE_NO_PAD.encode(key.sign(content.as_bytes()).expect("a signature"))
    )
}

/// The flag by which a server accepts the JWTs of `key`.
fn authorization(key: &KeyPair) -> String {
    let public = format!(
        "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n",
        STANDARD.encode(key.subject_public_key_info())
    );
    format!(
        r#"-hcl=auto_config {{ authorization {{ enabled = true static {{
            jwt_validation_pub_keys = [{public:?}] jwt_supported_algs = ["EdDSA"] bound_issuer = "issuer" bound_audiences = ["cluster"]
            claim_mappings {{ sub = "name" }} claim_assertions = ["value.name == \"${{node}}\""] }} }} }}"#
    )
}

#[test]
#[ignore = "long tier"]
fn auto_config_gives_the_gossip_key_a_token_and_a_certificate_for_a_valid_jwt() {
    let site = Site::new("auto-config");
    let [key, other] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ED25519).expect("a key"));
    let authorization = authorization(&key);
    let gossip_key = format!(
        "-encrypt={}",
        text(
            &muster()
                .arg("keygen")
                .output()
                .expect("the binary runs")
                .stdout
        )
        .trim()
    );
    let ((server, trust), file) = (
        issuing_server(&site, &[&authorization, &gossip_key]),
        site.folder.join("jwt"),
    );
    let asks = format!(
        r#"-hcl=auto_config {{ enabled = true intro_token_file = {file:?} server_addresses = ["{}"] }}"#,
        site.address(1)
    );
    let mut client = site.agent(2, &[&trust, &asks]).started();
    assert!(
        client.ended(LONG) == Some(1) && client.said().contains("intro_token_file"),
        "{}",
        client.said()
    );

    fs::write(&file, jwt(&other, "n2")).expect("a file");
    client.start();
    client.until("a foreign JWT is refused", || {
        client.said().contains("the JWT is not accepted")
    });
    fs::write(&file, jwt(&key, "n3")).expect("a file");
    client.until("another node's JWT is refused", || {
        client.said().contains("fails the claim assertion")
    });
    fs::write(&file, jwt(&key, "n2") + "\r\n").expect("a file");
    await_writes(&client);

    for (host, name, claim) in [(3, "Web-3", "web-3"), (4, "Web-4", "Web-4")] {
        fs::write(&file, jwt(&key, claim)).expect("a file");
        let node = format!("-node={name}");
        let mut other = site.agent(host, &[&trust, &asks, &node]).started();
        await_writes(&other);

        other.signal(rustix::process::Signal::TERM);
        assert_eq!(other.ended(LONG), Some(0));
    }

    fs::remove_file(&file).expect("the JWT");
    client.kill();
    client
        .flags
        .push("-node-meta=synced:by-its-token".to_owned());
    client.start();
    client.until("it syncs its node", || {
        server.has("/v1/catalog/nodes", "by-its-token")
    });
    client.must(ROOT, "PUT /v1/agent/reload", &Value::Null);
    assert_eq!(
        client.ask("", "GET /v1/agent/self", "").status,
        403,
        "it has the servers' ACL settings"
    );
    server.prints(ROOT, "tls rotate-ca", &[]);
}

fn configured_client(site: &Site, key: &KeyPair, trust: &str) -> Agent {
    let (token, server) = (jwt(key, "n2"), site.address(1));
    let asks = format!(
        "-hcl=auto_config {{ enabled = true intro_token = {token:?} server_addresses = [{server:?}] }}"
    );
    site.agent(2, &[trust, &asks]).started()
}

#[test]
fn auto_config_follows_the_acl_settings_of_the_servers() {
    let site = Site::new("auto-config-acls");
    let key = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let (mut server, trust) = issuing_server(&site, &[&authorization(&key)]);
    let mut restart_with = |acl: &str| {
        server.kill();
        server.flags.push(format!("-hcl=acl {{ {acl} }}"));
        server.start();
    };

    restart_with("enabled = false");
    let client = configured_client(&site, &key, &trust);
    await_writes(&client);
    let status = || client.ask("", "GET /v1/agent/self", "").status;
    assert_eq!(status(), 200);

    restart_with("enabled = true");
    client.until("it denies", || status() == 403);
    client.until("it has a token", || {
        client.has("/v1/acl/tokens", "Agent token of the enrolled node n2")
    });

    restart_with(r#"default_policy = "allow""#);
    client.until("it allows", || status() == 200);
}

#[test]
fn auto_config_serves_dns_in_a_secure_cluster() {
    let site = Site::new("auto-config-secure");
    let key = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let (server, root, _) =
        super::secure::first_server(&site, 1, &["-bootstrap", &authorization(&key)]);
    super::secure::await_writes(&server, &root);

    let trust = format!(
        "-hcl=ca_file = {:?}",
        site.folder.join("n1/identity/ca.pem")
    );
    let client = configured_client(&site, &key, &trust);
    super::secure::await_writes(&client, &root);
    client.until("DNS answers", || {
        client.resolves("consul.service.consul", 1) == (0, true)
    });
}
