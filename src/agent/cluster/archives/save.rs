//! Save: the archive of a view is written in the background and sent in parts.

use super::offers::PartSource;
use super::temporary_files::TemporaryFile;
use super::{PART, Parts, SavedSnapshot, SnapshotArchives};
use crate::cluster::requests::CallOrigin;
use crate::cluster::requests::{
    AgentCall, AttemptEnd, CallContext, CallTarget, ClientRequest, RoutedRequest, Router,
};
use crate::wire::policy::RequestPolicy;
use crate::wire::{AgentRequest, AgentResponse, ArchiveOffer, FromResponse, Refusal};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use muster_api::read::{ReadMode, ReadOptions};
use muster_model::Instant;
use muster_model::Requester;
use muster_query::Query;
use muster_raft::View;
use muster_route::{Destination, Hop, RouteRules};
use muster_runtime::progress::{ProgressMark, unless_stalled};
use muster_runtime::{FileCursor, Runtime, timeout};
use muster_state::archive::{self, Meta};
use muster_state::migration::NO_SNAPSHOTS;
use std::io::{self, Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// A server that cannot create a file in this time is passed over. It is short, because several disks may hang.
const CREATE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a file that takes no more bytes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(7);

/// A file whose writes count as progress.
struct ReportingFile<F> {
    file: F,
    progress: Arc<ProgressMark>,
    now: fn() -> Instant,
}

impl<F: Write> Write for ReportingFile<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.progress.note((self.now)());
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl<F: Seek> Seek for ReportingFile<F> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

struct SavedArchive<R: Runtime> {
    temp_file: Arc<TemporaryFile<R::Disk>>,
    offer: ArchiveOffer,
}

/// The server or datacenter that holds an offered archive.
#[derive(Debug)]
enum ArchiveHolder {
    Server(SocketAddr),
    Datacenter(String),
}

/// A save on its way to a server that can make the archive.
struct RoutedSave<'a, R: Runtime> {
    archives: &'a SnapshotArchives<R>,
    context: CallContext<'a>,
    mode: ReadMode,
}

impl<R: Runtime> RoutedSave<'_, R> {
    fn request(&self) -> AgentRequest {
        AgentRequest::SaveSnapshot { mode: self.mode }
    }

    fn stream_from(&self, holder: ArchiveHolder, offer: ArchiveOffer) -> SavedSnapshot {
        let router = self.archives.router.clone();
        let parts = parts_from(router, self.context.requester.clone(), holder, offer);
        saved(offer, Box::pin(parts))
    }
}

impl<R: Runtime> RoutedRequest for RoutedSave<'_, R> {
    type Response = SavedSnapshot;

    fn rules(&self) -> RouteRules {
        self.context.rules(
            &self.policy(),
            self.archives.router.config().rpc_hold_timeout,
        )
    }

    fn destination(&mut self) -> Destination {
        self.archives.router.any_server()
    }

    async fn serve(&mut self, _: Instant) -> AttemptEnd<SavedSnapshot> {
        let made = self.archives.make_archive(self.mode).await;
        AttemptEnd::Done(
            made.map(|made| saved(made.offer, Box::pin(from_file::<R>(made.temp_file)))),
        )
    }

    async fn send(&mut self, hop: Hop, _: Instant) -> AttemptEnd<SavedSnapshot> {
        let end = self
            .archives
            .router
            .ask_as(self.context.requester, hop.addr, &self.request())
            .await;
        end.and_then(|response| {
            let offer = ArchiveOffer::from_response(response)?;
            Ok(self.stream_from(ArchiveHolder::Server(hop.addr), offer))
        })
    }
}

impl<R: Runtime> ClientRequest for RoutedSave<'_, R> {
    fn context(&self) -> CallContext<'_> {
        self.context
    }

    fn policy(&self) -> RequestPolicy {
        self.request().policy()
    }

    fn send_to_datacenter<'a>(
        self,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<SavedSnapshot, Refusal>>
    where
        Self: 'a,
    {
        Box::pin(async move {
            let federation = self.archives.router.federation();
            let offer = federation
                .ask_datacenter(datacenter, self.context, self.request())
                .await?;
            Ok(self.stream_from(ArchiveHolder::Datacenter(datacenter.to_owned()), offer))
        })
    }
}

