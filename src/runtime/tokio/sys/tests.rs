//! What both variants do alike.

use super::portable::Portable;
use super::{PidEntry, System, system};
use rustix::io::{FdFlags, fcntl_getfd};
use rustix::net::{AddressFamily, SocketType};
use rustix::process::{getpgrp, getpid, getppid};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::process::Command;

fn variants() -> [&'static dyn System; 2] {
    [system(), &Portable]
}

#[test]
fn the_process_table_has_this_process() {
    let own = PidEntry {
        id: getpid(),
        parent: getppid().map_or(0, |id| id.as_raw_nonzero().get()),
        group: getpgrp(),
    };

    for variant in variants() {
        assert!(variant.processes().contains(&own));
    }
}

#[test]
fn the_memory_limit_is_known() {
    let [limit, machine] = variants().map(|it| it.memory_limit().unwrap());
    assert!((16 << 20..=machine).contains(&limit), "{limit} {machine}");
}

#[test]
fn an_anonymous_file_has_no_path_and_keeps_its_bytes() {
    for variant in variants() {
        let mut file = variant.anonymous_file("test").unwrap();
        file.write_all(b"secret").unwrap();
        file.rewind().unwrap();

        let mut text = String::new();
        file.read_to_string(&mut text).unwrap();
        assert_eq!(text, "secret");
        assert_eq!(file.metadata().unwrap().nlink(), 0);
    }
}

#[test]
fn a_socket_is_closed_at_exec() {
    for variant in variants() {
        let socket = variant.socket(AddressFamily::INET, SocketType::DGRAM);
        assert_eq!(fcntl_getfd(socket.unwrap()), Ok(FdFlags::CLOEXEC));
    }
}

#[test]
fn an_ignored_hangup_is_seen() {
    const UNDER_NOHUP: &str = "MUSTER_TEST_UNDER_NOHUP";

    let [own, portable] = variants().map(|it| it.ignores_hangup());
    assert_eq!(own, portable);
    if std::env::var_os(UNDER_NOHUP).is_some() {
        assert!(portable);
        return;
    }

    let mut again = Command::new("nohup");
    again.arg(std::env::current_exe().unwrap());
    again.arg("an_ignored_hangup_is_seen").env(UNDER_NOHUP, "1");

    let printed = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(printed.contains("ok. 1 passed"), "{printed}");
}
