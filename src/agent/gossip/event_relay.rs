//! Relays user events and queries from gossip to the agent. It persists each one's time before delivery, so that a
//! restart delivers nothing twice. A slow agent or disk never slows gossip down.

use super::encryption::KEYRING_QUERY;
use super::event_clock_file::{ClockFile, later};
use super::pool::PublicPool;
use muster_gossip::Clocks;
use muster_runtime::{Runtime, timeout};
use std::time::Duration;
use tokio::sync::mpsc;

/// The queue length. When it is full, gossip drops new events and counts them.
pub(super) const WAITING: usize = 1024;

/// Events per write of the clock file.
const BATCH: usize = 64;

/// Events wait no longer for a slow disk.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Relays until gossip or the agent is gone.
pub(super) async fn relay_events<R: Runtime>(
    mut waiting: mpsc::Receiver<PublicPool>,
    agent: mpsc::Sender<PublicPool>,
    mut clocks: Option<ClockFile<R::Disk>>,
) {
    let mut batch = Vec::with_capacity(BATCH);
    let mut failing = false;
    while waiting.recv_many(&mut batch, BATCH).await > 0 {
        if let Some(file) = &mut clocks {
            let noted = file.note(batch.iter().map(time_of).fold(Clocks::default(), later));
            if let Err(error) = &noted
                && !failing
            {
                tracing::warn!(%error, "cannot persist the event clock: events may be delivered again after a restart");
            }
            failing = noted.is_err();

            // A keyring change survives a power loss, so its time must too. A late duplicate would undo the next
            // change.
            if batch.iter().any(is_keyring_query) {
                let _ = timeout::<R, _>(SYNC_TIMEOUT, file.sync()).await;
            }
        }
        for what in batch.drain(..) {
            if agent.send(what).await.is_err() {
                return;
            }
        }
    }
}

fn is_keyring_query(what: &PublicPool) -> bool {
    matches!(what, PublicPool::Question(query) if query.name == KEYRING_QUERY)
}

fn time_of(what: &PublicPool) -> Clocks {
    match what {
        PublicPool::Event(event) => Clocks {
            events: event.at,
            ..Clocks::default()
        },
        PublicPool::Question(query) => Clocks {
            questions: query.at,
            ..Clocks::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::{ClockFile, relay_events};
    use crate::gossip::PublicPool;
    use crate::gossip::tests::TempDirectory;
    use muster_gossip::{Clocks, Scope, UserEvent};
    use muster_runtime::{Runtime, tokio::Tokio};
    use tokio::sync::mpsc;

    fn event(at: u64) -> PublicPool {
        let (name, payload) = ("deploy".to_owned(), Default::default());
        PublicPool::Event(
            UserEvent {
                id: u128::from(at),
                at,
                name,
                payload,
                scope: Scope::default(),
                after: Vec::new(),
            }
            .into(),
        )
    }

    #[test]
    fn what_is_told_was_noted_before() {
        let dir = TempDirectory::new("relay_events");
        let disk = Tokio::disk(&dir.0).unwrap();
        Tokio::block_on(async {
            let noted = || ClockFile::open(&disk, "clocks").unwrap();
            let ((gossip, waiting), (teller, mut agent)) = (mpsc::channel(8), mpsc::channel(1));
            let task = Tokio::spawn(relay_events::<Tokio>(waiting, teller, Some(noted())));
            for (at, known) in [(4, 4), (3, 4), (9, 9)] {
                gossip.send(event(at)).await.unwrap();
                assert_eq!(
                    agent.recv().await,
                    Some(event(at)),
                    "in the order of gossip"
                );
                assert_eq!(
                    noted().clocks(),
                    Clocks {
                        events: known,
                        questions: 0
                    }
                );
            }
            drop(gossip);
            assert_eq!(agent.recv().await, None, "it ends with gossip");
            drop(task);
        });
    }
}