impl<R: Runtime> SnapshotArchives<R> {
    /// An archive with every write acknowledged so far, or with [`ReadMode::Stale`] of any server's state.
    pub async fn save_snapshot(
        &self,
        context: CallContext<'_>,
        mode: ReadMode,
    ) -> Result<SavedSnapshot, Refusal> {
        self.router
            .call(RoutedSave {
                archives: self,
                context,
                mode,
            })
            .await
    }

    /// Writes an archive for a client agent to fetch.
    pub async fn offer_snapshot(&self, mode: ReadMode) -> Result<AgentResponse, Refusal> {
        let SavedArchive { temp_file, offer } = self.make_archive(mode).await?;
        self.offers()
            .add(R::now(), offer.id, temp_file, offer.bytes);
        Ok(AgentResponse::Snapshot(offer))
    }

    /// One part of an offered archive.
    pub async fn snapshot_part(&self, id: u64, offset: u64) -> Result<AgentResponse, Refusal> {
        let source = self.offers().find(R::now(), id, offset);
        let temp_file = match source {
            PartSource::File(temp_file) => temp_file,
            PartSource::Memory(part) => return Ok(AgentResponse::SnapshotPart(part)),
            PartSource::Gone => {
                let gone = "the snapshot is not there any more: it was not fetched in time";
                return Err(Refusal::Refused(gone.to_owned()));
            }
        };

        match temp_file.part::<R>(offset, PART).await {
            Ok(part) => {
                self.offers().note_read(R::now(), id, offset, &part);
                Ok(AgentResponse::SnapshotPart(part))
            }
            Err(error) => {
                self.offers().release(id);
                Err(Refusal::Refused(format!(
                    "cannot read the snapshot: {error}"
                )))
            }
        }
    }

    async fn make_archive(&self, mode: ReadMode) -> Result<SavedArchive<R>, Refusal> {
        let no_file = |error: io::Error| self.unable(&error.to_string());
        let hung = |_| self.unable("its disk does not respond: check the volume with data_dir");

        let created = timeout::<R, _>(CREATE_TIMEOUT, self.temp_files.create::<R>()).await;
        let temp_file = created.map_err(hung)?.map_err(no_file)?;

        let (view, known_leader, last_contact) = self.view_to_save(mode).await?;
        if view.state.is_following() {
            return Err(Refusal::Refused(NO_SNAPSHOTS.to_owned()));
        }

        let index = view.state.last_change();
        let term = self.router.raft().map_or(0, |raft| raft.leadership().term);
        let meta = Meta::new(index, term, R::wall().as_unix_nanos() / 1_000_000);

        let progress = Arc::new(ProgressMark::default());
        let file = ReportingFile {
            file: FileCursor::start(temp_file.clone()),
            progress: progress.clone(),
            now: R::now,
        };
        let writing = R::spawn_blocking(move || archive::write(file, &view.state, meta));
        let written = unless_stalled::<R, _>(WRITE_TIMEOUT, &progress, writing).await;
        let (_, bytes) = written.map_err(hung)?.flatten().map_err(no_file)?;

        Ok(SavedArchive {
            temp_file,
            offer: ArchiveOffer {
                id: R::random(),
                bytes,
                index,
                known_leader,
                last_contact,
            },
        })
    }

    /// The error for a reason of this server's own. Another server is then asked.
    fn unable(&self, why: &str) -> Refusal {
        let server = &self.router.config().node_name;
        Refusal::Full(format!("cannot save a snapshot: server {server}: {why}"))
    }

