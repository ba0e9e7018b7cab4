//! Saves how a wrong state differed from the repaired one, so that the cause can be found.
//!
//! The wrong state is also kept whole, as an archive. If disks went back together and gave a term two leaders, it has
//! the last copy of acknowledged writes.

use super::comparison::hash_of;
use base64::prelude::{BASE64_STANDARD, Engine};
use muster_model::Index;
use muster_runtime::{Disk, DiskFile, FileCursor, Runtime, replace_file};
use muster_state::State;
use muster_state::archive::{self, Meta};
use serde_json::{Value, json};
use std::io;
use std::sync::Arc;

/// In the Raft directory, because the excerpts may hold whatever a snapshot holds.
const DIRECTORY: &str = "evidence";
/// Of each kind.
const MAX_FILES: usize = 4;
/// An archive is written only if the disk has room for so many snapshots, because the server needs that for its own.
const MIN_FREE_STATES: u64 = 4;
const MAX_SECTIONS: usize = 16;
/// The bytes kept on each side of a section's first difference.
const CONTEXT_BYTES: usize = 2 << 10;

/// Both states are those at `index`.
pub(super) async fn save<R: Runtime>(
    disk: &R::Disk,
    index: Index,
    wrong: State,
    repaired: State,
) -> io::Result<()> {
    let describing = R::spawn_blocking(move || {
        json!({
            "Index": index,
            "Release": muster_model::VERSION,
            "WrongHash": format!("{:032x}", hash_of(&wrong).0),
            "RepairedHash": format!("{:032x}", hash_of(&repaired).0),
            "Sections": differing_sections(&wrong, &repaired),
        })
    });
    let document = format!("{:#}\n", describing.await?);

    make_room(disk, ".json")?;
    replace_file(
        disk,
        &format!("{DIRECTORY}/{index:020}.json"),
        document.as_bytes(),
    )
    .await
}

/// Writes the state at `index` as an archive, which `muster snapshot inspect` and `restore` read.
pub(super) async fn archive<R: Runtime>(
    disk: &R::Disk,
    (term, index): (u64, Index),
    wrong: State,
) -> io::Result<()> {
    let measured = wrong.clone();
    let (_, bytes) = R::spawn_blocking(move || hash_of(&measured)).await?;
    if disk.free_bytes()? < bytes.saturating_mul(MIN_FREE_STATES) {
        return Err(io::ErrorKind::StorageFull.into());
    }

    make_room(disk, ".snap")?;
    let temporary = format!("{DIRECTORY}/archive.tmp");
    let written = async {
        let file = Arc::new(disk.create(&temporary)?);
        let cursor = FileCursor::start(file.clone());
        let meta = Meta::new(
            wrong.last_change(),
            term,
            R::wall().as_unix_nanos() / 1_000_000,
        );

        R::spawn_blocking(move || archive::write(cursor, &wrong, meta)).await??;
        file.sync().await?;
        disk.rename(&temporary, &format!("{DIRECTORY}/{index:020}.snap"))?;
        disk.sync_dir(DIRECTORY).await?;
        disk.sync_dir("").await
    };

    written.await.inspect_err(|_| {
        // Otherwise the next attempt overwrites it.
        let _ = disk.remove(&temporary);
    })
}

/// Removes the oldest files of a kind, so that there may be one more.
fn make_room(disk: &impl Disk, extension: &str) -> io::Result<()> {
    disk.create_dir(DIRECTORY)?;

    let mut names = disk.list(DIRECTORY)?;
    names.retain(|name| name.ends_with(extension));
    for name in names.iter().rev().skip(MAX_FILES - 1) {
        disk.remove(&format!("{DIRECTORY}/{name}"))?;
    }
    Ok(())
}

fn differing_sections(wrong: &State, repaired: &State) -> Vec<Value> {
    let describe = |(number, (wrong, repaired)): (usize, (Vec<u8>, Vec<u8>))| {
        // A section begins with its length, which would always be the first difference.
        let mut pairs = wrong.iter().zip(&repaired).enumerate().skip(4);
        let offset = pairs
            .find(|(_, (one, other))| one != other)
            .map_or(0, |(offset, _)| offset);
        let start = offset.saturating_sub(CONTEXT_BYTES);
        let excerpt = |section: &[u8]| {
            BASE64_STANDARD.encode(&section[start..section.len().min(offset + CONTEXT_BYTES)])
        };

        json!({
            "Section": number,
            "FirstDifference": offset,
            "ExcerptStart": start,
            "Wrong": excerpt(&wrong),
            "Repaired": excerpt(&repaired),
        })
    };

    let pairs = wrong.sections().zip(repaired.sections()).enumerate();
    pairs
        .filter(|(_, (wrong, repaired))| wrong != repaired)
        .take(MAX_SECTIONS)
        .map(describe)
        .collect()
}
