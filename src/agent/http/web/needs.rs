//! Fetches the needs of pages, each in its own task, until the pages can be rendered or for as long as they are open.

use super::WebVisitor;
use muster_api::ApiError;
use muster_query::Query;
use muster_ui::{
    self as ui, Rendering, UiNeed, UiRequest, UiResponse, UiSource, UiValue, UiValues,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long a page waits for values that it can do without.
pub(super) const EXTRAS_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after a change, which bounds the cost of watching a busy list.
const PACE: Duration = Duration::from_millis(200);
/// The interval of a read that cannot block, because it failed or is stale.
const RETRY: Duration = Duration::from_secs(1);

type Arrival = (UiNeed, Arc<UiValue>);

/// The values of one request or one stream. Dropping it ends its tasks.
pub(super) struct Fetcher {
    pub visitor: Arc<WebVisitor>,
    pub values: UiValues,
    /// A task ends when its sender is dropped.
    tasks: Vec<(UiNeed, oneshot::Sender<()>)>,
    /// Bounded, so that the tasks of a browser that does not read pause too.
    arrivals: (mpsc::Sender<Arrival>, mpsc::Receiver<Arrival>),
    is_live: bool,
}

/// How often a source is fetched again; `None` if it is a blocking query.
fn interval(source: &UiSource) -> Option<Duration> {
    match source {
        UiSource::Leader => Some(Duration::from_millis(300)),
        UiSource::Rights(_) => Some(Duration::from_millis(400)),
        UiSource::Releases => Some(Duration::from_secs(5)),
        // Only to drop expired versions: a page asks again when the key changes.
        UiSource::Query(Query::KvHistory { .. }) => Some(Duration::from_secs(30)),
        UiSource::Query(_) | UiSource::Writes(_) => None,
        UiSource::Api(call) => call.poll,
    }
}

/// Whether a source is read from the leader, or from any server during an outage.
fn reads_state(source: &UiSource) -> bool {
    matches!(source, UiSource::Query(_)) || interval(source).is_none() && !source.is_write()
}

impl Fetcher {
    pub fn new(visitor: Arc<WebVisitor>, is_live: bool) -> Fetcher {
        Fetcher {
            visitor,
            values: UiValues::new(),
            tasks: Vec::new(),
            arrivals: mpsc::channel(16),
            is_live,
        }
    }

    /// Renders a page with the values so far, and starts to fetch its other needs.
    pub async fn render(&mut self, request: &Arc<UiRequest>) -> Result<Rendering, ApiError> {
        let (web, page, values) = (
            self.visitor.ui.clone(),
            request.clone(),
            self.values.clone(),
        );
        let mut rendering = self
            .visitor
            .compute(move || ui::render(&web.site, &page, &values))
            .await?;
        for need in rendering.needs.keys() {
            if self.fetches(need) {
                continue;
            }
            let may_write = || {
                request.form.is_some() && !self.tasks.iter().any(|(need, _)| need.source.is_write())
            };
            assert!(
                !need.source.is_write() || may_write(),
                "only a posted form writes, and only once"
            );
            // A write must not build on a stale read.
            self.start(
                need.clone(),
                request.form.is_none() && reads_state(&need.source) && self.has_outage(&need.dc),
            );
        }
        rendering
            .response
            .take_if(|_| self.lacks(&rendering.needs, false));
        Ok(rendering)
    }

    pub fn lacks(&self, needs: &BTreeMap<UiNeed, bool>, with_extras: bool) -> bool {
        needs.iter().any(|(need, is_required)| {
            (*is_required || with_extras) && !self.values.contains_key(need)
        })
    }

    fn fetches(&self, need: &UiNeed) -> bool {
        self.tasks.iter().any(|(started, _)| started == need)
    }

    fn has_outage(&self, dc: &str) -> bool {
        let leader = self.values.get(&UiNeed {
            dc: dc.to_owned(),
            source: UiSource::Leader,
            round: 0,
        });
        leader.is_some_and(|value| matches!(**value, UiValue::Leader(Some(_))))
    }

    fn start(&mut self, need: UiNeed, is_stale: bool) {
        let ((stop, stopped), visitor, arrivals, is_live) = (
            oneshot::channel(),
            self.visitor.clone(),
            self.arrivals.0.clone(),
            self.is_live,
        );
        self.tasks.push((need.clone(), stop));
        let follow = async move {
            let (mut index, mut last) = (0, None::<Arc<UiValue>>);
            loop {
                let began = visitor.host.now();
                let (value, newest) = visitor.fetch(&need, is_stale, index).await;
                let is_new = last
                    .replace(value.clone())
                    .is_none_or(|last| !last.is_like(&value));
                if is_new && arrivals.send((need.clone(), value)).await.is_err() || !is_live {
                    return;
                }
                let pause;
                (index, pause) = match interval(&need.source) {
                    Some(interval) => (
                        0,
                        interval
                            .saturating_sub(visitor.host.now().since(began))
                            .max(interval / 8),
                    ),
                    None if is_stale || newest == 0 => (0, RETRY),
                    None => (newest, PACE),
                };
                visitor.host.sleep(pause).await;
            }
        };
        self.visitor.host.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = follow => {}
            }
        }));
    }

    /// Waits up to `limit` for values, and returns the needs of all that have arrived.
    pub async fn receive(&mut self, limit: Duration) -> Vec<UiNeed> {
        let (mut next, mut arrived) = (
            self.visitor
                .within(limit, self.arrivals.1.recv())
                .await
                .flatten(),
            Vec::new(),
        );
        while let Some((need, value)) = next {
            let had_outage = self.has_outage(&need.dc);
            if self.fetches(&need) {
                self.values.insert(need.clone(), value);
            }
            if self.has_outage(&need.dc) != had_outage {
                // The next rendering starts them in the other mode. Stale values must not pass for confirmed ones.
                let stays = |other: &UiNeed| other.dc != need.dc || !reads_state(&other.source);
                self.tasks.retain(|(other, _)| stays(other));
                self.values.retain(|other, _| stays(other) || !had_outage);
            }
            arrived.push(need);
            next = self.arrivals.1.try_recv().ok();
        }
        arrived
    }

    pub fn retain(&mut self, is_needed: impl Fn(&UiNeed) -> bool) {
        self.tasks.retain(|(need, _)| is_needed(need));
        self.values.retain(|need, _| is_needed(need));
    }

    /// Answers one request. This ends, because every fetch has a timeout.
    pub async fn respond(mut self, request: Arc<UiRequest>) -> Result<UiResponse, ApiError> {
        let mut deadline = None;
        loop {
            let Rendering { response, needs } = self.render(&request).await?;
            let Some(response) = response else {
                while self.receive(RETRY).await.is_empty() || self.lacks(&needs, false) {}
                continue;
            };
            let now = self.visitor.host.now();
            let left = deadline.get_or_insert(now + EXTRAS_TIMEOUT).since(now);
            if !matches!(response, UiResponse::Page(..))
                || !self.lacks(&needs, true)
                || self.receive(left).await.is_empty()
            {
                return Ok(response);
            }
        }
    }
}
