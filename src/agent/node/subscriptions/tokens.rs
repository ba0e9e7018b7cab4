//! A client agent's token cache.
//!
//! Each secret is resolved at the leader once. The token's policies then become a view of the subscription, which
//! delivers every change and the revocation. While the subscription is down, a token in use is resolved again every
//! second. If that fails too, the down policy decides. An unknown secret then goes to any server, which applies its own
//! down policy.

use super::Subscriptions;
use super::subscription_cache::{CachedView, CopyTime};
use crate::cluster::access::{CONFIRMED_FOR, LEADER_TIMEOUT, unresolved};
use crate::cluster::requests::CallOrigin;
use crate::support::meters::AgentCount;
use crate::wire::Refusal;
use muster_acl::{CompiledPolicies, Grant, PolicyTexts, Rights};
use muster_config::{DefaultPolicy, DownPolicy};
use muster_model::heap_size::HeapSize;
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_model::{Index, Instant, Requester, Secret, SecretDigest};
use muster_query::subscriptions::{MAX_VIEWS, SubscriberInput};
use muster_query::{AclQuery, Query, ReadMode, ReadOptions, Rows};
use muster_runtime::{Runtime, timeout, watch};
use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// Beyond this the least recently used token is evicted.
const MAX_TOKENS: usize = MAX_VIEWS / 2;
/// A token's place in the table, and its secret.
const TOKEN_BYTES: usize = 512;
/// How long a subscription may have been dead before that is noticed.
const UNNOTICED: Duration = Duration::from_secs(3);
/// How often a token's view is marked as still in use.
const STILL_USED: Duration = Duration::from_secs(60);

pub(super) struct KnownTokens {
    by_digest: BTreeMap<SecretDigest, KnownToken>,
    policies: CompiledPolicies,
    texts: PolicyTexts,
    memory_limit: Option<u64>,
}

struct KnownToken {
    secret: Secret,
    /// The policies from a server, the index of their last change, and the time of the request if the leader answered
    /// it.
    told: (Arc<Grant>, Index, Option<Instant>),
    view: watch::Receiver<CachedView>,
    wanted: Instant,
    compiled: Option<Rights>,
    charge: MemoryCharge,
}

/// The memory of a token with the grant that a server has `told`, and the one that its view has.
fn token_bytes(told: &Arc<Grant>, pushed: &Arc<Grant>) -> usize {
    TOKEN_BYTES + told.heap_size() + pushed.heap_size()
}

/// What a client agent knows of a token.
enum TokenKnowledge {
    Current(Rights),
    /// The leader last confirmed it this long ago.
    Old(Rights, Duration),
    Nothing,
}

impl KnownTokens {
    pub(super) fn new(memory_limit: Option<u64>) -> KnownTokens {
        KnownTokens {
            by_digest: BTreeMap::new(),
            policies: compiled_policies(DefaultPolicy::Deny, memory_limit),
            texts: PolicyTexts::default(),
            memory_limit,
        }
    }

    /// Compiles `grant` for a known token, unless that has been done.
    fn rights<R: Runtime>(
        &mut self,
        secret: &Secret,
        grant: Arc<Grant>,
        default: DefaultPolicy,
    ) -> Rights {
        if default != self.policies.default_policy() {
            self.policies = compiled_policies(default, self.memory_limit);
            self.drop_compiled(1);
        }

        // Equal pointers make a deep comparison unnecessary.
        let known = self.by_digest.get(secret.digest());
        let compiled = known.and_then(|token| token.compiled.as_ref());
        if let Some(rights) = compiled.filter(|rights| rights.grant() == Some(&grant)) {
            return rights.clone();
        }

        if self.policies.is_full() {
            self.drop_compiled(2);
        }
        self.policies.charge_to(R::ledger);
        let rights = self.policies.rights_of(grant.clone());
        if let Some(token) = self.by_digest.get_mut(secret.digest()) {
            token.charge.resize(token_bytes(&token.told.0, &grant));
            token.compiled = Some(rights.clone());
        }
        rights
    }

    /// Evicts the least recently used tokens until one of `bytes` fits. Half of the share is left to compiled rules.
    fn make_room(&mut self, bytes: usize) -> Vec<Secret> {
        let max_bytes = MemoryOwner::Policies.share_of(self.memory_limit) / 2;
        let mut used: usize = self.by_digest.values().map(|it| it.charge.bytes()).sum();
        let mut evicted = Vec::new();

        while (self.by_digest.len() >= MAX_TOKENS || used + bytes > max_bytes)
            && let Some((&oldest, _)) = self.by_digest.iter().min_by_key(|(_, it)| it.wanted)
            && let Some(token) = self.by_digest.remove(&oldest)
        {
            used -= token.charge.bytes();
            evicted.push(token.secret);
        }
        evicted
    }

