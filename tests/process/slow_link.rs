//! A TCP relay that adds latency, without a limit on the bandwidth.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// `latency` gives the delay of each piece that is read, in either direction.
pub(super) fn relay(listen: &str, target: String, latency: fn(&[u8]) -> Duration) {
    let listener = TcpListener::bind(listen).expect("a free port");
    thread::spawn(move || {
        for (one, other) in listener
            .incoming()
            .filter_map(|one| one.ok().zip(TcpStream::connect(&target).ok()))
        {
            delay(
                one.try_clone().expect("a handle"),
                other.try_clone().expect("a handle"),
                latency,
            );
            delay(other, one, latency);
        }
    });
}

fn delay(mut from: TcpStream, mut to: TcpStream, latency: fn(&[u8]) -> Duration) {
    let (queue, queued) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = [0; 16_384];
        while from.read(&mut buffer).is_ok_and(|count| {
            count > 0
                && queue
                    .send((Instant::now(), buffer[..count].to_vec()))
                    .is_ok()
        }) {}
    });
    thread::spawn(move || {
        let _closed = queued.into_iter().try_for_each(|(read, bytes)| {
            thread::sleep(latency(&bytes).saturating_sub(read.elapsed()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Both)
    });
}
