//! The providers that take a bearer token: where each finds its credentials, and which lists it reads.

use super::kube_client::{KubeClient, kube_access};
use super::{read, read_if_present, read_in_home, setting};
use crate::cluster::cloud_client::CloudClient;
use muster_config::CloudQuery;
use muster_join::discover::azure::AzureProof;
use muster_join::discover::kubeconfig::KubeAccess;
use muster_join::discover::{azure, base_url, google, hosting, json, kubernetes, required};
use muster_runtime::Runtime;
use std::path::{Path, PathBuf};

fn access_token(body: &[u8]) -> Result<String, String> {
    required(&json(body)?, "/access_token")
}

/// The API's base URL: `endpoint`, or the variable that the provider's own tools read, or `usual`.
fn endpoint<R: Runtime>(
    query: &CloudQuery,
    variables: &[&str],
    usual: &str,
    version: &str,
) -> String {
    base_url(
        setting::<R>(query.value("endpoint"), variables)
            .as_deref()
            .unwrap_or(usual),
        version,
    )
}

fn api_token<R: Runtime>(query: &CloudQuery, variables: &[&str]) -> Result<String, String> {
    setting::<R>(query.value("api_token"), variables)
        .ok_or_else(|| format!("no credentials: set api_token, or {}", variables[0]))
}

pub(super) async fn digitalocean<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let token = api_token::<R>(query, &["DIGITALOCEAN_TOKEN", "DIGITALOCEAN_ACCESS_TOKEN"])?;
    let base = endpoint::<R>(
        query,
        &["DIGITALOCEAN_API_URL"],
        "https://api.digitalocean.com",
        "/v2",
    );
    CloudClient::<R>::new()
        .list(hosting::droplets(&base, query, &token))
        .await
}

pub(super) async fn linode<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let (token, base) = (
        api_token::<R>(query, &["LINODE_TOKEN"])?,
        endpoint::<R>(query, &["LINODE_URL"], "https://api.linode.com", "/v4"),
    );
    let (mut client, mut hosts) = (CloudClient::<R>::new(), Vec::new());
    for id in client.list(hosting::linodes(&base, query, &token)).await? {
        hosts.extend(
            client
                .list(hosting::linode_address(&base, query, &token, &id))
                .await?,
        );
    }
    Ok(hosts)
}

pub(super) async fn hcloud<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let (token, mut client) = (
        api_token::<R>(query, &["HCLOUD_TOKEN"])?,
        CloudClient::<R>::new(),
    );
    let base = endpoint::<R>(
        query,
        &["HCLOUD_ENDPOINT"],
        "https://api.hetzner.cloud",
        "/v1",
    );
    let mut location = setting::<R>(query.value("location"), &["HCLOUD_LOCATION"]);
    if location.is_none()
        && let Some(name) = read_if_present::<R>(Path::new("/etc/hostname"))
            .await?
            .filter(|name| !name.trim().is_empty())
    {
        location = client
            .list(hosting::hetzner_location(&base, &token, name.trim()))
            .await?
            .pop();
    }
    client
        .list(hosting::hetzner_servers(&base, query, &token, location))
        .await
}

pub(super) async fn gce<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let mut client = CloudClient::<R>::new();
    let host =
        R::variable("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
    let metadata = query.value("metadata_endpoint").map_or_else(
        || format!("http://{host}"),
        |url| base_url(url, "/computeMetadata/v1"),
    );
    let file = match setting::<R>(
        query.value("credentials_file"),
        &["GOOGLE_APPLICATION_CREDENTIALS"],
    )
    .map(PathBuf::from)
    {
        Some(path) => Some((path.clone(), read::<R>(&path).await?)),
        None => read_in_home::<R>(".config/gcloud/application_default_credentials.json").await?,
    };
    let (token, project_of_file) = match file {
        Some((path, text)) => {
            let in_file = |why| format!("{}: {why}", path.display());
            let (file, url) = (
                json(text.as_bytes()).map_err(in_file)?,
                query.value("token_endpoint").map(|url| base_url(url, "")),
            );
            let request = google::token(&file, url.as_deref(), R::wall()).map_err(in_file)?;
            (
                client.fetch(&request, access_token).await?,
                required(&file, "/project_id").ok(),
            )
        }
        None => {
            let token = client
                .fetch(
                    &google::metadata(&metadata, "instance/service-accounts/default/token"),
                    access_token,
                )
                .await;
            (
                token.map_err(|why| {
                    format!(
                        "there is no credentials file, and the metadata server gave no token: {why}"
                    )
                })?,
                None,
            )
        }
    };
    let project = match query.value("project_name") {
        Some(project) => project.to_owned(),
        // Consul looks in the instance's own project, whatever the credentials say.
        None => {
            let own = client
                .probe(&google::metadata(&metadata, "project/project-id"))
                .await;
            own.or_else(|why| {
                project_of_file.ok_or_else(|| {
                    format!("project_name is not set, and the metadata server gave none: {why}")
                })
            })?
        }
    };
    let base = endpoint::<R>(query, &[], "https://compute.googleapis.com", "/compute/v1");
    client
        .list(google::instances(&base, query, &project, &token))
        .await
}

