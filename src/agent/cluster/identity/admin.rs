//! The leader's side of `join-token`, `tls rotate-ca` and `node`.

use crate::cluster::operations::{remove, transfer};
use crate::cluster::requests::router_part;
use crate::cluster::requests::{AttemptEnd, CallContext, Router};
use crate::support::directory::ServerEntry;
use crate::wire::{AgentResponse, Refusal};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_api::identity::{
    CaRotation, IdentityOperation, IdentityOutcome, LAUNCH_TEMPLATE, ListedIdentity,
    ListedJoinToken, NewJoinToken, NodeRevocation,
};
use muster_config::{Config, IdentityMode};
use muster_gossip::{Member, MemberStatus};
use muster_model::BuiltInCa;
use muster_model::{
    AclId, JoinToken, NodeId, NodeName, NodeRole, Requester, Timestamp, TrustBundle, sha256,
    short_id,
};
use muster_raft::Raft;
use muster_route::admission::WriteSource;
use muster_runtime::Runtime;
use muster_state::Command;
use muster_state::identity::{IdentityCommand, IdentityTable, JoinTokenFields, StoredJoinToken};
use muster_state::nodes::fold;
use muster_tls::secret_bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The gossip tag with the ID of the root that a member uses.
pub const ROOT_TAG: &str = "ca_root";

/// The most unused join tokens that a revocation names.
const MAX_LISTED_TOKENS: usize = 20;

/// The most servers that a new agent's command names.
const MAX_JOIN_ADDRESSES: usize = 5;

pub(super) fn ca_of(table: &IdentityTable) -> Result<&BuiltInCa, Refusal> {
    const NO_CA: &str = "this datacenter has no built-in CA: it needs -secure, auto_encrypt or auto_config (docs/secure/secure-cluster.md)";
    table.ca().ok_or_else(|| Refusal::Refused(NO_CA.to_owned()))
}

/// A new single-use join token: what to store, and what to show.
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
        fields: JoinTokenFields::default(),
    };
    let shown = NewJoinToken::of(&token, &stored, config);
    (stored, shown)
}

/// The server with this name in the Raft configuration.
pub(super) fn seat_of<R: Runtime>(raft: &Raft<R>, node: &NodeName) -> Option<NodeId> {
    let servers = raft.configuration().servers;
    let mut servers = servers.iter();
    let (id, _) = servers.find(|(_, one)| fold(one.server.name.as_str()) == fold(node.as_str()))?;
    Some(*id)
}

/// Names the single-use join tokens that would admit `node` again. The machine may hold a spare one.
fn unused_tokens(table: &IdentityTable, node: &NodeName, now: Timestamp) -> Option<String> {
    let tokens = table.join_tokens();
    let admitting = tokens.filter(|token| token.admits_revoked(now, node));
    let ids: Vec<String> = admitting.map(|token| short_id(&token.digest)).collect();
    if ids.is_empty() {
        return None;
    }

    let mut listed = ids[..ids.len().min(MAX_LISTED_TOKENS)].join(", ");
    if ids.len() > MAX_LISTED_TOKENS {
        listed += " and more, which 'muster join-token list' shows";
    }
    Some(format!(
        "These unused join tokens would admit it again: {listed}. Run 'muster join-token revoke ID' for each that the machine may have."
    ))
}

fn status_of(member: &Member) -> &'static str {
    match member.status {
        MemberStatus::Alive | MemberStatus::Leaving => "alive",
        MemberStatus::Failed => "failed",
        MemberStatus::Left | MemberStatus::None => "left",
    }
}

router_part! {
    /// Manages the built-in CA, on the leader.
    CaAdmin
}

impl<'a, R: Runtime> CaAdmin<'a, R> {
    /// The identity table with every acknowledged change.
    pub(crate) async fn current_identity(
        self,
        raft: &Raft<R>,
    ) -> Result<Arc<IdentityTable>, Refusal> {
        self.router.cluster_acl().confirm().await?;
        Ok(raft.view().state.identity().clone())
    }

