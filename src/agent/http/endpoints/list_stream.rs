//! `?stream` for the instances of a service, and for service names.
//!
//! The catalog keeps no history, so each event has the whole list. A slow or reconnecting client gets the newest list
//! and skips those in between.

use super::RequestContext;
use super::catalog::write_service_names;
use super::health::write_instances;
use super::history::{AGAIN, ALIVE, event_stream, never_reached};
use super::rows::RequestPreference;
use crate::http::documents::{DocumentDraft, Documents};
use crate::http::reply::{self, HttpReply};
use crate::http::{Backend, QueryAnswer};
use crate::wire::RequestError;
use bytes::Bytes;
use futures_util::stream;
use muster_api::ApiError;
use muster_api::catalog::EmptyList;
use muster_api::document::Document;
use muster_api::history::{self, HistoryRequest};
use muster_model::{Datacenter, Index};
use muster_query::results::DocumentForm;
use muster_query::{Fingerprint, Query, ReadMode, ReadOptions, Rows, RowsIdentity, SharedRows};
use muster_runtime::{Runtime, sleep};
use muster_state::kv::HistoryWindow;
use std::net::IpAddr;
use std::sync::Arc;

/// Precedes an event that a response would mark with `X-Muster-Own-Checks`.
const OWN_CHECKS: &[u8] = b": own checks\n\n";

struct ListFollower<B> {
    backend: B,
    datacenter: Datacenter,
    documents: Arc<Documents>,
    client: IpAddr,
    query: Query,
    options: ReadOptions,
    preference: Option<RequestPreference>,
    /// The client has the list as of this index; 0 if it has none.
    cursor: Index,
    /// The list at `cursor`, if known.
    sent: Option<SentList>,
    /// The stream's first event.
    first: Option<QueryAnswer>,
    /// An event whose preamble has been sent. Joining the two would copy it for each client.
    unsent: Option<Bytes>,
}

/// Recognizes a list without keeping its rows, which may be this stream's own copy.
struct SentList {
    /// Spares the encoding while others keep the same rows.
    identity: Option<RowsIdentity>,
    fingerprint: Option<Fingerprint>,
    /// Of its JSON. Local check results and restores change that without changing the fingerprint.
    checksum: u32,
}

impl SentList {
    fn new(rows: &SharedRows, event: &[u8]) -> SentList {
        let index_end = event.iter().position(|byte| *byte == b',');
        let list = &event[index_end.expect("the list follows the index")..];

        SentList {
            identity: rows.identity(),
            fingerprint: rows.fingerprint(),
            checksum: crc32fast::hash(list),
        }
    }

    fn is_of(&self, rows: &SharedRows) -> bool {
        self.identity.is_some() && self.identity == rows.identity()
    }

    fn differs_from(&self, other: &SentList) -> bool {
        (self.fingerprint, self.checksum) != (other.fingerprint, other.checksum)
    }
}

pub(super) async fn follow<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    if call.params.has("near") {
        return Err(ApiError::bad_request(
            "Conflicting parameters: stream and near",
        ));
    }
    let last_event = call
        .headers
        .get("last-event-id")
        .and_then(|value| value.to_str().ok());
    let cursor = match HistoryRequest::parse(call.params, last_event)? {
        Some(HistoryRequest::Stream(Some(after))) => after,
        Some(_) | None => 0,
    };
    let options = ReadOptions {
        min_index: 0,
        wait: Some(ALIVE),
        requester: call.requester.clone(),
        ..options
    };
    // Read first, so that a failure becomes an HTTP error and not a broken stream.
    let first = call.read(query.clone(), options.clone()).await?;
    let follower = ListFollower {
        backend: call.backend.clone(),
        datacenter: call.asked_datacenter(),
        documents: call.documents.clone(),
        client: call.peer,
        query,
        options,
        preference: call.preference()?,
        cursor,
        sent: None,
        first: Some(first.clone()),
        unsent: None,
    };
    let parts = stream::unfold(follower, |mut follower| async move {
        Some((follower.next::<R>().await?, follower))
    });
    Ok(reply::mark(event_stream::<R, B>(call, parts), &first))
}

