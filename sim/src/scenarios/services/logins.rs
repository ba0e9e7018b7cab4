//! T7: an issuer rotates its keys and goes down. A login succeeds exactly if the issuer last vouched for its JWT.

use super::{rng, wait};
use crate::harness::script::{insist, plan, request, respond_once};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_runtime::{Runtime, TcpListener};
use serde_json::{Value, json};
use sim_record::{HostId, SUPERVISOR};
use sim_world::{self as world, runtime::Sim};
use std::io;
use std::sync::Mutex;

const SERVER: HostId = HostId(1);
const CLIENT: HostId = HostId(11);
/// A CA, and three public keys, each with a JWT for `web` that it has signed.
const ISSUER: &str = include_str!("issuer.json");
const ROUNDS: u64 = 4;
/// In seconds, just above the leader's limits on the age of keys and on the rate of fetches.
const KEY_AGE: u64 = 301;
const FETCH_INTERVAL: u64 = 6;

/// The signers that the issuer vouches for; `None` while it is down.
type PublishedSigners = Mutex<Option<Vec<Value>>>;

/// Logs in by a JWK Set, by OIDC discovery and by Kubernetes.
pub async fn logins() -> Findings {
    world::with(|w| w.with_acls = true);
    let (_cluster, published) = (
        Cluster::<RealAgent>::start(&plan(&[SERVER], &[CLIENT], &[])),
        PublishedSigners::default(),
    );
    let ending = tokio::select! {
        biased;
        Err(error) = serve(&published) => Err(error.to_string()),
        ending = log_in(&published) => ending,
    };
    Findings::of_script("T7-issuer-decides", ending)
}

fn issuer_url() -> String {
    format!("http://{}", SUPERVISOR.addr(80))
}

async fn create_methods(issuer: &Value) -> Result<[&'static str; 3], String> {
    let jwt = |source: &str| {
        json!({
            source: issuer_url(), "BoundAudiences": ["muster"], "ClaimMappings": {"sub": "sub"}, "ListClaimMappings": {"groups": "groups"},
        })
    };
    let reviewer = json!({"Host": issuer_url(), "CACert": issuer["ca"], "ServiceAccountJWT": issuer["signers"][0]["jwt"]});
    let methods = [
        (
            "jwks",
            "jwt",
            jwt("JWKSURL"),
            "ops in list.groups",
            "${value.sub}",
        ),
        ("oidc", "jwt", jwt("OIDCDiscoveryURL"), "", "${value.sub}"),
        (
            "k8s",
            "kubernetes",
            reviewer,
            "serviceaccount.namespace == ops",
            "${serviceaccount.name}",
        ),
    ];
    for (name, kind, config, selector, bound) in &methods {
        insist(
            CLIENT,
            Method::PUT,
            "/v1/acl/auth-method",
            &json!({"Name": name, "Type": kind, "Config": config}),
        )
        .await?;
        let rule = json!({"AuthMethod": name, "Selector": selector, "BindType": "service", "BindName": bound});
        insist(CLIENT, Method::PUT, "/v1/acl/binding-rule", &rule).await?;
    }
    Ok(methods.map(|(name, ..)| name))
}

async fn log_in(published: &PublishedSigners) -> Result<u64, String> {
    let issuer: Value = serde_json::from_str(ISSUER).expect("it is JSON");
    let (methods, signers) = (
        create_methods(&issuer).await?,
        issuer["signers"].as_array().expect("a list"),
    );
    let (mut rng, mut vouched) = (rng(), Vec::new());
    for _ in 0..ROUNDS {
        let is_up = rng.chance(700_000);
        let next: Vec<Value> = if is_up {
            signers
                .iter()
                .filter(|_| rng.chance(600_000))
                .cloned()
                .collect()
        } else {
            vouched.clone()
        };
        *published.lock().expect("no panic while held") = is_up.then(|| next.clone());
        // A new key must work at once. A withdrawn one may work until it is too old.
        if !is_up || vouched.iter().any(|signer| !next.contains(signer)) {
            wait(KEY_AGE).await;
        }
        vouched = next;
        for signer in signers {
            wait(FETCH_INTERVAL).await;
            for method in methods {
                let (status, token) = request(
                    CLIENT,
                    Method::POST,
                    "acl/login",
                    &json!({"AuthMethod": method, "BearerToken": signer["jwt"]}),
                )
                .await?;
                let is_valid = vouched.contains(signer) && (is_up || method != "k8s");
                if (status == 200) != is_valid
                    || is_valid && token["ServiceIdentities"][0]["ServiceName"] != "web"
                {
                    return Err(format!(
                        "a login at {method} by {} is valid: {is_valid}; it gets {status} {token}",
                        signer["jwk"]["kid"]
                    ));
                }
            }
        }
    }
    Ok(ROUNDS)
}

async fn serve(published: &PublishedSigners) -> io::Result<()> {
    let listener = Sim::tcp_listen(SUPERVISOR.addr(80)).await?;
    loop {
        let stream = listener.accept().await?.0;
        let signers = published.lock().expect("no panic while held").clone();
        respond_once(
            stream,
            if signers.is_some() { 200 } else { 503 },
            0,
            move |request| {
                let signers = signers.unwrap_or_default();
                let is_known = signers
                    .iter()
                    .any(|signer| request.contains(&signer["jwt"].to_string()));
                // One document serves as the JWK Set, the discovery document and the token review.
                json!({
                    "keys": signers.iter().map(|signer| &signer["jwk"]).collect::<Vec<_>>(), "issuer": issuer_url(), "jwks_uri": issuer_url(),
                    "status": {"authenticated": is_known, "user": {"username": "system:serviceaccount:ops:web"}},
                })
            },
        );
    }
}
