//! Each provider and each source of credentials, against mocks. Every entry overrides all of its endpoints.

use super::mock::{CERTIFICATES, MockCloud, Rule};
use super::{Scene, isolated};
use crate::process::{LONG, eventually};
use base64::Engine;
use serde_json::{Value, json};
use std::fs;

const ENDPOINTS: &str = "endpoint=URL metadata_endpoint=URL token_endpoint=URL";

fn ok(parts: &'static [&'static str], body: Value) -> Rule {
    (parts, 200, body.to_string())
}

/// Two pages of EC2 instances, for requests that are signed with the temporary key.
fn aws_rules(seed: &str) -> Vec<Rule> {
    let instance = format!(
        "<reservationSet><item><instancesSet><item><privateIpAddress>{seed}</privateIpAddress></item></instancesSet></item></reservationSet>"
    );
    let page =
        |inner: &str| format!("<DescribeInstancesResponse>{inner}</DescribeInstancesResponse>");
    let key =
        json!({"AccessKeyId": "TEMP", "SecretAccessKey": "s3cr3t", "Token": "s3cr3t-session"});
    let role = "<R><AssumeRoleResult><Credentials><AccessKeyId>TEMP</AccessKeyId><SecretAccessKey>s3cr3t</SecretAccessKey>\
        <SessionToken>s3cr3t-session</SessionToken></Credentials></AssumeRoleResult></R>";
    let task = json!({"desiredStatus": "RUNNING", "tags": [{"key": "role", "value": "a b"}],
        "attachments": [{"details": [{"name": "privateIPv4Address", "value": seed}]}]});
    vec![
        (&["DescribeInstances"], 503, String::new()),
        (
            &[
                "=TEMP/",
                "/eu-test-1/ec2/",
                "x-amz-security-token: s3cr3t-session",
                "NextToken=two",
            ],
            200,
            page(&instance),
        ),
        (
            &["=TEMP/", "Filter.1.Name=tag:role&Filter.1.Value.1=a b&"],
            200,
            page("<nextToken>two</nextToken>"),
        ),
        (&["PUT /latest/api/token "], 200, "imds".to_owned()),
        ok(
            &["instance-identity/document ", "metadata-token: imds"],
            json!({"region": "eu-test-1"}),
        ),
        (
            &["security-credentials/ ", "metadata-token: imds"],
            200,
            "joiner\n".to_owned(),
        ),
        ok(
            &["security-credentials/joiner ", "metadata-token: imds"],
            key.clone(),
        ),
        ok(&["GET /v2/credentials "], key),
        ok(
            &["GET /ecs/task "],
            json!({"TaskARN": "arn:aws:ecs:eu-test-1:1:task/c/1"}),
        ),
        (
            &[
                "Action=AssumeRoleWithWebIdentity",
                "WebIdentityToken=s3cr3t-jwt",
            ],
            200,
            role.to_owned(),
        ),
        (
            &[
                "Action=AssumeRole&",
                "=LONG/",
                "/sts/",
                "RoleArn=arn:joiner",
            ],
            200,
            role.to_owned(),
        ),
        ok(
            &[".ListClusters", "=TEMP/", "/eu-test-1/ecs/"],
            json!({"clusterArns": ["c"]}),
        ),
        ok(
            &[".ListTasks", r#""nextToken":"two""#],
            json!({"taskArns": ["t"]}),
        ),
        ok(
            &[".ListTasks", r#""cluster":"c""#],
            json!({"nextToken": "two"}),
        ),
        ok(
            &[".DescribeTasks", r#""tasks":["t"]"#],
            json!({"tasks": [task]}),
        ),
    ]
}

#[test]
fn aws_is_asked_with_each_source_of_credentials() {
    let mut scene = Scene::new("join-aws");
    let mock = MockCloud::start("http", aws_rules(&scene.seed.address));
    let entry = format!("provider=aws tag_key=role tag_value=\"a b\" {ENDPOINTS}");
    let profiles = "[profile p]\nrole_arn = arn:joiner\nsource_profile = q\n[profile q]\naws_access_key_id = LONG\naws_secret_access_key = s3cr3t\n";
    let (profiles, token) = (
        scene.file("profiles", profiles),
        scene.file("token", "s3cr3t-jwt\n"),
    );
    scene.joins(&mock, &entry, &[]);
    scene.joins(
        &mock,
        &format!(
            "{entry} access_key_id=TEMP secret_access_key=s3cr3t session_token=s3cr3t-session"
        ),
        &[],
    );
    scene.joins(
        &mock,
        &entry,
        &[("AWS_CONFIG_FILE", &profiles), ("AWS_PROFILE", "p")],
    );
    scene.joins(
        &mock,
        &entry,
        &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", &token),
            ("AWS_ROLE_ARN", "arn:joiner"),
        ],
    );
    let in_task = [
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/credentials"),
        ("ECS_CONTAINER_METADATA_URI_V4", "URL/ecs"),
    ];
    scene.joins(&mock, &format!("{entry} service=ecs"), &in_task);
}

#[test]
fn gce_is_asked_with_the_instances_account_or_a_file() {
    let mut scene = Scene::new("join-gce");
    let instance = json!({"tags": {"items": ["server"]}, "networkInterfaces": [{"networkIP": scene.seed.address}]});
    let token = json!({"access_token": "s3cr3t"});
    let rules: Vec<Rule> = vec![
        ok(
            &[
                "/service-accounts/default/token ",
                "metadata-flavor: Google",
            ],
            token.clone(),
        ),
        ok(&["POST", "refresh_token=s3cr3t-refresh"], token),
        (
            &["/project/project-id ", "metadata-flavor: Google"],
            200,
            "shop".to_owned(),
        ),
        ok(
            &["pageToken=two", "Bearer s3cr3t"],
            json!({"items": {"zones/a": {"instances": [instance]}}}),
        ),
        ok(
            &["/compute/v1/projects/shop/aggregated/instances?"],
            json!({"nextPageToken": "two"}),
        ),
    ];
    let (mock, entry) = (
        MockCloud::start("http", rules),
        format!("provider=gce tag_value=server {ENDPOINTS}"),
    );
    scene.joins(&mock, &entry, &[]);
    let user = json!({"type": "authorized_user", "client_id": "a", "client_secret": "s3cr3t", "refresh_token": "s3cr3t-refresh"});
    let file = scene.file("user.json", &user.to_string());
    scene.joins(&mock, &entry, &[("GOOGLE_APPLICATION_CREDENTIALS", &file)]);
    assert!(
        mock.requests
            .lock()
            .expect("no panic")
            .iter()
            .any(|request| request.contains("refresh_token="))
    );
}

#[test]
fn azure_is_asked_with_a_secret_or_a_managed_identity() {
    let mut scene = Scene::new("join-azure");
    let interface = json!({"tags": {"role": "server"}, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": scene.seed.address}}]}});
    let rules: Vec<Rule> = vec![
        ok(
            &[
                "POST /t/oauth2/v2.0/token ",
                "client_id=c&",
                "client_secret=s3cr3t==",
            ],
            json!({"access_token": "s3cr3t-app"}),
        ),
        ok(
            &["GET /metadata/identity/oauth2/token?", "metadata: true"],
            json!({"access_token": "s3cr3t-vm"}),
        ),
        ok(
            &["GET /metadata/instance/compute?"],
            json!({"subscriptionId": "own"}),
        ),
        ok(
            &[
                "/subscriptions/s/providers/Microsoft.Network/networkInterfaces?",
                "s3cr3t-app",
            ],
            json!({"nextLink": "URL/two"}),
        ),
        ok(
            &[
                "/subscriptions/own/resourceGroups/g/",
                "ScaleSets/v/networkInterfaces?",
                "s3cr3t-vm",
            ],
            json!({"nextLink": "URL/two"}),
        ),
        ok(
            &["GET /two ", "Bearer s3cr3t"],
            json!({"value": [interface]}),
        ),
    ];
    let mock = MockCloud::start("http", rules);
    let by_tag = format!(
        "provider=azure tag_name=role tag_value=server tenant_id=t client_id=c subscription_id=s {ENDPOINTS}"
    );
    scene.joins(&mock, &by_tag, &[("ARM_CLIENT_SECRET", "s3cr3t==")]);
    scene.joins(
        &mock,
        &format!("provider=azure resource_group=g vm_scale_set=v {ENDPOINTS}"),
        &[],
    );
}

#[test]
#[ignore = "long tier"]
fn kubernetes_is_asked_over_tls_with_the_kubeconfigs_ca_and_plugin() {
    let mut scene = Scene::new("join-k8s");
    let rules: Vec<Rule> = vec![
        ok(
            &["continue=two", "Bearer s3cr3t"],
            json!({"items": [{"status": {"phase": "Running", "podIP": scene.seed.address}}]}),
        ),
        ok(
            &[
                "/api/v1/namespaces/n/pods?",
                "labelSelector=app=consul,tier=server",
            ],
            json!({"metadata": {"continue": "two"}}),
        ),
    ];
    let mock = MockCloud::start("https", rules);
    let kubeconfig = |ca: &str, user: &str| {
        let ca = base64::engine::general_purpose::STANDARD
            .encode(fs::read(format!("{CERTIFICATES}/{ca}.pem")).expect("a CA"));
        let cluster = format!(
            "clusters:\n- name: c\n  cluster:\n    server: {}\n    certificate-authority-data: {ca}\n",
            mock.url
        );
        format!(
            "current-context: x\ncontexts:\n- name: x\n  context: {{cluster: c, user: u}}\n{cluster}users:\n- name: u\n  user: {user}\n"
        )
    };
    let entry = r#"provider=k8s namespace=n label_selector="app=consul,tier=server""#;
    let foreign = scene.file("foreign", &kubeconfig("next_authority", "{token: s3cr3t}"));
    let refused = isolated(
        &scene.site,
        9,
        &[&format!("-retry-join={entry} kubeconfig={foreign}")],
    )
    .started();
    eventually(
        "the certificate is refused",
        LONG,
        || refused.said().contains("x509"),
        || refused.said(),
    );
    assert!(mock.requests.lock().expect("no panic").is_empty());
    let plugin = r#"{exec: {command: echo, args: ['{"status": {"token": "s3cr3t"}}']}}"#;
    for user in ["{token: s3cr3t}", plugin] {
        let file = scene.file("kubeconfig", &kubeconfig("authority", user));
        scene.joins(&mock, entry, &[("KUBECONFIG", &file)]);
    }
}

#[test]
#[ignore = "long tier"]
fn digitalocean_linode_and_hetzner_are_asked_page_by_page() {
    let mut scene = Scene::new("join-hosting");
    let seed = scene.seed.address.clone();
    let droplet = json!({"region": {"slug": "r"}, "networks": {"v4": [{"type": "public"}, {"type": "private", "ip_address": seed}]}});
    let rules: Vec<Rule> = vec![
        (&["/v2/droplets"], 429, String::new()),
        ok(
            &["/v2/droplets", "&page=2", "Bearer s3cr3t"],
            json!({"droplets": [droplet]}),
        ),
        ok(
            &["/v2/droplets", "tag_name=t"],
            json!({"links": {"pages": {"next": "URL/v2/droplets?per_page=200&page=2"}}}),
        ),
        ok(
            &["/v4/linode/instances/7/ips ", "Bearer s3cr3t"],
            json!({"ipv4": {"private": [{"address": seed}]}}),
        ),
        ok(
            &["/v4/linode/instances?", "&page=2"],
            json!({"data": [{"id": 7}], "page": 2, "pages": 2}),
        ),
        ok(
            &["/v4/linode/instances?", r#"x-filter: {"tags":"t"}"#],
            json!({"data": [], "page": 1, "pages": 2}),
        ),
        ok(&["/v1/servers?name="], json!({"servers": []})),
        ok(
            &["/v1/servers?", "&page=2", "Bearer s3cr3t"],
            json!({"servers": [{"private_net": [{"ip": seed}]}]}),
        ),
        ok(
            &["/v1/servers?status=running", "label_selector=a=b"],
            json!({"meta": {"pagination": {"next_page": 2}}}),
        ),
    ];
    let mock = MockCloud::start("http", rules);
    scene.joins(
        &mock,
        "provider=digitalocean tag_name=t region=r api_token=s3cr3t endpoint=URL",
        &[],
    );
    scene.joins(
        &mock,
        "provider=linode tag_name=t endpoint=URL/v4/",
        &[("LINODE_TOKEN", "s3cr3t")],
    );
    scene.joins(
        &mock,
        "provider=hcloud label_selector=a=b endpoint=URL",
        &[("HCLOUD_TOKEN", "s3cr3t")],
    );
}

#[test]
fn a_refusal_is_logged_without_the_token_and_counts_for_retry_max() {
    let scene = Scene::new("join-refused");
    let mock = MockCloud::start(
        "http",
        vec![(
            &["GET"],
            401,
            r#"{"id": "unauthorized", "message": "bad token s3cr3t"}"#.to_owned(),
        )],
    );
    let entry = format!(
        "provider=digitalocean tag_name=t api_token=s3cr3t endpoint={}",
        mock.url
    );
    let file = scene.file(
        "a.hcl",
        &format!("retry_join = [{entry:?}] retry_max = 2 retry_interval = \"10ms\""),
    );
    assert!(
        crate::process::muster()
            .args(["validate", &file])
            .output()
            .expect("it runs")
            .status
            .success()
    );
    assert!(
        mock.requests.lock().expect("no panic").is_empty(),
        "validate asks nobody"
    );
    let mut agent = isolated(&scene.site, 2, &["-config-file", &file]).started();
    assert_eq!(agent.ended(LONG), Some(1));
    let said = agent.said();
    assert!(
        said.contains("status 401: unauthorized: bad token <hidden>") && !said.contains("s3cr3t"),
        "{said}"
    );
    // The first start asks once more, for the releases of the members.
    assert_eq!(mock.requests.lock().expect("no panic").len(), 3);
}

#[test]
#[ignore = "long tier"]
fn https_goes_through_the_proxy_of_the_environment() {
    let scene = Scene::new("join-proxy");
    let proxy = MockCloud::start(
        "http",
        vec![(
            &[
                "CONNECT api.invalid:443 ",
                "Proxy-Authorization: Basic dTpzM2NyM3Q=",
            ],
            502,
            String::new(),
        )],
    );
    let mut agent = isolated(
        &scene.site,
        2,
        &["-retry-join=provider=linode api_token=s3cr3t endpoint=api.invalid"],
    );
    let url = proxy.url.replace("://", "://u:s3cr3t@");
    agent.variables.extend([
        ("HTTPS_PROXY", url),
        ("NO_PROXY", "other.invalid".to_owned()),
    ]);
    agent.start();
    eventually(
        "the proxy's refusal is logged",
        LONG,
        || agent.said().contains("HTTPS_PROXY: status 502"),
        || agent.said(),
    );
    assert!(!agent.said().contains("s3cr3t"));
}
