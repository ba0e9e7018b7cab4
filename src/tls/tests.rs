//! In-memory handshakes between agents with certificates from one CA.

use super::{AgentTls, MaybeTls, NotSecured, PeerAdmission, ReadFiles, TlsSetup};
use muster_config::{TlsFiles, TlsSettings, TlsVersion};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const AUTHORITY: &str = include_str!("../../tests/tls/agents/authority.pem");
const SERVER: &str = include_str!("../../tests/tls/agents/server.pem");
const CLIENT: &str = include_str!("../../tests/tls/agents/client.pem");

/// The test files by name. Any other name does not exist.
fn read(path: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let name = path.to_str().unwrap();
    let text = match name {
        "ca" => AUTHORITY.to_owned(),
        "server" => SERVER.to_owned(),
        "client" => CLIENT.to_owned(),
        "windows" => format!(
            "\u{feff}subject=CN = server\r\n{}",
            SERVER.replace('\n', "\r\n")
        ),
        "no certificate" => "secret words".to_owned(),
        "damaged" => SERVER.replacen("MII", "MIX", 1),
        "folder" => {
            return Ok(vec![
                ("folder/README".into(), b"secret words".to_vec()),
                ("folder/ca.pem".into(), AUTHORITY.into()),
            ]);
        }
        "locked" => {
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n"
                .to_owned()
        }
        _ => {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("open {name}: no such file or directory"),
            ));
        }
    };
    Ok(vec![(path.to_owned(), text.into_bytes())])
}

fn files(ca: &str, identity: Option<(&str, &str)>) -> TlsFiles {
    let identity = identity.map(|(certificate, key)| (certificate.into(), key.into()));
    TlsFiles {
        ca_file: Some(ca.into()).filter(|ca: &PathBuf| ca.as_os_str() != ""),
        identity,
        ..TlsFiles::default()
    }
}

fn settings(rpc: TlsFiles) -> TlsSettings {
    TlsSettings {
        https: rpc.clone(),
        rpc,
        server_name: "server.dc1.consul".to_owned(),
        ..TlsSettings::default()
    }
}

/// An agent with all verification enabled, and the certificate in the file `identity`.
fn strict(identity: &str) -> TlsSettings {
    let mut settings = settings(files("ca", Some((identity, identity))));
    (
        settings.rpc.verify_incoming,
        settings.verify_outgoing,
        settings.verify_server_hostname,
    ) = (true, true, true);
    settings
}

fn tls(settings: &TlsSettings) -> AgentTls {
    AgentTls::new(TlsSetup::load::<Tokio>(settings, false, &read as &ReadFiles).unwrap())
}

/// Connects `caller` to `server` and sends a message. Returns the role that the server grants, or the error.
fn call(caller: &TlsSettings, server: &TlsSettings) -> Result<(PeerAdmission, bool), String> {
    Tokio::block_on(async {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (caller, server) = (tls(caller), tls(server));
        let calling = async {
            let mut stream = caller
                .call(near, "10.0.0.1".parse().unwrap(), "dc1")
                .await?;
            stream
                .write_all(b"a word")
                .await
                .map_err(|e| e.to_string())?;
            stream.flush().await.map_err(|e| e.to_string())?;
            // In TLS 1.3 a client learns only now that its certificate was rejected.
            let mut answer = [0; 2];
            stream
                .read_exact(&mut answer)
                .await
                .map_err(|e| e.to_string())?;
            Ok::<_, String>(matches!(stream, MaybeTls::Tls(_)))
        };
        let answering = async {
            let (mut stream, admission) = server
                .accept_agent(far)
                .await
                .map_err(|refused: NotSecured| refused.to_string())?;
            let mut word = [0; 6];
            stream
                .read_exact(&mut word)
                .await
                .map_err(|e| e.to_string())?;
            assert_eq!(&word, b"a word");
            stream.write_all(b"ok").await.map_err(|e| e.to_string())?;
            stream.flush().await.map_err(|e| e.to_string())?;
            Ok::<_, String>(admission)
        };
        let (called, answered) = futures_util::future::join(calling, answering).await;
        Ok((answered?, called?))
    })
}