    /// Drops the compiled rules of one token in `every` that have any.
    fn drop_compiled(&mut self, every: usize) {
        let tokens = self.by_digest.values_mut();
        for token in tokens.filter(|it| it.compiled.is_some()).step_by(every) {
            token.compiled = None;
        }
    }
}

fn compiled_policies(default: DefaultPolicy, memory_limit: Option<u64>) -> CompiledPolicies {
    let mut policies = CompiledPolicies::new(default);
    policies.limit_by_memory(memory_limit);
    policies
}

impl<R: Runtime> Subscriptions<R> {
    /// The permissions of `requester`, if they are known without an RPC.
    pub(crate) fn cached_rights(&self, requester: &Requester) -> Option<Result<Rights, Refusal>> {
        let access = self.router.access();
        if let Some(raft) = self.router.raft() {
            if raft.is_quarantined() {
                return access.fixed_rights(requester).ok().map(Ok);
            }
            return self.router.cluster_acl().cached_rights(raft, requester);
        }
        let secret = match access.fixed_rights(requester) {
            Ok(rights) => return Some(Ok(rights)),
            Err(secret) => secret,
        };
        let never_waits = |age| {
            access.settings().down_policy == DownPolicy::AsyncCache
                && age <= access.settings().token_ttl
        };
        match self.knowledge(secret) {
            TokenKnowledge::Current(rights) => {
                self.router.meters().count(AgentCount::TokenAtHand);
                Some(rights.unexpired(R::wall).map_err(Refusal::from))
            }
            TokenKnowledge::Old(rights, age)
                if access.confirmation.is_away() || never_waits(age) =>
            {
                access.in_outage(secret, Some((rights, age)))
            }
            TokenKnowledge::Old(..) | TokenKnowledge::Nothing => None,
        }
    }

    /// The permissions of `requester` at this agent.
    pub async fn rights(&self, requester: &Requester) -> Result<Rights, Refusal> {
        match (self.cached_rights(requester), self.router.raft()) {
            (Some(rights), _) => rights,
            (None, Some(raft)) if raft.is_quarantined() => {
                Box::pin(self.resolve_uncached(requester.secret().unwrap_or(Secret::anonymous())))
                    .await
            }
            (None, Some(raft)) => Box::pin(self.router.cluster_acl().rights(raft, requester)).await,
            (None, None) => {
                Box::pin(self.resolve(requester.secret().unwrap_or(Secret::anonymous()))).await
            }
        }
    }

    async fn resolve(&self, secret: &Secret) -> Result<Rights, Refusal> {
        self.router.meters().count(AgentCount::TokenAsked);
        let known = || match self.knowledge(secret) {
            TokenKnowledge::Current(rights) => Some((rights, Duration::ZERO)),
            TokenKnowledge::Old(rights, age) => Some((rights, age)),
            TokenKnowledge::Nothing => None,
        };
        let access = self.router.access();
        let briefly = async |mode| {
            timeout::<R, _>(LEADER_TIMEOUT, self.ask_about(secret, mode))
                .await
                .unwrap_or(Err(Refusal::NoLeader))
        };
        let mut asked = if access.confirmation.is_away() {
            Err(Refusal::NoLeader)
        } else {
            briefly(ReadMode::Default).await
        };
        if asked.as_ref().is_err_and(|why| !why.is_denial()) {
            self.router.cluster_acl().set_leader_away(true);
            let any = ReadMode::Stale { max_age: None };
            asked = match (known(), access.in_outage(secret, None)) {
                (Some(_), _) => asked,
                (None, Some(_)) if secret == Secret::anonymous() => briefly(any).await,
                // A server that does not know it either holds the request through an election.
                (None, _) => self.ask_about(secret, any).await,
            };
        }
        match asked {
            Ok(rights) => Ok(rights.unexpired(R::wall)?),
            Err(denial) if denial.is_denial() => {
                self.known_tokens().by_digest.remove(secret.digest());
                Err(denial)
            }
            Err(why) => access
                .in_outage(secret, known())
                .unwrap_or_else(|| Err(unresolved(&why))),
        }
    }

