//! Which formats a server can read, so that servers of two releases can work side by side.

use serde::{Deserialize, Serialize};
use std::fmt;

/// How new a format is: of commands, calls, snapshot sections, and whatever else servers read of each other.
///
/// Every server tells the newest level that it reads ([`FormatLevel::TAG`]). What is new is written only once the
/// replicated state says that its level is in force, and the leader sees to that when every server reads it. Level 0 is
/// what the release `fbae89b` reads.
///
/// | level | since | what is new |
/// |---|---|---|
/// | 1 | 0.2.0 | the command that raises the level and its section of a snapshot; questions for names below another |
/// | 2 | 0.2.0 | ACLs and calls that bring a token; keys of a sequence; the history of checks |
/// | 3 | 0.2.0 | tombstones of prefixes, and reaping in slices; long answers that travel once; federation |
///
/// Once a build has announced a level, nothing is added to that level: what is new gets the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormatLevel(u8);

impl FormatLevel {
    /// What every release reads.
    pub const FIRST: FormatLevel = FormatLevel(0);
    /// What ACLs need.
    pub const ACL: FormatLevel = FormatLevel(2);
    /// What deleting and reaping in slices need.
    pub const SLICED_DELETES: FormatLevel = FormatLevel(3);
    /// What is needed to fetch a long answer once for many blocking queries.
    pub const SHARED_ANSWERS: FormatLevel = FormatLevel(3);
    /// What a cluster's ID, the replication of ACLs and the calls for other datacenters need.
    pub const FEDERATION: FormatLevel = FormatLevel(3);
    /// The newest level that this release reads.
    pub const NEWEST: FormatLevel = FormatLevel(3);
    /// The gossip tag in which a server tells the newest level that it reads. Who has none reads the first alone.
    pub const TAG: &str = "format";

    /// The level with this number.
    pub const fn new(level: u8) -> FormatLevel {
        FormatLevel(level)
    }

    /// What a member tells by its tag.
    pub fn of_tag(tag: Option<&str>) -> FormatLevel {
        FormatLevel(tag.and_then(|level| level.parse().ok()).unwrap_or(0))
    }

    /// The version byte before what needs this level ([`super::codec`]). A release that does not read it refuses it by
    /// that byte, `fbae89b` too.
    pub const fn version(self) -> u8 {
        self.0.saturating_add(1)
    }

    /// The level that a version byte stands for.
    pub const fn of_version(version: u8) -> FormatLevel {
        FormatLevel(version.saturating_sub(1))
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::FormatLevel;

    #[test]
    fn a_member_without_a_sound_tag_reads_the_first_level_alone() {
        assert_eq!(FormatLevel::of_tag(Some("7")), FormatLevel::new(7));
        for tag in [None, Some(""), Some("-1"), Some("256"), Some("new")] {
            assert_eq!(FormatLevel::of_tag(tag), FormatLevel::FIRST, "{tag:?}");
        }
    }

    #[test]
    fn what_every_release_reads_has_the_version_byte_it_always_had() {
        assert_eq!(FormatLevel::FIRST.version(), 1);
        assert_eq!(FormatLevel::of_version(FormatLevel::new(7).version()), FormatLevel::new(7));
    }
}
