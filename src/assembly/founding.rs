//! Holds back a server that would form a cluster by itself, until its [poll](FoundingPoll) allows that.

use crate::handle::Agent;
use futures_util::{StreamExt, stream};
use muster_agent::discover::addresses_of;
use muster_agent::wire::PoolKind;
use muster_join::founding::{FoundingPoll, of_one_family};
use muster_model::{Backoff, if_planted};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeSet;
use std::time::Duration;

/// Addresses that are asked at once.
const MAX_ASKED: usize = 64;
const FIRST_RETRY: Duration = Duration::from_millis(250);
/// The longest pause between two polls, unless they ask a provider.
const MAX_PAUSE: Duration = Duration::from_secs(2);

impl<R: Runtime> Agent<R> {
    /// Returns when this server may form a cluster, or belongs to one.
    pub(super) async fn await_founding(&self) {
        if_planted!("unheard-founder" => return);

        let config = self.config();
        let entries = [&config.start_join[..], &config.retry_join].concat();
        if config.bootstrap_expect != 1 || config.is_bootstrap_ordered || entries.is_empty() {
            return;
        }

        let mut backoff = Backoff::new(FIRST_RETRY, config.retry_interval.max(MAX_PAUSE));
        let mut logged = None;
        while !self.holds_log().await {
            let (poll, has_lookups) = self.poll_join_addresses(&entries).await;
            let Some(obstacle) = poll.obstacle() else {
                return;
            };

            if logged.as_ref() != Some(&obstacle) {
                tracing::info!(
                    "not forming a cluster yet: {obstacle}. Start them or let this server reach them. If there is no \
                     cluster, start it with -bootstrap"
                );
                logged = Some(obstacle);
            }

            let pause = backoff.next_delay(R::random());
            sleep::<R>(if has_lookups {
                pause
            } else {
                pause.min(MAX_PAUSE)
            })
            .await;
        }
    }

    /// Also returns whether an entry is a lookup.
    async fn poll_join_addresses(&self, entries: &[String]) -> (FoundingPoll, bool) {
        let config = self.config();
        let own = self.lan().local().addr();
        let targets = self.look_up(entries).await;

        let mut poll = FoundingPoll::new(config.node_name.clone());
        targets
            .failures
            .into_iter()
            .for_each(|it| poll.add_silence(it));

        let mut addrs = BTreeSet::new();
        for host in targets.hosts {
            match addresses_of::<R>(&host, config.listen.serf_lan.port()).await {
                Ok(found) => addrs.extend(of_one_family(found, own)),
                Err(_) => poll.add_silence(host),
            }
        }

        let mut requests = Vec::new();
        for addr in addrs {
            if !self.is_own_address(PoolKind::Lan, addr).await {
                requests.push(async move { (addr, self.lan().identify(addr).await) });
            }
        }

        let mut answers = stream::iter(requests).buffer_unordered(MAX_ASKED);
        while let Some((addr, answer)) = answers.next().await {
            match answer {
                Some(agent) => {
                    let knows_cluster = agent.cluster.is_some() || agent.profile.may_hold_log();
                    poll.add_answer(agent.profile.name.clone(), knows_cluster);
                }
                None => poll.add_silence(addr.to_string()),
            }
        }
        (poll, targets.may_grow)
    }
}
