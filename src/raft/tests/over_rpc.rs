//! Three servers on real sockets and the real log.

use super::cluster::{SOON, server, tuning, value, write};
use super::folder::TestDirectory;
use crate::wal::{Options, Wal, WalStorage};
use crate::{BootstrapError, Consistency, LogSetup, Raft, RpcPeers, Server};
use bytes::Bytes;
use muster_model::{Datacenter, NodeId, NodeName};
use muster_rpc::{self as rpc, Caller, Counters, Handler, Hello, Method, RpcLimits, RpcPool};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone)]
struct Serving(Raft<Tokio>);

impl Handler for Serving {
    async fn handle(&self, _: Caller, method: Method, body: Bytes) -> Result<Bytes, String> {
        self.0.handle_rpc(method, body).await
    }
}

/// Starts a server that looks peers up in `moved` before the Raft configuration.
async fn start(
    n: u64,
    listener: <Tokio as Runtime>::TcpListener,
    folder: &TestDirectory,
    moved: BTreeMap<NodeId, SocketAddr>,
) -> Raft<Tokio> {
    let hello = Hello {
        role: rpc::PeerRole::Server,
        datacenter: Datacenter::parse("dc1").unwrap(),
        node: NodeName::parse(&format!("server-{n}")).unwrap(),
    };
    let log = WalStorage::<Tokio>::new(Wal::open(folder.disk(), Options::default()).await.unwrap());
    let setup = LogSetup {
        id: NodeId::from(n),
        tuning: tuning(),
        disk: folder.disk(),
        peers: RpcPeers::new(
            RpcPool::<Tokio>::new(hello.clone(), RpcLimits::default(), Arc::default()),
            Arc::new(move |id| moved.get(&id).copied()),
        ),
        space: log.log_disk(),
        log,
        on_fatal: Arc::new(|why: &str| panic!("{why}")),
    };
    let raft = Raft::open(setup).await.unwrap();
    drop(Tokio::spawn(rpc::serve::<Tokio, _>(
        listener,
        hello,
        Serving(raft.clone()),
        (RpcLimits::default(), Arc::default()),
        Arc::new(Counters::default()),
    )));
    raft
}

#[test]
fn servers_on_sockets_elect_agree_and_remember() {
    Tokio::block_on(async {
        let (mut rafts, mut servers, mut dirs) = (Vec::new(), BTreeMap::new(), Vec::new());
        for n in 1..=3 {
            let listener = Tokio::tcp_listen(SocketAddr::from(([127, 0, 0, 1], 0)))
                .await
                .unwrap();
            servers.insert(
                NodeId::from(n),
                Server {
                    addr: listener.local_addr().unwrap(),
                    ..server(n)
                },
            );
            let folder = TestDirectory::new();
            rafts.push(start(n, listener, &folder, BTreeMap::new()).await);
            dirs.push(folder);
        }
        for raft in &rafts {
            // The first may have been elected by now.
            assert!(matches!(
                raft.bootstrap(servers.clone()).await,
                Ok(()) | Err(BootstrapError::AlreadyMember)
            ));
        }
        let mut leadership = rafts[0].watch_leadership();
        let leads = timeout::<Tokio, _>(SOON, leadership.wait_for(|now| now.leader.is_some()))
            .await
            .unwrap()
            .unwrap();
        let leader = rafts
            .iter()
            .find(|raft| Some(raft.id()) == leads.leader.map(|hint| hint.id))
            .unwrap();
        let writes =
            (0..100).map(|i| async move { write(leader, &format!("k{i}"), "v").await.unwrap() });
        let last = futures_util::future::join_all(writes)
            .await
            .into_iter()
            .max()
            .unwrap();
        assert!(leader.read_view(Consistency::Default).await.unwrap().index >= last);
        for raft in &rafts {
            timeout::<Tokio, _>(SOON, raft.applied(last))
                .await
                .unwrap()
                .unwrap();
            assert_eq!(value(raft, "k99").as_deref(), Some("v"));
        }
        // Only now, because a server that has not seen the last commit needs the others to learn of it.
        for raft in &rafts {
            raft.shutdown().await;
        }
        drop(rafts);
        let nobody = Tokio::tcp_listen(SocketAddr::from(([127, 0, 0, 1], 0)))
            .await
            .unwrap();
        let again = start(1, nobody, &dirs[0], BTreeMap::new()).await;
        assert!(
            again.stats().last_log_index >= last,
            "what was acknowledged is on the disk"
        );
        again.shutdown().await;
    });
}

#[test]
fn servers_that_all_come_back_with_new_addresses_elect() {
    Tokio::block_on(async {
        let dirs = [
            TestDirectory::new(),
            TestDirectory::new(),
            TestDirectory::new(),
        ];
        let bind = || Tokio::tcp_listen(SocketAddr::from(([127, 0, 0, 1], 0)));
        let mut servers = BTreeMap::new();
        for life in 0..2 {
            let (mut listeners, mut moved) = (Vec::new(), BTreeMap::new());
            for n in 1..=3 {
                let listener = bind().await.unwrap();
                moved.insert(NodeId::from(n), listener.local_addr().unwrap());
                listeners.push((n, listener));
            }
            let mut rafts = Vec::new();
            for ((n, listener), folder) in listeners.into_iter().zip(&dirs) {
                rafts.push(
                    start(
                        n,
                        listener,
                        folder,
                        if life == 0 {
                            BTreeMap::new()
                        } else {
                            moved.clone()
                        },
                    )
                    .await,
                );
            }
            if life == 0 {
                servers.extend((1..=3).map(|n| {
                    (
                        NodeId::from(n),
                        Server {
                            addr: moved[&NodeId::from(n)],
                            ..server(n)
                        },
                    )
                }));
                rafts[0].bootstrap(servers.clone()).await.unwrap();
            }
            let mut leadership = rafts[0].watch_leadership();
            timeout::<Tokio, _>(SOON, leadership.wait_for(|now| now.leader.is_some()))
                .await
                .expect("a leader")
                .unwrap();
            for raft in rafts {
                raft.shutdown().await;
            }
        }
    });
}
