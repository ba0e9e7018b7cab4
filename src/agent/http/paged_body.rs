//! Sends a large document page by page, and each page part by part, so that no agent ever holds all of it.

use super::Backend;
use super::answer::AnswerBody;
use super::documents::{DocumentWriter, Documents};
use crate::support::connections::{ConnectionActivity, ConnectionPhase};
use crate::wire::Refusal;
use bytes::Bytes;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};
use muster_api::document::DocumentParts;
use muster_api::json::Layout;
use muster_model::{Index, Instant};
use muster_query::{
    ListCursor, PAGE_BYTES, Query, ReadOptions, ResumeError, Rows, SentRows, SharedRows,
};
use muster_runtime::Runtime;
use std::io::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;

/// A part of a document ends after this much compact JSON, which a page of ordinary rows stays below.
const PART_BYTES: usize = PAGE_BYTES + PAGE_BYTES / 2;
/// Indentation may multiply the size of a part by this.
const PRETTY_FACTOR: usize = 4;

/// How a document is written.
pub(super) struct DocumentEncoding {
    pub(super) writer: DocumentWriter,
    pub(super) layout: Layout,
    pub(super) is_compressed: bool,
}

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
    /// The pending rows are no list, and so the only page.
    Whole,
    Remote(ListCursor),
}

/// The page whose parts are being sent.
struct CurrentPage {
    rows: SharedRows,
    parts: DocumentParts,
    has_begun: bool,
    next: Option<NextPage>,
}

/// What a body does next.
enum BodyStep {
    Fetch(NextPage),
    Continue(CurrentPage),
}

/// Joins the documents of the pages into one, and compresses that.
struct PageJoiner {
    writer: DocumentWriter,
    layout: Layout,
    compressor: Option<GzEncoder<Vec<u8>>>,
    is_first: bool,
}

