//! TLS keys in both of their forms.

use super::tests::parse;
use super::{CipherSuites, Config, TlsVersion};
use std::path::Path;

const FILES: &str = "ca_file = \"ca\" cert_file = \"cert\" key_file = \"key\"";

fn config(text: &str) -> Config {
    parse(text).unwrap_or_else(|refusal| panic!("{text}: {refusal}"))
}

#[test]
fn old_and_new_keys_mean_the_same() {
    let old = config(&format!(
        "{FILES} verify_incoming = true verify_outgoing = true verify_server_hostname = true tls_min_version = \"tls13\""
    ));
    let new = config(
        "tls { defaults { ca_file = \"ca\" cert_file = \"cert\" key_file = \"key\" verify_incoming = true verify_outgoing = true tls_min_version = \"TLSv1_3\" }
         internal_rpc { verify_server_hostname = true } }",
    );
    assert_eq!(old.tls, new.tls);
    let rpc = &old.tls.rpc;
    assert_eq!(
        (rpc.ca_file.as_deref(), rpc.verify_incoming, rpc.min_version),
        (Some(Path::new("ca")), true, TlsVersion::Tls13)
    );
    assert_eq!(old.tls.server_name, "server.dc1.consul");
    assert!(
        old.tls.verify_outgoing && old.tls.verify_server_hostname && old.tls.https.verify_incoming
    );
}

#[test]
fn a_block_for_one_kind_of_connections_wins_over_the_defaults_and_these_over_old_keys() {
    let text = format!(
        "{FILES} verify_incoming = true tls {{ defaults {{ ca_file = \"new\" }} https {{ verify_incoming = false cert_file = \"web\" key_file = \"web.key\" }} }}"
    );
    let tls = config(&text).tls;
    assert_eq!(tls.rpc.identity, Some(("cert".into(), "key".into())));
    assert_eq!(tls.https.identity, Some(("web".into(), "web.key".into())));
    assert_eq!(
        (tls.rpc.ca_file.as_deref(), tls.https.ca_file.as_deref()),
        (Some(Path::new("new")), Some(Path::new("new")))
    );
    assert!(tls.rpc.verify_incoming && !tls.https.verify_incoming && !tls.verify_outgoing);
}

#[test]
fn each_side_can_be_verified_alone() {
    let of = |key: &str| {
        let tls = config(&format!("{FILES} {key} = true")).tls;
        (
            tls.rpc.verify_incoming,
            tls.https.verify_incoming,
            tls.verify_outgoing,
        )
    };
    assert_eq!(of("verify_incoming"), (true, true, false));
    assert_eq!(of("verify_incoming_rpc"), (true, false, false));
    assert_eq!(of("verify_incoming_https"), (false, true, false));
    assert_eq!(of("verify_outgoing"), (false, false, true));
    assert_eq!(
        of("verify_server_hostname"),
        (false, false, true),
        "a name is verified in TLS only"
    );
}

#[test]
fn what_cannot_be_verified_is_refused() {
    for (text, why) in [
        (
            "verify_incoming = true",
            "VerifyIncoming set but no CA certificates were provided",
        ),
        (
            "verify_incoming_https = true ca_path = \"a\"",
            "VerifyIncoming requires either a Cert and Key pair in the configuration file",
        ),
        (
            "verify_outgoing = true",
            "VerifyOutgoing set, and no CA certificate provided!",
        ),
        (
            "verify_server_hostname = true",
            "VerifyOutgoing set, and no CA certificate provided!",
        ),
        ("tls_min_version = \"tls14\"", "tls_min_version"),
        (
            "tls_cipher_suites = \"nope\"",
            "tls_cipher_suites: invalid tls cipher suites: unsupported cipher \"nope\"",
        ),
        (
            "tls_cipher_suites = \"TLS_RSA_WITH_AES_128_CBC_SHA\"",
            "none of these cipher suites is built in: TLS_RSA_WITH_AES_128_CBC_SHA",
        ),
        ("auto_encrypt { tls = true }", "need ca_file or ca_path"),
        (
            "auto_encrypt { allow_tls = true }",
            "auto_encrypt.allow_tls can only be used on a server.",
        ),
        (
            "server = true auto_encrypt { tls = true }",
            "auto_encrypt.tls can only be used on a client.",
        ),
        (
            "auto_config { enabled = true }",
            "without auto_config.server_addresses",
        ),
        (
            "auto_encrypt { tls = true dns_san = [\"Server.dc2.consul\"] }",
            "matches the name of servers",
        ),
        (
            "auto_encrypt { tls = true dns_san = [\"*.dc1.consul\"] }",
            "matches the name of servers",
        ),
        (
            "auto_encrypt { tls = true dns_san = [\"server.dc1.consul.\"] }",
            "must be a DNS name",
        ),
        ("secure = true auto_encrypt { tls = true }", "set only one"),
        (
            "secure = true acl { default_policy = \"allow\" }",
            "cannot be combined with acl.default_policy",
        ),
        (
            "secure = true acl { enabled = false }",
            "cannot be combined with acl.enabled",
        ),
        (
            "secure = true addresses { http = \"0.0.0.0\" }",
            "outside loopback",
        ),
        ("join_token = \"mjt1_abc\"", "is truncated or mistyped"),
    ] {
        let refusal = parse(text).expect_err(text);
        assert!(refusal.contains(why), "{text}: {refusal}");
    }
}

