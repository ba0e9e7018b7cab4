//! ACLs in a running agent: the current settings, the agent's own tokens, and the freshness of its token data.
//! [`muster_query::access`] decides which permissions a request needs.
//!
//! Servers do not trust client agents: each RPC carries its token, and the server that executes it authorizes it. An
//! agent resolves a token itself only for what it serves locally: `/v1/agent/`, events, DNS and its cache.

mod confirmation;
pub(crate) mod jwt;
mod leader;
mod login;
mod mode;
mod own_tokens;
mod remote;
mod server;

pub(crate) use confirmation::{CONFIRMED_FOR, LEADER_TIMEOUT};
pub use mode::KnownAclMode;
pub(crate) use remote::ReplicatedTokens;

pub(crate) use jwt::JwtValidator;

use crate::cluster::requests::Router;
use crate::wire::Refusal;
use arc_swap::{ArcSwap, Guard};
use confirmation::LeaderConfirmation;
use mode::{ModeGate, ModeInputs};
use muster_acl::{Denial, Rights};
use muster_config::{AclSettings, AgentTokenKind, Config, IdentityMode};
use muster_model::{Requester, Secret};
use muster_query::access::{AccessContext, RightsCache, rights_in_outage};
use muster_query::{AclQuery, Query, ReaderRole};
use muster_runtime::{Runtime, watch};
use muster_state::State;
use own_tokens::TokenSources;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// An agent's local ACL state.
pub struct AccessControl<R: Runtime> {
    config: Arc<Config>,
    disk: R::Disk,
    /// The stricter of the agent's own settings and the cluster's mode.
    settings: ArcSwap<AclSettings>,
    inputs: Mutex<ModeInputs>,
    /// On servers only.
    gate: Option<ModeGate<R>>,
    /// The inputs of the agent's own settings. Held while they change.
    sources: tokio::sync::Mutex<TokenSources>,
    /// Used on servers only.
    cache: Mutex<RightsCache>,
    remote: Mutex<remote::RemoteTokens>,
    validators: Mutex<login::MethodValidators>,
    recovery: Rights,
    /// How recently the leader has confirmed this agent's view of the tokens.
    pub confirmation: LeaderConfirmation,
    /// Signals that the settings or the leader's reachability changed.
    news: watch::Sender<()>,
    /// Whether the background tasks for ACLs have been started.
    pub has_tasks: AtomicBool,
}

impl<R: Runtime> AccessControl<R> {
    /// Combines the settings of `config` with the tokens persisted on `disk`.
    pub fn open(config: Arc<Config>, disk: R::Disk) -> AccessControl<R> {
        let sources = TokenSources::load(&config.acl, &disk);
        AccessControl {
            settings: ArcSwap::from_pointee(sources.merged()),
            inputs: Mutex::new(ModeInputs {
                own: sources.merged(),
                ..ModeInputs::default()
            }),
            gate: None,
            sources: tokio::sync::Mutex::new(sources),
            cache: Mutex::new(rights_cache::<R>(&config, &config.acl)),
            remote: Mutex::default(),
            validators: Mutex::default(),
            recovery: Rights::of_recovery_token(&config.node_name),
            confirmation: LeaderConfirmation::default(),
            news: watch::channel(()).0,
            has_tasks: AtomicBool::new(false),
            config,
            disk,
        }
    }

    /// The settings in force, including the cluster's mode and the tokens set over HTTP.
    pub fn settings(&self) -> Guard<Arc<AclSettings>> {
        self.settings.load()
    }

    /// Whether requests need authorization at this agent.
    pub fn is_enabled(&self) -> bool {
        // In this order, because the gate opens after the settings have changed.
        self.awaits_mode() || self.settings().enabled
    }

