//! Azure Resource Manager's network interfaces, and tokens from Microsoft Entra ID or a managed identity.

use super::{CloudList, CloudPage, CloudRequest, PageCursor, elements, escape, owned};
use http::Method;
use muster_config::CloudQuery;
use serde_json::Value;

/// The URLs of the Resource Manager and of the login service in the cloud called `name`.
///
/// # Errors
/// If there is no such cloud.
pub fn cloud(name: &str) -> Result<(&'static str, &'static str), String> {
    match name
        .to_ascii_lowercase()
        .trim_start_matches("azure")
        .trim_end_matches("cloud")
    {
        "" | "public" => Ok((
            "https://management.azure.com",
            "https://login.microsoftonline.com",
        )),
        "usgovernment" => Ok((
            "https://management.usgovcloudapi.net",
            "https://login.microsoftonline.us",
        )),
        "china" => Ok((
            "https://management.chinacloudapi.cn",
            "https://login.chinacloudapi.cn",
        )),
        _ => Err(format!(
            "environment {name:?} must be public, usgovernment or china"
        )),
    }
}

/// How an application proves who it is.
#[derive(Clone, Copy)]
pub enum AzureProof<'a> {
    /// Its client secret.
    Secret(&'a str),
    /// A federated token, as in AKS's workload identity.
    Assertion(&'a str),
}

/// Asks for an application's token (RFC 6749, section 4.4).
pub fn application_token(
    login: &str,
    tenant: &str,
    client: &str,
    proof: AzureProof<'_>,
    resource: &str,
) -> CloudRequest {
    let scope = format!("{resource}/.default");
    let mut fields = vec![
        ("grant_type", "client_credentials"),
        ("client_id", client),
        ("scope", &scope),
    ];
    match proof {
        AzureProof::Secret(secret) => fields.push(("client_secret", secret)),
        AzureProof::Assertion(token) => {
            fields.extend([
                (
                    "client_assertion_type",
                    "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                ),
                ("client_assertion", token),
            ]);
        }
    }
    CloudRequest::form(
        format!("{login}/{}/oauth2/v2.0/token", escape(tenant)),
        &fields,
    )
}

/// Asks for a managed identity's token at `url`. `header` is the `IDENTITY_HEADER` of Container Apps and App Service.
pub fn identity_token(
    url: String,
    header: Option<&str>,
    client: Option<&str>,
    resource: &str,
) -> CloudRequest {
    let request = CloudRequest::new(Method::GET, url)
        .query(
            "api-version",
            Some(if header.is_some() {
                "2019-08-01"
            } else {
                "2018-02-01"
            }),
        )
        .query("resource", Some(&format!("{resource}/")))
        .query("client_id", client);
    match header {
        Some(header) => request.header("x-identity-header", header),
        None => request.header("metadata", "true"),
    }
}

/// Asks for the metadata of this virtual machine, which has its `subscriptionId`.
pub fn own_machine(metadata: &str) -> CloudRequest {
    CloudRequest::new(
        Method::GET,
        format!("{metadata}/metadata/instance/compute?api-version=2021-02-01"),
    )
    .header("metadata", "true")
}

/// The private addresses of the network interfaces that have the tag, or that belong to the scale set.
pub fn interfaces(base: &str, query: &CloudQuery, subscription: &str, token: &str) -> CloudList {
    let path = match (
        query.value("resource_group").map(escape),
        query.value("vm_scale_set").map(escape),
    ) {
        (Some(group), Some(set)) => {
            format!(
                "resourceGroups/{group}/providers/Microsoft.Compute/virtualMachineScaleSets/{set}/networkInterfaces?api-version=2018-10-01"
            )
        }
        _ => "providers/Microsoft.Network/networkInterfaces?api-version=2023-09-01".to_owned(),
    };
    let (request, query) = (
        CloudRequest::with_token(
            format!("{base}/subscriptions/{}/{path}", escape(subscription)),
            token,
        ),
        query.clone(),
    );
    CloudList::of_json(request, PageCursor::Link, move |page| {
        let is_wanted = |interface: &&Value| {
            query
                .value("tag_name")
                .is_none_or(|name| interface["tags"][name].as_str() == query.value("tag_value"))
        };
        let configurations = elements(page, "/value")
            .filter(is_wanted)
            .flat_map(|found| elements(found, "/properties/ipConfigurations"));
        let items = configurations
            .filter_map(|configuration| owned(configuration, "/properties/privateIPAddress"))
            .collect();
        CloudPage {
            items,
            next: owned(page, "/nextLink"),
        }
    })
}
