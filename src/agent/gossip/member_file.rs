//! The task that persists the member list. It diffs the published list instead of following events, so it cannot miss
//! any.

use super::member_memory::{self, MemberFile, MemberFileLine};
use super::pool::PublishedPool;
use super::start::{RejoinAfterLeave, sought};
use muster_consul::is_member_file;
use muster_gossip::{Member, MemberList, MemberStatus};
use muster_model::NodeName;
use muster_model::simulation::is_planted;
use muster_runtime::{Disk, DiskFile, Runtime, is_media_error, replace_file, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Changes within this time are written together.
const GATHER: Duration = Duration::from_millis(500);

/// The file is compacted when it has this many records for each member, and is larger than [`SMALL`].
const BLOAT: usize = 4;

/// A file up to this size is never compacted.
const SMALL: u64 = 64 * 1024;

/// Added to the file's name if Consul has written a file of that name.
const BESIDE_CONSUL: &str = ".muster";

/// Added to the name of a second file, which lists the members of a release that could not join again. It exists only
/// once there was such a member. The previous release would take a new kind of record for a torn end.
const OF_UNSUPPORTED: &str = ".unsupported";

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
    /// The bytes and the records in the file. `None` if it must be rewritten.
    size: Option<(u64, usize)>,
    /// What the second file says.
    unsupported: MemberFile,
}

/// What the file should say. It follows the member list at a cost that depends only on the changes.
struct WantedMembers {
    file: MemberFile,
    /// Those of its members that are of an unsupported release.
    unsupported: MemberFile,
    /// Members from before the restart stay in the file until they are met, so that a second restart tries them too.
    sought: BTreeMap<SocketAddr, BTreeSet<NodeName>>,
    /// The list that `file` reflects.
    seen: Arc<MemberList>,
}

/// The records that bring the file up to date.
#[derive(Default)]
struct MemberFileUpdate {
    records: Vec<MemberFileLine>,
    needs_sync: bool,
    /// No record can say that a leave is over.
    needs_rewrite: bool,
}

impl<D: Disk> MemberFileWriter<D> {
    /// Creates the file's directory, and reads the file.
    pub fn open(disk: D, name: String) -> io::Result<(MemberFileWriter<D>, MemberFile)> {
        if let Some((dir, _)) = name.rsplit_once('/') {
            disk.create_dir(dir)?;
        }
        Self::read(disk, name)
    }

