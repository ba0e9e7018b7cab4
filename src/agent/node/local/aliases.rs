//! The server-side inputs of alias checks. Targets on other nodes use one blocking query per node and token, however
//! many checks follow them. Targets on this agent need the permissions of their tokens.

use super::{LocalAgent, RegistrationDriver};
use crate::cluster::requests::CallOrigin;
use crate::cluster::requests::Router;
use crate::node::subscriptions::Subscriptions;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use imbl::ordmap::DiffItem;
use muster_health::{CheckId, CheckResult};
use muster_model::simulation::is_planted;
use muster_model::{Backoff, CheckStatus, NodeName, Secret};
use muster_node::local::{AliasTarget, LocalView, alias_target, verdict_of_rows};
use muster_query::{Answer, Query, ReadMode, ReadOptions, Rows};
use muster_runtime::{Runtime, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The wait of the blocking query. It also limits how long a change is missed after an outage.
const TIMEOUT: Duration = Duration::from_secs(60);
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// The limit while the servers are away: a check's status is stale for this long after they are back.
const MAX_OUTAGE_BACKOFF: Duration = Duration::from_secs(4);
/// How often the tokens of alias checks are resolved again.
const TOKEN_INTERVAL: Duration = Duration::from_millis(500);

/// The alias checks that follow one node, each with its target service ID (empty for the node itself).
type Followers = BTreeSet<(CheckId, String)>;

/// The followed nodes, by lower-case name and token.
type FollowedNodes = BTreeMap<(String, Option<Secret>), Followers>;

fn followed(view: &LocalView, own: &NodeName) -> FollowedNodes {
    let mut nodes = FollowedNodes::new();
    for (id, check) in view.all_checks() {
        if let Some(AliasTarget::Elsewhere { node, service }) =
            alias_target(&check.definition.probe, own)
        {
            let of_service = || {
                Secret::given(
                    &view
                        .services
                        .get(check.definition.service_id.as_str())?
                        .token,
                )
            };
            let token = Secret::given(&check.definition.token).or_else(of_service);
            nodes
                .entry((node.to_lowercase(), token))
                .or_default()
                .insert((id.clone(), service));
        }
    }
    nodes
}

/// Whether one of the checks has no result, as when a new registration has reset it. Its query would go on waiting for
/// a change of the target.
fn lacks_verdict(view: &LocalView, nodes: &FollowedNodes) -> bool {
    let mut followers = nodes.values().flatten();
    followers.any(|(id, _)| view.any_check(id).is_some_and(|it| it.output.is_empty()))
}

/// Whether an alias check or a service's token changed. It compares only the differing entries.
fn may_follow_others(before: &LocalView, now: &LocalView, own: &NodeName) -> bool {
    let is_alias = |probe| alias_target(probe, own).is_some();
    let mut changes = before
        .checks
        .diff(&now.checks)
        .chain(before.tag_checks.diff(&now.tag_checks));
    let checks = changes.any(|item| match item {
        DiffItem::Add(_, check) | DiffItem::Remove(_, check) => is_alias(&check.definition.probe),
        DiffItem::Update { old, new } => {
            is_alias(&old.1.definition.probe) || is_alias(&new.1.definition.probe)
        }
    });
    checks
        || before
            .services
            .diff(&now.services)
            .any(|item| matches!(item, DiffItem::Update { old, new } if old.1.token != new.1.token))
}

impl<R: Runtime> RegistrationDriver<R> {
    /// Keeps the alias checks of other nodes in sync with their targets.
    pub(super) async fn follow_aliases(&self) {
        loop {
            let mut view = self.local.view();
            let nodes = followed(&view, &self.router.config().node_name);
            let following = nodes.iter().map(|((node, token), followers)| {
                self.follow(node, token.as_ref(), followers).boxed()
            });
            let mut following: FuturesUnordered<BoxFuture<'_, ()>> = following.collect();
            // Most changes do not affect alias checks.
            let changed = async {
                loop {
                    self.local.0.aliases.notified().await;
                    let before = std::mem::replace(&mut view, self.local.view());
                    let own = &self.router.config().node_name;
                    if may_follow_others(&before, &view, own)
                        && (followed(&view, own) != nodes || lacks_verdict(&view, &nodes))
                    {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                () = changed => {}
                Some(()) = following.next(), if !following.is_empty() => {}
            }
        }
    }

    async fn follow(&self, node: &str, token: Option<&Secret>, followers: &Followers) {
        let mut seen = 0;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut outage_backoff = Backoff::new(INITIAL_BACKOFF, MAX_OUTAGE_BACKOFF);
        loop {
            let mode = ReadMode::Stale { max_age: None };
            let requester = self.router.access().or_default(token.cloned());
            let options = ReadOptions {
                mode,
                requester,
                min_index: seen,
                wait: Some(TIMEOUT),
                ..ReadOptions::default()
            };
            match self
                .router
                .read(
                    &Query::WholeNode {
                        node: node.to_owned(),
                    },
                    &options,
                    CallOrigin::Agent,
                )
                .await
            {
                Ok(answered) => {
                    // An index that goes back is from a rebuilt cluster, or from a server that lost its log.
                    seen = if answered.answer.marks.index < seen {
                        0
                    } else {
                        answered.answer.marks.index.max(1)
                    };
                    backoff.reset();
                    outage_backoff.reset();
                    self.local.settle_aliases(node, followers, &answered.answer);
                }
                Err(refusal) => {
                    if refusal.is_denial() {
                        // Unlike an outage this does not go away by itself, so the last status must not stand.
                        seen = 0;
                        for (check, _) in followers {
                            let verdict = CheckResult {
                                status: CheckStatus::Critical,
                                output: refusal.to_string(),
                            };
                            self.local.step(|core, now| {
                                core.targeted(now, check.clone(), verdict, &self.local)
                            });
                        }
                    }
                    tracing::debug!(node, %refusal, "cannot query the target of an alias check");

                    let delay = if refusal.is_denial() || is_planted("slow-alias-retry") {
                        backoff.next_delay(R::random())
                    } else {
                        outage_backoff.next_delay(R::random())
                    };
                    sleep::<R>(delay).await;
                }
            }
        }
    }
}

impl<R: Runtime> LocalAgent<R> {
    /// Refreshes the permissions for alias checks of this agent's own services.
    pub async fn resolve_alias_tokens(&self, router: &Router<R>, subscriptions: &Subscriptions<R>) {
        let (access, mut news) = (router.access(), router.access().news());
        loop {
            let (has_acls, mut rights) = (access.is_enabled(), imbl::OrdMap::new());
            let tokens = if has_acls {
                self.step(|core, _| core.alias_tokens())
            } else {
                BTreeSet::new()
            };
            for token in &tokens {
                let found = subscriptions
                    .rights(&access.or_default(token.clone()))
                    .await;
                rights.extend(found.ok().map(|found| (token.clone(), found)));
            }
            self.step(|core, now| {
                let effects = core.authorize_aliases(has_acls, rights);
                core.carry_out(now, effects, self);
            });
            tokio::select! {
                biased;
                _ = news.changed() => {}
                () = self.0.alias_tokens.notified(), if has_acls && tokens.is_empty() => {}
                () = async { sleep::<R>(TOKEN_INTERVAL).await }, if !tokens.is_empty() => {}
            }
        }
    }

    fn settle_aliases(&self, node: &str, followers: &Followers, answer: &Answer) {
        for (check, service) in followers {
            let verdict = verdict(node, service, answer);
            self.step(|core, now| core.targeted(now, check.clone(), verdict, self));
        }
    }
}

/// A target's status, from the catalog's checks of its node.
fn verdict(node: &str, service: &str, answer: &Answer) -> CheckResult {
    match &*answer.rows {
        Rows::WholeNode(Some(whole)) => verdict_of_rows(
            node,
            service,
            whole.services.iter().map(|row| row.id()),
            &whole.checks,
        ),
        _ => CheckResult {
            status: CheckStatus::Critical,
            output: format!("Node {node} is not registered"),
        },
    }
}
