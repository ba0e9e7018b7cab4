//! Fuzzes everything that a login parses: configurations, rules, bearer tokens, claims and the responses of issuers.

use muster_api::acl::{parse_auth_method, parse_binding_rule, parse_login};
use muster_login::{
    JwtConfig, JwtKeys, LoginIdentity, MethodConfig, ServiceAccount, bind, check_rule,
};
use muster_model::Timestamp;
use serde_json::{Value, json};
use std::sync::LazyLock;

const CONFIG: &str = r#"{"JWKSURL": "https://i/k", "ClaimMappings": {"sub": "sub", "/a/0": "a"}, "ListClaimMappings": {"g": "g"}}"#;
const RULE: &str = r#"{"Selector": "x in list.g or value.sub != b", "BindType": "service", "BindName": "a-${value.sub}"}"#;

static SAMPLES: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../tests/tls/jwt.json")).expect("JSON"));

fn key_set() -> Vec<u8> {
    json!({"keys": [SAMPLES["RS256"]["jwk"], SAMPLES["ES256"]["jwk"], SAMPLES["EdDSA"]["jwk"]]})
        .to_string()
        .into_bytes()
}

fn token(algorithm: &str) -> &'static str {
    SAMPLES[algorithm]["token"].as_str().expect("a token")
}

/// Gives `input` to each parser.
pub fn run(input: &[u8]) {
    let (config, now) = (
        JwtConfig::from_json(CONFIG).expect("valid"),
        Timestamp::default(),
    );
    if let Ok(claims) = config.verify(
        &JwtKeys::from_jwks(&key_set()).expect("valid"),
        &String::from_utf8_lossy(input),
        now,
    ) {
        assert_eq!(claims.values["sub"], "web", "nothing else was signed");
    }
    if let Ok(keys) = JwtKeys::from_jwks(input) {
        drop(
            ["RS256", "ES256", "EdDSA"]
                .map(|algorithm| config.verify(&keys, token(algorithm), now)),
        );
    }
    if let Ok(claims) = config.accept(&serde_json::from_slice(input).unwrap_or_default(), now) {
        let links = bind(
            [&parse_binding_rule(RULE.as_bytes()).expect("valid").1],
            &LoginIdentity::Jwt(claims),
            "dc1",
        )
        .unwrap_or_default();
        assert!(
            links
                .identities
                .iter()
                .all(|one| !one.name.contains(['"', '\n', ' '])),
            "a claim cannot write rules"
        );
    }
    drop(parse_auth_method(input).map(|spec| MethodConfig::of(&spec)));
    drop(parse_binding_rule(input).map(|(_, rule)| check_rule(&rule, &MethodConfig::Jwt(config))));
    drop((
        parse_login(input),
        JwtKeys::discovered_url("https://i", input),
        ServiceAccount::of_review(input).map(|it| it.annotated(input)),
    ));
}

/// One valid input for each parser.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let method = json!({"Type": "jwt", "Config": {"JWTValidationPubKeys": [SAMPLES["ES256"]["pem"]], "ClockSkewLeeway": "-1s"}});
    vec![
        ("token", token("EdDSA").into()),
        ("keys", key_set()),
        ("method", method.to_string().into_bytes()),
        ("rule", RULE.into()),
        ("review", br#"{"status": {"authenticated": true, "user": {"username": "system:serviceaccount:a:b"}}}"#.to_vec()),
    ]
}