    /// Commits `command`. The inner error is the state machine's.
    pub(crate) fn change_identity(
        self,
        command: IdentityCommand,
    ) -> BoxFuture<'a, Result<Result<(), String>, Refusal>> {
        self.change_identity_for(None, command)
    }

    fn change_identity_for(
        self,
        author: Option<AclId>,
        command: IdentityCommand,
    ) -> BoxFuture<'a, Result<Result<(), String>, Refusal>> {
        async move {
            let source = author.map_or(WriteSource::Own, WriteSource::OnBehalfOf);
            let command = Command::Identity(Box::new(command));
            let context = CallContext::of_agent(&Requester::Server);
            let (_, reply) = self.router.write_for(context, source, command).await?;
            Ok(reply.settled().map(drop))
        }
        .boxed()
    }

    pub(super) async fn commit_identity(self, command: IdentityCommand) -> Result<(), Refusal> {
        self.commit_identity_for(None, command).await
    }

    /// The journal names the token of `author`, which has asked for it.
    pub(super) async fn commit_identity_for(
        self,
        author: Option<AclId>,
        command: IdentityCommand,
    ) -> Result<(), Refusal> {
        self.change_identity_for(author, command)
            .await?
            .map_err(Refusal::Refused)
    }

    /// The gossip addresses of the live servers.
    pub(crate) fn live_server_addresses(self) -> Vec<SocketAddr> {
        let is_live_server = |member: &&Member| {
            ServerEntry::of(member, &self.router.config().datacenter)
                .is_some_and(|server| server.is_alive())
        };

        let members = self.router.directory().members();
        members
            .iter()
            .filter(is_live_server)
            .map(Member::addr)
            .collect()
    }

    /// The member with this name, ignoring case. A live one wins.
    pub(crate) fn member_named(self, node: &NodeName) -> Option<Member> {
        let name = fold(node.as_str());
        let members = self.router.directory().members();

        let namesakes = members.iter().filter(|it| fold(it.name().as_str()) == name);
        namesakes
            .max_by_key(|it| it.status == MemberStatus::Alive)
            .cloned()
    }

    pub(in crate::cluster) async fn manage_identity(
        self,
        raft: &Raft<R>,
        operation: &IdentityOperation,
        author: Option<AclId>,
    ) -> AttemptEnd<AgentResponse> {
        if self.awaits_ca(raft) {
            let why = "the leader has not stored the built-in CA yet: try again, and see its log if this lasts";
            return AttemptEnd::NotReady(Refusal::Full(why.to_owned()));
        }

        let is_secure = self.router.config().identity.mode == IdentityMode::Secure;
        let revoked = match operation {
            IdentityOperation::RevokeNode { node, .. }
            | IdentityOperation::RevokeCompromised { node, .. } => Some(node),
            IdentityOperation::PruneNode(node) => Some(node),
            _ => None,
        };

        let seat = revoked.and_then(|node| seat_of(raft, node));
        if let Some((node, id)) = revoked.zip(seat) {
            if !is_secure {
                let why = format!(
                    "{node} is a server, whose certificate is from cert_file: replace the CA in ca_file to exclude it"
                );
                return AttemptEnd::refused(Refusal::Refused(why));
            }

            // It leaves Raft first, which is refused if the quorum needs it.
            let is_leader = id == raft.id();
            let left = if is_leader {
                transfer(raft, None).await
            } else {
                remove(raft, id).await
            };
            match left {
                AttemptEnd::Done(Ok(_)) if is_leader => return AttemptEnd::NotTaken,
                AttemptEnd::Done(Ok(_)) => {}
                failed => return failed,
            }
        }

        let outcome = self
            .execute_identity(raft, operation, author, seat.is_some())
            .await;
        AttemptEnd::Done(outcome.map(AgentResponse::Identity))
    }

    /// Whether this datacenter is about to get a CA. The first leader stores it once every server can read it.
    fn awaits_ca(self, raft: &Raft<R>) -> bool {
        self.router.config().tls.accepts_enrollment && raft.view().state.identity().ca().is_none()
    }

    /// `had_seat` says whether the node of a revocation has just been removed from Raft.
    async fn execute_identity(
        self,
        raft: &Raft<R>,
        operation: &IdentityOperation,
        author: Option<AclId>,
        had_seat: bool,
    ) -> Result<IdentityOutcome, Refusal> {
        let table = self.current_identity(raft).await?;
        let ca = ca_of(&table)?;

        match operation {
            IdentityOperation::CreateJoinToken(role, ttl) => {
                self.create_join_token(ca, *role, *ttl, JoinTokenFields::default())
                    .await
            }
            IdentityOperation::CreateClientToken {
                ttl,
                uses,
                name_pattern,
            } => {
                let fields = JoinTokenFields {
                    uses: *uses,
                    used: 0,
                    name_pattern: name_pattern.clone(),
                };
                self.create_join_token(ca, NodeRole::Client, *ttl, fields)
                    .await
            }
            IdentityOperation::ListJoinTokens => {
                let tokens = table.join_tokens();
                let mut listed =
                    Vec::from_iter(tokens.map(|it| ListedJoinToken::of(it, R::wall())));
                listed.sort_unstable_by(|one, other| {
                    (&one.expiration_time, &one.id).cmp(&(&other.expiration_time, &other.id))
                });
                Ok(IdentityOutcome::Listed(listed))
            }
            IdentityOperation::RevokeJoinToken(id) => {
                self.commit_identity_for(author, IdentityCommand::RevokeJoinToken(id.clone()))
                    .await?;
                Ok(IdentityOutcome::Done)
            }
            IdentityOperation::StartRotation => {
                self.start_rotation(ca, author).await?;
                self.report_rotation(raft).await
            }
            IdentityOperation::FinishRotation => {
                self.advance_rotation(raft, &table).await?;
                self.report_rotation(raft).await
            }
            IdentityOperation::ListNodes => Ok(IdentityOutcome::Nodes(self.list_nodes(&table))),
            IdentityOperation::RevokeNode { node, force } => {
                self.check_known(&table, node, *force || had_seat)?;
                self.revoke(&table, node, author, self.warnings(&table, node))
                    .await
            }
            IdentityOperation::PruneNode(node) => {
                let is_server = match table.node(node) {
                    Some(row) => row.role == NodeRole::Server,
                    None => self
                        .member_named(node)
                        .is_some_and(|it| it.profile.is_server()),
                };
                if !is_server && !had_seat {
                    return Ok(IdentityOutcome::Done);
                }
                self.revoke(&table, node, author, self.warnings(&table, node))
                    .await
            }
            IdentityOperation::RevokeCompromised { node, force } => {
                self.check_known(&table, node, *force || had_seat)?;
                let withdrawn = self.withdraw_known_tokens(&table, node, author).await?;

                let current = self.current_identity(raft).await?;
                let tasks = withdrawn
                    .into_iter()
                    .chain(unused_tokens(&current, node, R::wall()))
                    .chain(self.remaining_tasks(&table, node));
                self.revoke(&table, node, author, tasks.collect()).await
            }
        }
    }

    async fn create_join_token(
        self,
        ca: &BuiltInCa,
        role: NodeRole,
        ttl: Duration,
        fields: JoinTokenFields,
    ) -> Result<IdentityOutcome, Refusal> {
        if role == NodeRole::Server && self.router.config().identity.mode != IdentityMode::Secure {
            let why = "only a cluster that was started with -secure admits servers by join token";
            return Err(Refusal::Refused(why.to_owned()));
        }

        let (mut stored, mut shown) =
            generate_join_token::<R>(self.router.config(), &ca.trust, role, ttl);
        stored.fields = fields;
        self.commit_identity(IdentityCommand::CreateJoinToken(stored))
            .await?;

        let mut servers = self.live_server_addresses();
        servers.truncate(MAX_JOIN_ADDRESSES);
        shown.add_servers(&servers);
        Ok(IdentityOutcome::Created(shown))
    }

    async fn report_rotation(self, raft: &Raft<R>) -> Result<IdentityOutcome, Refusal> {
        let table = self.current_identity(raft).await?;
        let trust = &ca_of(&table)?.trust;

        let is_rotating = trust.rotating_since.is_some();
        Ok(IdentityOutcome::Rotation(CaRotation {
            active_root: trust.active.id.clone(),
            finished: !is_rotating && table.root_holders().is_empty(),
            pending: self.without_active_root(raft, &table, trust),
        }))
    }

    fn list_nodes(self, table: &IdentityTable) -> Vec<ListedIdentity> {
        let mut statuses = BTreeMap::new();
        for member in self.router.directory().members().iter() {
            let status = statuses.entry(fold(member.name().as_str())).or_default();
            if *status != "alive" {
                *status = status_of(member);
            }
        }

        let status = |name: &NodeName| {
            statuses
                .get(&fold(name.as_str()))
                .copied()
                .unwrap_or("absent")
        };
        table
            .nodes()
            .map(|node| ListedIdentity::of(node, status(&node.name)))
            .collect()
    }

    fn check_known(
        self,
        table: &IdentityTable,
        node: &NodeName,
        force: bool,
    ) -> Result<(), Refusal> {
        let is_known = table.node(node).is_some() || table.is_revoked(node);
        if is_known || force || self.member_named(node).is_some() {
            return Ok(());
        }
        Err(Refusal::Refused(format!(
            "no node is named {node}: check the name, or use -force to revoke it anyway"
        )))
    }

    async fn revoke(
        self,
        table: &IdentityTable,
        node: &NodeName,
        author: Option<AclId>,
        warnings: Vec<String>,
    ) -> Result<IdentityOutcome, Refusal> {
        let status = self.member_named(node).as_ref().map(status_of);

        self.commit_identity_for(author, IdentityCommand::RevokeNode(node.clone()))
            .await?;
        if !table.is_revoked(node) {
            tracing::info!(%node, "revoked a node");
        }

        Ok(IdentityOutcome::Revoked(NodeRevocation {
            member_status: status.filter(|it| *it != "left").map(str::to_owned),
            warnings,
        }))
    }

    /// Withdraws the join tokens that a stolen node can abuse. Returns what the operator must then do.
    ///
    /// A server has seen reusable tokens, and can pose as the cluster to any token that pins its root.
    async fn withdraw_known_tokens(
        self,
        table: &IdentityTable,
        node: &NodeName,
        author: Option<AclId>,
    ) -> Result<Option<String>, Refusal> {
        let has_root = table
            .root_holders()
            .iter()
            .any(|name| fold(name) == fold(node.as_str()));
        if table.may_be_server(node) && (has_root || !table.is_revoked(node)) {
            self.commit_identity_for(author, IdentityCommand::RevokeAllJoinTokens)
                .await?;
        }

        let Some(id) = valid_reusable_token(table, node, R::wall()) else {
            return Ok(None);
        };
        self.commit_identity_for(author, IdentityCommand::RevokeJoinToken(id.clone()))
            .await?;
        Ok(Some(format!(
            "Replace the join token {id} in your {LAUNCH_TEMPLATE}. It was withdrawn, because {node} had it."
        )))
    }

    /// What an ordinary revocation does not cover.
    fn warnings(self, table: &IdentityTable, node: &NodeName) -> Vec<String> {
        let mut warnings = Vec::new();
        if table.may_be_server(node) && !table.is_revoked(node) {
            warnings.push(format!(
                "A server has the CA's key and every ACL token. Run 'muster tls rotate-ca', or if its disk may be in other hands, \
                 'muster node revoke -compromised {node}'."
            ));
        }
        if let Some(id) = valid_reusable_token(table, node, R::wall()) {
            warnings.push(format!(
                "It has the reusable join token {id}, which admits it under another name: 'muster join-token revoke {id}' withdraws that."
            ));
        }

        warnings.extend(unused_tokens(table, node, R::wall()));
        warnings.extend(self.gaps(table, node));
        warnings
    }

    /// What is left after the revocation of a stolen node and the rotations that follow it.
    fn remaining_tasks(self, table: &IdentityTable, node: &NodeName) -> Vec<String> {
        let tasks: &[&str] = if table.may_be_server(node) {
            &[
                "Replace every ACL token but the agents' own, management tokens first, also in acl.tokens.initial_management.",
                "Replace the secrets in the KV store, and in the configuration of that host.",
                "Give HTTPS clients the new identity/ca.pem. Their copies trust the stolen root.",
                "Create new join tokens. All unused ones were withdrawn.",
                "Look for tokens, auth methods and nodes that you do not know: 'muster acl token list', 'muster acl auth-method list', 'muster node list'.",
                "Take a new backup. Restoring an older one brings the stolen tokens back.",
            ]
        } else {
            &[
                "Replace the ACL tokens that were stored on that host or sent through its agent, and the secrets that they can read.",
            ]
        };

        let tasks = tasks.iter().map(|task| (*task).to_owned());
        tasks.chain(self.gaps(table, node)).collect()
    }

    /// Where the cluster's settings weaken a revocation.
    fn gaps(self, table: &IdentityTable, node: &NodeName) -> impl Iterator<Item = String> {
        let is_external = table.node(node).is_none() && !table.is_revoked(node);
        let gaps = [
            (
                is_external && self.router.access().is_enabled(),
                "Only tokens with its node identity were deleted. Replace any other token that it had.",
            ),
            (
                self.member_named(node)
                    .is_some_and(|one| one.tag(ROOT_TAG).is_none()),
                "It uses no certificate of the built-in CA. One from cert_file stays valid.",
            ),
            (
                !self.router.config().tls.rpc.verify_incoming,
                "The servers do not have verify_incoming, so they accept agents without a certificate.",
            ),
        ];

        gaps.into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| text.to_owned())
    }
}

/// The ID of the join token that admitted `node`, if it would admit another.
fn valid_reusable_token(table: &IdentityTable, node: &NodeName, now: Timestamp) -> Option<String> {
    let token = table.join_token(table.node(node)?.fields.reusable_token.as_ref()?)?;
    token.is_valid(now).then(|| short_id(&token.digest))
}
