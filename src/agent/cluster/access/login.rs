//! Auth methods on the leader: validates their writes, and turns a login into the command that creates its token.

use super::ClusterAcl;
use super::jwt::{ISSUER_TIMEOUT, JwtValidator};
use crate::cluster::cloud_client::CloudClient;
use crate::wire::Refusal;
use muster_acl::Denial;
use muster_login::{
    KubernetesConfig, LoginError, LoginIdentity, MethodConfig, ServiceAccount, bind, check_rule,
    token_description,
};
use muster_model::{AclId, Secret, quote};
use muster_runtime::{Runtime, RuntimeRng, timeout};
use muster_state::acl::{
    AclTables, AclWrite, AuthCommand, AuthMethodSpec, AuthTables, LoginRequest, TokenIds,
    VerifiedLogin,
};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Concurrent token reviews of one auth method. Further logins wait, within their timeout.
const MAX_REVIEWS: usize = 32;

/// The validators in use, by the configuration of their auth method.
pub(super) type MethodValidators = BTreeMap<Secret, Arc<MethodValidator>>;

pub(super) enum MethodValidator {
    Jwt(Arc<JwtValidator>),
    Kubernetes(KubernetesConfig, Semaphore),
}

impl MethodValidator {
    async fn identify<R: Runtime>(&self, bearer: &Secret) -> Result<LoginIdentity, LoginError> {
        let (config, reviews) = match self {
            MethodValidator::Jwt(validator) => {
                return validator.verify::<R>(bearer).await.map(LoginIdentity::Jwt);
            }
            MethodValidator::Kubernetes(config, reviews) => (config, reviews),
        };
        let (review, failed) = (config.review(bearer)?, |why: String| {
            LoginError::Unavailable(format!("cannot ask Kubernetes: {why}"))
        });
        let reviewed = async {
            let _permit = reviews.acquire().await;
            let mut client = CloudClient::<R>::trusting(&config.ca)
                .await
                .map_err(failed)?;
            let account =
                ServiceAccount::of_review(&client.send_briefly(&review).await.map_err(failed)?)?;
            let object = client
                .send_briefly(&config.lookup(&account))
                .await
                .map_err(failed)?;
            account.annotated(&object).map(LoginIdentity::Kubernetes)
        };
        timeout::<R, _>(ISSUER_TIMEOUT, Box::pin(reviewed))
            .await
            .map_err(|_| failed(format!("no response within {ISSUER_TIMEOUT:?}")))?
    }
}

