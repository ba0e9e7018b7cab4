//! How each RPC between agents is treated on its way. The matches are exhaustive, so a new RPC must be listed here.

use crate::wire::{AgentRequest, AgentResponse, FederationRequest, FederationResponse, Operation};
use muster_api::identity::IdentityOperation;
use muster_api::migration::MigrationOperation;
use muster_api::upgrade::UpgradeOperation;
use muster_model::simulation::if_planted;
use muster_query::subscriptions::HEARTBEAT;
use muster_query::{AclQuery, Query, ReadOptions};
use muster_route::Repeat;
use muster_state::{Command, RestoreCommand};
use std::time::Duration;

/// The timeout of a subscription's poll. An idle server responds after [`HEARTBEAT`].
pub(crate) const POLL_TIMEOUT: Duration = HEARTBEAT.saturating_mul(2);
/// The timeout for changing a subscription's views.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a request that a server answers from its memory.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const SNAPSHOT_PART_TIMEOUT: Duration = Duration::from_secs(10);
/// Every server reads all its files.
const VERIFY_TIME: Duration = Duration::from_secs(75);
/// The timeout for work that takes minutes in a large datacenter. A server that dies meanwhile is detected by its
/// silence.
const LONG_WORK: Duration = Duration::from_secs(600);

/// The time that a hop between datacenters adds to a remote server's hold timeout.
pub(crate) const WAN_SLACK: Duration = Duration::from_millis(1_500);

/// One row of the table.
#[derive(Debug, Clone, Copy)]
pub struct RequestPolicy {
    /// Whether the request changes anything in the cluster. A server that shuts down awaits or refuses such a request.
    pub changes_state: bool,
    pub repeat: Repeat,
    pub deadline: RequestDeadline,
    /// `None` if `limits.request_limits` does not apply.
    pub rate_class: Option<RateClass>,
    /// Whether any server can serve it alone, so that one which is unable to is passed over.
    pub passes_over: bool,
    is_response: fn(&AgentResponse) -> bool,
}

/// How long the receiver of a request may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestDeadline {
    /// The receiver may hold the request for `rpc_hold_timeout`. The wait of a blocking query comes on top.
    Hold,
    /// A quarter of that, so that the sender has time left to ask the leader for the rows instead.
    QuarterOfHold,
    /// After the hold, the leader may work as long again, and then for this time.
    HoldAndWork(Duration),
    /// The receiver needs no leader.
    Fixed(Duration),
}

/// The limit that a request is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateClass {
    Read,
    Write,
}

impl RequestPolicy {
    const fn read(repeat: Repeat, deadline: RequestDeadline) -> RequestPolicy {
        RequestPolicy {
            changes_state: false,
            repeat,
            deadline,
            rate_class: None,
            passes_over: false,
            is_response: |_| false,
        }
    }

    const fn change(repeat: Repeat, deadline: RequestDeadline) -> RequestPolicy {
        RequestPolicy {
            changes_state: true,
            ..RequestPolicy::read(repeat, deadline)
        }
    }

    fn charged_as(self, rate_class: Option<RateClass>) -> RequestPolicy {
        RequestPolicy { rate_class, ..self }
    }

    /// Whether `response` is of the type that the request asks for. Any request may be refused.
    pub fn accepts(&self, response: &AgentResponse) -> bool {
        matches!(response, AgentResponse::Refused(_)) || (self.is_response)(response)
    }
}

/// A row: the policy, and the pattern of its responses.
macro_rules! row {
    ($policy:expr, $response:pat) => {
        RequestPolicy {
            is_response: |response| matches!(response, $response),
            ..$policy
        }
    };
}

const LOOKUP: RequestPolicy =
    RequestPolicy::read(Repeat::Hedged, RequestDeadline::Fixed(LOOKUP_TIMEOUT));
const LEADER_READ: RequestPolicy =
    RequestPolicy::read(Repeat::Hedged, RequestDeadline::HoldAndWork(Duration::ZERO));
const LEADER_CHANGE: RequestPolicy = RequestPolicy::change(
    Repeat::OnlyIfNotSent,
    RequestDeadline::HoldAndWork(Duration::ZERO),
);
const IDEMPOTENT_LEADER_CHANGE: RequestPolicy = RequestPolicy {
    repeat: Repeat::Hedged,
    ..LEADER_CHANGE
};

