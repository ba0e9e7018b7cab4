//! ACL checks for commands, run by the leader before it proposes them.

use super::catalog::CatalogAccess;
use muster_acl::{Denial, Resource, Rights};
use muster_model::SessionId;
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::journal::{AccessObject, JournalEvent};
use muster_state::queries::QuerySpec;
use muster_state::timers::Timer;
use muster_state::txn::TxnError;
use muster_state::web_logins::{MAX_SEALED_BYTES, WebLoginCommand};
use muster_state::{Command, KvCommand, QueryCommand, SessionCommand, State, TxnOp, TxnRead};

/// Why a command was denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteDenial {
    /// The whole command is denied.
    Whole(Denial),
    /// These operations of a transaction are denied.
    Operations(Vec<TxnError>),
}

/// Denies `command` unless `rights` allow all that it would change in `state`.
pub fn authorize_write(
    command: &Command,
    state: &State,
    rights: &Rights,
) -> Result<(), WriteDenial> {
    let mut catalog = CatalogAccess::new(state, rights);
    let allowed = match command {
        Command::Kv(command) => key(command, rights),
        Command::Fenced { token, then } => {
            key(then, rights).and_then(|()| rights.require(Resource::Key.read(), &*token.key))
        }
        Command::Sequence {
            fence,
            write:
                KvCommand::Put { key, .. } | KvCommand::PutFor { key, .. } | KvCommand::Lock { key, .. },
        } => {
            // The new key's name is not known yet.
            rights.require_tree(key).and_then(|()| {
                fence
                    .iter()
                    .try_for_each(|lock| rights.require(Resource::Key.read(), &*lock.key))
            })
        }
        Command::Sequence { .. } => servers_only(rights),
        Command::Catalog(command) => catalog.command(command),
        Command::Ordered { order, command } => catalog.ordered(order, command),
        Command::Autopilot { .. } => rights.require(Resource::Operator.write(), ""),
        Command::Session(SessionCommand::Create { spec, .. }) => {
            let node = state
                .nodes()
                .get(spec.node.as_str())
                .map_or(&spec.node, |node| &node.spec.name);
            rights.require(Resource::Session.write(), node.as_str())
        }
        Command::Session(SessionCommand::Destroy { id }) => session(*id, state, rights),
        Command::Txn(ops) => {
            let errors = txn_errors(ops, |op| match op {
                TxnOp::Read(read) => authorize_txn_read(read, rights),
                TxnOp::Kv(command) => key(command, rights),
                TxnOp::Catalog(op) => catalog.operation(op),
                TxnOp::DestroySession { id } => session(*id, state, rights),
                TxnOp::Refused { .. } => Ok(()),
            });
            return errors.map_or(Ok(()), |errors| Err(WriteDenial::Operations(errors)));
        }
        Command::Query(command) => {
            let (id, new) = match command {
                QueryCommand::Create { id, query } | QueryCommand::Update { id, query } => {
                    (id, Some(query))
                }
                QueryCommand::Delete { id } => (id, None),
            };
            let old = state.queries().get(id).map(|old| &old.spec);
            new.into_iter()
                .chain(old)
                .try_for_each(|spec| prepared_query(spec, state, rights))
        }
        Command::WebLogin(command) => web_login(command, rights),
        // The state machine allows it only once.
        Command::Acl(AclCommand::Bootstrap { .. }) => Ok(()),
        Command::Acl(AclCommand::Auth(command)) => auth(command, state, rights),
        Command::Acl(
            AclCommand::CreateToken { .. }
            | AclCommand::UpdateToken { .. }
            | AclCommand::CloneToken { .. }
            | AclCommand::DeleteToken(_)
            | AclCommand::SetPolicy(..)
            | AclCommand::DeletePolicy(_)
            | AclCommand::SetRole(..)
            | AclCommand::DeleteRole(_),
        )
        | Command::Restore(_) => rights.require(Resource::Acl.write(), ""),
        Command::Journal(event)
            if matches!(
                **event,
                JournalEvent::Access {
                    object: AccessObject::GossipKey,
                    ..
                }
            ) =>
        {
            rights.require(Resource::Keyring.write(), "")
        }
        Command::Nothing
        | Command::Expire(_)
        | Command::Locate(_)
        | Command::Identity(_)
        | Command::Migration(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_)
        | Command::Acl(
            AclCommand::Initialize(_) | AclCommand::Replicate(_) | AclCommand::DeleteExpired,
        ) => servers_only(rights),
    };
    allowed.map_err(WriteDenial::Whole)
}

