//! Recognises environment variables that hold a credential, which must not become metadata.

/// A name that contains one of these is a credential's.
const TELLING_PARTS: [&str; 8] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "apikey",
    "accesskey",
];

/// These count only as whole words, because of names such as `author` and `keyspace`.
const TELLING_WORDS: [&str; 8] = [
    "pass",
    "pwd",
    "pw",
    "key",
    "auth",
    "authorization",
    "jwt",
    "dsn",
];

/// Whether its name or its value looks like a credential.
pub(super) fn is_credential(name: &str, value: &str) -> bool {
    let mut parts = value.split(['?', '&', ';', ',', ' ']);
    let has_named_part =
        parts.any(|it| it.split_once('=').is_some_and(|(name, _)| is_telling(name)));

    let is_jwt = value.starts_with("eyJ") && value.matches('.').count() == 2;
    let is_header = value.starts_with("Bearer ") || value.starts_with("Basic ");
    let is_pem = value.contains("PRIVATE KEY-----");

    is_telling(name) || has_named_part || has_user(value) || is_jwt || is_header || is_pem
}

fn is_telling(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|letter: char| !letter.is_ascii_alphabetic());

    TELLING_PARTS.iter().any(|part| name.contains(part))
        || words.any(|word| TELLING_WORDS.contains(&word))
}

/// `scheme://user@host` or `user:password@host`. A mail address is neither, and nor is an image with a digest.
fn has_user(value: &str) -> bool {
    match value.split_once("://") {
        Some((_, rest)) => rest.split('/').next().is_some_and(|it| it.contains('@')),
        None => value.split_once('@').is_some_and(|(user, host)| {
            user.contains(':') && !user.starts_with("mailto:") && !host.starts_with("sha256:")
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::is_credential;

    #[test]
    fn a_name_or_a_value_gives_a_credential_away() {
        for name in [
            "password",
            "db_pass",
            "api_key",
            "AuthToken",
            "client_secret",
        ] {
            assert!(is_credential(name, "x"), "{name}");
        }
        for value in [
            "postgres://app:x@db/app",
            "https://x@git.example.com",
            "app:x@tcp(db)/app",
            "https://api/v1?access_token=x",
            "Server=db;Pwd=x",
            "eyJh.eyJz.c2ln",
        ] {
            assert!(is_credential("upstream", value), "{value}");
        }
    }

    #[test]
    fn ordinary_metadata_is_none() {
        for (name, value) in [
            ("author", "ann@example.com"),
            ("keyspace", "orders"),
            ("bypass", "true"),
            ("docs", "https://wiki/@team?page=1"),
            ("image", "redis:7@sha256:abc"),
        ] {
            assert!(!is_credential(name, value), "{name}");
        }
    }
}
