//! The steps of `docs/secure/acl.md`, while a client uses every agent.

use super::{Agent, Site, column};
use serde_json::{Value, json};
use std::sync::Mutex;
use std::sync::mpsc::{TryRecvError, channel};
use std::{fs, thread};

fn use_everything(agent: &Agent, token: &str) {
    for line in [
        "PUT /v1/kv/app/k",
        "GET /v1/kv/app/k",
        "PUT /v1/agent/check/pass/service:web",
    ] {
        agent.must(token, line, &Value::Null);
    }
    for mode in ["stale", "cached"] {
        assert_ne!(
            agent.must(
                token,
                &format!("GET /v1/health/service/web?{mode}"),
                &Value::Null
            ),
            json!([])
        );
    }
    assert_eq!(agent.resolves("web.service.consul", 1), (0, true));
}

#[test]
fn an_open_cluster_is_closed_without_a_failed_request() {
    let site = Site::new("acl-turning-on");
    let file = site.folder.join("acl.hcl");
    fs::write(&file, "").unwrap();
    let (config, join) = (
        format!("-config-file={}", file.display()),
        format!("-retry-join={}", site.address(1)),
    );
    let flags = [
        &config,
        &join,
        "-retry-interval=200ms",
        "-log-level=debug",
        "-server",
        "-bootstrap-expect=3",
    ];
    let agents: Vec<Agent> = (1..=5)
        .map(|n| {
            site.agent(n, &flags[..if n <= 3 { 6 } else { 4 }])
                .started()
        })
        .collect();
    let web = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
    for agent in &agents {
        agent.until("it takes writes", || agent.put("app/k", ""));
        agent.must("", "PUT /v1/agent/service/register", &web);
        agent.until("it finds web", || agent.resolves("web.service.consul", 1).1);
    }
    let program_token = Mutex::new(String::new());
    let round = || {
        let token = program_token.lock().unwrap();
        agents
            .iter()
            .for_each(|agent| use_everything(agent, &token));
    };
    let reload = |token: &str, policy: &str| {
        fs::write(&file, format!("acl {{ enabled = true default_policy = {policy:?} enable_token_persistence = true }}")).unwrap();
        for agent in &agents {
            agent.prints(token, "reload", &[]);
            round();
        }
    };
    thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                round();
                // Lets the other thread have the lock.
                thread::sleep(std::time::Duration::from_millis(1));
            }
        });
        reload("", "allow");
        let root = column(&agents[3].prints("", "acl bootstrap", &[]), "SecretID:");
        let token = |flags: &str| {
            column(
                &agents[4].prints(&root, &format!("acl token create {flags}"), &[]),
                "SecretID:",
            )
        };
        let dns = token("-templated-policy=builtin/dns");
        agents[0].prints(
            &root,
            "acl policy create -name=app -rules",
            &[r#"key_prefix "app/" { policy = "write" }"#],
        );
        let app = token("-policy-name=app -service-identity=web");
        for (n, agent) in (1..).zip(&agents) {
            agent.prints(
                &root,
                "acl set-agent-token agent",
                &[&token(&format!("-node-identity=n{n}:dc1"))],
            );
            agent.prints(&root, "acl set-agent-token dns", &[&dns]);
            agent.must(&app, "PUT /v1/agent/service/register", &web);
        }
        *program_token.lock().unwrap() = app;
        reload(&root, "deny");
    });
    assert!(
        agents
            .iter()
            .any(|agent| agent.said().contains("To close the cluster"))
    );
    for agent in &agents {
        assert!(!agent.put("app/k", "") && !agent.said().contains("blocked by ACLs"));
        agent.until("its copies are closed, too", || {
            agent.json("/v1/health/service/web?cached") == Some(json!([]))
        });
    }
}
