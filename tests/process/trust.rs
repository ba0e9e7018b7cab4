//! Which certificates are trusted, and how startup, `validate` and `reload` handle invalid ones. openssl generates
//! them.

use super::{Agent, LONG, Site, eventually, muster, text};
use muster_agent::support::certificates::read_certificates;
use muster_config::{TlsFiles, TlsSettings};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_tls::{AgentTls, TlsSetup, https_client};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// `make NAME ISSUER KEY EXTENSIONS [FLAGS]` writes NAME.pem and NAME.key. It is its own issuer if ISSUER is `-`.
const MAKE: &str = r#"
CA='basicConstraints=critical,CA:TRUE'; USES='extendedKeyUsage=serverAuth,clientAuth'
make() {
    name=$1 issuer=$2 key=$3
    case $key in rsa*) openssl genrsa -out $name.key ${key#rsa} ;; *) openssl ecparam -genkey -noout -name $key -out $name.key ;; esac
    printf "subjectAltName=DNS:server.dc1.consul,DNS:localhost\n$4\n" > ext
    [ $issuer = - ] && by="-signkey $name.key" || by="-CA $issuer.pem -CAkey $issuer.key"
    shift 4
    openssl req -new -key $name.key -subj /CN=$name | openssl x509 -req $by -days 9 -extfile ext -out $name.pem "$@"
}
"#;
const USUAL: &str = "make ca - prime256v1 $CA; make own ca prime256v1 $USES";
const VERIFY: &str = "verify_incoming = true\nverify_server_hostname = true\n";

/// A directory of certificates.
struct Pki(PathBuf);

impl Pki {
    fn new(site: &Site) -> Option<Pki> {
        test_support::skip::has_programs(&["openssl"]).then(|| Pki(site.folder.to_path_buf()))
    }

    fn run(&self, script: &str) {
        let made = Command::new("sh")
            .args(["-ec", &format!("{MAKE}{script}")])
            .current_dir(&self.0)
            .output()
            .expect("sh runs");
        assert!(made.status.success(), "{script}: {}", text(&made.stderr));
    }

    fn files(&self, own: &str) -> TlsFiles {
        let identity = Some((
            self.0.join(format!("{own}.pem")),
            self.0.join(format!("{own}.key")),
        ));
        let ca_file = Some(self.0.join("ca.pem")).filter(|file| file.exists());
        TlsFiles {
            ca_file,
            ca_path: Some(self.0.join("more")),
            identity,
            verify_incoming: true,
            ..TlsFiles::default()
        }
    }

    /// Runs an mTLS handshake between two agents with the certificate `own`.
    fn handshake(&self) -> Result<(), String> {
        let server_name = "server.dc1.consul".to_owned();
        let settings = TlsSettings {
            rpc: self.files("own"),
            verify_outgoing: true,
            verify_server_hostname: true,
            server_name,
            ..Default::default()
        };
        let tls = AgentTls::new(
            TlsSetup::load::<Tokio>(&settings, true, &read_certificates)
                .map_err(|error| error.to_string())?,
        );
        Tokio::block_on(async {
            let (near, far) = tokio::io::duplex(64 << 10);
            // A server that rejects the handshake keeps reading until the client closes.
            let calling = async { tls.call(near, [10, 0, 0, 1].into(), "dc1").await.map(drop) };
            let (called, accepted) =
                futures_util::future::join(calling, tls.accept_agent(far)).await;
            called.and_then(|()| accepted.map(drop).map_err(|refused| refused.to_string()))
        })
    }

    /// Writes the configuration of agent `host`, with the certificate `own`. Returns the file.
    fn configure(&self, host: u8, ca: &str, own: &str, more: &str) -> String {
        let [ca, certificate, key] = [
            format!("{ca}.pem"),
            format!("{own}.pem"),
            format!("{own}.key"),
        ]
        .map(|name| self.0.join(name));
        let file = self.0.join(format!("n{host}.hcl"));
        fs::write(
            &file,
            format!("ca_file = {ca:?}\ncert_file = {certificate:?}\nkey_file = {key:?}\n{more}"),
        )
        .expect("a file");
        file.display().to_string()
    }
}

