//! Keeps this agent from sending servers a format that they cannot read.

use crate::cluster::requests::Router;
use crate::wire::{self, AgentRequest, Refusal};
use bytes::Bytes;
use muster_model::{FormatLevel, Requester};
use muster_rpc::Method;
use muster_runtime::Runtime;
use std::net::SocketAddr;

impl<R: Runtime> Router<R> {
    /// The format level that every server of this datacenter reads. A server takes it from the replicated state, a
    /// client agent from the servers' gossip tags.
    pub fn format_in_force(&self) -> FormatLevel {
        self.raft().map_or_else(
            || self.directory().format(),
            |raft| raft.view().state.format(),
        )
    }

    /// The highest format level for a request to the server at `to`, which may forward it.
    fn format_read_via(&self, to: SocketAddr) -> FormatLevel {
        // A server that has just started may not have applied the level yet, though all have announced it.
        let announced = self.directory().format_including(to);
        let applied = self.raft().map(|raft| raft.view().state.format());

        announced.max(applied.unwrap_or(FormatLevel::FIRST))
    }

    /// Encodes `request` for the server at `to`.
    pub(crate) fn call_for(
        &self,
        to: SocketAddr,
        requester: &Requester,
        request: &AgentRequest,
    ) -> Result<(Method, Bytes), Refusal> {
        self.is_read_by_servers(to, request)?;

        let method = match requester {
            _ if request.takes_pages() => wire::AGENT_IN_PAGES,
            Requester::Anonymous => return Ok((wire::AGENT, wire::encode_request(request))),
            Requester::Token(_) | Requester::Server => wire::AGENT_WITH_TOKEN,
        };
        Ok((method, wire::encode_with_token(requester, request)))
    }

    /// Whether it is still unknown if the server at `to` can decode `request`.
    ///
    /// A restarted server may hear its leader before it joins gossip. Its directory then lists only its own level.
    pub(crate) fn lacks_format_of(&self, to: SocketAddr, request: &AgentRequest) -> bool {
        let needed = request.needs();

        needed > FormatLevel::PREVIOUS
            && needed > self.format_in_force()
            && self.directory().format_at(to).is_none()
    }

    /// Refuses to send what an older server would not understand.
    fn is_read_by_servers(&self, to: SocketAddr, request: &AgentRequest) -> Result<(), Refusal> {
        let needed = request.needs();
        if needed <= FormatLevel::PREVIOUS {
            return Ok(());
        }
        let in_force = self.format_read_via(to);
        if needed <= in_force {
            return Ok(());
        }
        let why = format!(
            "this takes format level {needed}, and not every server reads more than {in_force}: upgrade all servers first"
        );
        Err(Refusal::Refused(why))
    }
}
