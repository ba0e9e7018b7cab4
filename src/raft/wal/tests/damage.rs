//! Modified, truncated or deleted files are refused by name, unless they never held anything durable.

use super::disk::ModelDisk;
use super::{OPTIONS, TestWal, append, bodies, id, open, spares};
use crate::wal::format::{HEADER, NEXT_NOTE, RECORDS, SegmentSeal, file_name};
use crate::wal::{OpenWalError, recover_bytes};
use muster_runtime::Disk;

const FIRST: &str = "wal/0000000000000001.wal";

async fn refusal(disk: &ModelDisk) -> String {
    let before = disk.contents();
    let error = TestWal::open(disk.clone(), OPTIONS)
        .await
        .err()
        .expect("the log is damaged");
    assert!(matches!(error, OpenWalError::Damaged(_)), "{error}");
    assert_eq!(disk.contents(), before, "a damaged log is left as it is");
    error.to_string()
}

#[tokio::test]
async fn damage_before_the_last_batch_is_refused_by_file_and_offset() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 5, 1).await;
    drop(wal);
    let offset = RECORDS as usize + HEADER + HEADER + 3;
    disk.damage(FIRST, |bytes| bytes[offset] ^= 1);
    let text = refusal(&disk.restart()).await;
    let expected = format!(
        "0000000000000001.wal: record 2 at offset {} is damaged",
        RECORDS as usize + HEADER
    );
    assert!(text.contains(&expected), "{text}");
    assert!(text.contains("Keep this data directory"), "{text}");
}

#[tokio::test]
async fn damage_is_refused_when_only_a_later_segment_proves_it() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    while wal.active.seal.number < 3 {
        let next = wal.last().map_or(0, |last| last.index + 1);
        append(&mut wal, next, next + 1, 1).await;
    }
    let next = wal.last().unwrap().index + 1;
    append(&mut wal, next, next + 2, 1).await;
    drop(wal);
    disk.damage("wal/0000000000000002.wal", |bytes| {
        bytes[RECORDS as usize..].fill(0)
    });
    let text = refusal(&disk.restart()).await;
    assert!(text.contains("is damaged"), "{text}");
}

#[tokio::test]
async fn a_segment_of_a_newer_release_is_refused() {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    append(&mut wal, 0, 40, 1).await;
    drop(wal);
    let newer = disk.restart();
    newer.damage(FIRST, |bytes| {
        bytes[8] = 2;
        let sum = crc32fast::hash(&bytes[..28]);
        bytes[28..32].copy_from_slice(&sum.to_le_bytes());
    });
    assert!(refusal(&newer).await.contains("version 2 is newer than 1"));
}

fn path(number: u64) -> String {
    format!("wal/{}", file_name(number))
}

/// A disk whose log ends in segment `last`, followed by two spares.
async fn log_that_ends_in(last: u64) -> ModelDisk {
    let disk = ModelDisk::new();
    let mut wal = open(&disk).await;
    while wal.active.seal.number < last {
        let next = wal.last().map_or(0, |last| last.index + 1);
        append(&mut wal, next, next + 1, 1).await;
    }
    spares(&wal).await;
    drop(wal);
    disk.restart()
}

#[tokio::test]
async fn a_segment_shorter_than_it_was_made_is_refused_by_file_and_offset() {
    for (number, length) in [(1, 4096 + 300), (1, 10), (2, 4096 + 699), (3, 4096), (3, 0)] {
        let disk = log_that_ends_in(3).await;
        disk.damage(&path(number), |bytes| bytes.truncate(length));
        let text = refusal(&disk).await;
        assert!(
            text.contains(&format!(
                "{}: it ends at offset {length} but was made 4796 bytes long",
                file_name(number)
            )),
            "{text}"
        );
    }
}

#[tokio::test]
async fn a_spare_that_a_crash_caught_in_the_making_is_made_again() {
    for length in [0, 20, 4096, 4700] {
        let disk = log_that_ends_in(2).await;
        disk.damage(&path(3), |bytes| bytes.truncate(length));
        disk.damage(&path(4), |bytes| bytes.fill(0));
        let mut wal = open(&disk).await;
        let last = wal.last().unwrap().index;
        append(&mut wal, last + 1, last + 40, 1).await;
        assert_eq!(bodies(&wal).await.len() as u64, last + 40);
        drop(wal);
        assert_eq!(open(&disk.restart()).await.last(), Some(id(last + 39, 1)));
    }
}

