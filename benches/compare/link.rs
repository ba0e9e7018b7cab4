//! Network delay between servers on loopback.
//!
//! Each server advertises the address of a relay, which holds TCP's bytes for half a round trip in each direction. That
//! needs neither root nor `netem`. It has no loss and no limit on bandwidth.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The links of one cluster. Its relays run until the process ends.
#[derive(Clone, Default)]
pub struct Links {
    one_way_micros: Arc<AtomicU64>,
}

impl Links {
    pub fn set_round_trip(&self, round_trip: Duration) {
        let micros = round_trip.as_micros() as u64 / 2;
        self.one_way_micros.store(micros, Ordering::Relaxed);
    }

    /// Returns the address of a new TCP relay to `server`.
    pub fn relay(&self, server: SocketAddr) -> SocketAddr {
        let address = relay_address(server);
        let listener = TcpListener::bind(address).expect("a free address");

        let links = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if let Ok(server) = TcpStream::connect(server) {
                    links.carry(&client, &server);
                    links.carry(&server, &client);
                }
            }
        });
        address
    }

    fn carry(&self, from: &TcpStream, to: &TcpStream) {
        let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a descriptor"));
        to.set_nodelay(true).expect("an open socket");
        let (hold, held) = mpsc::channel::<(Instant, Vec<u8>)>();

        let micros = self.one_way_micros.clone();
        thread::spawn(move || {
            let mut buffer = vec![0; 256 << 10];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                let due = Instant::now() + Duration::from_micros(micros.load(Ordering::Relaxed));
                if hold.send((due, buffer[..length].to_vec())).is_err() {
                    return;
                }
            }
        });

        thread::spawn(move || {
            for (due, bytes) in held {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            let _may_be_closed = to.shutdown(Shutdown::Both);
        });
    }
}

/// Relays gossip's datagrams to `server`, without a delay. Each sender gets a socket for its replies.
pub fn relay_datagrams(server: SocketAddr) {
    let front = Arc::new(UdpSocket::bind(relay_address(server)).expect("a free address"));

    let open = {
        let front = front.clone();
        move |sender: SocketAddr| {
            let back = Arc::new(UdpSocket::bind("127.0.0.1:0").expect("a port"));
            let (front, replies) = (front.clone(), back.clone());
            thread::spawn(move || {
                let mut buffer = [0; 2_048];
                while let Ok(length) = replies.recv(&mut buffer) {
                    let _may_be_lost = front.send_to(&buffer[..length], sender);
                }
            });
            back
        }
    };

    thread::spawn(move || {
        let (mut buffer, mut senders) = ([0; 2_048], BTreeMap::new());
        while let Ok((length, sender)) = front.recv_from(&mut buffer) {
            let back = senders.entry(sender).or_insert_with(|| open(sender));
            let _may_be_lost = back.send_to(&buffer[..length], server);
        }
    });
}

/// The same port on another loopback address.
fn relay_address(server: SocketAddr) -> SocketAddr {
    let SocketAddr::V4(server) = server else {
        panic!("{server} is no IPv4 address");
    };
    let [first, second, third, fourth] = server.ip().octets();
    SocketAddr::from(([first, second + 10, third, fourth], server.port()))
}
