//! Reserves file descriptors for the agent itself.
//!
//! The operating system always assigns the lowest free descriptor. So clients need not be counted, only kept away from
//! the highest numbers: with a limit of 1,024, a connection that got descriptor 800 arrived when 800 files were open,
//! and is rejected. The Raft log, peers and checks then always find a descriptor.

/// The minimum and maximum of reserved descriptors, and their largest share of the limit.
const MIN_KEPT: usize = 128;
const MAX_KEPT: usize = 4_096;

/// A process's limit on open files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    limit: usize,
}

impl OpenFiles {
    /// Without a limit.
    pub const UNLIMITED: OpenFiles = OpenFiles { limit: usize::MAX };

    /// A limit of `limit` file descriptors.
    pub fn limited_to(limit: usize) -> OpenFiles {
        OpenFiles { limit }
    }

    /// How many are reserved for the process itself: a quarter of the limit, clamped, and never more than half.
    fn kept(self) -> usize {
        (self.limit / 4)
            .clamp(MIN_KEPT, MAX_KEPT)
            .min(self.limit / 2)
    }

    /// Whether a client's socket may keep this descriptor.
    pub fn has_room_for_client(self, descriptor: usize) -> bool {
        descriptor < self.limit - self.kept()
    }

    /// How many clients can be connected. `None` without a limit.
    pub fn for_clients(self) -> Option<usize> {
        (self != OpenFiles::UNLIMITED).then(|| self.limit - self.kept())
    }

    /// `default`, capped at one `fraction`th of the reserved descriptors. At least one.
    pub fn at_most(self, default: usize, fraction: usize) -> usize {
        default.min(self.kept() / fraction).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::OpenFiles;

    #[test]
    fn clients_never_get_the_last_numbers() {
        for (limit, for_clients) in [
            (64, 32),
            (256, 128),
            (1_024, 768),
            (4_096, 3_072),
            (65_536, 61_440),
        ] {
            let files = OpenFiles::limited_to(limit);
            assert!(files.has_room_for_client(for_clients - 1), "{limit}");
            assert!(!files.has_room_for_client(for_clients), "{limit}");
        }
        assert!(OpenFiles::UNLIMITED.has_room_for_client(usize::MAX / 2));
    }

    #[test]
    fn what_the_process_does_at_once_fits_into_what_is_kept() {
        let programs = |limit| OpenFiles::limited_to(limit).at_most(128, 32);
        assert_eq!(
            (
                programs(16),
                programs(256),
                programs(1_024),
                programs(65_536)
            ),
            (1, 4, 8, 128)
        );
        assert_eq!(OpenFiles::UNLIMITED.at_most(128, 32), 128);
    }
}
