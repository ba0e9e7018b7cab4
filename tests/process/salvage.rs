//! `operator raft salvage` on the directories of killed servers.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually, muster, text};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The command's JSON, or its error. Paths are relative to the site.
fn salvage(site: &Site, arguments: &str) -> Result<Value, String> {
    let output = muster()
        .current_dir(&site.folder)
        .args(["operator", "raft", "salvage", "-format=json"])
        .args(arguments.split(' '))
        .output()
        .expect("the binary runs");

    if output.stdout.is_empty() {
        assert_eq!(output.status.code(), Some(1));
        return Err(text(&output.stderr));
    }

    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let is_as_asked = report["Complete"] == true || arguments.contains("-stop-before");
    let code = if is_as_asked { 0 } else { 2 };
    assert_eq!(output.status.code(), Some(code), "{report}");
    Ok(report)
}

/// Everything below `directory`, in order, with the time of its last change.
fn tree(directory: &Path) -> Vec<(PathBuf, SystemTime)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Ok(modified) = entry.metadata().and_then(|it| it.modified()) {
            found.push((entry.path(), modified));
            found.extend(tree(&entry.path()));
        }
    }

    found.sort();
    found
}

/// Overwrites one byte of `marker` in `file`.
pub(super) fn damage(file: &Path, marker: &str) {
    let bytes = fs::read(file).expect("the file");
    let offset = bytes
        .windows(marker.len())
        .position(|window| window == marker.as_bytes())
        .expect("the marker");

    let file = fs::File::options()
        .write(true)
        .open(file)
        .expect("the file");
    file.write_all_at(b"?", offset as u64).expect("a write");
}

pub(super) fn first_segment(site: &Site, host: usize) -> PathBuf {
    tree(&site.folder.join(format!("n{host}/raft/wal")))
        .swap_remove(0)
        .0
}

/// Writes `k0` to `k5`, and waits until every server has each.
pub(super) fn write_markers(cluster: &Cluster) {
    for number in 0..6 {
        let key = format!("k{number}");
        eventually(
            "it is written",
            LONG,
            || cluster.client.put(&key, &format!("marker-{number}")),
            || cluster.said(),
        );

        let has_it = |server: &Agent| server.json(&format!("/v1/kv/{key}?stale")).is_some();
        eventually(
            "all have it",
            LONG,
            || cluster.servers.iter().all(has_it),
            || cluster.said(),
        );
    }
}

fn lone_server(site: &Site, host: u8, hcl: &str) -> Agent {
    let server = site
        .agent(host, &["-server", "-bootstrap-expect=1", "-hcl", hcl])
        .started();
    eventually(
        "it takes writes",
        LONG,
        || server.put("first", "marker"),
        || server.said(),
    );
    server
}

#[test]
fn damaged_logs_fill_each_others_gaps() {
    let mut cluster = Cluster::formed("salvage-logs");
    write_markers(&cluster);
    let lost = cluster.client.json("/v1/kv/k1").expect("the key")[0]["ModifyIndex"].clone();

    let refused = salvage(&cluster.site, "-data-dir=n1 a.snap").unwrap_err();
    assert!(refused.contains("in use by a running agent"), "{refused}");

    cluster.servers.iter_mut().for_each(Agent::kill);
    let site = &cluster.site;
    for (host, marker) in [(1, "marker-1"), (2, "marker-0"), (3, "marker-2")] {
        damage(&first_segment(site, host), marker);
    }
    let before = tree(&site.folder.join("n1"));

    for (arguments, keys) in [
        ("-data-dir=n1 a.snap", 2),
        ("-data-dir=n1 -skip-gaps b.snap", 6),
    ] {
        let alone = salvage(site, arguments).unwrap();
        assert_eq!(alone["Missing"], json!([{"First": lost, "Last": lost}]));
        assert_eq!(alone["Keys"], keys);
        assert_eq!(alone["HasMajority"], false);
    }

    let together = salvage(site, "-data-dir=n1 -data-dir=n2 -data-dir=n3 all.snap").unwrap();
    assert_eq!(together["Complete"], true, "{together}");

    let arguments = format!("-data-dir=n1 -data-dir=n2 -data-dir=n3 -stop-before={lost} part.snap");
    let stopped = salvage(site, &arguments).unwrap();
    assert_eq!(stopped["Keys"], 2);
    assert_eq!(stopped["StoppedBefore"], lost);
    assert_eq!(stopped["Complete"], false);

    for (arguments, words) in [
        ("-data-dir=n1 all.snap", "exists already"),
        ("-data-dir=n1 n1/raft/c.snap", "is inside n1"),
        ("-data-dir=n1/raft c.snap", "must be a server's data_dir"),
        ("c.snap", "Missing -data-dir"),
    ] {
        let refused = salvage(site, arguments).unwrap_err();
        assert!(refused.contains(words), "{refused}");
    }
    assert_eq!(tree(&site.folder.join("n1")), before);

    let archive = site.folder.join("all.snap");
    assert_eq!(archive.metadata().unwrap().permissions().mode() & 0o077, 0);

    let mut new = lone_server(site, 6, "log_level = \"info\"");
    let restored = new.command(&["snapshot", "restore"], &[&archive.display().to_string()]);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    for number in 0..6 {
        assert_eq!(
            new.value(&format!("k{number}")),
            Some(format!("marker-{number}"))
        );
    }

    new.kill();
    let refused = salvage(site, "-data-dir=n1 -data-dir=n6 c.snap").unwrap_err();
    assert!(refused.contains("salvage each by itself"), "{refused}");
}

#[test]
#[ignore = "long tier"]
fn the_older_snapshot_stands_in_for_a_damaged_one() {
    let site = Site::new("salvage-snapshots");
    let mut server = lone_server(
        &site,
        1,
        "raft_snapshot_threshold = 20\nraft_snapshot_interval = \"100ms\"",
    );
    let snapshots = || {
        let mut files = tree(&site.folder.join("n1/raft/snapshots"));
        files.retain(|(path, _)| path.extension().is_some_and(|it| it == "snapshot"));
        files
    };

    let mut keys = 1;
    let write = || {
        keys += usize::from(server.put(&format!("k{keys}"), "1"));
        snapshots().len() >= 2
    };
    eventually("there are two snapshots", LONG, write, || server.said());
    server.kill();

    let intact = salvage(&site, "-data-dir=n1 a.snap").unwrap();
    damage(&snapshots().pop().expect("a snapshot").0, "marker");
    let damaged = salvage(&site, "-data-dir=n1 b.snap").unwrap();

    let base = |summary: &Value| summary["SnapshotIndex"].as_u64().expect("a snapshot");
    assert!(base(&damaged) < base(&intact));
    assert!(
        damaged["Damage"].to_string().contains("checksum"),
        "{damaged}"
    );
    assert_eq!(damaged["Keys"], keys);
    assert_eq!(damaged["Complete"], true);

    fs::remove_dir_all(site.folder.join("n1/raft/wal")).unwrap();
    let without_log = salvage(&site, "-data-dir=n1 c.snap").unwrap();
    assert_eq!(
        without_log["Missing"],
        json!([{"First": base(&damaged) + 1, "Last": base(&intact)}])
    );
    assert_eq!(without_log["HasMajority"], false);

    fs::remove_dir_all(site.folder.join("n1/raft/snapshots")).unwrap();
    let refused = salvage(&site, "-data-dir=n1 d.snap").unwrap_err();
    assert!(refused.contains("no snapshot file was made"), "{refused}");
}