impl<B: Backend> ListFollower<B> {
    /// The next chunk; `None` ends the stream.
    async fn next<R: Runtime>(&mut self) -> Option<Bytes> {
        if let Some(event) = self.unsent.take() {
            return Some(event);
        }

        let read = match self.first.take() {
            Some(first) => Ok(first),
            None => {
                self.backend
                    .read(
                        self.query.clone(),
                        ReadOptions {
                            min_index: self.cursor,
                            ..self.options.clone()
                        },
                    )
                    .await
            }
        };
        let QueryAnswer {
            answer,
            has_own_verdicts,
            ..
        } = match read {
            Ok(answered) => answered,
            Err(RequestError::Denied(_)) => return None,
            Err(error) => {
                sleep::<R>(AGAIN).await;
                return Some(history::waiting(&error.to_string()).into());
            }
        };
        let (index, mut part) = (answer.marks.index.max(1), Vec::new());
        if index < self.cursor {
            // Either this answer is from a server that lags, or the client's index is from another cluster.
            let Some(newest) =
                never_reached(&self.backend, self.options.dc.clone(), self.cursor).await
            else {
                return Some(history::alive(self.cursor).into());
            };
            part = history::gap(
                self.cursor,
                &HistoryWindow {
                    oldest: newest,
                    newest,
                },
            );
            (self.cursor, self.sent) = (0, None);
        }
        let mut rows = answer.rows;
        if let Some(preference) = &self.preference {
            preference.narrow(&mut rows);
        }

        let cursor = std::mem::replace(&mut self.cursor, index);
        if self.sent.as_ref().is_some_and(|sent| sent.is_of(&rows)) {
            return Some(history::alive(index).into());
        }

        let datacenter = self.datacenter.clone();
        let draft = DocumentDraft {
            weight: rows.weight(),
            rows,
            writer: Arc::new(move |to, rows| write_event(to, index, rows, &datacenter)),
        };
        let form = DocumentForm::Event(index);
        let writing = self.documents.write_whole::<R>(self.client, &draft, form);
        let event = match writing.await {
            Ok(event) => event,
            Err(error) => {
                // The client lacks this list, so the next read must not wait for a newer one.
                (self.cursor, self.sent) = (0, None);
                drop(draft);
                sleep::<R>(AGAIN).await;

                part.extend(history::waiting(&error.text));
                return Some(part.into());
            }
        };

        // The client's list may have included this agent's local check results, which its index does not reflect.
        let may_be_old =
            self.options.cached.is_some() || matches!(self.options.mode, ReadMode::Stale { .. });
        let list = SentList::new(&draft.rows, &event);
        let is_news = match &self.sent {
            Some(sent) => sent.differs_from(&list),
            None => cursor == 0 || answer.marks.changed > cursor || may_be_old,
        };
        self.sent = Some(list);
        if !is_news {
            return Some(history::alive(index).into());
        }

        if has_own_verdicts {
            part.extend_from_slice(OWN_CHECKS);
        }
        if part.is_empty() {
            return Some(event);
        }
        self.unsent = Some(event);
        Some(part.into())
    }
}

fn write_event(
    to: &mut Document,
    index: Index,
    rows: &Rows,
    datacenter: &Datacenter,
) -> Option<()> {
    to.raw(&history::event_head("change", index));
    to.raw("{\"Index\":");
    to.index(index);
    match rows {
        Rows::Instances(instances) => {
            to.raw(",\"Instances\":");
            write_instances(to, instances, datacenter, EmptyList::List);
        }
        Rows::ServiceNames(names) => {
            to.raw(",\"Services\":");
            write_service_names(to, names);
        }
        _ => return None,
    }
    to.raw("}\n\n");
    Some(())
}
