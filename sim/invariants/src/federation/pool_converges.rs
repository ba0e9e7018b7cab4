//! X5: after a heal, every server's WAN pool shows all nine servers alive at their current addresses.

use super::Breach;
use muster_gossip::{Member, MemberStatus};
use sim_record::HostId;
use sim_record::judgements::judged;

pub(super) fn breach(pools: &[(HostId, Vec<Member>)]) -> Option<Breach> {
    judged("X5-wan-converges", pools.len());

    let lacking = pools.iter().find_map(|(host, members)| {
        let has = |other: &HostId| {
            members.iter().any(|member| {
                member.addr().ip() == other.ip() && member.status == MemberStatus::Alive
            })
        };
        pools
            .iter()
            .find(|(other, _)| !has(other))
            .map(|(other, _)| format!("{host} does not have {other} alive in its WAN pool"))
    });
    lacking
        .or_else(|| (pools.len() != 9).then(|| format!("{} of 9 servers run", pools.len())))
        .map(|message| ("X5-wan-converges", message))
}
