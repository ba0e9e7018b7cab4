//! Save: the archive of a view is written in the background and sent in parts.

use super::offers::PartSource;
use super::temporary_files::TemporaryFile;
use super::{PART, Parts, SavedSnapshot, SnapshotArchives};
use crate::cluster::requests::{AttemptEnd, RouteTarget, Router};
use crate::wire::{AgentRequest, AgentResponse, ArchiveOffer, Refusal};
use bytes::Bytes;
use futures_util::stream;
use muster_api::read::{ReadMode, ReadOptions};
use muster_logic::migration::writes::NO_SNAPSHOTS;
use muster_logic::query::Query;
use muster_model::Instant;
use muster_model::Requester;
use muster_raft::View;
use muster_runtime::{FileCursor, Runtime, timeout};
use muster_state::archive::{self, Meta};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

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

impl<R: Runtime> SnapshotArchives<R> {
    /// An archive with every write acknowledged so far, or with [`ReadMode::Stale`] of any server's state.
    pub(crate) async fn save_snapshot(
        &self,
        requester: Requester,
        mode: ReadMode,
        dc: Option<&str>,
    ) -> Result<SavedSnapshot, Refusal> {
        if let Some(datacenter) = self.router.federation().other_datacenter(dc) {
            return match self
                .router
                .federation()
                .ask_datacenter(datacenter, &requester, AgentRequest::SaveSnapshot { mode })
                .await?
            {
                AgentResponse::Snapshot(offer) => Ok(saved(
                    offer,
                    Box::pin(parts_from(
                        self.router.clone(),
                        requester,
                        ArchiveHolder::Datacenter(datacenter.to_owned()),
                        offer,
                    )),
                )),
                other => Err(other.unexpected()),
            };
        }
        match self.router.route_to_any()? {
            RouteTarget::Here(_) => {
                let SavedArchive { temp_file, offer } = self.make_archive(mode).await?;
                Ok(saved(offer, Box::pin(from_file::<R>(temp_file))))
            }
            RouteTarget::There { addr, .. } => {
                let offer = match self
                    .router
                    .ask_as(&requester, addr, &AgentRequest::SaveSnapshot { mode })
                    .await
                {
                    AttemptEnd::Done(Ok(AgentResponse::Snapshot(offer))) => offer,
                    other => return unexpected(other),
                };
                Ok(saved(
                    offer,
                    Box::pin(parts_from(
                        self.router.clone(),
                        requester,
                        ArchiveHolder::Server(addr),
                        offer,
                    )),
                ))
            }
            RouteTarget::Nobody => Err(Refusal::NoServers),
        }
    }

    /// Writes an archive for a client agent to fetch.
    pub(crate) async fn offer_snapshot(&self, mode: ReadMode) -> Result<AgentResponse, Refusal> {
        let SavedArchive { temp_file, offer } = self.make_archive(mode).await?;
        self.offers()
            .add(R::now(), offer.id, temp_file, offer.bytes);
        Ok(AgentResponse::Snapshot(offer))
    }

    /// One part of an offered archive.
    pub(crate) async fn snapshot_part(
        &self,
        id: u64,
        offset: u64,
    ) -> Result<AgentResponse, Refusal> {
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
        let no_file = |e: std::io::Error| Refusal::Full(format!("cannot save a snapshot: {e}"));
        let temp_file = self.temp_files.create::<R>().await.map_err(no_file)?;
        let (view, known_leader, last_contact) = self.view_to_save(mode).await?;
        if view.state.is_following() {
            return Err(Refusal::Refused(NO_SNAPSHOTS.to_owned()));
        }
        let (index, at) = (
            view.state.last_change(),
            FileCursor::start(temp_file.clone()),
        );
        let term = self.router.raft().map_or(0, |raft| raft.leadership().term);
        let meta = Meta::new(index, term, R::wall().as_unix_nanos() / 1_000_000);
        let written = R::spawn_blocking(move || archive::write(at, &view.state, meta)).await;
        let (_, bytes) = written.and_then(|written| written).map_err(no_file)?;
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

    /// This server's view, once it has caught up with the leader's index.
    async fn view_to_save(&self, mode: ReadMode) -> Result<(Arc<View>, bool, Duration), Refusal> {
        let raft = self.router.raft().ok_or(Refusal::NoServers)?;
        let options = ReadOptions {
            mode,
            ..ReadOptions::default()
        };
        let answered = match Box::pin(self.router.read(&Query::LastChange, &options, None)).await {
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
            return Err(Refusal::Refused("this server's state differs from the cluster's: save the snapshot at another server, and run 'muster doctor'".to_owned()));
        }

        let caught_up = raft.caught_up(answered.answer.marks.index);
        let view = match timeout::<R, _>(self.router.config().rpc_hold_timeout, caught_up).await {
            Ok(Ok(view)) => view,
            Ok(Err(e)) => return Err(Refusal::Refused(e.to_string())),
            Err(_) => {
                return Err(Refusal::Refused(
                    "this server is too far behind the leader to save a snapshot; -stale takes what it has".to_owned(),
                ));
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

        // A request beyond the end releases the offer. Servers of 0.5.0 wait for one even after the last part.
        fetch_part(&router, &requester, &holder, offer.id, offer.bytes).await;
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
    let asked = match holder {
        ArchiveHolder::Server(addr) => router.ask_as(requester, *addr, &request).await,
        ArchiveHolder::Datacenter(name) => {
            let federation = router.federation();
            AttemptEnd::Done(federation.ask_datacenter(name, requester, request).await)
        }
    };

    match asked {
        AttemptEnd::Done(Ok(AgentResponse::SnapshotPart(part))) if !part.is_empty() => Some(part),
        AttemptEnd::Done(_) | AttemptEnd::Again => None,
    }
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

fn unexpected<T>(step: AttemptEnd<AgentResponse>) -> Result<T, Refusal> {
    match step {
        AttemptEnd::Done(Ok(other)) => Err(other.unexpected()),
        AttemptEnd::Done(Err(refusal)) => Err(refusal),
        AttemptEnd::Again => Err(Refusal::NoServers),
    }
}
