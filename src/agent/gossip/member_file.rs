//! The task that persists the member list. It diffs the published list instead of following events, so it cannot miss
//! any.

use super::member_memory::{self, LeftInOrder, MemberFile};
use super::pool::PublishedPool;
use crate::gossip::MemberStatus;
use crate::logic::consul::is_member_file;
use crate::model::simulation::is_planted;
use crate::runtime::{Disk, DiskFile, Runtime, is_media_error, replace_file, sleep};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Changes within this time are written together.
const GATHER: Duration = Duration::from_millis(500);

/// The file is compacted when it is this many times larger than necessary, and larger than [`SMALL`].
const BLOAT: u64 = 4;

/// A file up to this size is never compacted.
const SMALL: u64 = 64 * 1024;

/// Added to the file's name if Consul has written a file of that name.
const BESIDE_CONSUL: &str = ".muster";

/// A request to the file writer. If the queue is full, the request already in it covers the change.
#[derive(Debug)]
pub(super) enum MemberFileRequest {
    /// The published members changed.
    Changed,
    /// Write and fsync now, then signal.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug)]
pub(super) struct MemberFileWriter<D: Disk> {
    disk: D,
    name: String,
    written: MemberFile,
    /// `None` if the file must be rewritten.
    length: Option<u64>,
}

impl<D: Disk> MemberFileWriter<D> {
    /// Reads the file. A missing one counts as empty.
    pub fn open(disk: D, name: String) -> io::Result<(MemberFileWriter<D>, MemberFile)> {
        if let Some((dir, _)) = name.rsplit_once('/') {
            disk.create_dir(dir)?;
        }
        let memory = match disk.read(&name) {
            // Consul needs its file to start here again, and its members are not ours.
            Ok(bytes) if is_member_file(&bytes) && !name.ends_with(BESIDE_CONSUL) => {
                return Self::open(disk, name + BESIDE_CONSUL);
            }
            Ok(bytes) => MemberFile::read(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => MemberFile::default(),
            Err(error) if is_media_error(&error) => {
                tracing::warn!(file = name, %error, "cannot read the gossip snapshot; starting without known members");
                MemberFile::default()
            }
            Err(error) => return Err(error),
        };
        Ok((
            MemberFileWriter {
                disk,
                name,
                written: memory.clone(),
                length: None,
            },
            memory,
        ))
    }

    /// Serves requests until the driver is gone.
    pub async fn run<R: Runtime>(
        mut self,
        mut requests: mpsc::Receiver<MemberFileRequest>,
        published: Arc<PublishedPool>,
        sought: MemberFile,
    ) {
        // Members from before the restart stay in the file until they are met or given up, so that a second restart
        // tries them too.
        let mut sought = sought;
        while let Some(request) = requests.recv().await {
            if matches!(request, MemberFileRequest::Changed) {
                sleep::<R>(GATHER).await;
            }
            let next = current(&published, &mut sought);
            if let Err(error) = self.write(next).await {
                tracing::warn!(file = self.name, %error, "cannot write the gossip snapshot; retrying with the next change");
                self.length = None;
            }
            if let MemberFileRequest::Flush(done) = request {
                let _nobody_waits = done.send(());
            }
        }
    }

    async fn write(&mut self, next: MemberFile) -> io::Result<()> {
        let records = self.written.difference(&next);
        let fits = self.length.filter(|length| {
            *length <= SMALL.max(BLOAT * member_memory::write(&next.records()).len() as u64)
        });
        let Some(length) = fits else {
            let bytes = member_memory::write(&next.records());
            replace_file(&self.disk, &self.name, &bytes).await?;
            // The file's directory, which is also the keyring's, may be new.
            if !is_planted("unsynced-keyring") {
                self.disk.sync_dir("").await?;
            }
            self.length = Some(bytes.len() as u64);
            self.written = next;
            return Ok(());
        };
        if records.is_empty() {
            return Ok(());
        }
        let bytes = member_memory::write(&records);
        let file = self.disk.open(&self.name)?;
        file.write_at(length, &bytes)?;
        // An agent that remembers no member neither rejoins by itself nor fetches the events that it has missed.
        if next.left.is_some() || self.written.members.is_empty() {
            file.sync().await?;
        }
        self.length = Some(length + bytes.len() as u64);
        self.written = next;
        Ok(())
    }
}

/// The gossip addresses in the file `name`, or none if it cannot be read.
pub(crate) fn remembered_members(disk: &impl Disk, name: &str) -> Vec<SocketAddr> {
    match MemberFileWriter::open(disk.clone(), name.to_owned()) {
        Ok((_, file)) => file.members.into_values().collect(),
        Err(_) => Vec::new(),
    }
}

/// The desired contents. Failed members are kept, because the cause may be a partition.
fn current(published: &PublishedPool, sought: &mut MemberFile) -> MemberFile {
    let (members, local) = (published.members.load(), published.local.load());
    sought.members.retain(|name, addr| {
        !members
            .iter()
            .any(|member| member.name() == name || member.addr() == *addr)
    });
    let mut next = MemberFile {
        members: sought.members.clone(),
        incarnation: Some(local.incarnation),
        left: None,
    };
    for member in members
        .iter()
        .filter(|member| member.name() != local.name())
    {
        match member.status {
            MemberStatus::Alive | MemberStatus::Leaving | MemberStatus::Failed => {
                next.members.insert(member.name().clone(), member.addr());
            }
            MemberStatus::None | MemberStatus::Left => {}
        }
    }
    next.left =
        matches!(local.status, MemberStatus::Leaving | MemberStatus::Left).then_some(LeftInOrder);
    next
}