impl AgentRequest {
    /// Its timeout, when it may be repeated, and which responses fit it.
    #[rustfmt::skip]
    pub fn policy(&self) -> RequestPolicy {
        use AgentResponse as Response;
        use Repeat::{Hedged, InTurn, WhenLost};
        use RequestDeadline::{Fixed, Hold, QuarterOfHold};
        let (read, change) = (RequestPolicy::read, RequestPolicy::change);

        match self {
            AgentRequest::ReadOrConfirm { query, options, .. } =>
                row!(of_read(query, options), Response::Answered(_) | Response::Filtered(_) | Response::Confirmed(..)),
            AgentRequest::Read { query, options, .. } =>
                row!(of_read(query, options), Response::Answered(_) | Response::Filtered(_)),
            AgentRequest::ReadOrOffer { query, options, .. } =>
                row!(of_read(query, options), Response::Answered(_) | Response::Filtered(_) | Response::Offered(_)),
            AgentRequest::OfferedRows(_) => row!(read(InTurn, Hold), Response::OfferedRows(_)),
            AgentRequest::ListPage(_) => row!(read(WhenLost, Hold), Response::ListPage(_)),
            AgentRequest::ReadIndex(_) => row!(read(Hedged, QuarterOfHold), Response::ReadIndex(_)),

            AgentRequest::Write { command, .. } => row!(of_write(command), Response::Written { .. }),
            AgentRequest::Renew { .. } => row!(of_renewal(), Response::Renewed(_)),
            AgentRequest::Operate { operation, .. } => operation.policy(),
            AgentRequest::Federation(request) => request.policy(),

            AgentRequest::Subscribe(_) | AgentRequest::SubscribeSharing(_) =>
                row!(read(InTurn, Fixed(POLL_TIMEOUT)), Response::Subscription(_)),
            AgentRequest::ChangeSubscription(_) =>
                row!(read(InTurn, Fixed(CHANGE_TIMEOUT)), Response::Operated | Response::Subscription(_)),

            AgentRequest::Peers => row!(LOOKUP, Response::Peers(_)),
            AgentRequest::WanCoordinates => row!(LOOKUP, Response::WanCoordinates(_)),
            AgentRequest::Claim { .. } => row!(change(InTurn, Fixed(LOOKUP_TIMEOUT)), Response::Claimed(_)),
            AgentRequest::ClaimStands { .. } => row!(LOOKUP, Response::Claimed(_)),

            AgentRequest::SaveSnapshot { .. } =>
                row!(RequestPolicy { passes_over: true, ..read(InTurn, Fixed(LONG_WORK)) }, Response::Snapshot(_)),
            AgentRequest::SnapshotPart { .. } =>
                row!(read(InTurn, Fixed(SNAPSHOT_PART_TIMEOUT)), Response::SnapshotPart(_)),
        }
    }
}

pub(crate) fn of_read(query: &Query, options: &ReadOptions) -> RequestPolicy {
    let repeat = match options.min_index {
        0 => Repeat::Hedged,
        _ => Repeat::WhenLost,
    };
    RequestPolicy::read(repeat, RequestDeadline::Hold).charged_as(RateClass::of_query(query))
}

pub(crate) fn of_write(command: &Command) -> RequestPolicy {
    let mut repeat = match command {
        Command::Restore(
            RestoreCommand::Begin { .. }
            | RestoreCommand::Piece { .. }
            | RestoreCommand::Commit { .. },
        ) => Repeat::ByOrigin,
        _ => Repeat::OnlyIfNotSent,
    };
    if_planted!("repeated-writes" => repeat = Repeat::InTurn);

    RequestPolicy::change(repeat, RequestDeadline::Hold).charged_as(RateClass::of_command(command))
}

pub(crate) fn of_renewal() -> RequestPolicy {
    RequestPolicy::change(Repeat::Hedged, RequestDeadline::Hold)
}

