//! The files that persist registrations and check states across restarts.

use super::NotStored;
use super::consul_files::{is_consuls, take_up};
use futures_util::{StreamExt, stream};
use muster_config::ScriptChecks;
use muster_model::CheckStatus;
use muster_node::local::{FileChange, RecordFile, RecordFolder, StoredRecord};
use muster_runtime::{Disk, DiskFile, Runtime, replace_file};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// Files that are open at once, and synced together.
const MAX_BATCH_SIZE: usize = 64;

/// The suffix of a file until it is complete.
const UNFINISHED: &str = ".tmp";

/// Reads all records. An unreadable file is logged and left in place: one missing service is visible and can be fixed,
/// but an agent that does not start takes down all services on its node.
pub(super) async fn read_all<R: Runtime>(
    disk: &R::Disk,
    scripts: ScriptChecks,
) -> io::Result<Vec<StoredRecord>> {
    let mut consuls = Vec::new();
    let records = read_own(disk, &mut consuls)?;
    if take_up::<R>(disk, consuls, scripts).await? {
        read_own(disk, &mut Vec::new())
    } else {
        Ok(records)
    }
}

fn read_own<D: Disk>(
    disk: &D,
    consuls: &mut Vec<(RecordFile, Vec<u8>)>,
) -> io::Result<Vec<StoredRecord>> {
    let mut records = Vec::new();
    for folder in RecordFolder::ALL
        .into_iter()
        .chain([RecordFolder::TagChecks])
    {
        for name in disk.list(folder.path())? {
            let path = format!("{}/{name}", folder.path());
            let bytes = disk
                .read(&path)
                .map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))?;
            if folder != RecordFolder::TagChecks && is_consuls(&name, &bytes) {
                consuls.extend(
                    (!name.ends_with("tmp")).then_some((RecordFile { folder, name }, bytes)),
                );
                continue;
            }
            if name.ends_with(UNFINISHED) {
                disk.remove(&path)?;
                continue;
            }
            match StoredRecord::decode(&RecordFile { folder, name }, &bytes) {
                Ok(record) => records.push(record),
                // States are written without fsync. A power loss may tear one, which only resets the check.
                Err(error) if folder == RecordFolder::States => {
                    tracing::warn!(file = path, %error, "cannot read the saved check status; using the initial status");
                }
                Err(error) => {
                    tracing::error!(file = path, %error, "skipping an unreadable registration on disk; register it again")
                }
            }
        }
    }
    Ok(records)
}

pub(super) fn create_directories<D: Disk>(disk: &D) -> io::Result<()> {
    RecordFolder::ALL
        .iter()
        .try_for_each(|folder| disk.create_dir(folder.path()))
}

/// Creates the directory of tag checks if one of `changes` needs it. An agent without any starts on a full disk too.
async fn create_tag_check_directory<D: Disk>(disk: &D, changes: &[&FileChange]) -> io::Result<()> {
    let needs_it = |change: &&FileChange| matches!(change, FileChange::Write { file, .. } if file.folder == RecordFolder::TagChecks);

    if changes.iter().any(needs_it) {
        disk.create_dir(RecordFolder::TagChecks.path())?;
        disk.sync_dir("").await?;
    }
    Ok(())
}

/// Makes all changes durable. If one fails, all are rolled back as far as the disk allows. Returns the changes that
/// would undo them.
pub(super) async fn write<D: Disk>(
    disk: &D,
    changes: &[FileChange],
) -> io::Result<Vec<FileChange>> {
    write_concurrently(disk, &[changes], &|| {}).await
}

/// Like [`write`], for `sequences` that have no file in common. They share their syncs, and `on_sync` is
/// called after each.
pub(super) async fn write_concurrently<D: Disk>(
    disk: &D,
    sequences: &[&[FileChange]],
    on_sync: &(impl Fn() + Sync),
) -> io::Result<Vec<FileChange>> {
    let mut undo = Vec::new();
    let written = async {
        for stage in stages_of(steps_of(sequences)) {
            let changes = stage.concat();
            let making = async {
                prepare(disk, &changes, on_sync).await?;

                for step in &stage {
                    // Noted first: a change whose directory sync fails has already replaced its file.
                    for change in step {
                        undo.push((file_of(change), existing(disk, &path_of(change))?));
                    }
                    for folder in publish(disk, step)? {
                        disk.sync_dir(folder.path()).await?;
                        on_sync();
                    }
                }
                io::Result::Ok(())
            };
            making.await.inspect_err(|_| discard(disk, &changes))?;
        }
        Ok(())
    };
    let written: io::Result<()> = written.await;

    let undo = undo.into_iter().rev().map(|(file, before)| match before {
        Some(bytes) => FileChange::Write {
            file: file.clone(),
            bytes,
        },
        None => FileChange::Remove(file.clone()),
    });
    let Err(error) = written else {
        return Ok(undo.collect());
    };

    for change in undo {
        let before = match &change {
            FileChange::Write { bytes, .. } => Some(bytes.clone()),
            FileChange::Remove(_) => None,
        };
        let is_untouched = existing(disk, &path_of(&change)).is_ok_and(|now| now == before);
        if !is_untouched && let Err(error) = make(disk, &change).await {
            tracing::error!(file = path_of(&change), %error, "a registration that failed stays on disk");
        }
    }
    Err(error)
}

