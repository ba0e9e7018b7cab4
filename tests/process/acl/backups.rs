//! Continuous backup, point-in-time recovery and `kv restore`.

use super::secure::{await_writes, first_server};
use super::{Agent, LONG, ROOT, Site, server, string, text};
use crate::process::{eventually, muster};
use base64::Engine;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

fn backup_flag(dir: &Path, more: &str) -> String {
    format!(r#"-hcl=backup {{ dir = {dir:?} log_interval = "1s" {more} }}"#)
}

/// Runs a command that needs no agent.
fn offline(line: &str, more: &[&Path]) -> Result<String, String> {
    let output = muster()
        .args(line.split(' '))
        .args(more)
        .output()
        .expect("it runs");
    let printed = text(&output.stdout) + &text(&output.stderr);
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

fn windows(dir: &Path) -> Vec<Value> {
    let listed = offline("backup list -format=json", &[dir]).unwrap_or_default();
    serde_json::from_str(&listed).unwrap_or_default()
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mut paths =
        Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|it| it == extension)));
    paths.sort();
    paths
}

/// The rows of an archive, without its header.
fn rows(archive: &Path) -> Vec<Value> {
    let lines = offline("snapshot decode", &[archive]).unwrap();
    lines
        .lines()
        .skip(1)
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

impl Agent {
    /// Writes a key, and returns the index of that.
    fn write(&self, token: &str, key: &str, value: &str) -> u64 {
        assert_eq!(
            self.ask(token, &format!("PUT /v1/kv/{key}"), value).status,
            200
        );
        let key = key.split('?').next().unwrap();
        let found = self.must(token, &format!("GET /v1/kv/{key}"), &Value::Null);
        found[0]["ModifyIndex"].as_u64().unwrap()
    }

    fn await_backup(&self, dir: &Path, index: u64) {
        self.until("the backup has the write", || {
            windows(dir)
                .last()
                .is_some_and(|it| it["LastIndex"].as_u64() >= Some(index))
        });
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        let printed = self.prints(ROOT, "kv get -recurse", &[prefix]);
        printed.lines().map(str::to_owned).collect()
    }
}

#[test]
fn a_deleted_prefix_comes_back_as_it_was_a_moment_before() {
    let site = Site::new("backup-prefix");
    let dir = site.folder.join("backups");
    let mut agent = server(&site, &[&backup_flag(&dir, "")]);

    for number in 0..70 {
        agent.write(ROOT, &format!("app/{number:02}?flags={number}"), "old");
    }
    agent.write(ROOT, "other", "old");
    // A crash loses no entry of the backup: the server applies them again.
    agent.kill();
    agent.start();
    agent.until("it leads again", || agent.leader().is_some());
    let last = agent.write(ROOT, "app/00", "last");
    let before = agent.keys("app/");
    agent.must(ROOT, "DELETE /v1/kv/app/?recurse", &Value::Null);

    let session = agent.must(ROOT, "PUT /v1/session/create", &json!({"NodeChecks": []}));
    agent.write(
        ROOT,
        &format!("app/01?acquire={}", string(&session["ID"])),
        "held",
    );
    agent.write(ROOT, "app/new", "new");
    agent.await_backup(&dir, agent.write(ROOT, "other", "new"));
    assert_eq!(windows(&dir).len(), 1);

    let timeline = agent.prints(ROOT, "timeline", &[]);
    assert!(
        timeline.contains("removed 70 keys with the prefix \"app/\""),
        "{timeline}"
    );

    let source = [format!("-from={}", dir.display()), format!("-index={last}")];
    let restore = |flags: &[&str]| {
        agent.run(
            ROOT,
            "kv restore",
            &[&[&*source[0], &source[1]], flags, &["app/"]].concat(),
        )
    };

    let (code, shown) = restore(&[]);
    assert!(
        code == 1 && shown.contains("create  app/00 (4 bytes)") && shown.contains("-yes"),
        "{shown}"
    );
    assert_eq!(agent.keys("app/"), ["app/01:held", "app/new:new"]);

    let (code, shown) = restore(&["-yes"]);
    assert!(code == 0 && shown.contains("Restored 69 of 69"), "{shown}");
    assert!(
        shown.contains("keep    app/01 (it is a held lock)"),
        "{shown}"
    );
    assert!(restore(&["-yes", "-prune"]).1.contains("Restored 1 of 1"));
    assert!(restore(&["-yes"]).1.contains("Nothing to restore"));

    let expected = Vec::from_iter(before.iter().map(|line| line.replace("01:old", "01:held")));
    assert_eq!(agent.keys("app/"), expected);
    assert_eq!(
        agent.must(ROOT, "GET /v1/kv/app/69", &Value::Null)[0]["Flags"],
        69
    );
    assert_eq!(agent.keys("other"), ["other:new"]);
}

#[test]
#[ignore = "long tier"]
fn the_history_and_an_archive_restore_a_prefix_with_its_ttls() {
    let site = Site::new("backup-history");
    let agent = server(&site, &[]);
    let archive = site.folder.join("saved.snap");

    agent.write(ROOT, "app/plain", "1");
    let index = agent.write(ROOT, "app/lease?ttl=1h", "2");
    agent.prints(ROOT, "snapshot save", &[archive.to_str().unwrap()]);

    let time = format!(
        "-time={}",
        Tokio::wall()
            .rfc3339()
            .replace('T', " ")
            .replace('Z', " UTC")
    );

    for source in [
        time,
        format!("-index={index}"),
        format!("-from={}", archive.display()),
    ] {
        agent.must(ROOT, "DELETE /v1/kv/?recurse", &Value::Null);
        agent.prints(ROOT, "kv restore -yes", &[&source, "app/"]);

        assert_eq!(agent.keys("app/"), ["app/lease:2", "app/plain:1"]);
        let refreshed = |key| agent.run(ROOT, "kv put -ttl-refresh", &[key]).0 == 0;
        assert_eq!(
            [refreshed("app/lease"), refreshed("app/plain")],
            [true, false]
        );

        // Only the TTL differs.
        agent.write(ROOT, "app/plain?ttl=1h", "1");
        agent.prints(ROOT, "kv restore -yes", &[&source, "app/"]);
        assert!(!refreshed("app/plain"));
    }

    let (code, shown) = agent.run(ROOT, "kv restore -time=2d", &["app/"]);
    assert!(code == 1 && shown.contains("is not remembered"), "{shown}");
    let (code, shown) = agent.run(ROOT, "kv restore -time=2200-01-01T00:00:00Z", &["app/"]);
    assert!(code == 1 && shown.contains("is in the future"), "{shown}");

    let token = agent.token(r#"key "app/plain" { policy = "write" }"#);
    agent.must(ROOT, "DELETE /v1/kv/?recurse", &Value::Null);
    let source = format!("-index={index}");
    let (code, ..) = agent.run(&token.secret, "kv restore -yes", &[&source, "app/"]);
    assert_eq!(agent.keys("app/"), ["app/plain:1"]);
    assert_eq!(code, 1, "a key that ACLs hide is missing");
}

#[test]
#[ignore = "long tier"]
fn a_time_is_recovered_across_a_restore_and_damage_is_named() {
    let site = Site::new("backup-time");
    let (dir, out) = (site.folder.join("backups"), site.folder.join("out.snap"));
    let agent = server(&site, &[&backup_flag(&dir, "")]);
    let value_at = |flag: &str| {
        offline(&format!("backup recover {flag}"), &[&dir, &out])?;
        let key = rows(&out)
            .into_iter()
            .find(|row| row["Data"]["Key"] == "key")
            .unwrap();
        let bytes = base64::engine::general_purpose::STANDARD.decode(string(&key["Data"]["Value"]));
        Ok::<_, String>(text(&bytes.unwrap()))
    };

    agent.await_backup(&dir, agent.write(ROOT, "key", "first"));
    let then = format!("-time={}", string(&windows(&dir)[0]["LastTime"]));
    let second = agent.write(ROOT, "key", "second");
    agent.await_backup(&dir, second);
    assert_eq!(value_at(&then).as_deref(), Ok("first"));

    agent.prints(ROOT, "snapshot restore", &[out.to_str().unwrap()]);
    assert_eq!(agent.keys("key"), ["key:first"]);
    let third = agent.write(ROOT, "key", "third");
    agent.await_backup(&dir, third);

    assert!(
        windows(&dir).iter().all(|it| it["FollowsGap"] == false),
        "{:?}",
        windows(&dir)
    );
    assert_eq!(
        value_at(&format!("-index={second}")).as_deref(),
        Ok("second")
    );
    assert_eq!(value_at(&format!("-index={third}")).as_deref(), Ok("third"));
    assert!(
        value_at("-time=2200-01-01T00:00:00Z")
            .unwrap_err()
            .contains("the backup ends")
    );

    agent.signal(Signal::STOP);
    let holds_second = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let indexes = Vec::from_iter(
            name.split('-')
                .skip(3)
                .take(2)
                .map(|it| it.parse::<u64>().unwrap()),
        );
        indexes[0] < second && second <= indexes[1]
    };
    let damaged = files(&dir, "log").into_iter().find(holds_second).unwrap();
    fs::write(&damaged, &fs::read(&damaged).unwrap()[1..]).unwrap();

    let error = value_at(&format!("-index={second}")).unwrap_err();
    let name = damaged.file_name().unwrap().to_str().unwrap();
    assert!(
        error.contains(name) && error.contains("The last time that can be reached"),
        "{error}"
    );
}

#[test]
#[ignore = "long tier"]
fn a_secure_clusters_backup_replays_to_its_archive_without_the_ca() {
    let site = Site::new("backup-secure");
    let dir = site.folder.join("backups");
    let (saved, recovered) = (
        site.folder.join("saved.snap"),
        site.folder.join("recovered.snap"),
    );
    let (agent, root, _) = first_server(&site, 1, &["-bootstrap-expect=1", &backup_flag(&dir, "")]);
    await_writes(&agent, &root);

    agent.await_backup(&dir, agent.write(&root, "key", "first"));
    agent.prints(&root, "tls rotate-ca", &[]);
    let printed = agent.prints(&root, "snapshot save", &[saved.to_str().unwrap()]);
    let index = printed.lines().next().unwrap().rsplit(' ').next().unwrap();

    agent.await_backup(&dir, index.parse().unwrap());
    offline(
        &format!("backup recover -index={index}"),
        &[&dir, &recovered],
    )
    .unwrap();

    let stored = |archive| {
        Vec::from_iter(
            rows(archive)
                .into_iter()
                .filter(|row| row["Type"] != "Index"),
        )
    };
    assert_eq!(stored(&recovered), stored(&saved));
    assert!(
        stored(&saved)
            .iter()
            .any(|row| row["Data"]["NodeIdentities"][0]["NodeName"] == "n1")
    );
}

#[test]
#[ignore = "long tier"]
fn a_lost_directory_delays_no_write_and_is_reported_until_it_is_back() {
    let site = Site::new("backup-lost");
    let dir = site.folder.join("backups");
    let agent = server(&site, &[&backup_flag(&dir, "")]);
    let doctor_says =
        |part: &str| agent.until(part, || agent.run(ROOT, "doctor", &[]).1.contains(part));

    agent.await_backup(&dir, agent.write(ROOT, "key", "first"));
    doctor_says("The last good backup is");

    agent.until("the directory is replaced by a file", || {
        fs::remove_dir_all(&dir).is_ok() && fs::write(&dir, "").is_ok()
    });
    doctor_says("n1 cannot write its backup");
    let index = agent.write(ROOT, "key", "second");

    fs::remove_file(&dir).unwrap();
    agent.await_backup(&dir, index);
    agent.until("doctor is content", || {
        !agent.run(ROOT, "doctor", &[]).1.contains("cannot write")
    });
    assert!(agent.said().contains("files have disappeared"));
    assert!(text(&agent.ask(ROOT, "GET /v1/agent/metrics", "").body).contains("backup.age"));
}

#[test]
fn a_directory_that_cannot_be_one_refuses_the_start() {
    let site = Site::new("backup-refused");
    let file = site.folder.join("file");
    fs::write(&file, "").unwrap();

    let mut agent = site
        .agent(1, &["-server", &backup_flag(&file.join("backups"), "")])
        .started();
    assert_eq!(agent.ended(LONG), Some(1));
    assert!(
        agent
            .said()
            .contains("make it a directory that this user can write to")
    );
}

#[test]
#[ignore = "long tier"]
fn files_are_shipped_until_that_works_and_retention_spares_other_clusters() {
    let site = Site::new("backup-shipped");
    let (dir, remote) = (site.folder.join("backups"), site.folder.join("remote"));
    let foreign = dir.join("0000000000000001-0-00000001-000000000001-20200101T000000.000Z.snap");
    fs::create_dir_all(&dir).unwrap();
    fs::write(&foreign, "").unwrap();

    let command = format!(r#"cp "$MUSTER_BACKUP_FILE" {}/"#, remote.display());
    let more = format!(r#"interval = "2s" retain = "4s" ship_command = {command:?}"#);
    let agent = server(&site, &[&backup_flag(&dir, &more)]);
    agent.until("doctor knows", || {
        agent.run(ROOT, "doctor", &[]).1.contains("n1 cannot ship")
    });

    fs::create_dir(&remote).unwrap();
    agent.await_backup(&remote, agent.write(ROOT, "key", "value"));

    let shipped = files(&remote, "snap").remove(0);
    agent.until("that archive has expired", || {
        !dir.join(shipped.file_name().unwrap()).exists()
    });
    assert!(foreign.exists() && files(&dir, "snap").len() > 1);
}

#[test]
#[ignore = "long tier"]
fn a_truncated_archive_is_noticed_and_verification_names_it() {
    let site = Site::new("backup-verify");
    let dir = site.folder.join("backups");
    let agent = server(&site, &[&backup_flag(&dir, "")]);
    agent.await_backup(&dir, agent.write(ROOT, "key", "first"));
    assert!(
        offline("backup verify", &[&dir])
            .unwrap()
            .ends_with("The backup is recoverable.\n")
    );

    let archive = files(&dir, "snap").remove(0);
    let name = archive.file_name().unwrap().to_str().unwrap();
    fs::write(&archive, &fs::read(&archive).unwrap()[..100]).unwrap();
    agent.says_to(
        ROOT,
        "doctor",
        &[
            "1 damaged file",
            name,
            "[backup-damaged]",
            "The last good backup is",
            "exit 1",
        ],
    );

    let error = offline("backup verify", &[&dir]).unwrap_err();
    assert!(
        error.contains("gap") && error.contains(&format!("Cannot use {name}")),
        "{error}"
    );
    let since = format!("backup verify -since={}", Tokio::wall().rfc3339());
    let verify = || offline(&since, &[&dir]);
    eventually(
        "a later log",
        LONG,
        || verify().is_ok(),
        || format!("{:?}", verify()),
    );

    agent.signal(Signal::STOP);
    offline("backup verify -since=0s", &[&dir]).unwrap_err();
    let last = files(&dir, "log").pop().unwrap();
    fs::rename(&last, last.with_extension("log.gz")).unwrap();
    let error = offline("backup verify", &[&dir]).unwrap_err();
    assert!(error.contains(".log.gz: rename, decompress"), "{error}");
}

#[test]
#[ignore = "long tier"]
fn a_new_command_ships_a_whole_chain_and_a_graceful_shutdown_the_last_file() {
    let site = Site::new("backup-reshipped");
    let (dir, remote) = (site.folder.join("backups"), site.folder.join("remote"));
    fs::create_dir_all(&remote).unwrap();

    let mut agent = server(&site, &[&backup_flag(&dir, "")]);
    let first = agent.write(ROOT, "key", "first");
    agent.await_backup(&dir, first);
    agent.kill();

    let command = format!(r#"cp "$MUSTER_BACKUP_FILE" {}/"#, remote.display());
    agent.flags.push(format!(
        r#"-hcl=backup {{ log_interval = "1h" ship_command = {command:?} }}"#
    ));
    agent.start();
    agent.await_backup(&remote, first);

    agent.until("it leads again", || agent.leader().is_some());
    let last = agent.write(ROOT, "key", "last");
    agent.signal(Signal::TERM);
    assert!(agent.ended(LONG).is_some());

    assert!(windows(&remote)[0]["LastIndex"].as_u64() >= Some(last));
    offline("backup verify", &[&remote]).unwrap();
}

#[test]
fn a_url_is_no_directory() {
    let site = Site::new("backup-url");
    let file = site.folder.join("server.hcl");
    fs::write(
        &file,
        r#"server = true backup { dir = "s3://bucket/x" retain = "7d" }"#,
    )
    .unwrap();
    assert!(
        offline("validate", &[&file])
            .unwrap_err()
            .contains("not a URL")
    );

    let agent = server(&site, &[&format!("-config-file={}", file.display())]);
    agent.says_to(
        ROOT,
        "doctor",
        &["CRITICAL", "its backup.dir is a URL", "exit 2"],
    );
}
