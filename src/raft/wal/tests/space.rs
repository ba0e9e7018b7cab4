//! The log on a full disk or an exhausted quota.

use super::disk::{Draws, ModelDisk};
use super::{OPTIONS, append, bodies, id, open, spares};
use crate::LogDisk;
use crate::wal::format::{SegmentSeal, file_name};
use crate::wal::shared::{DIR, path};
use crate::wal::spare::{SegmentSpace, make};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Disk, Runtime, sleep, timeout};
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test]
async fn a_full_disk_stops_the_writer_only_until_there_is_space() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 1, 1).await;
    spares(&wal).await;
    disk.set_capacity(Some(disk.used()));
    assert!(wal.has_room());
    let reader = wal.reader();
    // The spare is used up, no other can be created, and the gauge shows it. The writer fills the last segment, then
    // waits.
    let filling =
        timeout::<Tokio, _>(Duration::from_millis(300), append(&mut wal, 1, 100, 1)).await;
    assert!(filling.is_err(), "the disk is full");
    assert!(!reader.has_room());
    let before = wal.last().unwrap().index;
    assert!(before > 5, "what was pre-allocated was used");
    disk.set_capacity(None);
    timeout::<Tokio, _>(
        Duration::from_secs(9),
        append(&mut wal, before + 1, before + 20, 1),
    )
    .await
    .expect("there is space");
    assert!(reader.has_room());
    let wal = open(&disk.lose_power(&mut Draws(6))).await;
    assert_eq!(wal.last(), Some(id(before + 19, 1)));
}

#[tokio::test]
async fn a_sync_that_finds_no_room_is_made_good_by_writing_again() {
    for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
        let disk = ModelDisk::new();
        let mut wal = open(&disk).await;
        append(&mut wal, 0, 3, 1).await;
        spares(&wal).await;
        disk.fail_syncs(Some(kind));
        let first = wal.append_bodies(&[(id(3, 1), b"first")]).await.unwrap();
        while wal.has_room() {
            tokio::task::yield_now().await;
        }
        // Written between two syncs that fail: the second may drop it, too.
        let second = wal.append_bodies(&[(id(4, 1), b"second")]).await.unwrap();
        assert_eq!(bodies(&wal).await.len(), 5, "what is there is read");
        sleep::<Tokio>(Duration::from_millis(700)).await;
        disk.fail_syncs(None);
        for durable in [first, second] {
            timeout::<Tokio, _>(Duration::from_secs(9), durable)
                .await
                .expect("there is room")
                .unwrap()
                .unwrap();
        }
        assert!(wal.has_room());
        let wal = open(&disk.lose_power(&mut Draws(21))).await;
        assert_eq!(
            bodies(&wal).await[3..],
            [
                (id(3, 1), "first".to_owned()),
                (id(4, 1), "second".to_owned())
            ]
        );
    }
}

/// Fills a disk that has space for five more segments. Returns how many the log leaves free.
async fn left_free(wanted: impl FnOnce(&dyn LogDisk)) -> u64 {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 1, 1).await;
    spares(&wal).await;
    disk.set_capacity(Some(disk.used() + 5 * OPTIONS.segment_bytes as usize));
    wanted(&wal.reader());
    let mut next = 1;
    while wal.has_room() {
        append(&mut wal, next, next + 1, 1).await;
        next += 1;
        tokio::task::yield_now().await;
    }
    let left = disk.free_bytes().unwrap() / OPTIONS.segment_bytes;
    assert!(
        !wal.reader().is_exhausted(),
        "one is ready for votes and purges"
    );
    // Entries already in flight are still accepted, at the snapshot's cost.
    append(&mut wal, next, next + 3 + 10 * left, 1).await;
    left
}

#[tokio::test]
async fn the_log_stops_before_it_takes_what_the_next_snapshot_and_proposals_under_way_need() {
    assert_eq!(left_free(|_| ()).await, 0);
    let kept = left_free(|log| log.keep_room_for_snapshot(1000, 2 * OPTIONS.segment_bytes)).await;
    assert_eq!(
        kept, 4,
        "what the log grows by until it looks again, and an eighth of what is free"
    );
    let under_way = |log: &dyn LogDisk| {
        log.keep_room_for_snapshot(1000, 0);
        log.under_way()
            .fetch_add(2 * OPTIONS.segment_bytes, Ordering::Relaxed);
    };
    assert_eq!(left_free(under_way).await, 3);
}

#[tokio::test]
async fn a_segment_kept_ready_is_given_up_for_a_snapshot_and_made_again() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 1, 1).await;
    spares(&wal).await;
    disk.set_capacity(Some(disk.used()));
    let before = disk.used();
    assert!(wal.reader().lend_reserve().unwrap());
    assert_eq!(disk.used(), before - OPTIONS.segment_bytes as usize);
    assert!(
        !wal.has_room() && !wal.reader().lend_reserve().unwrap(),
        "the last one stays"
    );
    append(&mut wal, 1, 3, 1).await;
    disk.set_capacity(None);
    sleep::<Tokio>(Duration::from_millis(700)).await;
    assert!(!wal.has_room(), "the snapshot is not there yet");
    wal.reader().take_reserve_back();
    timeout::<Tokio, _>(Duration::from_secs(9), spares(&wal))
        .await
        .expect("there is room");
    while !wal.has_room() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_purge_gives_a_full_disk_back() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 60, 1).await;
    spares(&wal).await;
    disk.set_capacity(Some(disk.used()));
    let mut next = 60;
    while wal.has_room() {
        append(&mut wal, next, next + 1, 1).await;
        next += 1;
        tokio::task::yield_now().await;
    }
    let disk = disk.restart();
    let mut wal = open(&disk).await;
    wal.purge(id(next - 2, 1)).await.unwrap();
    timeout::<Tokio, _>(Duration::from_secs(9), append(&mut wal, next, next + 30, 1))
        .await
        .expect("the disk was given back");
    assert_eq!(
        wal.reader().bytes_after(next + 27),
        2 * (49 + format!("entry {next} of term 1").len() as u64)
    );
}

#[test]
fn a_zeroed_segment_is_written_whole_and_has_the_content_of_an_allocated_one() {
    const BYTES: usize = 600_000;
    let seal = SegmentSeal {
        number: 1,
        secret: 7,
    };

    let [allocated, zeroed] = [SegmentSpace::Allocated, SegmentSpace::Zeroed].map(|space| {
        let disk = ModelDisk::new();
        disk.create_dir(DIR).unwrap();
        Tokio::block_on(make(&disk, seal, BYTES as u64, space, None)).unwrap();
        let content = disk.read(&path(&file_name(1))).unwrap();
        (content, disk.written_bytes())
    });

    assert!(zeroed.0 == allocated.0);
    assert_eq!(zeroed.1, allocated.1 + BYTES);
}
