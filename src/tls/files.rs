//! Loads certificates and keys from files. No error quotes a file's contents, which may be a key.

use super::certificate::{self, CertificateLimits};
use super::keys::{KeyFault, signing_key};
use muster_config::TlsFiles;
use muster_model::decode_text;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Reads a file, or all files below a directory in name order.
pub type ReadFiles = dyn Fn(&Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> + Send + Sync;

/// An unusable certificate or key file, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsFileError {
    /// A CA file.
    #[error("Error loading from {}: {why}", path.display())]
    Authority {
        /// The file or directory.
        path: PathBuf,
        /// The rule that it breaks.
        why: String,
    },
    /// A certificate or its private key.
    #[error("Failed to load cert/key pair: {}: {why}", path.display())]
    Identity {
        /// The file at fault.
        path: PathBuf,
        /// The rule that it breaks.
        why: String,
    },
    /// The name that `verify_server_hostname` requires is not a valid DNS name.
    #[error(
        "verify_server_hostname cannot work: {0:?} is no DNS name. No part of datacenter or domain may begin or end with '-', and the last may not be a number"
    )]
    ServerName(String),
}

impl TlsFileError {
    /// The path and cause, for a warning about a file that is used anyway.
    pub(super) fn path_and_cause(&self) -> String {
        match self {
            TlsFileError::Authority { path, why } | TlsFileError::Identity { path, why } => {
                format!("{}: {why}", path.display())
            }
            TlsFileError::ServerName(_) => self.to_string(),
        }
    }
}

/// Decodes text that may have a byte order mark.
fn text(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    decode_text(bytes)
        .map(String::into_bytes)
        .map_err(|_| NO_PEM.to_owned())
}

const NO_PEM: &str = "there is no PEM certificate (-----BEGIN CERTIFICATE-----) in it; 'openssl x509 -inform der' converts others";

const MALFORMED: &str = "malformed certificate: it is damaged, or no X.509 certificate";

/// All PEM certificates in a text, with `None` for each corrupt one. Text between them is ignored.
fn certificates(bytes: Vec<u8>) -> Result<Vec<Option<CertificateDer<'static>>>, String> {
    let text = text(bytes)?;
    Ok(CertificateDer::pem_slice_iter(&text)
        .map(|one| one.ok().filter(|one| CertificateLimits::of(one).is_some()))
        .collect())
}

/// The CA certificates that `files` names. As in Consul, `ca_path` is used only without `ca_file`.
pub(super) fn authorities(
    files: &TlsFiles,
    read: &ReadFiles,
    warnings: &mut Vec<String>,
) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let Some(path) = files.trusted_path() else {
        return Ok(Vec::new());
    };
    if let (Some(file), Some(dir)) = (&files.ca_file, &files.ca_path) {
        warnings.push(format!(
            "ca_path {} is not trusted, because ca_file {} is set",
            dir.display(),
            file.display()
        ));
    }
    let refused = |why: String| TlsFileError::Authority {
        path: path.to_owned(),
        why,
    };
    let (mut found, mut why_none) = (Vec::new(), NO_PEM);
    for (file, bytes) in read(path).map_err(|error| refused(error.to_string()))? {
        let (certificates, file) = (certificates(bytes).unwrap_or_default(), file.display());
        if certificates.is_empty() {
            warnings.push(format!(
                "ca_path: {file}: there is no certificate in it; it is left out"
            ));
        } else if certificates.contains(&None) {
            warnings.push(format!("{file}: a damaged certificate in it is left out"));
            why_none = MALFORMED;
        }
        found.extend(certificates.into_iter().flatten());
    }
    if found.is_empty() {
        Err(refused(why_none.to_owned()))
    } else {
        Ok(found)
    }
}

/// This agent's certificate and key, if `files` names one.
pub(super) fn identity(
    files: &TlsFiles,
    read: &ReadFiles,
    provider: &CryptoProvider,
) -> Result<Option<Arc<CertifiedKey>>, TlsFileError> {
    let Some((certificate_file, key_file)) = &files.identity else {
        return Ok(None);
    };
    let of_certificate = |why: String| TlsFileError::Identity {
        path: certificate_file.clone(),
        why,
    };
    let of_key = |why: String| TlsFileError::Identity {
        path: key_file.clone(),
        why,
    };
    let bytes = |path: &Path| match read(path)?.into_iter().next() {
        Some((file, bytes)) if file == *path => Ok(bytes),
        Some(_) | None => Err(io::Error::new(
            io::ErrorKind::IsADirectory,
            "it is a directory, not a file",
        )),
    };
    let chain =
        certificates(bytes(certificate_file).map_err(|error| of_certificate(error.to_string()))?)
            .map_err(of_certificate)?;
    let chain: Vec<_> = chain
        .into_iter()
        .collect::<Option<_>>()
        .ok_or_else(|| of_certificate(MALFORMED.to_owned()))?;
    let Some(leaf) = chain.first() else {
        return Err(of_certificate(NO_PEM.to_owned()));
    };
    let short = |bits| {
        format!(
            "its key is RSA of {bits} bits, and 2048 are needed: reissue it for a new key ('openssl genrsa 2048')"
        )
    };
    if let Some(why) =
        certificate::unreadable(leaf).or_else(|| certificate::short_rsa_key(leaf).map(short))
    {
        return Err(of_certificate(why));
    }
    let key =
        private_key(bytes(key_file).map_err(|error| of_key(error.to_string()))?).map_err(of_key)?;
    let key = signing_key(&key, certificate::public_key(leaf), provider).map_err(|fault| match fault {
        KeyFault::Mismatch => of_key(format!("tls: private key does not match public key of {}", certificate_file.display())),
        KeyFault::Unsupported => of_key(
            "a key of this kind cannot be used: make one with ECDSA (P-256, P-384, P-521), Ed25519, or RSA of 2048, 3072 or 4096 bits with exponent 65537".to_owned(),
        ),
    })?;
    Ok(Some(Arc::new(CertifiedKey::new(chain, key))))
}

fn private_key(bytes: Vec<u8>) -> Result<PrivateKeyDer<'static>, String> {
    const NO_KEY: &str = "there is no PEM private key (-----BEGIN PRIVATE KEY-----) in it";
    let text = decode_text(bytes).map_err(|_| NO_KEY.to_owned())?;
    if text.contains("ENCRYPTED") {
        return Err("the key is encrypted with a password, and nobody can be asked for it: 'openssl pkey -in FILE' removes it".to_owned());
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| NO_KEY.to_owned())
}
