//! Auth methods, with issuers on loopback.

use super::{Agent, CLOSED, ROOT, Site, client, column, server, string, text};
use crate::process::auto_join::mock::{CERTIFICATES, MockCloud};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// A public key as `pem` and `jwk`, and a `token` for the subject `web`.
pub(in crate::process) fn sample(algorithm: &str) -> Value {
    serde_json::from_str::<Value>(include_str!("../../tls/jwt.json")).expect("JSON")[algorithm]
        .take()
}

fn authority(file: &str) -> String {
    fs::read_to_string(format!("{CERTIFICATES}/{file}.pem")).expect("a certificate")
}

impl Agent {
    fn add_method(&self, name: &str, kind: &str, config: &Value, service: &str) {
        self.must(
            ROOT,
            "PUT /v1/acl/auth-method",
            &json!({"Name": name, "Type": kind, "Config": config}),
        );
        self.must(
            ROOT,
            "PUT /v1/acl/binding-rule",
            &json!({"AuthMethod": name, "BindType": "service", "BindName": service}),
        );
    }

    #[track_caller]
    fn logs_in(&self, method: &str, algorithm: &str, status: u16, part: &str) {
        let body =
            json!({"AuthMethod": method, "BearerToken": sample(algorithm)["token"]}).to_string();
        let answer = self.ask("an-old-token", "POST /v1/acl/login", &body);
        assert!(
            answer.status == status && text(&answer.body).contains(part),
            "{} {}",
            answer.status,
            text(&answer.body)
        );
    }
}

