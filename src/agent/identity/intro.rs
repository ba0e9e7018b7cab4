//! The JWTs by which `auto_config` admits client agents.

use crate::cluster::access::JwtValidator;
use muster_acl::PolicyTemplate;
use muster_config::Config;
use muster_login::{JwtConfig, LoginIdentity, MappedClaims};
use muster_model::{NodeName, Secret};
use muster_runtime::Runtime;
use std::sync::Arc;

/// Verifies the JWTs of `auto_config`.
pub struct IntroVerifier {
    validator: Arc<JwtValidator>,
    assertions: Vec<String>,
}

impl IntroVerifier {
    /// The verifier for `auto_config.authorization`; `None` if that is not set. An error says why it is invalid.
    pub fn of(config: &Config) -> Result<Option<IntroVerifier>, String> {
        let Some(authorizer) = &config.identity.authorizer else {
            return Ok(None);
        };
        let invalid = |why| format!("auto_config.authorization.static: {why}");
        let validator = JwtValidator::new(
            JwtConfig::from_json(&authorizer.method.to_string()).map_err(invalid)?,
        );
        for assertion in &authorizer.claim_assertions {
            holds(assertion, &MappedClaims::default(), "node").map_err(invalid)?;
        }
        Ok(Some(IntroVerifier {
            validator,
            assertions: authorizer.claim_assertions.clone(),
        }))
    }

    pub(super) async fn verify<R: Runtime>(
        &self,
        token: &Secret,
        node: &NodeName,
    ) -> Result<(), String> {
        // The name becomes part of a selector, so it must not be able to close a string there.
        check_name(node)?;
        let claims = self
            .validator
            .verify::<R>(token)
            .await
            .map_err(|why| format!("the JWT is not accepted: {why}"))?;

        // Consul uses the name in lower case, and 0.3.0 as it is spelled. Both are the same node.
        let failed_for = |name: &str| {
            self.assertions
                .iter()
                .find(|assertion| holds(assertion, &claims, name) != Ok(true))
        };
        let failed = failed_for(node.as_str()).and(failed_for(&node.as_str().to_lowercase()));
        failed.map_or(Ok(()), |assertion| {
            Err(format!(
                "the JWT fails the claim assertion {assertion:?} for node {node}"
            ))
        })
    }
}

fn holds(assertion: &str, claims: &MappedClaims, node: &str) -> Result<bool, String> {
    let selector = assertion
        .replace("${node}", node)
        .replace("${segment}", "")
        .replace("${partition}", "default");
    let verdict = match selector.contains("${") {
        true => Err("the variables are ${node}, ${segment} and ${partition}".to_owned()),
        false => LoginIdentity::Jwt(claims.clone())
            .matches(&selector)
            .map_err(|error| error.to_string()),
    };
    verdict.map_err(|why| format!("claim_assertions {assertion:?}: {why}"))
}

pub(super) fn check_name(node: &NodeName) -> Result<(), String> {
    PolicyTemplate::Node
        .check_name(node.as_str())
        .map_err(|rule| {
            format!(
                "node_name {:?} cannot have a node identity. {rule}",
                node.as_str()
            )
        })
}
