//! Small files with one value and its checksum.

use super::{Disk, is_media_error, replace_file};
use muster_model::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

const VERSION: u8 = 1;

/// The value in the file, or the default if the file is missing or damaged. For values that can be learned again.
pub fn read_or_default<T: DeserializeOwned + Default>(disk: &impl Disk, name: &'static str) -> T {
    match disk.read(name).and_then(|bytes| parse(name, &bytes)) {
        Ok(value) => value,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(file = name, %error, "ignoring a file that cannot be read; it is written again");
            }
            T::default()
        }
    }
}

/// The value in the file, unless that is missing or damaged. Other errors may pass, and are returned.
pub fn read_if_intact<T: DeserializeOwned>(
    disk: &impl Disk,
    name: &'static str,
) -> io::Result<Option<T>> {
    match disk.read(name) {
        Ok(bytes) => Ok(parse(name, &bytes).ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_media_error(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn parse<T: DeserializeOwned>(name: &'static str, bytes: &[u8]) -> io::Result<T> {
    match bytes.split_last_chunk() {
        Some((body, sum)) if crc32fast::hash(body) == u32::from_le_bytes(*sum) => {
            codec::decode(name, VERSION, body).map_err(io::Error::other)
        }
        Some(_) | None => Err(io::Error::other("wrong checksum")),
    }
}

/// Replaces the file atomically and durably.
pub async fn write(disk: &impl Disk, name: &str, value: &impl Serialize) -> io::Result<()> {
    let mut bytes = codec::encode(VERSION, value);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    replace_file(disk, name, &bytes).await
}
