//! The `Config` of an auth method.

use super::keys::{ALGORITHMS, JwtKeys};
use super::{KubernetesConfig, LoginIdentity, MappedClaims, ServiceAccount};
use jsonwebtoken::Algorithm;
use muster_config::definition::{
    self, DefinitionError, DefinitionValue, Dialect, Fields, ObjectShape, field,
};
use muster_join::discover::{CloudRequest, base_url};
use muster_model::{MaskedUrl, Secret, quote, without_credentials};
use muster_state::acl::AuthMethodSpec;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DEFAULT_LEEWAY: Duration = Duration::from_secs(150);
const DEFAULT_CLOCK_SKEW: Duration = Duration::from_secs(60);

static JWT: ObjectShape = ObjectShape {
    name: "Config",
    fields: &[&[
        field("JWTValidationPubKeys", ""),
        field("JWKSURL", ""),
        field("JWKSCACert", ""),
        field("OIDCDiscoveryURL", ""),
        field("OIDCDiscoveryCACert", ""),
        field("JWTSupportedAlgs", ""),
        field("BoundAudiences", ""),
        field("BoundIssuer", ""),
        field("ClaimMappings", ""),
        field("ListClaimMappings", ""),
        field("ExpirationLeeway", ""),
        field("NotBeforeLeeway", ""),
        field("ClockSkewLeeway", ""),
    ]],
};
static KUBERNETES: ObjectShape = ObjectShape {
    name: "Config",
    fields: &[&[
        field("Host", ""),
        field("CACert", ""),
        field("ServiceAccountJWT", ""),
    ]],
};

/// The validated configuration of an auth method.
#[derive(Debug, Clone)]
pub enum MethodConfig {
    /// The type `jwt`.
    Jwt(JwtConfig),
    /// The type `kubernetes`.
    Kubernetes(KubernetesConfig),
}

impl MethodConfig {
    /// Parses the configuration of `spec`. The error names the field and its rule.
    pub fn of(spec: &AuthMethodSpec) -> Result<MethodConfig, String> {
        match spec.kind.as_str() {
            "jwt" => JwtConfig::from_json(spec.config.reveal()).map(MethodConfig::Jwt),
            "kubernetes" => {
                decode(spec.config.reveal(), &KUBERNETES, kubernetes).map(MethodConfig::Kubernetes)
            }
            other => Err(format!("Type {} must be jwt or kubernetes", quote(other))),
        }
    }

    /// An identity that has every value, to validate selectors and names with.
    pub fn sample_identity(&self) -> LoginIdentity {
        let sample = || "sample".to_owned();
        match self {
            MethodConfig::Jwt(config) => LoginIdentity::Jwt(MappedClaims {
                values: config
                    .claim_mappings
                    .values()
                    .map(|name| (name.clone(), sample()))
                    .collect(),
                ..MappedClaims::default()
            }),
            MethodConfig::Kubernetes(_) => LoginIdentity::Kubernetes(ServiceAccount {
                namespace: sample(),
                name: sample(),
                uid: sample(),
            }),
        }
    }
}

/// Where the issuer's public keys come from.
#[derive(Debug, Clone)]
pub enum KeySource {
    /// `JWTValidationPubKeys`.
    Static(JwtKeys),
    /// `JWKSURL`.
    Jwks(String),
    /// `OIDCDiscoveryURL`, which is also the issuer.
    Discovery(String),
}

/// How JWTs are verified, and which of their claims are used.
#[derive(Debug, Clone)]
pub struct JwtConfig {
    /// The issuer's keys.
    pub source: KeySource,
    /// The CAs of the source's URL in PEM. If empty, the host's are used.
    pub ca: String,
    /// A key further restricts these to the algorithms of its type.
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) audiences: Vec<String>,
    pub(super) issuer: String,
    /// From a claim's name or JSON pointer to its name in selectors.
    pub(super) claim_mappings: BTreeMap<String, String>,
    pub(super) list_claim_mappings: BTreeMap<String, String>,
    /// The lifetime of a JWT without `exp`.
    pub(super) expiration_leeway: Duration,
    /// How long before `exp` a JWT without `nbf` and `iat` becomes valid.
    pub(super) not_before_leeway: Duration,
    pub(super) clock_skew: Duration,
}

