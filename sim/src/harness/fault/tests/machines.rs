use super::{around, wait};
use crate::harness::Nodes;
use muster_runtime::{Disk, DiskFile, Runtime, timeout};
use sim_record::HostId;
use sim_world::runtime::Sim;
use sim_world::{self as world, now};
use std::time::Duration;

/// The result of a write and ten syncs on n1.
async fn write(nodes: &Nodes) -> String {
    let writing = nodes.spawn(HostId(1), async {
        let (began, file) = (
            now(),
            Sim::disk("/data".as_ref())?.create(&now().to_string())?,
        );
        file.write_at(0, &[1; 100])?;
        for _ in 0..10 {
            file.sync()
                .await
                .map_err(|_| std::io::Error::other("sync failed"))?;
        }
        Ok::<_, std::io::Error>(if now() - began > 1_000_000_000 {
            "slow"
        } else {
            "done"
        })
    });
    let written = timeout::<Sim, _>(Duration::from_secs(30), writing)
        .await
        .map_or(Ok("hangs"), Result::unwrap);
    let in_words = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::QuotaExceeded => "no space within the quota".to_owned(),
        _ => error.to_string(),
    };
    written.map_or_else(in_words, str::to_owned)
}

#[test]
fn each_fault_of_a_disk_shows_while_it_is_in_force() {
    let cases = [
        ("fill-disk n1 99 bytes-left", "no storage space"),
        ("no-descriptors n1", "no storage space"),
        ("sync-errors n1 1000000 ppm", "sync failed"),
        ("write-errors n1 1000000 ppm", "os error 5"),
        ("space-errors n1 1000000 ppm", "space"),
        ("read-only n1", "os error 30"),
        ("slow-disk n1 1s", "slow"),
        ("stall-disk n1", "hangs"),
        ("hang-disk n1", "hangs"),
        ("freeze n1", "hangs"),
        ("stall-disk n2", "done"),
    ];
    for (fault, shows) in cases {
        let [before, under, after] = around(fault, write);
        assert!(
            before == "done" && under.contains(shows) && after == "done",
            "{fault}: {before}, {under}, {after}"
        );
    }
}

/// Over 100 s on n1: the gain of the monotonic and the wall clock in ms, and the wall clock's offset in s.
async fn clocks(_: &Nodes) -> [i64; 3] {
    let read = |host| {
        world::with(|w| {
            [
                w.hosts[&host].clock.monotonic(w.now()),
                w.hosts[&host].clock.wall(w.now()),
            ]
            .map(|nanos| nanos as i64)
        })
    };
    let before = read(HostId(1));
    wait(100_000).await;
    let [monotonic, wall] = [0, 1]
        .map(|clock| (read(HostId(1))[clock] - before[clock] + 500_000) / 1_000_000 - 100_000);
    [
        monotonic,
        wall,
        (read(HostId(1))[1] - read(HostId(2))[1]) / 999_000_000,
    ]
}

#[test]
fn each_fault_of_clocks_shows_and_the_wall_clock_stays_wrong() {
    let cases = [
        ("drift n1 50000 ppm", [5_000, 5_000, 5]),
        ("wall-step n1 -60000 ms", [0, 0, -60]),
        ("wall-rate n1 -12 ppm", [0, -1, 0]),
        ("wall-rate n1 -1000000 ppm", [0, -100_000, -100]),
        ("suspend n1", [-100_000, 0, 0]),
    ];
    for (fault, under) in cases {
        assert_eq!(
            around(fault, clocks),
            [[0; 3], under, [0, 0, under[2]]],
            "{fault}"
        );
    }
}

#[test]
fn work_on_a_slow_cpu_takes_as_much_longer() {
    let seconds = around("slow-cpu n1 5 times", async |nodes| {
        let began = now();
        let work = async {
            for _ in 0..1_000 {
                wait(1).await;
            }
        };
        nodes.spawn(HostId(1), work).await.unwrap();
        (now() - began + 500_000_000) / 1_000_000_000
    });
    assert_eq!(seconds, [1, 5, 1]);
}
