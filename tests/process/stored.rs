//! This release reads the data of every earlier one: data directories, archives, a backup and an export,
//! compared with the responses that the earlier release gave. `tests/released/` has both.

use super::platforms::cross_binary;
use super::{Agent, LONG, Site, eventually, text};
use crate::http::{Request, call};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const V0_1_0: &str = "fbae89b";
const V0_2_0: &str = "5d270ed";
pub(super) const V0_3_0: &str = "56b40a3";
const V0_4_0: &str = "017b93f";
const V0_5_0: &str = "2bb0d52";
const V0_6_0: &str = "495fd1a";

// The secrets in the stored data were made up for it, and protect nothing.
const MANAGEMENT_TOKEN: &str = "sample-root-secret";
const APP_TOKEN: &str = "11111111-2222-3333-4444-555555555555";
const GOSSIP_KEY: &str = "c2FtcGxlIGtleSBvbmUgIQ==";

pub(super) const SERVER: [&str; 2] = ["-server", "-bootstrap-expect=1"];

/// The binary that opens the data.
fn program() -> PathBuf {
    cross_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_muster").into())
}

/// The data of one release, unpacked.
pub(super) struct Stored {
    site: Site,
    /// The recorded responses, by data directory and request.
    record: Value,
}

impl Stored {
    pub(super) fn unpack(release: &str) -> Stored {
        let site = Site::new("stored");
        let stem = format!("{}/tests/released/{release}", env!("CARGO_MANIFEST_DIR"));

        let mut tar = Command::new("tar");
        tar.args(["-xzf", &format!("{stem}.tar.gz"), "-C"])
            .arg(&site.folder);
        assert!(tar.status().expect("tar runs").success());

        let record = std::fs::read(format!("{stem}.json")).expect("the record");
        let record = serde_json::from_slice(&record).expect("the record is JSON");

        Stored { site, record }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.site.folder.join("f").join(name)
    }

    /// Starts the node `name` on the data directory `directory`, and waits until it takes writes.
    pub(super) fn start(
        &self,
        host: u8,
        name: &str,
        directory: &str,
        flags: &[&str],
        token: &str,
    ) -> Agent {
        let mut agent = self.site.agent(host, flags);
        agent.program = program();
        agent
            .flags
            .retain(|flag| !flag.starts_with("-node=") && !flag.starts_with("-data-dir="));
        agent.flags.push(format!("-node={name}"));
        agent
            .flags
            .push(format!("-data-dir={}", self.path(directory).display()));
        agent.start();

        let takes_writes = || status(&agent, "PUT", "kv/ready?cas=0", token) == Some(200);
        eventually("it takes writes", LONG, takes_writes, || agent.said());
        agent
    }

    /// Waits until `agent` answers as the release did from `directory`, to the `chosen` requests or
    /// to all.
    fn compare(&self, agent: &Agent, token: &str, directory: &str, chosen: Option<&[&str]>) {
        let recorded = self.record[directory]
            .as_object()
            .expect("recorded responses");

        for (name, wanted) in recorded {
            if chosen.is_some_and(|chosen| !chosen.contains(&name.as_str())) {
                continue;
            }

            let agrees = || answer(agent, token, name).is_some_and(|found| holds(wanted, &found));
            let differs = || {
                let found = answer(agent, token, name).unwrap_or_default();
                format!(
                    "\n{name}: stored {wanted}\nanswered {found}{}",
                    agent.said()
                )
            };
            eventually("it answers as the release did", LONG, agrees, differs);
        }
    }
}

/// Whether `found` has all of `wanted`. The record omits the fields that change with each start, and
/// a later release may add some.
fn holds(wanted: &Value, found: &Value) -> bool {
    match (wanted, found) {
        (Value::Object(wanted), Value::Object(found)) => {
            let has = |(name, wanted)| {
                found
                    .get::<String>(name)
                    .is_some_and(|found| holds(wanted, found))
            };
            wanted.iter().all(has)
        }
        (Value::Array(wanted), Value::Array(found)) => {
            wanted.len() == found.len() && wanted.iter().zip(found).all(|(a, b)| holds(a, b))
        }
        _ => wanted == found,
    }
}

fn with_token(path: &str, token: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("/v1/{path}{separator}token={token}")
}

fn status(agent: &Agent, method: &str, path: &str, token: &str) -> Option<u16> {
    let answer = agent.call(method, &with_token(path, token), None, LONG);
    Some(answer.ok()?.status)
}

