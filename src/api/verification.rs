//! `/v1/operator/raft/verify`: whether the servers' files are intact and their states equal.

use muster_model::{Index, StateAgreement, Verification, VerifiedServer};
use serde::{Deserialize, Serialize};

/// The result of verifying a datacenter's servers. It serializes as the route's JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VerificationReport {
    /// Whether every server was checked, and nothing was found.
    pub verified: bool,
    /// The index at which the states were compared.
    pub index: Index,
    /// The result of each server.
    pub servers: Vec<VerifiedServerShape>,
}

/// One server of a [`VerificationReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VerifiedServerShape {
    /// The server's node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The server's node name.
    pub node: String,
    /// Whether it votes.
    pub voter: bool,
    /// How its state compares with the others'.
    pub state: String,
    /// In hexadecimal: many JSON parsers round numbers of this size.
    pub hash: Option<String>,
    /// The damage that was found in its files.
    pub damage: Vec<String>,
    /// Why it could not be checked.
    pub error: Option<String>,
}

impl VerificationReport {
    /// The report of a verification.
    pub fn of(Verification { index, mut servers }: Verification) -> VerificationReport {
        let is_sound = |server: &VerifiedServer| {
            server.state == StateAgreement::Agrees
                && server.damage.is_empty()
                && server.error.is_none()
        };
        servers.sort_by(|one, other| one.name.cmp(&other.name));

        VerificationReport {
            verified: !servers.is_empty() && servers.iter().all(is_sound),
            index,
            servers: servers.into_iter().map(VerifiedServerShape::of).collect(),
        }
    }
}

impl VerifiedServerShape {
    fn of(server: VerifiedServer) -> VerifiedServerShape {
        let state = match server.state {
            StateAgreement::Agrees => "agrees",
            StateAgreement::Differs => "differs",
            StateAgreement::Disputed => "disputed",
            StateAgreement::Unknown => "unknown",
        };

        VerifiedServerShape {
            id: server.id.to_string(),
            node: server.name,
            voter: server.is_voter,
            state: state.to_owned(),
            hash: server.hash.map(|hash| format!("{hash:032x}")),
            damage: server.damage,
            error: server.error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{StateAgreement, Verification, VerificationReport, VerifiedServer};
    use muster_model::NodeId;

    #[test]
    fn any_doubt_about_one_server_fails_the_verification() {
        let is_verified = |change: fn(&mut VerifiedServer)| {
            let sound = VerifiedServer {
                id: NodeId::from_u128(1),
                name: "s1".to_owned(),
                is_voter: false,
                hash: Some(7),
                state: StateAgreement::Agrees,
                damage: Vec::new(),
                error: None,
            };
            let mut servers = vec![sound; 3];
            change(&mut servers[1]);

            VerificationReport::of(Verification { index: 9, servers }).verified
        };

        assert!(is_verified(|_| ()));
        assert!(!is_verified(|it| it.state = StateAgreement::Differs));
        assert!(!is_verified(|it| it.state = StateAgreement::Disputed));
        assert!(!is_verified(|it| it.state = StateAgreement::Unknown));
        assert!(!is_verified(|it| it.damage.push("a record".to_owned())));
        assert!(!is_verified(|it| it.error = Some("busy".to_owned())));
    }
}
