//! Plants a marked secret wherever one can be, and searches all that a reader with lesser rights can get.
//!
//! | host | agent |
//! |---|---|
//! | 1, 2 | the server and the client agent that readers ask |
//! | 3 | joins nobody, and reloads files with mistakes |
//! | 4, 5 | a server of a secure cluster each |
//! | 6 to 8 | want to join those |

mod marks;
mod peers;
mod readers;
mod requests;
mod settings;

use super::auto_join::isolated;
use super::{Agent, LONG, Site, text};
use marks::{HARMLESS, Search, secret};
use peers::Peers;
use readers::{Channel, Seen};
use serde_json::{Value, json};
use settings::Tokens;
use std::collections::BTreeSet;
use std::{fs, thread};

/// Reads all but the gossip keys and the keys below `private/`.
const READS: &str = r#"acl = "read" operator = "read" agent_prefix "" { policy = "read" }
    node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } session_prefix "" { policy = "read" }
    event_prefix "" { policy = "read" } query_prefix "" { policy = "read" }
    key_prefix "" { policy = "read" } key_prefix "private/" { policy = "deny" }"#;
/// Discovers everything, and owns what has no secret.
const NEIGHBOUR: &str = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }
    node "other" { policy = "write" } service "other" { policy = "write" }"#;
/// What an agent and an external runner of checks need.
const WRITES: &str =
    r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;

struct Scene {
    peers: Peers,
    tokens: Tokens,
    /// All files that agents have started with.
    configs: Vec<Value>,
    /// The secrets that agents have generated.
    generated: Vec<String>,
    site: Site,
}

impl Scene {
    fn start(&mut self, host: u8, configs: &[Value], flags: &[&str]) -> Agent {
        let dir = self.site.folder.join(format!("n{host}.d"));
        fs::create_dir_all(&dir).expect("a directory");
        for (number, config) in configs.iter().enumerate() {
            fs::write(dir.join(format!("{number}.json")), config.to_string()).expect("written");
        }
        self.configs.extend_from_slice(configs);

        let dir = format!("-config-dir={}", dir.display());
        let flags = [&[dir.as_str(), "-log-level=trace"], flags].concat();
        let mut agent = isolated(&self.site, host, &flags);
        agent.variables.extend(settings::variables(&self.peers));
        let engine = format!("unix://{}", self.peers.engine.display());
        agent.variables.push(("DOCKER_HOST", engine));
        agent.started()
    }

    fn add_token(&self, server: &Agent, name: &str, rules: &str, secret: Option<&str>) -> String {
        let root = &self.tokens.management;
        server.must(
            root,
            "PUT /v1/acl/policy",
            &json!({"Name": name, "Rules": rules}),
        );
        let token = json!({"SecretID": secret, "Policies": [{"Name": name}]});
        let token = server.must(root, "PUT /v1/acl/token", &token);
        token["SecretID"].as_str().expect("a secret").to_owned()
    }

    /// The server and the client agent, and the tokens of the reader and the neighbour.
    fn start_cluster(&mut self) -> ([Agent; 2], [String; 2]) {
        let key = settings::gossip_key();
        let [of_server, of_client] =
            [1, 2].map(|host| settings::shared(&self.site, host, &self.tokens, &key));

        let own = settings::server(&self.site, &self.peers, &self.tokens);
        let server = self.start(1, &[of_server, own], &[]);
        server.until("it knows the management token", || {
            server.leader().is_some()
                && server
                    .ask(&self.tokens.management, "GET /v1/acl/tokens", "")
                    .status
                    == 200
        });
        self.add_token(&server, "writer", WRITES, Some(&self.tokens.writer));
        self.add_token(&server, "default", NEIGHBOUR, Some(&self.tokens.default));
        let readers = [("reader", READS), ("neighbour", NEIGHBOUR)];
        let readers = readers.map(|(name, rules)| self.add_token(&server, name, rules, None));

        let own = settings::client(&self.site, &self.peers, &self.tokens);
        let client = self.start(2, &[of_client, own], &[&format!("-encrypt={key}")]);
        client.until("it has joined", || client.leader().is_some());
        ([server, client], readers)
    }

