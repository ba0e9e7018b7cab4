//! What names mean, beyond what answers show.

use super::world::name;
use crate::grammar::{NameMeaning, reversed, subject};
use crate::{Name, NoSuchName, OwnedName};
use muster_model::Datacenter;

fn means(text: &str) -> NameMeaning {
    of(&name(text))
}

fn of(name: &OwnedName) -> NameMeaning {
    let domain = super::world::name("consul");
    let offset = name
        .as_name()
        .offset_of(domain.as_name())
        .expect("a name of ours");
    subject(name.as_name(), offset, &Datacenter::parse("dc1").unwrap())
}

fn service(name: &str, tag: Option<&str>) -> NameMeaning {
    NameMeaning::Service {
        name: name.to_owned(),
        tag: tag.map(str::to_owned),
    }
}

const FORM: NameMeaning = NameMeaning::NoName(NoSuchName::Form);

#[test]
fn services_nodes_and_queries_have_their_forms() {
    for (text, subject) in [
        ("web.service.consul", service("web", None)),
        ("a.b.web.service.dc1.consul", service("web", Some("a.b"))),
        ("_web._tcp.service.consul", service("web", None)),
        (
            "_web._primary.service.consul",
            service("web", Some("primary")),
        ),
        ("_web._udp.consul", service("web", Some("udp"))),
        ("_web._tcp.dc1.consul", service("web", None)),
        ("_my.web._tcp.service.consul", service("my.web", None)),
        ("_web.service.consul", service("_web", None)),
        // The rightmost keyword wins, so keywords can be names too.
        ("node.service.consul", service("node", None)),
        ("service.service.consul", service("service", None)),
        ("n1.node.consul", NameMeaning::Node("n1".to_owned())),
        (
            "_x.service.node.consul",
            NameMeaning::Node("_x.service".to_owned()),
        ),
        (
            "my.q.query.dc1.consul",
            NameMeaning::PreparedQuery("my.q".to_owned()),
        ),
        (
            "_q._tcp.query.consul",
            NameMeaning::PreparedQuery("q".to_owned()),
        ),
        ("consul", NameMeaning::Apex),
        ("_services._dns-sd._udp.consul", NameMeaning::ServiceList),
        ("b._dns-sd._udp.consul", NameMeaning::Domains),
        (
            "web.consul",
            NameMeaning::NoName(NoSuchName::Label("web".to_owned())),
        ),
        ("dc1.consul", NameMeaning::Between),
        ("service.dc1.consul", NameMeaning::Between),
        ("web.service.dc1.x.consul", FORM),
        ("web.virtual.consul", NameMeaning::NoName(NoSuchName::Mesh)),
        (
            "web.service.dc9.consul",
            NameMeaning::NoName(NoSuchName::Datacenter("dc9".to_owned())),
        ),
        (
            "web.service.dc9.dc.consul",
            NameMeaning::NoName(NoSuchName::Datacenter("dc9".to_owned())),
        ),
        ("web.service.dc1.dc.consul", service("web", None)),
    ] {
        assert_eq!(means(text), subject, "{text}");
    }
}

#[test]
fn what_is_written_in_capitals_means_the_same() {
    assert_eq!(means("V1.Web.SERVICE.consul"), service("web", Some("v1")));
    assert_eq!(means("_My.Web._TCP.consul"), service("my.web", None));
}

#[test]
fn an_instance_is_named_below_its_service() {
    let expected = NameMeaning::Instance {
        name: "web".to_owned(),
        tag: None,
        label: "web-80@n1.corp".to_owned(),
    };
    let instance = Name::read(b"\x0eweb-80@n1.corp\x04_web\x04_tcp\x06consul\x00")
        .unwrap()
        .to_owned();
    assert_eq!(of(&instance), expected);
}

#[test]
fn a_label_that_is_no_text_is_the_name_of_nothing() {
    let odd = Name::read(b"\x02\xff\xfe\x07service\x06consul\x00")
        .unwrap()
        .to_owned();
    assert_eq!(of(&odd), FORM);
    // A dot inside a label is not a separator.
    let dotted = Name::read(b"\x0bweb.service\x06consul\x00")
        .unwrap()
        .to_owned();
    assert_eq!(of(&dotted), FORM);
}

#[test]
fn names_of_addresses_are_read_backwards() {
    let of = |text: &str| reversed(name(text).as_name());
    assert_eq!(of("4.3.2.1.In-Addr.ARPA"), Some("1.2.3.4".parse().unwrap()));
    let six = "b.a.9.8.7.6.5.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa";
    assert_eq!(of(six), Some("2001:db8::567:89ab".parse().unwrap()));
    for text in [
        "3.2.1.in-addr.arpa",
        "256.3.2.1.in-addr.arpa",
        "+4.3.2.1.in-addr.arpa",
        "x.3.2.1.in-addr.arpa",
        "in-addr.arpa",
        "arpa",
        "1.ip6.arpa",
        ".",
    ] {
        assert_eq!(of(text), None, "{text}");
    }
}