/// Denies renewing a session or key that `rights` may not write.
pub fn authorize_renewal(timer: &Timer, state: &State, rights: &Rights) -> Result<(), Denial> {
    match timer {
        Timer::Session(id) => session(*id, state, rights),
        Timer::Key(key) => rights.require(Resource::Key.write(), &**key),
        Timer::LockDelay(_) => servers_only(rights),
    }
}

/// Assertions need permission up front. Plain reads are executed and their rows filtered afterwards.
pub(super) fn authorize_txn_read(read: &TxnRead, rights: &Rights) -> Result<(), Denial> {
    match read {
        TxnRead::CheckIndex { key, .. } | TxnRead::CheckSession { key, .. } => {
            rights.require(Resource::Key.read(), &**key)
        }
        TxnRead::CheckToken { token } => rights.require(Resource::Key.read(), &*token.key),
        TxnRead::CheckNotExists { key } => rights.require(Resource::Key.write(), &**key),
        TxnRead::Get { .. }
        | TxnRead::GetOrEmpty { .. }
        | TxnRead::GetTree { .. }
        | TxnRead::Node { .. }
        | TxnRead::Service { .. }
        | TxnRead::Check { .. }
        | TxnRead::Refused { .. } => Ok(()),
    }
}

/// The operations that are denied; `None` if all are allowed.
pub(super) fn txn_errors<'a, T>(
    ops: &'a [T],
    mut authorize: impl FnMut(&'a T) -> Result<(), Denial>,
) -> Option<Vec<TxnError>> {
    let errors: Vec<TxnError> = (0..)
        .zip(ops)
        .filter_map(|(op, one)| {
            Some(TxnError {
                op,
                what: authorize(one).err()?.to_string(),
            })
        })
        .collect();
    (!errors.is_empty()).then_some(errors)
}

fn auth(command: &AuthCommand, state: &State, rights: &Rights) -> Result<(), Denial> {
    match command {
        AuthCommand::SetMethod(_)
        | AuthCommand::DeleteMethod(_)
        | AuthCommand::SetRule(..)
        | AuthCommand::DeleteRule(_) => rights.require(Resource::Acl.write(), ""),
        // These two carry their own credential.
        AuthCommand::Login(_) => Ok(()),
        AuthCommand::Logout(secret) => state.acl().login_of(secret).map(drop),
        AuthCommand::IssueToken(_) => servers_only(rights),
    }
}

/// A login counts against the quota of its owner. Whoever knows its ID holds its cookie.
fn web_login(command: &WebLoginCommand, rights: &Rights) -> Result<(), Denial> {
    match command {
        WebLoginCommand::Begin { owner, sealed, .. } => {
            let is_own = rights.grant().is_some_and(|grant| grant.accessor == *owner);
            if is_own && sealed.len() <= MAX_SEALED_BYTES {
                Ok(())
            } else {
                servers_only(rights)
            }
        }
        WebLoginCommand::Renew(_) | WebLoginCommand::End(_) => Ok(()),
    }
}

fn key(command: &KvCommand, rights: &Rights) -> Result<(), Denial> {
    match command {
        KvCommand::Put { key, .. }
        | KvCommand::Delete { key, .. }
        | KvCommand::PutFor { key, .. }
        | KvCommand::Lock { key, .. }
        | KvCommand::Unlock { key, .. } => rights.require(Resource::Key.write(), &**key),
        KvCommand::DeleteTree { prefix } => rights.require_tree(prefix),
        KvCommand::ReapTombstones => servers_only(rights),
    }
}

/// A missing session needs no permission, since nothing changes.
fn session(id: SessionId, state: &State, rights: &Rights) -> Result<(), Denial> {
    state.sessions().get(id).map_or(Ok(()), |session| {
        rights.require(Resource::Session.write(), session.spec.node.as_str())
    })
}

/// An unnamed query belongs to its session and needs the session's permission.
fn prepared_query(spec: &QuerySpec, state: &State, rights: &Rights) -> Result<(), Denial> {
    match SessionId::parse(&spec.session)
        .ok()
        .filter(|id| !spec.is_named() && state.sessions().get(*id).is_some())
    {
        Some(id) => session(id, state, rights),
        None => rights.require(Resource::Query.write(), &spec.name),
    }
}

fn servers_only(rights: &Rights) -> Result<(), Denial> {
    if rights.is_unrestricted() {
        Ok(())
    } else {
        Err(Denial::Forbidden("only a server may do this".to_owned()))
    }
}
