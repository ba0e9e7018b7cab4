//! The agent's certificates: read when it starts, and again when its configuration is.

use super::Agent;
use super::hooks::AgentHooks;
use crate::config::Config;
use crate::runtime::{Runtime, sleep};
use crate::tls::{AgentTls, TlsFileError, TlsSetup};
use ring::digest::{Context, SHA256};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest file of certificates that is read. A system's bundle of all authorities has a quarter of a mebibyte.
const LONGEST_FILE: u64 = 16 << 20;

/// Tells whether two readings of certificates and keys found the same.
pub(super) type CertificatesDigest = Vec<u8>;

/// Reads what `config` names, away from the runtime's threads.
pub(super) async fn load_certificates<R: Runtime>(
    config: &Config,
    hooks: &AgentHooks,
) -> Result<(TlsSetup, CertificatesDigest), TlsFileError> {
    let (settings, server, read) = (config.tls.clone(), config.server, hooks.certificates.clone());
    let path = settings.rpc.ca_file.clone().unwrap_or_default();
    let loaded = R::spawn_blocking(move || {
        let seen = Arc::new(Mutex::new(Context::new(&SHA256)));
        let digest = seen.clone();
        let read_and_note = move |path: &Path| {
            let files = read(path)?;
            files.iter().for_each(|(_, bytes)| seen.lock().expect("no panic while held").update(bytes));
            Ok(files)
        };
        let setup = TlsSetup::load::<R>(&settings, server, &read_and_note)?;
        let digest = digest.lock().expect("no panic while held").clone().finish();
        Ok((setup, digest.as_ref().to_vec()))
    });
    loaded.await.unwrap_or_else(|error| Err(TlsFileError::Authority { path, why: error.to_string() }))
}

/// From when on the log says once a day that a certificate will expire.
const EXPIRY_NOTICE: Duration = Duration::from_secs(28 * 24 * 3600);
/// How often that is looked at.
const DAY: Duration = Duration::from_secs(24 * 3600);

impl<R: Runtime> Agent<R> {
    /// Says in time that the certificates in use expire: now, and once a day for as long as the agent runs.
    pub(super) fn watch_expiry(&self) {
        warn_of_expiry::<R>(&self.0.tls);
        if self.0.tls.expires().is_none() || self.0.watches_expiry.swap(true, Ordering::SeqCst) {
            return;
        }
        let tls = self.0.tls.clone();
        self.keep(async move {
            loop {
                sleep::<R>(DAY).await;
                warn_of_expiry::<R>(&tls);
            }
        });
    }
}

fn warn_of_expiry<R: Runtime>(tls: &AgentTls) {
    let Some(expires) = tls.expires() else { return };
    let left = Duration::from_nanos(expires.as_unix_nanos().saturating_sub(R::wall().as_unix_nanos()));
    if left < EXPIRY_NOTICE {
        let days = left.as_secs() / DAY.as_secs();
        tracing::warn!("cert_file: the certificate of this agent expires in {days} days: replace it, and run 'muster reload'");
    }
}

/// Reads the file at `path`, or all files of the folder there in the order of their names.
pub fn read_certificates(path: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = vec![path.to_owned()];
    if path.is_dir() {
        files = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        files.retain(|file| file.is_file());
        files.sort();
    }
    files.into_iter().map(|file| Ok((file.clone(), read_file(&file)?))).collect()
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let told = |error: io::Error| io::Error::new(error.kind(), format!("open {}: {}", path.display(), crate::runtime::os_text(&error)));
    let length = std::fs::metadata(path).map_err(told)?.len();
    if length > LONGEST_FILE {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it has {length} bytes, and a file of certificates {LONGEST_FILE} at most"),
        ));
    }
    std::fs::read(path).map_err(told)
}
