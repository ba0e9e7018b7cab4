//! Expansion of templates, and its errors.

use super::expand;
use crate::host::tests::host;
use proptest::prelude::*;

const HOST: &[(&str, &str, &str)] = &[
    ("lo", "127.0.0.1", ""),
    ("docker0", "172.17.0.1", ""),
    ("eth0", "fd00::1", "default"),
    ("eth0", "10.1.2.3", "default"),
    ("eth1", "8.8.8.8", ""),
];

#[test]
fn templates_stand_for_addresses() {
    for (text, address) in [
        ("{{ GetInterfaceIP \"eth0\" }}", "10.1.2.3"),
        ("{{GetPrivateIP}} ::1", "10.1.2.3 ::1"),
        ("{{ GetPublicIP }}", "8.8.8.8"),
        ("{{ GetInterfaceIP `^eth[0-9]$` }}", "10.1.2.3"),
        ("{{ GetInterfaceIPs \"eth0\" }}", "10.1.2.3 fd00::1"),
        (
            "{{ GetPrivateInterfaces | include \"network\" \"172.16.0.0/12\" | attr \"address\" }}",
            "172.17.0.1",
        ),
        (
            "{{ GetAllInterfaces | include \"name\" \"eth.*\" | sort \"-address\" | join \"address\" \" \" }}",
            "fd00::1 10.1.2.3 8.8.8.8",
        ),
        (
            "{{ GetAllInterfaces | include \"flags\" \"up|loopback\" | attr \"name\" }}",
            "lo",
        ),
        (
            "{{ GetAllInterfaces | exclude \"address\" \"^(127|172)\\\\.\" | sort \"type,size\" | offset 1 | attr \"address\" }}",
            "8.8.8.8",
        ),
        (
            "{{ GetPrivateInterfaces | exclude \"type\" \"IPv6\" | attr \"address\" }}",
            "10.1.2.3",
        ),
        (
            "{{ GetAllInterfaces | include \"network\" \"172.16.0.0/12\" | attr \"address\" }}",
            "172.17.0.1",
        ),
        (
            "{{ GetAllInterfaces | include \"name\" \"eth1\" | attr \"address\" }}",
            "8.8.8.8",
        ),
        (
            "{{ GetDefaultInterfaces | limit 1 | join \"address\" \" \" }}",
            "fd00::1",
        ),
        (
            "{{ GetAllInterfaces | include \"type\" \"ipv4\" | join \"address\" \" \" }}",
            "127.0.0.1 172.17.0.1 10.1.2.3 8.8.8.8",
        ),
        ("10.0.0.1", "10.0.0.1"),
    ] {
        assert_eq!(
            expand(&host(HOST), "bind_addr", text).map_err(|p| p.to_string()),
            Ok(address.to_owned()),
            "{text}"
        );
    }
}

