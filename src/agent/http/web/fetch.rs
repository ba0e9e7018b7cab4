//! Fetches one value for a page.

use super::WebVisitor;
use crate::http::routes::{RoutePattern, find};
use crate::http::{RequestError, browser};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use muster_acl::Rights;
use muster_api::ApiError;
use muster_config::AgentTokenKind;
use muster_model::{ErrorKind, Index, Requester, Secret, Timestamp};
use muster_query::results::{LastKnown, LastKnownKey};
use muster_query::{Answer, Query, ReadMode, ReadOptions, Rows};
use muster_state::IndexMarks;
use muster_ui::{LeaderOutage, UiCall, UiNeed, UiSource, UiValue};
use std::sync::Arc;
use std::time::Duration;

/// The largest response of the API from which a page is made. It is parsed whole.
const MAX_DOCUMENT_BYTES: usize = 64 << 20;

/// Longer than a request is held for a leader by default.
const TIMEOUT: Duration = Duration::from_secs(12);
/// The wait of a blocking query.
const WAIT: Duration = Duration::from_secs(30);
pub(super) const STALE: ReadMode = ReadMode::Stale { max_age: None };
/// Writes that are sent together share an `fdatasync`.
const WRITES_IN_FLIGHT: usize = 32;
/// Datacenters with an outage.
const MAX_OUTAGES: usize = 128;
/// An outage that no page has observed for this long may have ended in between.
const UNOBSERVED: Duration = Duration::from_secs(300);

/// By datacenter, when its outage began and when it was last observed.
pub(super) type ObservedOutages = Vec<(String, Timestamp, Timestamp)>;

pub(super) fn blocked() -> ApiError {
    ApiError::new(403, "Endpoint is blocked by agent configuration")
}

impl WebVisitor {
    fn requester(&self) -> Requester {
        Requester::from(self.token.clone().or_else(|| {
            self.host
                .acl()
                .tokens
                .get(&AgentTokenKind::Default)
                .cloned()
        }))
    }

