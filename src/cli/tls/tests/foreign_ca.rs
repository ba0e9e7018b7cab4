//! CAs created by other tools, CAs with edited files, and CAs that cannot sign.

use super::{DAY, NOW, TestDir, seconds};
use muster_runtime::{Runtime, tokio::Tokio};
use test_support::skip::has_programs;

/// Makes a CA with openssl: `ca.pem` and `ca-key.pem`.
fn foreign(dir: &TestDir, key: &str, options: &str) {
    dir.openssl(&format!("genpkey -out ca-key.pem -algorithm {key}"));
    dir.openssl(&format!(
        "req -x509 -new -key ca-key.pem -out ca.pem -days 36500 {options}"
    ));
}

#[test]
fn cas_of_openssl_sign_with_keys_of_every_kind_and_form() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let dir = TestDir::new("foreign");
    for (kind, old_form) in [
        ("EC -pkeyopt ec_paramgen_curve:P-256", "ec"),
        ("EC -pkeyopt ec_paramgen_curve:P-256", "ec -no_public"),
        ("EC -pkeyopt ec_paramgen_curve:P-384", "ec"),
        ("RSA -pkeyopt rsa_keygen_bits:2048", "rsa -traditional"),
        ("ED25519", "pkey"),
    ] {
        // Two attributes of one type: the issuer name must keep both.
        foreign(&dir, kind, "-subj /DC=com/DC=example/O=Ex/CN=Root");
        dir.openssl(&format!("{old_form} -in ca-key.pem -out old-key.pem"));
        for key in ["ca-key.pem", "old-key.pem"] {
            let done = dir.at(
                seconds(Tokio::wall()),
                &format!("cert -client -ca=ca.pem -key={key}"),
            );
            let printed = String::from_utf8(
                done.unwrap_or_else(|error| panic!("{kind}, {old_form}: {error}"))
                    .out,
            )
            .unwrap();
            let made = printed
                .lines()
                .nth(1)
                .unwrap()
                .strip_prefix("==> Saved ")
                .unwrap();
            dir.openssl(&format!("verify -CAfile ca.pem {made}"));
            let issuer = dir.openssl(&format!("x509 -noout -issuer -nameopt RFC2253 -in {made}"));
            assert_eq!(
                issuer, "issuer=CN=Root,O=Ex,DC=example,DC=com\n",
                "{kind}, {old_form}"
            );
        }
    }
}

#[test]
fn keys_that_cannot_sign_are_refused_by_their_kind() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let dir = TestDir::new("kinds");
    for kind in [
        "EC -pkeyopt ec_paramgen_curve:P-521",
        "RSA -pkeyopt rsa_keygen_bits:1024",
    ] {
        foreign(&dir, kind, "-subj /CN=Root");
        let error = dir
            .at(
                seconds(Tokio::wall()),
                "cert -client -ca=ca.pem -key=ca-key.pem",
            )
            .unwrap_err();
        let rule =
            "has a key of another kind than P-256, P-384, Ed25519, and RSA of 2048 to 4096 bits";
        assert_eq!(
            error,
            format!("Error reading CA key: ca-key.pem {rule}"),
            "{kind}"
        );
    }
}

#[test]
fn files_may_have_been_edited_on_windows_and_have_text_around() {
    let dir = TestDir::new("edited");
    dir.out("ca");
    // Parameters in a section of their own, as `openssl ecparam -genkey` writes them.
    let parameters =
        "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    for (file, before) in [
        ("consul-agent-ca.pem", "Subject: us\n"),
        ("consul-agent-ca-key.pem", parameters),
    ] {
        let text = format!("\u{feff}{before}{}", dir.text(file)).replace('\n', "\r\n");
        dir.write(file, &text);
    }
    dir.out("cert -cli");
    for file in ["consul-agent-ca.pem", "consul-agent-ca-key.pem"] {
        let text = dir.text(file).replace('\u{feff}', "");
        dir.write(file, [b"M\xfcnchen\n", text.as_bytes()].concat());
    }
    dir.out("cert -cli");
}

