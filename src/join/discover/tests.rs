//! Signatures against published vectors, responses in the published shapes, and credentials files.

use super::kubeconfig::{KubeAccess, KubeSource};
use super::srv::SrvResponse;
use super::{
    AwsCredentials, CloudList, CloudRequest, aws, aws_profile, azure, google, hosting, kubernetes,
    proxy_for, srv,
};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::Method;
use muster_config::{CloudQuery, JoinEntry};
use muster_model::Timestamp;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};

const BASE: &str = "https://api.test";

fn query(entry: &str) -> CloudQuery {
    match JoinEntry::parse(entry) {
        Ok(JoinEntry::Cloud(query)) => query,
        other => panic!("{other:?}"),
    }
}

fn items(list: &CloudList, page: &Value) -> Vec<String> {
    list.parse(page.to_string().as_bytes()).unwrap().items
}

/// `get-vanilla`, `post-vanilla` and `post-x-www-form-urlencoded` of AWS's Signature Version 4 test suite.
#[test]
fn signatures_match_the_published_test_suite() {
    let key = AwsCredentials {
        id: "AKIDEXAMPLE".into(),
        secret: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".into(),
        token: None,
    };
    let (url, now) = (
        || "https://example.amazonaws.com/".to_owned(),
        Timestamp::parse_rfc3339("2015-08-30T12:36:00Z").unwrap(),
    );
    for (request, names, signature) in [
        (
            CloudRequest::new(Method::GET, url()),
            "host",
            "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31",
        ),
        (
            CloudRequest::new(Method::POST, url()),
            "host",
            "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
        ),
        (
            CloudRequest::form(url(), &[("Param1", "value1")]),
            "content-type;host",
            "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a",
        ),
    ] {
        let scope = "AKIDEXAMPLE/20150830/us-east-1/service/aws4_request";
        let expected = format!(
            "AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders={names};x-amz-date, Signature={signature}"
        );
        assert_eq!(
            key.sign(request, "us-east-1", "service", now).headers.pop(),
            Some(("authorization", expected))
        );
    }
}

#[test]
fn a_service_accounts_assertion_verifies_with_its_public_key() {
    let der = include_bytes!("../../../tests/tls/rsa.key.der");
    let (key, label) = match RsaKeyPair::from_pkcs8(der) {
        Ok(key) => (key, "PRIVATE KEY"),
        Err(_) => (RsaKeyPair::from_der(der).unwrap(), "RSA PRIVATE KEY"),
    };
    let pem = format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        STANDARD.encode(der)
    );
    let file = json!({"type": "service_account", "client_email": "a@b", "private_key": pem, "token_uri": BASE});
    let content = google::token(&file, None, Timestamp::from_unix_nanos(100_000_000_000))
        .unwrap()
        .content();
    let (message, signature) = content
        .split_once("&assertion=")
        .unwrap()
        .1
        .rsplit_once('.')
        .unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public().as_ref());
    assert!(
        public
            .verify(
                message.as_bytes(),
                &URL_SAFE_NO_PAD.decode(signature).unwrap()
            )
            .is_ok()
    );
    let claims = super::json(
        &URL_SAFE_NO_PAD
            .decode(message.split_once('.').unwrap().1)
            .unwrap(),
    )
    .unwrap();
    assert_eq!(
        json!([claims["iss"], claims["aud"], claims["iat"], claims["exp"]]),
        json!(["a@b", BASE, 90, 3690])
    );
    let refusal = google::token(
        &json!({"type": "external_account"}),
        None,
        Timestamp::default(),
    )
    .err()
    .unwrap();
    assert!(refusal.starts_with("type \"external_account\" is not supported"));
}

#[test]
fn ec2_gives_the_instances_own_address_of_each_type() {
    let page = br#"<?xml version="1.0"?><DescribeInstancesResponse xmlns="x"><reservationSet><item><instancesSet><item><reason/>
        <privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress><networkInterfaceSet><item>
        <privateIpAddress>10.9.9.9</privateIpAddress><ipv6AddressesSet><item><ipv6Address>2001:db8::1</ipv6Address></item>
        </ipv6AddressesSet></item></networkInterfaceSet></item></instancesSet></item></reservationSet>
        <nextToken>a&amp;b=</nextToken></DescribeInstancesResponse>"#;
    for (kind, address) in [
        ("private_v4", "10.0.0.1"),
        ("public_v4", "192.0.2.1"),
        ("public_v6", "2001:db8::1"),
    ] {
        let list = aws::instances(
            BASE,
            &query(&format!(
                "provider=aws tag_key=a tag_value=b addr_type={kind}"
            )),
        );
        let found = list.parse(page).unwrap();
        assert_eq!(found.items, [address]);
        assert!(
            list.request(found.next.as_deref())
                .unwrap()
                .content()
                .ends_with("&NextToken=a%26b%3D")
        );
        assert!(
            list.parse(&page[..300]).is_err()
                && list.parse("<a>".repeat(100_000).as_bytes()).is_err()
        );
    }
}

