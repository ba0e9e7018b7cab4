//! TLS settings: the certificates that an agent presents and requires, from the `tls` block or top-level keys such as
//! `ca_file`.

use super::error::Problem;
use super::identity::{self, IdentityMode};
use super::reader::SettingsReader;
use super::tls_names::{CipherSuites, TlsVersion, cipher_suites, min_version};
use std::path::{Path, PathBuf};

/// TLS of an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// For RPC between agents.
    pub rpc: TlsFiles,
    /// For clients, on `ports.https`.
    pub https: TlsFiles,
    /// `verify_outgoing`: require TLS for outgoing RPC. Implied by `verify_server_hostname`.
    pub verify_outgoing: bool,
    /// `verify_server_hostname`: a server must have a certificate for `server.<datacenter>.<domain>`.
    pub verify_server_hostname: bool,
    /// The DNS name in the certificates of this datacenter's servers.
    pub server_name: String,
    /// `enable_agent_tls_for_checks`: health checks trust the CAs of [`rpc`](TlsSettings::rpc), and present its
    /// certificate.
    pub for_checks: bool,
    /// Whether this server lets agents without a certificate ask for one.
    pub accepts_enrollment: bool,
}

/// The certificates and rules for one kind of connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// `ca_file`: the trusted CAs.
    pub ca_file: Option<PathBuf>,
    /// `ca_path`: a directory of trusted CAs. Ignored if `ca_file` is set.
    pub ca_path: Option<PathBuf>,
    /// `cert_file` and `key_file`: this agent's certificate and private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Require a client certificate from a trusted CA (mTLS).
    pub verify_incoming: bool,
    /// `tls_min_version`.
    pub min_version: TlsVersion,
    /// `tls_cipher_suites`.
    pub cipher_suites: CipherSuites,
}

impl TlsFiles {
    /// Whether any CA is configured.
    pub fn has_authorities(&self) -> bool {
        self.trusted_path().is_some()
    }

    /// The file or directory of the trusted CAs.
    pub fn trusted_path(&self) -> Option<&Path> {
        self.ca_file.as_deref().or(self.ca_path.as_deref())
    }
}

/// The key prefixes for one kind of connection, by precedence: `tls.internal_rpc.`, `tls.defaults.`, then top-level.
struct KeyNames<'a, 'r> {
    reader: &'a mut SettingsReader<'r>,
    block: &'static str,
}

impl KeyNames<'_, '_> {
    /// The full name of the highest-precedence key that sets `key`.
    fn place(&self, key: &str, old: &str) -> String {
        let blocks = [
            format!("{}.{key}", self.block),
            format!("tls.defaults.{key}"),
        ];
        let is_set = |path: &String| {
            self.reader
                .settings
                .text(path)
                .is_some_and(|text| !text.is_empty())
        };
        blocks
            .into_iter()
            .find(is_set)
            .unwrap_or_else(|| old.to_owned())
    }

    fn path(&mut self, key: &str) -> Option<PathBuf> {
        let place = self.place(key, key);
        let path = self
            .reader
            .settings
            .text(&place)
            .filter(|path| !path.is_empty())?;
        // Error messages print the path, which here would leak the private key.
        if path.contains("-----BEGIN") {
            let problem =
                Problem::Rule(format!("{place} must be the path of a file, not PEM text"));
            self.reader.problems.retain(|known| *known != problem);
            self.reader.problems.push(problem);
        }
        Some(PathBuf::from(path))
    }

    /// As in Consul, `old` is an alias of this block's `key`, so it overrides `tls.defaults`.
    fn switch_or_old(&self, key: &str, old: &str) -> Option<bool> {
        [
            format!("{}.{key}", self.block),
            old.to_owned(),
            format!("tls.defaults.{key}"),
        ]
        .iter()
        .find_map(|path| self.reader.settings.switch(path))
    }

    fn verify_incoming(&mut self, old: &str) -> bool {
        let flat = self.reader.switch("verify_incoming", false);
        let verifies = match self.switch("verify_incoming") {
            Some(_) => self.switch_or_old("verify_incoming", old) == Some(true),
            // A file without the block `tls` may be of Consul 1.11 or older, where either key is enough.
            None => flat || self.reader.switch(old, false),
        };
        if self.reader.settings.switch(old) == Some(false)
            && self
                .reader
                .settings
                .switch(&format!("{}.verify_incoming", self.block))
                .is_none()
        {
            if verifies {
                let block = self.block;
                self.reader
                    .warnings
                    .push(format!("{old} = false has no effect beside verify_incoming = true: set {block}.verify_incoming"));
            } else if self.switch("verify_incoming") == Some(true) {
                self.reader.warnings.push(format!(
                    "{old} = false turns tls.defaults.verify_incoming off"
                ));
            }
        }
        verifies
    }

