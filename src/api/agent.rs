//! Responses of `/v1/agent/`: the agent itself, its host and the members it knows.

use super::coordinate::CoordinateShape;
use muster_filter::{Field, FieldType, FieldValue, Filterable};
use serde::Serialize;
use std::collections::BTreeMap;

/// `/v1/agent/self`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AgentSelf {
    /// The agent's identity.
    pub config: SelfConfig,
    /// Its configuration, flat. Not a stable interface; some clients read a few keys.
    pub debug_config: BTreeMap<String, serde_json::Value>,
    /// The network coordinate; `None` if coordinates are disabled.
    pub coord: Option<CoordinateShape>,
    /// The agent's own gossip member.
    pub member: MemberShape,
    /// Statistics by subsystem, as strings.
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
    /// `node_meta`.
    pub meta: BTreeMap<String, String>,
}

/// The `Config` object of `/v1/agent/self`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SelfConfig {
    /// The configured `datacenter`.
    pub datacenter: String,
    /// The primary datacenter; the agent's own without federation.
    pub primary_datacenter: String,
    /// Unique in the datacenter.
    pub node_name: String,
    /// A UUID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The revision it was built from.
    pub revision: String,
    /// Whether it takes part in Raft.
    pub server: bool,
    /// The Consul API version, without a leading `v`.
    pub version: String,
    /// `session_ttl_min` in nanoseconds. Consul moved it to `DebugConfig` in 1.0, but Patroni still reads it here to
    /// retry when its session TTL is rejected as too short.
    #[serde(rename = "SessionTTLMin")]
    pub session_ttl_min: u64,
}

/// A member of a gossip pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MemberShape {
    /// Its name; in the WAN pool with its datacenter.
    pub name: String,
    /// The advertised IP address.
    pub addr: String,
    /// Its gossip port.
    pub port: u16,
    /// The tags it gossips.
    pub tags: BTreeMap<String, String>,
    /// Serialized as a number.
    pub status: MemberStatusCode,
    /// Lowest protocol it speaks.
    pub protocol_min: u8,
    /// Highest protocol it speaks.
    pub protocol_max: u8,
    /// The protocol it speaks.
    pub protocol_cur: u8,
    /// Lowest delegate protocol it speaks.
    pub delegate_min: u8,
    /// Highest delegate protocol it speaks.
    pub delegate_max: u8,
    /// The delegate protocol it speaks.
    pub delegate_cur: u8,
}

/// The fields of a member that a filter may name.
pub const MEMBER_FIELDS: &[Field] = &[
    Field::new("Name", FieldType::Text),
    Field::new("Addr", FieldType::Text),
    Field::new("Port", FieldType::Integer),
    Field::new("Tags", FieldType::TextMap),
    Field::new("Status", FieldType::Integer),
    Field::new("ProtocolMin", FieldType::Integer),
    Field::new("ProtocolMax", FieldType::Integer),
    Field::new("ProtocolCur", FieldType::Integer),
    Field::new("DelegateMin", FieldType::Integer),
    Field::new("DelegateMax", FieldType::Integer),
    Field::new("DelegateCur", FieldType::Integer),
];

impl Filterable for MemberShape {
    fn field(&self, name: &str, predicate: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        predicate(match name {
            "Name" => FieldValue::Text(&self.name),
            "Addr" => FieldValue::Text(&self.addr),
            "Port" => FieldValue::Integer(self.port.into()),
            "Tags" => FieldValue::TextMap(&self.tags),
            "Status" => FieldValue::Integer(self.status as i64),
            "ProtocolMin" => FieldValue::Integer(self.protocol_min.into()),
            "ProtocolMax" => FieldValue::Integer(self.protocol_max.into()),
            "ProtocolCur" => FieldValue::Integer(self.protocol_cur.into()),
            "DelegateMin" => FieldValue::Integer(self.delegate_min.into()),
            "DelegateMax" => FieldValue::Integer(self.delegate_max.into()),
            "DelegateCur" => FieldValue::Integer(self.delegate_cur.into()),
            _ => FieldValue::Nothing,
        })
    }
}

/// A member's gossip status. Clients see the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatusCode {
    /// It answers probes.
    Alive = 1,
    /// Has announced its intent to leave.
    Leaving = 2,
    /// Left gracefully.
    Left = 3,
    /// Not reachable.
    Failed = 4,
}

