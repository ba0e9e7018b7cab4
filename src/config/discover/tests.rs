//! The syntax of entries, and their errors.

use super::JoinEntry;
use crate::tests::parse;

fn value(entry: &str, key: &str) -> Option<String> {
    match JoinEntry::parse(entry) {
        Ok(JoinEntry::Cloud(query)) => query.value(key).map(str::to_owned),
        other => panic!("{entry}: {other:?}"),
    }
}

#[test]
fn values_are_quoted_as_in_consul() {
    for (pair, expected) in [
        ("label_selector=a", "a"),
        ("label_selector = a", "a"),
        (
            r#""label_selector"="app=consul, tier in (a,b)""#,
            "app=consul, tier in (a,b)",
        ),
        (
            r#"label_selector="a\"b\\c\t\x41\101\u00e9""#,
            "a\"b\\c\tAAé",
        ),
        (
            "label_selector=app=consul,component=server",
            "app=consul,component=server",
        ),
        (r"label_selector=a\b", r"a\b"),
    ] {
        assert_eq!(
            value(&format!("  {pair}  provider=k8s\n"), "label_selector").as_deref(),
            Some(expected),
            "{pair}"
        );
    }
    assert_eq!(value(r#"provider=k8s namespace="""#, "namespace"), None);
}

#[test]
fn each_kind_of_entry_is_kept_whole_in_all_four_lists() {
    let entries = [
        "a:1",
        "_serf._tcp.example.com",
        "exec=inspect -f '{{.IP}}' a",
        "provider=aws tag_key=a tag_value=\"b c\"",
    ];
    for key in [
        "retry_join",
        "retry_join_wan",
        "start_join",
        "start_join_wan",
    ] {
        let config = parse(&format!("{key} = {entries:?}")).unwrap();
        let lists = [
            config.retry_join,
            config.start_join,
            config.federation.retry_join,
            config.federation.start_join,
        ];
        assert_eq!(
            (lists.concat(), config.warnings),
            (entries.map(str::to_owned).to_vec(), Vec::new())
        );
    }
    let srv = JoinEntry::Srv {
        name: "_serf._tcp.example.com".to_owned(),
        nameserver: None,
    };
    assert_eq!(JoinEntry::parse(entries[1]), Ok(srv.clone()));
    assert_eq!(
        JoinEntry::parse("provider=srv service=serf domain=example.com"),
        Ok(srv)
    );
    assert_eq!(
        JoinEntry::parse("exec=TOKEN=s3cr3t list").unwrap().label(),
        "exec=..."
    );
}

#[test]
fn a_wrong_entry_is_refused_by_name_and_without_its_secrets() {
    for (entry, why) in [
        (
            "provider=vsphere password=s3cr3t",
            "names the provider vsphere, which is none of aws, azure,",
        ),
        (
            "provider=aws tag_kye=a secret_access_key=s3cr3t",
            "; did you mean tag_key?",
        ),
        (
            "provider=gce tag_key=a tag_value=s3cr3t",
            "has the unknown key tag_key: this provider takes tag_value, ",
        ),
        (
            "provider=aws tag_key= tag_value=s3cr3t",
            "has no value for tag_key",
        ),
        (
            "provider=linode api_token=a s3cr3t",
            "must have key=value after the value of api_token",
        ),
        (
            "provider=linode api_token=\"s3cr3t",
            "has a quote that is not closed in the value of api_token",
        ),
        (
            "provider=linode api_token=s3cr3t api_token=s3cr3t",
            "has api_token twice",
        ),
        (
            "provider=aws tag_key=a tag_value=b secret_access_key=s3cr3t",
            "needs both access_key_id and",
        ),
        (
            "provider=azure tag_name=a tag_value=b vm_scale_set=c secret_access_key=s3cr3t",
            "needs either",
        ),
        (
            "provider=hcloud endpoint=https://me:s3cr3t@host",
            "URL without user or query as endpoint",
        ),
        (
            "provider=gce tag_value=s3cr3t zone_pattern=(",
            "regular expression as zone_pattern",
        ),
        (
            "provider=azure environment=s3cr3t",
            "public, usgovernment or china",
        ),
        ("provider=k8s host_network=s3cr3t", "true or false"),
        (
            "provder=aws secret_access_key=s3cr3t",
            "must be a host, provider=NAME",
        ),
        (
            "provider = aws secret_access_key=s3cr3t tag_key={{ s3cr3t",
            "must close its template",
        ),
        ("exec= ", "must have a command"),
    ] {
        for key in ["retry_join", "retry_join_wan"] {
            let refusal = parse(&format!("{key} = [{entry:?}]")).expect_err(entry);
            assert!(
                refusal.starts_with(key) && refusal.contains(why) && !refusal.contains("s3cr3t"),
                "{refusal}"
            );
        }
    }
}

#[test]
fn an_unknown_address_type_falls_back_as_in_consul_with_a_warning() {
    let config =
        parse(r#"retry_join = ["provider=aws tag_key=a tag_value=b addr_type=private"]"#).unwrap();
    let warning = r#"retry_join provider=aws: addr_type "private" is none of private_v4, public_v4, public_v6: private_v4 is used"#;
    assert_eq!(config.warnings, [warning]);
}
