//! Global tokens in a secondary datacenter that has no replica of the ACLs. Each server resolves them in the primary
//! when they are used, and caches the result for `acl.token_ttl`.

use super::{AccessControl, ClusterAcl, unresolved};
use crate::wire::Refusal;
use muster_acl::{ANONYMOUS_TOKEN, Denial, Grant, Rights};
use muster_model::{Instant, Requester, Secret, SecretDigest};
use muster_query::access::AccessContext;
use muster_query::{AclQuery, Answer, Query, Rows};
use muster_runtime::{Runtime, timeout};
use muster_state::queries::Resolved;
use muster_state::{IndexMarks, State};
use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

/// Beyond this a random token is evicted. Unknown secrets are not cached.
const MAX_TOKENS: usize = 16_384;
/// Below the timeout of the RPC that waits for the lookup.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the down policy's decision stands before the primary is asked again.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// How long a request may take from looking its token up to being authorized.
const IN_FLIGHT: Duration = Duration::from_secs(10);

/// Times are those of [`Runtime::boot_time`].
#[derive(Default)]
pub(super) struct RemoteTokens {
    known: BTreeMap<SecretDigest, RemoteToken>,
    /// The last ACL write through this server, which its client expects to take effect at once.
    written: Instant,
}

struct RemoteToken {
    rights: Rights,
    /// When the last successful lookup began.
    resolved: Option<Instant>,
    /// When the last lookup began.
    asked: Instant,
    valid_until: Instant,
}

impl<R: Runtime> AccessControl<R> {
    /// Whether this is a secondary datacenter that has not replicated the ACLs.
    pub fn lacks_replica(&self, state: &State) -> bool {
        self.config.federation.primary.is_some()
            && state.acl().replicated().is_none()
            && self.is_enabled()
    }

    /// Whether only the primary can resolve `secret`. Tokens from a restored archive count as this datacenter's.
    pub fn is_remote(&self, state: &State, secret: &Secret) -> bool {
        self.lacks_replica(state)
            && self.fixed_rights_of(secret).is_none()
            && if secret == Secret::anonymous() {
                !state.acl().is_bootstrapped()
            } else {
                state.acl().token_of(secret).is_none()
            }
    }

    /// The cached permissions of `secret`, unless it must be looked up again.
    pub(super) fn fresh_remote(&self, secret: &Secret) -> Option<Rights> {
        let tokens = self.remote_tokens();
        let token = tokens.known.get(secret.digest())?;
        (token.asked >= tokens.written && R::boot_time() < token.valid_until)
            .then(|| token.rights.clone())
    }

    /// The permissions of `secret` for a request that has called [`ClusterAcl::look_up`].
    pub(super) fn looked_up(&self, secret: &Secret) -> Option<Rights> {
        let tokens = self.remote_tokens();
        tokens
            .known
            .get(secret.digest())
            .filter(|token| R::boot_time() < token.valid_until + IN_FLIGHT)
            .map(|token| token.rights.clone())
    }

    /// Makes the next request with each token ask the primary.
    pub fn expire_remote(&self) {
        self.remote_tokens().written = R::boot_time();
    }

    fn remember(&self, secret: &Secret, token: RemoteToken) {
        let known = &mut self.remote_tokens().known;
        if known.remove(secret.digest()).is_none() && known.len() >= MAX_TOKENS {
            // Digests are uniformly distributed.
            let neighbour = known
                .range(*secret.digest()..)
                .chain(&*known)
                .next()
                .map(|(digest, _)| *digest);
            known.remove(&neighbour.expect("the table is full"));
        }
        known.insert(*secret.digest(), token);
    }

    fn remote_tokens(&self) -> MutexGuard<'_, RemoteTokens> {
        self.remote.lock().expect("no panic while held")
    }
}

/// Resolves the tokens of subscriptions. No change in the primary would reach a view, so remote tokens get none, and
/// client agents send each of their requests to a server.
pub(crate) struct ReplicatedTokens<'a, R: Runtime>(pub &'a AccessControl<R>);

impl<R: Runtime> AccessContext for ReplicatedTokens<'_, R> {
    fn rights_of(&self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        if self.0.is_remote(state, secret) {
            Err(Denial::NotFound)
        } else {
            self.0.rights_of(state, secret)
        }
    }

    fn key_list_policy(&self) -> bool {
        self.0.key_list_policy()
    }
}

