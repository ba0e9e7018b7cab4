use super::keys::ALGORITHMS;
use super::{
    JwtConfig, JwtKeys, LoginError, LoginIdentity, MethodConfig, ServiceAccount, bind, check_rule,
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use muster_model::Timestamp;
use muster_state::acl::{BindType, BindingRuleSpec};
use serde_json::{Value, json};

const NOW: Timestamp = Timestamp::from_unix_nanos(10_000_000_000_000);

/// For each algorithm a public key as `pem` and `jwk`, and a `token` that OpenSSL has signed with it.
fn samples() -> Value {
    serde_json::from_str(include_str!("../../tests/tls/jwt.json")).unwrap()
}

fn config(mut more: Value) -> JwtConfig {
    if more.get("OIDCDiscoveryURL").is_none() {
        more["JWKSURL"] = "https://issuer.test/keys".into();
    }
    JwtConfig::from_json(&more.to_string()).unwrap()
}

fn set_of(jwk: &Value) -> JwtKeys {
    JwtKeys::from_jwks(
        json!({"keys": [{"kty": "oct", "k": "AA"}, 7, jwk]})
            .to_string()
            .as_bytes(),
    )
    .unwrap()
}

fn with_part(token: &str, number: usize, part: &Value) -> String {
    let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
    parts[number] = BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    parts.join(".")
}

#[test]
fn every_algorithm_verifies_its_signature_and_no_other() {
    let any = config(json!({"ClaimMappings": {"sub": "name"}}));
    for algorithm in ALGORITHMS {
        let sample = &samples()[format!("{algorithm:?}")];
        let token = sample["token"].as_str().unwrap();
        for keys in [
            JwtKeys::from_pem(&[sample["pem"].as_str().unwrap().to_owned()]).unwrap(),
            set_of(&sample["jwk"]),
        ] {
            assert_eq!(
                any.verify(&keys, token, NOW).unwrap().values["name"],
                "web",
                "{algorithm:?}"
            );
            let altered = with_part(token, 1, &json!({"sub": "admin", "iat": 10_000}));
            assert_eq!(
                any.verify(&keys, &altered, NOW),
                Err(LoginError::UnknownKey),
                "{algorithm:?}"
            );
        }
    }
}

#[test]
fn a_token_cannot_choose_its_algorithm_or_key() {
    let (sample, any) = (&samples()["RS256"], config(json!({})));
    let (token, keys) = (sample["token"].as_str().unwrap(), set_of(&sample["jwk"]));
    let error =
        |config: &JwtConfig, token: &str| config.verify(&keys, token, NOW).unwrap_err().to_string();
    assert!(
        error(&config(json!({"JWTSupportedAlgs": ["PS256"]})), token)
            .contains("RS256 is not in JWTSupportedAlgs")
    );
    for (header, why) in [
        (json!({"alg": "none"}), "not a JWT"),
        (json!({"alg": "HS256"}), "HS256 is not in"),
        (json!({"alg": "ES256"}), "no known key"),
        (json!({"alg": "RS256", "crit": ["x"]}), "crit"),
    ] {
        assert!(
            error(&any, &with_part(token, 0, &header)).contains(why),
            "{header}"
        );
    }
    for (field, value) in [("kid", "other"), ("alg", "PS256"), ("use", "enc")] {
        let mut jwk = sample["jwk"].clone();
        jwk[field] = value.into();
        assert_eq!(
            any.verify(&set_of(&jwk), token, NOW),
            Err(LoginError::UnknownKey),
            "{field}"
        );
    }
}

#[test]
fn other_uses_unknown_algorithms_and_wrapped_lines_are_accepted() {
    let (sample, any) = (&samples()["RS256"], config(json!({})));
    let token = sample["token"].as_str().unwrap();
    let expected = any.verify(&set_of(&sample["jwk"]), token, NOW);
    assert!(expected.is_ok(), "{expected:?}");

    for (field, value) in [("use", "jwt-svid"), ("alg", "RSA")] {
        let mut jwk = sample["jwk"].clone();
        jwk[field] = value.into();
        assert_eq!(any.verify(&set_of(&jwk), token, NOW), expected, "{field}");
    }

    let wrapped = format!("{}\r\n{}", &token[..76], &token[76..]);
    assert_eq!(any.verify(&set_of(&sample["jwk"]), &wrapped, NOW), expected);
}

#[test]
fn times_issuer_and_audience_are_enforced() {
    let oidc = json!({"OIDCDiscoveryURL": "https://i"});
    for (settings, claims, why) in [
        (json!({}), json!({"iat": 1, "exp": 9_940}), ""),
        (json!({}), json!({"iat": 1, "exp": 9_939}), "expired"),
        (
            json!({"ClockSkewLeeway": -1}),
            json!({"iat": 1, "exp": 9_999}),
            "expired",
        ),
        (
            json!({}),
            json!({"nbf": 10_061, "iat": 1, "exp": 1e300}),
            "not valid before",
        ),
        (json!({}), json!({"iat": 9_790}), ""),
        (json!({}), json!({"iat": 9_789}), "expired"),
        (json!({"ExpirationLeeway": "1h"}), json!({"iat": 7_000}), ""),
        (json!({}), json!({"exp": 10_211}), "not valid before"),
        (json!({}), json!({}), "no exp"),
        (
            json!({}),
            json!({"iat": 10_000, "exp": "1"}),
            "must be a number",
        ),
        (
            json!({"BoundIssuer": "a"}),
            json!({"iat": 10_000}),
            "BoundIssuer",
        ),
        (
            json!({}),
            json!({"iat": 10_000, "aud": "a"}),
            "BoundAudiences",
        ),
        (
            json!({"BoundAudiences": "a"}),
            json!({"iat": 10_000}),
            "BoundAudiences",
        ),
        (
            json!({"BoundAudiences": ["a", "b"]}),
            json!({"iat": 10_000, "aud": ["c", "b"]}),
            "",
        ),
        (
            json!({"ClaimMappings": {"a": "a"}}),
            json!({"iat": 10_000, "a": []}),
            "must be a string",
        ),
        (
            oidc.clone(),
            json!({"exp": 99_999, "iss": "https://i", "aud": "a"}),
            "",
        ),
        (
            oidc.clone(),
            json!({"exp": 99_999, "iss": "https://other"}),
            "OIDCDiscoveryURL",
        ),
        (
            oidc.clone(),
            json!({"exp": 99_999, "iss": "accounts.google.com"}),
            "OIDCDiscoveryURL",
        ),
        (
            json!({"OIDCDiscoveryURL": "https://accounts.google.com"}),
            json!({"exp": 99_999, "iss": "accounts.google.com"}),
            "",
        ),
        (oidc, json!({"iat": 10_000, "iss": "https://i"}), "no exp"),
    ] {
        let error = config(settings)
            .accept(&claims, NOW)
            .err()
            .unwrap_or_default();
        assert!(
            error.contains(why) && error.is_empty() == why.is_empty(),
            "{claims}: {error}"
        );
    }
}

#[test]
fn a_wrong_configuration_is_refused_by_field() {
    for (settings, why) in [
        (Value::Null, "exactly one of"),
        (
            json!({"JWKSURL": "https://a", "OIDCDiscoveryURL": "https://a"}),
            "exactly one of",
        ),
        (
            json!({"JWKSURL": "ftp://a"}),
            r#"Config.JWKSURL: "ftp://a" must be"#,
        ),
        (
            json!({"JWKSURL": "https://a", "JWKSCACert": "x"}),
            "JWKSCACert: must be certificates",
        ),
        (
            json!({"JWKSURL": "https://a", "OIDCDiscoveryCACert": "x"}),
            "needs OIDCDiscoveryURL",
        ),
        (
            json!({"JWKSURL": "https://a", "BoundAudience": "x"}),
            "unknown field",
        ),
        (
            json!({"JWKSURL": "https://a", "JWTSupportedAlgs": ["HS256"]}),
            r#""HS256" must be one of"#,
        ),
        (
            json!({"JWKSURL": "https://a", "ClaimMappings": {"a": "x", "b": "x"}}),
            "two claims",
        ),
        (json!({"JWTValidationPubKeys": ["x"]}), "key 1 must be"),
    ] {
        let error = JwtConfig::from_json(&settings.to_string()).unwrap_err();
        assert!(error.contains(why), "{settings}: {error}");
    }
    for document in [
        json!({"issuer": "https://b", "jwks_uri": "https://a/k"}),
        json!({"issuer": "https://a", "jwks_uri": "http://a/k"}),
    ] {
        assert!(
            JwtKeys::discovered_url("https://a", document.to_string().as_bytes()).is_err(),
            "{document}"
        );
    }
}

fn mapping() -> JwtConfig {
    config(
        json!({"ClaimMappings": {"/app/name": "app", "n": "n", "team": "team"}, "ListClaimMappings": {"groups": "groups", "n": "ns"}}),
    )
}

fn identity(app: &str) -> LoginIdentity {
    LoginIdentity::Jwt(
        mapping()
            .accept(
                &json!({"iat": 10_000, "app": {"name": app}, "n": 7, "groups": ["ops", "dev"]}),
                NOW,
            )
            .unwrap(),
    )
}

fn rule(
    selector: &str,
    bind_type: BindType,
    name: &str,
    variable: Option<&str>,
) -> BindingRuleSpec {
    let (selector, bind_name, bind_variable) = (
        selector.to_owned(),
        name.to_owned(),
        variable.map(str::to_owned),
    );
    BindingRuleSpec {
        method: String::new(),
        description: String::new(),
        selector,
        bind_type,
        bind_name,
        bind_variable,
    }
}

#[test]
fn selectors_see_values_and_lists_and_an_absent_claim_matches_no_pattern() {
    for (selector, matches) in [
        ("value.app == Web and value.n == 7 and 7 in list.ns", true),
        (
            "app in value and team not in value and groups in list",
            true,
        ),
        ("ops in list.groups and list.other is empty", true),
        ("op in list.groups or ops in list.other", false),
        ("value.app matches `^W`", true),
        ("value.team matches `^admin$`", false),
    ] {
        assert_eq!(
            identity("Web").matches(selector).unwrap(),
            matches,
            "{selector}"
        );
    }
}

#[test]
fn matching_rules_bind_their_interpolated_names() {
    let rules = [
        rule("", BindType::Service, "${value.app}", None),
        rule("", BindType::Node, "n${ value.n }", None),
        rule("", BindType::Role, "r-${value.team}", None),
        rule("team in value", BindType::Role, "never", None),
        rule("", BindType::Policy, "apps/${value.app}", None),
        rule(
            "",
            BindType::TemplatedPolicy,
            "builtin/service",
            Some("t-${value.app}"),
        ),
    ];
    assert!(
        rules
            .iter()
            .all(|rule| check_rule(rule, &MethodConfig::Jwt(mapping())).is_ok())
    );
    let links = bind(&rules, &identity("Web"), "dc7").unwrap();
    let templates = links
        .identities
        .iter()
        .chain(&links.templated)
        .map(|one| format!("{:?} {} {:?}", one.template, one.name, one.datacenters));
    let names: Vec<String> = templates
        .chain(
            links
                .roles
                .iter()
                .chain(&links.policies)
                .map(|link| link.name.clone()),
        )
        .collect();
    assert_eq!(
        names,
        [
            "Service web []",
            r#"Node n7 ["dc7"]"#,
            "Service t-web []",
            "r-",
            "apps/web"
        ]
    );
    assert!(
        bind(&rules, &identity("a\" {"), "dc7")
            .unwrap_err()
            .contains("invalid name")
    );
    for (wrong, why) in [
        (
            rule("serviceaccount.name == a", BindType::Role, "r", None),
            "Selector",
        ),
        (
            rule("", BindType::Role, "${value.other}", None),
            "no variable",
        ),
        (rule("", BindType::Role, "${value.app", None), "not closed"),
        (rule("", BindType::Role, "a/b", None), "invalid name"),
        (rule("", BindType::Role, "r", Some("v")), "BindVars"),
        (
            rule("", BindType::TemplatedPolicy, "builtin/node", None),
            "BindVars.Name",
        ),
    ] {
        assert!(
            check_rule(&wrong, &MethodConfig::Jwt(mapping()))
                .unwrap_err()
                .contains(why),
            "{wrong:?}"
        );
    }
}

#[test]
fn only_an_authenticated_service_account_passes_a_review() {
    let review = |is_authenticated: bool, user: &str| {
        ServiceAccount::of_review(
            json!({"status": {"authenticated": is_authenticated, "user": {"username": user}}})
                .to_string()
                .as_bytes(),
        )
    };
    assert_eq!(
        review(true, "system:serviceaccount:shop:web.v2")
            .unwrap()
            .name,
        "web.v2"
    );
    assert!(review(false, "system:serviceaccount:shop:web").is_err());
    for user in [
        "alice",
        "system:node:a:b",
        "system:serviceaccount:a:b:c",
        "system:serviceaccount:..:b",
    ] {
        assert!(review(true, user).is_err(), "{user}");
    }
}