impl JwtConfig {
    /// Parses a JSON object with the keys of a `jwt` auth method. The error names the field and its rule.
    pub fn from_json(text: &str) -> Result<JwtConfig, String> {
        decode(text, &JWT, |fields| {
            let (source, ca) = key_source(fields)?;
            Ok(JwtConfig {
                source,
                ca,
                algorithms: algorithms(fields)?,
                audiences: one_or_more(fields, "BoundAudiences")?,
                issuer: fields.text("BoundIssuer")?,
                claim_mappings: mappings(fields, "ClaimMappings")?,
                list_claim_mappings: mappings(fields, "ListClaimMappings")?,
                expiration_leeway: leeway(fields, "ExpirationLeeway", DEFAULT_LEEWAY)?,
                not_before_leeway: leeway(fields, "NotBeforeLeeway", DEFAULT_LEEWAY)?,
                clock_skew: leeway(fields, "ClockSkewLeeway", DEFAULT_CLOCK_SKEW)?,
            })
        })
    }
}

/// Replaces the credentials in the configuration, for a client that may not manage ACLs.
pub fn hide_credentials(spec: &mut AuthMethodSpec) {
    let mut config: Map<String, Value> =
        serde_json::from_str(spec.config.reveal()).unwrap_or_default();
    for (name, value) in &mut config {
        let is_named = |field: &str| name.eq_ignore_ascii_case(field);
        match value {
            _ if is_named("ServiceAccountJWT") => *value = Secret::HIDDEN.into(),
            Value::String(url)
                if ["JWKSURL", "OIDCDiscoveryURL", "Host"]
                    .into_iter()
                    .any(is_named) =>
            {
                *url = MaskedUrl(url).to_string();
            }
            _ => {}
        }
    }
    spec.config = Secret::new(&Value::Object(config).to_string());
}

