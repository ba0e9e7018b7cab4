//! Creates the CA and moves it into the replicated state.
//!
//! The servers of a `secure` cluster need certificates to form a quorum, so its first server keeps the identity table
//! in its own credentials file until there is one. It then stops deciding on join tokens, durably, and only afterwards
//! imports its rows. At no time can both the file and Raft accept the same token.
//!
//! With a bootstrap secret there is no first server and no token: see `founders.rs`.

use super::credentials::{AgentCredentials, MANAGEMENT_TOKEN_FILE, write};
use super::enroll::subject_of;
use super::issuer::{cluster_settings, new_node, random_id};
use super::{AgentIdentity, IdentityKeeper};
use crate::cluster::identity::generate_join_token;
use crate::wire::enrollment::FoundingRecord;
use muster_api::identity::{JOIN_TOKEN_TTL, NewJoinToken};
use muster_config::Config;
use muster_model::BuiltInCa;
use muster_model::{FormatLevel, GossipKey, NodeRole, Secret, TrustBundle};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep};
use muster_state::identity::{IdentityCommand, IdentityRow, IdentityTable};
use muster_tls::{LeafCertificate, PublicPoint, generate_key, generate_root, secret_bytes};
use std::sync::Arc;
use std::time::Duration;

/// Applies only until the CA is in the replicated state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn generate_ca<R: Runtime>(config: &Config) -> Result<BuiltInCa, String> {
    let ((active, key), (previous, rotating_since, revoked)) =
        (generate_root::<R>(None)?, Default::default());
    let trust = TrustBundle {
        trust_domain: format!("{}.consul", random_id::<R>()),
        version: 1,
        active,
        previous,
        rotating_since,
        revoked,
    };
    Ok(BuiltInCa {
        datacenter: config.datacenter.clone(),
        trust: Arc::new(trust),
        key,
    })
}

impl<R: Runtime> AgentIdentity<R> {
    /// Generates the CA, the gossip key and the management token: on the first server, or on each that has a bootstrap
    /// secret.
    pub(super) async fn found_cluster(&self, config: &Config) -> Result<(), String> {
        let ca = generate_ca::<R>(config)?;
        let subject = subject_of(config);
        let key = generate_key::<R>();
        let public_key = PublicPoint::of(&key)?;

        let node = new_node::<R>(config, &config.acl, &subject, &public_key)?;
        let gossip_key =
            GossipKey::of(&secret_bytes::<R, 32>()).map_err(|error| error.to_string())?;
        let settings = cluster_settings(
            config,
            &config.acl,
            &node,
            std::slice::from_ref(&gossip_key),
            Vec::new(),
        );
        let certificate = LeafCertificate::issue::<R>(
            &ca,
            subject,
            &public_key,
            config.identity.certificate_ttl,
        )?;
        self.store_gossip_keys(config, &[gossip_key]).await?;

        let is_first_server = config.identity.bootstrap_secret.is_none();
        let management_token = config.acl.initial_management.clone();
        let management_token =
            management_token.unwrap_or_else(|| Secret::new(&random_id::<R>().to_string()));
        if is_first_server {
            self.store_management_token(&management_token).await?;
        }

        let founding = FoundingRecord {
            management_token,
            rows: vec![
                IdentityRow::Ca(ca.clone()),
                IdentityRow::Node(node),
                IdentityRow::HandedOver,
            ],
            is_authoritative: is_first_server,
        };
        let founded = AgentCredentials {
            key,
            is_secure: true,
            certificate: Some(certificate),
            trust: Some(ca.trust),
            settings: Some(settings),
            ca_key: Some(ca.key),
            founding: Some(founding),
        };
        self.commit(|credentials| *credentials = founded).await
    }

    async fn store_management_token(&self, token: &Secret) -> Result<(), String> {
        let line = format!("{}\n", token.reveal());
        write(&self.disk, MANAGEMENT_TOKEN_FILE, line.as_bytes()).await
    }

    /// Changes the first server's own table durably. `None` on other servers, and once Raft decides.
    pub(super) async fn change_founding<T>(
        &self,
        change: impl FnOnce(&mut IdentityTable) -> T,
    ) -> Result<Option<T>, String> {
        if self.credentials.load().founding.is_none() {
            return Ok(None);
        }
        self.commit(|credentials| {
            let founding = credentials
                .founding
                .as_mut()
                .filter(|founding| founding.is_authoritative)?;
            let mut table = IdentityTable::of(&founding.rows);
            let result = change(&mut table);
            founding.rows = table.rows().collect();
            Some(result)
        })
        .await
    }

