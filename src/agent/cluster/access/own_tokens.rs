//! The agent's own tokens: from the configuration, from `/v1/agent/token/`, and from the file that persists the latter.

use super::AccessControl;
use muster_config::{AclSettings, AgentTokenKind};
use muster_model::{Requester, Secret, decode_text};
use muster_runtime::{Disk, Runtime, replace_file};
use std::collections::BTreeMap;
use std::io;

const FILE: &str = "acl-tokens.json";

#[derive(Clone)]
pub(super) struct TokenSources {
    configured: AclSettings,
    /// These take precedence. `None` is a cleared token.
    set_over_http: BTreeMap<AgentTokenKind, Option<Secret>>,
}

impl TokenSources {
    pub fn load<D: Disk>(configured: &AclSettings, disk: &D) -> TokenSources {
        let stored = if configured.persist_tokens {
            read(disk)
        } else {
            Ok(BTreeMap::new())
        };
        let set_over_http = stored.unwrap_or_else(|error| {
            tracing::warn!(
                file = FILE,
                error,
                "unable to load persisted tokens: set them again with `muster acl set-agent-token`"
            );
            BTreeMap::new()
        });
        for kind in set_over_http
            .keys()
            .filter(|kind| configured.tokens.contains_key(kind))
        {
            tracing::warn!(
                "the {:?} token is both in the configuration and in {FILE}, using the persisted token",
                kind.as_str()
            );
        }
        TokenSources {
            configured: configured.clone(),
            set_over_http,
        }
    }

    pub fn merged(&self) -> AclSettings {
        let mut settings = self.configured.clone();
        settings
            .tokens
            .retain(|kind, _| !self.set_over_http.contains_key(kind));
        settings.tokens.extend(
            self.set_over_http
                .iter()
                .filter_map(|(kind, secret)| Some((*kind, secret.clone()?))),
        );
        settings
    }

    fn file_content(&self) -> Vec<u8> {
        let set = self
            .set_over_http
            .iter()
            .filter_map(|(kind, secret)| Some((kind.as_str(), secret.as_ref()?.reveal())));
        serde_json::to_vec(&set.collect::<BTreeMap<_, _>>()).expect("a map of texts is JSON")
    }
}

fn read<D: Disk>(disk: &D) -> Result<BTreeMap<AgentTokenKind, Option<Secret>>, String> {
    let bytes = match disk.read(FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        read => read.map_err(|error| error.to_string())?,
    };
    let text = decode_text(bytes).map_err(|error| error.to_string())?;
    // The parser's own message may quote a secret.
    let malformed = |error: serde_json::Error| {
        format!(
            "line {}, column {}: expected an object of texts",
            error.line(),
            error.column()
        )
    };
    let stored: BTreeMap<String, String> = serde_json::from_str(&text).map_err(malformed)?;
    Ok(stored
        .iter()
        .filter_map(|(name, secret)| {
            Some((AgentTokenKind::parse(name)?, Some(Secret::given(secret)?)))
        })
        .collect())
}

impl<R: Runtime> AccessControl<R> {
    /// Sets or clears one of the agent's tokens. Nothing changes if it cannot be persisted.
    pub async fn set_token(&self, kind: AgentTokenKind, secret: Option<Secret>) -> io::Result<()> {
        let mut sources = self.sources.lock().await;
        let mut changed = sources.clone();
        changed.set_over_http.insert(kind, secret);
        let persisted = changed.configured.persist_tokens;
        if persisted {
            replace_file(&self.disk, FILE, &changed.file_content()).await?;
        }
        *sources = changed;
        self.replace(sources.merged());
        match persisted {
            true => tracing::info!(
                token = kind.as_str(),
                "one of the agent's ACL tokens was set"
            ),
            false => {
                tracing::warn!(
                    token = kind.as_str(),
                    "this ACL token is set until the next start: acl.enable_token_persistence keeps it"
                )
            }
        }
        Ok(())
    }

    /// Applies reloaded settings. A token set over HTTP stays, unless it is not persisted and its setting changed.
    pub async fn configure(&self, new: &AclSettings) {
        let mut sources = self.sources.lock().await;
        let old = std::mem::replace(&mut sources.configured, new.clone());
        // A token just edited in a configuration file wins, unless the persisted one would win again at the next start.
        let is_stored = |secret: &Option<Secret>| new.persist_tokens && secret.is_some();
        sources.set_over_http.retain(|kind, secret| {
            is_stored(secret) || old.tokens.get(kind) == new.tokens.get(kind)
        });
        self.replace(sources.merged());
    }

    /// The agent's token of this kind, if it has one.
    pub fn token(&self, kind: AgentTokenKind) -> Option<Secret> {
        self.settings().tokens.get(&kind).cloned()
    }

    /// The requester for `secret`, or for the default token.
    pub fn or_default(&self, secret: Option<Secret>) -> Requester {
        secret
            .or_else(|| self.token(AgentTokenKind::Default))
            .into()
    }

    /// The identity with which this agent syncs its own node. A server needs no token for that.
    pub fn itself(&self) -> Requester {
        if self.config.server && self.is_enabled() {
            Requester::Server
        } else {
            self.or_default(self.token(AgentTokenKind::Agent))
        }
    }
}
