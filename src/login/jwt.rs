//! Validates a JWT (RFC 7519) and maps its claims. Anybody can read these errors, so they name the setting that a
//! claim violates, but not its value.

use super::{JwtConfig, JwtKeys, KeySource, LoginError, MappedClaims};
use muster_model::{Timestamp, quote};
use serde_json::Value;

/// Maximum size of a bearer token.
pub const MAX_BEARER_BYTES: usize = 64 << 10;

/// Google issues JWTs under both names, and its discovery document has only the first.
const GOOGLE: &str = "https://accounts.google.com";
const GOOGLE_WITHOUT_SCHEME: &str = "accounts.google.com";

impl JwtConfig {
    /// The mapped claims of `token`, if one of `keys` has signed it and it is valid at `now`.
    pub fn verify(
        &self,
        keys: &JwtKeys,
        token: &str,
        now: Timestamp,
    ) -> Result<MappedClaims, LoginError> {
        // Tools that encode base64 wrap its lines.
        let token = &token.trim().replace(['\r', '\n'], "");
        let header = self.header(token).map_err(LoginError::Rejected)?;
        self.accept(&keys.signed_claims(&header, token)?, now)
            .map_err(LoginError::Rejected)
    }

    /// Validates and maps claims whose signature was verified.
    pub fn accept(&self, claims: &Value, now: Timestamp) -> Result<MappedClaims, String> {
        self.check_times(claims, now)?;
        self.check_parties(claims)?;
        let find = |name: &str| {
            if name.starts_with('/') {
                claims.pointer(name)
            } else {
                claims.get(name)
            }
            .filter(|found| !found.is_null())
        };
        let mut mapped = MappedClaims::default();
        for (claim, name) in &self.claim_mappings {
            match find(claim) {
                Some(value) => _ = mapped.values.insert(name.clone(), scalar(claim, value)?),
                None => _ = mapped.absent.insert(name.clone()),
            }
        }
        for (claim, name) in &self.list_claim_mappings {
            if let Some(value) = find(claim) {
                let items = as_list(value)
                    .iter()
                    .filter(|item| *item != "")
                    .map(|item| scalar(claim, item));
                mapped
                    .lists
                    .insert(name.clone(), items.collect::<Result<_, _>>()?);
            }
        }
        Ok(mapped)
    }

    fn header(&self, token: &str) -> Result<jsonwebtoken::Header, String> {
        if token.len() > MAX_BEARER_BYTES {
            return Err(format!(
                "the JWT has {} bytes, the most are {MAX_BEARER_BYTES}",
                token.len()
            ));
        }
        let header = jsonwebtoken::decode_header(token)
            .map_err(|_| "the bearer token is not a JWT with a supported algorithm")?;
        if !self.algorithms.contains(&header.alg) {
            return Err(format!(
                "the JWT's algorithm {:?} is not in JWTSupportedAlgs",
                header.alg
            ));
        }
        if header.crit.is_some() {
            return Err("the JWT's header has \"crit\", and no extension is supported".to_owned());
        }
        Ok(header)
    }

    fn check_times(&self, claims: &Value, now: Timestamp) -> Result<(), String> {
        let time = |name: &str| match &claims[name] {
            Value::Null => Ok(None),
            value => match value.as_f64() {
                Some(seconds) => Ok(Some(seconds as i64).filter(|seconds| *seconds != 0)),
                None => Err(format!("the JWT's {name} {value} must be a number")),
            },
        };
        let is_oidc = matches!(self.source, KeySource::Discovery(_));
        let (start, end) = match (time("nbf")?.max(time("iat")?), time("exp")?) {
            (Some(start), Some(end)) => (start, end),
            (None, Some(end)) if is_oidc => (0, end),
            (None, Some(end)) => (
                end.saturating_sub_unsigned(self.not_before_leeway.as_secs()),
                end,
            ),
            (Some(start), None) if !is_oidc => (
                start,
                start.saturating_add_unsigned(self.expiration_leeway.as_secs()),
            ),
            (_, None) => return Err("the JWT has no exp".to_owned()),
        };
        let [start, end] = [start, end].map(|at| {
            Timestamp::from_unix_nanos(at.max(0).saturating_mul(1_000_000_000).unsigned_abs())
        });
        if now.since(end) > self.clock_skew {
            return Err(format!("the JWT expired at {}", end.rfc3339()));
        }
        if start.since(now) > self.clock_skew {
            return Err(format!("the JWT is not valid before {}", start.rfc3339()));
        }
        Ok(())
    }

    fn check_parties(&self, claims: &Value) -> Result<(), String> {
        let discovered = if let KeySource::Discovery(issuer) = &self.source {
            issuer.as_str()
        } else {
            ""
        };
        for (setting, issuer) in [
            ("BoundIssuer", self.issuer.as_str()),
            ("OIDCDiscoveryURL", discovered),
        ] {
            let is_googles = issuer == GOOGLE && claims["iss"] == GOOGLE_WITHOUT_SCHEME;
            let is_alias = is_googles && issuer == discovered;
            if !issuer.is_empty() && claims["iss"] != issuer && !is_alias {
                return Err(format!(
                    "the JWT's iss {} is not the {setting}",
                    claims["iss"]
                ));
            }
        }
        let audiences = as_list(&claims["aud"]);
        // As in Consul, only OIDC discovery accepts every audience by default.
        let is_unbound =
            self.audiences.is_empty() && (audiences.is_empty() || !discovered.is_empty());
        if is_unbound
            || audiences
                .iter()
                .any(|audience| self.audiences.iter().any(|bound| audience == bound))
        {
            return Ok(());
        }
        Err(format!(
            "the JWT's aud {} is not in BoundAudiences",
            claims["aud"]
        ))
    }
}

/// Issuers write a list of one as its only item.
fn as_list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

fn scalar(claim: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) if number.is_f64() => {
            Ok((number.as_f64().unwrap_or_default() as i64).to_string())
        }
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(format!(
            "the JWT's claim {} has {value}, which must be a string, number or boolean to be mapped",
            quote(claim)
        )),
    }
}
