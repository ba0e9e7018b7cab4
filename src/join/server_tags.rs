//! Encodes and parses a server's gossip tags. The names are Consul's, except for the format level.

use muster_gossip::{EPOCH_TAG, Member, Tags};
use muster_model::{Datacenter, FormatLevel, RaftHistory};
use std::collections::BTreeMap;

/// The tag with the index of a cluster's last restore.
pub const RESTORE_TAG: &str = "restore";

/// The tag with the IDs of its recoveries. [`EPOCH_TAG`] has their number.
const HISTORY_TAG: &str = "dc_history";

/// The history that a server names.
pub fn history_of(server: &Member) -> RaftHistory {
    history_in(server.tags())
}

/// The history that these tags name.
pub fn history_in(tags: &Tags) -> RaftHistory {
    let epoch = tags.get(EPOCH_TAG).and_then(|epoch| epoch.parse().ok());
    RaftHistory::from_tag(epoch.unwrap_or(0), tags.get(HISTORY_TAG).unwrap_or(""))
}

/// The tags that name `history`, the most important first.
pub fn history_tags(history: &RaftHistory) -> Vec<(String, String)> {
    let mut tags = Vec::new();
    if history.epoch() > 0 {
        tags.push((EPOCH_TAG.to_owned(), history.epoch().to_string()));
    }
    if !history.tag().is_empty() {
        tags.push((HISTORY_TAG.to_owned(), history.tag()));
    }
    tags
}

/// The tags that only servers have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerTags {
    /// The RPC port.
    pub port: u16,
    /// `bootstrap_expect`; 0 if the server waits to be added.
    pub expect: u32,
    /// Whether it is a permanent non-voter.
    pub read_replica: bool,
    /// The newest format level that it supports.
    pub format: FormatLevel,
}

impl ServerTags {
    /// Parses a member's tags. `None` if it is not a server of `datacenter` or its port is invalid.
    pub fn of(member: &Member, datacenter: &Datacenter) -> Option<ServerTags> {
        if member.tag("role") != Some("consul") || member.tag("dc") != Some(datacenter.as_str()) {
            return None;
        }
        let expect = match member.tag("bootstrap") {
            Some("1") => 1,
            _ => member
                .tag("expect")
                .and_then(|count| count.parse().ok())
                .unwrap_or(0),
        };
        Some(ServerTags {
            port: member.tag("port")?.parse().ok().filter(|port| *port != 0)?,
            expect,
            read_replica: [member.tag("read_replica"), member.tag("nonvoter")].contains(&Some("1")),
            format: FormatLevel::of_tag(member.tag(FormatLevel::TAG)),
        })
    }

    /// Adds them to an agent's tags.
    pub fn write(&self, tags: &mut BTreeMap<String, String>) {
        let mut tag = |key: &str, value: String| drop(tags.insert(key.to_owned(), value));
        tag("role", "consul".to_owned());
        tag("port", self.port.to_string());
        tag(FormatLevel::TAG, self.format.to_string());
        match self.expect {
            0 => {}
            1 => tag("bootstrap", "1".to_owned()),
            more => tag("expect", more.to_string()),
        }
        if self.read_replica {
            tag("read_replica", "1".to_owned());
            tag("nonvoter", "1".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ServerTags;
    use muster_gossip::{Doubt, Member, MemberStatus, Profile, Tags, Versions};
    use muster_model::{Datacenter, FormatLevel, NodeName};
    use std::collections::BTreeMap;

    fn member(tags: BTreeMap<String, String>) -> Member {
        let addr = "10.0.0.1:8301".parse().unwrap();
        let profile = Profile {
            name: NodeName::parse("n1").unwrap(),
            addr,
            tags: Tags::parse(tags).unwrap(),
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status: MemberStatus::Alive,
            doubt: Doubt::Trusted,
            incarnation: 0,
        }
    }

    #[test]
    fn what_a_server_writes_every_other_one_reads() {
        let dc1 = Datacenter::parse("dc1").unwrap();
        for expect in [0, 1, 3] {
            for read_replica in [false, true] {
                let written = ServerTags {
                    port: 8300,
                    expect,
                    read_replica,
                    format: FormatLevel::new(7),
                };
                let mut tags = BTreeMap::from([("dc".to_owned(), "dc1".to_owned())]);
                written.write(&mut tags);
                assert_eq!(ServerTags::of(&member(tags.clone()), &dc1), Some(written));
                assert_eq!(
                    ServerTags::of(&member(tags.clone()), &Datacenter::parse("dc2").unwrap()),
                    None
                );
                tags.insert("port".to_owned(), "0".to_owned());
                assert_eq!(
                    ServerTags::of(&member(tags), &dc1),
                    None,
                    "nobody listens on port 0"
                );
            }
        }
    }
}
