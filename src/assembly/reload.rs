//! Configuration reload: what takes effect at once, and what needs a restart.

use crate::handle::Agent;
use crate::start::rpc_limits;
use muster_agent::http::LiveHttpSettings;
use muster_agent::support::certificates::load_certificates;
use muster_agent::support::definition_warnings::advice;
use muster_agent::support::hooks::AgentNotice;
use muster_agent::support::logging::configured_level;
use muster_agent::support::meters::AgentCount;
use muster_agent::support::start_error::{
    DefinitionRefused, HeaderRefused, ScriptsRefused, check_scripts,
};
use muster_api::monitor::Level;
use muster_api::reload::CERTIFICATES;
use muster_config::{ChangedKeys, Config};
use muster_model::quote;
use muster_node::watches::check_filters;
use muster_runtime::Runtime;
use muster_tls::TlsFileError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Why a reload failed. The previous configuration stays in effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    /// The configuration cannot be read or is invalid.
    #[error("{0}")]
    Unreadable(String),
    /// It has script checks, which are disabled on this agent.
    #[error(
        "{0}\nThese switches take effect only at a restart: once one of them is set, restart the agent instead of reloading it"
    )]
    Scripts(#[from] ScriptsRefused),
    /// A service or check definition is invalid.
    #[error(transparent)]
    Definitions(#[from] DefinitionRefused),
    /// A certificate or key cannot be used.
    #[error("Failed reloading tls configuration: {0}")]
    Tls(#[from] TlsFileError),
    /// With the new TLS settings this agent could connect to no server.
    #[error(
        "Failed reloading tls configuration: it would cut this agent off: {0}. A new CA has to be in ca_file everywhere first, beside the old one"
    )]
    CutOff(String),
    /// A configured response header is invalid.
    #[error(transparent)]
    Header(#[from] HeaderRefused),
}

/// Signals the start of a reload, and its end when dropped.
struct ReloadNotice<'a>(&'a (dyn Fn(AgentNotice) + Send + Sync));

impl ReloadNotice<'_> {
    fn begin(notify: &(dyn Fn(AgentNotice) + Send + Sync)) -> ReloadNotice<'_> {
        notify(AgentNotice::Reloading);
        ReloadNotice(notify)
    }
}

impl Drop for ReloadNotice<'_> {
    fn drop(&mut self) {
        (self.0)(AgentNotice::Ready);
    }
}

impl<R: Runtime> Agent<R> {
    /// Reloads the configuration and applies every reloadable key, or none if anything is invalid. The result and the
    /// log list the keys that changed and the keys that need a restart.
    ///
    /// Reloads are serialized, and one completes even if its caller is dropped.
    pub async fn reload(&self) -> Result<ChangedKeys, ReloadError> {
        let agent = self.clone();
        let reloading = R::run_to_end(async move {
            let reloaded = agent.read_and_take_over().await;
            agent
                .0
                .has_reload_failed
                .store(reloaded.is_err(), Ordering::Relaxed);
            agent.router().meters().count(if reloaded.is_ok() {
                AgentCount::Reload
            } else {
                AgentCount::ReloadRefused
            });
            reloaded
        });

        // The caller may be an embedder's task, and a reload starts checks and watches.
        let reloading = self.0.supervisor.scope(Box::pin(reloading));
        reloading.await.unwrap_or_else(|error| {
            Err(ReloadError::Unreadable(format!(
                "the agent is stopping: {error}"
            )))
        })
    }

