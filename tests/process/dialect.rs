//! Input at the edges, which Go's libraries accept and Rust's do not.

use super::{Agent, LONG, Site, eventually, muster, text};
use serde_json::json;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

/// A server, and a client agent, through which every response takes a round trip.
fn cluster(site: &Site) -> (Agent, Agent) {
    let server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let client = site
        .agent(2, &[&format!("-retry-join={}", site.address(1))])
        .started();

    eventually(
        "it takes writes",
        LONG,
        || client.put("a", "1"),
        || client.said(),
    );
    (server, client)
}

/// Sends `request` and closes the sending side, as `nc -N` does. Returns all that the agent sends until it closes.
fn piped(agent: &Agent, request: impl AsRef<[u8]>) -> String {
    let mut stream = TcpStream::connect(&agent.http).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("set");
    stream.write_all(request.as_ref()).expect("sent");
    stream.shutdown(Shutdown::Write).expect("half closed");

    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the agent closes");
    text(&response)
}

#[test]
fn a_client_that_half_closes_gets_every_response_that_has_an_end() {
    let site = Site::new("half-close");
    let (_server, agent) = cluster(&site);

    let write = "PUT /v1/kv/b HTTP/1.1\r\nContent-Length: 3\r\n\r\nnew";
    let pipelined = piped(&agent, format!("{write}GET /v1/kv/b?raw HTTP/1.1\r\n\r\n"));
    assert_eq!(pipelined.matches(" 200 OK").count(), 2, "{pipelined}");
    assert!(pipelined.ends_with("new"), "{pipelined}");

    let chunked = "PUT /v1/kv/c HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1;a=b\r\nx\r\n0\r\nA: b\r\n\r\n";
    assert!(piped(&agent, chunked).contains(" 200 OK"));

    for index in [0, 1] {
        let response = piped(
            &agent,
            format!("GET /v1/kv/b?raw&index={index} HTTP/1.0\r\n\r\n"),
        );
        assert!(response.ends_with("new"), "{response}");
    }

    // It is larger than the socket's buffers, and comes in pages.
    for number in 0..24 {
        assert!(agent.put(&format!("large/{number}"), &"x".repeat(400_000)));
    }
    let list = piped(&agent, "GET /v1/kv/large/?recurse HTTP/1.1\r\n\r\n");
    assert!(list.len() > 12_000_000 && list.trim_end_matches(['\r', '\n', '0']).ends_with(']'));
}

#[test]
fn a_half_close_ends_a_waiting_query_a_stream_and_an_unfinished_request() {
    let site = Site::new("half-close-ends");
    let (_server, agent) = cluster(&site);
    let current = agent.get("/v1/kv/a").expect("a response");
    let index = current.header("X-Consul-Index").expect("an index");

    assert_eq!(
        piped(
            &agent,
            format!("GET /v1/kv/a?index={index} HTTP/1.1\r\n\r\n")
        ),
        ""
    );
    assert!(piped(&agent, "GET /v1/agent/monitor HTTP/1.1\r\n\r\n").contains(" 200 OK"));

    piped(
        &agent,
        "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 9\r\n\r\ncut",
    );
    assert_eq!(agent.value("a").as_deref(), Some("1"));
}

#[test]
fn a_target_is_served_as_it_was_typed_and_a_refusal_says_why() {
    let site = Site::new("targets");
    let (_server, agent) = cluster(&site);

    let value = "GET /<a> HTTP/1.1\r\n\r\n";
    let head = format!(" HTTP/1.1\r\nContent-Length: {}\r\n\r\n", value.len());
    piped(
        &agent,
        [
            &b"PUT /v1/kv/<`#\xfc>"[..],
            head.as_bytes(),
            value.as_bytes(),
        ]
        .concat(),
    );
    assert_eq!(agent.value("%3C%60%23%FC%3E").as_deref(), Some(value));

    let filtered = piped(
        &agent,
        "GET /v1/catalog/nodes?filter=Node==\"none\" HTTP/1.0\r\n\r\n",
    );
    assert!(filtered.trim_end().ends_with("[]"), "{filtered}");

    let many_headers = format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(101));
    for (request, status, advice) in [
        ("GET /v1/kv/a b HTTP/1.1\r\n\r\n", " 400 ", "%20"),
        (
            "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET /a b HTTP/1.0\r\n\r\n",
            " 400 ",
            "%20",
        ),
        ("GET /v1/kv/100% HTTP/1.1\r\n\r\n", " 400 ", "%25"),
        ("GET /v2/kv/a HTTP/1.1\r\n\r\n", " 404 ", "/v1/"),
        (&many_headers, " 431 ", "max_header_bytes"),
    ] {
        let response = piped(&agent, request);
        assert!(
            response.contains(status) && response.contains(advice),
            "{response}"
        );
    }
}