impl<R: Runtime> ClusterAcl<'_, R> {
    /// Resolves the token in the primary if that is needed. Call it before [`AccessControl::rights_in`].
    pub async fn look_up(&self, requester: &Requester) -> Result<(), Refusal> {
        let (access, raft) = (
            self.router.access(),
            self.router
                .raft()
                .filter(|_| self.router.config().federation.primary.is_some()),
        );
        match requester
            .secret()
            .filter(|secret| raft.is_some_and(|raft| access.is_remote(&raft.view().state, secret)))
        {
            Some(secret) if access.fresh_remote(secret).is_none() => {
                Box::pin(self.ask_primary(secret)).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether this secondary datacenter has neither a replica nor the ACLs of an archive.
    pub(super) fn has_no_acls(&self) -> bool {
        self.router.raft().is_some_and(|raft| {
            self.router
                .access()
                .is_remote(&raft.view().state, Secret::anonymous())
        })
    }

    /// Looks up the tokens that `query` needs. Returns the answer if it has to come from the primary.
    pub async fn look_up_for(
        &self,
        state: &State,
        requester: &Requester,
        query: &Query,
    ) -> Result<Option<Answer>, Refusal> {
        // Confirming the local leader must not depend on the primary.
        if *query == Query::LastChange && *requester == Requester::Anonymous {
            return Ok(None);
        }
        self.look_up(requester).await?;
        match query {
            Query::ExecutePrepared { name, .. } => {
                if let Resolved::Query(stored) = state.queries().resolve(name)
                    && let Some(secret) = Secret::given(&stored.spec.token)
                {
                    self.look_up(&Requester::Token(secret)).await?;
                }
                Ok(None)
            }
            Query::Acl(AclQuery::GrantOf(secret, _))
                if requester.secret() == Some(secret)
                    && self.router.access().is_remote(state, secret) =>
            {
                let grant = self
                    .router
                    .access()
                    .rights_of(state, secret)?
                    .grant()
                    .cloned();
                Ok(grant.map(|grant| Answer {
                    marks: IndexMarks::at(0),
                    rows: Rows::Grant(Ok(grant)).into(),
                    filtered: false,
                }))
            }
            Query::Acl(AclQuery::Auth(local)) if local.of_tokens().is_none() => Ok(None),
            Query::Acl(_)
                if self.has_no_acls()
                    && requester
                        .secret()
                        .is_some_and(|secret| self.router.access().is_remote(state, secret)) =>
            {
                // The primary's index is meaningless in this datacenter.
                Ok(Some(Answer {
                    marks: IndexMarks::at(0),
                    ..self
                        .router
                        .federation()
                        .read_in_primary(requester, query)
                        .await?
                }))
            }
            _ => Ok(None),
        }
    }

    async fn ask_primary(&self, secret: &Secret) -> Result<(), Refusal> {
        let (access, asked) = (self.router.access(), R::boot_time());
        let found = timeout::<R, _>(
            PRIMARY_TIMEOUT,
            self.router.federation().grant_in_primary(secret),
        )
        .await;
        let why = match found.unwrap_or_else(|_| {
            Err(Refusal::Refused(format!(
                "no response within {PRIMARY_TIMEOUT:?}"
            )))
        }) {
            Ok(grant) => {
                let (rights, ttl) = (
                    Rights::of(grant, access.settings().default_policy),
                    access.settings().token_ttl,
                );
                access.remember(
                    secret,
                    RemoteToken {
                        rights,
                        resolved: Some(asked),
                        asked,
                        valid_until: asked + ttl,
                    },
                );
                return Ok(());
            }
            Err(denial) if denial.is_denial() => {
                access.remote_tokens().known.remove(secret.digest());
                return Err(denial);
            }
            Err(why) => unresolved(&Refusal::Refused(format!(
                "the primary datacenter cannot be asked: {why}"
            ))),
        };
        // Compiled again, because a reload may have changed the default policy.
        let (now, compile) = (R::boot_time(), |grant| {
            Rights::of(grant, access.settings().default_policy)
        });
        let known = access
            .remote_tokens()
            .known
            .get(secret.digest())
            .and_then(|old| old.rights.grant().cloned().zip(old.resolved));
        let (rights, resolved) = match known {
            Some((grant, at)) => (
                access
                    .in_outage(secret, Some((compile(grant), now.since(at))))
                    .unwrap_or(Err(why))?,
                Some(at),
            ),
            // The default policy applies, so that a new datacenter can be told to join.
            None if secret == Secret::anonymous() => {
                (compile(Grant::empty(ANONYMOUS_TOKEN).into()), None)
            }
            None => return Err(why),
        };
        access.remember(
            secret,
            RemoteToken {
                rights,
                resolved,
                asked,
                valid_until: now + RETRY_AFTER,
            },
        );
        Ok(())
    }
}
