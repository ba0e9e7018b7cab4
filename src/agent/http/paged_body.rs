//! Sends a large list page by page, so that no agent ever holds its whole document.

use super::Backend;
use super::answer::AnswerBody;
use super::documents::Documents;
use crate::support::connections::{ConnectionActivity, ConnectionPhase};
use crate::wire::RequestError;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};
use muster_api::ApiError;
use muster_logic::query::{
    ListCursor, Query, ReadOptions, ResumeError, Rows, SentRows, SharedRows,
};
use muster_model::{Index, Instant};
use muster_runtime::Runtime;
use std::io::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;

/// Encodes some rows as if they were the whole list. `None` for an unexpected kind of rows.
pub(super) type ListEncoder = Arc<dyn Fn(&Rows) -> Option<Vec<u8>> + Send + Sync>;

/// How to get a list of keys again, if the server that holds it fails.
pub(super) struct ListSource {
    pub(super) query: Query,
    pub(super) options: ReadOptions,
    /// The index in the response's header. A list with another one is no copy.
    pub(super) index: Index,
}

/// A response that is being sent. Its connection counts as busy, and its list as pending, until this is dropped.
pub(super) struct PagedBody<B> {
    backend: B,
    documents: Arc<Documents>,
    activity: Arc<ConnectionActivity>,
    now: fn() -> Instant,
    client: IpAddr,
    list: u128,
    source: Option<Box<ListSource>>,
    sent: SentRows,
}

enum NextPage {
    /// The first page from another agent.
    Received(Rows),
    /// It begins with this row of the pending list.
    Own(u64),
    Remote(ListCursor),
}

/// Joins the documents of the pages into one, and compresses that.
struct PageJoiner {
    encode: ListEncoder,
    compressor: Option<GzEncoder<Vec<u8>>>,
    is_first: bool,
}

impl<B: Backend> PagedBody<B> {
    /// Waits for room in the budget, and returns the body of `rows`.
    pub(super) async fn open<R: Runtime>(
        (backend, documents): (&B, &Arc<Documents>),
        (client, activity): (IpAddr, &Arc<ConnectionActivity>),
        (rows, source): (SharedRows, Option<Box<ListSource>>),
        encode: ListEncoder,
        is_compressed: bool,
    ) -> Result<AnswerBody, ApiError> {
        let (first, held) = match *rows {
            Rows::Partial(_) => (NextPage::Received(rows.into_rows()), Rows::Absent.into()),
            _ => (NextPage::Own(0), rows),
        };
        let opening = documents
            .responses
            .open::<R>(client, held, Some(activity.clone()));

        let body = PagedBody {
            list: opening.await.map_err(RequestError::from)?,
            backend: backend.clone(),
            documents: documents.clone(),
            activity: activity.clone(),
            now: R::now,
            client,
            source,
            sent: SentRows::default(),
        };
        let joiner = PageJoiner {
            encode,
            compressor: is_compressed.then(|| GzEncoder::new(Vec::new(), Compression::fast())),
            is_first: true,
        };

        let chunks = stream::try_unfold(Some((body, joiner, first)), move |state| async move {
            let Some((mut body, joiner, page)) = state else {
                return Ok(None);
            };
            match body.chunk::<R>(joiner, page).await {
                Ok((chunk, joiner, next)) => Ok(Some((chunk, next.map(|it| (body, joiner, it))))),
                Err(reason) => {
                    tracing::warn!(%client, "http: a large response broke off: {reason}");
                    Err(io::Error::other(reason))
                }
            }
        });
        Ok(AnswerBody::Pages(chunks.boxed()))
    }

    async fn chunk<R: Runtime>(
        &mut self,
        mut joiner: PageJoiner,
        page: NextPage,
    ) -> Result<(Bytes, PageJoiner, Option<NextPage>), String> {
        let (rows, next) = self.fetch_or_resume::<R>(page).await?;
        self.sent.note(&rows);
        let is_last = next.is_none();

        let documents = self.documents.clone();
        let joining = self.documents.threads.run::<R, _>(true, move || {
            let part = joiner.part_of(&rows, is_last)?;
            documents.count_encoded(part.len());
            Some((joiner.compress(part, is_last), joiner))
        });
        let (chunk, joiner) = joining.await?.ok_or("a page has rows of another kind")?;

        self.documents.responses.note_progress(R::now(), self.list);
        Ok((chunk, joiner, next))
    }

    async fn fetch_or_resume<R: Runtime>(
        &mut self,
        mut page: NextPage,
    ) -> Result<(Rows, Option<NextPage>), String> {
        loop {
            let is_remote = matches!(page, NextPage::Remote(_));
            let reason = match self.fetch::<R>(page).await {
                Err(reason) if is_remote => reason,
                fetched => return fetched,
            };

            let resumed = Box::pin(self.resume::<R>()).await;
            match resumed.map_err(|obstacle| format!("{reason}, and {obstacle}"))? {
                // The last sent row has filled its page alone.
                (rows, Some(next)) if rows.count() == 0 => page = next,
                unsent => return Ok(unsent),
            }
        }
    }

