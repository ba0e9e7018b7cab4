//! MySQL and MariaDB checks (MySQL's "Client/Server Protocol", handshake version 10): log in and run a query.

use super::connection::{ServerConnection, quoted};
use super::{NativeError, NativeRequest};
use crate::tls::{self, ApplicationProtocol};
use crate::{ProbeSetting, dial};
use muster_runtime::{Runtime, RuntimeRng, TcpStream};
use muster_tls::MaybeTls;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha20Rng;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use rsa::PublicKey;
use rsa::pkcs8::DecodePublicKey;
use sha1::Sha1;
use std::fmt;
use tokio::io::{AsyncRead, AsyncWrite};

const WITH_DATABASE: u32 = 0x8;
const PROTOCOL_41: u32 = 0x200;
const TLS: u32 = 0x800;
const SECURE_CONNECTION: u32 = 0x8000;
const PLUGIN_AUTH: u32 = 0x8_0000;

/// Capabilities that we always announce: long passwords, protocol 4.1, secure connection and auth plugins.
const OURS: u32 = 1 | PROTOCOL_41 | SECURE_CONNECTION | PLUGIN_AUTH;

const NATIVE: &str = "mysql_native_password";
const CACHING: &str = "caching_sha2_password";
const CLEAR: &str = "mysql_clear_password";

/// Requests the server's public key during `caching_sha2_password` authentication.
const WANTS_KEY: u8 = 2;

/// Limit for one result set, columns and rows together.
const MAX_PACKETS: usize = 100_000;

/// The server's initial handshake packet.
struct Greeting {
    capabilities: u32,
    method: String,
    challenge: Vec<u8>,
}

/// A connection with MySQL's packet framing and sequence numbers.
struct PacketStream<S> {
    connection: ServerConnection<S>,
    number: u8,
}

/// The credentials, and whether the connection is encrypted.
struct Login<'a> {
    user: &'a str,
    password: &'a str,
    is_secret: bool,
}

pub async fn ask<R: Runtime>(
    asked: &NativeRequest<'_>,
    setting: &ProbeSetting,
) -> Result<String, NativeError> {
    let mut packets = PacketStream {
        connection: ServerConnection::new(dial::tcp::<R>(&asked.addr).await?),
        number: 0,
    };
    let greeting = greeting(&packets.next().await?)?;
    let login = Login {
        user: asked.param("user", "root"),
        password: asked.param("password", ""),
        is_secret: asked.tls()?.is_some(),
    };
    let database = asked.param("database", "");
    let mut capabilities = OURS
        | if database.is_empty() {
            0
        } else {
            WITH_DATABASE
        };
    if login.is_secret {
        capabilities |= TLS;
    }
    let mut packets = secured::<R, _>(packets, asked, capabilities, &greeting, setting).await?;
    packets
        .say(&response(&login, database, capabilities, &greeting)?)
        .await?;
    log_in::<R, _>(&mut packets, &login, greeting).await?;
    packets.number = 0;
    let query = [b"\x03", asked.param("query", "SELECT 1").as_bytes()].concat();
    packets.say(&query).await?;
    let answer = packets.answered().await?;
    packets.number = 0;
    // COM_QUIT, without which the server counts an aborted client.
    let _ = packets.say(&[1]).await;
    Ok(answer)
}

/// Upgrades the connection to TLS if the definition asks for it.
async fn secured<R: Runtime, S: TcpStream>(
    mut packets: PacketStream<S>,
    asked: &NativeRequest<'_>,
    capabilities: u32,
    greeting: &Greeting,
    setting: &ProbeSetting,
) -> Result<PacketStream<MaybeTls<S>>, NativeError> {
    let Some(tls) = asked.tls()? else {
        return Ok(PacketStream {
            connection: ServerConnection::new(MaybeTls::Plain(packets.connection.into_stream()?)),
            number: packets.number,
        });
    };
    if greeting.capabilities & TLS == 0 {
        return Err(NativeError::Refused(
            "the server does not speak TLS".to_owned(),
        ));
    }
    packets.say(&beginning(capabilities)).await?;
    let wire = tls::secure::<R, _>(
        packets.connection.into_stream()?,
        &asked.addr,
        &tls,
        ApplicationProtocol::Unnamed,
        &setting.tls,
    )
    .await?;
    Ok(PacketStream {
        connection: ServerConnection::new(wire),
        number: packets.number,
    })
}