#[tokio::test]
async fn a_missing_segment_is_named_wherever_it_was() {
    // A middle segment; the last with records, with the spares kept; that one and the spares.
    for (removed, missing) in [
        (&[2][..], 2),
        (&[1], 1),
        (&[3], 3),
        (&[3, 4, 5], 3),
        (&[2, 3, 4, 5], 2),
    ] {
        let disk = log_that_ends_in(3).await;
        for &number in removed {
            disk.remove(&path(number)).unwrap();
        }
        let text = refusal(&disk).await;
        assert!(
            text.contains(&format!("{}: a segment is missing", file_name(missing))),
            "{removed:?}: {text}"
        );
    }
}

#[tokio::test]
async fn a_log_without_its_spares_is_well() {
    let disk = log_that_ends_in(3).await;
    [4, 5]
        .iter()
        .for_each(|&number| disk.remove(&path(number)).unwrap());
    let mut wal = open(&disk).await;
    let last = wal.last().unwrap().index;
    append(&mut wal, last + 1, last + 40, 1).await;
}

#[tokio::test]
async fn a_segment_that_kept_only_its_note_is_not_used_as_a_spare() {
    let disk = log_that_ends_in(2).await;

    // The log had gone on to segment 4 when the power failed, and only this write survived.
    disk.damage(&path(3), |bytes| {
        let note = SegmentSeal::read(3, bytes).unwrap().next_note();
        bytes[NEXT_NOTE as usize..][..note.len()].copy_from_slice(&note);
    });

    let mut wal = open(&disk).await;
    while wal.active.seal.number < 3 {
        let next = wal.last().unwrap().index + 1;
        append(&mut wal, next, next + 1, 1).await;
    }
    let last = wal.last();
    spares(&wal).await;
    drop(wal);

    // Another power loss undoes the creation of the spares.
    let disk = disk.restart();
    for number in [4, 5] {
        disk.remove(&path(number)).unwrap();
    }
    assert_eq!(open(&disk).await.last(), last);
}

#[tokio::test]
async fn a_long_log_opens_with_as_few_syncs_as_a_short_one() {
    let mut syncs = Vec::new();
    for segments in [4, 20] {
        let disk = log_that_ends_in(segments).await;
        let before = disk.syncs();
        let _wal = open(&disk).await;
        syncs.push(disk.syncs() - before);
    }

    assert!(syncs[1] <= syncs[0] + 1, "{syncs:?}");
}

#[tokio::test]
async fn a_log_of_the_first_release_which_noted_nothing_is_read() {
    let disk = log_that_ends_in(3).await;
    let silence = |disk: &ModelDisk| {
        disk.remove(crate::wal::DURABLE_MARK).unwrap();
        disk.contents()
            .keys()
            .for_each(|name| disk.damage(name, |bytes| bytes[32..RECORDS as usize].fill(0)))
    };
    silence(&disk);
    // It kept one spare.
    disk.remove(&path(5)).unwrap();
    let before = bodies(&open(&disk).await).await;
    assert!(before.len() > 10);
    let disk = disk.restart();
    silence(&disk);
    disk.damage(&path(2), |bytes| bytes.truncate(4796 - 1));
    assert!(
        refusal(&disk)
            .await
            .contains("0000000000000002.wal: it ends at offset 4795")
    );
}

#[test]
fn a_torn_end_says_which_entries_it_held() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut segment = runtime.block_on(async {
        let disk = ModelDisk::new();
        append(&mut open(&disk).await, 0, 4, 1).await;
        disk.contents().remove(FIRST).unwrap()
    });
    let written = segment.iter().rposition(|&byte| byte != 0).unwrap();
    segment[written] = 0;
    let found = recover_bytes(&[&segment]).unwrap();
    assert_eq!((found.torn, found.cut_off), (true, Some(3..=3)));
    assert_eq!(found.live.last(), Some(id(2, 1)));
}
