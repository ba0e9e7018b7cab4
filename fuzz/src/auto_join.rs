//! Fuzzes all that auto-join parses: entries, providers' responses, credentials files and DNS responses.

use muster_config::JoinEntry;
use muster_join::discover::kubeconfig::KubeAccess;
use muster_join::discover::{aws, aws_profile, azure, google, hosting, json, kubernetes, srv};
use muster_model::Timestamp;

const BASE: &str = "https://api.test";

/// Gives `input` to every parser. The request for a next page must stay on the API's host.
pub fn run(input: &[u8]) {
    let Ok(JoinEntry::Cloud(query)) = JoinEntry::parse("provider=hcloud address_type=public_v6")
    else {
        panic!("a valid entry")
    };
    for list in [
        aws::instances(BASE, &query),
        aws::task_addresses(BASE, &query, "c", &[]),
        azure::interfaces(BASE, &query, "s", "t"),
        google::instances(BASE, &query, "p", "t"),
        hosting::droplets(BASE, &query, "t"),
        hosting::linodes(BASE, &query, "t"),
        hosting::hetzner_servers(BASE, &query, "t", None),
        kubernetes::pods(BASE, &query, None),
    ] {
        if let Ok(request) = list.request(list.parse(input).unwrap_or_default().next.as_deref()) {
            assert_eq!(request.origin(), Some((true, "api.test".to_owned(), 443)));
            assert!(request.refusal(400, input).0.len() < 2_000);
        }
    }
    let text = String::from_utf8_lossy(input);
    drop((
        JoinEntry::parse(&text),
        aws_profile::profiles(&text, &text),
        KubeAccess::of_files(&[("/k".into(), text.to_string())]),
    ));
    drop((
        aws::role_credentials(input),
        aws::json_credentials(input),
        aws::region(input),
    ));
    drop(json(input).and_then(|file| google::token(&file, None, Timestamp::default())));
    drop((
        srv::response(&srv::query(7, "_s._tcp.x").expect("a name"), input),
        srv::resolver_plan(&text, "x"),
    ));
}

/// One input of each kind.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let seeds: [(&str, &[u8]); 7] = [
        ("entry", br#"provider=aws tag_key=a tag_value="b \"c\" \u00e9""#),
        ("xml", b"<DescribeInstancesResponse><a b='c'/><nextToken>a&amp;b</nextToken></DescribeInstancesResponse>"),
        ("link", br#"{"nextLink": "https://api.test/two", "page": 1, "pages": 2, "links": {"pages": {"next": "?page=2"}}}"#),
        ("pods", br#"{"items": [{"status": {"phase": "Running", "podIP": "::1"}}], "metadata": {"continue": "a"}}"#),
        ("profiles", b"[profile a] # b\nregion = 'x'\ns3 =\n  a = b\n"),
        (
            "kubeconfig",
            b"current-context: a\ncontexts:\n- {name: a, context: {cluster: c}}\nclusters:\n- name: c\n  cluster:\n    server: s\n",
        ),
        (
            "srv",
            b"\0\x07\x81\0\0\x01\0\x01\0\0\0\0\x02_s\x04_tcp\x01x\0\0\x21\0\x01\xc0\x0c\0\x21\0\x01\0\0\0\0\0\x09\0\0\0\0\x20\x6d\x01a\0",
        ),
    ];
    seeds.map(|(name, bytes)| (name, bytes.to_vec())).into()
}