    async fn fetch<R: Runtime>(&self, page: NextPage) -> Result<(Rows, Option<NextPage>), String> {
        let responses = &self.documents.responses;
        let received = match page {
            NextPage::Own(first) => {
                let page = responses.page(R::now(), self.list, first);
                let (rows, next) = page.map_err(|refusal| refusal.to_string())?;
                return Ok((rows, next.map(NextPage::Own)));
            }
            NextPage::Received(rows) => rows,
            NextPage::Remote(cursor) => {
                responses.note_waiting(self.list);
                let page = self.backend.read_page(cursor).await;
                page.map_err(|error| error.to_string())?
            }
        };

        let (rows, next) = received.into_page();
        Ok((rows, next.map(NextPage::Remote)))
    }

    /// Reads the list again, and returns its first unsent page if it has not changed.
    async fn resume<R: Runtime>(&mut self) -> Result<(Rows, Option<NextPage>), String> {
        let Some(source) = &self.source else {
            return Err(ResumeError::Unsupported.to_string());
        };
        let row = self.sent.resume().map_err(|error| error.to_string())?;

        let reading = self
            .backend
            .read(source.query.clone(), source.options.clone());
        let answered = reading
            .await
            .map_err(|error| format!("reading it again failed: {error}"))?;
        let copy = answered.answer.rows;
        if answered.answer.marks.index != source.index {
            if let Rows::Partial(partial) = &*copy {
                self.release(partial.next.clone()).await;
            }
            return Err("its index has changed".to_owned());
        }

        let page = self.page_of_copy::<R>(copy, row).await?;
        let (rows, next) = self.fetch::<R>(page).await?;
        let rest = self.sent.rest_of(rows);
        if let Some(rows) = rest.filter(|rows| rows.count() > 0 || next.is_some()) {
            return Ok((rows, next));
        }

        if let Some(NextPage::Remote(cursor)) = next {
            self.release(cursor).await;
        }
        Err("it has other keys now".to_owned())
    }

    /// Makes a server drop a list. If the request is lost, the list's stall timeout does that.
    async fn release(&self, cursor: ListCursor) {
        let beyond_the_end = ListCursor {
            row: u64::MAX,
            ..cursor
        };
        drop(self.backend.read_page(beyond_the_end).await);
    }

    /// Where `row` of `copy` is. A whole copy becomes the pending list.
    async fn page_of_copy<R: Runtime>(
        &mut self,
        copy: SharedRows,
        row: u64,
    ) -> Result<NextPage, String> {
        if let Rows::Partial(partial) = &*copy {
            return Ok(NextPage::Remote(ListCursor {
                row,
                ..partial.next.clone()
            }));
        }

        let responses = &self.documents.responses;
        responses.close(self.list);
        let opening = responses.open::<R>(self.client, copy, Some(self.activity.clone()));
        self.list = opening.await.map_err(|refusal| refusal.to_string())?;
        Ok(NextPage::Own(row))
    }
}

impl<B> Drop for PagedBody<B> {
    fn drop(&mut self) {
        self.documents.responses.close(self.list);
        self.activity.enter(ConnectionPhase::Idle, (self.now)());
    }
}

impl PageJoiner {
    /// The part of the whole document that has `rows`. The outermost brackets of a page's document enclose its rows.
    fn part_of(&mut self, rows: &Rows, is_last: bool) -> Option<Vec<u8>> {
        let mut document = (self.encode)(rows)?;

        if !is_last {
            let close = document.iter().rposition(|byte| *byte == b']')?;
            document.truncate(document[..close].trim_ascii_end().len());
        }
        if !std::mem::take(&mut self.is_first) {
            let open = document.iter().position(|byte| *byte == b'[')?;
            document.drain(..open);
            document[0] = b',';
        }
        Some(document)
    }

    fn compress(&mut self, part: Vec<u8>, is_last: bool) -> Bytes {
        let Some(compressor) = &mut self.compressor else {
            return part.into();
        };

        compressor.write_all(&part).expect("a Vec takes every byte");
        if is_last {
            compressor.try_finish().expect("a Vec takes every byte");
        }
        std::mem::take(compressor.get_mut()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::json::{Layout, to_vec};
    use muster_model::Key;
    use serde_json::json;
    use std::io::Read;

    #[test]
    fn joined_pages_are_the_whole_document_byte_for_byte() {
        let keys = Vec::from_iter(["[a", "b]", "c ", "d,"].map(Key::from));

        for (layout, is_wrapped) in [
            (Layout::Compact, false),
            (Layout::Pretty, false),
            (Layout::Pretty, true),
        ] {
            let encode: ListEncoder = Arc::new(move |rows| {
                let Rows::Keys(keys) = rows else { return None };
                let names = keys
                    .iter()
                    .map(|key| json!({"Tags": [String::from_utf8_lossy(key)]}));
                let list = json!(Vec::from_iter(names));
                let wrapped = json!({"Results": list, "Then": null});
                Some(to_vec(layout, if is_wrapped { &wrapped } else { &list }))
            });
            let mut joiner = PageJoiner {
                encode: encode.clone(),
                compressor: Some(GzEncoder::new(Vec::new(), Compression::fast())),
                is_first: true,
            };

            let mut sent = Vec::new();
            for rows in [0..1, 1..3, 3..4] {
                let is_last = rows.end == keys.len();
                let part = joiner.part_of(&Rows::Keys(keys[rows].to_vec()), is_last);
                sent.extend(joiner.compress(part.unwrap(), is_last));
            }

            let mut joined = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(&sent[..]);
            decoder.read_to_end(&mut joined).unwrap();
            assert_eq!(Some(joined), encode(&Rows::Keys(keys.clone())));
        }
    }
}
