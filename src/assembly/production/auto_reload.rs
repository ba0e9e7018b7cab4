//! `auto_reload_config`: reloads when a configuration file, certificate or key changes.
//!
//! It polls, because stat(2) follows every symlink and works on every file system. inotify would have to watch each
//! link on the way, and Kubernetes swaps one in the middle of the path.

use crate::handle::Agent;
use muster_config::{SourceFormat, TlsSettings};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Files that never settle are reloaded after this many polls.
const MAX_UNSETTLED_POLLS: u32 = 10;

/// A failed reload is repeated after this many polls. Its cause may be outside the watched files, such as a
/// certificate that the new configuration names and that does not exist yet.
const RETRY_POLLS: u32 = 20;

/// The maximum number of entries that are watched in one directory tree.
const MAX_ENTRIES: usize = 10_000;

/// The watched files, each with its device, inode, size and time of change, or `None` if it is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FileStamps(Vec<(PathBuf, Option<(u64, u64, u64, i64, i64)>)>);

impl FileStamps {
    pub(super) fn of(sources: &[PathBuf], tls: &TlsSettings) -> FileStamps {
        let mut files = Vec::new();
        for path in sources {
            match path.is_dir() {
                true => files.extend(
                    entries(path)
                        .filter(|file| SourceFormat::of_file(&file.to_string_lossy()).is_some()),
                ),
                false => files.push(path.clone()),
            }
        }
        for tls in [&tls.rpc, &tls.https] {
            files.extend(
                tls.identity
                    .iter()
                    .flat_map(|(certificate, key)| [certificate.clone(), key.clone()]),
            );
            files.extend(tls.trusted_path().into_iter().flat_map(tree));
        }
        files.sort();
        files.dedup();
        let stamp = |path: &Path| {
            fs::metadata(path).ok().map(|file| {
                (
                    file.dev(),
                    file.ino(),
                    file.len(),
                    file.ctime(),
                    file.ctime_nsec(),
                )
            })
        };
        FileStamps(
            files
                .into_iter()
                .map(|path| (path.clone(), stamp(&path)))
                .collect(),
        )
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .take(MAX_ENTRIES)
}

/// `root` and everything below it. Symlinks to directories below it are not followed.
fn tree(root: &Path) -> Vec<PathBuf> {
    let (mut paths, mut next) = (vec![root.to_owned()], 0);
    while let Some(path) = paths
        .get(next)
        .filter(|_| paths.len() < MAX_ENTRIES)
        .cloned()
    {
        if next == 0 || !path.is_symlink() {
            paths.extend(entries(&path));
        }
        next += 1;
    }
    paths
}

/// Reloads whenever the files differ from `loaded`. Never completes.
pub(super) async fn reload_on_change(agent: &Agent<Tokio>, loaded: Option<FileStamps>) {
    let Some(mut loaded) = loaded else {
        return std::future::pending().await;
    };
    let (mut previous, mut polls, mut failure) = (loaded.clone(), 0, None);
    loop {
        sleep::<Tokio>(POLL_INTERVAL).await;
        let (sources, tls) = (
            agent.config().auto_reload.clone().unwrap_or_default(),
            agent.0.reloaded.load().tls.clone(),
        );
        let Ok(current) = Tokio::spawn_blocking(move || FileStamps::of(&sources, &tls)).await
        else {
            continue;
        };
        // Wait for one quiet interval, so that a certificate and its key are read as a pair.
        let is_settled = std::mem::replace(&mut previous, current.clone()) == current;
        let is_changed = current != loaded;
        polls = if is_changed || failure.is_some() {
            polls + 1
        } else {
            0
        };
        let is_due = if is_changed {
            is_settled || polls >= MAX_UNSETTLED_POLLS
        } else {
            polls >= RETRY_POLLS
        };
        if !is_due {
            continue;
        }
        (loaded, polls) = (current, 0);
        let outcome = agent.reload().await.err();
        if let Some(why) = outcome
            .as_ref()
            .filter(|_| is_changed || outcome != failure)
        {
            tracing::error!(%why, "auto_reload_config: reload failed; keeping the previous configuration");
        }
        failure = outcome;
    }
}