/// Groups the changes that may become durable in any order. Within a sequence those are the consecutive ones that have
/// the same folder and kind: a power loss must not leave a later kind without an earlier one.
fn steps_of<'a>(sequences: &[&'a [FileChange]]) -> Vec<Vec<&'a FileChange>> {
    let kind_of = |change| (file_of(change).folder, std::mem::discriminant(change));
    let mut steps: Vec<Vec<&FileChange>> = Vec::new();

    for sequence in sequences {
        let mut step = 0;
        let mut files = BTreeSet::new();

        for (place, change) in sequence.iter().enumerate() {
            let is_other_kind = place > 0 && kind_of(&sequence[place - 1]) != kind_of(change);
            if is_other_kind || files.contains(file_of(change)) {
                step += 1;
                files.clear();
            }
            files.insert(file_of(change));

            steps.resize_with(steps.len().max(step + 1), Vec::new);
            steps[step].push(change);
        }
    }
    steps
}

/// Groups consecutive steps that have no file in common, so that all their contents can be synced at once.
fn stages_of(steps: Vec<Vec<&FileChange>>) -> Vec<Vec<Vec<&FileChange>>> {
    let mut stages: Vec<Vec<Vec<&FileChange>>> = Vec::new();
    let mut files = BTreeSet::new();

    for step in steps {
        let is_apart = step.iter().all(|change| !files.contains(file_of(change)));
        if stages.is_empty() || !is_apart {
            stages.push(Vec::new());
            files.clear();
        }

        files.extend(step.iter().map(|change| file_of(change)));
        stages.last_mut().expect("pushed above").push(step);
    }
    stages
}

/// Makes the contents of changes of different files durable, beside those files.
async fn prepare<D: Disk>(
    disk: &D,
    changes: &[&FileChange],
    on_sync: &(impl Fn() + Sync),
) -> io::Result<()> {
    create_tag_check_directory(disk, changes).await?;

    let contents = Vec::from_iter(changes.iter().filter_map(|change| match change {
        FileChange::Write { bytes, .. } => Some((unfinished_path_of(change), bytes)),
        FileChange::Remove(_) => None,
    }));

    for batch in contents.chunks(MAX_BATCH_SIZE) {
        let mut files = Vec::new();
        for (path, bytes) in batch {
            let file = disk.create(path)?;
            file.write_at(0, bytes)?;
            files.push(file);
        }
        sync_each(&files, on_sync).await?;
    }
    Ok(())
}

/// Syncs concurrently, so that the device can merge the writes. One `syncfs` would also wait for the pages of other
/// programs.
async fn sync_each<F: DiskFile>(files: &[F], on_sync: &(impl Fn() + Sync)) -> io::Result<()> {
    let syncs = Vec::from_iter(files.iter().map(F::sync));
    let mut syncs = stream::iter(syncs).buffered(files.len().max(1));

    let mut result = Ok(());
    while let Some(synced) = syncs.next().await {
        on_sync();
        result = result.and(synced);
    }
    result
}

/// Makes prepared changes visible. Returns the directories that have changed, and are yet to be synced.
fn publish<D: Disk>(disk: &D, changes: &[&FileChange]) -> io::Result<BTreeSet<RecordFolder>> {
    let mut folders = BTreeSet::new();

    for change in changes {
        let path = path_of(change);
        let has_changed = match change {
            FileChange::Write { .. } => {
                disk.rename(&unfinished_path_of(change), &path)?;
                true
            }
            FileChange::Remove(_) => remove(disk, &path)?,
        };
        if has_changed {
            folders.insert(file_of(change).folder);
        }
    }
    Ok(folders)
}

/// Removes what was prepared and not published. On a full disk it would use up the remaining space.
fn discard<D: Disk>(disk: &D, changes: &[&FileChange]) {
    for change in changes {
        _ = disk.remove(&unfinished_path_of(change));
    }
}

/// Makes one change durable.
pub(super) async fn make<D: Disk>(disk: &D, change: &FileChange) -> io::Result<()> {
    create_tag_check_directory(disk, &[change]).await?;

    let path = path_of(change);
    match change {
        FileChange::Write { bytes, .. } => replace_file(disk, &path, bytes).await,
        FileChange::Remove(file) => {
            if remove(disk, &path)? {
                disk.sync_dir(file.folder.path()).await?;
            }
            Ok(())
        }
    }
}

