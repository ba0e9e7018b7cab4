//! The ID of a restore. Its last bits carry its options, so that a server of any release can pass it on.

/// Release 0.6.0 draws odd IDs, which have no options.
const MARK: u16 = 0xc0c0;
const NATIVE: u16 = 0b010;
const REVIVING: u16 = 0b100;

/// What a restore is, apart from its bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Whether the archive is a snapshot of Consul.
    pub is_import: bool,
    /// Whether the tokens return that this cluster has deleted since.
    pub revives_tokens: bool,
}

impl RestoreOptions {
    /// The ID of a new restore with these options.
    pub fn id(self, random: u128) -> u128 {
        let native = if self.is_import { 0 } else { NATIVE };
        let reviving = if self.revives_tokens { REVIVING } else { 0 };
        random << u16::BITS | u128::from(MARK | native | reviving)
    }

    /// `None` for the restore of an agent that knows no options.
    pub fn of(id: u128) -> Option<RestoreOptions> {
        let bits = id as u16;
        (bits & !(NATIVE | REVIVING) == MARK).then_some(RestoreOptions {
            is_import: bits & NATIVE == 0,
            revives_tokens: bits & REVIVING != 0,
        })
    }
}
