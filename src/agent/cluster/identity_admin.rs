//! The leader's side of `join-token`, `tls rotate-ca` and `node revoke`.

use crate::agent::cluster::raft_admin::{remove, transfer};
use crate::agent::cluster::requests::{AttemptEnd, Router};
use crate::agent::wire::{AgentResponse, Refusal};
use crate::api::identity::{
    CaRotation, IdentityOperation, IdentityOutcome, ListedJoinToken, NewJoinToken, NodeRevocation,
};
use crate::config::{Config, IdentityMode};
use crate::gossip::{Member, MemberStatus};
use crate::model::{JoinToken, NodeName, NodeRole, Requester, TrustBundle, sha256};
use crate::raft::Raft;
use crate::runtime::Runtime;
use crate::state::Command;
use crate::state::checks::SERF_HEALTH;
use crate::state::identity::{IdentityCommand, IdentityTable, StoredJoinToken};
use crate::state::nodes::fold;
use crate::tls::{generate_root, secret_bytes};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The gossip tag with the ID of the root that a member uses.
pub(crate) const ROOT_TAG: &str = "ca_root";

fn no_ca() -> Refusal {
    Refusal::Refused("this datacenter has no built-in CA: it needs -secure, auto_encrypt or auto_config (docs/identity.md)".to_owned())
}

/// A new join token: what to store, and what to show.
pub(crate) fn generate_join_token<R: Runtime>(
    config: &Config,
    trust: &TrustBundle,
    role: NodeRole,
    ttl: Duration,
) -> (StoredJoinToken, NewJoinToken) {
    let token = JoinToken {
        pin: sha256(&trust.active.certificate),
        secret: secret_bytes::<R, 16>(),
        port: config.identity.server_port,
    };
    let stored = StoredJoinToken {
        digest: token.digest(),
        role,
        expires: R::wall().after(ttl),
        used_by: None,
        is_revoked: false,
    };
    let shown = NewJoinToken::of(&token, &stored, config);
    (stored, shown)
}

impl<R: Runtime> Router<R> {
    /// The identity table with every acknowledged change.
    pub(crate) async fn current_identity(
        &self,
        raft: &Raft<R>,
    ) -> Result<Arc<IdentityTable>, Refusal> {
        self.cluster_acl().confirm().await?;
        Ok(raft.view().state.identity().clone())
    }

