//! Watches from the configuration. Each is a task that runs a blocking query and passes the result to its handler.
//! Handler runs do not overlap, and changes during one are coalesced.

mod handler;
mod members;

use crate::gossip::GossipPool;
use crate::node::events::UserEventStore;
use crate::node::subscriptions::Subscriptions;
use crate::wire::RequestError;
use muster_acl::{Resource, Rights};
use muster_api::read::{ReadMode, ReadOptions};
use muster_config::{Config, WatchConfig, WatchTarget};
use muster_gossip::UserEvent;
use muster_model::{Backoff, Requester, Secret};
use muster_node::watches::{document, filtered_query};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Retry delay without a server or leader. It needs no backoff: without a server nothing is sent, and without a leader
/// each request is held for seconds anyway.
const OUTAGE_BACKOFF: Duration = Duration::from_millis(250);

/// The configured watches, and what they need to query and to run handlers.
pub struct ConfiguredWatches<R: Runtime> {
    subscriptions: Arc<Subscriptions<R>>,
    events: Arc<UserEventStore>,
    lan: GossipPool<R>,
    /// The Docker socket, if not the default.
    docker: Option<PathBuf>,
    /// Runs the command lines of handlers.
    shell: String,
    tasks: Mutex<BTreeMap<String, R::JoinHandle<()>>>,
    /// The watches that answer gossip queries.
    answerers: Mutex<Vec<WatchConfig>>,
    /// Whether the initial watches have been started.
    started: AtomicBool,
}

impl<R: Runtime> ConfiguredWatches<R> {
    /// Runs no watch yet. `docker` is the Docker socket, if not the default.
    pub fn new(
        subscriptions: Arc<Subscriptions<R>>,
        events: Arc<UserEventStore>,
        lan: GossipPool<R>,
        docker: Option<PathBuf>,
        shell: String,
    ) -> ConfiguredWatches<R> {
        ConfiguredWatches {
            subscriptions,
            events,
            lan,
            docker,
            shell,
            tasks: Mutex::default(),
            answerers: Mutex::default(),
            started: AtomicBool::new(false),
        }
    }

    /// Stops all watches and their handlers.
    pub fn end(&self) {
        std::mem::take(&mut *self.tasks.lock().expect("no panic while held"))
            .values()
            .for_each(R::abort);
    }

    /// The watch that answers the query `name`.
    pub fn answerer(&self, name: &str) -> Option<WatchConfig> {
        let answerers = self.answerers.lock().expect("no panic while held");
        answerers
            .iter()
            .find(|watch| matches!(&watch.target, WatchTarget::Query(asked) if asked == name))
            .cloned()
    }

    /// Replaces the set of watches. An unchanged one keeps running, so its handler does not fire again.
    pub fn apply(self: &Arc<Self>, watches: &[WatchConfig]) {
        let mut wanted: BTreeMap<String, &WatchConfig> = BTreeMap::new();
        let mut answerers = Vec::new();
        for watch in watches {
            match watch.target {
                WatchTarget::Query(_) => answerers.push(watch.clone()),
                _ => drop(wanted.insert(
                    format!("{watch:?} {:?}", watch.token.as_ref().map(Secret::digest)),
                    watch,
                )),
            }
        }
        *self.answerers.lock().expect("no panic while held") = answerers;
        let mut tasks = self.tasks.lock().expect("no panic while held");
        let gone = tasks.extract_if(.., |name, _| !wanted.contains_key(name));
        gone.for_each(|(_, task)| R::abort(&task));
        let at_start = !self.started.swap(true, Ordering::Relaxed);
        for (name, watch) in wanted {
            tasks
                .entry(name)
                .or_insert_with(|| self.clone().spawn(watch.clone(), at_start));
        }
    }

    /// An event watch takes its start position before its task runs, so that it does not miss events right after a
    /// reload.
    fn spawn(self: Arc<Self>, watch: WatchConfig, at_start: bool) -> R::JoinHandle<()> {
        let initial = at_start && watch.initial;
        match watch.target {
            WatchTarget::Event(_) => {
                let last = self
                    .events
                    .watch()
                    .borrow()
                    .of(None)
                    .last()
                    .map(|event| event.id)
                    .filter(|_| !initial);
                R::spawn(async move { self.watch_events(&watch, last).await })
            }
            WatchTarget::Member(kind) => {
                let feed = self.member_feed(initial);
                R::spawn(async move { self.watch_members(&watch, kind, feed).await })
            }
            _ => R::spawn(async move { self.watch_state(&watch).await }),
        }
    }

