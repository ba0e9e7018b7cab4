//! The cluster's active format level, and the level that each command requires.

use super::acl::AclCommand;
use super::restore::RestoreCommand;
use super::timers::{Expiry, Timer};
use super::txn::{CatalogOp, TxnRead};
use super::{CatalogCommand, Command, KvCommand, QueryCommand, SessionCommand, State, TxnOp};
use muster_model::{FormatLevel, ServiceSpec};

const FIRST: FormatLevel = FormatLevel::FIRST;

impl State {
    /// The active format level, which every server supports. It never decreases.
    pub fn format(&self) -> FormatLevel {
        self.format
    }
}

/// The matches below are exhaustive, so that a new variant must declare its level.
impl Command {
    /// The format level required to decode this command.
    pub fn needs(&self) -> FormatLevel {
        match self {
            Command::Nothing | Command::Autopilot { .. } | Command::Locate(_) => FIRST,
            Command::Identity(command) => command.needs(),
            Command::WebLogin(_) => FormatLevel::WEB_LOGINS,
            Command::Migration(command) => command.step.needs(),
            Command::Journal(event) => event.needs(),
            Command::Kv(command) | Command::Fenced { then: command, .. } => command.needs(),
            Command::Sequence { write, .. } => write.needs().max(FormatLevel::new(2)),
            Command::Catalog(command) | Command::Ordered { command, .. } => command.needs(),
            Command::Session(SessionCommand::Create { .. } | SessionCommand::Destroy { .. }) => {
                FIRST
            }
            Command::Expire(expired) => expired.iter().map(Expiry::needs).max().unwrap_or(FIRST),
            Command::Txn(ops) => ops.iter().map(TxnOp::needs).max().unwrap_or(FIRST),
            Command::Restore(
                RestoreCommand::Begin { .. }
                | RestoreCommand::Piece { .. }
                | RestoreCommand::Commit { .. }
                | RestoreCommand::Forget { .. },
            ) => FIRST,
            Command::Query(command) => command.needs(),
            Command::Acl(
                AclCommand::Initialize(_)
                | AclCommand::Bootstrap { .. }
                | AclCommand::CreateToken { .. }
                | AclCommand::UpdateToken { .. }
                | AclCommand::CloneToken { .. }
                | AclCommand::DeleteToken(_)
                | AclCommand::DeleteExpired
                | AclCommand::SetPolicy(..)
                | AclCommand::DeletePolicy(_)
                | AclCommand::SetRole(..)
                | AclCommand::DeleteRole(_),
            ) => FormatLevel::ACL,
            Command::Acl(AclCommand::Auth(_)) => FormatLevel::IDENTITY,
            Command::NameCluster(_) | Command::Acl(AclCommand::Replicate(_)) => {
                FormatLevel::FEDERATION
            }
            // Servers that do not support the level must stop participating.
            Command::RaiseFormat(level) => *level,
        }
    }
}

impl QueryCommand {
    pub(crate) fn needs(&self) -> FormatLevel {
        match self {
            QueryCommand::Create { query, .. } | QueryCommand::Update { query, .. } => {
                query.needs()
            }
            QueryCommand::Delete { .. } => FIRST,
        }
    }
}

impl KvCommand {
    const fn needs(&self) -> FormatLevel {
        match self {
            KvCommand::Put { .. }
            | KvCommand::Delete { .. }
            | KvCommand::DeleteTree { .. }
            | KvCommand::PutFor { .. }
            | KvCommand::Lock { .. }
            | KvCommand::Unlock { .. }
            | KvCommand::ReapTombstones => FIRST,
        }
    }
}

impl Command {
    /// Drops the tag checks of a registration below their `level`. They only explain its tags, which must not wait for
    /// an upgrade.
    pub fn drop_tag_checks_below(&mut self, level: FormatLevel) {
        if level < FormatLevel::ROLES_AND_ZONES
            && let Command::Catalog(command) | Command::Ordered { command, .. } = self
            && let CatalogCommand::Register {
                service: Some(service),
                ..
            } = command
        {
            service.optional.tag_checks = Box::default();
        }
    }
}

