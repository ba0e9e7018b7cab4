//! Command lines in, files out: read again by x509-parser, and by openssl where it is installed.

mod foreign_ca;

use super::ca::seconds;
use super::{CA_FLAGS, CERTIFICATE_FLAGS, ca_in, certificate_in};
use crate::args::Args;
use crate::report::CommandResult;
use muster_model::Timestamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use test_support::skip::has_programs;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};

/// 2026-12-21T12:00:00Z.
const NOW: u64 = 1_797_854_400;
const DAY: u64 = 86_400;

/// A temporary directory, removed on drop.
pub(super) struct TestDir(pub(super) PathBuf);

impl TestDir {
    pub(super) fn new(test: &str) -> TestDir {
        let path = std::env::temp_dir().join(format!("muster-tls-{test}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        TestDir(path)
    }

    fn at(&self, seconds: u64, line: &str) -> CommandResult {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (flags, run): (_, fn(&_, &_, _) -> _) = match words[0].as_str() {
            "ca" => (CA_FLAGS, ca_in),
            _ => (CERTIFICATE_FLAGS, certificate_in),
        };
        run(
            &self.0,
            &Args::parse(&words[1..], flags).unwrap(),
            Timestamp::from_unix_nanos(seconds * 1_000_000_000 + 999),
        )
    }

    /// What a command prints.
    fn out(&self, line: &str) -> String {
        let report = self
            .at(NOW, line)
            .unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!((report.code, report.err.as_str()), (0, ""), "{line}");
        String::from_utf8(report.out).unwrap()
    }

    /// Why a command fails. It leaves nothing behind.
    fn refusal(&self, line: &str) -> String {
        let before = self.files();
        let error = self.at(NOW, line).expect_err(line);
        assert_eq!(self.files(), before, "{line}");
        error
    }

    fn files(&self) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(&self.0)
            .unwrap()
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    fn write(&self, file: &str, text: impl AsRef<[u8]>) {
        fs::write(self.0.join(file), text).unwrap();
    }

    /// What openssl prints.
    fn openssl(&self, line: &str) -> String {
        let done = Command::new("openssl")
            .args(line.split(' '))
            .current_dir(&self.0)
            .output()
            .expect("openssl runs");
        assert!(
            done.status.success(),
            "openssl {line}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
        String::from_utf8(done.stdout).unwrap()
    }

    /// A certificate's fields, one per line.
    fn content(&self, file: &str) -> String {
        let der = CertificateDer::from_pem_slice(self.text(file).as_bytes()).unwrap();
        let (rest, certificate) = X509Certificate::from_der(&der).unwrap();
        assert!(rest.is_empty());
        let validity = certificate.validity();
        let days =
            (validity.not_after.timestamp() - validity.not_before.timestamp()) / DAY.cast_signed();
        assert_eq!(validity.not_before.timestamp(), NOW.cast_signed());
        let of_extension = |extension: &x509_parser::extensions::X509Extension<'_>| {
            let critical = if extension.critical { "critical " } else { "" };
            match extension.parsed_extension() {
                ParsedExtension::BasicConstraints(constraints) => {
                    format!("{critical}CA {}\n", constraints.ca)
                }
                ParsedExtension::KeyUsage(usage) => format!("{critical}{usage}\n"),
                ParsedExtension::ExtendedKeyUsage(usage) => {
                    let others = usage.any
                        || usage.code_signing
                        || usage.email_protection
                        || !usage.other.is_empty();
                    format!(
                        "server {} client {} others {others}\n",
                        usage.server_auth, usage.client_auth
                    )
                }
                ParsedExtension::SubjectAlternativeName(names) => names
                    .general_names
                    .iter()
                    .map(|name| format!("{}\n", told(name)))
                    .collect(),
                ParsedExtension::NameConstraints(constraints) => {
                    let permitted = constraints
                        .permitted_subtrees
                        .iter()
                        .flatten()
                        .map(|tree| told(&tree.base));
                    format!(
                        "{critical}permitted {}\n",
                        permitted.collect::<Vec<_>>().join(", ")
                    )
                }
                _ => String::new(),
            }
        };
        let extensions: String = certificate.iter_extensions().map(of_extension).collect();
        format!("{}\n{days} days\n{extensions}", certificate.subject())
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn told(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(name) => (*name).to_owned(),
        GeneralName::URI(uri) => format!("URI {uri}"),
        GeneralName::IPAddress(bytes) => format!("{bytes:?}"),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_new_ca_is_as_consuls_but_for_its_makers_address() {
    let dir = TestDir::new("authority");
    assert_eq!(
        dir.out("ca"),
        "==> Saved consul-agent-ca.pem\n==> Saved consul-agent-ca-key.pem\n"
    );
    let der = CertificateDer::from_pem_slice(dir.text("consul-agent-ca.pem").as_bytes()).unwrap();
    let serial = X509Certificate::from_der(&der)
        .unwrap()
        .1
        .serial
        .to_string();
    assert!(serial.len() > 30, "{serial}");
    let usages = "critical CA true\n";
    assert_eq!(
        dir.content("consul-agent-ca.pem"),
        format!(
            "CN=Consul Agent CA {serial}\n1825 days\ncritical Digital Signature, Key Cert Sign, CRL Sign\n{usages}"
        )
    );
    dir.out("ca -domain=cl. -cluster-id=abc -common-name=Ours -days=3 -name-constraint -additional-name-constraint=foo.bar");
    assert_eq!(
        dir.content("cl-agent-ca.pem"),
        "CN=Ours\n3 days\nURI spiffe://abc.cl\ncritical Digital Signature, Key Cert Sign, CRL Sign\n\
         critical permitted foo.bar, cl, localhost\ncritical CA true\n"
    );
}

#[test]
fn certificates_have_the_names_and_usages_of_their_holders() {
    let dir = TestDir::new("holders");
    dir.out("ca");
    let using = "==> Using consul-agent-ca.pem and consul-agent-ca-key.pem\n";
    let more = "-additional-dnsname=*.a.b -additional-ipaddress=10.0.0.1 -additional-dnsname=c.d -additional-ipaddress=::1";
    let printed = dir.out(&format!("cert -server -node=n1 {more}"));
    let (warning, rest) = printed.split_at(printed.find("==> Using").unwrap());
    assert!(
        warning.starts_with(
            "==> WARNING: Server Certificates grants authority to become a\n    server and"
        ),
        "{warning}"
    );
    assert_eq!(
        rest,
        format!(
            "{using}==> Saved dc1-server-consul-0.pem\n==> Saved dc1-server-consul-0-key.pem\n"
        )
    );
    assert_eq!(
        dir.content("dc1-server-consul-0.pem"),
        "CN=server.dc1.consul\n365 days\n*.a.b\nc.d\nn1.server.dc1.consul\nserver.dc1.consul\nlocalhost\n[10, 0, 0, 1]\n\
         [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]\n[127, 0, 0, 1]\n\
         critical Digital Signature, Key Encipherment\nserver true client true others false\ncritical CA false\n"
    );
    let client = dir.out("cert -client -dc=dc2 -days=7");
    assert_eq!(
        client,
        format!(
            "{using}==> Saved dc2-client-consul-0.pem\n==> Saved dc2-client-consul-0-key.pem\n"
        )
    );
    assert_eq!(
        dir.content("dc2-client-consul-0.pem"),
        "CN=client.dc2.consul\n7 days\nclient.dc2.consul\nlocalhost\n[127, 0, 0, 1]\n\
         critical Digital Signature, Key Encipherment\nserver true client true others false\ncritical CA false\n"
    );
    dir.out("cert -cli");
    assert_eq!(
        dir.content("dc1-cli-consul-0.pem"),
        "CN=cli.dc1.consul\n365 days\ncli.dc1.consul\nlocalhost\ncritical Digital Signature, Key Encipherment\ncritical CA false\n"
    );
}

#[test]
fn files_are_never_replaced_and_only_their_owner_reads_keys() {
    let dir = TestDir::new("files");
    dir.out("ca");
    assert_eq!(dir.refusal("ca"), "consul-agent-ca.pem already exists.");
    dir.write("x-agent-ca-key.pem", "mine");
    assert_eq!(
        dir.refusal("ca -domain=x"),
        "x-agent-ca-key.pem already exists."
    );
    dir.write("dc1-cli-consul-0-key.pem", "mine");
    dir.write("dc1-cli-consul-1.pem", "mine");
    assert!(
        dir.out("cert -cli")
            .ends_with("==> Saved dc1-cli-consul-2.pem\n==> Saved dc1-cli-consul-2-key.pem\n")
    );
    assert!(
        dir.out("cert -cli")
            .ends_with("==> Saved dc1-cli-consul-3.pem\n==> Saved dc1-cli-consul-3-key.pem\n")
    );
    let mode = |file: &str| fs::metadata(dir.0.join(file)).unwrap().permissions().mode() & 0o777;
    for file in ["consul-agent-ca", "dc1-cli-consul-2"] {
        assert_eq!(mode(&format!("{file}-key.pem")), 0o600, "{file}");
        assert_eq!(
            mode(&format!("{file}.pem")) & 0o644,
            mode(&format!("{file}.pem")),
            "{file}"
        );
    }
    assert!(
        dir.files().iter().all(|name| name.ends_with(".pem")),
        "{:?}",
        dir.files()
    );
}

#[test]
fn a_directory_that_cannot_be_written_is_named() {
    let mut dir = TestDir::new("gone");
    dir.0.push("none");
    let error = dir.at(NOW, "ca").unwrap_err();
    assert_eq!(
        error,
        format!(
            "Error writing files in {}: no such file or directory",
            dir.0.display()
        )
    );
    dir.0.pop();
}

#[test]
fn keys_are_as_go_writes_them_and_rustls_takes_the_pair() {
    let dir = TestDir::new("keys");
    dir.out("ca");
    dir.out("cert -server");
    let key = dir.text("dc1-server-consul-0-key.pem");
    assert!(
        key.starts_with("-----BEGIN EC PRIVATE KEY-----\n")
            && key.ends_with("-----END EC PRIVATE KEY-----\n"),
        "{}",
        key.len()
    );
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let secret = sec1::EcPrivateKey::try_from(key.secret_der()).unwrap();
    let curve = secret
        .parameters
        .and_then(sec1::EcParameters::named_curve)
        .map(|curve| curve.to_string());
    assert_eq!(
        (curve.as_deref(), secret.private_key.len()),
        (Some("1.2.840.10045.3.1.7"), 32)
    );
    let chain = vec![
        CertificateDer::from_pem_slice(dir.text("dc1-server-consul-0.pem").as_bytes()).unwrap(),
    ];
    let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
    let server = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    server
        .with_no_client_auth()
        .with_single_cert(chain, key.clone_key())
        .unwrap();
}

#[test]
fn openssl_accepts_what_is_made() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let dir = TestDir::new("openssl");
    dir.out("ca -name-constraint -additional-name-constraint=.b.c");
    dir.out("cert -server -additional-dnsname=a.b.c");
    let text = dir.openssl("x509 -noout -text -in dc1-server-consul-0.pem");
    for line in [
        "DNS:a.b.c, DNS:server.dc1.consul, DNS:localhost, IP Address:127.0.0.1",
        "Signature Algorithm: ecdsa-with-SHA256",
    ] {
        assert!(text.contains(line), "{text}");
    }
    for purpose in ["sslserver", "sslclient"] {
        dir.openssl(&format!("verify -x509_strict -attime {NOW} -purpose {purpose} -CAfile consul-agent-ca.pem dc1-server-consul-0.pem"));
    }
    for file in ["consul-agent-ca", "dc1-server-consul-0"] {
        let of_key = dir.openssl(&format!("ec -pubout -in {file}-key.pem"));
        assert_eq!(
            of_key,
            dir.openssl(&format!("x509 -noout -pubkey -in {file}.pem")),
            "{file}"
        );
    }
}

#[test]
fn bad_flags_are_refused_with_their_rule() {
    let dir = TestDir::new("flags");
    dir.out("ca");
    let which = "Please provide either -server, -client, or -cli";
    for (line, error) in [
        ("cert", which),
        ("cert -server -cli", which),
        ("cert -client -node=a", "-node requires -server"),
        (
            "cert -server -node=a.b",
            "invalid value \"a.b\" for flag -node: must be 1 to 63 letters, digits, - and _, with no - at either end",
        ),
        (
            "cert -cli -dc=../x",
            "invalid value \"../x\" for flag -dc: must be 1 to 63 letters, digits, - and _, with no - at either end",
        ),
        (
            "cert -cli -domain=a/b",
            "invalid value \"a/b\" for flag -domain: must be a domain name such as consul",
        ),
        (
            "cert -cli -days=0",
            "invalid value \"0\" for flag -days: must be 1 to 1000000",
        ),
        (
            "cert -cli -additional-ipaddress=10.0.0.256",
            "invalid value \"10.0.0.256\" for flag -additional-ipaddress: must be an IP address such as 10.0.0.1 or fd00::1",
        ),
        (
            "cert -cli -additional-dnsname=10.0.0.1",
            "invalid value \"10.0.0.1\" for flag -additional-dnsname: must be a domain name such as example.com or *.example.com",
        ),
        (
            "ca -domain=new -days=1000001",
            "invalid value \"1000001\" for flag -days: must be 1 to 1000000",
        ),
        (
            "ca -domain=new -additional-name-constraint=a",
            "-additional-name-constraint requires -name-constraint",
        ),
        (
            "ca -domain=new x",
            "Too many arguments (expected 0, got 1). Flags come before arguments",
        ),
    ] {
        assert_eq!(dir.refusal(line), error, "{line}");
    }
}