    /// Resolves a token at the leader, for a server that cannot trust its own state.
    async fn resolve_uncached(&self, secret: &Secret) -> Result<Rights, Refusal> {
        let (grant, _) = self.read_grant(secret, ReadMode::Default).await?;
        let rights = Rights::of(grant, self.router.access().settings().default_policy);
        Ok(rights.unexpired(R::wall)?)
    }

    /// A token's policies, and the index of their last change.
    async fn read_grant(
        &self,
        secret: &Secret,
        mode: ReadMode,
    ) -> Result<(Arc<Grant>, Index), Refusal> {
        let options = ReadOptions {
            mode,
            requester: Requester::Token(secret.clone()),
            ..ReadOptions::default()
        };
        let answer = self
            .router
            .read(&self.view_of(secret), &options, CallOrigin::Agent)
            .await?
            .answer;
        let Rows::Grant(grant) = answer.rows.into_rows() else {
            return Err(Refusal::Unknown("answer of another kind".to_owned()));
        };
        let grant = grant.map_err(muster_acl::Denial::Invalid)?;
        Ok((grant, answer.marks.index))
    }

    async fn ask_about(&self, secret: &Secret, mode: ReadMode) -> Result<Rights, Refusal> {
        let (query, asked) = (self.view_of(secret), R::boot_time());
        let (mut grant, index) = self.read_grant(secret, mode).await?;
        // The subscription's server may not have the token yet. This makes it catch up first.
        self.cache.saw(index);
        let view = self.cache.want(R::boot_time(), &query);

        let mut known = self.known_tokens();
        known.texts.share(&mut grant);
        let replaced = known.by_digest.remove(secret.digest());
        let compiled = replaced.and_then(|old| old.compiled);
        let bytes = token_bytes(&grant, &grant);
        let evicted = known.make_room(bytes);
        let token = KnownToken {
            secret: secret.clone(),
            told: (
                grant.clone(),
                index,
                (mode == ReadMode::Default).then_some(asked),
            ),
            view,
            wanted: asked,
            compiled,
            charge: R::ledger().charge(MemoryOwner::Policies, bytes),
        };
        known.by_digest.insert(*secret.digest(), token);

        // Its view would otherwise take memory here and at the server until it expires.
        for evicted in evicted {
            let release = SubscriberInput::Release(self.view_of(&evicted));
            self.cache.feed(R::boot_time(), release);
        }

        let default = self.router.access().settings().default_policy;
        Ok(known.rights::<R>(secret, grant, default))
    }

    fn knowledge(&self, secret: &Secret) -> TokenKnowledge {
        let (time, access) = (CopyTime::read::<R>(), self.router.access());
        // Read before the view, so that the view is at least as new.
        let freshness = self.cache.freshness(time);
        let mut tokens = self.known_tokens();
        let Some(token) = tokens.by_digest.get_mut(secret.digest()) else {
            return TokenKnowledge::Nothing;
        };
        let (told, told_index, asked) = token.told.clone();
        let pushed = match &*token.view.borrow() {
            // It was revoked, or the subscription is full and would miss a revocation. Either way it is not extended.
            CachedView::Refused => return TokenKnowledge::Nothing,
            CachedView::Held(answer) => match &*answer.rows {
                Rows::Grant(Ok(grant)) if answer.marks.index >= told_index => Some(grant.clone()),
                _ => None,
            },
            CachedView::Awaited => None,
        };
        if time.now.since(token.wanted) > STILL_USED {
            (token.view, token.wanted) =
                (self.cache.want(time.now, &self.view_of(secret)), time.now);
        }
        let is_followed =
            pushed.is_some() && freshness.age.is_zero() && freshness.server_lag < CONFIRMED_FOR;
        let behind = if pushed.is_none() {
            Duration::MAX
        } else if freshness.age.is_zero() {
            freshness.behind
        } else {
            freshness.behind + UNNOTICED
        };
        let rights = tokens.rights::<R>(
            secret,
            pushed.unwrap_or(told),
            access.settings().default_policy,
        );
        if is_followed && !access.confirmation.subscription_may_lag(time.now)
            || asked.is_some_and(|at| access.confirmation.counts(at, time.now))
        {
            return TokenKnowledge::Current(rights);
        }
        TokenKnowledge::Old(
            rights,
            asked.map_or(behind, |at| behind.min(time.now.since(at))),
        )
    }

    fn view_of(&self, secret: &Secret) -> Query {
        Query::Acl(AclQuery::GrantOf(
            secret.clone(),
            self.router.config().datacenter.clone(),
        ))
    }

    fn known_tokens(&self) -> MutexGuard<'_, KnownTokens> {
        self.tokens.lock().expect("no panic while held")
    }
}
