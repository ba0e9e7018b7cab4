//! One stream of server-sent events for all open pages of a browser, which has only six connections to a host.
//!
//! An event is the JSON array `[page, document]`, sent when a page's HTML has changed, or `[]` as a heartbeat.

use super::needs::{EXTRAS_TIMEOUT, Fetcher};
use super::{WebVisitor, with_header};
use crate::http::reply::HttpReply;
use bytes::Bytes;
use muster_api::ApiError;
use muster_model::{Instant, sha256};
use muster_ui::{UiNeed, UiRequest, UiResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

pub(super) const MAX_STREAMS: usize = 256;
/// Per stream. `stream.js` keeps to it.
pub(super) const MAX_PAGES: usize = 16;
/// `stream.js` reports the agent as lost after three missed ones.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// How often a stream checks its login, which may have ended at another agent.
const LOGIN_INTERVAL: Duration = Duration::from_secs(2);

struct OpenPage {
    request: Arc<UiRequest>,
    needs: BTreeMap<UiNeed, bool>,
    /// Whether it must be rendered again.
    is_due: bool,
    /// Since when an update is held back for values that the page can do without, so that they do not flicker.
    held: Option<Instant>,
    /// The digest of the last document that was sent.
    sent: Option<[u8; 32]>,
}

struct LiveStream {
    fetcher: Fetcher,
    pages: Vec<OpenPage>,
    /// Closed when the login has changed. Dropping it ends the task that checks.
    login: oneshot::Receiver<()>,
    _permit: OwnedSemaphorePermit,
}

pub(super) fn stream(
    visitor: &Arc<WebVisitor>,
    pages: Vec<UiRequest>,
) -> Result<HttpReply, ApiError> {
    if !(1..=MAX_PAGES).contains(&pages.len()) {
        return Err(ApiError::bad_request(format!(
            "A live stream takes 1 to {MAX_PAGES} parameters page="
        )));
    }
    let full = |_| {
        ApiError::new(
            429,
            format!(
                "This agent already keeps {MAX_STREAMS} browsers up to date, which is the limit"
            ),
        )
    };
    let _permit = visitor
        .ui
        .streams
        .clone()
        .try_acquire_owned()
        .map_err(full)?;
    let open = |request| OpenPage {
        request: Arc::new(request),
        needs: BTreeMap::new(),
        is_due: true,
        held: None,
        sent: None,
    };
    let live = LiveStream {
        fetcher: Fetcher::new(visitor.clone(), true),
        pages: pages.into_iter().map(open).collect(),
        login: watch_login(visitor),
        _permit,
    };
    let events =
        futures_util::stream::unfold(
            live,
            |mut live| async move { Some((live.next().await?, live)) },
        );
    Ok(with_header(
        visitor.host.stream(Box::pin(events)),
        "content-type",
        "text/event-stream",
    ))
}

/// Keeps the login in use. That takes a task, because without a leader a check outlasts the heartbeats.
fn watch_login(visitor: &Arc<WebVisitor>) -> oneshot::Receiver<()> {
    let (mut unchanged, receiver) = oneshot::channel();
    let watcher = visitor.clone();
    let changed = async move {
        let Some(cookie) = &watcher.cookie else {
            return std::future::pending().await;
        };
        loop {
            watcher.host.sleep(LOGIN_INTERVAL).await;
            if watcher.check_login(cookie).await.err() != watcher.lapse {
                return;
            }
        }
    };
    visitor.host.spawn(Box::pin(async move {
        tokio::select! {
            biased;
            () = unchanged.closed() => {}
            () = changed => {}
        }
    }));
    receiver
}

impl LiveStream {
    /// The next events. The stream ends when its login does, or is accepted after all; the browser then reconnects.
    async fn next(&mut self) -> Option<Bytes> {
        let visitor = self.fetcher.visitor.clone();
        let heartbeat = visitor.host.now() + HEARTBEAT;
        while self.login.try_recv() == Err(TryRecvError::Empty) {
            let mut events = String::new();
            for page in self.pages.iter_mut().filter(|page| page.is_due) {
                events += &page
                    .update(&mut self.fetcher)
                    .await
                    .ok()?
                    .unwrap_or_default();
            }
            self.fetcher
                .retain(|need| self.pages.iter().any(|page| page.needs.contains_key(need)));
            let left = heartbeat.since(visitor.host.now());
            if !events.is_empty() || left.is_zero() {
                return Some(if events.is_empty() {
                    "data: []\n\n".into()
                } else {
                    events.into()
                });
            }
            let is_holding = self.pages.iter().any(|page| page.is_due);
            for need in self
                .fetcher
                .receive(if is_holding { EXTRAS_TIMEOUT / 4 } else { left })
                .await
            {
                self.pages
                    .iter_mut()
                    .for_each(|page| page.is_due |= page.needs.contains_key(&need));
            }
        }
        None
    }
}

impl OpenPage {
    /// The event for this page, if it has changed.
    async fn update(&mut self, fetcher: &mut Fetcher) -> Result<Option<String>, ApiError> {
        let rendering = fetcher.render(&self.request).await?;
        (self.needs, self.is_due) = (rendering.needs, false);
        let Some(UiResponse::Page(_, document)) = rendering.response else {
            return Ok(None);
        };
        let now = fetcher.visitor.host.now();
        self.held = fetcher
            .lacks(&self.needs, true)
            .then(|| self.held.unwrap_or(now));
        self.is_due = self
            .held
            .is_some_and(|since| now.since(since) < EXTRAS_TIMEOUT / 4);
        let digest = sha256(document.as_bytes());
        let is_new = !self.is_due && self.sent.replace(digest) != Some(digest);
        Ok(is_new.then(|| {
            format!(
                "data: {}\n\n",
                serde_json::json!([self.request.target, document])
            )
        }))
    }
}