pub(super) async fn azure<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let value = |key, name: &str| {
        setting::<R>(
            query.value(key),
            &[&format!("ARM_{name}"), &format!("AZURE_{name}")],
        )
    };
    let (resource, login) = azure::cloud(&value("environment", "ENVIRONMENT").unwrap_or_default())?;
    let login = base_url(
        setting::<R>(query.value("token_endpoint"), &["AZURE_AUTHORITY_HOST"])
            .as_deref()
            .unwrap_or(login),
        "",
    );
    let metadata = base_url(
        query
            .value("metadata_endpoint")
            .unwrap_or("http://169.254.169.254"),
        "",
    );
    let (tenant, id, secret) = (
        value("tenant_id", "TENANT_ID"),
        value("client_id", "CLIENT_ID"),
        value("secret_access_key", "CLIENT_SECRET"),
    );
    let assertion = match R::variable("AZURE_FEDERATED_TOKEN_FILE").filter(|_| secret.is_none()) {
        Some(file) => Some(read::<R>(Path::new(&file)).await?),
        None => None,
    };
    let proof = secret.as_deref().map(AzureProof::Secret).or(assertion
        .as_deref()
        .map(str::trim)
        .map(AzureProof::Assertion));
    let mut unsupported = [
        "AZURE_CERTIFICATE_PATH",
        "AZURE_CLIENT_CERTIFICATE_PATH",
        "AZURE_USERNAME",
    ]
    .into_iter();
    let request = match (proof, &tenant, &id) {
        (Some(proof), Some(tenant), Some(id)) => {
            azure::application_token(&login, tenant, id, proof, resource)
        }
        (Some(_), _, _) => {
            return Err(
                "a client secret or federated token needs tenant_id and client_id".to_owned(),
            );
        }
        (None, _, _) => {
            if let Some(name) = unsupported.find(|name| R::variable(name).is_some()) {
                return Err(format!(
                    "{name} is not supported: use a client secret, a federated token or a managed identity"
                ));
            }
            let (url, header) = R::variable("IDENTITY_ENDPOINT")
                .zip(R::variable("IDENTITY_HEADER"))
                .unzip();
            let url = url.unwrap_or_else(|| format!("{metadata}/metadata/identity/oauth2/token"));
            azure::identity_token(url, header.as_deref(), id.as_deref(), resource)
        }
    };
    let mut client = CloudClient::<R>::new();
    let token = client.fetch(&request, access_token).await?;
    let subscription = match value("subscription_id", "SUBSCRIPTION_ID") {
        Some(subscription) => subscription,
        None => {
            let own = client
                .probe(&azure::own_machine(&metadata))
                .await
                .and_then(|text| required(&json(text.as_bytes())?, "/subscriptionId"));
            own.map_err(|why| {
                format!("subscription_id is not set, and the instance metadata gave none: {why}")
            })?
        }
    };
    client
        .list(azure::interfaces(
            &endpoint::<R>(query, &[], resource, ""),
            query,
            &subscription,
            &token,
        ))
        .await
}

pub(super) async fn k8s<R: Runtime>(query: &CloudQuery) -> Result<Vec<String>, String> {
    let mut access = match kube_access::<R>(query.value("kubeconfig")).await? {
        Some(access) => access,
        // `kubectl proxy` needs no credentials.
        None if query.value("endpoint").is_some() => KubeAccess::default(),
        None => {
            return Err(
                "there is no kubeconfig, and this is not a pod: set kubeconfig or KUBECONFIG"
                    .to_owned(),
            );
        }
    };
    access.server = endpoint::<R>(query, &[], &access.server, "");

    let mut api = KubeClient::<R>::new(access).await?;
    let pods = kubernetes::pods(&api.base, query, api.authorization);
    api.client.list(pods).await
}
