//! A server that advertises a private address, and a host whose traffic comes from a public one.

use super::hosts::Host;
use super::{LONG, Site, eventually, text};
use std::fs;
use test_support::agent::{AgentLauncher, AgentProcess};
use test_support::skip::{has_namespaces, has_programs};

/// Reserved for documentation, and so neither private nor anybody's.
const PUBLIC: &str = "203.0.113.7";

struct Internet {
    inside: Host,
    outside: Host,
    site: Site,
}

impl Internet {
    fn new(test: &str) -> Internet {
        let [inside, mut outside] = Host::pair(test).expect("two hosts");
        let ip = |host: &Host, line: String| {
            let status = host.command("ip").args(line.split(' ')).status();
            assert!(status.expect("it runs").success(), "{line}");
        };
        ip(&outside, format!("addr add {PUBLIC}/32 dev wire"));
        ip(
            &outside,
            format!("route add {} dev wire src {PUBLIC}", inside.address),
        );
        ip(&inside, format!("route add {PUBLIC} dev wire"));

        PUBLIC.clone_into(&mut outside.address);
        let site = Site::new(test);
        Internet {
            inside,
            outside,
            site,
        }
    }

    fn start(&self, host: &Host, name: &str, flags: &[&str]) -> AgentProcess {
        let mut launcher = AgentLauncher::through(host.muster())
            .flags(host.flags(name, &self.site.folder.join(name)))
            .flags(flags)
            .log_to(&self.site.folder.join(format!("{name}.log")));
        launcher.start()
    }

    /// Its recursor is a port at which nothing listens, so a query that is passed on gets SERVFAIL.
    fn server(&self, flags: &[&str]) -> AgentProcess {
        let own = [
            "-server",
            "-bootstrap-expect=1",
            "-recursor=127.0.0.1:5353",
            r#"-hcl=addresses { dns = "0.0.0.0" }"#,
        ];
        let server = self.start(&self.inside, "server", &[&own, flags].concat());
        self.until("it takes writes", || {
            self.inside.ask(&["kv", "put", "a", "1"]).status.success()
        });
        server
    }

    fn stranger(&self) -> AgentProcess {
        let join = format!("-retry-join={}", self.inside.address);
        self.start(&self.outside, "stranger", &[&join, "-retry-interval=1s"])
    }

    fn dns_status(&self, name: &str) -> String {
        let mut dig = self.outside.command("dig");
        dig.args([&format!("@{}", self.inside.address), "-p", "8600", name]);
        let printed = text(&dig.output().expect("it runs").stdout);
        let (_, status) = printed.split_once("status: ").expect(&printed);
        status.split(',').next().unwrap().to_owned()
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.site.folder.join(format!("{name}.log"))).unwrap_or_default()
    }

    fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(what, LONG, holds, || {
            self.log("server") + &self.log("stranger")
        });
    }

    fn await_stranger_reads(&self) {
        self.until("the stranger reads a key", || {
            self.outside.ask(&["kv", "get", "a"]).status.success()
        });
    }
}

#[test]
fn a_public_source_gets_no_gossip_rpc_or_recursion_until_the_advice_is_followed() {
    if !has_namespaces() || !has_programs(&["dig", "curl"]) {
        return;
    }
    let internet = Internet::new("private");
    let server = internet.server(&[]);
    let _stranger = internet.stranger();

    let mut curl = internet.outside.command("curl");
    curl.args(["-s", "--noproxy", "*", "--http0.9", "--max-time", "5"]);
    curl.arg(format!("{}:8300", internet.inside.address));
    curl.output().expect("it runs");
    assert_eq!(internet.dns_status("www.example.org"), "REFUSED");
    assert_eq!(internet.dns_status("server.node.consul"), "NOERROR");

    for (service, setting) in [
        ("gossip", "serf_lan_allowed_cidrs"),
        ("RPC", "serf_lan_allowed_cidrs"),
        ("DNS recursion", "dns_config.allow_recursion_from"),
    ] {
        let line = format!(
            "{service} from a public address is refused: to allow it, list its network in {setting}"
        );
        internet.until(&line, || internet.log("server").matches(&line).count() == 1);
    }
    assert!(!text(&internet.inside.ask(&["members"]).stdout).contains("stranger"));

    drop(server);
    let listed = format!(r#"-hcl=serf_lan_allowed_cidrs = ["10.0.0.0/8", "{PUBLIC}/32"]"#);
    let _server = internet.server(&[&listed]);
    internet.await_stranger_reads();
}

#[test]
#[ignore = "long tier"]
fn a_member_that_was_joined_from_inside_is_served() {
    if !has_namespaces() || !has_programs(&["dig"]) {
        return;
    }
    let internet = Internet::new("invited");
    let _server = internet.server(&[]);
    let _stranger = internet.stranger();

    internet.until("it is joined", || {
        internet.inside.ask(&["join", PUBLIC]).status.success()
    });
    internet.await_stranger_reads();
    assert_eq!(internet.dns_status("www.example.org"), "SERVFAIL");
}
