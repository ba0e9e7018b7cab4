//! The archive's `meta.json`.

use muster_model::simulation::announced_format;
use muster_model::{FormatLevel, Index};
use serde::{Deserialize, Serialize};

/// Archive version, in Consul's numbering.
const VERSION: u32 = 1;
/// Distinguishes our state encoding from Consul's. Followed by the newest section version used.
const FORMAT: &str = "muster-state-";
/// Padded size of the document: its length must not depend on its content.
const ROOM: usize = 1024;

/// Metadata of a snapshot archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Meta {
    /// The archive's version.
    pub version: u32,
    /// Identifies the snapshot by term, index and time.
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last change included.
    pub index: Index,
    /// Raft term in which it was taken.
    pub term: u64,
    /// Bytes of the state, as stored in a log.
    pub size: u64,
    /// The encoding of the state; empty for Consul's.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub format: String,
    /// The release that wrote it.
    #[serde(default)]
    pub product: String,
}

impl Meta {
    /// Metadata for a state of still unknown size, taken at Unix time `millis`.
    pub fn new(index: Index, term: u64, millis: u64) -> Meta {
        let id = format!("{term}-{index}-{millis}");
        Meta {
            version: VERSION,
            id,
            index,
            term,
            size: 0,
            format: format_of(FormatLevel::FIRST),
            product: format!("muster {}", muster_model::VERSION),
        }
    }

    /// Whether the state is in Consul's encoding.
    pub fn is_consul(&self) -> bool {
        self.format.is_empty()
    }

    /// Records that the state contains data that needs `level`.
    pub(super) fn holds(&mut self, level: FormatLevel) {
        self.format = format_of(level.max(self.needs()));
    }

    /// The format level that servers must read to restore the state.
    pub fn needs(&self) -> FormatLevel {
        known(&self.format).unwrap_or_default()
    }

    /// The oldest release of Muster that reads the archive. `None` for one in Consul's format.
    pub fn oldest_release(&self) -> Option<&'static str> {
        (!self.is_consul()).then(|| self.needs().oldest_release())
    }

    /// Serializes to a document of fixed length.
    pub(super) fn document(&self) -> Vec<u8> {
        let mut document = serde_json::to_vec(self).expect("numbers and texts are JSON");
        assert!(
            document.len() < ROOM,
            "{} bytes of a snapshot file's metadata",
            document.len()
        );
        document.resize(ROOM - 1, b' ');
        document.push(b'\n');
        document
    }

    /// Parses a document, ours or Consul's.
    pub(super) fn parse(document: &[u8]) -> Result<Meta, String> {
        let meta: Meta = serde_json::from_slice(document).map_err(|e| e.to_string())?;
        if meta.is_consul() {
            return if meta.version == VERSION {
                Ok(meta)
            } else {
                Err(format!(
                    "Version is {}, and must be {VERSION}",
                    meta.version
                ))
            };
        }
        if known(&meta.format).is_none() || meta.version != VERSION {
            let newest = format_of(FormatLevel::NEWEST);
            return Err(format!(
                "it was written by {} in the format {:?}, this release reads up to {newest:?}",
                meta.product, meta.format
            ));
        }
        Ok(meta)
    }
}

fn format_of(level: FormatLevel) -> String {
    format!("{FORMAT}{}", level.version())
}

/// The level of a format, if this release reads it.
fn known(format: &str) -> Option<FormatLevel> {
    let version: u8 = format.strip_prefix(FORMAT)?.parse().ok()?;
    version
        .checked_sub(1)
        .map(FormatLevel::new)
        .filter(|level| *level <= announced_format())
}

#[cfg(test)]
mod tests {
    use super::Meta;
    use muster_model::FormatLevel;

    #[test]
    fn an_archive_tells_which_level_its_state_needs_and_a_newer_one_is_refused() {
        let mut meta = Meta::new(7, 1, 0);
        assert_eq!(
            (meta.format.as_str(), meta.needs()),
            ("muster-state-1", FormatLevel::FIRST)
        );
        meta.holds(FormatLevel::NEWEST);
        meta.holds(FormatLevel::FIRST);
        assert_eq!(
            Meta::parse(&meta.document()).map(|meta| meta.needs()),
            Ok(FormatLevel::NEWEST)
        );
        meta.holds(FormatLevel::new(FormatLevel::NEWEST.version()));
        let refused = Meta::parse(&meta.document()).unwrap_err();
        assert!(refused.contains("this release reads up to"), "{refused}");
    }
}
