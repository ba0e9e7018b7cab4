//! Forms a `secure` cluster from servers that share a bootstrap secret, and start in any order.
//!
//! Each server starts with a CA of its own, and asks the others for theirs. If another ranks higher, the server drops
//! its own and enrolls there. So they converge on one CA without an election. Safety comes from the ordinary bootstrap,
//! which needs `bootstrap_expect` servers that reach each other over mTLS, and so have one CA. Nobody else holds a
//! certificate until then, because join tokens need a leader.
//!
//! The secret only keys two MACs. One vouches for a server's root, the other for the key of a server that enrolls. A
//! server stops accepting the second as soon as it knows that the cluster has formed.

use super::credentials::AgentCredentials;
use super::enroll::{EnrollmentAttempt, EnrollmentClient, EnrollmentProof};
use super::{AgentIdentity, IdentityKeeper};
use crate::wire::enrollment::EnrollmentError::{self, Refused, Revoked, Unavailable};
use crate::wire::enrollment::{
    EnrollmentRequest, EnrollmentResponse, FoundingPhase, FoundingStatus,
};
use futures_util::future::join_all;
use muster_config::Config;
use muster_model::simulation::reached;
use muster_model::{BootstrapMac, BootstrapSecret, NodeRole, PrivateScalar, codec, sha256};
use muster_runtime::Runtime;
use muster_state::identity::{EnrolledNode, IdentityRow, IdentityTable};
use muster_tls::{EnrollmentTrust, PublicPoint, generate_key, secret_bytes};
use std::cmp::Reverse;
use std::net::SocketAddr;
use std::sync::Arc;

/// Bounds the connections of one round.
const MAX_SERVERS_ASKED: usize = 32;

pub(super) const HAS_FORMED: &str = "the cluster has formed, so bootstrap_secret admits no more servers. This one needs a \
    join_token from 'muster join-token create -role=server'. If it was reinstalled, first free its name with 'muster force-leave -prune NAME'";

/// The secret by which this server looks for its peers. A join token replaces it.
pub(super) fn secret_of(config: &Config) -> Option<&BootstrapSecret> {
    let identity = &config.identity;
    identity
        .bootstrap_secret
        .as_ref()
        .filter(|_| identity.join_token.is_none())
}

fn status_message(nonce: &[u8; 32], status: &FoundingStatus) -> Vec<u8> {
    codec::encode(1, &("status", nonce, status))
}

fn founder_message(pin: &[u8; 32], key: &[u8; 32]) -> Vec<u8> {
    codec::encode(1, &("founder", pin, key))
}

impl FoundingStatus {
    /// The oldest CA wins, so that a server which starts late disturbs nobody.
    fn rank(&self) -> impl Ord + use<> {
        (
            self.phase,
            Reverse(self.not_after),
            Reverse(self.trust_domain.clone()),
        )
    }
}

/// The answers of the configured servers.
pub(super) struct FounderSurvey {
    /// Of those that have the same secret.
    founders: Vec<(SocketAddr, FoundingStatus)>,
    failures: Vec<String>,
}

impl FounderSurvey {
    pub async fn take<R: Runtime>(
        client: &EnrollmentClient<'_>,
        secret: &BootstrapSecret,
    ) -> FounderSurvey {
        let mut failures = Vec::new();
        let mut servers = client.configured_servers::<R>(&mut failures).await;
        servers.truncate(MAX_SERVERS_ASKED);

        let key = generate_key::<R>();
        let asking = Vec::from_iter(
            servers
                .iter()
                .map(|it| ask_status::<R>(client, *it, &key, secret)),
        );

        let mut founders = Vec::new();
        for (server, answer) in servers.iter().zip(join_all(asking).await) {
            match answer {
                Ok(status) => founders.push((*server, status)),
                Err(why) => failures.push(format!("server {server}: {why}")),
            }
        }
        FounderSurvey { founders, failures }
    }

    pub fn has_formed(&self) -> bool {
        self.founders
            .iter()
            .any(|(_, status)| status.phase == FoundingPhase::Formed)
    }
}

async fn ask_status<R: Runtime>(
    client: &EnrollmentClient<'_>,
    server: SocketAddr,
    key: &PrivateScalar,
    secret: &BootstrapSecret,
) -> Result<FoundingStatus, String> {
    let nonce = secret_bytes::<R, 32>();
    let request = EnrollmentRequest::FoundingStatus(nonce);

    match client
        .exchange::<R>(server, key, EnrollmentTrust::Unverified, &request)
        .await
    {
        Ok(EnrollmentResponse::FoundingStatus(status, mac))
            if secret.verifies(&status_message(&nonce, &status), &mac) =>
        {
            Ok(status)
        }
        Ok(_) => Err("it has another bootstrap_secret".to_owned()),
        Err(why) => Err(why.to_string()),
    }
}

