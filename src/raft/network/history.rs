//! Names the caller's history in Raft's RPCs, and keeps a superseded leader's RPCs from leaving.
//!
//! An RPC of a recovered cluster travels inside one of [`IN_HISTORY`](method::IN_HISTORY). A cluster that was never
//! recovered sends plain ones.

use super::{PeerCalls, PeerError};
use crate::integrity::ReplicaDriver;
use crate::method;
use crate::replica::epochs_in;
use bytes::Bytes;
use muster_model::{Instant, NodeId, RaftHistory, codec};
use muster_rpc::Method;
use muster_runtime::Runtime;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;

/// An RPC, and the history that its caller has named.
pub(crate) struct HistoryCall {
    pub history: Option<RaftHistory>,
    pub method: Method,
    pub body: Bytes,
}

impl HistoryCall {
    /// Unwraps an RPC of any of Raft's methods.
    pub(crate) fn open(method: Method, body: Bytes) -> Result<HistoryCall, String> {
        if method != method::IN_HISTORY {
            return Ok(HistoryCall {
                history: None,
                method,
                body,
            });
        }

        let too_short = || "an RPC ends within its history".to_owned();
        let (length, rest) = body.split_first_chunk().ok_or_else(too_short)?;
        let length = usize::from(u16::from_le_bytes(*length));
        let (head, inner) = rest.split_at_checked(length).ok_or_else(too_short)?;

        let (history, number) =
            codec::decode("rpc history", VERSION, head).map_err(|error| error.to_string())?;
        Ok(HistoryCall {
            history: Some(history),
            method: Method(number),
            body: body.slice_ref(inner),
        })
    }
}

/// The length of the head, the head with history and method, and the RPC's own body.
fn wrap(history: &RaftHistory, method: Method, body: &[u8]) -> Bytes {
    let head = codec::encode(VERSION, &(history, method.0));
    let length = u16::try_from(head.len()).expect("a history is bounded");
    [&length.to_le_bytes()[..], &head, body].concat().into()
}

/// Whose history the RPCs name.
#[derive(Clone)]
pub(crate) enum HistorySource<R: Runtime> {
    Replica(Arc<ReplicaDriver<R>>),
    /// A server that is rebuilding its log. It always names its history, because it copies what the callee has.
    Rebuild(RaftHistory),
}

/// A transport that adds the history to each RPC.
#[derive(Clone)]
pub(crate) struct HistoryPeers<R: Runtime, P> {
    transport: P,
    source: HistorySource<R>,
    runtime: PhantomData<R>,
}

impl<R: Runtime, P: PeerCalls> HistoryPeers<R, P> {
    pub(crate) fn new(transport: P, source: HistorySource<R>) -> HistoryPeers<R, P> {
        HistoryPeers {
            transport,
            source,
            runtime: PhantomData,
        }
    }

    /// The history to name in an RPC of `method`, if any.
    fn history_for(&self, method: Method) -> Result<Option<RaftHistory>, PeerError> {
        match &self.source {
            HistorySource::Rebuild(history) => Ok(Some(history.clone())),
            HistorySource::Replica(replica) => {
                if method != method::INTEGRITY {
                    replica.check_leading().map_err(PeerError::Unreachable)?;
                }
                Ok(Some(replica.history()).filter(|it| it.epoch() > 0))
            }
        }
    }

    /// Sends an RPC with its history through `send`.
    async fn call_through<F: Future<Output = Result<Bytes, PeerError>>>(
        &self,
        method: Method,
        body: Bytes,
        send: impl FnOnce(Method, Bytes) -> F,
    ) -> Result<Bytes, PeerError> {
        let sending = match self.history_for(method)? {
            Some(history) => send(method::IN_HISTORY, wrap(&history, method, &body)),
            None => send(method, body),
        };

        let response = sending.await;
        self.learn_from(&response);
        response
    }

    /// Lets a lost server learn of the recovery from the survivors' refusals, even where gossip does not reach it.
    fn learn_from(&self, response: &Result<Bytes, PeerError>) {
        if let HistorySource::Replica(replica) = &self.source
            && let Err(PeerError::Refused(text) | PeerError::Unreachable(text)) = response
            && let Some((epoch, newest)) = epochs_in(text)
        {
            replica.note_superseded(epoch, newest);
        }
    }
}

impl<R: Runtime, P: PeerCalls> PeerCalls for HistoryPeers<R, P> {
    async fn call(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let send = |method, body| self.transport.call(to, known, method, body, time_limit);
        self.call_through(method, body, send).await
    }

    async fn call_in_order(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let transport = &self.transport;
        let send = |method, body| transport.call_in_order(to, known, method, body, time_limit);
        self.call_through(method, body, send).await
    }

    fn urgent(&self) -> HistoryPeers<R, P> {
        HistoryPeers {
            transport: self.transport.urgent(),
            ..self.clone()
        }
    }

    fn connect(&self, id: NodeId, known: SocketAddr) {
        self.transport.connect(id, known);
    }

    fn chunk_acknowledged(&self, id: NodeId, known: SocketAddr) -> Option<Instant> {
        self.transport.chunk_acknowledged(id, known)
    }

    fn is_cut_off(&self, id: NodeId, known: SocketAddr) -> bool {
        self.transport.is_cut_off(id, known)
    }

    fn is_leader_cut_off(&self, id: NodeId, known: SocketAddr) -> bool {
        self.transport.is_leader_cut_off(id, known)
    }
}

#[cfg(test)]
mod tests {
    use super::{HistoryCall, RaftHistory, method, wrap};

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<(RaftHistory, u16)>("rpc history");
    }

    #[test]
    fn a_wrapped_rpc_reads_back_and_a_truncated_head_is_an_error() {
        let history = RaftHistory::default().recovered(7);
        let wrapped = wrap(&history, method::VOTE, b"body");

        let call = HistoryCall::open(method::IN_HISTORY, wrapped.clone()).unwrap();
        assert_eq!(call.history, Some(history));
        assert_eq!((call.method, &call.body[..]), (method::VOTE, &b"body"[..]));

        for length in 0..wrapped.len() - 4 {
            assert!(HistoryCall::open(method::IN_HISTORY, wrapped.slice(..length)).is_err());
        }
    }
}
