//! Runs jobs against a fake agent that yields results per read, so that no test depends on time.

use super::{ExecPlan, FLAGS, job};
use crate::args::Args;
use crate::call::Invocation;
use crate::client::SERVER_FLAGS;
use crate::http::{HttpRequest, HttpResponse};
use crate::remote::{AgentTransport, RemoteAgent};
use crate::report::Report;
use crate::tests::Fake;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::time::Duration;

#[derive(Default)]
struct Cluster {
    /// Keys below the job, in the order in which they are written.
    results: Vec<(String, &'static str)>,
    /// Results yielded per read.
    step: usize,
    written: Cell<usize>,
    /// All requests except reads.
    changes: RefCell<Vec<(String, Value)>>,
}

impl std::fmt::Display for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the cluster")
    }
}

impl AgentTransport for &Cluster {
    type Runtime = Tokio;

    async fn send(&self, request: HttpRequest, _: Duration) -> io::Result<HttpResponse> {
        let place = request.target.split('?').next().unwrap();
        if request.method != "GET" && !place.contains("renew") {
            let body = serde_json::from_slice(&request.body).unwrap_or_default();
            self.changes
                .borrow_mut()
                .push((format!("{} {}", request.method, request.target), body));
        }
        let body = match (request.method, place.strip_prefix("/v1/kv/_rexec/s/")) {
            ("GET", Some("")) => {
                self.written
                    .set(self.results.len().min(self.written.get() + self.step));
                let names = self.results[..self.written.get()]
                    .iter()
                    .map(|(name, _)| name.as_str())
                    .chain(["job"]);
                json!(
                    names
                        .map(|name| format!("_rexec/s/{name}"))
                        .collect::<std::collections::BTreeSet<_>>()
                )
                .to_string()
            }
            ("GET", Some(name)) => self
                .results
                .iter()
                .find(|(known, _)| known == name)
                .unwrap()
                .1
                .to_owned(),
            ("GET", None) => r#"[{"Node": {"Node": "far"}}]"#.to_owned(),
            (_, Some(_)) => "true".to_owned(),
            (_, None) => r#"{"ID": "s"}"#.to_owned(),
        };
        Ok(HttpResponse {
            status: 200,
            index: Some(1),
            body: body.into_bytes(),
            ..HttpResponse::default()
        })
    }
}