#[test]
fn filters_follow_the_documentation() {
    for (filters, addresses) in [
        (r#"include "rfc" "1918""#, "172.17.0.1 10.1.2.3"),
        (r#"include "rfcs" "4193|1122""#, "127.0.0.1 fd00::1"),
        (r#"exclude "rfc" "6890""#, "8.8.8.8"),
        (
            r#"include "network" "8.0.0.0/8 | fd00::/8""#,
            "fd00::1 8.8.8.8",
        ),
        (
            r#"include "type" "ipv4|ipv6" | limit 3"#,
            "127.0.0.1 172.17.0.1 fd00::1",
        ),
        (r#"include "type" "IPv6""#, "fd00::1"),
        (r#"include "size" "24" | limit "1""#, "127.0.0.1"),
        (r#"exclude "flags" "broadcast""#, "127.0.0.1"),
        (
            r#"include "flags" "multicast|global unicast" | exclude "flag" "down" | offset 3"#,
            "8.8.8.8",
        ),
        (r#"include "name" "^(lo|eth1)$""#, "127.0.0.1 8.8.8.8"),
        (r#"include "address" `^1\d+\.1`"#, "172.17.0.1 10.1.2.3"),
        (
            r#"sort "name,-type" | unique "name""#,
            "172.17.0.1 fd00::1 8.8.8.8 127.0.0.1",
        ),
        (r#"offset "-2""#, "10.1.2.3 8.8.8.8"),
        (r#"offset -9 | limit 1"#, "127.0.0.1"),
        (r#"include "name" "eth1" | math "address" "+1""#, "8.8.8.9"),
        (r#"include "name" "eth1" | math "network" "+1""#, "8.8.8.1"),
    ] {
        let text = format!("{{{{ GetAllInterfaces | {filters} | join \"Address\" \" \" }}}}");
        assert_eq!(
            expand(&host(HOST), "k", &text).map_err(|p| p.to_string()),
            Ok(addresses.to_owned()),
            "{text}"
        );
    }
    let mut down = host(HOST);
    down.addresses[4].is_up = false;
    assert_eq!(
        expand(
            &down,
            "k",
            r#"{{ GetAllInterfaces | include "flags" "down" | attr "HOST" }}"#
        )
        .unwrap(),
        "8.8.8.8"
    );
}

#[test]
fn hyphens_trim_the_spaces_outside() {
    for (text, result) in [
        ("a  {{- \tGetPublicIP }} b", "a8.8.8.8 b"),
        ("a {{ GetPublicIP -}} \n b", "a 8.8.8.8b"),
        ("{{ GetPublicIP }} {{- GetPublicIP -}} ", "8.8.8.88.8.8.8"),
    ] {
        assert_eq!(expand(&host(HOST), "k", text).unwrap(), result, "{text}");
    }
    assert!(expand(&host(HOST), "k", "{{-GetPublicIP}}").is_err());
}

#[test]
fn a_refused_template_says_why() {
    let refused = |text: &str| {
        expand(&host(HOST), "bind_addr", text)
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        expand(&host(HOST), "bind_addr", "{{ GetInterfaceIP \"eth9\" }}"),
        Ok(String::new()),
        "an absent interface is not refused"
    );
    for (text, why) in [
        ("{{ GetPrivateIP", "must close its template"),
        (
            "{{ GetInterfaceIP \"eth0 }}",
            "must close its quote with \"",
        ),
        (
            "{{ GetPrivateIP | attr \"address\" }}",
            "must end after GetPrivateIP",
        ),
        (
            "{{ GetAllInterfaces }}",
            "must say at its end what to print",
        ),
        (
            "{{ GetAllInterfaces | limit 1 }}",
            "must say at its end what to print",
        ),
        (
            "{{ with $x := GetAllInterfaces }}{{ end }}",
            "but not the rest of Go's templates: with, range, if, variables",
        ),
        (
            "{{ if true }}",
            "such as {{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}",
        ),
    ] {
        assert!(refused(text).contains(why), "{text}: {}", refused(text));
    }
    for (filter, why) in [
        ("sort \"colour\"", "sorts by \"colour\", which is not known"),
        (
            "include \"colour\" \"red\"",
            "filters by \"colour\", which is not known",
        ),
        (
            "include \"name\" \"eth(\"",
            "has the pattern \"eth(\", which must be a regular expression",
        ),
        (
            "include \"network\" \"10.0.0.0/8|x\"",
            "has the network \"x\", which must be written like \"10.0.0.0/8\"",
        ),
        (
            "include \"rfc\" \"9999\"",
            "names the RFC \"9999\", whose networks are not known; known are 919, ",
        ),
        (
            "include \"type\" \"ipv5\"",
            "has the type \"ipv5\", which is not known",
        ),
        (
            "include \"size\" \"129\"",
            "has the size \"129\", which must be the length of a prefix",
        ),
        (
            "include \"flags\" \"up|fast\"",
            "asks for the flag \"fast\", which is not known",
        ),
        (
            "unique \"colour\"",
            "names the attribute \"colour\", which is not known",
        ),
        (
            "limit -1",
            "has the limit \"-1\", which must be a number from 0",
        ),
        (
            "offset x",
            "has the offset \"x\", which must be a whole number",
        ),
        (
            "math \"address\" \"1\"",
            "has math with \"1\", which must be a number with its sign",
        ),
        (
            "math \"port\" \"+1\"",
            "has math \"port\", which is not known",
        ),
        ("attr \"name\"", "must have attr at its end"),
        (
            "include \"type\" \"ipv6\" | sort \"broadcast\"",
            "sorts by \"broadcast\"",
        ),
    ] {
        let text = format!("{{{{ GetAllInterfaces | {filter} | attr \"address\" }}}}");
        assert!(refused(&text).contains(why), "{text}: {}", refused(&text));
    }
    let of_v6 = refused("{{ GetAllInterfaces | include \"type\" \"ipv6\" | attr \"broadcast\" }}");
    assert!(
        of_v6.ends_with("asks for broadcast, which fd00::1 does not have"),
        "{of_v6}"
    );
    let mut silent = host(HOST);
    silent.addresses[0].interface_flags = None;
    let text = "{{ GetAllInterfaces | include \"flags\" \"broadcast\" | attr \"address\" }}";
    let unknown = expand(&silent, "k", text).unwrap_err().to_string();
    assert!(
        unknown.ends_with("asks for the flag \"broadcast\", which this system does not tell of lo"),
        "{unknown}"
    );
}

#[test]
fn without_routes_the_first_private_address_counts() {
    let host = host(&[
        ("lo", "127.0.0.1", ""),
        ("eth0", "10.1.2.3", ""),
        ("eth1", "10.1.2.4", ""),
    ]);
    assert_eq!(
        expand(&host, "bind_addr", "{{ GetPrivateIP }}").unwrap(),
        "10.1.2.3"
    );
}

proptest! {
    #[test]
    fn no_text_panics(text in "(\\{\\{|\\}\\}|\"|\\||GetAllInterfaces|include|math \"network\" \"-1\"|attr \"size\"|offset -1| |\\PC)*") {
        let _ = expand(&host(HOST), "k", &text);
    }
}