/// The agent's response to the request recorded under this name.
fn answer(agent: &Agent, token: &str, name: &str) -> Option<Value> {
    let read = |path: &str| agent.json(&with_token(path, token));
    let rows = |path: &str| serde_json::from_value::<Vec<Value>>(read(path)?).ok();
    let column = |rows: &Value, field: &str| -> Option<Value> {
        Some(
            rows.as_array()?
                .iter()
                .map(|row| row[field].clone())
                .collect(),
        )
    };

    match name {
        // The key `ready` only shows that the agent accepts writes.
        "kv" => Some(
            rows("kv/?recurse")?
                .into_iter()
                .filter(|entry| entry["Key"] != "ready")
                .collect(),
        ),
        "keys" => Some(
            rows("kv/?keys")?
                .into_iter()
                .filter(|key| key != "ready")
                .collect(),
        ),
        "services" => read("catalog/services"),
        "cache" | "db" => read(&format!("health/service/{name}")),
        "queries" => read("query"),
        "sessions" => read("session/list"),
        "autopilot" => read("operator/autopilot/configuration"),
        "nodes" => column(&read("catalog/nodes")?, "Node"),
        "own services" => read("agent/services"),
        "own checks" => read("agent/checks"),
        "policy" => read("acl/policy/name/app"),
        "role" => read("acl/role/name/apps"),
        "auth method" => read("acl/auth-method/jobs"),
        "binding rules" => read("acl/binding-rules"),
        "roots" => column(&read("connect/ca/roots")?["Roots"], "RootCert"),
        "tag check" => Some(read("agent/checks")?["lag"]["ServiceID"].clone()),
        "lock" => Some(read("query/primary.db/execute")?["Lock"]["Node"].clone()),
        "template" => Some(read("query/go-.db/execute")?["Service"].clone()),
        "tokens" => {
            let mut tokens = Vec::new();
            for listed in rows("acl/tokens")? {
                tokens.push(read(&format!(
                    "acl/token/{}",
                    listed["AccessorID"].as_str()?
                ))?);
            }
            tokens.retain(|token| {
                token["SecretID"] != MANAGEMENT_TOKEN && token["SecretID"] != "anonymous"
            });
            tokens.sort_by_key(|token| token["AccessorID"].to_string());
            Some(tokens.into())
        }
        "gossip keys" => {
            let rings = rows("operator/keyring")?;
            let lan = rings.iter().find(|ring| ring["WAN"] == false)?;
            let mut keys: Vec<&String> = lan["Keys"].as_object()?.keys().collect();
            keys.sort();
            Some(json!(keys))
        }
        "rights" => {
            let paths = ["kv/app/open", "kv/app/locked", "kv/other"];
            Some(json!(
                paths.map(|path| status(agent, "GET", path, APP_TOKEN))
            ))
        }
        "bootstrap" => Some(status(agent, "PUT", "acl/bootstrap", token)?.into()),
        "anonymous" => Some(status(agent, "GET", "kv/ready", "anonymous")?.into()),
        other => panic!("the record has an answer that this test does not ask for: {other}"),
    }
}

fn restore(agent: &Agent, token: &str, archive: &Path) {
    let request = Request {
        method: "PUT".to_owned(),
        body: Some(std::fs::read(archive).expect("the archive")),
        ..Request::get(&with_token("snapshot", token), LONG)
    };

    // The format level that an archive needs comes into force a moment after the first write.
    let mut last = String::new();
    let is_restored = || {
        let restored = call(&agent.http, &request).expect("an answer");
        last = text(&restored.body);
        assert!(
            restored.status == 200 || last.contains("format level"),
            "{last}"
        );
        restored.status == 200
    };
    eventually("the archive is restored", LONG, is_restored, || {
        agent.said()
    });
}

/// A server and a client agent without ACLs, their archive and their export.
fn open_cluster_opens_whole(stored: &Stored) {
    let server = stored.start(1, "s1", "server", &SERVER, "");
    stored.compare(&server, "", "server", None);

    let join = format!("-retry-join={}", server.address);
    let client = stored.start(2, "c1", "client", &[&join], "");
    stored.compare(&client, "", "client", None);

    let fresh = stored.start(3, "s1", "fresh", &SERVER, "");
    restore(&fresh, "", &stored.path("backup.snap"));
    // The rest concerns the agents of the original cluster.
    let of_the_cluster = ["kv", "queries", "sessions", "cache", "autopilot"];
    stored.compare(&fresh, "", "server", Some(&of_the_cluster));

    let export = format!("@{}", stored.path("export.json").display());
    let imported = fresh.command(&["kv", "import"], &[&export]);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
}

