//! A request's body. The HTTP layer owns it, and lends it to the endpoint.
//!
//! So whatever the endpoint leaves unread is dealt with in one place: it is discarded before the response, or else the
//! response says that the connection closes.

use super::reserve;
use crate::support::connection_room::BodyCharge;
use crate::support::connections::ConnectionActivity;
use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use hyper::header::EXPECT;
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_route::connection_memory::{MAX_SMALL_BODY_BYTES, ORDINARY_BYTES};
use muster_runtime::{Runtime, timeout};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// How much of an unwanted body is read to keep its connection.
pub(super) const MAX_DISCARD: u64 = 4 * 1_024 * 1_024;

/// After this the response is sent anyway.
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// The body of a request from a client, or of one that the web UI makes within the process.
pub(super) struct ApiBody {
    source: Either<Incoming, Full<Bytes>>,
    state: RequestBodyState,
    /// For what was collected, which the endpoint holds until it responds. Boxed, because no blocking query has one.
    charge: Option<Box<BodyCharge>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestBodyState {
    /// The client has sent `Expect`, and waits until the first read asks it for the body.
    Withheld,
    /// More is to come.
    Open,
    /// The same, and the last read has found nothing.
    Awaited,
    Complete,
    /// Reading has failed or was given up, so the connection cannot take another request.
    Lost,
}

/// Why the rest of a body cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestBodyError {
    #[error("{0}")]
    Transfer(Box<dyn std::error::Error + Send + Sync>),
    #[error("it has not arrived in time")]
    Lost,
}

impl RequestBodyState {
    /// Whether the response waits for the rest of a body that nobody needs. At least `bytes_left` are to come.
    fn is_worth_discarding(self, bytes_left: u64) -> bool {
        match self {
            RequestBodyState::Open => bytes_left <= MAX_DISCARD,
            // Its time is already up.
            RequestBodyState::Awaited => false,
            RequestBodyState::Withheld | RequestBodyState::Complete | RequestBodyState::Lost => {
                false
            }
        }
    }
}

impl ApiBody {
    pub(super) fn of_client(body: Incoming, headers: &HeaderMap) -> ApiBody {
        let state = if body.is_end_stream() {
            RequestBodyState::Complete
        } else if headers.contains_key(EXPECT) {
            RequestBodyState::Withheld
        } else {
            RequestBodyState::Open
        };

        ApiBody {
            source: Either::Left(body),
            state,
            charge: None,
        }
    }

    pub(super) fn in_process(bytes: Bytes) -> ApiBody {
        ApiBody {
            source: Either::Right(Full::new(bytes)),
            state: RequestBodyState::Open,
            charge: None,
        }
    }

    /// Whether it was read to its end, so that the next bytes of the connection are a request.
    pub(super) fn is_complete(&self) -> bool {
        self.state == RequestBodyState::Complete
    }

    /// Whether its reader was last waiting for the client.
    pub(super) fn is_awaited(&self) -> bool {
        self.state == RequestBodyState::Awaited
    }

    /// The next bytes; `None` at the end.
    pub(super) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        loop {
            match self.state {
                RequestBodyState::Complete => return Poll::Ready(None),
                RequestBodyState::Lost => return Poll::Ready(Some(Err(RequestBodyError::Lost))),
                RequestBodyState::Withheld | RequestBodyState::Open | RequestBodyState::Awaited => {
                }
            }

            self.state = RequestBodyState::Awaited;
            match ready!(Pin::new(&mut self.source).poll_frame(cx)) {
                None => self.state = RequestBodyState::Complete,
                Some(Err(error)) => {
                    self.state = RequestBodyState::Lost;
                    return Poll::Ready(Some(Err(RequestBodyError::Transfer(error))));
                }
                Some(Ok(frame)) => {
                    self.state = RequestBodyState::Open;
                    // Trailers are skipped.
                    if let Ok(chunk) = frame.into_data() {
                        return Poll::Ready(Some(Ok(chunk)));
                    }
                }
            }
        }
    }

    /// Reads it within `limit` into its own allocation, so that a stored value does not pin the connection's buffer.
    pub(super) async fn collect<R: Runtime>(
        &mut self,
        limit: BodyLimit,
        activity: &ConnectionActivity,
    ) -> Result<Vec<u8>, ApiError> {
        let announced = self.source.size_hint().exact().unwrap_or(0);
        if announced > limit.bytes {
            return Err(limit.refusal(announced));
        }

        let mut charged = ORDINARY_BYTES.max(announced as usize);
        if charged > ORDINARY_BYTES {
            Box::pin(self.charge::<R>(activity, charged)).await?;
        }

        // On the reserve, a body that trickles must not keep its place.
        let counts_progress = !activity.is_on_reserve();
        activity.await_body(R::now());

        let mut collected = Vec::with_capacity(announced as usize);
        while let Some(chunk) = poll_fn(|cx| self.poll_chunk(cx)).await {
            let chunk =
                chunk.map_err(|error| ApiError::bad_request(format!("Request body: {error}")))?;
            let now = R::now();
            activity.clock.note_progress(now);
            if counts_progress {
                activity.await_body(now);
            }

            let length = (collected.len() + chunk.len()) as u64;
            if length > limit.bytes {
                // The error names the body's size.
                let rest = Box::pin(self.discard_rest::<R>()).await;
                return Err(limit.refusal(length + rest));
            }

            // A chunked body takes all that it may need at once, so that no two wait for each other's room.
            if length as usize > charged {
                let is_small = length as usize <= MAX_SMALL_BODY_BYTES;
                charged = if is_small {
                    MAX_SMALL_BODY_BYTES
                } else {
                    limit.bytes as usize
                };
                Box::pin(self.charge::<R>(activity, charged)).await?;
            }
            collected.extend_from_slice(&chunk);
        }

        activity.end_body_wait();
        Ok(collected)
    }

    async fn charge<R: Runtime>(
        &mut self,
        activity: &ConnectionActivity,
        length: usize,
    ) -> Result<(), ApiError> {
        let charge = activity.charge_body::<R>(length).await;
        self.charge = charge
            .map_err(|_| reserve::refusal(activity))?
            .map(Box::new);
        Ok(())
    }

    /// Reads to the end if that takes little, and otherwise gives the body up. Returns how many bytes it has read.
    pub(super) async fn discard_rest<R: Runtime>(&mut self) -> u64 {
        let mut count = 0;

        if self
            .state
            .is_worth_discarding(self.source.size_hint().lower())
        {
            let discarding = async {
                while count <= MAX_DISCARD
                    && let Some(Ok(chunk)) = poll_fn(|cx| self.poll_chunk(cx)).await
                {
                    count += chunk.len() as u64;
                }
            };
            let _too_slow = timeout::<R, _>(DISCARD_TIMEOUT, discarding).await;
        }

        if !self.is_complete() {
            self.state = RequestBodyState::Lost;
        }
        count
    }
}
