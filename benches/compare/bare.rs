//! Servers that only make the system calls of a durable write.

use rustix::net::{RecvFlags, recv};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::FileExt;

/// A value of 100 bytes in the log, with its key and the record's header.
const RECORD: usize = 210;
const RECORDS_A_FILE: usize = 20_000;

/// A preallocated file, which makes a sync cheapest.
pub struct BareLog {
    file: File,
    records: usize,
}

impl BareLog {
    pub fn new() -> BareLog {
        let path = format!(
            "{}/bare-log-{}",
            env!("CARGO_TARGET_TMPDIR"),
            std::process::id()
        );
        let mut file = File::create(&path).expect("a file");
        std::fs::remove_file(path).expect("it stays while it is open");
        (0..RECORDS_A_FILE).for_each(|_| file.write_all(&[0; RECORD]).expect("room on the disk"));
        file.sync_all().expect("a disk that works");
        BareLog { file, records: 0 }
    }

    pub fn append(&mut self) {
        self.file
            .write_all_at(
                &[7; RECORD],
                (self.records % RECORDS_A_FILE * RECORD) as u64,
            )
            .expect("room on the disk");
        self.file.sync_data().expect("a disk that works");
        self.records += 1;
    }
}

/// A leader for one connection. It responds when its own log and that of one follower, if any, have the write.
pub fn bare_cluster(followers: usize) -> SocketAddr {
    let followers: Vec<SocketAddr> = (0..followers).map(|_| bare_follower()).collect();
    let (listener, socket, mut log) = (
        TcpListener::bind("127.0.0.1:0").expect("a port"),
        udp_socket(),
        BareLog::new(),
    );
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        let (mut client, mut request) = (listener.accept().expect("a client").0, [0; 1024]);
        for index in (1..).map(u64::to_be_bytes) {
            // The client writes a request at once, so it arrives whole.
            let Ok(1..) = client.read(&mut request) else {
                return;
            };
            for follower in &followers {
                socket.send_to(&index, follower).expect("sent");
            }
            log.append();
            let mut confirmed = [0; 8];
            while !followers.is_empty() && confirmed != index {
                socket.recv(&mut confirmed).expect("a follower's answer");
            }
            client
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue")
                .expect("the client waits");
        }
    });
    address
}

fn bare_follower() -> SocketAddr {
    let (socket, mut log) = (udp_socket(), BareLog::new());
    let address = socket.local_addr().expect("bound");
    std::thread::spawn(move || {
        let mut index = [0; 8];
        while let Ok((_, leader)) = socket.recv_from(&mut index) {
            // A lagging follower catches up with a single sync.
            while recv(&socket, &mut index, RecvFlags::DONTWAIT).is_ok() {}
            log.append();
            socket.send_to(&index, leader).expect("sent");
        }
    });
    address
}

fn udp_socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").expect("a port")
}
