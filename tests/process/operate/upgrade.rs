//! The steps of `docs/operate/upgrading.md`, as they are written, under load.

use super::MUSTER;
use super::machines::Machines;
use super::pages::section;
use crate::http::{Request, call};
use crate::process::load::Load;
use crate::process::mixed::old_binary;
use crate::process::{LONG, SOON, eventually};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const HOSTS: [&str; 4] = ["s1", "s2", "s3", "c1"];

/// Default reads through some agents, one after the other.
struct Reads {
    enough: Arc<AtomicBool>,
    readers: Vec<JoinHandle<Vec<Result<Duration, String>>>>,
}

impl Reads {
    fn through(addresses: impl Iterator<Item = String>) -> Reads {
        let enough = Arc::new(AtomicBool::new(false));
        let reader = |address: String| {
            let enough = enough.clone();
            thread::spawn(move || {
                std::iter::from_fn(|| (!enough.load(Ordering::Acquire)).then(|| read(&address)))
                    .collect()
            })
        };
        Reads {
            readers: addresses.map(reader).collect(),
            enough,
        }
    }

    /// Stops the reads. Returns each one's latency or error.
    fn stop(mut self) -> Vec<Result<Duration, String>> {
        self.enough.store(true, Ordering::Release);
        std::mem::take(&mut self.readers)
            .into_iter()
            .flat_map(|reader| reader.join().expect("a reader does not panic"))
            .collect()
    }
}

impl Drop for Reads {
    fn drop(&mut self) {
        self.enough.store(true, Ordering::Release);
    }
}

fn read(address: &str) -> Result<Duration, String> {
    let begun = Instant::now();
    match call(address, &Request::get("/v1/kv/app/greeting?raw", LONG)) {
        Ok(answer) if answer.body == b"hello" => Ok(begun.elapsed()),
        Ok(answer) => Err(format!(
            "{address}: {} {}",
            answer.status,
            String::from_utf8_lossy(&answer.body)
        )),
        Err(error) => Err(format!("{address}: {error}")),
    }
}

/// Upgrades a cluster while `writers` write, and verifies every acknowledged write on every server. Returns the reads
/// through those `readers` that were not being restarted.
fn upgraded(
    mut machines: Machines,
    writers: &[&str],
    readers: &[&str],
) -> Vec<Result<Duration, String>> {
    let (steps, mut reads) = (
        section("operate/upgrading.md", "Upgrade a cluster"),
        Vec::new(),
    );
    machines.follow(&steps, 1..2);
    machines.package = MUSTER.into();
    let load = Load::on(writers.iter().map(|host| machines.agent(host)));
    for host in HOSTS {
        let reading = Reads::through(
            readers
                .iter()
                .filter(|other| **other != host)
                .map(|other| machines.agent(other).http.clone()),
        );
        machines.follow_renamed(
            &steps,
            if host == "c1" { 5..6 } else { 2..5 },
            &[("s1", host)],
        );
        let before = load.acknowledged();
        eventually(
            "writes go on",
            LONG,
            || load.acknowledged() >= before + 20,
            || machines.said(),
        );
        reads.extend(reading.stop());
    }
    machines.follow(&steps, 6..7);

    let written = load.stop();
    machines.are_whole(&HOSTS[..3]);
    for server in &HOSTS[..3] {
        let keys = machines
            .printed(server, "muster kv get -stale -keys w/")
            .expect("it answers");
        let keys: BTreeSet<&str> = keys.lines().collect();
        let lost: Vec<u32> = written
            .iter()
            .map(|write| write.number)
            .filter(|n| !keys.contains(format!("w/{n}").as_str()))
            .collect();
        assert!(
            lost.is_empty(),
            "{server} lost acknowledged writes {lost:?}{}",
            machines.said()
        );
    }
    println!(
        "{} writes were acknowledged, and every server has them",
        written.len()
    );
    reads
}

#[test]
fn the_steps_lose_no_write() {
    upgraded(Machines::installed("restarts"), &["c1"], &[]);
}

#[test]
#[ignore = "long tier"]
fn the_steps_lose_no_write_with_secure() {
    let mut machines = Machines::secured("restarts");

    // The writers send no token.
    let setting = format!("acl {{ tokens {{ default = {:?} }} }}", machines.token());
    machines.run(
        "c1",
        &format!("echo '{setting}' > /etc/muster.d/default.hcl && muster reload"),
    );
    upgraded(machines, &["c1"], &[]);
}

#[test]
#[ignore = "long tier"]
fn from_the_old_release_no_write_is_lost_and_every_read_is_answered() {
    let Some(old) = old_binary() else { return };
    let machines = Machines::installed_from("rolling", old);
    let reads: Vec<Duration> = upgraded(machines, &HOSTS, &HOSTS)
        .into_iter()
        .map(|read| read.expect("a read is answered"))
        .collect();
    let longest = *reads.iter().max().expect("there were reads");
    println!("the longest of {} reads took {longest:?}", reads.len());
    assert!(longest < SOON, "{longest:?}");
}