#[test]
fn agents_with_certificates_of_one_ca_meet_in_tls() {
    assert_eq!(
        call(&strict("server"), &strict("server")),
        Ok((PeerAdmission::Everybody, true))
    );
    let newest = |mut settings: TlsSettings| {
        settings.rpc.min_version = TlsVersion::Tls13;
        settings
    };
    assert_eq!(
        call(&newest(strict("server")), &newest(strict("server"))),
        Ok((PeerAdmission::Everybody, true))
    );
}

#[test]
fn the_certificate_of_a_client_agent_makes_no_server() {
    assert_eq!(
        call(&strict("client"), &strict("server")),
        Ok((PeerAdmission::ClientAgents, true))
    );
    let mut lenient = strict("server");
    lenient.verify_server_hostname = false;
    assert_eq!(
        call(&strict("client"), &lenient),
        Ok((PeerAdmission::Everybody, true))
    );
    let refused = call(&strict("server"), &strict("client")).unwrap_err();
    assert!(
        refused.contains("bad certificate") || refused.contains("not server.dc1.consul"),
        "{refused}"
    );
}

#[test]
fn a_server_takes_both_kinds_of_connections_until_it_verifies() {
    let plain = TlsSettings::default();
    let open = settings(files("ca", Some(("server", "server"))));
    assert_eq!(call(&plain, &open), Ok((PeerAdmission::Everybody, false)));
    let mut calls = settings(files("ca", None));
    calls.verify_outgoing = true;
    assert_eq!(call(&calls, &open), Ok((PeerAdmission::Everybody, true)));
    assert_eq!(
        call(&plain, &strict("server")).unwrap().0,
        PeerAdmission::Nobody
    );
    let without = call(&calls, &strict("server")).unwrap_err();
    assert!(without.contains("certificate"), "{without}");
}

#[test]
fn a_new_setup_holds_for_the_next_connection() {
    let server = tls(&TlsSettings::default());
    let admission = |server: &AgentTls| {
        Tokio::block_on(async {
            let (mut near, far) = tokio::io::duplex(64);
            near.write_all(b"hello").await.unwrap();
            server
                .accept_agent(far)
                .await
                .map(|(_, admission)| admission)
                .map_err(|refused| refused.to_string())
        })
    };
    assert_eq!(admission(&server), Ok(PeerAdmission::Everybody));
    server.replace(TlsSetup::load::<Tokio>(&strict("server"), true, &read).unwrap());
    assert_eq!(admission(&server), Ok(PeerAdmission::Nobody));
}

