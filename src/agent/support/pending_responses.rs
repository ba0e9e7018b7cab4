//! The large responses that this agent is still sending, within their [budget](muster_route::response_budget).

use super::connections::ConnectionActivity;
use crate::wire::Refusal;
use bytes::Bytes;
use muster_api::metrics::Metric;
use muster_model::Instant;
use muster_query::{PAGE_BYTES, PinnedSample, Rows, SharedRows, is_long};
use muster_route::response_budget::{ResponseBudget, max_response_bytes};
use muster_rpc::MAX_REPLY_BYTES;
use muster_runtime::{Runtime, timeout};
use muster_state::kv::Kv;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// An HTTP client must take a page within this time. At the slowest supported rate one takes 44 s.
const CLIENT_STALL: Duration = Duration::from_secs(60);
/// Another agent has to receive the page, and then wait for its own client.
const AGENT_STALL: Duration = Duration::from_secs(120);
/// How long a list waits for room in the budget.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// A page, its JSON, the compressor and the connection's buffer.
pub(crate) const CLIENT_BUFFER_BYTES: usize = 4 * PAGE_BYTES;
/// The same for a value that is larger than a page, in multiples of it.
const ENTRY_BUFFERS: usize = 4;
/// RPC bounds its own buffers. This bounds the number of lists.
const AGENT_BUFFER_BYTES: usize = 64 << 10;
/// A larger list is sent in pages, however many readers want it.
const MAX_SHARED_BYTES: u64 = 16 << 20;

/// Clones refer to the same budget.
#[derive(Clone)]
pub struct PendingResponses(Arc<SharedResponses>);

struct SharedResponses {
    budget: Mutex<ResponseBudget<PendingList>>,
    max_bytes: usize,
    opened: Notify,
    closed: Notify,
    cut_off: AtomicU64,
}

struct PendingList {
    rows: SharedRows,
    sample: PinnedSample,
    /// `None` if the reader is another agent.
    connection: Option<Arc<ConnectionActivity>>,
}

/// Room for an encoded response, until this is dropped.
pub struct ResponseRoom {
    responses: PendingResponses,
    /// `None` for a document that readers share.
    reader: Option<IpAddr>,
    bytes: u64,
}

/// Counts rows as waiting for room, until this is dropped.
struct WaitForRoom<'a> {
    responses: &'a PendingResponses,
    rows: usize,
}

impl PendingResponses {
    /// An empty budget, sized by the process's memory limit.
    pub fn new<R: Runtime>() -> PendingResponses {
        let budget = ResponseBudget::new(&R::ledger());
        PendingResponses(Arc::new(SharedResponses {
            max_bytes: budget.max_bytes().try_into().unwrap_or(usize::MAX),
            budget: Mutex::new(budget),
            opened: Notify::new(),
            closed: Notify::new(),
            cut_off: AtomicU64::new(0),
        }))
    }

    /// The whole budget.
    pub fn max_bytes(&self) -> usize {
        self.0.max_bytes
    }

    /// The largest response that is encoded whole.
    pub fn max_reply_bytes(&self) -> usize {
        self.max_bytes().min(MAX_REPLY_BYTES)
    }

    /// Whether `rows` have several readers, and are small enough to be encoded once for them all.
    pub fn can_share(&self, rows: &SharedRows) -> bool {
        let max_bytes = self.budget().max_document_bytes().min(MAX_SHARED_BYTES) as usize;
        rows.identity().is_some()
            && !matches!(**rows, Rows::Partial(_))
            && rows.bytes_up_to(max_bytes) <= max_bytes
    }

    /// Reserves room for a shared document until the result is dropped; `None` if there is no room.
    pub fn reserve_document(&self, bytes: usize) -> Option<ResponseRoom> {
        let bytes = bytes as u64;
        let fits = self.budget().reserve_document(bytes);
        fits.then(|| ResponseRoom {
            responses: self.clone(),
            reader: None,
            bytes,
        })
    }