    /// Whether a page has just found that this datacenter's leader does not answer.
    pub(super) fn has_recent_outage(&self) -> bool {
        let (site, now) = (&self.ui.site, self.host.wall());
        let outages = self.ui.outages.lock().expect("no panic while held");
        outages.iter().any(|(dc, _, observed)| {
            *dc == site.datacenter && now.since(*observed) < site.leader_timeout * 2
        })
    }

    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.host.sleep(limit) => None,
        }
    }

    /// Runs `work` off the tasks that serve requests.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (sender, result) = tokio::sync::oneshot::channel();
        self.host
            .compute(&self.ui, Box::new(move || drop(sender.send(work()))))
            .await
            .map_err(ApiError::internal)?;
        result
            .await
            .map_err(|error| ApiError::internal(error.to_string()))
    }

    /// The value of `need` once it is newer than `index`, and its index; 0 if it cannot be waited for.
    pub(super) async fn fetch(
        &self,
        need: &UiNeed,
        is_stale: bool,
        index: Index,
    ) -> (Arc<UiValue>, Index) {
        let options = ReadOptions {
            takes_pages: false,
            mode: if is_stale { STALE } else { ReadMode::Default },
            min_index: index,
            wait: Some(WAIT),
            dc: Some(need.dc.clone()),
            cached: None,
            requester: self.requester(),
        };
        let limit = if is_stale {
            self.ui.site.leader_timeout * 2
        } else {
            TIMEOUT
        } + if index > 0 { WAIT } else { Duration::ZERO };
        let silence = if need.source.is_write() {
            ApiError {
                kind: Some(ErrorKind::UnknownOutcome),
                ..ApiError::new(504, "No answer came in time; it may still take effect")
            }
        } else {
            ApiError::new(504, "No server answered in time")
        };
        let fetched = self
            .within(limit, self.read(need, options))
            .await
            .unwrap_or(Err(silence));
        let (value, index) = fetched.unwrap_or_else(|error| (UiValue::Failed(error), 0));
        let value = Arc::new(value);
        (self.remember(need, &value).await.unwrap_or(value), index)
    }

    async fn read(
        &self,
        need: &UiNeed,
        options: ReadOptions,
    ) -> Result<(UiValue, Index), ApiError> {
        if need
            .source
            .api_paths()
            .iter()
            .any(|path| self.host.settings().is_blocked(path))
        {
            return Err(blocked());
        }
        match &need.source {
            UiSource::Leader => Ok((UiValue::Leader(self.outage(&need.dc).await?), 0)),
            UiSource::Rights(token) => Ok((
                UiValue::Rights(
                    self.host
                        .rights(&token.clone().map_or(options.requester, Requester::Token))
                        .await?,
                ),
                0,
            )),
            UiSource::Releases => {
                let members = self.host.members().await?.unwrap_or_default();
                let releases = members.iter().filter_map(|member| {
                    Some((
                        member.name.as_str(),
                        member.tags.get("build")?.split_once(':')?.1,
                    ))
                });
                Ok((UiValue::Json(releases.collect()), 0))
            }
            UiSource::Query(query) => {
                let answer = self.host.read(query.clone(), options).await?.answer;
                Ok((UiValue::Rows(answer.rows), answer.marks.index.max(1)))
            }
            UiSource::Api(call) => self.call(call.clone().with("dc", &need.dc), &options).await,
            UiSource::Writes(calls) => Ok((self.write_all(calls, &need.dc, &options).await, 0)),
        }
    }

    /// Stops after an error, or in time to report how far it got.
    async fn write_all(&self, calls: &[UiCall], dc: &str, options: &ReadOptions) -> UiValue {
        let deadline = self.host.now() + TIMEOUT * 2 / 3;
        let mut done = 0;
        let mut error = None;

        for batch in calls.chunks(WRITES_IN_FLIGHT) {
            if error.is_some() || self.host.now() >= deadline {
                break;
            }
            let write = |call: &UiCall| self.call(call.clone().with("dc", dc), options);
            for result in join_all(Vec::from_iter(batch.iter().map(write))).await {
                match result {
                    Ok((UiValue::Failed(failure), _)) | Err(failure) => {
                        error.get_or_insert(failure.text.to_string());
                    }
                    Ok(_) => done += 1,
                }
            }
        }
        UiValue::Json(serde_json::json!({"Done": done, "Error": error}))
    }

    async fn call(
        &self,
        mut call: UiCall,
        options: &ReadOptions,
    ) -> Result<(UiValue, Index), ApiError> {
        if options.mode == STALE {
            call = call.with("stale", "");
        }
        if options.min_index > 0 {
            call = call
                .with("index", &options.min_index.to_string())
                .with("wait", &muster_model::duration::format(WAIT));
        }
        let RoutePattern::EndpointRoute(route) = find(&call.path) else {
            return Err(ApiError::internal("The API has no such route"));
        };
        let mut request = hyper::Request::builder()
            .method(call.method)
            .uri(format!("/?{}", call.query));
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request
            .header(
                "x-consul-token",
                self.token.as_ref().map_or("", Secret::reveal),
            )
            .body(());
        let (head, ()) = request
            .map_err(|error| ApiError::bad_request(error.to_string()))?
            .into_parts();
        let (reply, body) = self
            .host
            .serve(route, &call.path, &head, call.body.into())
            .await
            .into_parts();
        let body = http_body_util::Limited::new(body, MAX_DOCUMENT_BYTES)
            .collect()
            .await;
        let body = body.map_err(|error| {
            ApiError::internal(format!(
                "this list is too large for a page, or broke off: {error}"
            ))
        })?;
        let kind = reply.extensions.get::<ErrorKind>().copied();
        let index = browser::header(&reply.headers, "x-consul-index")
            .and_then(|index| index.parse().ok())
            .unwrap_or(0);
        Ok((
            self.compute(move || {
                UiValue::of_response(reply.status.as_u16(), kind, &body.to_bytes())
            })
            .await?,
            index,
        ))
    }

    /// Asks the leader for a sign of life. Meanwhile a stale read finds out when a server last heard from it.
    async fn outage(&self, dc: &str) -> Result<Option<LeaderOutage>, ApiError> {
        let read = |mode| {
            self.host.read(
                Query::LastChange,
                ReadOptions {
                    mode,
                    dc: Some(dc.to_owned()),
                    ..ReadOptions::default()
                },
            )
        };
        let (began, limit) = (
            self.host.wall(),
            self.ui.site.leader_timeout * if dc == self.ui.site.datacenter { 1 } else { 2 },
        );
        let mut of_leader = read(ReadMode::Default);
        let (answer, stale) = match self.within(limit / 2, &mut of_leader).await {
            Some(answer) => (Some(answer), None),
            None => {
                tokio::join!(biased; self.within(limit / 2, of_leader), self.within(limit / 2, read(STALE)))
            }
        };
        let (now, outages) = (
            self.host.wall(),
            &mut *self.ui.outages.lock().expect("no panic while held"),
        );
        let known = outages
            .iter()
            .position(|(name, ..)| name == dc)
            .map(|at| outages.remove(at));
        let known = known.filter(|(.., observed)| now.since(*observed) < UNOBSERVED);
        match answer {
            Some(Ok(_)) => return Ok(None),
            Some(Err(error @ RequestError::NoPathToDatacenter)) => {
                return Err(ApiError::new(404, error.to_string()));
            }
            Some(Err(RequestError::RateLimited | RequestError::Denied(_))) => {
                return Ok(None);
            }
            Some(Err(_)) | None => {}
        }
        let silence = stale
            .and_then(Result::ok)
            .map(|answered| answered.last_contact);
        let before = silence
            .unwrap_or_default()
            .saturating_sub(limit / 2)
            .as_nanos() as u64;
        let since = known.map_or(
            Timestamp::from_unix_nanos(began.as_unix_nanos().saturating_sub(before)),
            |(_, since, _)| since,
        );
        if outages.len() >= MAX_OUTAGES {
            outages.remove(0);
        }
        outages.push((dc.to_owned(), since, now));
        Ok(Some(LeaderOutage {
            since,
            has_server: silence.is_some(),
        }))
    }

    /// Stores a page of rows or a key. Returns the stored one if `value` is a failure, and the down policy still
    /// accepts the token.
    async fn remember(&self, need: &UiNeed, value: &Arc<UiValue>) -> Option<Arc<UiValue>> {
        let has_failed = matches!(&**value, UiValue::Failed(error) if error.status >= 500);
        let rows = match &**value {
            UiValue::Rows(rows) if matches!(**rows, Rows::Page(_) | Rows::Entry(_)) => Some(rows),
            _ => None,
        };
        let UiSource::Query(query) = &need.source else {
            return None;
        };
        if !(has_failed || rows.is_some()) || need.round > 0 {
            return None;
        }

        let requester = self.requester();
        let rights: Rights = self
            .within(self.ui.site.leader_timeout, self.host.rights(&requester))
            .await?
            .ok()?;
        if need.dc != self.ui.site.datacenter && !rights.is_unrestricted() {
            return None;
        }

        let key = LastKnownKey::Page {
            query: query.clone(),
            datacenter: need.dc.clone(),
            requester,
            rights_index: match rights.is_unrestricted() {
                true => Index::MAX,
                false => rights.changed_at(),
            },
        };
        let results = &self.ui.results;
        let Some(rows) = rows else {
            let known = results.in_lists(|lists| lists.last_known.recall(&key))?;
            let value = Arc::new(UiValue::Rows(known.answer.rows.clone()));
            return Some(Arc::new(UiValue::Remembered(known.learned_wall, value)));
        };

        let known = LastKnown {
            answer: Arc::new(Answer::new(IndexMarks::at(0), rows.clone())),
            learned: self.host.now(),
            learned_wall: self.host.wall(),
        };
        let bytes = rows.decoded_heap_bytes();
        results.in_lists(|lists| lists.last_known.keep(key, known, bytes));
        None
    }
}