impl Operation {
    #[rustfmt::skip]
    fn policy(&self) -> RequestPolicy {
        use AgentResponse as Response;

        match self {
            Operation::Health => row!(LEADER_READ, Response::Health(_)),
            Operation::State => row!(LEADER_READ, Response::State(_)),
            Operation::Configuration => row!(LEADER_READ, Response::Configuration(_)),
            Operation::StateUsage => row!(LEADER_READ, Response::StateUsage(_)),
            Operation::BudgetSource => row!(LEADER_READ, Response::BudgetSource(_)),
            Operation::Replication => row!(LEADER_READ, Response::Federation(FederationResponse::Replication(_))),
            Operation::Verify =>
                row!(RequestPolicy::read(Repeat::InTurn, RequestDeadline::HoldAndWork(VERIFY_TIME)), Response::Verified(_)),

            Operation::Locate(_) => row!(IDEMPOTENT_LEADER_CHANGE, Response::Operated),
            Operation::RemoveServer(_) | Operation::TransferLeader(_) => row!(LEADER_CHANGE, Response::Operated),

            Operation::Upgrade(operation) => row!(of_upgrade(*operation), Response::Upgrade(_)),
            Operation::Identity(operation) => row!(of_identity(operation), Response::Identity(_)),
            Operation::Migration(operation) => row!(of_migration(operation), Response::Migration(_)),
        }
    }
}

fn of_upgrade(operation: UpgradeOperation) -> RequestPolicy {
    match operation {
        UpgradeOperation::Status => LEADER_READ,
        UpgradeOperation::Require(_) => IDEMPOTENT_LEADER_CHANGE,
        UpgradeOperation::Finalize => LEADER_CHANGE,
    }
}

fn of_identity(operation: &IdentityOperation) -> RequestPolicy {
    match operation {
        IdentityOperation::ListJoinTokens | IdentityOperation::ListNodes => LEADER_READ,
        IdentityOperation::CreateJoinToken(..)
        | IdentityOperation::CreateClientToken { .. }
        | IdentityOperation::RevokeJoinToken(_)
        | IdentityOperation::StartRotation
        | IdentityOperation::FinishRotation
        | IdentityOperation::RevokeNode { .. }
        | IdentityOperation::RevokeCompromised { .. }
        | IdentityOperation::PruneNode(_) => LEADER_CHANGE,
    }
}

fn of_migration(operation: &MigrationOperation) -> RequestPolicy {
    // These operations read all of Consul, so even those that change nothing are not repeated.
    let deadline = RequestDeadline::HoldAndWork(LONG_WORK);

    match operation {
        MigrationOperation::Status => LEADER_READ,
        MigrationOperation::Check(_) | MigrationOperation::ListLocks(_) => {
            RequestPolicy::read(Repeat::OnlyIfNotSent, deadline)
        }
        MigrationOperation::Start(_)
        | MigrationOperation::Host { .. }
        | MigrationOperation::CancelHost(_)
        | MigrationOperation::Switch { .. }
        | MigrationOperation::SwitchWith(_)
        | MigrationOperation::TakeOver
        | MigrationOperation::TakeOverDespite(_)
        | MigrationOperation::Abort => RequestPolicy::change(Repeat::OnlyIfNotSent, deadline),
    }
}

impl FederationRequest {
    #[rustfmt::skip]
    fn policy(&self) -> RequestPolicy {
        use AgentResponse::Federation;
        use FederationResponse as Response;
        use Repeat::{InTurn, OnlyIfNotSent};
        use RequestDeadline::{Fixed, Hold};
        let (read, change) = (RequestPolicy::read, RequestPolicy::change);

        match self {
            FederationRequest::Datacenters => row!(LOOKUP, Federation(Response::Datacenters(_))),
            FederationRequest::FailOver { .. } => row!(read(InTurn, Fixed(LONG_WORK)), Federation(Response::FailedOver(_))),
            FederationRequest::AclChanges(_) => row!(read(InTurn, Fixed(LONG_WORK)), Federation(Response::AclChanges(_))),
            FederationRequest::Fire(_) => row!(change(OnlyIfNotSent, Hold), Federation(Response::Fired)),
            // Every agent runs a handler for it.
            FederationRequest::AskEverybody(_) =>
                row!(read(OnlyIfNotSent, Fixed(LONG_WORK)), Federation(Response::Answers(_))),
            FederationRequest::Keyring { .. } =>
                row!(change(OnlyIfNotSent, Fixed(LONG_WORK)), Federation(Response::Keyring(_))),
        }
    }
}

impl RequestDeadline {
    /// The timeout of an RPC within a datacenter. `hold` is `rpc_hold_timeout`.
    pub fn local(self, hold: Duration) -> Duration {
        match self {
            RequestDeadline::Hold => hold,
            RequestDeadline::QuarterOfHold => hold / 4,
            RequestDeadline::HoldAndWork(time) => hold * 2 + time,
            RequestDeadline::Fixed(time) => time,
        }
    }

