//! Which instances an SRV answer leaves out for lack of room.

use super::Inquiry;
use muster_api::explain::Severity;

/// How many SRV records of a name this agent's DNS gives.
#[derive(Debug, Clone, Copy)]
pub struct SrvCounts {
    /// The limit for a client without EDNS.
    pub max_plain: usize,
    /// In a datagram of 1,232 bytes.
    pub over_udp: usize,
    /// Over TCP.
    pub over_tcp: usize,
    /// Whether even TCP had no room for all.
    pub is_tcp_cut: bool,
    /// Whether a partial answer has the TC bit.
    pub sets_tc: bool,
}

impl Inquiry {
    /// Reports the instances that some clients do not get.
    pub fn report_omitted(&mut self, counts: SrvCounts) {
        if counts.over_tcp <= counts.max_plain {
            return;
        }

        let all = if counts.is_tcp_cut {
            format!("more than {0} instances. TCP carries {0}", counts.over_tcp)
        } else {
            format!("{} instances. TCP carries all", counts.over_tcp)
        };
        let summary = format!(
            "An SRV answer has {all}, a datagram of 1,232 bytes {}, and one without EDNS at most {}.",
            counts.over_udp, counts.max_plain
        );

        let (severity, advice) = match counts {
            SrvCounts {
                is_tcp_cut: true, ..
            } => (
                Severity::Warning,
                "Narrow the name with a tag, or list the instances over HTTP.",
            ),
            SrvCounts { sets_tc: false, .. } => (
                Severity::Warning,
                "Clients are not told of the rest. Remove dns_config.enable_truncate = false, and let them reach DNS over TCP.",
            ),
            SrvCounts { .. } => (
                Severity::Ok,
                "Most clients fetch the rest over TCP. For HAProxy, which does not, raise accepted_payload_size.",
            ),
        };
        self.add(severity, "dns-omits", summary).advise(advice);
    }
}
