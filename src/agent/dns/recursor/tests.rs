//! Recursors that answer, refuse, spoof or stay silent.

use super::{LongAnswer, Recursors};
use crate::dns::counters::{CountedEvent, DnsCounters};
use muster_config::RecursorStrategy;
use muster_dns::Transport;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const QUERY: &[u8] = b"\x12\x34\x01\x00\0\x01\0\0\0\0\0\0\x03www\x07example\0\0\x01\0\x01";

/// How a mock recursor behaves.
#[derive(Clone, Copy)]
enum Habit {
    Answer {
        rcode: u8,
    },
    /// First sends a response with the wrong ID.
    LieThenAnswer,
    Silence,
    /// Truncates over UDP, and answers over TCP.
    CutShort,
    /// Rejects an OPT record.
    KnowsNoEdns,
}

impl Habit {
    fn replies(self, query: &[u8], transport: Transport) -> Vec<Vec<u8>> {
        let reply = |rcode: u8| {
            let mut reply = query.to_vec();
            (reply[2], reply[3]) = (0x81, rcode);
            reply
        };
        match self {
            Habit::Answer { rcode } => vec![reply(rcode)],
            Habit::LieThenAnswer => {
                let mut lie = reply(0);
                lie[1] ^= 1;
                vec![lie, reply(3)]
            }
            Habit::Silence => vec![],
            Habit::CutShort => {
                let mut cut = reply(0);
                cut[2] |= if transport == Transport::Udp { 2 } else { 0 };
                vec![cut]
            }
            Habit::KnowsNoEdns => vec![reply(u8::from(query[11] == 1))],
        }
    }
}

struct Recursor {
    addr: SocketAddr,
    asked: Arc<AtomicU64>,
}

impl Recursor {
    async fn start(habit: Habit) -> Recursor {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let tcp = Tokio::tcp_listen(any).await.unwrap();
        let addr = tcp.local_addr().unwrap();
        let udp = Tokio::udp_bind(addr).await.unwrap();
        let asked = Arc::new(AtomicU64::new(0));
        let (of_udp, of_tcp) = (asked.clone(), asked.clone());
        drop(Tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = udp.recv_from(&mut buffer).await {
                of_udp.fetch_add(1, Ordering::Relaxed);
                for reply in habit.replies(&buffer[..length], Transport::Udp) {
                    udp.send_to(&reply, from).await.unwrap();
                }
            }
        }));
        drop(Tokio::spawn(async move {
            while let Ok((mut stream, _)) = tcp.accept().await {
                of_tcp.fetch_add(1, Ordering::Relaxed);
                let mut query = vec![0; usize::from(stream.read_u16().await.unwrap())];
                stream.read_exact(&mut query).await.unwrap();
                for reply in habit.replies(&query, Transport::Tcp) {
                    stream.write_u16(reply.len() as u16).await.unwrap();
                    stream.write_all(&reply).await.unwrap();
                }
                drop(stream.read_u8().await);
            }
        }));
        Recursor { addr, asked }
    }

    fn asked(&self) -> u64 {
        self.asked.load(Ordering::Relaxed)
    }
}

fn recursors<const N: usize>(of: &[Recursor; N], timeout: u64) -> Recursors {
    let addresses = of.iter().map(|recursor| recursor.addr).collect();
    Recursors {
        addresses,
        strategy: RecursorStrategy::Sequential,
        timeout: Duration::from_millis(timeout),
    }
}

#[test]
fn the_first_that_has_an_answer_gives_it_and_those_behind_are_not_asked() {
    Tokio::block_on(async {
        for transport in [Transport::Udp, Transport::Tcp] {
            let all = [
                Habit::Answer { rcode: 2 },
                Habit::Answer { rcode: 5 },
                Habit::Answer { rcode: 3 },
                Habit::Answer { rcode: 0 },
            ];
            let [fails, refuses, knows, last] = all.map(Recursor::start);
            let all = [fails.await, refuses.await, knows.await, last.await];
            let counters = DnsCounters::default();
            let reply = recursors(&all, 20_000)
                .ask::<Tokio>(QUERY, transport, LongAnswer::Fetch, &counters)
                .await
                .unwrap();
            assert_eq!(reply[3], 3, "NXDOMAIN");
            assert_eq!(all.map(|recursor| recursor.asked()), [1, 1, 1, 0]);
            assert_eq!(counters.of(CountedEvent::RecursiveQuery), 1);
        }
    });
}