impl Cluster {
    fn writing(step: usize, results: &[(&str, &'static str)]) -> Cluster {
        Cluster {
            step,
            results: results
                .iter()
                .map(|(name, value)| ((*name).to_owned(), *value))
                .collect(),
            ..Cluster::default()
        }
    }

    fn exec(&self, line: &str, out: &mut dyn Write) -> Report {
        let plan = plan(&format!("-wait=1ms -wait-repl=0s {line}")).unwrap();
        let agent = RemoteAgent::new(self, Vec::new(), plan.datacenter.clone());
        Tokio::block_on(job::execute(&plan, &agent, out, std::future::pending())).unwrap()
    }

    /// The exit code, and all of standard output.
    fn printed(&self, line: &str) -> (u8, String) {
        let mut out = Vec::new();
        let report = self.exec(line, &mut out);
        (
            report.code,
            String::from_utf8([out, report.out].concat()).unwrap(),
        )
    }
}

fn plan(line: &str) -> Result<ExecPlan, String> {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let args = Args::parse(&words, &[FLAGS, SERVER_FLAGS].concat()).unwrap();
    ExecPlan::of(&Invocation {
        args,
        env: &Fake::fed("date\n"),
    })
}

const WHOLE: [(&str, &str); 5] = [
    ("a/ack", ""),
    ("a/out/00000", "one\ntw"),
    ("a/out/00001", ""),
    ("a/out/00002", "o\nend"),
    ("a/exit", "0"),
];

#[test]
fn lines_are_printed_whole_and_before_the_exit_code_however_they_come() {
    for step in [1, 5] {
        let expected = "    a: one\n    a: two\n    a: end\n==> a: finished with exit code 0\n1 / 1 node(s) completed / acknowledged\n";
        assert_eq!(
            Cluster::writing(step, &WHOLE).printed("uptime"),
            (0, expected.to_owned())
        );
    }
}

#[test]
fn the_job_is_stored_announced_and_removed() {
    let cluster = Cluster::writing(1, &WHOLE);
    cluster.printed("-service=web -tag=v1 echo hi");
    let expected = [
        (
            "PUT /v1/session/create",
            json!({"Name": "Remote Exec", "Behavior": "delete", "TTL": "15s"}),
        ),
        (
            "PUT /v1/kv/_rexec/s/job?acquire=s",
            json!({"Command": "echo hi", "Args": null, "Script": null, "Wait": 1_000_000}),
        ),
        (
            "PUT /v1/event/fire/_rexec?service=web&tag=v1",
            json!({"Prefix": "_rexec", "Session": "s"}),
        ),
        ("PUT /v1/session/destroy/s", Value::Null),
        ("DELETE /v1/kv/_rexec/s/?recurse=true", Value::Null),
    ];
    assert_eq!(
        *cluster.changes.borrow(),
        expected.map(|(line, body)| (line.to_owned(), body))
    );
}

#[test]
fn in_another_datacenter_the_session_is_a_servers() {
    let cluster = Cluster::writing(1, &[]);
    assert_eq!(
        cluster.printed("-datacenter=dc2 uptime"),
        (2, "0 / 0 node(s) completed / acknowledged\n".to_owned())
    );
    let changes = cluster.changes.borrow();
    assert_eq!(
        (&changes[0].1["Node"], &changes[0].1["NodeChecks"]),
        (&json!("far"), &json!([]))
    );
    assert!(
        changes.iter().all(|(line, _)| line.ends_with("dc=dc2")),
        "{changes:?}"
    );
}

#[test]
fn a_command_that_fails_or_does_not_end_makes_the_exit_code_2() {
    assert_eq!(
        Cluster::writing(1, &[("a/ack", ""), ("a/exit", "3")])
            .printed("false")
            .0,
        2
    );
    let unended = Cluster::writing(
        1,
        &[
            ("a/ack", ""),
            ("b/ack", ""),
            ("a/exit", "0"),
            ("b/out/00000", "half"),
        ],
    )
    .printed("x");
    assert_eq!(unended, (2, "==> a: finished with exit code 0\n    b: half\n1 / 2 node(s) completed / acknowledged\n".to_owned()));
}

#[test]
fn more_results_than_are_fetched_at_once_all_count() {
    let results = (0..100)
        .flat_map(|node| [(format!("n{node}/ack"), ""), (format!("n{node}/exit"), "0")])
        .collect();
    let (code, text) = Cluster {
        results,
        step: 200,
        ..Cluster::default()
    }
    .printed("true");
    assert_eq!(
        (code, text.lines().last()),
        (0, Some("100 / 100 node(s) completed / acknowledged"))
    );
}

#[test]
fn the_keys_are_removed_when_the_output_takes_no_more() {
    let cluster = Cluster::writing(1, &WHOLE);
    let report = cluster.exec("uptime", &mut &mut [0; 4][..]);
    assert!(
        report.code == 1 && report.err.starts_with("Error writing to standard output"),
        "{report:?}"
    );
    assert!(
        cluster
            .changes
            .borrow()
            .last()
            .unwrap()
            .0
            .starts_with("DELETE")
    );
}

#[test]
fn a_job_is_a_line_a_program_or_a_script() {
    let job = |line: &str| serde_json::from_slice::<Value>(&plan(line).unwrap().job).unwrap();
    assert_eq!(
        job("-shell=false ls -l"),
        json!({"Command": "", "Args": ["ls", "-l"], "Script": null, "Wait": 2_000_000_000})
    );
    assert_eq!(job("-")["Script"], "ZGF0ZQo=");
    for (line, why) in [
        ("", "Must specify a command"),
        ("-shell=false -", "Cannot configure -shell=false"),
        ("-node=( x", "Failed to compile node filter regexp"),
        ("-tag=v1 x", "without service filter"),
        ("-wait=0s x", "must be positive"),
        ("-wait-repl=2h x", "at most 1h"),
        ("-prefix=/ x", "must not be empty"),
    ] {
        assert!(
            plan(line).is_err_and(|message| message.contains(why)),
            "{line}"
        );
    }
}