fn server(site: &Site, file: &str) -> Agent {
    let server = site
        .agent(1, &["-server", "-bootstrap-expect=1", "-config-file", file])
        .started();
    eventually(
        "it takes writes",
        LONG,
        || server.put("a", "1"),
        || server.said(),
    );
    server
}

/// Whether the reload succeeded, and its standard error.
fn reload(agent: &Agent) -> (bool, String) {
    let reloaded = agent.command(&["reload"], &[]);
    (reloaded.status.success(), text(&reloaded.stderr))
}

#[test]
fn certificates_that_go_takes_work() {
    let site = Site::new("trust-taken");
    let Some(pki) = Pki::new(&site) else { return };
    for script in [
        "make ca - prime256v1 $CA; make own ca prime256v1 $USES -sha512",
        "make ca - secp384r1 $CA; make own ca secp521r1 $USES -sha512",
        "make ca - secp521r1 $CA; make own ca rsa2048 $USES -sha512",
        "make ca - secp521r1 $CA; make own ca secp384r1 $USES -sha256",
        "make own ca prime256v1 extendedKeyUsage=anyExtendedKeyUsage -sha384",
        "make own ca secp384r1 $USES; openssl ec -in own.key -no_public -out bare.key; mv bare.key own.key",
        "make own ca secp521r1 $USES; openssl ec -in own.key -no_public | openssl pkcs8 -topk8 -nocrypt -out bare.key; mv bare.key own.key",
        "make mid ca prime256v1 $CA; make own mid prime256v1 $USES; cat mid.pem >> own.pem",
        "make own ca prime256v1 $USES; printf -- '-----BEGIN CERTIFICATE-----\\nAAAA\\n-----END CERTIFICATE-----\\n' >> ca.pem",
        "make own ca prime256v1 $USES; mkdir -p more/a/b; mv ca.pem more/a/b",
        "make other - prime256v1 $CA; make own other prime256v1 $USES; cp own.pem ca.pem",
    ] {
        pki.run(script);
        assert_eq!(pki.handshake(), Ok(()), "{script}");
    }
}

#[test]
#[ignore = "long tier"]
fn only_a_ca_that_was_named_vouches_and_only_within_its_limits() {
    let site = Site::new("trust-limits");
    let Some(pki) = Pki::new(&site) else { return };
    let below_mid = "make own mid prime256v1 $USES; cat mid.pem >> own.pem";
    for (script, why) in [
        (format!("{USUAL}; mkdir more; mv ca.pem more; make ca - prime256v1 $CA -subj /CN=other"), "unknown authority"),
        ("make ca - prime256v1 basicConstraints=CA:FALSE; make own ca prime256v1 $USES".to_owned(), "unknown authority"),
        ("make ca - prime256v1 \"$CA\\nkeyUsage=digitalSignature\"; make own ca prime256v1 $USES".to_owned(), "unknown authority"),
        (format!("{USUAL}; make mid ca prime256v1 \"$CA\\nkeyUsage=digitalSignature\"; {below_mid}"), "parent certificate cannot sign"),
        (format!("make ca - prime256v1 $CA,pathlen:0; make mid ca prime256v1 $CA; {below_mid}"), "path len"),
        (format!("{USUAL}; make mid ca prime256v1 \"$CA\\nextendedKeyUsage=clientAuth\"; {below_mid}"), "incompatible key usage"),
        (format!("{USUAL}; make own ca prime256v1 extendedKeyUsage=serverAuth"), "incompatible key usage"),
        ("make ca - prime256v1 $CA -days -1; make own ca prime256v1 $USES".to_owned(), "expired"),
        ("make own - prime256v1 $USES -days -1; cp own.pem ca.pem".to_owned(), "expired"),
        ("make ca - secp521r1 $CA; make own ca prime256v1 $USES -sha512; make ca - secp521r1 $CA".to_owned(), "not signed by"),
    ] {
        pki.run(&script);
        let refusal = pki.handshake().expect_err(&script);
        assert!(refusal.contains(why), "{script}: {refusal}");
    }
}