/// A server with ACLs and gossip keys, and its archive.
fn closed_cluster_opens_whole(stored: &Stored) {
    let encrypt = format!("-encrypt={GOSSIP_KEY}");
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" enable_token_persistence = true
            tokens {{ initial_management = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    let flags = [SERVER[0], SERVER[1], &encrypt, &acl];

    let server = stored.start(4, "s1", "closed", &flags, MANAGEMENT_TOKEN);
    stored.compare(&server, MANAGEMENT_TOKEN, "closed", None);

    let fresh = stored.start(5, "s1", "fresh-closed", &flags, MANAGEMENT_TOKEN);
    restore(&fresh, MANAGEMENT_TOKEN, &stored.path("closed.snap"));
    let of_the_cluster = ["tokens", "policy", "role", "keys", "rights", "bootstrap"];
    stored.compare(&fresh, MANAGEMENT_TOKEN, "closed", Some(&of_the_cluster));
}

/// A server with `-secure` and an enrolled client agent, whose certificates have expired.
fn secure_cluster_opens_whole(stored: &Stored) {
    let token = std::fs::read_to_string(stored.path("secure-server/identity/management-token"));
    let token = token.expect("the management token");
    let token = token.trim();

    let flags = [SERVER[0], SERVER[1], "-secure"];
    let server = stored.start(6, "s1", "secure-server", &flags, token);

    let join = format!("-retry-join={}", server.address);
    let client = stored.start(7, "c1", "secure-client", &["-secure", &join], token);
    stored.compare(&client, token, "secure", None);
}

/// A continuous backup, up to the index before a prefix was deleted.
fn backup_recovers_whole(stored: &Stored) {
    let recorded = &stored.record["backup"];
    let archive = stored.path("recovered.snap");

    let mut recover = Command::new(program());
    recover
        .args(["backup", "recover"])
        .arg(format!("-index={}", recorded["index"]))
        .args([&stored.path("backups"), &archive]);
    let recovered = recover.output().expect("the command runs");
    assert!(recovered.status.success(), "{}", text(&recovered.stderr));

    let fresh = stored.start(8, "s1", "recovered", &SERVER, "");
    restore(&fresh, "", &archive);

    let keys = fresh.json("/v1/kv/app/?recurse").expect("the keys");
    assert!(holds(&recorded["keys"], &keys), "{keys}");
}

/// A server with a query that follows a lock, a template in Go's dialect, a check that grants a tag, and an edited
/// service.
fn roles_open_whole(stored: &Stored) {
    let server = stored.start(9, "s1", "roles", &SERVER, "");
    stored.compare(&server, "", "roles", None);
}

#[test]
fn what_0_1_0_stored_opens_whole() {
    open_cluster_opens_whole(&Stored::unpack(V0_1_0));
}

#[test]
#[ignore = "long tier"]
fn what_0_2_0_stored_opens_whole() {
    let stored = Stored::unpack(V0_2_0);

    open_cluster_opens_whole(&stored);
    closed_cluster_opens_whole(&stored);
}

#[test]
#[ignore = "long tier"]
fn what_0_3_0_stored_opens_whole() {
    let stored = Stored::unpack(V0_3_0);

    open_cluster_opens_whole(&stored);
    closed_cluster_opens_whole(&stored);
    secure_cluster_opens_whole(&stored);
}

#[test]
#[ignore = "long tier"]
fn what_0_4_0_stored_opens_whole() {
    let stored = Stored::unpack(V0_4_0);

    open_cluster_opens_whole(&stored);
    closed_cluster_opens_whole(&stored);
    secure_cluster_opens_whole(&stored);
    backup_recovers_whole(&stored);
}

#[test]
#[ignore = "long tier"]
fn what_0_5_0_stored_opens_whole() {
    let stored = Stored::unpack(V0_5_0);

    open_cluster_opens_whole(&stored);
    closed_cluster_opens_whole(&stored);
    secure_cluster_opens_whole(&stored);
    backup_recovers_whole(&stored);
}

#[test]
fn what_0_6_0_stored_opens_whole() {
    let stored = Stored::unpack(V0_6_0);

    open_cluster_opens_whole(&stored);
    closed_cluster_opens_whole(&stored);
    secure_cluster_opens_whole(&stored);
    backup_recovers_whole(&stored);
    roles_open_whole(&stored);
}
