//! Google Compute Engine (API v1), and Google's credentials files.

use super::{
    CloudList, CloudPage, CloudRequest, PageCursor, elements, escape, owned, required, text,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Method;
use muster_config::CloudQuery;
use muster_model::Timestamp;
use muster_model::go_regex;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";

/// Without it, an instance takes several kilobytes, and its metadata may hold secrets.
const FIELDS: &str =
    "nextPageToken,items/*/instances(status,labels,tags/items,networkInterfaces/networkIP)";

/// Asks the metadata server for the value at `path`.
pub fn metadata(base: &str, path: &str) -> CloudRequest {
    CloudRequest::new(Method::GET, format!("{base}/computeMetadata/v1/{path}"))
        .header("metadata-flavor", "Google")
}

/// Asks for an access token with a credentials file. `endpoint` replaces the file's `token_uri`.
///
/// # Errors
/// If the file is of an unsupported type, or incomplete.
pub fn token(file: &Value, endpoint: Option<&str>, now: Timestamp) -> Result<CloudRequest, String> {
    let url = endpoint
        .or(text(file, "/token_uri"))
        .unwrap_or(TOKEN_URL)
        .to_owned();
    match required(file, "/type")?.as_str() {
        "service_account" => {
            let assertion = assertion(file, &url, now)?;
            Ok(CloudRequest::form(
                url,
                &[
                    ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
                    ("assertion", &assertion),
                ],
            ))
        }
        "authorized_user" => {
            let (id, secret, token) = (
                required(file, "/client_id")?,
                required(file, "/client_secret")?,
                required(file, "/refresh_token")?,
            );
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", &id),
                ("client_secret", &secret),
                ("refresh_token", &token),
            ];
            Ok(CloudRequest::form(url, &fields))
        }
        other => Err(format!(
            "type {other:?} is not supported: use a service_account or authorized_user file, or exec= with gcloud"
        )),
    }
}

/// A JWT that the service account signs with RS256 (RFC 7523).
fn assertion(file: &Value, audience: &str, now: Timestamp) -> Result<String, String> {
    let unusable = || "private_key must be an RSA key of at least 2048 bits in PEM".to_owned();
    let key = match PrivateKeyDer::from_pem_slice(required(file, "/private_key")?.as_bytes()) {
        Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok(),
        Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()).ok(),
        _ => None,
    };
    let key = key.ok_or_else(unusable)?;
    // Google refuses a token from the future, so allow for a clock that is slightly ahead.
    let issued = (now.as_unix_nanos() / 1_000_000_000).saturating_sub(10);
    let header = json!({"alg": "RS256", "typ": "JWT", "kid": text(file, "/private_key_id").unwrap_or_default()});
    let claims = json!({"iss": required(file, "/client_email")?, "scope": SCOPE, "aud": audience, "iat": issued, "exp": issued + 3600});
    let message = [header, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let mut signature = vec![0; key.public().modulus_len()];
    // PKCS #1 v1.5 is deterministic: the generator is not used.
    key.sign(
        &RSA_PKCS1_SHA256,
        &ring::rand::SystemRandom::new(),
        message.as_bytes(),
        &mut signature,
    )
    .map_err(|_| unusable())?;
    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// The first private address of each instance that has the tag and the label. One list covers all zones.
pub fn instances(base: &str, query: &CloudQuery, project: &str, token: &str) -> CloudList {
    let request = CloudRequest::with_token(
        format!(
            "{base}/compute/v1/projects/{}/aggregated/instances",
            escape(project)
        ),
        token,
    )
    .query("returnPartialSuccess", Some("true"))
    .query("fields", Some(FIELDS));
    let zone_pattern = query.value("zone_pattern").unwrap_or(".*");
    let zones = go_regex::compile_anchored(zone_pattern, go_regex::DEFAULT_MAX_BYTES);
    let is_in_zones = move |scope: &str| {
        let zone = scope.strip_prefix("zones/");
        zone.is_some_and(|zone| zones.as_ref().is_ok_and(|zones| zones.is_match(zone)))
    };

    let query = query.clone();
    CloudList::of_json(request, PageCursor::Query("pageToken"), move |page| {
        let is_wanted =
            |instance: &&Value| {
                query.value("tag_value").is_none_or(|wanted| {
                    elements(instance, "/tags/items").any(|tag| *tag == *wanted)
                }) && query.value("label_key").is_none_or(|key| {
                    instance["labels"][key].as_str() == query.value("label_value")
                }) && !matches!(
                    text(instance, "/status"),
                    Some("TERMINATED" | "STOPPED" | "SUSPENDED")
                )
            };
        let scopes = page["items"]
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(scope, _)| is_in_zones(scope));
        let instances = scopes
            .flat_map(|(_, scope)| elements(scope, "/instances"))
            .filter(is_wanted);
        let items = instances
            .filter_map(|instance| owned(instance, "/networkInterfaces/0/networkIP"))
            .collect();
        CloudPage {
            items,
            next: owned(page, "/nextPageToken"),
        }
    })
}
