//! `provider=aws`: the region, the SDKs' chain of credentials, and the lookups in EC2 and ECS.

use super::{read, read_if_present, read_in_home, run_line, setting};
use crate::cluster::cloud_client::CloudClient;
use http::Method;
use muster_config::CloudQuery;
use muster_join::discover::aws_profile::{AwsProfile, profiles};
use muster_join::discover::{AwsCredentials, CloudRequest, aws, base_url};
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::path::Path;

/// The maximum length of a chain of `source_profile`.
const MAX_ROLES: usize = 8;

/// The state of one lookup.
struct AwsLookup<'a, R> {
    query: &'a CloudQuery,
    shell: &'a str,
    client: CloudClient<R>,
    profiles: BTreeMap<String, AwsProfile>,
    region: String,
    /// The IMDSv2 session token, once it was requested. `Some(None)` falls back to IMDSv1.
    session: Option<Option<String>>,
}

pub(super) async fn hosts<R: Runtime>(
    query: &CloudQuery,
    shell: &str,
) -> Result<Vec<String>, String> {
    let (config, keys) = (
        shared_file::<R>("AWS_CONFIG_FILE", ".aws/config"),
        shared_file::<R>("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
    );
    let profiles = profiles(&config.await?, &keys.await?);
    let mut lookup = AwsLookup::<R> {
        query,
        shell,
        client: CloudClient::new(),
        profiles,
        region: String::new(),
        session: None,
    };
    let profile = setting::<R>(None, &["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
    lookup.region = lookup
        .find_region(profile.as_deref().unwrap_or("default"))
        .await
        .map_err(|why| format!("no region is set, and {why}"))?;
    let credentials = lookup.credentials(profile.as_deref()).await?;

    let service = if query.value("service") == Some("ecs") {
        "ecs"
    } else {
        "ec2"
    };
    let base = lookup.endpoint("endpoint", service);
    let AwsLookup {
        mut client, region, ..
    } = lookup;
    let sign = |request| credentials.sign(request, &region, service, R::wall());
    if service == "ec2" {
        return client
            .list_signed(aws::instances(&base, query), &sign)
            .await;
    }
    let clusters = match query.value("ecs_cluster") {
        Some(cluster) => vec![cluster.to_owned()],
        None => client.list_signed(aws::clusters(&base), &sign).await?,
    };
    let mut hosts = Vec::new();
    for cluster in clusters {
        let tasks = client
            .list_signed(aws::tasks(&base, query, &cluster), &sign)
            .await?;
        for tasks in tasks.chunks(aws::MAX_TASKS) {
            hosts.extend(
                client
                    .list_signed(aws::task_addresses(&base, query, &cluster, tasks), &sign)
                    .await?,
            );
        }
    }
    Ok(hosts)
}

/// As in the SDKs, a missing file is empty.
async fn shared_file<R: Runtime>(variable: &str, in_home: &str) -> Result<String, String> {
    Ok(match R::variable(variable) {
        Some(path) => read_if_present::<R>(Path::new(&path))
            .await?
            .unwrap_or_default(),
        None => read_in_home::<R>(in_home).await?.unwrap_or_default().1,
    })
}

fn key_of(
    id: Option<String>,
    secret: Option<String>,
    token: Option<String>,
) -> Option<AwsCredentials> {
    Some(AwsCredentials {
        id: id?,
        secret: secret?,
        token,
    })
}

fn key_of_environment<R: Runtime>() -> Option<AwsCredentials> {
    let (id, secret) = (
        ["AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY"],
        ["AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY"],
    );
    key_of(
        setting::<R>(None, &id),
        setting::<R>(None, &secret),
        setting::<R>(None, &["AWS_SESSION_TOKEN"]),
    )
}

fn is_set<R: Runtime>(variable: &str) -> bool {
    R::variable(variable).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

impl<R: Runtime> AwsLookup<'_, R> {
    fn endpoint(&self, key: &str, service: &str) -> String {
        let given = setting::<R>(
            self.query.value(key),
            &[
                &format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase()),
                "AWS_ENDPOINT_URL",
            ],
        );
        given.map_or_else(
            || {
                aws::endpoint(
                    service,
                    &self.region,
                    is_set::<R>("AWS_USE_DUALSTACK_ENDPOINT"),
                )
            },
            |url| base_url(&url, ""),
        )
    }

    async fn find_region(&mut self, profile: &str) -> Result<String, String> {
        let given = setting::<R>(
            self.query.value("region"),
            &["AWS_REGION", "AWS_DEFAULT_REGION"],
        );
        if let Some(region) = given {
            return Ok(region);
        }
        if let Some(task) = R::variable("ECS_CONTAINER_METADATA_URI_V4") {
            return self
                .client
                .fetch(
                    &CloudRequest::new(Method::GET, format!("{task}/task")),
                    aws::region,
                )
                .await;
        }
        // Consul looks in the instance's own region, whatever a profile says.
        let own = self
            .metadata("dynamic/instance-identity/document")
            .await
            .and_then(|document| aws::region(document.as_bytes()));
        own.or_else(|why| {
            self.profiles
                .get(profile)
                .and_then(|profile| profile.get("region"))
                .cloned()
                .ok_or(why)
        })
    }

    async fn credentials(&mut self, profile: Option<&str>) -> Result<AwsCredentials, String> {
        let value = |key| self.query.value(key).map(str::to_owned);
        if let Some(key) = key_of(
            value("access_key_id"),
            value("secret_access_key"),
            value("session_token"),
        )
        .or_else(key_of_environment::<R>)
        {
            return Ok(key);
        }
        if let Some((file, role)) =
            R::variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(R::variable("AWS_ROLE_ARN"))
        {
            return self
                .of_web_identity(
                    &file,
                    &role,
                    R::variable("AWS_ROLE_SESSION_NAME").as_deref(),
                )
                .await;
        }
        if let Some(name) =
            profile.filter(|name| !self.profiles.contains_key(*name) && *name != "default")
        {
            return Err(format!(
                "AWS_PROFILE names the profile {name:?}, which is in neither ~/.aws/config nor ~/.aws/credentials"
            ));
        }
        let name = profile.unwrap_or("default");
        match self
            .of_profile(name)
            .await
            .map_err(|why| format!("profile {name:?}: {why}"))?
        {
            Some(key) => Ok(key),
            None => self.of_host().await.map_err(|why| {
                format!("no credentials in the entry, the environment or ~/.aws, and {why}")
            }),
        }
    }

    /// Follows `source_profile` to a profile with credentials, then assumes the roles on the way back.
    async fn of_profile(&mut self, name: &str) -> Result<Option<AwsCredentials>, String> {
        let (mut name, mut roles) = (name.to_owned(), Vec::<AwsProfile>::new());
        let mut key = loop {
            let profile = self.profiles.get(&name).cloned().unwrap_or_default();
            let value = |key: &str| profile.get(key).cloned();
            let own = key_of(
                value("aws_access_key_id"),
                value("aws_secret_access_key"),
                value("aws_session_token"),
            );
            match (own, value("role_arn")) {
                (Some(own), role) if role.is_none() || !roles.is_empty() => break own,
                (_, Some(_)) if roles.len() == MAX_ROLES => {
                    return Err(format!(
                        "source_profile leads through more than {MAX_ROLES} roles"
                    ));
                }
                (_, Some(role)) => {
                    if let Some(file) = value("web_identity_token_file") {
                        break self
                            .of_web_identity(&file, &role, value("role_session_name").as_deref())
                            .await?;
                    }
                    roles.push(profile.clone());
                    match (
                        value("source_profile"),
                        value("credential_source").as_deref(),
                    ) {
                        (Some(source), _) => name = source,
                        (None, Some("Environment")) => {
                            break key_of_environment::<R>()
                                .ok_or("AWS_ACCESS_KEY_ID is not set")?;
                        }
                        (None, Some(_)) => break self.of_host().await?,
                        (None, None) => {
                            return Err(
                                "role_arn needs source_profile or credential_source".to_owned()
                            );
                        }
                    }
                }
                (_, None) => match value("credential_process") {
                    Some(line) => {
                        break aws::json_credentials(
                            run_line::<R>(&line, self.shell).await?.as_bytes(),
                        )?;
                    }
                    None if profile.keys().any(|key| key.starts_with("sso_")) => {
                        return Err("SSO is not supported: set credential_process to 'aws configure export-credentials'".to_owned());
                    }
                    None if roles.is_empty()
                        && !profile.keys().any(|key| key.contains("access_key")) =>
                    {
                        return Ok(None);
                    }
                    None => {
                        return Err(format!(
                            "{name:?} needs both aws_access_key_id and aws_secret_access_key"
                        ));
                    }
                },
            }
        };
        for role in roles.iter().rev() {
            let value = |key: &str| role.get(key).map(String::as_str);
            let (base, arn) = (
                self.endpoint("token_endpoint", "sts"),
                value("role_arn").unwrap_or_default(),
            );
            let request = aws::assume_role(
                &base,
                arn,
                value("role_session_name"),
                None,
                value("external_id"),
            );
            key = self
                .client
                .fetch(
                    &key.sign(request, &self.region, "sts", R::wall()),
                    aws::role_credentials,
                )
                .await?;
        }
        Ok(Some(key))
    }

    async fn of_web_identity(
        &mut self,
        file: &str,
        role: &str,
        session: Option<&str>,
    ) -> Result<AwsCredentials, String> {
        let token = read::<R>(Path::new(file)).await?;
        let request = aws::assume_role(
            &self.endpoint("token_endpoint", "sts"),
            role,
            session,
            Some(token.trim()),
            None,
        );
        self.client.fetch(&request, aws::role_credentials).await
    }

    /// The role of the ECS task or EKS pod, or else of the instance.
    async fn of_host(&mut self) -> Result<AwsCredentials, String> {
        let agent = self.query.value("metadata_endpoint").map_or_else(
            || "http://169.254.170.2".to_owned(),
            |url| base_url(url, ""),
        );
        let relative = R::variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{agent}{path}"));
        if let Some(url) = relative.or_else(|| R::variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
            let token = match R::variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
                Some(file) => Some(read::<R>(Path::new(&file)).await?),
                None => R::variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            };
            let mut request = CloudRequest::new(Method::GET, url);
            request
                .headers
                .extend(token.map(|token| ("authorization", token.trim().to_owned())));
            return self.client.fetch(&request, aws::json_credentials).await;
        }
        let roles = self.metadata("meta-data/iam/security-credentials/").await?;
        let role = roles.lines().next().ok_or("the instance has no IAM role")?;
        aws::json_credentials(
            self.metadata(&format!("meta-data/iam/security-credentials/{role}"))
                .await?
                .as_bytes(),
        )
    }

    async fn metadata(&mut self, path: &str) -> Result<String, String> {
        if is_set::<R>("AWS_EC2_METADATA_DISABLED") {
            return Err("AWS_EC2_METADATA_DISABLED is true".to_owned());
        }
        let is_v6 = R::variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE")
            .is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6"));
        let given = setting::<R>(
            self.query.value("metadata_endpoint"),
            &["AWS_EC2_METADATA_SERVICE_ENDPOINT"],
        );
        let base = base_url(
            given.as_deref().unwrap_or(if is_v6 {
                "http://[fd00:ec2::254]"
            } else {
                "http://169.254.169.254"
            }),
            "/latest",
        );
        if self.session.is_none() {
            // With a hop limit of 1, the token's response never reaches a container. The SDKs then use IMDSv1 too.
            let request = CloudRequest::new(Method::PUT, format!("{base}/latest/api/token"));
            let token = self
                .client
                .probe(&request.header("x-aws-ec2-metadata-token-ttl-seconds", "300"))
                .await;
            self.session = Some(if is_set::<R>("AWS_EC2_METADATA_V1_DISABLED") {
                Some(token?)
            } else {
                token.ok()
            });
        }
        let mut request = CloudRequest::new(Method::GET, format!("{base}/latest/{path}"));
        request.headers.extend(
            self.session
                .clone()
                .flatten()
                .map(|token| ("x-aws-ec2-metadata-token", token)),
        );
        self.client
            .probe(&request)
            .await
            .map_err(|why| format!("the instance metadata is unavailable: {why}"))
    }
}
