//! Which releases share a cluster with this one.

/// The oldest release that shares a cluster with this one.
pub const PREVIOUS_RELEASE: &str = "0.6.0";

/// Whether `release`, such as `0.5.0`, is older than [`PREVIOUS_RELEASE`]. Text that names no release is not.
pub fn is_unsupported_release(release: &str) -> bool {
    major_and_minor(release).is_some_and(|it| Some(it) < major_and_minor(PREVIOUS_RELEASE))
}

fn major_and_minor(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FormatLevel, VERSION};

    #[test]
    fn releases_are_compared_by_number() {
        for release in ["0.1.0", "0.5.0", "0.5.99", "0.5.1-rc1"] {
            assert!(is_unsupported_release(release), "{release}");
        }
        for release in [PREVIOUS_RELEASE, VERSION, "0.10.0", "1.0.0", "", "x.y", "0"] {
            assert!(!is_unsupported_release(release), "{release}");
        }
    }

    #[test]
    fn the_previous_release_is_the_one_before_this() {
        let (major, minor) = major_and_minor(PREVIOUS_RELEASE).unwrap();

        assert!([(major, minor + 1), (major + 1, 0)].contains(&major_and_minor(VERSION).unwrap()));
        assert!(FormatLevel::PREVIOUS.oldest_release() <= PREVIOUS_RELEASE);
    }
}