    fn config(&self) -> &Config {
        self.subscriptions.router().config()
    }

    fn requester(&self, watch: &WatchConfig) -> Requester {
        self.subscriptions
            .router()
            .access()
            .or_default(watch.token.clone())
    }

    /// The permissions of the watch's token; `None` if it is rejected. It waits through an outage, so that no event is
    /// lost.
    async fn rights(&self, watch: &WatchConfig) -> Option<Rights> {
        let mut backoff = Backoff::new(OUTAGE_BACKOFF, INITIAL_BACKOFF);
        loop {
            match self.subscriptions.rights(&self.requester(watch)).await {
                Ok(rights) => return Some(rights),
                Err(error) if error.is_denial() => {
                    tracing::warn!(watch = watch.target.label(), %error, "watch failed");
                    return None;
                }
                Err(_) => sleep::<R>(backoff.next_delay(R::random())).await,
            }
        }
    }

    /// Those of `events` that the watch's token may see.
    async fn visible(
        &self,
        watch: &WatchConfig,
        events: Vec<Arc<UserEvent>>,
    ) -> Vec<Arc<UserEvent>> {
        match self.rights(watch).await {
            Some(rights) => events
                .into_iter()
                .filter(|event| rights.allows(Resource::Event.read(), &event.name))
                .collect(),
            None => Vec::new(),
        }
    }

    async fn watch_state(&self, watch: &WatchConfig) {
        let Ok(Some(query)) = filtered_query(watch, &self.config().datacenter) else {
            return;
        };
        let mode = if watch.stale {
            ReadMode::Stale { max_age: None }
        } else {
            ReadMode::Default
        };
        let mut index = 0;
        let mut last_text = None;
        let mut has_failed = false;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);

        loop {
            let dc = watch.datacenter.as_ref().map(ToString::to_string);
            let options = ReadOptions {
                mode,
                dc,
                min_index: index,
                requester: self.requester(watch),
                ..ReadOptions::default()
            };
            let found = match self
                .subscriptions
                .read_for_client(&query, &options)
                .await
                .map_err(RequestError::from)
            {
                Ok(answered) => document(
                    &watch.target,
                    &answered.answer.rows,
                    watch
                        .datacenter
                        .as_ref()
                        .unwrap_or(&self.config().datacenter),
                )
                .map(|text| (answered.answer.marks.index, text)),
                Err(error @ (RequestError::NoServers | RequestError::NoLeader)) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(watch = watch.target.label(), %error, "watch failed: it goes on when a server answers");
                    }
                    sleep::<R>(OUTAGE_BACKOFF).await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(watch = watch.target.label(), %error, "watch failed");
                    None
                }
            };
            let Some((now, text)) = found else {
                has_failed = true;
                sleep::<R>(backoff.next_delay(R::random())).await;
                continue;
            };
            has_failed = false;
            backoff.reset();

            // An index that went back is from another state, so start over.
            index = if now < index { 0 } else { now.max(1) };
            let is_news = if last_text.is_none() {
                watch.initial
            } else {
                last_text.as_ref() != Some(&text)
            };
            if is_news {
                self.hand_over(watch, &text, index).await;
            }
            last_text = Some(text);
        }
    }

    async fn watch_events(&self, watch: &WatchConfig, mut last: Option<u128>) {
        let WatchTarget::Event(name) = &watch.target else {
            return;
        };
        let mut rings = self.events.watch();
        loop {
            let ring = rings.borrow_and_update().clone();
            let fresh: Vec<Arc<UserEvent>> = ring.after(last, name.as_deref()).cloned().collect();
            if let Some(newest) = fresh.last() {
                last = Some(newest.id);
                let fresh = self.visible(watch, fresh).await;
                if !fresh.is_empty() {
                    self.hand_over_events(watch, &fresh).await;
                }
            }
            if rings.changed().await.is_err() {
                return;
            }
        }
    }
}
