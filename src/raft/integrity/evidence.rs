//! Saves how a wrong state differed from the repaired one, so that the cause can be found.

use super::comparison::hash_of;
use base64::prelude::{BASE64_STANDARD, Engine};
use muster_model::Index;
use muster_runtime::{Disk, Runtime, replace_file};
use muster_state::State;
use serde_json::{Value, json};
use std::io;

/// In the Raft directory, because the excerpts may hold whatever a snapshot holds.
const DIRECTORY: &str = "evidence";
const MAX_FILES: usize = 4;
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

    disk.create_dir(DIRECTORY)?;
    for name in disk.list(DIRECTORY)?.iter().rev().skip(MAX_FILES - 1) {
        disk.remove(&format!("{DIRECTORY}/{name}"))?;
    }
    replace_file(
        disk,
        &format!("{DIRECTORY}/{index:020}.json"),
        document.as_bytes(),
    )
    .await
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
