//! Response bodies: complete, or streamed.

use crate::support::connections::{ConnectionActivity, ConnectionPhase, ConnectionSignal};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};
use muster_model::Instant;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub enum AnswerBody {
    /// Sent with `Content-Length`, in the same write as the head.
    Whole(Full<Bytes>),
    /// Sent with the chunked coding.
    Stream(Box<Stream>),
    /// The same, for a document that has an end. An error closes the connection without the last chunk.
    Pages(BoxStream<'static, io::Result<Bytes>>),
}

/// A body that streams until the client disconnects or the server drains. The connection counts as busy meanwhile.
pub struct Stream {
    parts: Pin<Box<dyn futures_util::Stream<Item = Bytes> + Send>>,
    finish: Pin<Box<dyn Future<Output = ()> + Send>>,
    activity: Arc<ConnectionActivity>,
    now: fn() -> Instant,
}

impl Stream {
    pub(super) fn new(
        parts: impl futures_util::Stream<Item = Bytes> + Send + 'static,
        activity: &Arc<ConnectionActivity>,
        now: fn() -> Instant,
    ) -> Stream {
        let reported = activity.clone();
        Stream {
            parts: Box::pin(parts),
            finish: Box::pin(async move { reported.ordered(ConnectionSignal::Finish).await }),
            activity: activity.clone(),
            now,
        }
    }
}

impl AnswerBody {
    /// This body for HTTP/1.0, which has no chunks: a close ends it (RFC 9112, section 6.3). So until a document is
    /// complete, its connection may end only with a reset.
    pub(super) fn ended_by_close(self, activity: &Arc<ConnectionActivity>) -> AnswerBody {
        let AnswerBody::Pages(pages) = self else {
            return self;
        };
        activity.set_open_ended_body(true);

        let activity = activity.clone();
        at_end(pages, move || activity.set_open_ended_body(false))
    }

    /// This body, which clears [`ConnectionActivity::owes_response`] once hyper has all of it. A stream has no end, so
    /// the client's EOF ends it.
    pub(super) fn settling_debt(self, activity: &Arc<ConnectionActivity>) -> AnswerBody {
        let AnswerBody::Pages(pages) = self else {
            activity.set_owes_response(false);
            return self;
        };

        let activity = activity.clone();
        at_end(pages, move || activity.set_owes_response(false))
    }
}

/// Calls `action` after the last page. It is not called after an error, at which hyper drops the body.
fn at_end(
    pages: BoxStream<'static, io::Result<Bytes>>,
    action: impl Fn() + Send + 'static,
) -> AnswerBody {
    let end = stream::poll_fn(move |_| {
        action();
        Poll::Ready(None)
    });
    AnswerBody::Pages(pages.chain(end).boxed())
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.activity.enter(ConnectionPhase::Idle, (self.now)());
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        match self.get_mut() {
            AnswerBody::Whole(whole) => Pin::new(whole)
                .poll_frame(cx)
                .map_err(|never| match never {}),
            AnswerBody::Pages(pages) => pages.as_mut().poll_next(cx).map_ok(Frame::data),
            AnswerBody::Stream(stream) => match stream.finish.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => stream
                    .parts
                    .as_mut()
                    .poll_next(cx)
                    .map(|part| part.map(|part| Ok(Frame::data(part)))),
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            AnswerBody::Whole(whole) => whole.is_end_stream(),
            AnswerBody::Stream(_) | AnswerBody::Pages(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            AnswerBody::Whole(whole) => whole.size_hint(),
            AnswerBody::Stream(_) | AnswerBody::Pages(_) => SizeHint::default(),
        }
    }
}