/// The format level that the readers of a service's row need.
pub(crate) fn level_of_service(spec: &ServiceSpec) -> FormatLevel {
    if spec.optional.tag_checks.is_empty() {
        FIRST
    } else {
        FormatLevel::ROLES_AND_ZONES
    }
}

impl CatalogCommand {
    fn needs(&self) -> FormatLevel {
        match self {
            CatalogCommand::Register { service, .. } => {
                service.as_ref().map_or(FIRST, level_of_service)
            }
            CatalogCommand::DeregisterNode { .. }
            | CatalogCommand::DeregisterService { .. }
            | CatalogCommand::DeregisterCheck { .. } => FIRST,
        }
    }
}

impl Expiry {
    const fn needs(&self) -> FormatLevel {
        match self.timer {
            Timer::Session(_) | Timer::Key(_) | Timer::LockDelay(_) => FIRST,
        }
    }
}

impl TxnOp {
    const fn needs(&self) -> FormatLevel {
        match self {
            TxnOp::Read(read) => read.needs(),
            TxnOp::DestroySession { .. } | TxnOp::Refused { .. } => FIRST,
            TxnOp::Kv(command) => command.needs(),
            TxnOp::Catalog(
                CatalogOp::PutNode { .. }
                | CatalogOp::DeleteNode { .. }
                | CatalogOp::PutService { .. }
                | CatalogOp::DeleteService { .. }
                | CatalogOp::PutCheck { .. }
                | CatalogOp::DeleteCheck { .. },
            ) => FIRST,
        }
    }
}

impl TxnRead {
    /// The format level required to decode this operation.
    pub const fn needs(&self) -> FormatLevel {
        match self {
            TxnRead::Get { .. }
            | TxnRead::GetOrEmpty { .. }
            | TxnRead::GetTree { .. }
            | TxnRead::CheckIndex { .. }
            | TxnRead::CheckSession { .. }
            | TxnRead::CheckNotExists { .. }
            | TxnRead::CheckToken { .. }
            | TxnRead::Node { .. }
            | TxnRead::Service { .. }
            | TxnRead::Check { .. }
            | TxnRead::Refused { .. } => FIRST,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Command, Stamped, State};
    use muster_model::{FormatLevel, Timestamp};

    fn raised(levels: &[u8]) -> State {
        let mut state = State::default();
        for (index, level) in (1..).zip(levels) {
            let command = Command::RaiseFormat(FormatLevel::new(*level));
            state.apply(
                index,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::default(),
                    command,
                },
            );
        }
        state
    }

    #[test]
    fn the_level_in_force_rises_and_never_falls() {
        assert_eq!(State::default().format(), FormatLevel::FIRST);
        assert_eq!(raised(&[1, 3, 2]).format(), FormatLevel::new(3));
    }

    #[test]
    fn a_snapshot_keeps_the_level_and_without_one_every_release_reads_it() {
        let (first, next) = (State::default(), raised(&[1]));
        assert_eq!(State::decode(&next.encode()), Ok(next.clone()));
        assert!(
            first.sections().all(|section| section[4] == 1),
            "the version byte of fbae89b"
        );
        assert_eq!(
            next.sections().next().unwrap()[4],
            FormatLevel::new(1).version()
        );
        assert_eq!(
            next.archived().collect::<Vec<_>>(),
            first.archived().collect::<Vec<_>>(),
            "an archive is for every cluster"
        );
    }

    #[test]
    fn a_snapshot_of_a_level_that_is_not_read_is_refused_by_its_version() {
        let newer = FormatLevel::NEWEST.version();
        let text = State::decode(&raised(&[newer]).encode())
            .unwrap_err()
            .to_string();
        assert!(
            text.contains(&format!("version {} is newer than {newer}", newer + 1)),
            "{text}"
        );
    }
}