    /// Changes nothing on the disk. A missing file counts as empty.
    fn read(disk: D, name: String) -> io::Result<(MemberFileWriter<D>, MemberFile)> {
        let memory = match disk.read(&name) {
            // Consul needs its file to start here again, and its members are not ours.
            Ok(bytes) if is_member_file(&bytes) && !name.ends_with(BESIDE_CONSUL) => {
                return Self::read(disk, name + BESIDE_CONSUL);
            }
            Ok(bytes) => MemberFile::read(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => MemberFile::default(),
            Err(error) if is_media_error(&error) => {
                tracing::warn!(file = name, %error, "cannot read the gossip snapshot; starting without known members");
                MemberFile::default()
            }
            Err(error) => return Err(error),
        };

        let unsupported = disk.read(&format!("{name}{OF_UNSUPPORTED}"));
        let writer = MemberFileWriter {
            unsupported: MemberFile::read(&unsupported.unwrap_or_default()),
            disk,
            name,
            size: None,
        };
        Ok((writer, memory))
    }

    /// Those of the remembered `members` that were of an unsupported release.
    pub fn unsupported_among(
        &self,
        members: &BTreeMap<NodeName, SocketAddr>,
    ) -> BTreeMap<NodeName, SocketAddr> {
        let mut unsupported = self.unsupported.members.clone();
        unsupported.retain(|name, addr| members.get(name) == Some(addr));
        unsupported
    }

    /// Serves requests until the driver is gone.
    pub async fn run<R: Runtime>(
        mut self,
        mut requests: mpsc::Receiver<MemberFileRequest>,
        published: Arc<PublishedPool>,
        sought: MemberFile,
    ) {
        let mut wanted = WantedMembers::new(sought.members);
        wanted.unsupported.members = self.unsupported_among(&wanted.file.members);

        while let Some(request) = requests.recv().await {
            if matches!(request, MemberFileRequest::Changed) {
                sleep::<R>(GATHER).await;
            }

            let update = wanted.follow(published.members.load_full(), &published.local.load_full());
            if let Err(error) = self.write(&wanted.file, update).await {
                tracing::warn!(file = self.name, %error, "cannot write the gossip snapshot; retrying with the next change");
                self.size = None;
            }
            if let Err(error) = self.write_unsupported(&wanted.unsupported).await {
                tracing::warn!(file = self.name, %error, "cannot record the members of older releases; retrying with the next change");
            }
            if let MemberFileRequest::Flush(done) = request {
                let _nobody_waits = done.send(());
            }
        }
    }

    async fn write(&mut self, wanted: &MemberFile, update: MemberFileUpdate) -> io::Result<()> {
        let is_compact = |(length, records): &(u64, usize)| {
            *length <= SMALL || *records <= BLOAT * wanted.members.len()
        };
        let appendable = self
            .size
            .filter(|it| is_compact(it) && !update.needs_rewrite);
        let Some((length, records)) = appendable else {
            return self.rewrite(wanted).await;
        };
        if update.records.is_empty() {
            return Ok(());
        }

        let bytes = member_memory::write(&update.records);
        let file = self.disk.open(&self.name)?;
        file.write_at(length, &bytes)?;
        if update.needs_sync {
            file.sync().await?;
        }
        self.size = Some((length + bytes.len() as u64, records + update.records.len()));
        Ok(())
    }

    async fn write_unsupported(&mut self, wanted: &MemberFile) -> io::Result<()> {
        if self.unsupported != *wanted {
            let name = format!("{}{OF_UNSUPPORTED}", self.name);
            replace_file(&self.disk, &name, &member_memory::write(&wanted.records())).await?;
            self.unsupported = wanted.clone();
        }
        Ok(())
    }

    async fn rewrite(&mut self, wanted: &MemberFile) -> io::Result<()> {
        let records = wanted.records();
        let bytes = member_memory::write(&records);
        replace_file(&self.disk, &self.name, &bytes).await?;

        // The file's directory, which is also the keyring's, may be new.
        if !is_planted("unsynced-keyring") {
            self.disk.sync_dir("").await?;
        }
        self.size = Some((bytes.len() as u64, records.len()));
        Ok(())
    }
}

impl WantedMembers {
    fn new(members: BTreeMap<NodeName, SocketAddr>) -> WantedMembers {
        let mut sought: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (name, addr) in &members {
            sought.entry(*addr).or_default().insert(name.clone());
        }

        WantedMembers {
            file: MemberFile {
                members,
                ..MemberFile::default()
            },
            unsupported: MemberFile::default(),
            sought,
            seen: Arc::default(),
        }
    }

    fn follow(&mut self, members: Arc<MemberList>, local: &Member) -> MemberFileUpdate {
        // An agent that remembers no member neither rejoins by itself nor fetches the events that it has missed.
        let was_empty = self.file.members.is_empty();
        let mut update = MemberFileUpdate::default();

        let seen = std::mem::replace(&mut self.seen, members.clone());
        for (name, member) in members.changes_since(&seen) {
            let former = self.file.members.get(name);
            if let Some(names) = former.and_then(|addr| self.sought.get_mut(addr)) {
                names.remove(name);
            }
            let replaced = member.and_then(|it| self.sought.remove(&it.addr()));
            for other in replaced.unwrap_or_default() {
                self.set(&other, None, &mut update);
                self.unsupported.members.remove(&other);
            }

            // Failed members are kept, because the cause may be a partition.
            let kept = member.filter(|it| it.status != MemberStatus::Left && name != local.name());
            self.set(name, kept.map(Member::addr), &mut update);

            match kept.filter(|it| it.profile.unsupported().is_some() && !it.profile.is_of_wan()) {
                Some(member) => self.unsupported.members.insert(name.clone(), member.addr()),
                None => self.unsupported.members.remove(name),
            };
        }

        if self.file.incarnation != Some(local.incarnation) {
            self.append(MemberFileLine::Incarnation(local.incarnation), &mut update);
        }
        let has_left = matches!(local.status, MemberStatus::Leaving | MemberStatus::Left);
        if !has_left {
            update.needs_rewrite = self.file.left.take().is_some();
        } else if self.file.left.is_none() {
            self.append(MemberFileLine::Left, &mut update);
        }

        update.needs_sync = was_empty || has_left;
        update
    }