    /// Starts the secure servers, an agent that each refuses, and one with a join token.
    fn start_secure_clusters(&mut self) -> Vec<Agent> {
        let founders = [(4, "jwks_url"), (5, "oidc_discovery_url")].map(|(host, key)| {
            let config = settings::founder(&self.peers, key);
            (host, self.start(host, &[config], &[]))
        });

        let mut agents = Vec::new();
        for (host, founder) in founders {
            let file = self
                .site
                .folder
                .join(format!("n{host}/identity/management-token"));
            founder.until("it has formed a cluster", || {
                founder.leader().is_some() && file.exists()
            });
            let root = fs::read_to_string(file).expect("a token");
            self.generated.push(root.trim().to_owned());

            let config = settings::applicant(&self.site, &self.peers, host);
            agents.extend([self.start(host + 2, &[config], &[]), founder]);
        }

        let command = agents[1].prints(&self.generated[0], "join-token create", &[]);
        let token = command
            .split([' ', '=', '\n'])
            .find(|word| word.starts_with("mjt1_"));
        let token = token.expect("a join token").to_owned();
        let config = json!({"join_token": token, "retry_join": [self.site.address(4)]});
        self.generated.push(token);
        let joiner = self.start(8, &[config], &[]);

        joiner.until("it has joined", || joiner.leader().is_some());
        for applicant in [&agents[0], &agents[2]] {
            await_line(applicant, "403");
        }
        agents.push(joiner);
        agents
    }

    /// Makes `agent` reload every file with each mistake.
    fn reload_mistakes(&self, agent: &Agent) {
        let search = Search::for_secrets(&self.generated);
        let keys = self.configs.iter().filter_map(Value::as_object).flatten();
        let keys = keys.map(|(key, value)| json!({key: value}));

        let mut tried = BTreeSet::new();
        for mut wrong in keys.flat_map(|config| settings::mistakes(&config, &search)) {
            // Many differ only in the numbers of their secrets.
            if !tried.insert(wrong.to_string().replace(char::is_numeric, "")) {
                continue;
            }

            // Not every change is a mistake, and none must take effect.
            wrong["node_id"] = "no UUID".into();
            fs::write(self.site.folder.join("n3.d/0.json"), wrong.to_string()).expect("written");
            assert_ne!(agent.ask("", "PUT /v1/agent/reload", "").status, 200);
        }
        await_line(agent, "no UUID");
    }

    /// Waits until everything that uses a secret has done so, and has reported its failure.
    fn await_failures(&self, [server, client]: &[Agent; 2]) {
        let root = &self.tokens.management;
        client.until("the catalog has the output of every check", || {
            let local = client.must(root, "GET /v1/agent/checks", &Value::Null);
            let local = local.as_object().expect("checks by ID");
            let stored = server.must(root, "GET /v1/health/node/n2", &Value::Null);
            let has_run = |id: &String| {
                let mut stored = stored.as_array().into_iter().flatten();
                stored.any(|it| it["CheckID"] == **id && it["Output"] != "")
            };
            local.values().any(|it| it["ServiceName"] == "boxed") && local.keys().all(has_run)
        });

        for line in [
            "watch HTTP handler failed",
            "handler could not be started",
            "handler failed",
        ] {
            await_line(client, line);
        }
        await_line(server, "exit code 1");
    }

    /// Who may write a check reads its definition, also from the lists that others have read masked.
    fn assert_writer_sees_definitions(&self, agent: &Agent) {
        let search = Search::for_secrets(&[]);
        for path in [
            "service/web",
            "service/web?cached",
            "checks/web",
            "state/any",
            "node/web",
        ] {
            let line = format!("GET /v1/health/{path}");
            agent.until(&line, || {
                search.is_in(&agent.must(&self.tokens.writer, &line, &Value::Null))
            });
        }
    }