impl MemberStatusCode {
    /// The word `muster members` and autopilot print.
    pub const fn as_str(self) -> &'static str {
        match self {
            MemberStatusCode::Alive => "alive",
            MemberStatusCode::Leaving => "leaving",
            MemberStatusCode::Left => "left",
            MemberStatusCode::Failed => "failed",
        }
    }
}

impl Serialize for MemberStatusCode {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u8(*self as u8)
    }
}

/// `/v1/agent/version`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Version {
    /// The revision it was built from.
    #[serde(rename = "SHA")]
    pub sha: String,
    /// When it was built, RFC 3339.
    pub build_date: String,
    /// The Consul API version.
    pub human_version: String,
    /// Always empty: there is no FIPS build.
    #[serde(rename = "FIPS")]
    pub fips: String,
}

/// `/v1/agent/host`. The keys follow Consul's.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostShape {
    /// Memory, bytes.
    pub memory: MemoryShape,
    /// One entry per core.
    #[serde(rename = "CPU")]
    pub cpu: Vec<Cpu>,
    /// Operating system details.
    pub host: HostFacts,
    /// Usage of the data directory's file system; `None` if unavailable.
    pub disk: Option<DiskUsage>,
    /// When this was collected, in nanoseconds since 1970.
    pub collection_time: u64,
    /// Errors during collection.
    pub errors: Option<Vec<String>>,
}

/// Host memory, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemoryShape {
    /// Physical memory.
    pub total: u64,
    /// Available to new allocations.
    pub available: u64,
    /// Total minus available.
    pub used: u64,
    /// `used` as a percentage of `total`.
    pub used_percent: f64,
    /// Entirely unused.
    pub free: u64,
}

/// A core.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cpu {
    /// The core's index.
    pub cpu: u32,
    /// Such as `GenuineIntel`.
    pub vendor_id: String,
    /// The model name reported by the CPU.
    pub model_name: String,
    /// Number of cores that this entry represents.
    pub cores: u32,
    /// Its clock in MHz.
    pub mhz: f64,
}

/// Operating system details of a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HostFacts {
    /// The host's own name, which may differ from the node name.
    pub hostname: String,
    /// Seconds since it started.
    pub uptime: u64,
    /// When it started, in seconds since 1970.
    pub boot_time: u64,
    /// How many processes it runs.
    pub procs: u64,
    /// `linux` and the like.
    pub os: String,
    /// The distribution.
    pub platform: String,
    /// The kernel release.
    pub kernel_version: String,
    /// The CPU architecture.
    pub kernel_arch: String,
}

/// File system usage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskUsage {
    /// The directory that was measured.
    pub path: String,
    /// Capacity.
    pub total: u64,
    /// Space still writable.
    pub free: u64,
    /// Space in use.
    pub used: u64,
    /// `used` as a percentage.
    pub used_percent: f64,
}

#[cfg(test)]
mod tests {
    use super::{MemberShape, MemberStatusCode, Version};
    use crate::json::{Layout, to_vec};
    use std::collections::BTreeMap;

    #[test]
    fn a_member_shows_its_status_as_a_number() {
        let member = MemberShape {
            name: "n1".to_owned(),
            addr: "10.0.0.1".to_owned(),
            port: 8301,
            tags: BTreeMap::from([("role".to_owned(), "consul".to_owned())]),
            status: MemberStatusCode::Failed,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        };
        let want = r#"{"Name":"n1","Addr":"10.0.0.1","Port":8301,"Tags":{"role":"consul"},"Status":4,"ProtocolMin":1,"ProtocolMax":5,"ProtocolCur":2,"DelegateMin":2,"DelegateMax":5,"DelegateCur":4}"#;
        assert_eq!(
            String::from_utf8(to_vec(Layout::Compact, &member)).unwrap(),
            want
        );
    }

    #[test]
    fn acronyms_keep_their_capitals() {
        let version = Version {
            sha: "a".to_owned(),
            build_date: String::new(),
            human_version: "1".to_owned(),
            fips: String::new(),
        };
        let want = r#"{"SHA":"a","BuildDate":"","HumanVersion":"1","FIPS":""}"#;
        assert_eq!(
            String::from_utf8(to_vec(Layout::Compact, &version)).unwrap(),
            want
        );
    }
}