    fn switch(&self, key: &str) -> Option<bool> {
        let settings = self.reader.settings;
        settings
            .switch(&format!("{}.{key}", self.block))
            .or_else(|| settings.switch(&format!("tls.defaults.{key}")))
    }

    fn files(mut self, verify_incoming_old: &str) -> TlsFiles {
        let version = self.place("tls_min_version", "tls_min_version");
        let suites = self.place("tls_cipher_suites", "tls_cipher_suites");
        TlsFiles {
            ca_file: self.path("ca_file"),
            ca_path: self.path("ca_path"),
            identity: self.identity(),
            verify_incoming: self.verify_incoming(verify_incoming_old),
            min_version: min_version(self.reader, &version),
            cipher_suites: cipher_suites(self.reader, &suites),
        }
    }

    fn identity(&mut self) -> Option<(PathBuf, PathBuf)> {
        match (self.path("cert_file"), self.path("key_file")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) => self.half("cert_file", "key_file"),
            (None, Some(_)) => self.half("key_file", "cert_file"),
        }
    }

    /// Consul also starts with only one of the pair, and presents no certificate.
    fn half(&mut self, given: &str, missing: &str) -> Option<(PathBuf, PathBuf)> {
        let warning =
            format!("{given} has no effect without {missing}: this agent has no certificate");
        if !self.reader.warnings.contains(&warning) {
            self.reader.warnings.push(warning);
        }
        None
    }
}

/// Reads all TLS keys. `server_name` is the DNS name in server certificates.
pub(super) fn tls(
    reader: &mut SettingsReader<'_>,
    server: bool,
    server_name: String,
) -> TlsSettings {
    let mode = identity::mode(reader);
    let mut rpc = KeyNames {
        reader: &mut *reader,
        block: "tls.internal_rpc",
    }
    .files("verify_incoming_rpc");
    rpc.verify_incoming |= mode == IdentityMode::Secure;
    let https = KeyNames {
        reader: &mut *reader,
        block: "tls.https",
    }
    .files("verify_incoming_https");
    let names = KeyNames {
        reader: &mut *reader,
        block: "tls.internal_rpc",
    };
    let verify_server_hostname = names
        .switch_or_old("verify_server_hostname", "verify_server_hostname")
        .unwrap_or(false)
        || mode == IdentityMode::Secure;
    let verify_outgoing = names
        .switch("verify_outgoing")
        .unwrap_or_else(|| names.reader.switch("verify_outgoing", false));
    let for_checks = reader.switch("enable_agent_tls_for_checks", false);
    let settings = TlsSettings {
        rpc,
        https,
        verify_outgoing: verify_outgoing || verify_server_hostname || mode != IdentityMode::Files,
        verify_server_hostname,
        server_name,
        for_checks,
        accepts_enrollment: server && identity::issues(reader),
    };
    refuse_what_cannot_be_verified(reader, &settings, mode);
    if (settings.verify_outgoing || settings.rpc.verify_incoming)
        && !settings.verify_server_hostname
    {
        reader.warnings.push(
            "verify_server_hostname is off: any certificate signed by the CA, even a client agent's, is enough to act as a server"
                .to_owned(),
        );
    }
    settings
}

fn refuse_what_cannot_be_verified(
    reader: &mut SettingsReader<'_>,
    settings: &TlsSettings,
    mode: IdentityMode,
) {
    let mut rules = Vec::new();
    for files in [&settings.rpc, &settings.https]
        .into_iter()
        .filter(|_| mode == IdentityMode::Files)
    {
        if files.verify_incoming && !files.has_authorities() {
            rules.push(
                "VerifyIncoming set but no CA certificates were provided: set ca_file or ca_path",
            );
        } else if files.verify_incoming && files.identity.is_none() {
            rules.push("VerifyIncoming requires either a Cert and Key pair in the configuration file: set cert_file and key_file");
        }
    }
    if settings.verify_outgoing && !settings.rpc.has_authorities() {
        rules.extend(match mode {
            IdentityMode::Files => Some("VerifyOutgoing set, and no CA certificate provided! Set ca_file or ca_path"),
            IdentityMode::AutoEncrypt | IdentityMode::AutoConfig => {
                Some("auto_encrypt.tls and auto_config.enabled need ca_file or ca_path, to verify the server that gets this agent's token")
            }
            IdentityMode::Secure => None,
        });
    }
    rules.dedup();
    for rule in rules {
        // In a partial configuration, other files may supply what is missing.
        if reader.is_part {
            reader.warnings.push(rule.to_owned())
        } else {
            reader.broken(rule)
        }
    }
}