impl<R: Runtime> ClusterAcl<'_, R> {
    /// Verifies a login against `acl`, which must be linearizable. A rejected one causes no log entry.
    pub async fn verify_login(
        &self,
        acl: AclTables,
        request: &LoginRequest,
    ) -> Result<AuthCommand, Refusal> {
        let missing = || {
            let message = format!(
                "{}: auth method {} not found",
                Denial::NotFound,
                quote(&request.method)
            );
            Refusal::from(Denial::Invalid(message))
        };
        let spec = &acl.auth().method(&request.method).ok_or_else(missing)?.spec;
        // An archive may have brought the auth method from the primary.
        self.check_locality(spec).map_err(Refusal::Refused)?;
        let description = token_description(&request.meta).map_err(Refusal::Refused)?;
        let validator = self.validator(acl.auth(), spec).map_err(Refusal::Refused)?;
        let identity =
            validator
                .identify::<R>(&request.bearer)
                .await
                .map_err(|error| match error {
                    LoginError::Unavailable(why) => Refusal::Full(why),
                    LoginError::Rejected(_) | LoginError::UnknownKey => {
                        Denial::Forbidden(error.to_string()).into()
                    }
                })?;
        let rules: Vec<_> = acl
            .auth()
            .rules_of(&spec.name)
            .map(|(_, rule)| rule.clone())
            .collect();
        let datacenter = self.router.config().datacenter.clone();
        // Selectors may have regular expressions to compile.
        let bound = R::spawn_blocking(move || {
            bind(
                rules.iter().map(|rule| &rule.spec),
                &identity,
                datacenter.as_str(),
            )
        })
        .await;
        let links = bound
            .map_err(|error| Refusal::Refused(error.to_string()))?
            .map_err(Denial::Forbidden)?;
        let [accessor, secret] =
            [(); 2].map(|()| AclId::from_random(RuntimeRng::<R>::new().random()));
        let ids = TokenIds {
            accessor,
            secret: Secret::new(&secret.to_string()),
        };
        let login = VerifiedLogin {
            ids,
            method: spec.name.clone(),
            verified_at: acl.auth().index(),
            description,
            links,
        };
        acl.links_of_login(&login)?;
        acl.has_room_for_login().map_err(Refusal::Refused)?;
        Ok(AuthCommand::IssueToken(login))
    }

    fn validator(
        &self,
        auth: &AuthTables,
        spec: &AuthMethodSpec,
    ) -> Result<Arc<MethodValidator>, String> {
        let mut validators = self
            .router
            .access()
            .validators
            .lock()
            .expect("no panic while held");
        if let Some(known) = validators.get(&spec.config) {
            return Ok(known.clone());
        }
        let validator = Arc::new(match MethodConfig::of(spec)? {
            MethodConfig::Jwt(config) => MethodValidator::Jwt(JwtValidator::new(config)),
            MethodConfig::Kubernetes(config) => {
                MethodValidator::Kubernetes(config, Semaphore::new(MAX_REVIEWS))
            }
        });
        let in_use: MethodValidators = auth
            .methods()
            .filter_map(|method| validators.remove_entry(&method.spec.config))
            .collect();
        *validators = in_use;
        validators.insert(spec.config.clone(), validator.clone());
        Ok(validator)
    }

    /// Validates what the state machine does not interpret, and fills in the fields that an update may omit.
    pub(super) fn prepare_auth_command(&self, command: &mut AuthCommand) -> Result<(), String> {
        let auth = self
            .router
            .raft()
            .map(|raft| raft.view().state.acl().auth().clone())
            .unwrap_or_default();
        match command {
            AuthCommand::SetMethod(spec) => {
                if let Some(old) = auth.method(&spec.name).filter(|_| spec.kind.is_empty()) {
                    spec.kind.clone_from(&old.spec.kind);
                }
                MethodConfig::of(spec)
                    .and_then(|_| self.check_locality(spec))
                    .map_err(|why| format!("Invalid Auth Method: {why}"))
            }
            AuthCommand::SetRule(write, spec) => {
                if let (AclWrite::Update(id), "") = (*write, spec.method.as_str()) {
                    spec.method.clone_from(
                        &auth
                            .rule(id)
                            .ok_or_else(|| format!("cannot find binding rule {id}"))?
                            .spec
                            .method,
                    );
                }
                let method = auth
                    .method(&spec.method)
                    .ok_or_else(|| format!("AuthMethod {} does not exist", quote(&spec.method)));
                let checked =
                    method.and_then(|method| check_rule(spec, &MethodConfig::of(&method.spec)?));
                checked.map_err(|why| format!("Invalid Binding Rule: {why}"))
            }
            AuthCommand::Login(_)
            | AuthCommand::DeleteMethod(_)
            | AuthCommand::DeleteRule(_)
            | AuthCommand::IssueToken(_)
            | AuthCommand::Logout(_) => Ok(()),
        }
    }

    fn check_locality(&self, spec: &AuthMethodSpec) -> Result<(), String> {
        match (
            spec.token_locality.as_str(),
            &self.router.config().federation.primary,
        ) {
            ("" | "local", _) | ("global", None) => Ok(()),
            ("global", Some(primary)) => Err(format!(
                "TokenLocality \"global\" is only allowed in the primary datacenter, {primary}"
            )),
            (other, _) => Err(format!(
                "TokenLocality {} must be local or global",
                quote(other)
            )),
        }
    }
}
