//! The auth method `kubernetes`: the API server reviews a service account's token.

use super::keys::document;
use super::{LoginError, MAX_BEARER_BYTES};
use http::Method;
use muster_join::discover::{CloudRequest, RequestBody};
use muster_model::{Secret, quote};
use serde_json::{Map, Value, json};

/// The annotation of a service account that replaces its name.
const NAME_ANNOTATION: &str = "consul.hashicorp.com/service-name";

/// How to reach the Kubernetes API.
#[derive(Debug, Clone)]
pub struct KubernetesConfig {
    pub(super) host: String,
    /// The API server's CAs in PEM.
    pub ca: String,
    /// A token that may create token reviews and read service accounts.
    pub(super) reviewer: Secret,
}

/// A Kubernetes service account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccount {
    /// `serviceaccount.namespace`.
    pub namespace: String,
    /// `serviceaccount.name`.
    pub name: String,
    /// `serviceaccount.uid`.
    pub uid: String,
}

impl KubernetesConfig {
    /// The `TokenReview` of `bearer`. Fails unless that looks like a JWT.
    pub fn review(&self, bearer: &Secret) -> Result<CloudRequest, LoginError> {
        check_shape(bearer)?;
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": bearer.reveal()}});
        let request = self
            .request(Method::POST, "apis/authentication.k8s.io/v1/tokenreviews")
            .header("content-type", "application/json");
        Ok(CloudRequest {
            body: RequestBody::Json(review),
            ..request
        })
    }

    /// The request for the object of `account`.
    pub fn lookup(&self, account: &ServiceAccount) -> CloudRequest {
        self.request(
            Method::GET,
            &format!(
                "api/v1/namespaces/{}/serviceaccounts/{}",
                account.namespace, account.name
            ),
        )
    }

    fn request(&self, method: Method, path: &str) -> CloudRequest {
        CloudRequest::new(method, format!("{}/{path}", self.host)).header(
            "authorization",
            format!("Bearer {}", self.reviewer.reveal()),
        )
    }
}

impl ServiceAccount {
    /// Reads the response to [`KubernetesConfig::review`].
    pub fn of_review(body: &[u8]) -> Result<ServiceAccount, LoginError> {
        let review = document(body).map_err(LoginError::Unavailable)?;
        let text = |pointer: &str| {
            review
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let (error, user) = (text("/status/error"), text("/status/user/username"));
        if review["status"]["authenticated"] != true || !error.is_empty() {
            return Err(LoginError::Rejected(
                format!("Kubernetes rejects the bearer token. {error}")
                    .trim_end()
                    .to_owned(),
            ));
        }
        // Both become segments of a URL.
        let is_name = |name: &str| {
            name.split('.')
                .all(|label| !label.is_empty() && muster_state::acl::is_plain_name(label))
        };
        match user
            .strip_prefix("system:serviceaccount:")
            .and_then(|rest| rest.split_once(':'))
        {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => Ok(ServiceAccount {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                uid: text("/status/user/uid").to_owned(),
            }),
            _ => Err(LoginError::Rejected(format!(
                "the Kubernetes user {} is not a service account",
                quote(user)
            ))),
        }
    }

    /// Applies the response to [`KubernetesConfig::lookup`].
    pub fn annotated(self, body: &[u8]) -> Result<ServiceAccount, LoginError> {
        let object = document(body).map_err(LoginError::Unavailable)?;
        Ok(ServiceAccount {
            name: object["metadata"]["annotations"][NAME_ANNOTATION]
                .as_str()
                .map_or(self.name, str::to_owned),
            ..self
        })
    }
}

/// Rejects what is not a JWT. Only the API server can verify one.
pub(super) fn check_shape(token: &Secret) -> Result<(), LoginError> {
    let token = token.reveal();
    match token.len() <= MAX_BEARER_BYTES
        && jsonwebtoken::dangerous::insecure_decode_claims::<Map<String, Value>>(token).is_ok()
    {
        true => Ok(()),
        false => Err(LoginError::Rejected(format!(
            "the bearer token must be a JWT of at most {MAX_BEARER_BYTES} bytes"
        ))),
    }
}
