//! What the leader does for the built-in CA by itself: it renews the root, finishes rotations and expires identities.

use super::admin::CaAdmin;
use super::admin::{ROOT_TAG, ca_of, seat_of};
use crate::cluster::leader::{LeaderTerm, LeaderTerms};
use crate::wire::Refusal;
use muster_api::vitals::IdentityVitals;
use muster_gossip::{Member, MemberStatus};
use muster_model::BuiltInCa;
use muster_model::simulation::reached;
use muster_model::{FormatLevel, NodeName, NodeRole, TrustBundle};
use muster_raft::Raft;
use muster_runtime::{Runtime, timeout};
use muster_state::checks::SERF_HEALTH;
use muster_state::identity::{EnrolledNode, IdentityCommand, IdentityTable};
use muster_state::nodes::fold;
use muster_tls::{generate_root, is_root_due};
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A search for absent nodes reads the whole table.
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// A new leader expires no identity for this long, so that agents can return after an outage of the whole cluster.
const MAX_EXPIRY_GRACE: Duration = Duration::from_secs(3600);
const MAX_EXPIRED_PER_ENTRY: usize = 256;

impl<R: Runtime> CaAdmin<'_, R> {
    /// Runs until the server stops.
    pub async fn lead_identities(self, raft: &Raft<R>) {
        let mut terms = LeaderTerms::of(raft);
        while let Some(mut term) = terms.next().await {
            if term.is_proven().await {
                self.serve_identities(raft, &mut term).await;
            }
        }
    }

    async fn serve_identities(self, raft: &Raft<R>, term: &mut LeaderTerm<'_, R>) {
        let ttl = self.router.config().identity.client_identity_ttl;
        let began = R::now();
        let mut next_expiry = began + ttl.unwrap_or_default().min(MAX_EXPIRY_GRACE);

        loop {
            let _ = timeout::<R, _>(INTERVAL, term.news()).await;
            if term.is_over() {
                return;
            }

            if let Err(why) = self.keep_root(raft).await {
                tracing::debug!(%why, "cannot rotate the CA; retrying");
            }
            if let Some(ttl) = ttl.filter(|_| R::now() >= next_expiry) {
                next_expiry = R::now() + (ttl / 10).min(MAX_EXPIRY_INTERVAL);
                if let Err(why) = self
                    .expire_identities(raft, ttl, R::now().since(began))
                    .await
                {
                    tracing::debug!(%why, "cannot expire identities; retrying");
                }
            }
        }
    }

    async fn keep_root(self, raft: &Raft<R>) -> Result<(), Refusal> {
        let table = raft.view().state.identity().clone();
        let Some(ca) = table.ca() else { return Ok(()) };

        if ca.trust.rotating_since.is_some() {
            self.advance_rotation(raft, &table).await?;
        } else if is_root_due(&ca.trust.active, R::wall()) {
            tracing::info!(root = ca.trust.active.id, "renewing the CA's root");
            self.start_rotation(ca, None).await?;
        }
        Ok(())
    }

    /// Has no effect while a rotation is in progress.
    pub(super) async fn start_rotation(
        self,
        ca: &BuiltInCa,
        author: Option<muster_model::AclId>,
    ) -> Result<(), Refusal> {
        let (root, key) = generate_root::<R>(Some(&ca.key)).map_err(Refusal::Refused)?;
        let replaces = ca.trust.active.id.clone();
        self.commit_identity_for(
            author,
            IdentityCommand::Rotate {
                replaces,
                root,
                key,
            },
        )
        .await
    }

    /// Ends the rotation if no member needs the previous root. Starts another if a revoked server has the new one.
    pub(super) async fn advance_rotation(
        self,
        raft: &Raft<R>,
        table: &IdentityTable,
    ) -> Result<(), Refusal> {
        let ca = ca_of(table)?;

        if ca.trust.rotating_since.is_some() {
            if !self.without_active_root(raft, table, &ca.trust).is_empty() {
                return Ok(());
            }
            let root = ca.trust.active.id.clone();
            self.commit_identity(IdentityCommand::FinishRotation(root.clone()))
                .await?;
            tracing::info!(
                root,
                "every member uses the new root; the previous one is no longer trusted"
            );
        }

        if reached("exposed-root", !table.root_holders().is_empty()) {
            self.start_rotation(ca, None).await?;
        }
        Ok(())
    }

    /// The members that a rotation waits for.
    pub(super) fn without_active_root(
        self,
        raft: &Raft<R>,
        table: &IdentityTable,
        trust: &TrustBundle,
    ) -> Vec<NodeName> {
        let members = self.router.directory().members();
        let is_behind = |member: &&Member| {
            member.status != MemberStatus::Left
                && member.tag(ROOT_TAG).is_some_and(|id| id != trust.active.id)
        };
        let behind = members.iter().filter(is_behind).map(|it| it.name().clone());

        // A leader that has just started may not know every member yet. The catalog and Raft do.
        let view = raft.view();
        let has_agent = |name: &NodeName| {
            view.state
                .checks()
                .get(name.as_str(), SERF_HEALTH)
                .is_some()
        };
        let in_catalog = view.state.nodes().iter().map(|node| node.spec.name.clone());
        let in_raft = raft
            .configuration()
            .servers
            .into_values()
            .map(|one| one.server.name);
        let is_unknown =
            |name: &NodeName| members.binary_search_by(|it| it.name().cmp(name)).is_err();
        let unknown = in_catalog
            .filter(has_agent)
            .chain(in_raft)
            .filter(is_unknown);

        let pending = behind.chain(unknown).filter(|name| !table.is_revoked(name));
        BTreeSet::from_iter(pending).into_iter().collect()
    }

    /// Forgets the client agents that are not alive and have not renewed for `ttl`. This server has led for `tenure`.
    async fn expire_identities(
        self,
        raft: &Raft<R>,
        ttl: Duration,
        tenure: Duration,
    ) -> Result<(), Refusal> {
        if self.router.format_in_force() < FormatLevel::RENEWALS {
            return Ok(());
        }

        let members = self.router.directory().members();
        let alive = members.iter().filter(|it| it.status == MemberStatus::Alive);
        let alive = BTreeSet::from_iter(alive.map(|it| fold(it.name().as_str())));
        let is_expired = |node: &&EnrolledNode| {
            let age = node.fields.renewed.map_or(tenure, |at| R::wall().since(at));
            node.role == NodeRole::Client
                && age >= ttl
                && !alive.contains(&fold(node.name.as_str()))
        };

        let table = raft.view().state.identity().clone();
        let expired = table.nodes().filter(is_expired);
        let expired = Vec::from_iter(expired.map(|node| (node.name.clone(), node.fields.renewed)));

        for nodes in expired.chunks(MAX_EXPIRED_PER_ENTRY) {
            self.commit_identity(IdentityCommand::Expire(nodes.to_vec()))
                .await?;
            for (node, _) in nodes {
                tracing::info!(%node, "the identity of an absent client agent has expired");
            }
        }
        Ok(())
    }

    /// What `doctor` reports of the built-in CA. Only the leader tells.
    pub fn identity_vitals(self, raft: &Raft<R>) -> Option<IdentityVitals> {
        let table = raft.view().state.identity().clone();
        let trust = &table.ca().filter(|_| raft.leadership().is_us())?.trust;
        let mut vitals = IdentityVitals::default();

        // Below that level, revoked client agents would be among them.
        if self.router.format_in_force() >= FormatLevel::RENEWALS {
            vitals.root_holders = table
                .root_holders()
                .into_iter()
                .map(str::to_owned)
                .collect();
        }

        for node in table.nodes().filter(|it| it.role == NodeRole::Server) {
            let is_alive = self
                .member_named(&node.name)
                .is_some_and(|it| it.status == MemberStatus::Alive);
            if !is_alive && seat_of(raft, &node.name).is_none() {
                vitals.absent_servers.push(node.name.to_string());
            }
        }

        if trust.rotating_since.is_some() {
            let pending = self.without_active_root(raft, &table, trust);
            vitals.pending = pending.iter().map(ToString::to_string).collect();
        }
        Some(vitals)
    }
}
