//! The snapshot archive: a backup of the whole state in one file.
//!
//! Like Consul's, it is a gzipped tar of `meta.json`, `state.bin` and `SHA256SUMS`, in this order, but `state.bin` has
//! our own encoding ([`State::archived`]). It is written in one pass although `meta.json` holds the state's size: the
//! first gzip member is uncompressed, so it can be rewritten in place. A trailer (the seal) checksums the whole file.
//! Reading and writing both stream, so the archive is never fully in memory.

mod meta;
mod read;
mod seal;
pub mod ustar;
mod write;

pub use super::snapshot::needs as section_needs;
pub use super::snapshot::tally::{TableSize, Tally};
pub use meta::Meta;
pub use read::{ArchiveError, ArchiveReader};
pub use write::{write, write_encoded};

#[cfg(doc)]
use super::State;

/// The members of the archive.
const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// Maximum state size in bytes: more than any server can hold.
pub const MAX_STATE_BYTES: u64 = 64 << 30;

#[cfg(test)]
mod tests;
