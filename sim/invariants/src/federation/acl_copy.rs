//! X4: at every moment a secondary's policies, roles and global tokens are the primary's at the index that it reports,
//! and that index never decreases. After recovery it is the latest.

use super::{Breach, WanHistory};
use muster_state::State;
use muster_state::acl::AclRow;
use sim_record::HostId;
use sim_record::judgements::judged;

const ID: &str = "X4-acls-are-copies";

fn global_rows(state: &State) -> Vec<AclRow> {
    state
        .acl()
        .global_rows()
        .map(|row| row.with_indexes(0, 0))
        .collect()
}

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    [2, 3].into_iter().find_map(|datacenter| {
        let mut before = 0;
        history.states_of(datacenter).find_map(|(_, state)| {
            let index = state.acl().replicated()?.0.index;
            let original = history
                .states
                .get(&1)?
                .get(&index)
                .map(|(_, state)| global_rows(state));

            judged(ID, 1);
            let is_copy = std::mem::replace(&mut before, index) <= index
                && original == Some(global_rows(state));
            (!is_copy).then(|| {
                (
                    ID,
                    format!(
                        "at its index {} dc{datacenter} does not have what dc1 had at {index}",
                        state.last_change()
                    ),
                )
            })
        })
    })
}

pub(super) fn lag(states: &[(HostId, State)]) -> Option<Breach> {
    let mut servers = states
        .iter()
        .map(|(host, state)| (host, global_rows(state)));
    let (first, newest) = servers.next()?;
    servers
        .find(|(_, rows)| rows.is_empty() || *rows != newest)
        .map(|(host, _)| (ID, format!("{host} has not come to the ACLs of {first}")))
}