    /// Subscribes to changes of the settings and of the leader's reachability.
    pub fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// The permissions of `requester` if they do not depend on the replicated state; otherwise the secret to resolve.
    pub fn fixed_rights<'a>(&self, requester: &'a Requester) -> Result<Rights, &'a Secret> {
        requester
            .secret()
            .map_or(Ok(Rights::UNRESTRICTED), |secret| {
                self.fixed_rights_of(secret).ok_or(secret)
            })
    }

    fn fixed_rights_of(&self, secret: &Secret) -> Option<Rights> {
        if !self.is_enabled() {
            return Some(Rights::UNRESTRICTED);
        }
        (self.settings().tokens.get(&AgentTokenKind::Recovery) == Some(secret))
            .then(|| self.recovery.clone())
    }

    /// The permissions of `requester` according to `state`, which may be stale.
    pub fn rights_in(&self, state: &State, requester: &Requester) -> Result<Rights, Denial> {
        requester
            .secret()
            .map_or(Ok(Rights::UNRESTRICTED), |secret| {
                self.rights_of(state, secret)
            })
    }

    /// Like [`AccessControl::rights_in`], and tells a client that reads tokens too early to bootstrap first.
    pub fn rights_for(
        &self,
        state: &State,
        requester: &Requester,
        query: &Query,
    ) -> Result<Rights, Refusal> {
        self.rights_in(state, requester)
            .map_err(|denial| match (denial, query) {
                // Agents that send the older queries would not take this message for a denial.
                (Denial::NotFound, Query::Acl(AclQuery::Auth(_)))
                    if !state.acl().is_bootstrapped() =>
                {
                    Denial::Invalid(Denial::NOT_BOOTSTRAPPED.to_owned()).into()
                }
                (denial, _) => denial.into(),
            })
    }

    /// Applies the down policy. `None` if too little is known about the token.
    pub fn in_outage(
        &self,
        secret: &Secret,
        known: Option<(Rights, Duration)>,
    ) -> Option<Result<Rights, Refusal>> {
        let role = if self.config.server {
            ReaderRole::Server
        } else {
            ReaderRole::Client
        };
        if let Some(Err(expired)) = known
            .as_ref()
            .map(|(rights, _)| rights.clone().unexpired(R::wall))
        {
            return Some(Err(expired.into()));
        }
        Some(rights_in_outage(&self.settings(), role, secret, known)?.map_err(Refusal::from))
    }
}

fn rights_cache<R: Runtime>(config: &Config, settings: &AclSettings) -> RightsCache {
    RightsCache::new(config.datacenter.clone(), settings.default_policy)
        .limited_by_memory(R::memory_limit())
        .charged_to(R::ledger)
}

impl<R: Runtime> AccessContext for AccessControl<R> {
    fn rights_of(&self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        if let Some(rights) = self.fixed_rights_of(secret) {
            return Ok(rights);
        }
        if self.awaits_mode() {
            return Err(Denial::UnknownMode);
        }
        if self.is_remote(state, secret)
            && let Some(rights) = self.looked_up(secret)
        {
            return rights.unexpired(R::wall);
        }
        let rights = self
            .cache
            .lock()
            .expect("no panic while held")
            .resolve(state, secret)?;
        rights.unexpired(R::wall)
    }

    fn key_list_policy(&self) -> bool {
        self.settings().key_list_policy
    }
}

impl<R: Runtime> Router<R> {
    /// The identity of all DNS queries. They need the same permissions as the same reads over HTTP.
    pub fn dns_requester(&self) -> Requester {
        let access = self.access();
        let requester = access.or_default(access.token(AgentTokenKind::Dns));

        // Only `secure` servers issue agent tokens that may read all nodes and services.
        let has_issued_token = self.config().identity.mode == IdentityMode::AutoConfig;
        if requester == Requester::Anonymous && has_issued_token && self.directory().is_secure() {
            return access.itself();
        }
        requester
    }
}

/// The error for a token that could not be resolved.
pub(crate) fn unresolved(why: &Refusal) -> Refusal {
    const START: &str = "cannot check the ACL token: ";
    // A server may already have added the same prefix.
    Refusal::Full(format!(
        "{START}{}",
        why.to_string().trim_start_matches(START)
    ))
}

/// The ACL decisions that need the cluster: resolving tokens against the leader's state, and the leader's ACL duties.
pub struct ClusterAcl<'a, R: Runtime> {
    router: &'a Router<R>,
}

impl<'a, R: Runtime> ClusterAcl<'a, R> {
    /// The ACLs of the cluster that `router` reaches.
    pub fn new(router: &'a Router<R>) -> ClusterAcl<'a, R> {
        ClusterAcl { router }
    }
}