    /// Waits for room to encode a response of `bytes` for `reader`. It is made from `rows`, if from any.
    pub async fn reserve_reply<R: Runtime>(
        &self,
        reader: IpAddr,
        bytes: usize,
        rows: Option<&SharedRows>,
    ) -> Result<ResponseRoom, Refusal> {
        let bytes = bytes as u64;
        self.await_room::<R>(rows, |budget| budget.reserve_reply(reader, bytes))
            .await?;

        Ok(ResponseRoom {
            responses: self.clone(),
            reader: Some(reader),
            bytes,
        })
    }

    /// Holds `rows` for `reader`, until they are [closed](Self::close) or cut off. Returns an unguessable ID.
    pub async fn open<R: Runtime>(
        &self,
        reader: IpAddr,
        rows: SharedRows,
        connection: Option<Arc<ConnectionActivity>>,
    ) -> Result<u128, Refusal> {
        let sample = if is_long(rows.count()) && rows.is_of_keys() {
            let rows = rows.clone();
            let sampling = R::spawn_blocking(move || PinnedSample::of(&rows));
            sampling.await.map_err(|it| Refusal::Full(it.to_string()))?
        } else {
            PinnedSample::of(&rows)
        };

        let buffers = match connection {
            Some(_) => CLIENT_BUFFER_BYTES.max(ENTRY_BUFFERS * sample.max_entry_bytes),
            None => AGENT_BUFFER_BYTES,
        };
        // Rows that several readers share are held anyway.
        let held = match rows.identity() {
            Some(_) => rows.own_bytes(),
            None => rows.held_bytes(self.max_bytes()),
        };
        let bytes = (buffers + held) as u64;

        let id = u128::from(R::random()) << 64 | u128::from(R::random());
        let mut refused = Some(PendingList {
            rows: rows.clone(),
            sample,
            connection,
        });
        let opening = self.await_room::<R>(Some(&rows), |budget| {
            let list = refused.take().expect("it is opened once");
            let stalls_at = R::now() + list.stall_timeout();
            refused = budget.open(id, reader, bytes, stalls_at, list).err();
            refused.is_none()
        });
        opening.await?;

        self.0.opened.notify_one();
        Ok(id)
    }

    /// Repeats `take` until it has found room.
    async fn await_room<R: Runtime>(
        &self,
        rows: Option<&SharedRows>,
        mut take: impl FnMut(&mut ResponseBudget<PendingList>) -> bool,
    ) -> Result<(), Refusal> {
        if take(&mut self.budget()) {
            return Ok(());
        }
        let _wait = rows.map(|rows| self.begin_wait(rows)).transpose()?;

        let taking = async {
            loop {
                let mut closed = pin!(self.0.closed.notified());
                closed.as_mut().enable();

                if take(&mut self.budget()) {
                    return;
                }
                closed.await;
            }
        };
        let taken = timeout::<R, _>(MAX_WAIT, taking).await;
        taken.map_err(|_| self.no_room())
    }

    fn begin_wait(&self, rows: &SharedRows) -> Result<WaitForRoom<'_>, Refusal> {
        let bytes = rows.held_bytes(self.max_bytes()) as u64;
        let rows = rows.address();
        if !self.budget().begin_wait(rows, bytes) {
            return Err(self.no_room());
        }