impl<B: Backend> PagedBody<B> {
    /// Waits for room in the budget, and returns the body of `rows`.
    pub(super) async fn open<R: Runtime>(
        (backend, documents): (&B, &Arc<Documents>),
        (client, activity): (IpAddr, &Arc<ConnectionActivity>),
        (rows, source): (SharedRows, Option<Box<ListSource>>),
        encoding: DocumentEncoding,
    ) -> Result<AnswerBody, Refusal> {
        let (first, held) = match *rows {
            Rows::Partial(_) => (NextPage::Received(rows.into_rows()), Rows::Absent.into()),
            _ if rows.pageable_rows() == 0 => (NextPage::Whole, rows),
            _ => (NextPage::Own(0), rows),
        };
        let opening = documents
            .responses
            .open::<R>(client, held, Some(activity.clone()));

        let body = PagedBody {
            list: opening.await?,
            backend: backend.clone(),
            documents: documents.clone(),
            activity: activity.clone(),
            now: R::now,
            client,
            source,
            sent: SentRows::default(),
        };
        let first = (body, PageJoiner::new(encoding), BodyStep::Fetch(first));

        let chunks = stream::try_unfold(Some(first), move |state| async move {
            let Some((mut body, joiner, step)) = state else {
                return Ok(None);
            };
            match body.chunk::<R>(joiner, step).await {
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
        step: BodyStep,
    ) -> Result<(Bytes, PageJoiner, Option<BodyStep>), String> {
        let mut page = match step {
            BodyStep::Continue(page) => page,
            BodyStep::Fetch(NextPage::Whole) => {
                let rows = self.documents.responses.whole(R::now(), self.list);
                joiner.begin(rows.map_err(|refusal| refusal.to_string())?, None)
            }
            BodyStep::Fetch(page) => {
                let (rows, next) = self.fetch_or_resume::<R>(page).await?;
                self.sent.note(&rows);
                joiner.begin(rows.into(), next)
            }
        };

        let documents = self.documents.clone();
        let joining = self.documents.threads.run::<R, _>(true, move || {
            let part = joiner.part_of(&mut page)?;
            documents.count_encoded(part.len());

            let next = page.into_next_step();
            Some((joiner.compress(part, next.is_none()), joiner, next))
        });
        let joined = joining.await?.ok_or("a page has rows of another kind")?;

        self.documents.responses.note_progress(R::now(), self.list);
        Ok(joined)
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
            NextPage::Whole => unreachable!("it is not fetched as a page"),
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

impl CurrentPage {
    fn into_next_step(self) -> Option<BodyStep> {
        if self.parts.is_complete() {
            self.next.map(BodyStep::Fetch)
        } else {
            Some(BodyStep::Continue(self))
        }
    }
}

impl PageJoiner {
    fn new(encoding: DocumentEncoding) -> PageJoiner {
        let compressor = || GzEncoder::new(Vec::new(), super::gzip::LEVEL);
        PageJoiner {
            writer: encoding.writer,
            layout: encoding.layout,
            compressor: encoding.is_compressed.then(compressor),
            is_first: true,
        }
    }

    fn begin(&self, rows: SharedRows, next: Option<NextPage>) -> CurrentPage {
        CurrentPage {
            rows,
            parts: DocumentParts::new(self.layout),
            has_begun: false,
            next,
        }
    }

    /// The next part of the whole document. The outermost brackets of a page's own document enclose its rows.
    fn part_of(&mut self, page: &mut CurrentPage) -> Option<Vec<u8>> {
        let max_bytes = match self.layout {
            Layout::Compact => PART_BYTES,
            Layout::Pretty => PART_BYTES / PRETTY_FACTOR,
        };
        let mut outcome = None;
        let mut part = page.parts.next(max_bytes, max_bytes + max_bytes / 4, |to| {
            outcome = (self.writer)(to, &page.rows);
        });
        outcome?;

        if page.parts.is_complete() && page.next.is_some() {
            let close = part.iter().rposition(|byte| *byte == b']')?;
            part.truncate(part[..close].trim_ascii_end().len());
        }
        if !page.has_begun && !self.is_first {
            let open = part.iter().position(|byte| *byte == b'[')?;
            part.drain(..open);
            part[0] = b',';
        }

        (page.has_begun, self.is_first) = (true, false);
        Some(part)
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
    use muster_api::document::Document;
    use muster_model::Key;
    use std::io::Read;

    #[test]
    fn joined_pages_are_the_whole_document_byte_for_byte() {
        let long = "<".repeat(PART_BYTES / 2);
        let keys = Vec::from_iter(["[a", "b]", &long, "c ", &long, "d,"].map(Key::from));

        for (layout, before, after) in [
            (Layout::Compact, "", ""),
            (Layout::Pretty, "", ""),
            (Layout::Pretty, "{\"Results\":", ",\"Then\":null}"),
        ] {
            let writer: DocumentWriter = Arc::new(move |to, rows| {
                let Rows::Keys(keys) = rows else { return None };
                to.raw(before);
                to.list(keys, |to, key| to.texts([&*String::from_utf8_lossy(key)]));
                to.raw(after);
                Some(())
            });
            let mut joiner = PageJoiner::new(DocumentEncoding {
                writer: writer.clone(),
                layout,
                is_compressed: true,
            });

            let mut sent = Vec::new();
            for rows in [0..1, 1..3, 3..4, 4..6] {
                let next = (rows.end < keys.len()).then_some(NextPage::Whole);
                let mut page = joiner.begin(Rows::Keys(keys[rows].to_vec()).into(), next);
                while !page.parts.is_complete() {
                    let part = joiner.part_of(&mut page).unwrap();
                    assert!(part.len() < 2 * PART_BYTES);

                    let is_last = page.parts.is_complete() && page.next.is_none();
                    sent.extend(joiner.compress(part, is_last));
                }
            }

            let mut joined = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(&sent[..]);
            decoder.read_to_end(&mut joined).unwrap();

            let mut whole = Document::default();
            writer(&mut whole, &Rows::Keys(keys.clone()));
            assert!(joined == whole.finish(layout));
        }
    }
}