/// Writes check states, with the sign of life last. The result is the gravest failure.
///
/// A state that cannot be updated is deleted, because a restart would trust it.
pub(super) fn write_states<D: Disk>(disk: &D, states: &[FileChange]) -> Result<(), NotStored> {
    let mut outcome = Ok(());
    for change in states {
        let is_life = is_sign_of_life(change);
        // It would vouch for the outdated states.
        if is_life && matches!(outcome, Err(NotStored::OldStateKept(_))) {
            continue;
        }

        let Err(error) = write_lazily(disk, change) else {
            continue;
        };
        if !is_life && forget_state(disk, change).is_err() {
            outcome = Err(NotStored::OldStateKept(error.to_string()));
        } else if outcome.is_ok() {
            outcome = Err(NotStored::StatusForgotten(error.to_string()));
        }
    }
    outcome
}

fn is_sign_of_life(change: &FileChange) -> bool {
    let FileChange::Write { file, bytes } = change else {
        return false;
    };
    matches!(StoredRecord::decode(file, bytes), Ok(StoredRecord::Life(_)))
}

/// Deletes the state that `change` has failed to replace, unless it is critical.
fn forget_state<D: Disk>(disk: &D, change: &FileChange) -> io::Result<()> {
    let path = path_of(change);
    let old = disk
        .read(&path)
        .map(|bytes| StoredRecord::decode(file_of(change), &bytes));
    if matches!(old, Ok(Ok(StoredRecord::State(state))) if state.status == CheckStatus::Critical) {
        return Ok(());
    }
    remove(disk, &path).map(drop)
}

/// Writes without fsync. The change survives a crash of the process. After a power loss the file may be old or corrupt,
/// which its checksum detects.
pub(super) fn write_lazily<D: Disk>(disk: &D, change: &FileChange) -> io::Result<()> {
    let path = path_of(change);
    match change {
        FileChange::Write { bytes, .. } => {
            let beside = unfinished_path_of(change);
            disk.create(&beside)?.write_at(0, bytes)?;
            disk.rename(&beside, &path)
        }
        FileChange::Remove(_) => remove(disk, &path).map(drop),
    }
}

/// Writes a batch. The contents are fsynced together but the directories are not, so after a power loss each file is
/// intact but may be old.
pub(super) async fn write_together<D: Disk>(
    disk: &D,
    changes: Vec<FileChange>,
    on_sync: &(impl Fn() + Sync),
) -> io::Result<()> {
    // The last change of each file wins.
    let last = BTreeMap::from_iter(changes.iter().map(|change| (file_of(change), change)));
    let last = Vec::from_iter(last.into_values());

    for batch in last.chunks(MAX_BATCH_SIZE) {
        let prepared = prepare(disk, batch, on_sync).await;
        let published = prepared.and_then(|()| publish(disk, batch));
        published.inspect_err(|_| discard(disk, batch))?;
    }
    Ok(())
}

pub(super) fn file_of(change: &FileChange) -> &RecordFile {
    match change {
        FileChange::Write { file, .. } | FileChange::Remove(file) => file,
    }
}

pub(super) fn path_of(change: &FileChange) -> String {
    let file = file_of(change);
    format!("{}/{}", file.folder.path(), file.name)
}

fn unfinished_path_of(change: &FileChange) -> String {
    path_of(change) + UNFINISHED
}

pub(super) fn existing<D: Disk>(disk: &D, path: &str) -> io::Result<Option<Vec<u8>>> {
    match disk.read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{path}: {error}"))),
    }
}

/// Removes a file. Returns whether it existed.
pub(super) fn remove<D: Disk>(disk: &D, path: &str) -> io::Result<bool> {
    match disk.remove(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::{FileChange, RecordFile, RecordFolder, file_of, stages_of, steps_of};

    fn write(folder: RecordFolder, name: &str) -> FileChange {
        let file = RecordFile {
            folder,
            name: name.to_owned(),
        };
        FileChange::Write {
            file,
            bytes: Vec::new(),
        }
    }

    #[test]
    fn registrations_share_their_steps_and_each_keeps_its_order() {
        let service = |name| write(RecordFolder::Services, name);
        let check = |name| write(RecordFolder::Checks, name);
        let removal = |name| FileChange::Remove(file_of(&check(name)).clone());

        let one = [service("a"), check("a1"), check("a2"), removal("a3")];
        let other = [service("b"), check("b1"), check("b1")];
        let steps = steps_of(&[&one, &other]);

        let names = steps
            .iter()
            .map(|step| Vec::from_iter(step.iter().map(|it| file_of(it).name.as_str())));
        assert_eq!(
            Vec::from_iter(names),
            [&["a", "b"][..], &["a1", "a2", "b1"], &["a3", "b1"]]
        );

        let stages = stages_of(steps);
        assert_eq!(Vec::from_iter(stages.iter().map(Vec::len)), [2, 1]);
        assert_eq!(stages_of(steps_of(&[&one])).len(), 1);
    }
}
