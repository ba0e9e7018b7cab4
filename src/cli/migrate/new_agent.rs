//! Rehearses the start of a host's new agent, while Consul's still runs.

use super::current_status;
use crate::agent::configured_by;
use crate::args::Args;
use crate::call::Invocation;
use crate::client::{Client, QueryParams, decoded, unexpected};
use crate::preflight;
use muster_agent::gossip::parse_ring;
use muster_agent::identity::SECURE_MARK;
use muster_assembly::rehearse_start;
use muster_config::{AgentTokenKind, Config, IdentityMode};
use muster_migration::rules::host_start::MovingHost;
use muster_model::{GossipKey, Secret, short_id};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const CONFIG_FLAGS: [&str; 3] = ["config-dir", "config-file", "hcl"];

/// What the flags say about the new agent.
pub(super) struct NewAgent {
    config: Option<Config>,
    pub data_dir: Option<PathBuf>,
}

#[derive(Default)]
pub(super) struct StartRehearsal {
    /// Why the new agent would not start, join or register.
    pub obstacles: Vec<String>,
    pub warnings: Vec<String>,
}

impl NewAgent {
    pub fn of(args: &Args) -> Result<NewAgent, String> {
        if !args
            .flags
            .iter()
            .any(|(name, _)| CONFIG_FLAGS.contains(name))
        {
            return Ok(NewAgent {
                config: None,
                data_dir: args.value("data-dir").map(PathBuf::from),
            });
        }

        let mut flags = args.flags.clone();
        flags.retain(|(name, _)| CONFIG_FLAGS.contains(name) || *name == "data-dir");
        let config = configured_by(&Args {
            flags,
            words: Vec::new(),
        });
        let config =
            config.map_err(|why| format!("Error: the new agent would not start: {why}"))?;

        Ok(NewAgent {
            data_dir: config.data_dir.clone(),
            config: Some(config),
        })
    }

    pub fn rehearse(&self, call: &Invocation<'_>, node: &str) -> Result<StartRehearsal, String> {
        let client = call.client()?;
        let mut found = StartRehearsal::default();

        match &self.config {
            Some(config) => {
                let checked = preflight::run(config);
                found.obstacles = [checked.errors, checked.warnings].concat();

                let servers: Vec<SocketAddr> = client.json("/v1/status/peers", QueryParams::default())?;
                found.obstacles.extend(rehearse_start(config, &servers, &members(&client)?));
            }
            None => found.warnings.push(
                "The new agent's configuration was not tested: run this on the host, as that agent's user, with -config-dir."
                    .to_owned(),
            ),
        }

        let Some(cluster) = current_status(call)?.requirements else {
            found.warnings.push("The gossip key and the token were not tested, because Muster's leader does not report what they must fit.".to_owned());
            return Ok(found);
        };

        let keyring = self.keyring().unwrap_or_else(|why| {
            found.obstacles.push(why);
            Vec::new()
        });
        let join_token = self.listed_join_token(&client, cluster.secure)?;
        let host = MovingHost {
            join_token: join_token.as_ref(),
            node,
            config: self.config.as_ref(),
            keyring: &keyring,
            is_enrolled: self
                .data_dir
                .as_ref()
                .is_some_and(|it| it.join(SECURE_MARK).exists()),
        };
        found
            .obstacles
            .extend(host.obstacles(&cluster).iter().map(ToString::to_string));
        found
            .warnings
            .extend(host.warnings(&cluster).into_iter().map(str::to_owned));

        if let Some(token) = self.agent_token(cluster.secure).filter(|_| cluster.acls) {
            found
                .obstacles
                .extend(check_token(&client.with_token(&token), node).err());
        }
        Ok(found)
    }

    fn listed_join_token(
        &self,
        client: &Client<'_>,
        is_secure: bool,
    ) -> Result<Option<Value>, String> {
        let token = self
            .config
            .as_ref()
            .and_then(|it| it.identity.join_token.as_ref());
        let Some(token) = token.filter(|_| is_secure) else {
            return Ok(None);
        };

        let id = short_id(&token.digest());
        let all: Vec<Value> = client.json("/v1/operator/join-tokens", QueryParams::default())?;
        Ok(all.into_iter().find(|listed| listed["ID"] == id))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let Some(path) = self.data_dir.as_deref().map(|it: &Path| it.join(name)) else {
            return Ok(None);
        };
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read
                .map(Some)
                .map_err(|error| format!("{}: {error}", path.display())),
        }
    }

    fn keyring(&self) -> Result<Vec<GossipKey>, String> {
        let Some(bytes) = self.read("serf/local.keyring")? else {
            return Ok(Vec::new());
        };
        let ring = parse_ring(&bytes).map_err(|why| format!("serf/local.keyring: {why}"))?;
        Ok(ring.keys().cloned().collect())
    }

    /// The token that would register the node. `None` if that is unknown, or comes with the enrollment.
    fn agent_token(&self, is_secure: bool) -> Option<Secret> {
        let acl = self.config.as_ref().map(|config| &config.acl);

        // The agent ignores a file that it cannot read.
        let stored = self.read("acl-tokens.json").ok().flatten();
        let stored = stored.filter(|_| acl.is_none_or(|it| it.persist_tokens));
        let stored: BTreeMap<String, String> = stored
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let token = |kind: AgentTokenKind| {
            let persisted = stored.get(kind.as_str()).and_then(|it| Secret::given(it));
            persisted.or_else(|| acl?.tokens.get(&kind).cloned())
        };

        let own = token(AgentTokenKind::Agent);
        let mode = self.config.as_ref().map(|config| config.identity.mode);
        match mode {
            Some(IdentityMode::Files | IdentityMode::AutoEncrypt) if !is_secure => own
                .or_else(|| token(AgentTokenKind::Default))
                .or_else(|| Some(Secret::anonymous().clone())),
            _ => own,
        }
    }
}

/// The gossip addresses of Muster's agents.
fn members(client: &Client<'_>) -> Result<Vec<SocketAddr>, String> {
    let all: Vec<Value> = client.json("/v1/agent/members", QueryParams::default())?;
    let address = |member: &Value| {
        let ip = member["Addr"].as_str()?.parse().ok()?;
        Some(SocketAddr::new(
            ip,
            member["Port"].as_u64()?.try_into().ok()?,
        ))
    };
    Ok(all.iter().filter_map(address).collect())
}

fn check_token(client: &Client<'_>, node: &str) -> Result<(), String> {
    let request = json!([{"Resource": "node", "Segment": node, "Access": "write"}]);
    let route = "/v1/internal/acl/authorize";
    let response = client.send(
        "POST",
        route,
        QueryParams::default(),
        request.to_string().into(),
    )?;

    let advice = "set acl.tokens.agent to a token with a node identity for it";
    match response.status {
        200 if decoded::<Value>(&response.body)?[0]["Allow"] == true => Ok(()),
        200 => Err(format!(
            "its agent token lacks node:write on {node}: {advice}"
        )),
        403 => Err(format!(
            "Muster does not know the agent token of {node}: {advice}"
        )),
        _ => Err(format!(
            "its agent token could not be tested: {}",
            unexpected(&response)
        )),
    }
}