    /// Creates a join token for each other server and one for a client agent. Each start before the first quorum
    /// creates new ones, because only hashes are stored, and because a server that has enrolled may be lost again.
    pub(super) async fn invite(&self, config: &Config) -> Result<Vec<NewJoinToken>, String> {
        let trust = self.credentials.load().trust.clone();
        let Some(trust) = trust.filter(|_| config.identity.bootstrap_secret.is_none()) else {
            return Ok(Vec::new());
        };

        let invited = self.change_founding(|table| {
            let others = config.bootstrap_expect.saturating_sub(1);
            let roles = std::iter::repeat_n(NodeRole::Server, others as usize);
            let tokens = roles
                .chain([NodeRole::Client])
                .map(|role| generate_join_token::<R>(config, &trust, role, JOIN_TOKEN_TTL));
            tokens
                .map(|(stored, shown)| {
                    table
                        .change(R::wall(), &IdentityCommand::CreateJoinToken(stored))
                        .map(|()| shown)
                })
                .collect()
        });
        invited.await?.unwrap_or(Ok(Vec::new()))
    }
}

impl<R: Runtime> IdentityKeeper<'_, R> {
    /// Returns once the replicated state has the CA, and all rows that this server has recorded.
    pub async fn establish_ca(&self, raft: &Raft<R>) {
        loop {
            let founder = self
                .identity
                .filter(|identity| identity.credentials.load().founding.is_some());
            let (is_ready, has_management, has_ca) = {
                let state = &raft.view().state;
                (
                    state.format() >= FormatLevel::IDENTITY,
                    state.acl().is_bootstrapped(),
                    state.identity().ca().is_some(),
                )
            };
            // Each founder starts with a gossip key of its own, also one that is late.
            let awaits_founders = !has_ca && self.config.identity.bootstrap_secret.is_some();
            let encryption = self.lan.encryption();
            encryption.expect_other_keys(founder.is_some() || awaits_founders);

            let step = match founder {
                Some(identity) if is_ready && has_management => {
                    self.import_founding(identity).await
                }
                None if has_ca => return,
                None if is_ready && raft.leadership().is_us() => self.create_ca(raft).await,
                Some(_) | None => Ok(()),
            };
            let failed = step.inspect_err(|why| {
                tracing::warn!(why, "cannot store the built-in CA yet; retrying")
            });
            sleep::<R>(if failed.is_ok() {
                POLL_INTERVAL
            } else {
                RETRY_INTERVAL
            })
            .await;
        }
    }

    async fn import_founding(&self, identity: &AgentIdentity<R>) -> Result<(), String> {
        let sealed = identity.commit(|credentials| {
            let founding = credentials.founding.as_mut()?;
            founding.is_authoritative = false;
            Some(founding.clone())
        });
        let Some(founding) = sealed.await? else {
            return Ok(());
        };

        // Only now is it certain whose token the cluster has. A configured one needs no file.
        let settings = &self.config.identity;
        let is_configured = settings
            .local_acl
            .as_ref()
            .is_some_and(|it| it.initial_management.is_some());
        if settings.bootstrap_secret.is_some() && !is_configured {
            identity
                .store_management_token(&founding.management_token)
                .await?;
            tracing::info!(
                file = MANAGEMENT_TOKEN_FILE,
                "the cluster has formed; its management token is in data_dir"
            );
        }

        let imported = self
            .router
            .ca_admin()
            .change_identity(IdentityCommand::Import(founding.rows))
            .await;
        imported.map_err(|why| why.to_string())??;
        identity
            .commit(|credentials| credentials.founding = None)
            .await?;

        // Otherwise every new term would recreate the management token after an operator has deleted it.
        self.backend.reconfigure_acl(identity).await;
        Ok(())
    }

    /// A server that has lost its Raft log but not its credentials continues with the same CA.
    async fn create_ca(&self, raft: &Raft<R>) -> Result<(), String> {
        if self
            .router
            .ca_admin()
            .current_identity(raft)
            .await
            .map_err(|why| why.to_string())?
            .ca()
            .is_some()
        {
            return Ok(());
        }
        let kept = self
            .identity
            .and_then(|identity| identity.credentials.load().ca(self.config));
        let rows = vec![
            IdentityRow::Ca(kept.map_or_else(|| generate_ca::<R>(self.config), Ok)?),
            IdentityRow::HandedOver,
        ];
        self.router
            .ca_admin()
            .change_identity(IdentityCommand::Import(rows))
            .await
            .map_err(|why| why.to_string())?
    }
}
