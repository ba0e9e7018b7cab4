//! The agent's side of `exec`, driven as Consul's command drives it.

use super::{Agent, Site, configured, serving, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const ALLOWED: &str = "disable_remote_exec = false";

/// A job that was fired, by its session.
struct Job<'a>(&'a Agent, String);

impl Job<'_> {
    fn fire<'a>(agent: &'a Agent, job: &Value) -> Job<'a> {
        agent.wait_until("its node is there", || {
            agent
                .json("/v1/catalog/node/n1")
                .is_some_and(|node| !node.is_null())
        });
        let session = agent.answer_to(
            "PUT",
            "/v1/session/create",
            r#"{"Behavior": "delete", "NodeChecks": []}"#,
        );
        let id = serde_json::from_slice::<Value>(&session.body).expect("a session")["ID"]
            .as_str()
            .expect("its ID")
            .to_owned();
        assert_eq!(
            text(
                &agent
                    .answer_to(
                        "PUT",
                        &format!("/v1/kv/_rexec/{id}/job?acquire={id}"),
                        &job.to_string()
                    )
                    .body
            ),
            "true"
        );
        agent.answer_to(
            "PUT",
            "/v1/event/fire/_rexec",
            &json!({"Prefix": "_rexec", "Session": id}).to_string(),
        );
        Job(agent, id)
    }

    fn report(&self, name: &str) -> Option<String> {
        self.0.value(&format!("_rexec/{}/n1/{name}", self.1))
    }

    fn output(&self) -> Vec<String> {
        (0..)
            .map_while(|number| self.report(&format!("out/{number:05x}")))
            .collect()
    }

    /// The exit code and all output.
    fn end(&self) -> (String, String) {
        self.0
            .wait_until("the job has ended", || self.report("exit").is_some());
        assert_eq!(self.report("ack").as_deref(), Some(""));
        (
            self.report("exit").expect("it is there"),
            self.output().concat(),
        )
    }
}

#[test]
fn lines_arguments_and_scripts_are_run_and_reported() {
    let site = Site::new("exec");
    let agent = serving(&site, ALLOWED);
    assert!(
        agent
            .said()
            .contains("anyone who can reach an agent can run programs on this host")
    );
    for (job, code, output) in [
        (
            json!({"Command": "echo out; echo err >&2; exit 3", "Args": null, "Script": null, "Wait": 2_000_000_000}),
            "3",
            "out\nerr\n",
        ),
        (
            json!({"Args": ["echo", "$HOME", "a  b"]}),
            "0",
            "$HOME a  b\n",
        ),
        (
            json!({"Script": STANDARD.encode("#!/bin/sh -e\necho one\nfalse\necho two")}),
            "1",
            "one\n",
        ),
        (
            json!({"Script": STANDARD.encode("kill -TERM $$")}),
            "143",
            "",
        ),
        (
            json!({"Args": ["/no/such"]}),
            "255",
            "muster: \"/no/such\" cannot be started: No such file or directory (os error 2)\n",
        ),
        (
            json!({}),
            "255",
            "muster: the job has none of Command, Args and Script\n",
        ),
    ] {
        assert_eq!(
            Job::fire(&agent, &job).end(),
            (code.to_owned(), output.to_owned()),
            "{job}"
        );
    }
    assert_eq!(
        fs::read_dir(site.folder.join("n1/exec"))
            .expect("where scripts were")
            .count(),
        0
    );
    assert_eq!(agent.json("/v1/event/list"), Some(json!([])));

    let (code, output) = Job::fire(
        &agent,
        &json!({"Args": ["head", "-c", "5000000", "/dev/zero"]}),
    )
    .end();
    assert!(
        code == "0"
            && output.ends_with("4 MiB is the most\n")
            && output.len().abs_diff(4 << 20) < 10_000,
        "{code}: {}",
        output.len()
    );
}

#[test]
fn a_running_job_shows_its_output_and_signs_of_life_and_ends_with_its_session() {
    let site = Site::new("exec-session");
    let agent = serving(&site, ALLOWED);
    let job = Job::fire(
        &agent,
        &json!({"Command": "echo $$; exec sleep 600", "Wait": 200_000_000}),
    );
    let is_alive = |output: Vec<String>| {
        output.concat().ends_with('\n') && output.last().is_some_and(String::is_empty)
    };
    agent.wait_until("output is followed by a sign of life", || {
        is_alive(job.output())
    });
    let process = format!("/proc/{}/cwd", job.output().concat().trim());
    assert!(Path::new(&process).exists());
    agent.answer_to("PUT", &format!("/v1/session/destroy/{}", job.1), "");
    agent.wait_until("the program is killed", || !Path::new(&process).exists());
    assert_eq!(
        agent.json("/v1/kv/_rexec/?keys"),
        None,
        "the session has taken all keys with it"
    );
}

#[test]
fn an_agent_runs_nothing_unless_it_is_told_to() {
    let site = Site::new("exec-off");
    let agent = serving(&site, "");
    let job = Job::fire(&agent, &json!({"Command": "true"}));
    agent.wait_until("it has declined", || {
        agent.said().contains("a job is not run here")
    });
    assert_eq!(job.report("ack"), None);
}

#[test]
fn with_acls_even_a_server_runs_only_jobs_that_its_agent_token_may_report_on() {
    const ROOT: &str = "8f1f5a0e-3b5c-4f0b-9a57-0d6c1f1e2a11";
    let site = Site::new("exec-acl");
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" default = "{ROOT}" }} }}"#
    );
    let agent = configured(&site, 1, &format!("{} {ALLOWED} {acl}", super::ALONE)).started();
    agent.wait_until("it takes writes", || agent.put("started", "yes"));
    let give_agent = |access: &str| {
        let policy = json!({"Name": access, "Rules": format!(r#"key_prefix "_rexec/" {{ policy = "{access}" }}"#)});
        agent.answer_to("PUT", "/v1/acl/policy", &policy.to_string());
        let token = agent.answer_to(
            "PUT",
            "/v1/acl/token",
            &json!({"Policies": [{"Name": access}]}).to_string(),
        );
        let secret =
            serde_json::from_slice::<Value>(&token.body).expect("a token")["SecretID"].clone();
        assert_eq!(
            agent
                .answer_to(
                    "PUT",
                    "/v1/agent/token/agent",
                    &json!({"Token": secret}).to_string()
                )
                .status,
            200
        );
    };
    let trace = site.folder.join("ran");
    give_agent("read");
    Job::fire(&agent, &json!({"Args": ["touch", trace]}));
    agent.wait_until("it has given up", || {
        agent
            .said()
            .contains("ack cannot be written: Permission denied")
    });
    assert!(!trace.exists());
    give_agent("write");
    assert_eq!(
        Job::fire(&agent, &json!({"Args": ["touch", trace]}))
            .end()
            .0,
        "0"
    );
    assert!(trace.exists());
}