impl<S: AsyncRead + AsyncWrite + Unpin> PacketStream<S> {
    async fn say(&mut self, body: &[u8]) -> Result<(), NativeError> {
        let mut out = (body.len() as u32).to_le_bytes();
        out[3] = self.number;
        self.number = self.number.wrapping_add(1);
        self.connection.say(&[&out, body].concat()).await
    }

    /// The next packet's body, which is never empty. An error packet becomes an `Err`.
    async fn next(&mut self) -> Result<Vec<u8>, NativeError> {
        let head = self.connection.bytes(4).await?;
        self.number = head[3].wrapping_add(1);
        let body = self
            .connection
            .bytes(u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize)
            .await?;
        match body.first() {
            None => Err(NativeError::Unexpected(
                "a packet",
                "an empty one".to_owned(),
            )),
            Some(0xFF) => Err(NativeError::Refused(complaint(&body))),
            Some(_) => Ok(body),
        }
    }

    /// Reads the whole result set and summarizes it.
    async fn answered(&mut self) -> Result<String, NativeError> {
        let first = self.next().await?;
        let columns = match first[0] {
            0 => return Ok("the query was answered without rows".to_owned()),
            columns @ 1..=0xFA => columns,
            0xFB.. => {
                return Err(NativeError::Unexpected(
                    "an answer to the query",
                    quoted(&first),
                ));
            }
        };
        for _ in 0..columns {
            self.next().await?;
        }
        let (mut value, mut ends) = (None, 0);
        for packet in 0..MAX_PACKETS {
            let body = self.next().await?;
            if body[0] == 0xFE && body.len() < 9 {
                ends += 1;
                // One EOF packet follows the columns, another the rows.
                if ends == 2 {
                    let rows = packet - 1;
                    return Ok(match value {
                        Some(value) if rows == 1 => format!("the query answered {value}"),
                        Some(value) => format!("the query answered {rows} rows, the first {value}"),
                        None => "the query answered no rows".to_owned(),
                    });
                }
                continue;
            }
            value = value.or_else(|| Some(first_value(&body)));
        }
        Err(NativeError::Unexpected(
            "an end of the answer",
            format!("{MAX_PACKETS} packets"),
        ))
    }
}

/// The text of an error packet: `Access denied for user 'x'@'y' (1045)`.
fn complaint(body: &[u8]) -> String {
    let code = body
        .get(1..3)
        .map_or(0, |code| u16::from_le_bytes([code[0], code[1]]));
    let rest = body.get(3..).unwrap_or_default();
    let message = if rest.first() == Some(&b'#') {
        rest.get(6..).unwrap_or_default()
    } else {
        rest
    };
    format!("{} ({code})", String::from_utf8_lossy(message))
}

fn greeting(body: &[u8]) -> Result<Greeting, NativeError> {
    let refused = || NativeError::Unexpected("a greeting of MySQL", quoted(body));
    let rest = body.strip_prefix(&[10]).ok_or_else(refused)?;
    let version = rest
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(refused)?;
    // After the version: thread id 4, challenge 8, filler 1, capabilities 2, character set 1, status 2, capabilities 2,
    // length 1, reserved 10.
    let (fixed, rest) = rest[version + 1..]
        .split_at_checked(31)
        .ok_or_else(refused)?;
    let capabilities = u32::from_le_bytes([fixed[13], fixed[14], fixed[18], fixed[19]]);
    if capabilities & SECURE_CONNECTION == 0 {
        return Err(NativeError::Unspoken(
            "a password of MySQL before 4.1".to_owned(),
        ));
    }
    let (challenge, method) = rest.split_at(
        rest.len()
            .min(usize::from(fixed[20]).saturating_sub(8).max(13)),
    );
    let challenge = [
        &fixed[4..12],
        challenge.strip_suffix(&[0]).unwrap_or(challenge),
    ]
    .concat();
    let method = method
        .split(|byte| *byte == 0)
        .next()
        .filter(|method| !method.is_empty())
        .unwrap_or(NATIVE.as_bytes());
    Ok(Greeting {
        capabilities,
        method: String::from_utf8_lossy(method).into_owned(),
        challenge,
    })
}

/// The common prefix of the SSL request and the handshake response: capabilities, maximum packet size, utf8mb4, filler.
fn beginning(capabilities: u32) -> Vec<u8> {
    let mut out = capabilities.to_le_bytes().to_vec();
    out.extend((1u32 << 24).to_le_bytes());
    out.push(45);
    out.resize(32, 0);
    out
}