impl<R: Runtime> IdentityKeeper<'_, R> {
    async fn founding_status(&self, identity: &AgentIdentity<R>) -> Result<FoundingStatus, String> {
        let has_log = self.backend.holds_log().await || self.backend.knows_server_with_log();
        let known = identity.credentials.load();
        let trust = known.trust.as_ref().ok_or("this server has no CA")?;

        let phase = if has_log || known.founding.is_none() {
            FoundingPhase::Formed
        } else if self.bootstrap.has_claim() {
            FoundingPhase::Claimed
        } else {
            FoundingPhase::Open
        };
        Ok(FoundingStatus {
            phase,
            trust_domain: trust.trust_domain.clone(),
            pin: sha256(&trust.active.certificate),
            not_after: trust.active.not_after,
        })
    }

    pub(super) async fn answer_founding_status(
        &self,
        identity: &AgentIdentity<R>,
        nonce: &[u8; 32],
    ) -> Result<EnrollmentResponse, String> {
        let secret = self.config.identity.bootstrap_secret.as_ref();
        let secret =
            secret.ok_or("it has no bootstrap_secret: to join its cluster, use a join token")?;

        let status = self.founding_status(identity).await?;
        let mac = secret.sign(&status_message(nonce, &status));
        Ok(EnrollmentResponse::FoundingStatus(status, mac))
    }

    /// Records a server that has the bootstrap secret, and returns the table with it.
    pub(super) async fn admit_founder(
        &self,
        identity: &AgentIdentity<R>,
        node: EnrolledNode,
        mac: &BootstrapMac,
    ) -> Result<Arc<IdentityTable>, EnrollmentError> {
        let status = self.founding_status(identity).await.map_err(Unavailable)?;
        let secret = self.config.identity.bootstrap_secret.as_ref();

        let is_founder =
            secret.is_some_and(|it| it.verifies(&founder_message(&status.pin, &node.key), mac));
        if !is_founder || node.role != NodeRole::Server {
            return Err(Refused("the bootstrap secret differs".to_owned()));
        }
        if status.phase == FoundingPhase::Formed {
            return Err(Refused(HAS_FORMED.to_owned()));
        }
        if node.name == self.config.node_name {
            return Err(Refused(format!("two servers are named {}", node.name)));
        }

        let record = |credentials: &mut AgentCredentials| {
            let founding = credentials.founding.as_mut()?;
            let mut table = IdentityTable::of(&founding.rows);
            table.forget(&node.name);

            founding.rows = table.rows().chain([IdentityRow::Node(node)]).collect();
            Some(Arc::new(IdentityTable::of(&founding.rows)))
        };
        let table = identity.commit(record).await.map_err(Unavailable)?;
        table.ok_or_else(|| Refused(HAS_FORMED.to_owned()))
    }

    /// One round of the search for the best CA. `Revoked` means that the cluster has formed without this server.
    pub(super) async fn meet_founders(
        &self,
        identity: &AgentIdentity<R>,
        secret: &BootstrapSecret,
    ) -> Result<(), EnrollmentError> {
        let mut client = self.enrollment_client(identity);
        let survey = FounderSurvey::take::<R>(&client, secret).await;

        let own = self.founding_status(identity).await.map_err(Unavailable)?;
        let best = survey
            .founders
            .into_iter()
            .max_by_key(|(_, status)| status.rank());
        let best =
            best.filter(|(_, it)| it.trust_domain != own.trust_domain && it.rank() > own.rank());

        let Some((server, best)) = best else {
            let is_waiting = own.phase == FoundingPhase::Open && !survey.failures.is_empty();
            return if is_waiting {
                Err(Unavailable(survey.failures.join("; ")))
            } else {
                Ok(())
            };
        };
        if own.phase == FoundingPhase::Formed
            || own.phase == FoundingPhase::Claimed && best.phase == own.phase
        {
            return Ok(());
        }
        if best.phase == FoundingPhase::Formed {
            return Err(Revoked(HAS_FORMED.to_owned()));
        }

        let key = generate_key::<R>();
        let public_key = PublicPoint::of(&key).map_err(Unavailable)?;
        let attempt = EnrollmentAttempt {
            key: &key,
            pin: Some(best.pin),
            admission: EnrollmentProof::Founder(
                secret.sign(&founder_message(&best.pin, &public_key.digest())),
            ),
        };
        client.live = vec![server];
        let enrollment = client.run::<R>(&attempt).await?;

        // The servers of the present CA may have begun to count on this one meanwhile.
        let phase = self
            .founding_status(identity)
            .await
            .map_err(Unavailable)?
            .phase;
        if reached("adopted-ca", phase == FoundingPhase::Open) {
            tracing::info!(%server, root = enrollment.certificate.root, "taking over the CA of another server");
            self.start_over(identity, key, enrollment).await?;
        }
        Ok(())
    }
}