#[test]
fn only_ready_pods_count_and_an_annotation_names_their_port() {
    let pod = |phase: &str, ready: &str, port: &str| {
        json!({
            "metadata": {"annotations": {"consul.hashicorp.com/auto-join-port": port}},
            "spec": {"containers": [{"ports": [{"name": "serf", "containerPort": 1, "hostPort": 2}]}]},
            "status": {"phase": phase, "podIP": "fd00::1", "hostIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": ready}]},
        })
    };
    let ports = ["", "serf", "3", "absent"].map(|port| pod("Running", "True", port));
    let page = json!({"items": ([&ports[..], &[pod("Pending", "True", "4"), pod("Running", "False", "5")]].concat())});
    assert_eq!(
        items(&kubernetes::pods(BASE, &query("provider=k8s"), None), &page),
        ["fd00::1", "[fd00::1]:1", "[fd00::1]:3"]
    );
    let on_host = kubernetes::pods(BASE, &query("provider=k8s host_network=true"), None);
    assert_eq!(
        items(&on_host, &page),
        ["10.0.0.1", "10.0.0.1:2", "10.0.0.1:3"]
    );
}

#[test]
fn zones_labels_and_locations_narrow_the_result() {
    let instance = |ip: &str, role: &str| json!({"labels": {"role": role}, "networkInterfaces": [{"networkIP": ip}]});
    let page = json!({"items": {
        "zones/us-west1-a": {"instances": [instance("10.0.0.1", "server"), instance("10.0.0.2", "web")]},
        "zones/us-west10-a": {"instances": [instance("10.0.0.3", "server")]},
    }});
    let entry = query("provider=gce label_key=role label_value=server zone_pattern=us-west1-.*");
    assert_eq!(
        items(&google::instances(BASE, &entry, "p", "t"), &page),
        ["10.0.0.1"]
    );
    let server = |at: &str, net: &str| json!({"datacenter": {"location": {"name": at}}, "public_net": {"ipv6": {"ip": net}}});
    let list = hosting::hetzner_servers(
        BASE,
        &query("provider=hcloud address_type=public_v6"),
        "t",
        Some("fsn1".into()),
    );
    assert_eq!(
        items(
            &list,
            &json!({"servers": [server("fsn1", "2001:db8::/64"), server("hel1", "2001:db9::/64")]})
        ),
        ["2001:db8::1"]
    );
}

#[test]
fn credentials_go_to_no_other_host_and_into_no_error() {
    let list = azure::interfaces(
        BASE,
        &query("provider=azure tag_name=a tag_value=b"),
        "s",
        "s3cr3t",
    );
    assert!(list.request(Some("https://API.test:443/next")).is_ok());
    assert!(
        [
            "https://other.test/",
            "http://api.test/",
            "https://api.test@other.test/"
        ]
        .iter()
        .all(|link| list.request(Some(link)).is_err())
    );
    let request = list.request(None).unwrap();
    let echo = br#"{"error": {"code": "Denied", "message": "token s3cr3t\nmore"}}"#;
    assert_eq!(
        request.refusal(401, echo),
        ("status 401: Denied: token <hidden>".to_owned(), false)
    );
    let throttled =
        b"<Response><Errors><Error><Code>RequestLimitExceeded</Code></Error></Errors></Response>";
    assert_eq!(
        request.refusal(400, throttled),
        ("status 400: RequestLimitExceeded".to_owned(), true)
    );
}

#[test]
fn a_proxy_is_skipped_for_loopback_and_for_its_exceptions() {
    let via = |host| {
        proxy_for(
            host,
            443,
            Some("proxy:3128".to_owned()),
            ".internal, 10.0.0.0/8,api.test:443",
        )
    };
    assert_eq!(
        [via("example.com"), via("xinternal")],
        [0, 1].map(|_| Some("http://proxy:3128".to_owned()))
    );
    assert!(
        ["127.0.0.9", "[::1]", "a.internal", "10.1.1.1", "api.test"]
            .into_iter()
            .all(|host| via(host).is_none())
    );
}