        Ok(WaitForRoom {
            responses: self,
            rows,
        })
    }

    fn no_room(&self) -> Refusal {
        self.budget().note_refusal();
        Refusal::Overloaded(format!(
            "too many large responses: they may take {} MiB at this agent, and those for one address half of that; \
             retry later, with fewer at a time",
            self.max_bytes() >> 20
        ))
    }

    /// The page of list `id` that begins with row `first`, and the first row of the next one.
    pub fn page(&self, now: Instant, id: u128, first: u64) -> Result<(Rows, Option<u64>), Refusal> {
        let rows = self.note_progress(now, id);
        let page = rows.and_then(|rows| rows.page(first.try_into().ok()?));
        let (rows, next) = page.ok_or_else(lost_list)?;
        Ok((rows, next.map(|row| row as u64)))
    }

    /// All rows of list `id`.
    pub fn whole(&self, now: Instant, id: u128) -> Result<SharedRows, Refusal> {
        self.note_progress(now, id).ok_or_else(lost_list)
    }

    /// Restarts the stall timeout of list `id`. Returns its rows, if it is open.
    pub fn note_progress(&self, now: Instant, id: u128) -> Option<SharedRows> {
        let mut budget = self.budget();
        let stall_timeout = budget.read(id, now)?.stall_timeout();
        Some(budget.read(id, now + stall_timeout)?.rows.clone())
    }

    /// Suspends the stall timeout of list `id`, whose reader waits for another agent.
    pub fn note_waiting(&self, id: u128) {
        self.budget().read(id, Instant::from_nanos(u64::MAX));
    }

    /// Forgets the list `id`, if it is open, and wakes those that wait for room.
    pub fn close(&self, id: u128) {
        let closed = self.budget().close(id);
        if closed.is_some() {
            self.0.closed.notify_waiters();
        }
    }

    /// Completes when a list is open.
    pub async fn any(&self) {
        while self.budget().is_empty() {
            self.0.opened.notified().await;
        }
    }

    /// Cuts off the lists that have stalled, or that pin too much which `kv` no longer has.
    pub fn sweep(&self, now: Instant, kv: Option<&Kv>) {
        let pinned_by = |list: &PendingList| kv.map_or(0, |kv| list.sample.pinned_bytes(kv));
        let cut = self.budget().sweep(now, pinned_by);

        for (reader, cause, list) in cut {
            tracing::warn!(%reader, "a large response was cut off: {cause}");
            self.0.cut_off.fetch_add(1, Ordering::Relaxed);
            if let Some(connection) = list.connection {
                connection.cut();
            }
            self.0.closed.notify_waiters();
        }
    }

    /// The bytes that are pending, and the number of lists that were cut off.
    pub fn metrics(&self) -> [Metric; 2] {
        let cut_off = self.0.cut_off.load(Ordering::Relaxed);
        [
            Metric::gauge(
                "rpc.responses.pending_bytes",
                self.budget().used_bytes() as f64,
            ),
            Metric::total("rpc.responses.cut_off", cut_off),
        ]
    }

    fn budget(&self) -> MutexGuard<'_, ResponseBudget<PendingList>> {
        self.0.budget.lock().expect("no panic while held")
    }
}

/// The largest reply that an agent with this memory limit accepts from another, which may have more. It is held both
/// encoded and decoded.
pub fn max_received_reply_bytes(memory_limit: Option<u64>) -> usize {
    let bytes = max_response_bytes(memory_limit).saturating_mul(2);
    bytes.min(MAX_REPLY_BYTES as u64) as usize
}

fn lost_list() -> Refusal {
    Refusal::Full("the list was cut off, or its server has restarted: read it again".to_owned())
}

impl PendingList {
    fn stall_timeout(&self) -> Duration {
        match self.connection {
            Some(_) => CLIENT_STALL,
            None => AGENT_STALL,
        }
    }
}

impl ResponseRoom {
    /// `document`, which keeps this room until its last reader is done.
    pub fn fill(mut self, document: Bytes) -> Bytes {
        struct BudgetedDocument(
            Bytes,
            #[expect(dead_code, reason = "it is dropped")] ResponseRoom,
        );
        impl AsRef<[u8]> for BudgetedDocument {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }

        // A reply was measured, and a shared document only estimated.
        if self.reader.is_none() {
            let reserved = std::mem::replace(&mut self.bytes, document.len() as u64);
            self.responses
                .budget()
                .resize_document(reserved, self.bytes);
        }
        Bytes::from_owner(BudgetedDocument(document, self))
    }
}

impl Drop for ResponseRoom {
    fn drop(&mut self) {
        match self.reader {
            Some(reader) => self.responses.budget().release_reply(reader, self.bytes),
            None => self.responses.budget().resize_document(self.bytes, 0),
        }
        self.responses.0.closed.notify_waiters();
    }
}

impl Drop for WaitForRoom<'_> {
    fn drop(&mut self) {
        self.responses.budget().end_wait(self.rows);
    }
}