fn response(
    login: &Login<'_>,
    database: &str,
    capabilities: u32,
    greeting: &Greeting,
) -> Result<Vec<u8>, NativeError> {
    for (name, value) in [
        ("user", login.user),
        ("database", database),
        ("password", login.password),
    ] {
        if value.contains('\0') {
            return Err(NativeError::Parameter(
                name,
                value.to_owned(),
                "without zero bytes",
            ));
        }
    }
    // For an unsupported auth plugin, the server will switch to another or the login fails later.
    let method = if greeting.method == CACHING {
        CACHING
    } else {
        NATIVE
    };
    let proof = proof(method, login, &greeting.challenge)?;
    let mut out = beginning(capabilities);
    out.extend([login.user.as_bytes(), &[0], &[proof.len() as u8], &proof].concat());
    if !database.is_empty() {
        out.extend([database.as_bytes(), &[0]].concat());
    }
    out.extend([method.as_bytes(), &[0]].concat());
    Ok(out)
}

/// The auth response for `method`. It is empty for an empty password.
fn proof(method: &str, login: &Login<'_>, challenge: &[u8]) -> Result<Vec<u8>, NativeError> {
    let password = login.password.as_bytes();
    match method {
        NATIVE | CACHING if password.is_empty() => Ok(Vec::new()),
        NATIVE => {
            let sha1 = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
            let once = sha1(password);
            let twice = sha1(once.as_ref());
            Ok(masked(
                once.as_ref(),
                sha1(&[challenge, twice.as_ref()].concat()).as_ref(),
            ))
        }
        CACHING => {
            let sha256 = |bytes: &[u8]| digest(&SHA256, bytes);
            let once = sha256(password);
            let twice = sha256(once.as_ref());
            Ok(masked(
                once.as_ref(),
                sha256(&[twice.as_ref(), challenge].concat()).as_ref(),
            ))
        }
        CLEAR if login.is_secret => Ok([password, &[0]].concat()),
        CLEAR => Err(NativeError::Unspoken(format!(
            "{CLEAR} outside TLS (set tls to \"verified\" or \"any\")"
        ))),
        other => Err(NativeError::Unspoken(other.to_owned())),
    }
}

fn masked(secret: &[u8], mask: &[u8]) -> Vec<u8> {
    secret
        .iter()
        .zip(mask)
        .map(|(secret, mask)| secret ^ mask)
        .collect()
}

/// Runs the authentication exchange.
async fn log_in<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    packets: &mut PacketStream<S>,
    login: &Login<'_>,
    greeting: Greeting,
) -> Result<(), NativeError> {
    /// Limit on the rounds of authentication.
    const MAX_STEPS: usize = 8;
    let mut challenge = greeting.challenge;
    for _ in 0..MAX_STEPS {
        let body = packets.next().await?;
        match (body[0], &body[1..]) {
            (0, _) => return Ok(()),
            // Fast auth succeeded from the server's cache, and an OK packet follows.
            (1, [3, ..]) => {}
            (1, [4, ..]) if login.is_secret => {
                packets
                    .say(&[login.password.as_bytes(), &[0]].concat())
                    .await?
            }
            (1, [4, ..]) => {
                packets.say(&[WANTS_KEY]).await?;
                let answer = packets.next().await?;
                let key = answer
                    .strip_prefix(&[1])
                    .ok_or_else(|| NativeError::Unexpected("a public key", quoted(&answer)))?;
                packets
                    .say(&encrypted::<R>(login.password, &challenge, key)?)
                    .await?;
            }
            (0xFE, rest) => {
                let (method, new) = rest.split_at(
                    rest.iter()
                        .position(|byte| *byte == 0)
                        .unwrap_or(rest.len()),
                );
                let new = new.get(1..).unwrap_or_default();
                if !new.is_empty() {
                    challenge = new.strip_suffix(&[0]).unwrap_or(new).to_vec();
                }
                packets
                    .say(&proof(&String::from_utf8_lossy(method), login, &challenge)?)
                    .await?;
            }
            (_, _) => {
                return Err(NativeError::Unexpected(
                    "an answer to the log-in",
                    quoted(&body),
                ));
            }
        }
    }
    Err(NativeError::Unexpected(
        "a decision about the log-in",
        format!("{MAX_STEPS} questions"),
    ))
}