fn decode<T>(
    text: &str,
    shape: &'static ObjectShape,
    read: impl Fn(&Fields<'_>) -> Result<T, DefinitionError>,
) -> Result<T, String> {
    let decoded = definition::parse(text.as_bytes()).and_then(|value| {
        read(&Fields::open(
            &value,
            shape,
            Dialect::Http,
            "Config".to_owned(),
        )?)
    });
    decoded.map_err(|error| format!("{}: {}", error.field, error.text))
}

fn kubernetes(fields: &Fields<'_>) -> Result<KubernetesConfig, DefinitionError> {
    for required in ["Host", "CACert", "ServiceAccountJWT"] {
        if fields.text(required)?.is_empty() {
            return Err(fields.broken(required, "is required"));
        }
    }
    let reviewer = Secret::new(fields.text("ServiceAccountJWT")?.trim());
    super::kubernetes::check_shape(&reviewer)
        .map_err(|_| fields.broken("ServiceAccountJWT", "must be a JWT"))?;
    Ok(KubernetesConfig {
        host: url(fields, "Host", base_url(&fields.text("Host")?, ""))?,
        ca: certificates(fields, "CACert")?,
        reviewer,
    })
}

fn key_source(fields: &Fields<'_>) -> Result<(KeySource, String), DefinitionError> {
    for (ca, url) in [
        ("JWKSCACert", "JWKSURL"),
        ("OIDCDiscoveryCACert", "OIDCDiscoveryURL"),
    ] {
        if !fields.text(ca)?.is_empty() && fields.text(url)?.is_empty() {
            return Err(fields.broken(ca, format!("needs {url}")));
        }
    }
    let (keys, jwks, issuer) = (
        one_or_more(fields, "JWTValidationPubKeys")?,
        fields.text("JWKSURL")?,
        fields.text("OIDCDiscoveryURL")?,
    );
    let broken = |why: String| fields.broken("JWTValidationPubKeys", why);
    match (keys.is_empty(), jwks.is_empty(), issuer.is_empty()) {
        (false, true, true) => Ok((
            KeySource::Static(JwtKeys::from_pem(&keys).map_err(broken)?),
            String::new(),
        )),
        (true, false, true) => Ok((
            KeySource::Jwks(url(fields, "JWKSURL", jwks)?),
            certificates(fields, "JWKSCACert")?,
        )),
        (true, true, false) => Ok((
            KeySource::Discovery(url(fields, "OIDCDiscoveryURL", issuer)?),
            certificates(fields, "OIDCDiscoveryCACert")?,
        )),
        _ => Err(broken(
            "exactly one of this, JWKSURL and OIDCDiscoveryURL must be set".to_owned(),
        )),
    }
}

fn url(fields: &Fields<'_>, field: &'static str, url: String) -> Result<String, DefinitionError> {
    let has_user = url
        .split('/')
        .nth(2)
        .is_some_and(|authority| authority.contains('@'));
    match CloudRequest::new(http::Method::GET, url.clone()).origin() {
        Some(_) if !has_user => Ok(url),
        _ => Err(fields.broken(
            field,
            format!(
                "{} must be an http:// or https:// URL without a user",
                quote(&without_credentials(&url))
            ),
        )),
    }
}

fn certificates(fields: &Fields<'_>, field: &'static str) -> Result<String, DefinitionError> {
    let pem = fields.text(field)?;
    let is_valid = CertificateDer::from_pem_slice(pem.as_bytes())
        .is_ok_and(|der| x509_parser::parse_x509_certificate(&der).is_ok());
    if pem.is_empty() || is_valid {
        Ok(pem)
    } else {
        Err(fields.broken(field, "must be certificates in PEM"))
    }
}

/// Consul takes a string for a list of one.
fn one_or_more(fields: &Fields<'_>, field: &'static str) -> Result<Vec<String>, DefinitionError> {
    match fields.given(field) {
        Some(DefinitionValue::Text(text)) => Ok(vec![text.clone()]),
        _ => fields.texts(field),
    }
}

fn algorithms(fields: &Fields<'_>) -> Result<Vec<Algorithm>, DefinitionError> {
    let parse = |name: &String| {
        let unknown = || {
            fields.broken(
                "JWTSupportedAlgs",
                format!("{} must be one of {ALGORITHMS:?}", quote(name)),
            )
        };
        name.parse()
            .ok()
            .filter(|algorithm| ALGORITHMS.contains(algorithm))
            .ok_or_else(unknown)
    };
    let names = one_or_more(fields, "JWTSupportedAlgs")?;
    if names.is_empty() {
        Ok(ALGORITHMS.into())
    } else {
        names.iter().map(parse).collect()
    }
}

fn mappings(
    fields: &Fields<'_>,
    field: &'static str,
) -> Result<BTreeMap<String, String>, DefinitionError> {
    let (map, mut seen) = (fields.text_map(field)?, BTreeSet::new());
    match map.values().find(|name| !seen.insert((*name).clone())) {
        Some(name) => Err(fields.broken(
            field,
            format!("two claims must not both be mapped to {}", quote(name)),
        )),
        None => Ok(map),
    }
}

/// Zero means the default, and a negative duration none.
fn leeway(
    fields: &Fields<'_>,
    field: &'static str,
    default: Duration,
) -> Result<Duration, DefinitionError> {
    let is_negative = match fields.given(field) {
        Some(DefinitionValue::Text(text)) => text.starts_with('-'),
        Some(DefinitionValue::Float(nanos)) => *nanos < 0.0,
        other => matches!(other, Some(DefinitionValue::Int(..0))),
    };
    Ok(Some(fields.span(field)?)
        .filter(|span| is_negative || !span.is_zero())
        .unwrap_or(default))
}
