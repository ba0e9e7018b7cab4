//! A SCRAM-SHA-256 client (RFC 5802, RFC 7677) without channel binding.

use super::NativeError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use std::borrow::Cow;
use std::num::NonZeroU32;

/// Limits the iteration count to a few seconds of CPU time. PostgreSQL's default is 4096.
const MAX_ROUNDS: u32 = 10_000_000;

/// The client state of one exchange.
pub struct Scram {
    bare: String,
    nonce: String,
}

/// The client proof, and the server signature to expect.
pub struct ScramProof {
    /// The client-final message.
    pub message: String,
    server_key: hmac::Key,
    exchange: String,
}

impl Scram {
    /// The user name is left empty, because the server knows it already. `nonce` is printable and has no comma.
    pub fn new(nonce: String) -> Scram {
        Scram {
            bare: format!("n=,r={nonce}"),
            nonce,
        }
    }

    /// The client-first message.
    pub fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Computes the response to the server-first message. That can take seconds, so call it on a blocking thread.
    /// Errors omit the message, which contains the nonce.
    pub fn prove(&self, server_first: &str, password: &str) -> Result<ScramProof, NativeError> {
        let refused =
            || NativeError::Unexpected("a challenge of SCRAM", "another message".to_owned());
        let field = |name: char| {
            server_first
                .split(',')
                .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        };
        let (nonce, salt, rounds) = (
            field('r').ok_or_else(refused)?,
            field('s').ok_or_else(refused)?,
            field('i').ok_or_else(refused)?,
        );
        let salt = STANDARD.decode(salt).map_err(|_| refused())?;
        let rounds: NonZeroU32 = rounds.parse().map_err(|_| refused())?;
        if !nonce.starts_with(&self.nonce) {
            return Err(NativeError::Unexpected(
                "our nonce in the challenge",
                "another".to_owned(),
            ));
        }
        if rounds.get() > MAX_ROUNDS {
            return Err(NativeError::Refused(format!(
                "the server asks for {rounds} rounds of SCRAM, more than {MAX_ROUNDS}"
            )));
        }
        // As in PostgreSQL, a password that SASLprep (RFC 4013) rejects is used unchanged.
        let password = stringprep::saslprep(password).unwrap_or(Cow::Borrowed(password));
        let mut salted = [0; digest::SHA256_OUTPUT_LEN];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            rounds,
            &salt,
            password.as_bytes(),
            &mut salted,
        );
        let client_key = sign(&salted, b"Client Key");
        let bare = format!("c=biws,r={nonce}");
        let exchange = format!("{},{server_first},{bare}", self.bare);
        let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
        let signature = sign(stored_key.as_ref(), exchange.as_bytes());
        let proof: Vec<u8> = client_key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(key, mask)| key ^ mask)
            .collect();
        let server_key = hmac::Key::new(hmac::HMAC_SHA256, sign(&salted, b"Server Key").as_ref());
        Ok(ScramProof {
            message: format!("{bare},p={}", STANDARD.encode(proof)),
            server_key,
            exchange,
        })
    }
}

impl ScramProof {
    /// Verifies the signature in the server-final message.
    pub fn is_answered_by(&self, server_final: &str) -> bool {
        let signature = server_final
            .strip_prefix("v=")
            .and_then(|signature| STANDARD.decode(signature).ok());
        signature.is_some_and(|signature| {
            hmac::verify(&self.server_key, self.exchange.as_bytes(), &signature).is_ok()
        })
    }
}

fn sign(key: &[u8], text: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text)
}

#[cfg(test)]
mod tests {
    use super::Scram;

    /// RFC 7677, section 3, whose user is named.
    #[test]
    fn the_rfcs_example_is_proved_and_answered() {
        let scram = Scram {
            bare: "n=user,r=rOprNGfwEbeRWgbNEkqO".into(),
            nonce: "rOprNGfwEbeRWgbNEkqO".into(),
        };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = scram.prove(challenge, "pencil").expect("a challenge");
        let wanted = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(proof.message, wanted);
        assert!(proof.is_answered_by("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        assert!(
            !proof.is_answered_by("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5=")
                && !proof.is_answered_by("e=other-error")
        );
    }

    #[test]
    fn a_challenge_that_is_none_of_ours_or_asks_for_too_much_is_refused() {
        let scram = Scram::new("secret".into());
        for challenge in [
            "",
            "r=secretX",
            "r=foreign,s=AAAA,i=1",
            "r=secretX,s=AAAA,i=0",
            "r=secretX,s=AAAA,i=10000001",
            "r=secretX,s=!,i=1",
        ] {
            let refused = scram
                .prove(challenge, "pencil")
                .err()
                .expect(challenge)
                .to_string();
            assert!(
                !refused.contains("secret") && !refused.contains("foreign"),
                "no nonce is shown: {refused}"
            );
        }
    }

    #[test]
    fn a_password_is_prepared_unless_it_cannot_be() {
        let proof = |password| {
            Scram::new("abc".into())
                .prove("r=abcd,s=AAAA,i=1", password)
                .expect("a challenge")
                .message
        };
        // RFC 4013, section 3: a soft hyphen is mapped to nothing, and a ligature is written out.
        assert_eq!(proof("I\u{AD}X"), proof("IX"));
        assert_eq!(proof("\u{2168}"), proof("IX"));
        assert_ne!(
            proof("\u{7}IX"),
            proof("IX"),
            "a control character is not allowed, and stays"
        );
    }
}