    /// Commits `command`. The inner error is the state machine's.
    pub(crate) fn change_identity(
        &self,
        command: IdentityCommand,
    ) -> BoxFuture<'_, Result<Result<(), String>, Refusal>> {
        async move {
            Ok(self
                .write(
                    &Requester::Server,
                    Command::Identity(Box::new(command)),
                    None,
                )
                .await?
                .1
                .settled()
                .map(drop))
        }
        .boxed()
    }

    pub(super) async fn manage_identity(
        &self,
        raft: &Raft<R>,
        operation: &IdentityOperation,
    ) -> AttemptEnd<AgentResponse> {
        if let IdentityOperation::RevokeNode { node, .. } = operation
            && let Some((id, _)) = raft
                .configuration()
                .servers
                .iter()
                .find(|(_, one)| fold(one.server.name.as_str()) == fold(node.as_str()))
        {
            if self.config().identity.mode != IdentityMode::Secure {
                let why = format!(
                    "{node} is a server, whose certificate is from cert_file: replace the CA in ca_file to exclude it"
                );
                return AttemptEnd::refused(Refusal::Refused(why));
            }
            // It leaves Raft first, which is refused if the quorum needs it.
            match if *id == raft.id() {
                transfer(raft, None).await
            } else {
                remove(raft, *id).await
            } {
                AttemptEnd::Done(Ok(_)) if *id == raft.id() => return AttemptEnd::Again,
                AttemptEnd::Done(Ok(_)) => {}
                failed => return failed,
            }
        }
        AttemptEnd::Done(
            self.execute_identity(raft, operation)
                .await
                .map(AgentResponse::Identity),
        )
    }

    async fn execute_identity(
        &self,
        raft: &Raft<R>,
        operation: &IdentityOperation,
    ) -> Result<IdentityOutcome, Refusal> {
        let table = self.current_identity(raft).await?;
        let ca = table.ca().ok_or_else(no_ca)?;
        let commit = |command| {
            self.change_identity(command)
                .map(|done| done?.map_err(Refusal::Refused))
        };
        Ok(match operation {
            IdentityOperation::CreateJoinToken(NodeRole::Server, _)
                if self.config().identity.mode != IdentityMode::Secure =>
            {
                return Err(Refusal::Refused(
                    "only a cluster that was started with -secure admits servers by join token"
                        .to_owned(),
                ));
            }
            IdentityOperation::CreateJoinToken(role, ttl) => {
                let (stored, shown) =
                    generate_join_token::<R>(self.config(), &ca.trust, *role, *ttl);
                commit(IdentityCommand::CreateJoinToken(stored)).await?;
                IdentityOutcome::Created(shown)
            }
            IdentityOperation::ListJoinTokens => {
                let mut listed: Vec<_> = table
                    .join_tokens()
                    .map(|token| ListedJoinToken::of(token, R::wall()))
                    .collect();
                listed.sort_unstable_by(|one, other| {
                    (&one.expiration_time, &one.id).cmp(&(&other.expiration_time, &other.id))
                });
                IdentityOutcome::Listed(listed)
            }
            IdentityOperation::RevokeJoinToken(id) => {
                commit(IdentityCommand::RevokeJoinToken(id.clone())).await?;
                IdentityOutcome::Done
            }
            IdentityOperation::StartRotation => {
                let (root, key) = generate_root::<R>(Some(&ca.key)).map_err(Refusal::Refused)?;
                commit(IdentityCommand::Rotate {
                    replaces: ca.trust.active.id.clone(),
                    root,
                    key,
                })
                .await?;
                IdentityOutcome::Rotation(
                    self.rotation(raft, &*self.current_identity(raft).await?)?,
                )
            }
            IdentityOperation::FinishRotation => {
                let mut rotation = self.rotation(raft, &table)?;
                if !rotation.finished && rotation.pending.is_empty() {
                    commit(IdentityCommand::FinishRotation(
                        rotation.active_root.clone(),
                    ))
                    .await?;
                    rotation.finished = true;
                }
                IdentityOutcome::Rotation(rotation)
            }
            IdentityOperation::RevokeNode { node, force } => {
                let revocation = self.revocation(&table, node, *force)?;
                commit(IdentityCommand::RevokeNode(node.clone())).await?;
                if !table.is_revoked(node) {
                    tracing::info!(%node, "revoked a node");
                }
                IdentityOutcome::Revoked(revocation)
            }
        })
    }

    fn rotation(&self, raft: &Raft<R>, table: &IdentityTable) -> Result<CaRotation, Refusal> {
        let (trust, members) = (
            &table.ca().ok_or_else(no_ca)?.trust,
            self.directory().members(),
        );
        let is_behind = |member: &&Member| {
            member.status != MemberStatus::Left
                && member.tag(ROOT_TAG).is_some_and(|id| id != trust.active.id)
        };
        // A leader that has just started may not know every member yet. The catalog and Raft do.
        let view = raft.view();
        let in_catalog = view
            .state
            .nodes()
            .iter()
            .map(|node| node.spec.name.clone())
            .filter(|name| {
                view.state
                    .checks()
                    .get(name.as_str(), SERF_HEALTH)
                    .is_some()
            });
        let expected = in_catalog.chain(
            raft.configuration()
                .servers
                .into_values()
                .map(|one| one.server.name),
        );
        let unknown = expected.filter(|name| {
            members
                .binary_search_by(|member| member.name().cmp(name))
                .is_err()
        });
        let behind = members
            .iter()
            .filter(is_behind)
            .map(|member| member.name().clone());
        let mut pending: Vec<NodeName> = behind
            .chain(unknown)
            .filter(|name| !table.is_revoked(name))
            .collect();
        pending.sort_unstable();
        pending.dedup();
        Ok(CaRotation {
            active_root: trust.active.id.clone(),
            finished: trust.rotating_since.is_none(),
            pending,
        })
    }

    fn revocation(
        &self,
        table: &IdentityTable,
        node: &NodeName,
        force: bool,
    ) -> Result<NodeRevocation, Refusal> {
        let (members, enrolled) = (self.directory().members(), table.node(node));
        let member = members
            .iter()
            .find(|member| fold(member.name().as_str()) == fold(node.as_str()));
        let is_external = enrolled.is_none() && !table.is_revoked(node);
        if is_external && member.is_none() && !force {
            return Err(Refusal::Refused(format!(
                "no node is named {node}: check the name, or use -force to revoke it anyway"
            )));
        }
        let warnings = [
            (
                enrolled.is_some_and(|one| one.role == NodeRole::Server),
                "A server has the CA's key and every ACL token: run 'muster tls rotate-ca', and replace the tokens.",
            ),
            (
                is_external && self.access().is_enabled(),
                "Only tokens with its node identity were deleted. Replace any other token that it had.",
            ),
            (
                member.is_some_and(|one| one.tag(ROOT_TAG).is_none()),
                "It uses no certificate of the built-in CA. One from cert_file stays valid.",
            ),
            (
                !self.config().tls.rpc.verify_incoming,
                "The servers do not have verify_incoming, so they accept agents without a certificate.",
            ),
        ];
        let member_status = member.and_then(|member| match member.status {
            MemberStatus::Alive | MemberStatus::Leaving => Some("alive".to_owned()),
            MemberStatus::Failed => Some("failed".to_owned()),
            MemberStatus::Left | MemberStatus::None => None,
        });
        Ok(NodeRevocation {
            member_status,
            warnings: warnings
                .iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, text)| (*text).to_owned())
                .collect(),
        })
    }
}
