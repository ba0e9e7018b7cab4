//! A dedicated thread for the log's writes and fsyncs.
//!
//! It replies through a pipe, which wakes only the worker that polls sockets. A reply from tokio's blocking pool wakes
//! two.

use super::Tokio;
use crate::{FileSyncer, Runtime};
use bytes::Bytes;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, mpsc};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

/// Starts its thread at the first sync. The thread ends on drop.
#[derive(Default)]
pub(super) struct ThreadSyncer(Option<SyncThread>);

struct SyncThread {
    files: mpsc::Sender<SyncJob>,
    /// 0 or an errno for each file.
    outcomes: pipe::Receiver,
}

struct SyncJob {
    file: Arc<File>,
    writes: Vec<(u64, Bytes)>,
    note: Option<(Arc<File>, Bytes)>,
}

impl SyncJob {
    fn run(self) -> io::Result<()> {
        for (offset, bytes) in self.writes {
            self.file.write_all_at(&bytes, offset)?;
        }
        self.file.sync_data()?;

        if let Some((other, bytes)) = self.note {
            _ = other.write_all_at(&bytes, 0);
        }
        Ok(())
    }
}

impl SyncThread {
    fn start() -> io::Result<SyncThread> {
        let ((reader, mut writer), (files, to_sync)) = (io::pipe()?, mpsc::channel::<SyncJob>());
        let outcomes = pipe::Receiver::from_owned_fd(reader.into())?;
        std::thread::Builder::new()
            .name("log-sync".to_owned())
            .spawn(move || {
                for job in to_sync {
                    let code = job.run().err().map_or(0, |error| {
                        error.raw_os_error().unwrap_or(Errno::IO.raw_os_error())
                    });
                    if writer.write_all(&code.to_ne_bytes()).is_err() {
                        return;
                    }
                }
            })?;
        Ok(SyncThread { files, outcomes })
    }

    async fn run(&mut self, job: SyncJob) -> io::Result<()> {
        self.files
            .send(job)
            .map_err(|_| io::Error::other("the thread that syncs has ended"))?;
        // Larger than the reply: a short read tells tokio that the pipe is empty, which saves a second read.
        let mut answer = [0; 8];
        let length = self.outcomes.read(&mut answer).await?;
        match answer[..length].try_into().map(i32::from_ne_bytes) {
            Ok(0) => Ok(()),
            Ok(code) => Err(io::Error::from_raw_os_error(code)),
            Err(_) => Err(io::Error::other("the thread that syncs has ended")),
        }
    }
}

impl FileSyncer<Arc<File>> for ThreadSyncer {
    async fn sync(&mut self, file: &Arc<File>) -> io::Result<()> {
        self.write_and_sync(file, Vec::new(), None).await
    }

    async fn write_and_sync(
        &mut self,
        file: &Arc<File>,
        writes: Vec<(u64, Bytes)>,
        note: Option<(&Arc<File>, Bytes)>,
    ) -> io::Result<()> {
        let file = file.clone();
        let note = note.map(|(other, bytes)| (other.clone(), bytes));
        let job = SyncJob { file, writes, note };

        // Virtual time waits for the blocking pool, but would run ahead of this thread.
        #[cfg(any(test, feature = "testing"))]
        if super::virtual_time::is_on() {
            return Tokio::spawn_blocking(|| job.run()).await?;
        }

        // Taken out during the call, so that after a cancellation its late reply is not mistaken for the next one's.
        let Ok(mut thread) = self.0.take().map_or_else(SyncThread::start, Ok) else {
            return Tokio::spawn_blocking(|| job.run()).await?;
        };
        let synced = thread.run(job).await;
        self.0 = Some(thread);
        synced
    }
}

#[cfg(test)]
mod tests {
    use super::{Errno, ThreadSyncer};
    use crate::tokio::{Tokio, virtual_time};
    use crate::{FileSyncer, Runtime, timeout};
    use futures_util::FutureExt;
    use std::fs::File;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn virtual_time_stands_still_during_a_sync() {
        let file = Arc::new(File::open(std::env::temp_dir()).unwrap());

        virtual_time::block_on(async {
            let mut syncer = ThreadSyncer::default();
            for _ in 0..200 {
                let synced = timeout::<Tokio, _>(Duration::from_millis(1), syncer.sync(&file));
                synced.await.expect("no time passes").unwrap();
            }
        });
    }

    #[test]
    fn each_sync_gets_its_own_outcome_also_after_one_was_given_up() {
        // A device cannot be synced.
        let [good, bad] = [std::env::temp_dir(), "/dev/null".into()]
            .map(|path| Arc::new(File::open(path).unwrap()));
        Tokio::block_on(async {
            let mut syncer = ThreadSyncer::default();
            for _ in 0..3 {
                syncer.sync(&good).await.unwrap();
                assert!(syncer.0.is_some(), "its own thread did that");
                let _given_up = syncer.sync(&good).now_or_never();
                assert_eq!(
                    syncer.sync(&bad).await.unwrap_err().raw_os_error(),
                    Some(Errno::INVAL.raw_os_error())
                );
            }
        });
    }
}
