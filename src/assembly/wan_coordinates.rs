//! Network coordinates of the servers in the WAN pool.

use crate::handle::Agent;
use futures_util::FutureExt;
use muster_agent::cluster::requests::{AgentCall, AttemptEnd, CallContext, CallTarget};
use muster_agent::wire::{AgentRequest, AgentResponse, Refusal};
use muster_gossip::MemberStatus;
use muster_model::{NodeName, Requester};
use muster_runtime::Runtime;
use muster_state::coordinates::Located;

impl<R: Runtime> Agent<R> {
    /// The coordinates of all servers in the WAN pool, with their datacenters, as a local server knows them.
    pub(crate) async fn servers_in_wan(&self) -> Result<Vec<(String, Located)>, Refusal> {
        let serve = || {
            let servers = self
                .servers_in_wan_here()
                .map(AgentResponse::WanCoordinates);
            servers
                .map(|response| AttemptEnd::Done(Ok(response)))
                .boxed()
        };
        let call = AgentCall {
            router: self.router(),
            context: CallContext::of_agent(&Requester::Anonymous),
            request: AgentRequest::WanCoordinates,
            target: CallTarget::AnyServer(&serve),
        };
        call.run().await
    }

    pub(crate) async fn servers_in_wan_here(&self) -> Vec<(String, Located)> {
        let Some(wan) = self.wan() else {
            return Vec::new();
        };
        let coordinates = wan.coordinates().await;
        let members = wan.members();
        let located = members
            .iter()
            .filter(|member| member.status != MemberStatus::Left)
            .filter_map(|member| {
                let coordinate = *coordinates.get(member.name())?;
                let datacenter = member.tag("dc")?;
                let node = member
                    .name()
                    .as_str()
                    .strip_suffix(datacenter)?
                    .strip_suffix('.')?;
                Some((
                    datacenter.to_owned(),
                    Located {
                        node: NodeName::parse(node).ok()?,
                        coordinate,
                    },
                ))
            });
        located.collect()
    }
}