    fn set(&mut self, name: &NodeName, addr: Option<SocketAddr>, update: &mut MemberFileUpdate) {
        if self.file.members.get(name).copied() == addr {
            return;
        }

        let name = name.clone();
        let record = match addr {
            Some(addr) => MemberFileLine::Member { name, addr },
            None => MemberFileLine::Gone { name },
        };
        self.append(record, update);
    }

    fn append(&mut self, record: MemberFileLine, update: &mut MemberFileUpdate) {
        self.file.apply(record.clone());
        update.records.push(record);
    }
}

/// The members and their gossip addresses in the file `name`, or none if it cannot be read.
pub fn remembered_members(disk: &impl Disk, name: &str) -> BTreeMap<NodeName, SocketAddr> {
    match MemberFileWriter::read(disk.clone(), name.to_owned()) {
        Ok((_, file)) => file.members,
        Err(_) => BTreeMap::new(),
    }
}

/// Those of the [`remembered_members`] that a start looks for.
pub fn sought_members(
    disk: &impl Disk,
    name: &str,
    rejoin: RejoinAfterLeave,
) -> BTreeMap<NodeName, SocketAddr> {
    match MemberFileWriter::read(disk.clone(), name.to_owned()) {
        Ok((_, file)) => sought(file, rejoin).members,
        Err(_) => BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_gossip::{Doubt, Profile, Versions};

    fn member(number: u16, port: u16, status: MemberStatus) -> Member {
        let profile = Profile {
            name: NodeName::parse(&format!("n{number}")).unwrap(),
            addr: ([127, 0, 0, 1], port).into(),
            tags: Default::default(),
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status,
            doubt: Doubt::Trusted,
            incarnation: 1,
        }
    }

    #[test]
    fn a_remembered_member_stays_until_its_name_or_its_address_is_met() {
        let alive = |number, port| member(number, port, MemberStatus::Alive);
        let local = alive(0, 100);
        let before = [alive(1, 1), alive(2, 2), alive(3, 3), alive(4, 4)];
        let mut wanted = WantedMembers::new(before.map(|it| (it.name().clone(), it.addr())).into());
        let mut on_disk = wanted.file.clone();

        let mut follow = |others: &[Member]| {
            let list = MemberList::of(others.iter().chain([&local]).cloned());
            let records = wanted.follow(list.into(), &local).records;
            let count = records.len();
            records.into_iter().for_each(|record| on_disk.apply(record));
            assert_eq!(on_disk, wanted.file);

            let members = on_disk.members.iter();
            let shown =
                Vec::from_iter(members.map(|(name, addr)| format!("{name}:{}", addr.port())));
            (shown.join(" "), count)
        };

        // n1 has moved, and n5 has the address of n2. A second member at the former address of n1 does not remove it.
        let mut pool = vec![
            alive(1, 11),
            alive(5, 2),
            member(3, 3, MemberStatus::Failed),
            alive(6, 1),
        ];
        assert_eq!(follow(&pool).0, "n1:11 n3:3 n4:4 n5:2 n6:1");
        assert_eq!(follow(&pool).1, 0);

        pool[1].status = MemberStatus::Left;
        pool.pop();
        assert_eq!(follow(&pool), ("n1:11 n3:3 n4:4".to_owned(), 2));
    }
}