    /// The timeout of an RPC to another datacenter, where it may first have to find a server that responds.
    pub fn remote(self, hold: Duration) -> Duration {
        let hold = hold + WAN_SLACK;
        self.local(hold).max(hold)
    }
}

impl RateClass {
    pub fn name(self) -> &'static str {
        match self {
            RateClass::Read => "read",
            RateClass::Write => "write",
        }
    }

    /// `None` for what anti-entropy, token lookups, revocations and autopilot depend on.
    pub fn of_query(query: &Query) -> Option<RateClass> {
        let is_exempt = matches!(
            query,
            Query::WholeNode { .. }
                | Query::LastChange
                | Query::Trust
                | Query::AutopilotConfiguration
                | Query::Acl(AclQuery::GrantOf(..) | AclQuery::TokenOf(_))
        );
        (!is_exempt).then_some(RateClass::Read)
    }

    /// `None` for the commands of agents, of the leader and of operators.
    pub fn of_command(command: &Command) -> Option<RateClass> {
        match command {
            Command::Kv(_)
            | Command::Fenced { .. }
            | Command::Sequence { .. }
            | Command::Txn(_)
            | Command::Catalog(_)
            | Command::Session(_)
            | Command::Query(_)
            | Command::WebLogin(_)
            | Command::Acl(_) => Some(RateClass::Write),
            Command::Ordered { .. }
            | Command::Nothing
            | Command::Autopilot { .. }
            | Command::Expire(_)
            | Command::Locate(_)
            | Command::Restore(_)
            | Command::RaiseFormat(_)
            | Command::NameCluster(_)
            | Command::Journal(_)
            | Command::Identity(_)
            | Command::Migration(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Refusal, Relay};
    use muster_model::{Key, NodeRole};
    use muster_state::KvCommand;

    const HOLD: Duration = Duration::from_secs(7);

    fn operate(operation: Operation) -> RequestPolicy {
        let relay = Relay::Client;
        AgentRequest::Operate { operation, relay }.policy()
    }

    #[test]
    fn what_a_second_execution_would_change_again_is_sent_once() {
        let write = AgentRequest::Write {
            command: Command::Kv(KvCommand::DeleteTree {
                prefix: Key::from("a"),
            }),
            relay: Relay::Client,
        };
        let join_token = IdentityOperation::CreateJoinToken(NodeRole::Server, HOLD);

        for policy in [
            write.policy(),
            operate(Operation::Identity(join_token)),
            operate(Operation::Identity(IdentityOperation::StartRotation)),
            operate(Operation::Migration(MigrationOperation::Abort)),
            operate(Operation::TransferLeader(None)),
        ] {
            assert!(policy.changes_state, "{policy:?}");
            assert_eq!(policy.repeat, Repeat::OnlyIfNotSent);
        }
        assert_eq!(write.policy().rate_class, Some(RateClass::Write));
    }

    #[test]
    fn a_blocking_query_is_not_hedged() {
        let repeat = |min_index| {
            let options = ReadOptions {
                min_index,
                ..ReadOptions::default()
            };
            of_read(&Query::LastChange, &options).repeat
        };
        assert_eq!([0, 7].map(repeat), [Repeat::Hedged, Repeat::WhenLost]);
    }

    #[test]
    fn a_request_accepts_its_own_response_and_a_refusal() {
        let responses = [
            AgentResponse::Operated,
            AgentResponse::Refused(Refusal::NoLeader),
            AgentResponse::Claimed(true),
        ];
        let policy = operate(Operation::TransferLeader(None));
        assert_eq!(responses.map(|it| policy.accepts(&it)), [true, true, false]);
    }

    #[test]
    fn a_remote_server_gets_at_least_its_hold_and_the_time_of_a_local_one() {
        for deadline in [
            RequestDeadline::Hold,
            RequestDeadline::QuarterOfHold,
            RequestDeadline::HoldAndWork(VERIFY_TIME),
            RequestDeadline::Fixed(LOOKUP_TIMEOUT),
            RequestDeadline::Fixed(LONG_WORK),
        ] {
            assert!(deadline.remote(HOLD) > HOLD, "{deadline:?}");
            assert!(deadline.remote(HOLD) >= deadline.local(HOLD));
        }
    }
}
