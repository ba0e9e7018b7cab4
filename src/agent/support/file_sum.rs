//! Finds a flipped bit in a text file whose format has no room for a checksum, such as `node-id`.
//!
//! The checksum lies beside the file. Operators and older releases replace such files without it, so a mismatch alone
//! proves nothing. A file counts as damaged only if it is one bit away from what was written. Wider damage hardly ever
//! leaves valid text.

use muster_runtime::{Disk, replace_file};
use std::io;

/// The search for the bit takes quadratic time, so larger files go unchecked.
const MAX_BYTES: usize = 4096;

/// Checks the `content` that was read from the file `name`, and remembers it if it is new.
pub(crate) async fn verify<D: Disk>(disk: &D, name: &str, content: &[u8]) -> io::Result<()> {
    match stored_sum(disk, name) {
        Some(sum) if sum == crc32fast::hash(content) => {}
        Some(sum) if is_one_bit_from(content, sum) => {
            let message = format!(
                "one bit has changed since it was written (if that was an edit, remove {name}.sum)"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Some(_) | None => remember(disk, name, content).await,
    }
    Ok(())
}

/// Stores the checksum of the file `name`. After a failure the file is unchecked until the next start.
pub(crate) async fn remember<D: Disk>(disk: &D, name: &str, content: &[u8]) {
    let file = format!("{name}.sum");
    let sum = crc32fast::hash(content).to_le_bytes();

    if let Err(error) = replace_file(disk, &file, &sum).await {
        tracing::warn!(file, %error, "cannot write a checksum; trying again at the next start");
    }
}

fn stored_sum<D: Disk>(disk: &D, name: &str) -> Option<u32> {
    let bytes = disk.read(&format!("{name}.sum")).ok()?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?))
}

fn is_one_bit_from(content: &[u8], sum: u32) -> bool {
    let matches_with_flipped = |bit: usize| {
        let mut candidate = content.to_vec();
        candidate[bit / 8] ^= 1 << (bit % 8);
        crc32fast::hash(&candidate) == sum
    };

    content.len() <= MAX_BYTES && (0..content.len() * 8).any(matches_with_flipped)
}
