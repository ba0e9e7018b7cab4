//! Member watches. They follow gossip, and so need no server.

use super::ConfiguredWatches;
use crate::gossip::{EventReader, PoolNotice};
use futures_util::FutureExt;
use muster_acl::Resource;
use muster_config::{MemberTransition, WatchConfig};
use muster_gossip::Member;
use muster_node::events::{KnownMembers, serf_line};
use muster_runtime::Runtime;

/// Events per batch, so that a hundred joins do not start a hundred handlers.
const BATCH: usize = 128;

/// The state of one member watch.
pub(super) struct MemberFeed {
    reader: EventReader,
    known: KnownMembers,
    /// Events that the handler has not received yet.
    news: Vec<(MemberTransition, Member)>,
}

impl<R: Runtime> ConfiguredWatches<R> {
    /// Subscribes to member events. With `initial`, the current members count as having joined.
    pub(super) fn member_feed(&self, initial: bool) -> MemberFeed {
        let (reader, mut known) = (self.lan.events(), KnownMembers::default());
        let present = known.catch_up(&self.lan.members());
        MemberFeed {
            reader,
            known,
            news: if initial { present } else { Vec::new() },
        }
    }

    pub(super) async fn watch_members(
        &self,
        watch: &WatchConfig,
        wanted: Option<MemberTransition>,
        feed: MemberFeed,
    ) {
        let MemberFeed {
            mut reader,
            mut known,
            mut news,
        } = feed;
        loop {
            news.retain(|(kind, _)| wanted.is_none_or(|wanted| wanted == *kind));
            for run in std::mem::take(&mut news).chunk_by(|one, other| one.0 == other.0) {
                let Some(rights) = self.rights(watch).await else {
                    break;
                };
                let visible = run.iter().filter(|(_, member)| {
                    rights.allows(Resource::Node.read(), member.name().as_str())
                });
                let lines: String = visible.map(|(_, member)| serf_line(member)).collect();
                if !lines.is_empty() {
                    self.hand_over_members(watch, run[0].0, lines).await;
                }
            }
            let Some(first) = reader.next().await else {
                return;
            };
            let waiting = std::iter::from_fn(|| reader.next().now_or_never().flatten());
            for notice in [first].into_iter().chain(waiting).take(BATCH) {
                match notice {
                    PoolNotice::Event(event) => news.extend(known.hear(event)),
                    PoolNotice::Reconcile => news.extend(known.catch_up(&self.lan.members())),
                }
            }
        }
    }
}