#[test]
fn a_reload_replaces_outgoing_connections_only_if_their_settings_change() {
    let replaces = |before: &TlsSettings, change: fn(&mut TlsSettings)| {
        let agent = tls(before);
        let mut after = before.clone();
        change(&mut after);
        agent.replace(TlsSetup::load::<Tokio>(&after, false, &read).unwrap());

        assert_eq!(agent.generation(), 1);
        agent.outgoing_generation() == 1
    };
    let (plain, secured) = (TlsSettings::default(), strict("server"));

    assert!(!replaces(&plain, |_| {}));
    assert!(!replaces(&secured, |_| {}));
    assert!(!replaces(&secured, |it| it.https = TlsFiles::default()));

    assert!(replaces(&plain, |it| *it = strict("server")));
    assert!(replaces(&secured, |it| *it = strict("client")));
    assert!(replaces(&secured, |it| *it = TlsSettings::default()));
    assert!(replaces(&secured, |it| it.verify_server_hostname = false));
    assert!(replaces(&secured, |it| {
        it.rpc.min_version = muster_config::TlsVersion::Tls13
    }));
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_its_rule_and_without_its_content() {
    let mut by_name = settings(files("ca", Some(("client", "client"))));
    (by_name.verify_server_hostname, by_name.verify_outgoing) = (true, true);
    for (settings, reported) in [
        (
            settings(files("none", None)),
            "Error loading from none: open none: no such file or directory",
        ),
        (
            settings(files("no certificate", None)),
            "Error loading from no certificate: there is no PEM certificate",
        ),
        (
            settings(files("", Some(("server", "none")))),
            "Failed to load cert/key pair: none: open none: no such file",
        ),
        (
            settings(files("", Some(("server", "client")))),
            "client: tls: private key does not match public key of server",
        ),
        (
            settings(files("", Some(("server", "locked")))),
            "locked: the key is encrypted with a password",
        ),
        (
            settings(files("", Some(("server", "ca")))),
            "ca: there is no PEM private key",
        ),
        (
            settings(files("", Some(("damaged", "server")))),
            "damaged: malformed certificate",
        ),
        (
            by_name,
            "client: the certificate is not for server.dc1.consul, which verify_server_hostname asks of servers",
        ),
    ] {
        let refusal = TlsSetup::load::<Tokio>(&settings, true, &read)
            .expect_err(reported)
            .to_string();
        assert!(
            refusal.contains(reported) && !refusal.contains("secret"),
            "{refusal}"
        );
    }
}

#[test]
fn files_are_taken_as_people_save_them() {
    let setup = TlsSetup::load::<Tokio>(
        &settings(files("ca", Some(("windows", "windows")))),
        true,
        &read,
    )
    .unwrap();
    assert!(
        setup.rpc.is_some() && setup.warnings.is_empty(),
        "{:?}",
        setup.warnings
    );
    let mut dir = settings(TlsFiles {
        ca_path: Some("folder".into()),
        ..files("", Some(("server", "server")))
    });
    dir.verify_outgoing = true;
    let setup = TlsSetup::load::<Tokio>(&dir, true, &read).unwrap();
    assert!(setup.calls.is_some());
    assert_eq!(
        setup.warnings,
        ["ca_path: folder/README: there is no certificate in it; it is left out"]
    );
}

#[test]
fn a_certificate_that_others_will_refuse_is_told() {
    let foreign = |path: &Path| match path.to_str() {
        Some("ca") => Ok(vec![(
            path.to_owned(),
            include_str!("../../tests/tls/agents/other.pem").into(),
        )]),
        _ => read(path),
    };
    let setup = TlsSetup::load::<Tokio>(
        &settings(files("ca", Some(("server", "server")))),
        true,
        &foreign,
    )
    .unwrap();
    assert!(
        setup.warnings[0].contains("x509: certificate signed by unknown authority"),
        "{:?}",
        setup.warnings
    );
}

#[test]
fn a_trusted_certificate_that_signed_itself_serves_as_both() {
    let own = |path: &Path| {
        Ok(vec![(
            path.to_owned(),
            include_str!("../../tests/tls/agents/self_signed.pem").into(),
        )])
    };
    let mut settings = settings(files("x", Some(("x", "x"))));
    (settings.rpc.verify_incoming, settings.verify_outgoing) = (true, true);
    let setup = TlsSetup::load::<Tokio>(&settings, true, &own).unwrap();
    assert!(setup.warnings.is_empty(), "{:?}", setup.warnings);
    let (caller, server) = (AgentTls::new(setup.clone()), AgentTls::new(setup));
    Tokio::block_on(async {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (called, answered) = futures_util::future::join(
            caller.call(near, "10.0.0.1".parse().unwrap(), "dc1"),
            server.accept_agent(far),
        )
        .await;
        assert!(matches!(called, Ok(MaybeTls::Tls(_))));
        assert_eq!(
            answered
                .map(|(_, admission)| admission)
                .map_err(|refused| refused.to_string()),
            Ok(PeerAdmission::Everybody)
        );
    });
}
