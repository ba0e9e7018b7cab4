//! The configuration names of TLS versions and cipher suites.

use super::error::Problem;
use super::reader::SettingsReader;

/// The minimum TLS version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// The cipher suites of TLS 1.2 that may be used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CipherSuites {
    /// All built-in suites.
    #[default]
    All,
    /// These, by their numbers in IANA's registry.
    Only(Vec<u16>),
}

/// Suites that are built in.
const BUILT_IN: [(&str, u16); 8] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", 0xc02b),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", 0xc02c),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 0xc02f),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", 0xc030),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", 0xcca8),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca8),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", 0xcca9),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca9),
];

/// Suites that Consul supports and Muster does not: CBC, RC4, 3DES and those without forward secrecy.
const LACKING: [&str; 14] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// Like [`LACKING`], with GCM but without forward secrecy.
const LACKING_GCM: [&str; 2] = [
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
];

fn warn(reader: &mut SettingsReader<'_>, warning: String) {
    if !reader.warnings.contains(&warning) {
        reader.warnings.push(warning);
    }
}

/// Records a problem once, although keys are read for both RPC and HTTPS.
fn refuse(reader: &mut SettingsReader<'_>, problem: Problem) {
    if !reader.problems.contains(&problem) {
        reader.problems.push(problem);
    }
}

/// The version under `path`; both old and new names are accepted.
pub(super) fn min_version(reader: &mut SettingsReader<'_>, path: &str) -> TlsVersion {
    let text = reader.settings.text(path).unwrap_or_default().to_owned();
    match text.as_str() {
        "" | "tls12" | "TLSv1_2" | "TLS_AUTO" => TlsVersion::Tls12,
        "tls13" | "TLSv1_3" => TlsVersion::Tls13,
        "tls10" | "tls11" | "TLSv1_0" | "TLSv1_1" => {
            warn(
                reader,
                format!(
                    "{path}: {text} is not spoken any more; TLS 1.2 is the oldest version that clients can use"
                ),
            );
            TlsVersion::Tls12
        }
        _ => {
            refuse(
                reader,
                Problem::value(
                    path,
                    format!("{text:?}"),
                    "must be one of tls10, tls11, tls12, tls13",
                ),
            );
            TlsVersion::Tls12
        }
    }
}

/// The suites under `path`, separated by commas.
pub(super) fn cipher_suites(reader: &mut SettingsReader<'_>, path: &str) -> CipherSuites {
    let text = reader.settings.text(path).unwrap_or_default().to_owned();
    let names: Vec<&str> = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .collect();
    if names.is_empty() {
        return CipherSuites::All;
    }
    let (mut suites, mut lacking) = (Vec::new(), Vec::new());
    for name in names {
        match BUILT_IN.iter().find(|(known, _)| *known == name) {
            Some((_, number)) => suites.push(*number),
            None if LACKING.contains(&name) || LACKING_GCM.contains(&name) => lacking.push(name),
            None => {
                refuse(
                    reader,
                    Problem::Rule(format!(
                        "{path}: invalid tls cipher suites: unsupported cipher {name:?}"
                    )),
                );
                return CipherSuites::All;
            }
        }
    }
    let lacking = lacking.join(", ");
    if suites.is_empty() {
        let known: Vec<&str> = BUILT_IN
            .iter()
            .map(|(name, _)| *name)
            .filter(|name| !name.ends_with("POLY1305"))
            .collect();
        let rule = format!(
            "{path}: none of these cipher suites is built in: {lacking}. Name one of {}",
            known.join(", ")
        );
        refuse(reader, Problem::Rule(rule));
    } else if !lacking.is_empty() {
        warn(
            reader,
            format!("{path}: not built in, and left out: {lacking}"),
        );
    }
    CipherSuites::Only(suites)
}
