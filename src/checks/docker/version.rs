//! Docker API version negotiation.

use super::DockerError;
use serde::Deserialize;
use std::fmt;

/// A version of Docker's API, such as 1.44.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    major: u16,
    minor: u16,
}

/// The newest version that this client was written against. It is preferred, so that a newer engine does not change the
/// fields.
const NEWEST: ApiVersion = ApiVersion {
    major: 1,
    minor: 51,
};

/// Docker 1.12, the first release that reports container health.
const OLDEST: ApiVersion = ApiVersion {
    major: 1,
    minor: 24,
};

impl ApiVersion {
    /// Parses a version such as `1.44`.
    pub fn parse(text: &str) -> Option<ApiVersion> {
        let (major, minor) = text.split_once('.')?;
        Some(ApiVersion {
            major: major.parse().ok()?,
            minor: minor.parse().ok()?,
        })
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The response to `GET /version`.
#[derive(Debug, Deserialize)]
pub(super) struct EngineVersion {
    #[serde(rename = "ApiVersion")]
    newest: String,
    /// The oldest engines omit it, and accept every version up to their own.
    #[serde(default, rename = "MinAPIVersion")]
    oldest: String,
}

impl EngineVersion {
    /// The newest version that both sides support. If the engine has dropped all of ours, its oldest.
    pub fn agree(&self) -> Result<ApiVersion, DockerError> {
        let newest =
            ApiVersion::parse(&self.newest).ok_or(DockerError::Answer { step: "version" })?;
        let oldest = ApiVersion::parse(&self.oldest).unwrap_or(OLDEST);
        if newest < OLDEST {
            return Err(DockerError::TooOld {
                engine: newest,
                oldest: OLDEST,
            });
        }
        Ok(newest.min(NEWEST).max(oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiVersion, EngineVersion};

    fn agreed(newest: &str, oldest: &str) -> Result<String, String> {
        let engine = EngineVersion {
            newest: newest.to_owned(),
            oldest: oldest.to_owned(),
        };
        engine
            .agree()
            .map(|version| version.to_string())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_newest_version_that_both_know_is_spoken() {
        for (newest, oldest, spoken) in [
            ("1.41", "1.12", "1.41"),
            ("1.52", "1.44", "1.51"),
            ("1.70", "1.60", "1.60"),
            ("2.3", "2.0", "2.0"),
            ("1.24", "", "1.24"),
        ] {
            assert_eq!(
                agreed(newest, oldest),
                Ok(spoken.to_owned()),
                "{newest}, {oldest}"
            );
        }
        let refused = agreed("1.23", "").expect_err("is too old");
        assert!(
            refused.contains("1.23") && refused.contains("1.24"),
            "{refused}"
        );
        assert!(agreed("soon", "").is_err());
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        let version = |text| ApiVersion::parse(text).expect("is one");
        assert!(version("1.9") < version("1.10"));
        assert_eq!(["1", "1.x", "", "1.2.3"].map(ApiVersion::parse), [None; 4]);
    }
}
