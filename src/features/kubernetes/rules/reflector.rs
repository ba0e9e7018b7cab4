//! Lists one resource, and then watches it from the list's version. Versions are opaque.

use super::objects::{
    IDENTITY_PATH, KubeObject, KubeResource, KubeWatchEvent, ObjectChange, ObjectName, ObjectPage,
    cluster_id,
};
use super::outbox::{RequestSlot, SyncOutbox};
use super::{KubeFailure, KubeResponse};
use muster_client::target::QueryParams;
use muster_model::Instant;
use muster_model::simulation::is_planted;
use std::collections::BTreeMap;
use std::time::Duration;

const PAGE_OBJECTS: u32 = 250;

/// The server ends a watch after this long. A connection that has silently died shows by not ending.
const WATCH_SECONDS: u64 = 20;
/// A response may be silent for this long.
pub const API_IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS + 10);
/// A watch that ends sooner is not repeated at once.
const MIN_WATCH: Duration = Duration::from_secs(1);

const GONE: u16 = 410;
/// Among other things, the status for a version that the server has not reached, as after a restore of etcd.
const TIMED_OUT: u16 = 504;

#[derive(Debug)]
enum ReflectorStep {
    /// After any failure another cluster may answer at the same address, whose empty lists must remove nothing.
    Identify,
    List {
        cursor: Option<String>,
        objects: BTreeMap<ObjectName, KubeObject>,
    },
    Watch {
        opened: Option<Instant>,
    },
}

/// What a response has revealed.
#[derive(Debug)]
pub(super) enum Reflected {
    Nothing,
    /// All objects of one version.
    Listed(BTreeMap<ObjectName, KubeObject>),
    Changed(Vec<ObjectChange>),
    OtherCluster,
}

#[derive(Debug)]
pub(super) struct Reflector {
    pub resource: KubeResource,
    pub slot: RequestSlot,
    step: ReflectorStep,
    /// What the objects are current up to. `None` if they must be listed.
    version: Option<String>,
    is_listed: bool,
    /// The first and the last failure since a list or a watch has made progress.
    outage: Option<(Instant, Instant)>,
}

impl Reflector {
    pub(super) fn new(resource: KubeResource) -> Reflector {
        Reflector {
            resource,
            slot: RequestSlot::new(),
            step: ReflectorStep::Identify,
            version: None,
            is_listed: false,
            outage: None,
        }
    }

    /// Whether it has had a complete list.
    pub(super) fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub(super) fn is_watching(&self) -> bool {
        matches!(self.step, ReflectorStep::Watch { opened: Some(_) })
    }

    /// For how long its requests have failed.
    pub(super) fn outage(&self) -> Duration {
        let span = self.outage.map(|(first, last)| last.since(first));
        span.unwrap_or_default()
    }

    /// Sends the next request, if it is due.
    pub(super) fn advance(&mut self, now: Instant, outbox: &mut SyncOutbox) {
        if !self.slot.is_free(now) {
            return;
        }

        // A list names no version: with "0", any server may answer from an old cache.
        let params = match &self.step {
            ReflectorStep::Identify => return self.slot.ask_api(IDENTITY_PATH.to_owned(), outbox),
            ReflectorStep::List { cursor, .. } => QueryParams::default()
                .with("limit", PAGE_OBJECTS)
                .with_some("continue", cursor.as_deref()),
            ReflectorStep::Watch { .. } => QueryParams::default()
                .with("watch", true)
                .with_some("resourceVersion", self.version.as_deref())
                .with("allowWatchBookmarks", true)
                .with("timeoutSeconds", WATCH_SECONDS),
        };
        let target = format!("{}{}", self.resource.path(), params.0);
        self.slot.ask_api(target, outbox);
    }

    /// Takes a part of the response that its slot awaits. `cluster` is the ID that the server must have.
    pub(super) fn handle(
        &mut self,
        now: Instant,
        part: KubeResponse,
        cluster: &str,
        outbox: &mut SyncOutbox,
    ) -> Reflected {
        let mut reflected = Reflected::Nothing;
        let handled = match self.step {
            ReflectorStep::Identify => self.identify(part, cluster, &mut reflected),
            ReflectorStep::List { .. } => self.list(part, &mut reflected),
            ReflectorStep::Watch { .. } => self.watch(now, part, &mut reflected, outbox),
        };

        if let Err(failure) = handled {
            self.fail(now, &failure, outbox);
        }
        reflected
    }

