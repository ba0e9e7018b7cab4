//! Network coordinates of the servers in the WAN pool.

use crate::assembly::handle::Agent;
use crate::cluster::requests::{AttemptEnd, RouteTarget};
use crate::wire::{AgentRequest, AgentResponse, Refusal};
use muster_gossip::MemberStatus;
use muster_model::NodeName;
use muster_runtime::Runtime;
use muster_state::coordinates::Located;

impl<R: Runtime> Agent<R> {
    /// The coordinates of all servers in the WAN pool, with their datacenters, as a local server knows them.
    pub(crate) async fn servers_in_wan(&self) -> Result<Vec<(String, Located)>, Refusal> {
        match self.router().route_to_any()? {
            RouteTarget::Here(_) => Ok(self.servers_in_wan_here().await),
            RouteTarget::There { addr, .. } => {
                match self.router().ask(addr, &AgentRequest::WanCoordinates).await {
                    AttemptEnd::Done(Ok(AgentResponse::WanCoordinates(servers))) => Ok(servers),
                    AttemptEnd::Done(Ok(other)) => Err(other.unexpected()),
                    AttemptEnd::Done(Err(refusal)) => Err(refusal),
                    AttemptEnd::Again => Err(Refusal::NoServers),
                }
            }
            RouteTarget::Nobody => Err(Refusal::NoServers),
        }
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