/// Encrypts the password for full authentication without TLS: XOR with the challenge, then RSA-OAEP with SHA-1 under
/// the server's key (MySQL's "Caching_sha2_password information").
fn encrypted<R: Runtime>(
    password: &str,
    challenge: &[u8],
    key: &[u8],
) -> Result<Vec<u8>, NativeError> {
    let refused = |cause: &dyn fmt::Display| {
        NativeError::Unexpected("a public key that encrypts the password", cause.to_string())
    };
    let key = std::str::from_utf8(key).map_err(|cause| refused(&cause))?;
    let key = PublicKey::from_public_key_pem(key.trim_end_matches(['\0', '\n']))
        .map_err(|cause| refused(&cause))?;
    let text = [password.as_bytes(), &[0]].concat();
    let masked = masked(
        &text,
        &challenge
            .iter()
            .copied()
            .cycle()
            .take(text.len())
            .collect::<Vec<u8>>(),
    );
    let mut seed = [0; 32];
    RuntimeRng::<R>::new().fill_bytes(&mut seed);
    key.oaep_encrypt_with_rng::<Sha1, _>(&mut ChaCha20Rng::from_seed(seed), &masked)
        .map_err(|cause| refused(&cause))
}

/// The first value of a row, as text.
fn first_value(row: &[u8]) -> String {
    let (length, from) = match row {
        [length @ 0..=0xFA, ..] => (usize::from(*length), 1),
        [0xFC, low, high, ..] => (usize::from(u16::from_le_bytes([*low, *high])), 3),
        [0xFD, a, b, c, ..] => (u32::from_le_bytes([*a, *b, *c, 0]) as usize, 4),
        [_, ..] | [] => return "NULL".to_owned(),
    };
    row.get(from..from + length).map_or_else(
        || "NULL".to_owned(),
        |value| String::from_utf8_lossy(value).into_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::{complaint, encrypted, first_value, greeting};
    use muster_runtime::tokio::Tokio;
    use rsa::PrivateKey;
    use rsa::pkcs8::{DecodePrivateKey, EncodePublicKey};
    use sha1::Sha1;

    #[test]
    fn a_server_reads_the_password_that_was_encrypted_for_it() {
        let key = PrivateKey::from_pkcs8_der(include_bytes!("../../../tests/tls/rsa.key.der"))
            .expect("a key");
        let public = key
            .to_public_key()
            .to_public_key_pem(rsa::pkcs8::LineEnding::LF)
            .expect("text");
        let challenge = b"abcdefghijklmnopqrst";
        for password in ["secret", &"long".repeat(20)] {
            let sent =
                encrypted::<Tokio>(password, challenge, public.as_bytes()).expect("encrypts");
            let masked = key.oaep_decrypt::<Sha1>(&sent).expect("decrypts");
            let read: Vec<u8> = masked
                .iter()
                .zip(challenge.iter().cycle())
                .map(|(byte, mask)| byte ^ mask)
                .collect();
            assert_eq!(read, [password.as_bytes(), &[0]].concat());
        }
        assert!(
            encrypted::<Tokio>(&"x".repeat(300), challenge, public.as_bytes()).is_err(),
            "longer than the key takes"
        );
        assert!(encrypted::<Tokio>("secret", challenge, b"-----BEGIN PUBLIC KEY-----\n").is_err());
    }

    #[test]
    fn a_greeting_that_is_cut_is_refused_and_never_more() {
        let mut whole =
            b"\x0a8.0.36\0\x01\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\xdf\x15\0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0caching_sha2_password\0"
                .to_vec();
        let read = greeting(&whole).expect("a greeting");
        assert_eq!(
            (read.method.as_str(), read.challenge.as_slice()),
            ("caching_sha2_password", &b"abcdefghijklmnopqrst"[..])
        );
        while whole.pop().is_some() {
            let _ = greeting(&whole);
        }
        assert!(greeting(b"SSH-2.0-OpenSSH").is_err());
    }

    #[test]
    fn a_complaint_has_text_and_code() {
        assert_eq!(
            complaint(b"\xff\x15\x04#28000Access denied"),
            "Access denied (1045)"
        );
        assert_eq!(
            complaint(b"\xff\x10\x04Too many connections"),
            "Too many connections (1040)"
        );
        assert_eq!(complaint(b"\xff"), " (0)");
    }

    #[test]
    fn a_value_is_read_within_its_row() {
        assert_eq!(first_value(b"\x011"), "1");
        assert_eq!(first_value(b"\xfc\x02\x00ab"), "ab");
        for nonsense in [&b""[..], b"\xfb", b"\x09a", b"\xfc\xff\xffa", b"\xff"] {
            assert_eq!(first_value(nonsense), "NULL");
        }
    }
}