    fn identify(
        &mut self,
        part: KubeResponse,
        cluster: &str,
        reflected: &mut Reflected,
    ) -> Result<(), KubeFailure> {
        let Some(body) = self.slot.collect(part)? else {
            return Ok(());
        };

        if cluster_id(&body)? != cluster {
            *reflected = Reflected::OtherCluster;
        } else if self.version.is_some() {
            self.step = ReflectorStep::Watch { opened: None };
        } else {
            self.step = ReflectorStep::List {
                cursor: None,
                objects: BTreeMap::new(),
            };
        }
        Ok(())
    }

    fn list(&mut self, part: KubeResponse, reflected: &mut Reflected) -> Result<(), KubeFailure> {
        let Some(body) = self.slot.collect(part)? else {
            return Ok(());
        };
        let ReflectorStep::List { cursor, objects } = &mut self.step else {
            unreachable!("the caller has matched it");
        };

        let page = ObjectPage::parse(self.resource, &body)?;
        if page.cursor.is_some() && page.cursor == *cursor {
            return Err("the server repeats a page".to_owned().into());
        }
        objects.extend(page.objects);
        *cursor = page.cursor;
        self.outage = None;

        if cursor.is_none() || is_planted("first-page-as-list") {
            *reflected = Reflected::Listed(std::mem::take(objects));
            self.version = Some(page.version);
            self.is_listed = true;
            self.step = ReflectorStep::Watch { opened: None };
        }
        Ok(())
    }

    /// The events before a failure count, since `version` has passed them.
    fn watch(
        &mut self,
        now: Instant,
        part: KubeResponse,
        reflected: &mut Reflected,
        outbox: &mut SyncOutbox,
    ) -> Result<(), KubeFailure> {
        if matches!(part, KubeResponse::Opened) {
            self.step = ReflectorStep::Watch { opened: Some(now) };
            self.outage = None;
            return Ok(());
        }

        let scanned = self.slot.body.len();
        if self.slot.collect(part)?.is_some() {
            self.end_watch(now, outbox);
            return Ok(());
        }
        let Some(last) = self.slot.body[scanned..]
            .iter()
            .rposition(|it| *it == b'\n')
        else {
            return Ok(());
        };
        let rest = self.slot.body.split_off(scanned + last + 1);
        let lines = std::mem::replace(&mut self.slot.body, rest);

        let mut changes = Vec::new();
        let mut lines = lines.split(|it| *it == b'\n').filter(|it| !it.is_empty());
        let parsed = lines.try_for_each(|line| {
            let event = KubeWatchEvent::parse(line)?;
            self.version = Some(event.version);
            changes.extend(event.change);
            Ok(())
        });

        *reflected = Reflected::Changed(changes);
        parsed
    }

    fn end_watch(&mut self, now: Instant, outbox: &mut SyncOutbox) {
        let step = std::mem::replace(&mut self.step, ReflectorStep::Watch { opened: None });
        let has_lasted =
            matches!(step, ReflectorStep::Watch { opened: Some(at) } if now.since(at) >= MIN_WATCH);

        if !has_lasted {
            self.slot.back_off(now, Duration::ZERO, outbox);
        } else if self.slot.recover() {
            let kind = self.resource.kind();
            outbox.log(format!("the watch of {kind}s works again"));
        }
    }

    fn fail(&mut self, now: Instant, failure: &KubeFailure, outbox: &mut SyncOutbox) {
        let kind = self.resource.kind();
        let what = match std::mem::replace(&mut self.step, ReflectorStep::Identify) {
            ReflectorStep::Identify => "read the namespace kube-system".to_owned(),
            ReflectorStep::List { .. } => format!("list {kind}s"),
            ReflectorStep::Watch { .. } => format!("watch {kind}s"),
        };

        let first = self.outage.map_or(now, |(first, _)| first);
        self.outage = Some((first, now));
        if matches!(failure.status, Some(GONE | TIMED_OUT)) && !is_planted("ignored-expiry") {
            self.version = None;
        }

        if failure.status == Some(GONE) {
            outbox.log(format!("the version of {kind}s has expired: listing again"));
            self.slot.back_off(now, Duration::ZERO, outbox);
        } else {
            let problem = failure.described(&what);
            self.slot.fail(now, problem, failure.retry_after, outbox);
        }
    }
}
