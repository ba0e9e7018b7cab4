//! An agent's part in the built-in CA: its credentials, how it gets and renews them, and how a server issues them.

mod credentials;
mod enroll;
mod founders;
mod founding;
mod hedging;
mod intro;
mod issuer;
mod join_record;
mod keeper;
mod renewal;
mod startup;
mod upkeep;

pub use credentials::{CA_FILE, JOIN_COMMANDS_FILE, MANAGEMENT_TOKEN_FILE, SECURE_MARK};
pub use intro::IntroVerifier;
pub use keeper::IdentityBackend;
pub use keeper::IdentityKeeper;
pub use startup::lan_keyring;
pub use startup::rehearse_identity;

use arc_swap::{ArcSwap, ArcSwapOption};
use credentials::AgentCredentials;
use join_record::JoinRecord;
use muster_api::identity::NewJoinToken;
use muster_config::Config;
use muster_model::Secret;
use muster_model::simulation::if_planted;
use muster_runtime::Runtime;
use muster_runtime::panics::ChangeInProgress;
use muster_tls::AgentTls;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Mutex, Notify, Semaphore};

/// The state of an agent that gets or issues certificates.
pub struct AgentIdentity<R: Runtime> {
    disk: R::Disk,
    credentials: ArcSwap<AgentCredentials>,
    join_record: ArcSwap<JoinRecord>,
    /// Held while the credentials change.
    changing: Mutex<()>,
    /// Wakes the task that renews the certificate.
    news: Notify,
    /// Whether the servers may be refusing this agent. Enrolling again repairs that, or tells why.
    is_cut_off: AtomicBool,
    /// The agent token that the servers have rejected since the last renewal.
    rejected_token: ArcSwapOption<Secret>,
    /// Signals a renewal, which may have brought another agent token.
    renewed: Notify,
    /// Limits concurrent signing, so that a mass restart leaves CPU time for Raft.
    signing: Semaphore,
    intro: Option<IntroVerifier>,
    /// The join tokens that the first server has created at this start.
    pub invitations: Vec<NewJoinToken>,
    /// Set when the agent stops because it needs a join token.
    pub refusal: OnceLock<String>,
}

impl<R: Runtime> AgentIdentity<R> {
    /// Completes `config` with what the servers have sent.
    pub fn configure(&self, config: &mut Config) {
        self.credentials.load().configure(config);
    }

    /// The ID of the root that issued this agent's certificate, or else of the active root, if it knows one.
    pub fn root_in_use(&self) -> Option<String> {
        self.credentials.load().root_in_use()
    }

    /// Makes `tls` use the current roots and certificate.
    pub fn install(&self, tls: &AgentTls) -> Result<(), String> {
        let credentials = self.credentials.load();
        credentials.trust.clone().map_or(Ok(()), |trust| {
            tls.set_issued(trust, credentials.certificate.as_ref(), &credentials.key)
        })
    }

    /// Changes the credentials. The change takes effect only once it is durable.
    async fn commit<T>(
        &self,
        change: impl FnOnce(&mut AgentCredentials) -> T,
    ) -> Result<T, String> {
        let _changing = self.changing.lock().await;
        let _change = ChangeInProgress;
        let mut next = AgentCredentials::clone(&self.credentials.load());
        let result = change(&mut next);
        if_planted!("unsaved-enrollment" => if !self.invitations.is_empty() { self.credentials.store(Arc::new(next.clone())) });
        if next != **self.credentials.load() {
            next.save(&self.disk).await?;
            self.credentials.store(Arc::new(next));
        }
        Ok(result)
    }

    /// Changes the credentials at once, and then tries to save them. A slow or full disk must delay neither a
    /// revocation nor a renewal, and the servers can supply both again.
    async fn update(&self, tls: &AgentTls, change: impl FnOnce(&mut AgentCredentials)) {
        let _changing = self.changing.lock().await;
        let _change = ChangeInProgress;
        let mut next = AgentCredentials::clone(&self.credentials.load());
        change(&mut next);
        let next = Arc::new(next);
        if next != self.credentials.swap(next.clone())
            && let Err(why) = self.install(tls).and(next.save(&self.disk).await)
        {
            tracing::warn!(why, "cannot store the agent's certificate");
        }
    }
}
