//! The calling side: one connection a peer.

use super::conn::{self, PoolSide};
use super::counters::{CounterValues, count};
use super::queue::Queue;
use super::{CallError, Cause, Hello, Method, PeerRole, RpcLimits};
use crate::model::Datacenter;
use crate::runtime::{Runtime, timeout};
use crate::tls::AgentTls;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Calls to any number of peers. Clones share their connections, which end with the last clone.
pub struct RpcPool<R> {
    shared: Arc<SharedPool>,
    runtime: PhantomData<R>,
}

struct SharedPool {
    side: Arc<PoolSide>,
    /// The newest connection of each peer, with the generation of [`AgentTls`] that it is from. Ended ones are cleared
    /// out when another peer is added.
    connections: Mutex<BTreeMap<SocketAddr, (u64, Arc<Queue>)>>,
}

impl Drop for SharedPool {
    fn drop(&mut self) {
        let connections = std::mem::take(self.connections.get_mut().expect("no panic while held"));
        for (_, queue) in connections.values() {
            queue.end(&Cause::Closed);
        }
    }
}

impl<R> Clone for RpcPool<R> {
    fn clone(&self) -> RpcPool<R> {
        RpcPool { shared: self.shared.clone(), runtime: PhantomData }
    }
}

impl<R: Runtime> RpcPool<R> {
    /// A pool without connections, whose peers will hear `hello`. `tls` secures them.
    pub fn new(hello: Hello, limits: RpcLimits, tls: Arc<AgentTls>) -> RpcPool<R> {
        let side = Arc::new(PoolSide { hello, limits, tls, counters: super::Counters::default() });
        RpcPool { shared: Arc::new(SharedPool { side, connections: Mutex::default() }), runtime: PhantomData }
    }

    /// A pool for the servers of another datacenter, to which this agent is a client agent whatever it is at home.
    pub fn to_datacenter(&self, datacenter: Datacenter, limits: RpcLimits) -> RpcPool<R> {
        let side = &self.shared.side;
        RpcPool::new(Hello { role: PeerRole::Client, datacenter, node: side.hello.node.clone() }, limits, side.tls.clone())
    }

    /// Calls `method` at `to` and waits up to `patience` for the reply, the time to connect included.
    ///
    /// Calls to one peer leave in the order they were made and are handled and answered in any. Dropping the future
    /// gives the call up.
    ///
    /// # Errors
    /// [`CallError::NotSent`] is safe to repeat elsewhere, [`CallError::Unknown`] is not, [`CallError::Refused`] is the
    /// handler's text.
    pub async fn call(&self, to: SocketAddr, method: Method, body: Bytes, patience: Duration) -> Result<Bytes, CallError> {
        let limits = &self.shared.side.limits;
        if body.len() > limits.frame {
            return Err(CallError::NotSent(Cause::TooLong { length: body.len(), limit: limits.frame }));
        }
        let until = R::now() + patience;
        let mut call = loop {
            let (queue, is_new) = self.connection(to);
            let begun = queue.begin(limits, method, body.clone(), until);
            // Only now: a dial that is refused before the call is queued would be made again, without a limit.
            if is_new {
                drop(R::spawn(conn::run::<R>(queue, self.shared.side.clone(), to)));
            }
            // A connection can end between being found and being used; its successor is new.
            if let Some(call) = begun? {
                break call;
            }
        };
        drop(body);
        match timeout::<R, _>(patience, call.reply()).await {
            Ok(reply) => reply,
            Err(_) => {
                count(&self.shared.side.counters.abandoned);
                Err(call.expire())
            }
        }
    }

    /// What has happened so far.
    pub fn tally(&self) -> CounterValues {
        self.shared.side.counters.tally()
    }

    /// The calls to a peer, and whether their connection is yet to be started.
    fn connection(&self, to: SocketAddr) -> (Arc<Queue>, bool) {
        let mut connections = self.shared.connections.lock().expect("no panic while held");
        let generation = self.shared.side.tls.generation();
        match connections.get(&to) {
            Some((secured, queue)) if !queue.has_ended() && *secured == generation => (queue.clone(), false),
            // One that is secured as before finishes its calls, and ends when it has had none for a while.
            Some(_) | None => {
                connections.retain(|_, (_, queue)| !queue.has_ended());
                let queue = Arc::new(Queue::new());
                connections.insert(to, (generation, queue.clone()));
                (queue, true)
            }
        }
    }
}
