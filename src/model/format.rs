//! Data format levels, which let servers of different releases run side by side.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The version of the formats that servers exchange: commands, RPCs, snapshot sections and so on.
///
/// Every server advertises the newest level that it can read ([`FormatLevel::TAG`]). A new format is written only once
/// the replicated state has reached its level, which the leader raises when all servers support it. Level 0 is what the
/// release `fbae89b` reads.
///
/// | level | since | what is new |
/// |---|---|---|
/// | 1 | 0.2.0 | the command that raises the level and its snapshot section; queries for names below another |
/// | 2 | 0.2.0 | ACLs and RPCs that carry a token; sequential keys; the history of checks |
/// | 3 | 0.2.0 | prefix tombstones and reaping in slices; shared large responses; federation |
/// | 4 | 0.3.0 | auth methods; the built-in CA; fields, check types and limits of Consul after 1.10; follower reads |
/// | 5 | 0.4.0 | optional fields; finalized upgrades; renewals, reusable join tokens; staged switch; logins; journal |
/// | 6 | 0.5.0 | changes of ACLs, revocations and rotations in the journal, with authors; key history by time |
/// | 7 | 0.6.0 | large log entries; shared and confirmed views; Go's syntax in templates; lock queries; tag checks |
/// | 8 | 0.7.0 | restores that raise the index by the clock; followers that confirm their own reads |
///
/// Levels up to 7 are frozen, because they are released.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormatLevel(u8);

impl FormatLevel {
    /// Readable by every release.
    pub const FIRST: FormatLevel = FormatLevel(0);
    /// Required for ACLs.
    pub const ACL: FormatLevel = FormatLevel(2);
    /// Required for deleting and reaping in slices.
    pub const SLICED_DELETES: FormatLevel = FormatLevel(3);
    /// Required to fetch a large response once for many blocking queries.
    pub const SHARED_ANSWERS: FormatLevel = FormatLevel(3);
    /// Required for cluster IDs, ACL replication and cross-datacenter RPCs.
    pub const FEDERATION: FormatLevel = FormatLevel(3);
    /// Required for auth methods and the built-in CA.
    pub const IDENTITY: FormatLevel = FormatLevel(4);
    /// Required for the fields, check types and limits that Consul added after 1.10.
    pub const LATER_CONSUL: FormatLevel = FormatLevel(4);
    /// Required for linearizable reads at followers.
    pub const FOLLOWER_READS: FormatLevel = FormatLevel(4);
    /// Required for the layout with optional fields.
    pub const OPTIONAL_FIELDS: FormatLevel = FormatLevel(5);
    /// Required for a restore to take the current locks into account.
    pub const FENCED_RESTORES: FormatLevel = FormatLevel(5);
    /// Required for the RPCs that show and finalize an upgrade, and that verify the servers.
    pub const UPGRADES: FormatLevel = FormatLevel(5);
    /// Required to record renewals, to replace agent tokens, and for reusable join tokens.
    pub const RENEWALS: FormatLevel = FormatLevel(5);
    /// Required to rehearse a migration, to fence Consul before the pause, and to take over from a backup.
    pub const STAGED_SWITCH: FormatLevel = FormatLevel(5);
    /// Required to share the web UI's logins between agents, and to list deleted keys.
    pub const WEB_LOGINS: FormatLevel = FormatLevel(5);
    /// Required for the journal, and for the authors of changes.
    pub const JOURNAL: FormatLevel = FormatLevel(5);
    /// Required for the journal's entries about access, and for the authors of entries.
    pub const AUTHORED_JOURNAL: FormatLevel = FormatLevel(6);
    /// Required to read the history of keys by time.
    pub const TIMED_HISTORY: FormatLevel = FormatLevel(6);
    /// A migration lists locks, and an operator can declare Consul's addresses dead.
    pub const MIGRATION_EVIDENCE: FormatLevel = FormatLevel(6);
    /// Required for a log entry that is larger than an RPC frame, unless there is only one server.
    pub const LARGE_ENTRIES: FormatLevel = FormatLevel(7);
    /// Required for views that tokens share, and for reads that a server confirms instead of sending their rows.
    pub const SHARED_VIEWS: FormatLevel = FormatLevel(7);
    /// Required for a query template whose regular expression is in Go's dialect.
    pub const GO_TEMPLATES: FormatLevel = FormatLevel(7);
    /// Required for a prepared query that follows a lock, for tag checks in the catalog, and for filters on `Locality`.
    pub const ROLES_AND_ZONES: FormatLevel = FormatLevel(7);
    /// Required for a restore to give tokens above those of a lost cluster, and to keep dead nodes critical.
    pub const CLOCKED_RESTORES: FormatLevel = FormatLevel(8);
    /// Required for a follower's request for a read index to count as its confirmation.
    pub const CONFIRMING_FOLLOWERS: FormatLevel = FormatLevel(8);
    /// A server that reads this level gossips the cluster's ACL mode. It need not be active.
    pub const ACL_MODE: FormatLevel = FormatLevel(8);
    /// The newest level that comes into force as soon as all servers read it. In an upgraded cluster a
    /// later one waits until the upgrade is finalized.
    pub const LAST_IMMEDIATE: FormatLevel = FormatLevel(4);
    /// The newest level that the previous release reads. So does every agent of the cluster.
    pub const PREVIOUS: FormatLevel = FormatLevel(7);
    /// The newest level that this release reads.
    pub const NEWEST: FormatLevel = FormatLevel(8);
    /// The gossip tag in which a server advertises its newest level. Without it, level 0 is assumed.
    pub const TAG: &str = "format";