#[test]
fn profiles_are_read_as_the_sdks_read_them() {
    let config = "# a\r\n[profile a] ; b\r\nregion=x # c\r\ns3 =\r\n  region = nested\r\nkey = config\r\n[default]\r\nREGION: 'y'\r\n";
    let profiles = aws_profile::profiles(config, "[a]\n  key = \"a#b=\"\n");
    assert_eq!(
        json!(profiles),
        json!({"a": {"region": "x", "key": "a#b="}, "default": {"region": "y"}})
    );
}

#[test]
fn a_plugin_gets_the_cluster_if_it_asks_and_empty_settings_are_absent() {
    let plugin_request = |is_asking: bool| {
        let file = json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": "s", "proxy-url": ""}}],
            "users": [{"name": "u", "user": {"as": "", "exec": {"command": "x", "provideClusterInfo": is_asking}}}],
        });
        let access = KubeAccess::of_files(&[("/config".into(), file.to_string())]).unwrap();

        let (_, request) = access.plugin.unwrap().env.pop().unwrap();
        serde_json::from_str::<serde_json::Value>(&request).unwrap()
    };

    assert_eq!(plugin_request(true)["spec"]["cluster"]["server"], "s");
    assert_eq!(plugin_request(false)["spec"], json!({"interactive": false}));
}

#[test]
fn a_kubeconfig_is_merged_and_its_paths_are_relative_to_their_file() {
    let first = "current-context: b\ncontexts:\n- name: b\n  context: {cluster: c, user: u}\nusers:\n- name: u\n  user:\n    token: 0123\n";
    let second = r#"{"current-context": "x", "clusters": [{"name": "c", "cluster": {"server": "s", "certificate-authority": "ca"}}]}"#;
    let read = |first: &str| {
        KubeAccess::of_files(&[
            ("/a/config".into(), first.to_owned()),
            ("/b/config".into(), second.to_owned()),
        ])
    };
    let (ca, token) = (
        Some(KubeSource::File("/b/ca".into())),
        Some(KubeSource::Inline(b"0123".to_vec())),
    );
    assert!(
        read(first)
            == Ok(KubeAccess {
                server: "s".into(),
                ca,
                token,
                ..KubeAccess::default()
            })
    );
    for (text, why) in [
        (
            first.replace("token", "auth-provider"),
            "auth-provider is not supported",
        ),
        (
            first.replace("user: u", "user: v"),
            "there is no user \"v\"",
        ),
        (
            first.replace("0123", "\"0123"),
            "/a/config: invalid YAML in line",
        ),
        ("- ".repeat(10_000), "nested deeper"),
    ] {
        let refusal = read(&text).err().unwrap();
        assert!(
            refusal.contains(why) && !refusal.contains("0123"),
            "{refusal}"
        );
    }
}

#[test]
fn an_srv_lookup_follows_resolv_conf_and_takes_only_its_own_response() {
    let (servers, names) = srv::resolver_plan(
        "# nameserver 1.1.1.1\nnameserver 10.0.0.2\nsearch a b\n",
        "_s._tcp.x",
    );
    assert_eq!(
        (servers, names.join(" ")),
        (
            vec!["10.0.0.2:53".parse().unwrap()],
            "_s._tcp.x _s._tcp.x.a _s._tcp.x.b".to_owned()
        )
    );
    let query = srv::query(7, "_s._tcp.x").unwrap();
    let mut response = [
        &query[..],
        b"\xc0\x0c\x00\x21\x00\x01\0\0\0\0\x00\x0b\0\0\0\0\x20\x6d\x01a\x01x\0",
    ]
    .concat();
    (response[2], response[7]) = (0x81, 1);
    assert_eq!(
        srv::response(&query, &response),
        Some(SrvResponse::Targets(vec!["a.x:8301".to_owned()]))
    );
    assert!(
        [srv::query(8, "_s._tcp.x"), srv::query(7, "_s._tcp.y")]
            .iter()
            .all(|other| srv::response(other.as_ref().unwrap(), &response).is_none())
    );
    response[2] = 0x83;
    assert_eq!(
        srv::response(&query, &response[..20]),
        Some(SrvResponse::Truncated)
    );
}
