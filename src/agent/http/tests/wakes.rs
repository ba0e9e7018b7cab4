//! How often a request wakes its task.

use super::local::Local;
use super::wire::settings;
use crate::http::{Http, plaintext};
use crate::support::connections::Admission;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_write_that_has_arrived_whole_is_answered_in_one_turn() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (stream, from) = listener.accept().await.unwrap();
    client
        .write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: l\r\nContent-Length: 1\r\n\r\n1")
        .await
        .unwrap();
    stream.readable().await.unwrap();
    stream.writable().await.unwrap();

    let http = Http::<Tokio, _>::new(settings(), Local::new());
    let Admission::Admitted(admitted) = http.shared.connections.admit(from.ip(), Tokio::now())
    else {
        panic!("there is room")
    };
    let mut conversation = pin!(http.converse(plaintext::<Tokio>(stream), from, admitted));
    let woken = Arc::<WakeFlag>::default();
    assert!(
        conversation
            .as_mut()
            .poll(&mut Context::from_waker(&Waker::from(woken.clone())))
            .is_pending()
    );
    assert!(
        !woken.0.load(Ordering::Relaxed),
        "the task asked for another turn"
    );
    let mut status = [0; 12];
    client.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
}