#[test]
fn what_is_not_built_is_told_and_left_out() {
    let told = |text: &str| config(text).warnings.join("\n");
    assert!(
        told("server = true auto_encrypt { allow_tls = true }")
            .contains("issues no certificates until it has cert_file")
    );
    assert!(told("tls_min_version = \"tls10\"").contains("tls10 is not spoken any more"));
    assert!(told("cert_file = \"a\"").contains("cert_file has no effect without key_file"));
    assert!(
        told("ports { https = 8501 }")
            .contains("ports.https: nothing listens there without cert_file and key_file")
    );
    let some = config(
        "tls_cipher_suites = \"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA\"",
    );
    assert_eq!(some.tls.rpc.cipher_suites, CipherSuites::Only(vec![0xc02f]));
    assert_eq!(
        some.warnings,
        ["tls_cipher_suites: not built in, and left out: TLS_RSA_WITH_AES_128_CBC_SHA"]
    );
}

#[test]
fn https_is_served_on_the_addresses_of_clients() {
    let config = config(&format!(
        "{FILES} client_addr = \"127.0.0.1 127.0.0.2\" ports {{ https = 8501 http = -1 }}"
    ));
    assert_eq!(
        config.listen.https,
        [
            "127.0.0.1:8501".parse().unwrap(),
            "127.0.0.2:8501".parse().unwrap()
        ]
    );
    assert!(
        config.listen.http.is_empty() && config.warnings.is_empty(),
        "{:?}",
        config.warnings
    );
}

#[test]
fn an_old_key_for_one_side_is_stronger_than_the_defaults() {
    let of = |keys: &str| {
        let config = config(&format!("{FILES} {keys}"));
        let is_told = config
            .warnings
            .iter()
            .any(|warning| warning.contains("= false"));
        (
            config.tls.rpc.verify_incoming,
            config.tls.https.verify_incoming,
            is_told,
        )
    };
    assert_eq!(
        of("verify_incoming_rpc = true tls { defaults { verify_incoming = false } }"),
        (true, false, false)
    );
    assert_eq!(
        of("verify_incoming_https = true tls { defaults { verify_incoming = false } }"),
        (false, true, false)
    );
    assert_eq!(
        of("verify_incoming_https = false tls { defaults { verify_incoming = true } }"),
        (true, false, true)
    );
    assert_eq!(
        of("verify_incoming_rpc = true tls { internal_rpc { verify_incoming = false } }"),
        (false, false, false)
    );
    assert_eq!(
        of("verify_incoming_https = false verify_incoming = true"),
        (true, true, true)
    );
    let named = config(&format!(
        "{FILES} verify_server_hostname = true tls {{ defaults {{ verify_server_hostname = false }} }}"
    ));
    assert!(named.tls.verify_server_hostname);
}

#[test]
fn a_secure_agent_serves_plain_http_on_loopback_only() {
    let listen = config("secure = true client_addr = \"0.0.0.0\"").listen;
    assert_eq!(
        format!("{:?} {:?} {:?}", listen.http, listen.https, listen.dns),
        "[127.0.0.1:8500] [0.0.0.0:8501] [0.0.0.0:8600]"
    );
}