#[test]
fn an_ca_that_cannot_sign_is_refused_with_its_file() {
    let dir = TestDir::new("refused");
    let missing = "Error reading CA: open consul-agent-ca.pem: no such file or directory";
    assert_eq!(dir.refusal("cert -cli"), missing);
    dir.out("ca -days=2");
    dir.out("ca -domain=other");
    dir.out("cert -cli");
    let key = dir.text("consul-agent-ca-key.pem");
    let secret = key.lines().nth(1).unwrap();
    dir.write("half.pem", &key[..key.len() / 2]);
    dir.write(
        "locked.pem",
        key.replacen(
            "-\n",
            "-\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n",
            1,
        ),
    );
    for (files, error) in [
        (
            "-key=none",
            "Error reading CA key: open none: no such file or directory",
        ),
        (
            "-ca=consul-agent-ca-key.pem",
            "Error reading CA: consul-agent-ca-key.pem has no certificate in PEM form",
        ),
        (
            "-key=consul-agent-ca.pem",
            "Error reading CA key: consul-agent-ca.pem has no private key in PEM form",
        ),
        (
            "-key=half.pem",
            "Error reading CA key: half.pem has a damaged private key",
        ),
        (
            "-key=locked.pem",
            "Error reading CA key: locked.pem has an encrypted private key: decrypt it with 'openssl pkey -in FILE -out NEW-FILE'",
        ),
        (
            "-key=other-agent-ca-key.pem",
            "Error reading CA key: other-agent-ca-key.pem has a key that does not belong to the CA's certificate",
        ),
        (
            "-ca=dc1-cli-consul-0.pem -key=dc1-cli-consul-0-key.pem",
            "Error reading CA: dc1-cli-consul-0.pem is not the certificate of a CA: it may not sign others",
        ),
    ] {
        let reported = dir.refusal(&format!("cert -cli {files}"));
        assert_eq!(reported, error);
        assert!(!reported.contains(secret), "{files}");
    }
    let late = dir.at(NOW + 2 * DAY + 1, "cert -cli").unwrap_err();
    assert_eq!(
        late,
        "Error reading CA: consul-agent-ca.pem has expired: it was valid until Dec 23 12:00:00 2026 +00:00"
    );
    let early = dir.at(NOW - 1, "cert -cli").unwrap_err();
    assert!(early.starts_with("Error reading CA: consul-agent-ca.pem is not yet valid: it will be from Dec 21 12:00:00 2026"), "{early}");
}

#[test]
fn an_ca_signs_only_for_names_that_it_may_sign_for() {
    let dir = TestDir::new("constrained");
    dir.out("ca -name-constraint -additional-name-constraint=ex.com");
    dir.out("cert -server -additional-ipaddress=10.0.0.1 -additional-dnsname=*.EX.com");
    let rule = "only for names in ex.com, consul, localhost";
    for name in ["a.b", "notex.com"] {
        let line = format!("cert -server -additional-dnsname={name}");
        assert_eq!(
            dir.refusal(&line),
            format!("the CA may not sign for {name}, {rule}")
        );
    }
}

#[test]
fn a_certificate_that_violates_an_excluded_name_constraint_is_not_issued() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let dir = TestDir::new("excluded");
    let limits = "-subj /CN=Root -addext nameConstraints=critical,excluded;DNS:consul";
    foreign(&dir, "ED25519", limits);
    let error = dir
        .at(
            seconds(Tokio::wall()),
            "cert -server -ca=ca.pem -key=ca-key.pem",
        )
        .unwrap_err();
    assert!(
        error.starts_with("no client would accept the certificate: ")
            && error.contains("NameConstraintViolation"),
        "{error}"
    );
}

#[test]
fn keys_show_in_no_debug_output() {
    let dir = TestDir::new("debug");
    dir.out("ca");
    let read = |file: &str| dir.text(file).into_bytes();
    let now = muster_model::Timestamp::from_unix_nanos(NOW * 1_000_000_000);
    let certificate = super::super::CaCertificate::read(read("consul-agent-ca.pem"), now).unwrap();
    let ca = certificate
        .with_key(read("consul-agent-ca-key.pem"))
        .unwrap();
    let pair = super::super::NewCa {
        days: 1,
        ..Default::default()
    }
    .make(now, 1)
    .unwrap();
    let shown = format!("{pair:?} {ca:?}");
    assert!(
        !shown.contains("PRIVATE KEY") && !shown.contains(pair.key.lines().nth(1).unwrap()),
        "{shown}"
    );
}