    /// This server's view, once it has caught up with the leader's index.
    async fn view_to_save(&self, mode: ReadMode) -> Result<(Arc<View>, bool, Duration), Refusal> {
        let raft = self.router.raft().ok_or(Refusal::NoServers)?;
        let options = ReadOptions {
            mode,
            ..ReadOptions::default()
        };
        let answered = match Box::pin(self.router.read(
            &Query::LastChange,
            &options,
            CallOrigin::Agent,
        ))
        .await
        {
            // A survivor that has restarted answers no query, and yet its state is all that is left.
            Err(Refusal::NoLeader)
                if mode == (ReadMode::Stale { max_age: None })
                    && !raft.is_quarantined()
                    && raft.view().index > 0 =>
            {
                let uptime = R::now().since(Instant::ZERO);
                return Ok((raft.view(), false, uptime));
            }
            read => read?,
        };
        if raft.is_quarantined() {
            return Err(self.unable("its state differs from the cluster's: run 'muster doctor'"));
        }

        let caught_up = raft.caught_up(answered.answer.marks.index);
        let view = match timeout::<R, _>(self.router.config().rpc_hold_timeout, caught_up).await {
            Ok(Ok(view)) => view,
            Ok(Err(e)) => return Err(Refusal::Refused(e.to_string())),
            Err(_) => {
                return Err(
                    self.unable("it is too far behind the leader; -stale takes what it has")
                );
            }
        };
        Ok((view, answered.known_leader, answered.last_contact))
    }
}

/// Streams the parts of an archive that a server holds. A task fetches them, so that it can release the offer when the
/// stream is dropped.
fn parts_from<R: Runtime>(
    router: Arc<Router<R>>,
    requester: Requester,
    holder: ArchiveHolder,
    offer: ArchiveOffer,
) -> impl futures_util::Stream<Item = Bytes> + Send {
    let (parts, mut fetched) = mpsc::channel(1);

    drop(R::spawn(async move {
        let mut offset = 0;
        while offset < offer.bytes
            && let Ok(room) = parts.reserve().await
        {
            let Some(part) = fetch_part(&router, &requester, &holder, offer.id, offset).await
            else {
                tracing::warn!(?holder, offset, "a server aborted a snapshot transfer");
                break;
            };
            offset += part.len() as u64;
            room.send(part);
        }
        drop(parts);

        // The last part releases the offer, and so does a request beyond the end.
        if offset < offer.bytes {
            fetch_part(&router, &requester, &holder, offer.id, offer.bytes).await;
        }
    }));
    stream::poll_fn(move |cx| fetched.poll_recv(cx))
}

/// `None` if there is no such part, or the request fails.
async fn fetch_part<R: Runtime>(
    router: &Router<R>,
    requester: &Requester,
    holder: &ArchiveHolder,
    id: u64,
    offset: u64,
) -> Option<Bytes> {
    let request = AgentRequest::SnapshotPart { id, offset };
    let context = CallContext::of_agent(requester);

    let part: Result<Bytes, _> = match holder {
        ArchiveHolder::Server(addr) => {
            AgentCall {
                router,
                context,
                request,
                target: CallTarget::Holder(*addr),
            }
            .run()
            .await
        }
        ArchiveHolder::Datacenter(name) => {
            router
                .federation()
                .ask_datacenter(name, context, request)
                .await
        }
    };
    part.ok().filter(|part| !part.is_empty())
}

fn saved(offer: ArchiveOffer, parts: Parts) -> SavedSnapshot {
    let ArchiveOffer {
        id: _,
        bytes,
        index,
        known_leader,
        last_contact,
    } = offer;
    SavedSnapshot {
        bytes,
        index,
        known_leader,
        last_contact,
        parts,
    }
}

fn from_file<R: Runtime>(
    temp_file: Arc<TemporaryFile<R::Disk>>,
) -> impl futures_util::Stream<Item = Bytes> + Send {
    stream::unfold((temp_file, 0), |(temp_file, offset)| async move {
        match temp_file.part::<R>(offset, PART).await {
            Ok(part) if part.is_empty() => None,
            Ok(part) => {
                let next = offset + part.len() as u64;
                Some((part, (temp_file, next)))
            }
            Err(e) => {
                tracing::warn!(error = %e, "cannot read a snapshot that was just written");
                None
            }
        }
    })
}