#[test]
fn who_is_silent_or_gone_is_followed_by_the_next() {
    Tokio::block_on(async {
        let counters = DnsCounters::default();
        let all = [
            Recursor::start(Habit::Silence).await,
            Recursor::start(Habit::Answer { rcode: 0 }).await,
        ];
        let mut asked = recursors(&all, 5_000);
        assert!(
            asked
                .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Fetch, &counters)
                .await
                .is_some()
        );
        asked.addresses[0] = "127.0.0.1:1".parse().unwrap();
        asked.timeout = Duration::from_secs(60);
        assert!(
            asked
                .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Fetch, &counters)
                .await
                .is_some(),
            "told at once that nobody listens"
        );
        assert!(
            asked
                .ask::<Tokio>(QUERY, Transport::Tcp, LongAnswer::Fetch, &counters)
                .await
                .is_some()
        );
        assert_eq!(counters.of(CountedEvent::RecursionFailed), 0);
        let silent = recursors(&[Recursor::start(Habit::Silence).await], 50);
        assert_eq!(
            silent
                .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Fetch, &counters)
                .await,
            None
        );
        assert_eq!(counters.of(CountedEvent::RecursionFailed), 1);
    });
}

#[test]
fn an_answer_to_another_question_is_passed_over() {
    Tokio::block_on(async {
        let counters = DnsCounters::default();
        let one = recursors(&[Recursor::start(Habit::LieThenAnswer).await], 20_000);
        let reply = one
            .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Fetch, &counters)
            .await
            .unwrap();
        assert_eq!(
            (reply[3] & 0xf, counters.of(CountedEvent::RecursorMismatch)),
            (3, 1)
        );
        assert_eq!(
            one.ask::<Tokio>(QUERY, Transport::Tcp, LongAnswer::Fetch, &counters)
                .await,
            None,
            "over TCP the other side is known, and lies"
        );
        assert_eq!(counters.of(CountedEvent::RecursorMismatch), 2);
    });
}

#[test]
fn in_random_order_every_recursor_comes_first_at_some_time() {
    let addresses: Vec<SocketAddr> = (1..=3)
        .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
        .collect();
    let random = Recursors {
        addresses: addresses.clone(),
        strategy: RecursorStrategy::Random,
        timeout: Duration::ZERO,
    };
    let mut seen = std::collections::BTreeSet::new();
    // There are six orders. The chance of missing one in 400 tries is 1 in 10^31.
    for _ in 0..400 {
        let mut order = random.order::<Tokio>();
        seen.insert(order.clone());
        order.sort();
        assert_eq!(order, addresses);
    }
    assert_eq!(seen.len(), 6);
}

#[test]
fn what_found_no_room_in_a_datagram_is_fetched_over_tcp_for_who_takes_it() {
    Tokio::block_on(async {
        let counters = DnsCounters::default();
        let all = [Recursor::start(Habit::CutShort).await];
        let one = recursors(&all, 20_000);
        let whole = one
            .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Fetch, &counters)
            .await
            .unwrap();
        assert_eq!((whole[2] & 2, all[0].asked()), (0, 2));
        let cut = one
            .ask::<Tokio>(QUERY, Transport::Udp, LongAnswer::Leave, &counters)
            .await
            .unwrap();
        assert_eq!((cut[2] & 2, all[0].asked()), (2, 3));
    });
}

#[test]
fn a_recursor_that_knows_no_edns_is_asked_without() {
    Tokio::block_on(async {
        let counters = DnsCounters::default();
        let all = [Recursor::start(Habit::KnowsNoEdns).await];
        let mut query = [QUERY, b"\0\0\x29\x04\xd0\0\0\0\0\0\0"].concat();
        query[11] = 1;
        let reply = recursors(&all, 20_000)
            .ask::<Tokio>(&query, Transport::Udp, LongAnswer::Leave, &counters)
            .await
            .unwrap();
        assert_eq!((reply.len(), reply[3], all[0].asked()), (QUERY.len(), 0, 2));
    });
}