    async fn read_and_take_over(&self) -> Result<ChangedKeys, ReloadError> {
        let mut certificates_in_use = self.0.reloads.lock().await;
        let _told = ReloadNotice::begin(&*self.0.hooks.notify);
        let reread = self.0.hooks.reread.clone();
        let read = R::spawn_blocking(move || reread())
            .await
            .unwrap_or_else(|error| Err(error.to_string()));
        let config = Arc::new(
            read.and_then(|config| self.with_credentials(config))
                .map_err(ReloadError::Unreadable)?,
        );
        if config.server && config.federation.primary != self.config().federation.primary {
            return Err(ReloadError::Unreadable(
                muster_agent::cluster::federation::primary_changed(
                    &quote(self.config().primary_datacenter().as_str()),
                    &config,
                ),
            ));
        }
        check_filters(&config).map_err(ReloadError::Unreadable)?;
        check_scripts(&config, self.config().check_tuning.scripts)?;
        let http = LiveHttpSettings::of(self.config(), &config)?;
        let (tls, certificates) = load_certificates::<R>(&config, &self.0.hooks).await?;
        let mut tls = self.0.tls.with_issued(tls);
        self.0.tls.check_replacement::<R>(&tls)?;
        if *certificates_in_use != certificates || config.tls != self.0.reloaded.load().tls {
            Box::pin(self.try_certificates(&tls))
                .await
                .map_err(ReloadError::CutOff)?;
        }
        if self.is_called_by_others() && self.0.tls.would_refuse_its_like(&tls) {
            tls.warnings.push("verify_incoming: agents without verify_outgoing are refused from their next connection on".to_owned());
        }
        let proxies = self
            .0
            .proxies
            .bind::<R>(&config.proxies)
            .await
            .map_err(ReloadError::Unreadable)?;
        // The last step that can fail, and the first that changes anything.
        let applied = self
            .local()
            .apply_definitions(config.services.clone(), config.checks.clone())
            .await;
        applied.map_err(|why| DefinitionRefused::of(&config, why))?;

        let before = self.0.reloaded.swap(config.clone());
        let mut changes = before.given.changes(&config.given);
        changes.at_restart = self.config().given.changes(&config.given).at_restart;
        if *certificates_in_use != certificates {
            *certificates_in_use = certificates;
            changes.live.push(CERTIFICATES);
        }
        tls.warnings
            .iter()
            .for_each(|warning| tracing::warn!("{warning}"));
        let of_files = config
            .warnings
            .iter()
            .filter(|warning| !config.is_remark(warning))
            .cloned();
        changes.warnings = of_files
            .chain(tls.warnings.clone())
            .chain(tls.outside_dates::<R>())
            .collect();
        changes
            .warnings
            .extend(advice(&config.services, &config.checks));
        if config.server {
            let dropped = self.0.acl_mode.dropped_keys(&before.acl, &config.acl);
            changes.warnings.extend(dropped);
        }
        self.0.tls.replace(tls);
        self.watch_expiry();
        self.0.http_settings.store(Arc::new(http));
        self.reload_access_control(&config.acl).await;
        self.reload_tags(&config.member_tags).await;
        self.local().keep_output(&config.check_tuning);
        self.0.watches.apply(&config.watches);
        self.0.proxies.apply(proxies, &self.0.subscriptions);
        self.0.dns.reload(self.config(), &config);
        self.take_over_tuning(&before, &config);
        // A reload also resets a level that was set over HTTP.
        if self.current_log_level() != configured_level(&config)
            && !changes.live.contains(&"log_level")
        {
            changes.live.push("log_level");
        }
        changes.live.sort_unstable();
        self.change_log_level(configured_level(&config), || log_reload(&config, &changes));
        Ok(changes)
    }

    /// These modes imply settings that a reload would apply, so dropping one could open the agent.
    fn with_credentials(&self, mut config: Config) -> Result<Config, String> {
        if config.identity.mode != self.config().identity.mode {
            return Err(
                "secure, auto_encrypt.tls and auto_config.enabled change only with a restart"
                    .to_owned(),
            );
        }
        self.0
            .identity
            .iter()
            .for_each(|identity| identity.configure(&mut config));
        Ok(config)
    }

    pub(crate) fn current_log_level(&self) -> Level {
        self.0
            .hooks
            .log
            .level()
            .unwrap_or_else(|| configured_level(self.config()))
    }

    /// `say` runs at the more verbose of the two levels, or the change itself would not be logged.
    pub(crate) fn change_log_level(&self, level: Level, say: impl FnOnce()) {
        self.0
            .hooks
            .log
            .set_level(level.max(self.current_log_level()));
        say();
        self.0.hooks.log.set_level(level);
    }

    fn take_over_tuning(&self, before: &Config, config: &Config) {
        if config.node_meta != before.node_meta {
            self.local()
                .set_node_meta(self.config(), self.node_id(), &config.node_meta);
        }
        self.0.rpc_limits.replace(rpc_limits::<R>(config));
        if (config.limits.rpc_interval, config.limits.rpc_burst)
            != (before.limits.rpc_interval, before.limits.rpc_burst)
        {
            self.router().limit_rpc_rate(&config.limits);
        }
        if config.limits.request_limits != before.limits.request_limits {
            self.router()
                .request_limiter()
                .configure(&config.limits.request_limits);
        }
        self.router().budget().limit_state(config.limits.state);
        self.subscriptions().limit_fetches(&config.cache);
        if let Some(raft) = self.raft() {
            raft.tune_compaction(&config.raft);
        }
    }
}

/// Logs settings that are valid but probably unintended.
pub(crate) fn log_warnings(config: &Config) {
    for warning in config
        .warnings
        .iter()
        .chain(&advice(&config.services, &config.checks))
    {
        match config.is_remark(warning) {
            true => tracing::info!("{warning}"),
            false => tracing::warn!("{warning}"),
        }
    }
}

fn log_reload(config: &Config, changes: &ChangedKeys) {
    tracing::info!(
        changed = if changes.live.is_empty() {
            "nothing".to_owned()
        } else {
            changes.live.join(", ")
        },
        log_level = config.log_level,
        services = config.services.len(),
        checks = config.checks.len(),
        "the configuration was read again"
    );
    log_warnings(config);
    if !changes.at_restart.is_empty() {
        tracing::warn!(
            keys = changes.at_restart.join(", "),
            "these keys were changed and take effect when the agent is started again"
        );
    }
    if !changes.ignored.is_empty() {
        tracing::warn!(
            keys = changes.ignored.join(", "),
            "these keys were changed and have no effect in this release"
        );
    }
}