#[test]
fn arguments_keep_their_bytes_and_lose_one_slash() {
    let site = Site::new("arguments");
    let (_server, agent) = cluster(&site);
    let latin = OsStr::from_bytes(b"gr\xfcn");
    let run = |words: &[&str], last: &OsStr| {
        let mut command = muster();
        command
            .env("CONSUL_HTTP_ADDR", &agent.http)
            .args(words)
            .arg(last);
        command.output().expect("the binary runs")
    };

    assert!(
        run(&["kv", "put", "-http-addr=", "/colour"], latin)
            .status
            .success()
    );
    assert_eq!(run(&["kv", "get"], "colour".as_ref()).stdout, b"gr\xfcn\n");
    assert!(agent.put("gr%FCn", "1") && agent.put("gr%EF%BF%BDn", "2"));
    assert_eq!(run(&["kv", "get"], latin).stdout, b"1\n");
    assert!(run(&["kv", "delete"], latin).status.success());
    assert_eq!(
        (agent.value("gr%FCn"), agent.value("gr%EF%BF%BDn")),
        (None, Some("2".to_owned()))
    );
    assert_eq!(
        run(&["lock", "-shell=false", "job", "echo"], latin).stdout,
        b"gr\xfcn\n"
    );

    for target in [
        ["-type=key", "-key=/colour"],
        ["-type=keyprefix", "-prefix=/"],
    ] {
        assert!(text(&agent.command(&["watch"], &target).stdout).contains("\"colour\""));
    }

    let exported = json!([{"key": "/rooted", "flags": 0, "value": "eA=="}]).to_string();
    assert!(
        agent
            .command(&["kv", "import"], &[&exported])
            .status
            .success()
    );
    assert_eq!(agent.command(&["kv", "get"], &["/rooted"]).stdout, b"x\n");
}

#[test]
fn a_check_whose_durations_are_zero_is_no_check() {
    let site = Site::new("zero-check");
    let (_server, agent) = cluster(&site);

    let service = json!({"Name": "web", "Check": {"TTL": "0s", "Interval": "0", "HTTP": ""}});
    let registered = agent.call(
        "PUT",
        "/v1/agent/service/register",
        Some(&service.to_string()),
        LONG,
    );
    assert_eq!(registered.expect("a response").status, 200);
    assert_eq!(agent.json("/v1/agent/checks"), Some(json!({})));
}

#[test]
fn a_new_status_is_in_the_catalog_when_its_update_returns_promptly() {
    let site = Site::new("heartbeat-sync");
    let (server, agent) = cluster(&site);
    let put = |path: &str, body: &str| {
        let response = agent.call("PUT", &format!("/v1/agent/check/{path}"), Some(body), LONG);
        assert_eq!(response.expect("a response").status, 200);
    };
    put("register", r#"{"Name": "beat", "TTL": "1h"}"#);

    // An update waits only briefly, and a busy machine may need longer.
    let mut prompt_updates = 0;
    let mut statuses = ["passing", "critical"].into_iter().cycle();
    let update = || {
        let status = statuses.next().expect("they repeat");
        let began = Instant::now();
        put("update/beat", &json!({"Status": status}).to_string());

        let is_prompt = began.elapsed() < Duration::from_millis(250);
        let checks = server
            .get(&format!("/v1/health/state/{status}"))
            .expect("a response");
        assert!(
            !is_prompt || text(&checks.body).contains("beat"),
            "{status}"
        );

        prompt_updates += usize::from(is_prompt);
        prompt_updates == 20
    };
    eventually("20 updates return promptly", LONG, update, || agent.said());
}

#[test]
fn a_template_in_gos_dialect_survives_a_snapshot() {
    let site = Site::new("go-template");
    let (server, agent) = cluster(&site);

    let template = json!({
        "Name": "g", "Service": {"Service": "${match(1)}"},
        "Template": {"Type": "name_prefix_match", "Regexp": r"^g([\w-.]{1,63})"},
    });
    let created = agent.call("POST", "/v1/query", Some(&template.to_string()), LONG);
    assert_eq!(created.expect("a response").status, 200);

    let archive = site.folder.join("one.snap").display().to_string();
    for step in ["save", "restore"] {
        assert!(
            server
                .command(&["snapshot", step], &[&archive])
                .status
                .success()
        );
    }
    let explained = agent
        .json("/v1/query/gweb-1%C3%BC/explain")
        .expect("it matches");
    assert_eq!(explained["Query"]["Service"]["Service"], "web-1");
}

#[test]
fn the_advice_of_services_register_works_when_it_is_followed() {
    let site = Site::new("register-advice");
    let (_server, agent) = cluster(&site);
    let file = site.folder.join("api.conf").display().to_string();
    let register =
        |flags: &[&str]| agent.command(&["services", "register"], &[flags, &[&file]].concat());

    let body = json!({"Name": "api", "Port": 80});
    fs::write(&file, body.to_string()).expect("written");
    assert!(text(&register(&[]).stderr).contains("-config-format"));
    assert!(text(&register(&["-config-format=json"]).stderr).contains(r#"{"service": ...}"#));

    fs::write(&file, json!({"service": body}).to_string()).expect("written");
    assert!(register(&["-config-format=json"]).status.success());
    assert_eq!(
        agent.json("/v1/agent/service/api").expect("registered")["Port"],
        80
    );
}