#[test]
fn a_login_gets_what_its_rules_bind_until_it_or_its_method_ends() {
    let site = Site::new("acl-login");
    let (server, agent) = (server(&site, &[]), client(&site, 2, &[CLOSED]));
    let (file, bearer) = (
        |name: &str| site.folder.join(name).display().to_string(),
        string(&sample("RS256")["token"]),
    );
    fs::write(file("jwt"), &bearer).expect("written");
    let config =
        json!({"JWTValidationPubKeys": [sample("RS256")["pem"]], "ClaimMappings": {"sub": "app"}});
    agent.prints(
        ROOT,
        "acl auth-method create -name=m -type=jwt -config",
        &[&config.to_string()],
    );
    assert_eq!(
        column(
            &agent.prints(
                ROOT,
                "acl auth-method update -name=m -max-token-ttl=48h",
                &[]
            ),
            "MaxTokenTTL:"
        ),
        "48h0m0s"
    );
    let rule = column(
        &agent.prints(
            ROOT,
            "acl binding-rule create -method=m -bind-name=${value.app} -selector=value.app==db",
            &[],
        ),
        "ID:",
    );
    agent.logs_in("m", "RS256", 403, "no binding rule");
    agent.prints(
        ROOT,
        "acl binding-rule update -selector=value.app==web -id",
        &[&rule[..8]],
    );
    agent.logs_in("m", "ES256", 403, "no known key");
    agent.logs_in("other", "RS256", 403, "not found");
    assert!(
        agent
            .run(
                ROOT,
                "acl binding-rule create -method=m -bind-name=${value.ap}",
                &[]
            )
            .1
            .contains(r#"no variable "value.ap""#)
    );
    assert_eq!(
        agent.prints(ROOT, "acl binding-rule list -method=other", &[]),
        ""
    );

    let login = || {
        agent.prints(
            "",
            "login -method=m -meta=pod=a -bearer-token-file",
            &[&file("jwt"), "-token-sink-file", &file("sink")],
        );
        fs::read_to_string(file("sink")).expect("a token")
    };
    let registers = |token: &str, name: &str| {
        agent
            .ask(
                token,
                "PUT /v1/agent/service/register",
                &json!({"Name": name}).to_string(),
            )
            .status
    };
    let (first, second) = (login(), login());
    assert_eq!(
        fs::metadata(file("sink"))
            .expect("a file")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert_eq!(
        [registers(&first, "web"), registers(&first, "db")],
        [200, 403]
    );
    let token = agent.must(&first, "GET /v1/acl/token/self?stale", &Value::Null);
    assert!(
        token["AuthMethod"] == "m" && token["Local"] == true && token["ExpirationTime"].is_string(),
        "{token}"
    );
    assert_eq!(
        token["Description"],
        r#"token created via login: {"pod":"a"}"#
    );
    assert!(
        agent
            .prints(
                ROOT,
                "acl token update -description=d -id",
                &[&string(&token["AccessorID"])]
            )
            .contains("Auth Method:      m")
    );
    assert_eq!(
        agent
            .must(ROOT, "GET /v1/acl/tokens?authmethod=m", &Value::Null)
            .as_array()
            .map(Vec::len),
        Some(2)
    );
    assert!(
        agent
            .run(ROOT, "logout", &[])
            .1
            .contains("not made by a login")
    );
    agent.prints(&first, "logout", &[]);
    assert_eq!(
        [registers(&first, "web"), registers(&second, "web")],
        [403, 200]
    );

    server.prints(ROOT, "snapshot save", &[&file("archive")]);
    agent.prints(ROOT, "acl auth-method delete -name=m", &[]);
    assert_eq!(
        (
            registers(&second, "web"),
            agent.prints(ROOT, "acl binding-rule list", &[])
        ),
        (403, String::new())
    );
    server.prints(ROOT, "snapshot restore -revive-tokens", &[&file("archive")]);
    agent.prints(&second, "logout", &[]);
    assert_eq!(registers(&login(), "web"), 200);
    assert!(!(server.said() + &agent.said()).contains(&bearer));
}

#[test]
#[ignore = "long tier"]
fn keys_are_cached_and_fetched_again_at_a_limited_rate() {
    let site = Site::new("acl-jwks");
    let server = server(&site, &[]);
    let keys = |algorithm| json!({"keys": [sample(algorithm)["jwk"]]}).to_string();
    let discovery = json!({"issuer": "URL", "jwks_uri": "URL/keys"}).to_string();
    let issuer = MockCloud::start(
        "https",
        vec![
            (&["/keys"], 203, keys("RS256")),
            (&["/keys"], 200, keys("ES256")),
            (&["/.well-known/openid-configuration"], 200, discovery),
        ],
    );
    let (url, fetches) = (format!("{}/keys", issuer.url), || {
        issuer.requests.lock().expect("no panic").len() as u64
    });
    server.add_method(
        "m",
        "jwt",
        &json!({"JWKSURL": url, "JWKSCACert": authority("authority")}),
        "web",
    );
    let began = std::time::Instant::now();
    for (algorithm, expected) in [("RS256", 1), ("RS256", 1), ("ES256", 2), ("ES256", 2)] {
        server.logs_in("m", algorithm, 200, "web");
        assert_eq!(fetches(), expected);
    }
    (0..20).for_each(|_| server.logs_in("m", "RS256", 403, "no known key"));
    assert!(
        fetches() <= 3 + began.elapsed().as_secs() / 5,
        "{}",
        fetches()
    );

    server.add_method(
        "m",
        "jwt",
        &json!({"JWKSURL": url, "JWKSCACert": authority("next_authority")}),
        "web",
    );
    server.logs_in("m", "ES256", 500, "cannot fetch the issuer's keys");
    // The claims are read only after the discovered key has verified them.
    server.add_method(
        "m",
        "jwt",
        &json!({"OIDCDiscoveryURL": issuer.url, "OIDCDiscoveryCACert": authority("authority")}),
        "web",
    );
    server.logs_in("m", "ES256", 403, "iss null is not the OIDCDiscoveryURL");
}

#[test]
fn kubernetes_reviews_the_token_and_may_rename_the_account() {
    let site = Site::new("acl-kubernetes");
    let server = server(&site, &[]);
    let (reviewer, bearer) = (
        string(&sample("EdDSA")["token"]),
        string(&sample("RS256")["token"]),
    );
    let authorized = |parts: [&str; 2]| {
        &*[parts[0], parts[1], &format!("Bearer {reviewer}")]
            .map(|part| &*part.to_owned().leak())
            .to_vec()
            .leak()
    };
    let review = "POST /apis/authentication.k8s.io/v1/tokenreviews";
    let known = json!({"status": {"authenticated": true, "user": {"username": "system:serviceaccount:shop:sa", "uid": "u1"}}});
    let account =
        json!({"metadata": {"annotations": {"consul.hashicorp.com/service-name": "cart"}}});
    let rules = vec![
        (authorized([review, &bearer]), 201, known.to_string()),
        (
            authorized([review, ""]),
            201,
            json!({"status": {"error": "it has expired"}}).to_string(),
        ),
        (
            authorized(["GET /api/v1/namespaces/shop/serviceaccounts/sa ", ""]),
            200,
            account.to_string(),
        ),
    ];
    let config = json!({"Host": MockCloud::start("https", rules).url, "CACert": authority("authority"), "ServiceAccountJWT": reviewer});
    server.add_method(
        "k",
        "kubernetes",
        &config,
        "${serviceaccount.namespace}-${serviceaccount.name}-${serviceaccount.uid}",
    );
    server.logs_in("k", "RS256", 200, "shop-cart-u1");
    server.logs_in("k", "ES256", 403, "it has expired");
    let read = |token: &str| {
        server.must(token, "GET /v1/acl/auth-method/k", &Value::Null)["Config"].take()
    };
    assert_eq!(read(ROOT), config);
    assert_eq!(
        read(&server.token(r#"acl = "read""#).secret)["ServiceAccountJWT"],
        "<hidden>"
    );
    server.prints(
        ROOT,
        "acl auth-method update -name=k -kubernetes-service-account-jwt",
        &[&bearer],
    );
    server.logs_in("k", "RS256", 500, "status 403");
}