#[test]
#[ignore = "long tier"]
fn validate_names_the_cause_of_a_certificate_that_cannot_work() {
    let site = Site::new("trust-causes");
    let Some(pki) = Pki::new(&site) else { return };
    let version_1 = "openssl req -new -key own.key -subj /CN=own | openssl x509 -req -CA ca.pem -CAkey ca.key -out own.pem";
    for (script, more, why) in [
        (
            "make own ca prime256v1 certificatePolicies=critical,1.2.3.4",
            "",
            "critical extension certificatePolicies",
        ),
        ("make own ca prime256v1 $CA", "", "it has CA:TRUE"),
        ("make own ca rsa1024 $USES", "", "RSA of 1024 bits"),
        (
            "make ca - rsa1024 $CA; make own ca prime256v1 $USES",
            "",
            "a CA's key is RSA of 1024 bits",
        ),
        (
            "make own ca prime256v1 $USES -sha1",
            "",
            "reissue it with SHA-256",
        ),
        (
            "make own ca secp224r1 $USES",
            "",
            "a key of this kind cannot be used",
        ),
        (
            "make own ca secp521r1 $USES; make next ca secp521r1 $USES; mv next.key own.key",
            "",
            "does not match",
        ),
        (
            "make ca - prime256v1 \"$CA\\n1.2.3.4=critical,ASN1:NULL\"; make own ca prime256v1 $USES",
            "",
            "CA has the critical extension 1.2.3.4",
        ),
        (
            "make ca - prime256v1 basicConstraints=CA:FALSE; make own ca prime256v1 $USES",
            "",
            "its issuer may not sign",
        ),
        (version_1, "", "version 1"),
        (
            "true",
            "datacenter = \"eu-\"",
            "verify_server_hostname cannot work",
        ),
    ] {
        pki.run(&format!("{USUAL}; {script}"));
        let file = pki.configure(1, "ca", "own", &format!("{VERIFY}{more}"));
        let validated = muster()
            .args(["validate", &file])
            .output()
            .expect("the binary runs");
        assert!(
            !validated.status.success() && text(&validated.stderr).contains(why),
            "{script}: {}",
            text(&validated.stderr)
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_certificate_outside_its_dates_stops_no_start_and_replaces_no_other() {
    let site = Site::new("trust-dates");
    let Some(pki) = Pki::new(&site) else { return };
    pki.run(&format!("{USUAL}; make old ca prime256v1 $USES -days -1"));
    let server = server(&site, &pki.configure(1, "ca", "old", ""));
    let invalid = || {
        text(&server.get("/v1/agent/metrics").expect("an answer").body)
            .contains("tls.cert.invalid\",\"Value\":1")
    };
    assert!(
        invalid()
            && server
                .said()
                .lines()
                .any(|line| line.contains("ERROR") && line.contains("has expired")),
        "{}",
        server.said()
    );
    assert!(
        matches!(reload(&server), (true, reported) if reported.starts_with("Warning: ") && reported.contains("old.pem: the certificate has expired"))
    );
    pki.configure(1, "ca", "own", "");
    assert_eq!((reload(&server), invalid()), ((true, String::new()), false));
    pki.configure(1, "ca", "old", "");
    assert!(
        matches!(reload(&server), (false, reported) if reported.contains("has expired"))
            && !invalid()
    );
    let files = TlsFiles {
        ca_path: None,
        ..pki.files("old")
    };
    assert!(
        Tokio::block_on(https_client::<Tokio>(
            &files,
            muster_tls::ServerTrust::Verified,
            &read_certificates
        ))
        .is_err()
    );
}

#[test]
#[ignore = "long tier"]
fn a_reload_that_would_cut_the_agent_off_is_refused() {
    let site = Site::new("trust-reload");
    let Some(pki) = Pki::new(&site) else { return };
    pki.run(&format!("{USUAL}; make next - prime256v1 $CA; make new next prime256v1 $USES; cat ca.pem next.pem > both.pem"));
    let server = server(&site, &pki.configure(1, "ca", "own", VERIFY));
    let client = site
        .agent(
            2,
            &[
                "-retry-join",
                &site.address(1),
                "-config-file",
                &pki.configure(2, "ca", "own", VERIFY),
            ],
        )
        .started();
    eventually(
        "it takes writes",
        LONG,
        || client.put("a", "2"),
        || client.said(),
    );
    for (ca, own, more, why) in [
        ("ca", "new", VERIFY, "unknown authority"),
        ("next", "new", VERIFY, "would cut this agent off: server n1"),
        ("both", "new", VERIFY, "would cut this agent off: server n1"),
        ("ca", "own", "", "would cut this agent off: server n1"),
    ] {
        pki.configure(2, ca, own, more);
        let (is_taken, reported) = reload(&client);
        assert!(
            !is_taken && reported.contains(why),
            "{ca} {own}: {reported}"
        );
    }
    pki.configure(1, "both", "new", VERIFY);
    assert!(
        matches!(reload(&server), (false, reported) if reported.contains("agents with the CAs in use would refuse"))
    );
    for (ca, own) in [("both", "own"), ("both", "new"), ("next", "new")] {
        for (host, agent) in [(1, &server), (2, &client)] {
            pki.configure(host, ca, own, VERIFY);
            assert_eq!(reload(agent), (true, String::new()), "{ca} {own}");
            assert!(client.put("a", "3"));
        }
    }
}

#[test]
#[ignore = "long tier"]
fn checks_use_the_agents_certificate_only_when_told_to() {
    let site = Site::new("trust-checks");
    let Some(pki) = Pki::new(&site) else { return };
    pki.run(USUAL);
    let check = format!(
        "http = \"https://{}:8501/v1/status/leader\" tls_server_name = \"localhost\" interval = \"1s\"",
        site.address(1)
    );
    let settings =
        format!("{VERIFY}ports {{ https = 8501 }}\ncheck {{ name = \"own\" {check} }}\n");
    let server = server(&site, &pki.configure(1, "ca", "own", &settings));
    let says = |word| text(&server.get("/v1/agent/checks").expect("an answer").body).contains(word);
    eventually(
        "the CA is unknown",
        LONG,
        || says("unknown authority"),
        || server.said(),
    );
    pki.configure(
        1,
        "ca",
        "own",
        &format!("{settings}enable_agent_tls_for_checks = true"),
    );
    assert!(reload(&server).0);
    eventually("it passes", LONG, || says("200 OK"), || server.said());
}

#[test]
fn only_agents_of_the_allowed_networks_join() {
    let site = Site::new("trust-cidrs");
    let allowed = format!(
        "-hcl=serf_lan_allowed_cidrs = {:?}",
        [1, 2].map(|host| format!("{}/32", site.address(host)))
    );
    let server = site
        .agent(1, &["-server", "-bootstrap-expect=1", &allowed])
        .started();
    let [inside, outside] = [2, 3].map(|host| site.agent(host, &[]).started());
    for agent in [&server, &inside, &outside] {
        eventually(
            "it answers",
            LONG,
            || agent.json("/v1/agent/self").is_some(),
            || agent.said(),
        );
    }
    let joins = |agent: &Agent, host| {
        agent
            .command(&["join"], &[&site.address(host)])
            .status
            .success()
    };
    assert!(
        !joins(&outside, 1) && !joins(&server, 3) && joins(&inside, 1),
        "{}",
        server.said()
    );
    assert!(joins(&outside, 2), "that one has no list");
    assert!(joins(&inside, 1));
    let members = text(&server.get("/v1/agent/members").expect("an answer").body);
    assert!(
        members.contains("\"n2\"") && !members.contains("\"n3\""),
        "{members}"
    );
}
