//! The primary datacenter, and the ACL requests that a secondary forwards to it.

use super::Federation;
use crate::cluster::requests::CallContext;
use crate::support::start_error::StartError;
use crate::wire::{AgentRequest, Refusal, Relay};
use muster_acl::{Denial, Grant};
use muster_config::Config;
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Datacenter, Index, Requester, Secret, decode_text, quote};
use muster_query::{AclQuery, Answer, Query, ReadOptions, Rows};
use muster_raft::{Raft, View};
use muster_runtime::{Disk, Runtime, replace_file, timeout};
use muster_state::acl::{AclCommand, AclRow, AclRowId, AuthCommand};
use muster_state::{Command, Reply};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A file in a server's data directory that records the primary it was started with.
const FILE: &str = "primary-datacenter";
/// How long an ACL write through a secondary waits to be replicated back.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);

/// The error for a changed primary. Accepting the change would replace every policy, role and global token.
pub fn primary_changed(old: &str, new: &Config) -> String {
    format!(
        "primary_datacenter is \"{}\", but this datacenter's ACLs belong to {old}. Set it back, or change it on purpose: 1. `muster \
         snapshot save`; 2. stop all servers, delete the file {FILE} in their data directories and start them with the new value; 3. \
         `muster snapshot restore`. The new primary's policies, roles and global tokens then replace those here (docs/operate/federation.md)",
        new.primary_datacenter()
    )
}

/// Refuses to start a server whose primary has changed.
pub async fn check_primary<D: Disk>(config: &Config, disk: &D) -> Result<(), StartError> {
    let (primary, unusable) = (config.primary_datacenter().as_str(), |error| {
        StartError::Primary(format!("{FILE}: {error}"))
    });
    match disk
        .read(FILE)
        .map(|bytes| decode_text(bytes).unwrap_or_default())
    {
        Ok(before) if before.trim() == primary => Ok(()),
        Ok(before) => Err(StartError::Primary(primary_changed(
            &quote(before.trim()),
            config,
        ))),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unusable(error)),
        Err(_) if !config.server || !config.acl.enabled && config.federation.primary.is_none() => {
            Ok(())
        }
        Err(_) => {
            // A full disk must not keep a server from starting. The next start tries again.
            let _ = replace_file(disk, FILE, format!("{primary}\n").as_bytes())
                .await
                .inspect_err(
                    |error| tracing::warn!(FILE, %error, "cannot record the primary datacenter"),
                );
            Ok(())
        }
    }
}

impl<R: Runtime> Federation<'_, R> {
    /// On the leader: forwards an ACL write to the primary. `None` if this datacenter executes it. `view` must be
    /// linearizable.
    pub async fn write_in_primary(
        &self,
        raft: &Raft<R>,
        view: &View,
        requester: &Requester,
        command: &AclCommand,
    ) -> Option<Result<(Index, Reply), Refusal>> {
        let acl = view.state.acl();
        let is_local = |accessor| acl.token(accessor).is_some_and(|token| token.spec.local);
        let deleted = match *command {
            AclCommand::CreateToken { ref spec, .. } | AclCommand::UpdateToken { ref spec, .. }
                if spec.local && !is_planted("local-token-in-primary") =>
            {
                return None;
            }
            AclCommand::UpdateToken { accessor, .. }
            | AclCommand::CloneToken {
                original: accessor, ..
            }
            | AclCommand::DeleteToken(accessor)
                if is_local(accessor) =>
            {
                return None;
            }
            // Only the primary knows whether a global token came from a login.
            AclCommand::Auth(AuthCommand::Logout(ref secret))
                if acl
                    .token_of(secret)
                    .map_or(acl.replicated().is_none(), |token| !token.spec.local) =>
            {
                None
            }
            AclCommand::Auth(_) => return None,
            AclCommand::DeleteToken(id) => Some(AclRowId::Token(id)),
            AclCommand::DeletePolicy(id) => Some(AclRowId::Policy(id)),
            AclCommand::DeleteRole(id) => Some(AclRowId::Role(id)),
            _ => None,
        };
        let refused = |why| Some(Err(Refusal::Refused(why)));
        if_planted!("global-write-in-secondary" => if self.router.config().federation.primary.is_some() { return None });
        let Some(primary) = &self.router.config().federation.primary else {
            let was_secondary =
                acl.replicated().is_some() && self.router.config().federation.primary.is_none();
            return if was_secondary {
                refused(primary_changed("another one", self.router.config()))
            } else {
                None
            };
        };
        if matches!(command, AclCommand::Bootstrap { .. }) {
            return refused(format!(
                "ACL support disabled for bootstrap in a secondary datacenter: run it in {primary}"
            ));
        }
        // Two datacenters that name each other as primary would forward the write forever.
        if self.links().routes().is_secondary(primary.as_str()) {
            return refused(not_primary(primary));
        }

        let request = AgentRequest::Write {
            command: Command::Acl(command.clone()),
            relay: Relay::Client,
        };
        let context = CallContext::of_agent(requester);
        let written: Result<(Index, Reply), _> = self
            .ask_datacenter(primary.as_str(), context, request)
            .await;
        if let Ok((index, Reply::Acl(_) | Reply::Done)) = &written {
            self.router.access().expire_remote();
            let is_here = |view: &View| {
                let acl = view.state.acl();
                acl.replicated()
                    .is_none_or(|(position, _)| position.index >= *index)
                    || deleted.is_some_and(|id| acl.global_row(id).is_none())
            };
            let _ = timeout::<R, _>(COPY_TIMEOUT, raft.view_when(is_here)).await;
        }
        // The primary's index is meaningless in this datacenter.
        Some(written.map(|(_, reply)| (raft.view().state.last_change(), reply)))
    }

    /// Resolves a global token in the primary, to the policies that it has in this datacenter.
    pub async fn grant_in_primary(&self, secret: &Secret) -> Result<Arc<Grant>, Refusal> {
        let requester = Requester::Token(secret.clone());
        let [token, grant] = [
            AclQuery::TokenOf(secret.clone()),
            AclQuery::GrantOf(secret.clone(), self.router.config().datacenter.clone()),
        ]
        .map(Query::Acl);
        let (token, grant) = futures_util::future::try_join(
            self.read_in_primary(&requester, &token),
            self.read_in_primary(&requester, &grant),
        )
        .await?;
        let is_global = matches!(&*token.rows, Rows::Acl(rows) if matches!(&rows[..], [AclRow::Token(token)] if !token.spec.local));
        match &*grant.rows {
            Rows::Grant(Ok(grant)) if is_global || secret == Secret::anonymous() => {
                Ok(Arc::new(Grant {
                    changed: 0,
                    ..Grant::clone(grant)
                }))
            }
            _ => Err(Denial::NotFound.into()),
        }
    }

    /// A default read in the primary.
    pub async fn read_in_primary(
        &self,
        requester: &Requester,
        query: &Query,
    ) -> Result<Answer, Refusal> {
        let primary = self.router.config().primary_datacenter();
        if self.links().routes().is_secondary(primary.as_str()) {
            return Err(Refusal::Refused(not_primary(primary)));
        }
        let options = ReadOptions {
            requester: requester.clone(),
            ..ReadOptions::default()
        };
        Ok(
            Box::pin(self.read_elsewhere(primary.as_str(), query, &options))
                .await?
                .answer,
        )
    }
}

pub(super) fn not_primary(datacenter: &Datacenter) -> String {
    format!(
        "datacenter {datacenter} is itself a secondary: give all datacenters the same primary_datacenter"
    )
}