    /// The level with this number.
    pub const fn new(level: u8) -> FormatLevel {
        FormatLevel(level)
    }

    /// The level after this one.
    pub const fn next(self) -> FormatLevel {
        FormatLevel(self.0.saturating_add(1))
    }

    /// Parses a member's tag.
    pub fn of_tag(tag: Option<&str>) -> FormatLevel {
        FormatLevel(tag.and_then(|level| level.parse().ok()).unwrap_or(0))
    }

    /// The version byte for data of this level ([`super::codec`]). Older releases, including `fbae89b`, reject the data
    /// by that byte.
    pub const fn version(self) -> u8 {
        self.0.saturating_add(1)
    }

    /// The level that a version byte stands for.
    pub const fn of_version(version: u8) -> FormatLevel {
        FormatLevel(version.saturating_sub(1))
    }

    /// The oldest release that reads this level. For a level beyond [`FormatLevel::NEWEST`] only a lower
    /// bound is known.
    pub const fn oldest_release(self) -> &'static str {
        match self.0 {
            0 => "0.1.0",
            1..=3 => "0.2.0",
            4 => "0.3.0",
            5 => "0.4.0",
            6 => "0.5.0",
            7 => "0.6.0",
            8.. => "0.7.0",
        }
    }

    /// The level to encode for a reader of this one: it has optional fields if the reader knows them.
    pub fn layout(self) -> FormatLevel {
        if self >= FormatLevel::OPTIONAL_FIELDS {
            FormatLevel::OPTIONAL_FIELDS
        } else {
            FormatLevel::FIRST
        }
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
    fn the_newest_level_belongs_to_this_release_or_an_earlier_one() {
        let before = FormatLevel::new(FormatLevel::NEWEST.0 - 1);

        assert!(FormatLevel::NEWEST.oldest_release() <= crate::VERSION);
        assert_ne!(
            FormatLevel::NEWEST.oldest_release(),
            before.oldest_release(),
            "a new level needs its release in `oldest_release`"
        );
    }

    #[test]
    fn what_every_release_reads_has_the_version_byte_it_always_had() {
        assert_eq!(FormatLevel::FIRST.version(), 1);
        assert_eq!(
            FormatLevel::of_version(FormatLevel::new(7).version()),
            FormatLevel::new(7)
        );
    }
}
