//! DNS cookies (RFC 7873) in the interoperable format of RFC 9018. A valid cookie proves that the client's address is
//! not spoofed.

use super::edns::Cookie;
use siphasher::sip::SipHasher24;
use std::net::IpAddr;

/// Length of a client cookie, in bytes.
pub const CLIENT_COOKIE: usize = 8;
/// Length of a server cookie, in bytes.
const SERVER_COOKIE: usize = 16;
/// A cookie's lifetime and the tolerated clock skew, in seconds (RFC 9018 section 4.3).
const HOLDS: u32 = 3600;
const AHEAD: u32 = 300;

/// A client cookie followed by our server cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FullCookie([u8; CLIENT_COOKIE + SERVER_COOKIE]);

impl FullCookie {
    /// The option's bytes.
    pub const fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The key for server cookies. Servers behind one address share it.
#[derive(Clone, PartialEq, Eq)]
pub struct CookieSecret([u8; 16]);

/// Logs must not show the secret.
impl std::fmt::Debug for CookieSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CookieSecret(..)")
    }
}

/// The result of verifying a cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CookieStatus {
    /// The server cookie is missing, expired or invalid.
    Unknown,
    /// We issued it to this address within the last hour.
    Known,
}

impl CookieSecret {
    /// From 16 random bytes.
    pub const fn new(bytes: [u8; 16]) -> CookieSecret {
        CookieSecret(bytes)
    }

    /// Issues a cookie for a client at `from`. `now` is Unix time in seconds.
    pub fn make(&self, client: [u8; CLIENT_COOKIE], from: IpAddr, now: u32) -> FullCookie {
        let mut full = [0; CLIENT_COOKIE + SERVER_COOKIE];
        full[..8].copy_from_slice(&client);
        full[8] = 1;
        full[12..16].copy_from_slice(&now.to_be_bytes());
        let hash = self.hash(&full[..16], from);
        full[16..].copy_from_slice(&hash);
        FullCookie(full)
    }

    /// Verifies that we issued this cookie to `from` within the last hour.
    pub fn judge(&self, cookie: &Cookie<'_>, from: IpAddr, now: u32) -> CookieStatus {
        let &[1, _, _, _, t0, t1, t2, t3, ref hash @ ..] = cookie.server else {
            return CookieStatus::Unknown;
        };
        // Serial arithmetic (RFC 1982): the counter wraps in 2106.
        let age = now.wrapping_sub(u32::from_be_bytes([t0, t1, t2, t3])) as i32;
        if !(-(AHEAD as i32)..=HOLDS as i32).contains(&age) || hash.len() != 8 {
            return CookieStatus::Unknown;
        }
        let mut hashed = [0; 16];
        hashed[..8].copy_from_slice(&cookie.client);
        hashed[8..].copy_from_slice(&cookie.server[..8]);
        let differing = self
            .hash(&hashed, from)
            .iter()
            .zip(hash)
            .fold(0, |differing, (ours, theirs)| differing | (ours ^ theirs));
        if differing == 0 {
            CookieStatus::Known
        } else {
            CookieStatus::Unknown
        }
    }

    /// RFC 9018 section 4.4: the client's cookie, version, reserved bytes and time, and the address, through
    /// SipHash-2-4.
    fn hash(&self, front: &[u8], from: IpAddr) -> [u8; 8] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(front);
        let length = match from {
            IpAddr::V4(address) => {
                bytes[16..20].copy_from_slice(&address.octets());
                20
            }
            IpAddr::V6(address) => {
                bytes[16..].copy_from_slice(&address.octets());
                32
            }
        };
        SipHasher24::new_with_key(&self.0)
            .hash(&bytes[..length])
            .to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::{CookieSecret, CookieStatus};
    use crate::edns::Cookie;
    use std::net::IpAddr;

    /// RFC 9018 appendix A.1.
    const SECRET: [u8; 16] = [
        0xe5, 0xe9, 0x73, 0xe5, 0xa6, 0xb2, 0xa4, 0x3f, 0x48, 0xe7, 0xdc, 0x84, 0x9e, 0x37, 0xbf,
        0xcf,
    ];
    const CLIENT: [u8; 8] = [0x24, 0x64, 0xc4, 0xab, 0xcf, 0x10, 0xc9, 0x57];
    const SERVER: [u8; 16] = [
        0x01, 0, 0, 0, 0x5c, 0xf7, 0x9f, 0x11, 0x1f, 0x81, 0x30, 0xc3, 0xee, 0xe2, 0x94, 0x80,
    ];
    const MADE: u32 = 1_559_731_985;

    fn from() -> IpAddr {
        "198.51.100.100".parse().unwrap()
    }

    #[test]
    fn cookies_are_those_of_every_other_server() {
        let full = CookieSecret::new(SECRET).make(CLIENT, from(), MADE);
        assert_eq!(full.as_bytes(), [&CLIENT[..], &SERVER].concat());
    }

    #[test]
    fn a_cookie_holds_an_hour_at_its_address() {
        let secret = CookieSecret::new(SECRET);
        let judge = |server: &[u8], from: &str, now: u32| {
            secret.judge(
                &Cookie {
                    client: CLIENT,
                    server,
                },
                from.parse().unwrap(),
                now,
            )
        };
        let here = "198.51.100.100";
        for (now, standing) in [
            (MADE - 301, CookieStatus::Unknown),
            (MADE - 300, CookieStatus::Known),
            (MADE, CookieStatus::Known),
            (MADE + 3600, CookieStatus::Known),
            (MADE + 3601, CookieStatus::Unknown),
        ] {
            assert_eq!(judge(&SERVER, here, now), standing, "{now}");
        }
        assert_eq!(
            judge(&SERVER, "198.51.100.101", MADE),
            CookieStatus::Unknown
        );
        let mut forged = SERVER;
        forged[15] ^= 1;
        for wrong in [
            &forged[..],
            &SERVER[..8],
            &[],
            &[2; 16],
            &[&SERVER[..], &[0]].concat(),
        ] {
            assert_eq!(judge(wrong, here, MADE), CookieStatus::Unknown, "{wrong:?}");
        }
        assert_eq!(
            CookieSecret::new([0; 16]).judge(
                &Cookie {
                    client: CLIENT,
                    server: &SERVER
                },
                from(),
                MADE
            ),
            CookieStatus::Unknown
        );
    }
}