    /// The audit log up to now.
    fn audit_log(&self, host: u8, agent: &Agent) -> Vec<Seen> {
        let last = format!("/v1/kv/last-{HARMLESS}");
        agent.ask("", &format!("PUT {last}"), "");

        let read = || {
            readers::files(
                Channel::Audit,
                &self.site.folder.join(format!("audit{host}")),
            )
        };
        agent.until("the audit log has the last request", || {
            read().iter().any(|it| text(&it.bytes).contains(&last))
        });
        read()
    }
}

fn await_line(agent: &Agent, line: &str) {
    super::eventually(
        line,
        LONG,
        || agent.said().contains(line),
        || agent.log.display().to_string(),
    );
}

/// Sends the requests with secrets to the main cluster, and returns what its readers then get.
fn plant_and_read(
    scene: &Scene,
    agents: &[Agent; 2],
    [reader, neighbour]: &[String; 2],
) -> Vec<Seen> {
    let (root, [server, client]) = (&scene.tokens.management, agents);
    let writes = requests::writes(&scene.peers, &scene.tokens);
    for (line, body) in &writes {
        let agent = if line.contains("/agent/") {
            client
        } else {
            server
        };
        agent.must(root, line, body);
    }
    for (line, body) in requests::failures(&scene.peers, &scene.tokens) {
        server.ask(root, line, &body.to_string());
    }
    requests::send_mistakes(client, reader, &writes);
    scene.await_failures(agents);

    let mut seen = Vec::new();
    for agent in agents {
        requests::send_credentials(agent);

        // This leaves unmasked results in the agents' stores.
        scene.assert_writer_sees_definitions(agent);
        seen.extend(readers::api(agent, reader));
        seen.extend(readers::ui(agent, reader));
        seen.extend(readers::dns(agent));
        scene.assert_writer_sees_definitions(agent);
    }
    for token in [neighbour, ""] {
        seen.extend(readers::api(client, token));
    }
    seen
}

#[test]
fn no_secret_reaches_a_reader_with_lesser_rights() {
    let site = Site::new("leaks");
    let mut scene = Scene {
        peers: Peers::start(&site),
        tokens: Tokens {
            management: secret("initial_management"),
            writer: secret("the token of agents and definitions"),
            default: secret("the default token"),
        },
        configs: Vec::new(),
        generated: Vec::new(),
        site,
    };
    let loner = scene.start(3, &[settings::loner(&scene.site, &scene.peers)], &[]);
    let (agents, tokens) = scene.start_cluster();
    let others = scene.start_secure_clusters();
    await_line(&loner, "join failed");

    let secrets = Search::for_secrets(&scene.generated);
    let unplanted = settings::unplanted(&scene.configs, &secrets);
    assert!(
        unplanted.is_empty(),
        "plant a secret in {unplanted:?}, or list it as public"
    );

    let mut seen = thread::scope(|scope| {
        let bundles = agents
            .each_ref()
            .map(|agent| scope.spawn(|| readers::bundle(agent, &tokens[0])));
        scope.spawn(|| scene.reload_mistakes(&loner));

        let mut seen = plant_and_read(&scene, &agents, &tokens);
        for bundle in bundles {
            seen.extend(bundle.join().expect("a bundle"));
        }
        seen
    });
    for (host, agent) in (1..).zip(&agents) {
        seen.extend(scene.audit_log(host, agent));
    }
    seen.extend(
        agents
            .iter()
            .chain(&others)
            .chain([&loner])
            .map(readers::log),
    );

    let harmless = Search::new([HARMLESS]);
    for channel in Channel::ALL {
        let mut own = seen.iter().filter(|it| it.channel == channel);
        assert!(
            own.any(|it| !harmless.finds(&it.bytes).is_empty()),
            "the search is blind for {channel:?}"
        );
    }

    let mut leaks = BTreeSet::new();
    for Seen { source, bytes, .. } in &seen {
        leaks.extend(
            secrets
                .finds(bytes)
                .iter()
                .map(|found| format!("{source}: {found}")),
        );
    }
    assert!(leaks.is_empty(), "{}", Vec::from_iter(leaks).join("\n"));
}
