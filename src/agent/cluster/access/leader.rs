//! The leader's ACL duties: creating the built-in rows and deleting expired tokens.

use super::ClusterAcl;
use crate::cluster::leader::{LeaderTerm, LeaderTerms};
use muster_config::{AclSettings, DefaultPolicy};
use muster_model::{AclId, Backoff, FormatLevel, Table, Topic};
use muster_raft::Raft;
use muster_runtime::{Runtime, RuntimeRng, sleep};
use muster_state::acl::{AclCommand, TokenIds};
use muster_state::{Command, State};
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;

/// Backoff after a failed proposal. It doubles: a new cluster raises its format level within milliseconds, one with an
/// old server never does.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// Also limits the sleep until the next token expires, because the wall clock may jump.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

impl<R: Runtime> ClusterAcl<'_, R> {
    /// Runs until the server stops.
    pub async fn manage_tokens(&self) {
        let Some(raft) = self.router.raft() else {
            return;
        };
        let mut terms = LeaderTerms::of(raft);
        while let Some(mut term) = terms.next().await {
            if term.is_proven().await {
                self.serve_term(raft, &mut term).await;
            }
        }
    }

    async fn serve_term(&self, raft: &Raft<R>, term: &mut LeaderTerm<'_, R>) {
        let mut news = self.router.access().news();
        let mut initialized_for = None;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);

        while !term.is_over() {
            let (view, settings) = (raft.view(), Arc::clone(&self.router.access().settings()));
            // Once per term, restore and configured token. In between, an operator may delete that token.
            let occasion = Some((
                view.state.restored_at(),
                settings.initial_management.clone(),
            ));
            let next_expiry = view.state.acl().next_expiry().map(|at| at.since(R::wall()));
            let done = if settings.enabled && initialized_for != occasion {
                let done = initialize(
                    raft,
                    &view.state,
                    &settings,
                    self.router.config().federation.primary.is_none(),
                )
                .await;
                initialized_for = occasion.filter(|_| done);
                done
            } else if next_expiry == Some(Duration::ZERO) {
                raft.propose(Command::Acl(AclCommand::DeleteExpired))
                    .await
                    .is_ok()
            } else {
                let changed = raft.changed(vec![Topic::Table(Table::AclTokens)], view.index);
                // Holding a view would keep every replaced row in memory.
                drop(view);
                tokio::select! {
                    biased;
                    () = term.news() => true,
                    _ = news.changed() => true,
                    changed = changed => changed.is_ok(),
                    () = sleep::<R>(next_expiry.unwrap_or_default().min(MAX_BACKOFF)), if next_expiry.is_some() => true,
                }
            };

            if done {
                backoff.reset();
            }
            // Also after a success: under a stream of writes every wait above ends at once.
            sleep::<R>(backoff.next_delay(R::random())).await;
        }
    }
}

/// Creates the missing built-in rows. Returns whether all exist now.
async fn initialize<R: Runtime>(
    raft: &Raft<R>,
    state: &State,
    settings: &AclSettings,
    is_primary: bool,
) -> bool {
    let missing = settings
        .initial_management
        .clone()
        .filter(|secret| state.acl().token_of(secret).is_none());
    if missing.is_some() || !state.acl().is_initialized() {
        let ids = missing.map(|secret| TokenIds {
            accessor: AclId::from_random(RuntimeRng::<R>::new().random()),
            secret,
        });
        if state.format() < FormatLevel::ACL {
            return false;
        }
        if ids.is_some() && state.acl().is_bootstrapped() {
            tracing::warn!(
                "no token has the secret of acl.tokens.initial_management, so the leader creates it; to delete that token \
                 for good, remove the key from every server first"
            );
        }
        let Ok((_, reply)) = raft
            .propose(Command::Acl(AclCommand::Initialize(ids)))
            .await
        else {
            return false;
        };
        if let Err(why) = reply.settled() {
            tracing::error!(
                why,
                "cannot create acl.tokens.initial_management: give it another secret"
            );
        }
    }
    if !raft.view().state.acl().is_bootstrapped() && is_primary {
        tracing::warn!(
            "ACLs have no management token yet, and the first to ask gets one: run `muster acl bootstrap` now"
        );
    }
    if settings.default_policy == DefaultPolicy::Allow {
        tracing::warn!(
            "ACLs are on, but requests without a token are allowed. To close the cluster: 1. `muster acl bootstrap`; 2. give each \
             client agent a token with `muster acl set-agent-token`; 3. give tokens to DNS and to programs; 4. set \
             acl.default_policy = \"deny\" and reload all agents (docs/secure/acl.md)"
        );
    } else if !state.acl().is_initialized()
        && state.kv().below(&Default::default()).next().is_some()
    {
        tracing::warn!(
            "this cluster was open, and now refuses every agent and program without a token. To change over without failures: set \
             acl.default_policy = \"allow\", run `muster acl bootstrap`, hand out tokens, then go back to \"deny\" (docs/secure/acl.md)"
        );
    }
    true
}
