//! Loads the agent's TLS certificates at startup and on reload.

use crate::support::hooks::AgentHooks;
use muster_config::Config;
use muster_runtime::Runtime;
use muster_tls::{TlsFileError, TlsSetup};
use ring::digest::{Context, SHA256};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// A system's whole CA bundle is about 256 KiB.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Applies to the files below `ca_path`.
const MAX_FILES: usize = 10_000;

/// Shows whether a reload found the same certificates and keys.
pub type CertificatesDigest = Vec<u8>;

/// Reads the files that `config` names, on a blocking thread.
pub async fn load_certificates<R: Runtime>(
    config: &Config,
    hooks: &AgentHooks,
) -> Result<(TlsSetup, CertificatesDigest), TlsFileError> {
    let (settings, server, read) = (
        config.tls.clone(),
        config.server,
        hooks.certificates.clone(),
    );
    let path = settings.rpc.ca_file.clone().unwrap_or_default();
    let loaded = R::spawn_blocking(move || {
        let seen = Arc::new(Mutex::new(Context::new(&SHA256)));
        let digest = seen.clone();
        let read_and_note = move |path: &Path| {
            let files = read(path)?;
            files
                .iter()
                .for_each(|(_, bytes)| seen.lock().expect("no panic while held").update(bytes));
            Ok(files)
        };
        let setup = TlsSetup::load::<R>(&settings, server, &read_and_note)?;
        let digest = digest.lock().expect("no panic while held").clone().finish();
        Ok((setup, digest.as_ref().to_vec()))
    });
    loaded.await.unwrap_or_else(|error| {
        Err(TlsFileError::Authority {
            path,
            why: error.to_string(),
        })
    })
}

/// Reads the file at `path`, or all files below that directory in name order. Symlinks to directories are not followed.
pub fn read_certificates(path: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let (mut dirs, mut files): (Vec<_>, Vec<_>) = [path.to_owned()]
        .into_iter()
        .partition(|path| path.is_dir());
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
            } else if entry.path().is_file() {
                files.push(entry.path());
            }
        }
        if files.len() + dirs.len() > MAX_FILES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("it has more than {MAX_FILES} files and directories"),
            ));
        }
    }
    files.sort();
    files
        .into_iter()
        .map(|file| Ok((file.clone(), read_file(&file)?)))
        .collect()
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let reported = |error: io::Error| {
        io::Error::new(
            error.kind(),
            format!(
                "open {}: {}",
                path.display(),
                muster_runtime::os_text(&error)
            ),
        )
    };
    let length = std::fs::metadata(path).map_err(reported)?.len();
    if length > MAX_FILE_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it has {length} bytes, and a file of certificates {MAX_FILE_BYTES} at most"),
        ));
    }
    std::fs::read(path).map_err(reported)
}
