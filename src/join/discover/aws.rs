//! Amazon EC2 (API 2016-11-15), ECS (2014-11-13) and STS (2011-06-15). The caller signs the requests.

use super::{
    AwsCredentials, CloudList, CloudPage, CloudRequest, PageCursor, RequestBody, elements, json,
    owned, required, text, xml,
};
use http::Method;
use muster_config::CloudQuery;
use serde_json::{Value, json};

/// The maximum number of tasks in one `DescribeTasks`.
pub const MAX_TASKS: usize = 100;

/// The public endpoint of `service`.
pub fn endpoint(service: &str, region: &str, is_dual_stack: bool) -> String {
    let domain = match (region.starts_with("cn-"), is_dual_stack) {
        (true, true) => "api.amazonwebservices.com.cn",
        (true, false) => "amazonaws.com.cn",
        (false, true) => "api.aws",
        (false, false) if region.starts_with("eusc-") => "amazonaws.eu",
        (false, false) => "amazonaws.com",
    };
    format!("https://{service}.{region}.{domain}")
}

/// The addresses of the running EC2 instances that have the tag.
pub fn instances(base: &str, query: &CloudQuery) -> CloudList {
    let fields = [
        ("Action", "DescribeInstances"),
        ("Version", "2016-11-15"),
        (
            "Filter.1.Name",
            &format!("tag:{}", query.value("tag_key").unwrap_or_default()),
        ),
        (
            "Filter.1.Value.1",
            query.value("tag_value").unwrap_or_default(),
        ),
        ("Filter.2.Name", "instance-state-name"),
        ("Filter.2.Value.1", "running"),
        ("MaxResults", "500"),
    ];
    let field = match query.value("addr_type") {
        Some("public_v4") => "ipAddress",
        Some("public_v6") => "networkInterfaceSet/item/ipv6AddressesSet/item/ipv6Address",
        _ => "privateIpAddress",
    };
    let parse = move |body: &[u8]| {
        let address =
            format!("/DescribeInstancesResponse/reservationSet/item/instancesSet/item/{field}");
        let next = xml::texts(body, |path| path == "/DescribeInstancesResponse/nextToken")?.pop();
        Ok(CloudPage {
            items: xml::texts(body, |path| path == address)?,
            next,
        })
    };
    CloudList {
        first: CloudRequest::form(format!("{base}/"), &fields),
        cursor: PageCursor::Body("NextToken"),
        parse: Box::new(parse),
    }
}

fn ecs(
    base: &str,
    action: &str,
    body: Value,
    read: impl Fn(&Value) -> Vec<String> + Send + Sync + 'static,
) -> CloudList {
    let request = CloudRequest {
        body: RequestBody::Json(body),
        ..CloudRequest::new(Method::POST, format!("{base}/"))
    }
    .header("content-type", "application/x-amz-json-1.1")
    .header(
        "x-amz-target",
        format!("AmazonEC2ContainerServiceV20141113.{action}"),
    );
    CloudList::of_json(request, PageCursor::Body("nextToken"), move |page| {
        CloudPage {
            items: read(page),
            next: owned(page, "/nextToken"),
        }
    })
}

fn strings(page: &Value, pointer: &str) -> Vec<String> {
    elements(page, pointer)
        .filter_map(|item| owned(item, ""))
        .collect()
}

/// The ARNs of all ECS clusters.
pub fn clusters(base: &str) -> CloudList {
    ecs(base, "ListClusters", json!({}), |page| {
        strings(page, "/clusterArns")
    })
}

/// The ARNs of a cluster's running tasks.
pub fn tasks(base: &str, query: &CloudQuery, cluster: &str) -> CloudList {
    let mut body = json!({"cluster": cluster, "desiredStatus": "RUNNING"});
    if let Some(family) = query.value("ecs_family") {
        body["family"] = family.into();
    }
    ecs(base, "ListTasks", body, |page| strings(page, "/taskArns"))
}

/// The addresses of those of at most [`MAX_TASKS`] `tasks` that have the tag.
pub fn task_addresses(
    base: &str,
    query: &CloudQuery,
    cluster: &str,
    tasks: &[String],
) -> CloudList {
    let query = query.clone();
    ecs(
        base,
        "DescribeTasks",
        json!({"cluster": cluster, "tasks": tasks, "include": ["TAGS"]}),
        move |page| {
            let is_tag = |tag: &Value| {
                text(tag, "/key") == query.value("tag_key")
                    && text(tag, "/value") == query.value("tag_value")
            };
            let is_wanted = |task: &&Value| {
                text(task, "/desiredStatus") == Some("RUNNING")
                    && elements(task, "/tags").any(is_tag)
            };
            let address = |task: &Value| {
                let mut details = elements(task, "/attachments")
                    .flat_map(|attachment| elements(attachment, "/details"));
                owned(
                    details.find(|detail| text(detail, "/name") == Some("privateIPv4Address"))?,
                    "/value",
                )
            };
            elements(page, "/tasks")
                .filter(is_wanted)
                .filter_map(address)
                .collect()
        },
    )
}

/// Asks STS for a role's credentials. With a web identity token the request needs no signature.
pub fn assume_role(
    base: &str,
    role: &str,
    session: Option<&str>,
    web_token: Option<&str>,
    external_id: Option<&str>,
) -> CloudRequest {
    let action = if web_token.is_some() {
        "AssumeRoleWithWebIdentity"
    } else {
        "AssumeRole"
    };
    let mut fields = vec![
        ("Action", action),
        ("Version", "2011-06-15"),
        ("RoleArn", role),
        ("RoleSessionName", session.unwrap_or("muster")),
    ];
    fields.extend(web_token.map(|token| ("WebIdentityToken", token)));
    fields.extend(external_id.map(|id| ("ExternalId", id)));
    CloudRequest::form(format!("{base}/"), &fields)
}

/// Reads the response to [`assume_role`].
///
/// # Errors
/// If it has no credentials.
pub fn role_credentials(body: &[u8]) -> Result<AwsCredentials, String> {
    let field = |name: &str| {
        let wanted = format!("Result/Credentials/{name}");
        xml::texts(body, |path| path.ends_with(&wanted))?
            .pop()
            .ok_or_else(|| format!("{name} is missing"))
    };
    Ok(AwsCredentials {
        id: field("AccessKeyId")?,
        secret: field("SecretAccessKey")?,
        token: Some(field("SessionToken")?),
    })
}

/// Reads credentials from instance metadata, a container's endpoint or a `credential_process`.
///
/// # Errors
/// If there are none.
pub fn json_credentials(body: &[u8]) -> Result<AwsCredentials, String> {
    let object = json(body)?;
    let token = owned(&object, "/Token").or_else(|| owned(&object, "/SessionToken"));
    Ok(AwsCredentials {
        id: required(&object, "/AccessKeyId")?,
        secret: required(&object, "/SecretAccessKey")?,
        token,
    })
}

/// The region in an instance identity document, or in the metadata of an ECS task.
///
/// # Errors
/// If there is none.
pub fn region(body: &[u8]) -> Result<String, String> {
    let document = json(body)?;
    let of_task = text(&document, "/TaskARN").and_then(|arn| arn.split(':').nth(3));
    of_task.map_or_else(
        || required(&document, "/region"),
        |region| Ok(region.to_owned()),
    )
}
