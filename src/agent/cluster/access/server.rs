//! Authorization on a server: by its own state while the leader has confirmed it, otherwise by the down policy.

use super::{ClusterAcl, LEADER_TIMEOUT, unresolved};
use crate::wire::Refusal;
use muster_acl::{Denial, Rights, UnknownWords, ignored_tenancy, parse_rules};

use muster_model::simulation::if_planted;
use muster_model::{Index, Requester, Secret, Table, Topic, decode_text};
use muster_query::access::AccessContext;
use muster_raft::Raft;
use muster_runtime::{Disk, Runtime, timeout};
use muster_state::acl::{AclCommand, AuthCommand};
use std::io;
use std::time::Duration;

/// A file in the leader's data directory that allows one more ACL bootstrap.
const RESET_FILE: &str = "acl-bootstrap-reset";
/// How long a bootstrap waits for the disk to read or remove it.
const RESET_FILE_TIMEOUT: Duration = Duration::from_secs(3);

impl<R: Runtime> ClusterAcl<'_, R> {
    /// The permissions of `requester`, if they can be resolved without contacting the leader.
    pub fn cached_rights(
        &self,
        raft: &Raft<R>,
        requester: &Requester,
    ) -> Option<Result<Rights, Refusal>> {
        let access = self.router.access();
        let secret = match access.fixed_rights(requester) {
            Ok(rights) => return Some(Ok(rights)),
            Err(secret) => secret,
        };
        if access.config.federation.primary.is_some()
            && access.is_remote(&raft.view().state, secret)
        {
            return Some(
                access
                    .fresh_remote(secret)?
                    .unexpired(R::wall)
                    .map_err(Refusal::from),
            );
        }
        // Read before the view, so that the view is at least as new as the confirmation.
        let confirmed = access.confirmation.confirmed();
        let mut is_current =
            confirmed.is_some_and(|at| access.confirmation.counts(at, R::boot_time()));
        if_planted!("unconfirmed-tokens" => is_current = true);
        match access.rights_of(&raft.view().state, secret) {
            // The token may have been created a moment ago.
            Err(Denial::NotFound) => None,
            known if is_current => Some(known.map_err(Refusal::from)),
            _ if access.confirmation.is_away() => self.by_own_state(raft, secret),
            _ => None,
        }
    }

    /// The permissions of `requester`, from a state at most one second old, or else from the down policy.
    pub async fn rights(&self, raft: &Raft<R>, requester: &Requester) -> Result<Rights, Refusal> {
        if let Some(rights) = self.cached_rights(raft, requester) {
            return rights;
        }
        let Some(secret) = requester.secret() else {
            return Ok(Rights::UNRESTRICTED);
        };
        if self.router.access().is_remote(&raft.view().state, secret) {
            let found = self
                .look_up(requester)
                .await
                .and_then(|()| Ok(self.router.access().rights_of(&raft.view().state, secret)?));
            // Otherwise this server may merely not have applied the replica yet.
            if found.is_ok()
                || self.confirm().await.is_err()
                || self.router.access().is_remote(&raft.view().state, secret)
            {
                return found;
            }
        }
        let confirmed = match self.by_own_state(raft, secret) {
            Some(_) => timeout::<R, _>(LEADER_TIMEOUT, self.confirm())
                .await
                .unwrap_or(Err(Refusal::NoLeader)),
            None => self.confirm().await,
        };
        if let Err(why) = confirmed {
            return self
                .by_own_state(raft, secret)
                .unwrap_or_else(|| Err(unresolved(&why)));
        }
        if self.awaits_first_token(raft, requester) {
            self.acls_ready(raft).await?;
        }
        Ok(self
            .router
            .access()
            .rights_in(&raft.view().state, requester)?)
    }

    fn by_own_state(&self, raft: &Raft<R>, secret: &Secret) -> Option<Result<Rights, Refusal>> {
        let age = self
            .router
            .access()
            .confirmation
            .confirmed()
            .map_or(Duration::MAX, |at| R::boot_time().since(at));
        match self.router.access().rights_of(&raft.view().state, secret) {
            Ok(rights) => self.router.access().in_outage(secret, Some((rights, age))),
            Err(Denial::NotFound) => None,
            Err(denial) => Some(Err(denial.into())),
        }
    }

    /// Whether `requester` has the configured management token, and the first leader has yet to store it. Scripts use
    /// it as soon as they see a leader.
    pub fn awaits_first_token(&self, raft: &Raft<R>, requester: &Requester) -> bool {
        let Requester::Token(secret) = requester else {
            return false;
        };
        let settings = self.router.access().settings();
        settings.enabled
            && settings.initial_management.as_ref() == Some(secret)
            && !raft.view().state.acl().is_bootstrapped()
    }

    /// Waits until the built-in rows and the configured management token exist.
    pub async fn acls_ready(&self, raft: &Raft<R>) -> Result<(), Refusal> {
        let has_management = self.router.access().settings().initial_management.is_some();
        let ready = async {
            loop {
                let view = raft.view();
                if view.state.acl().is_initialized()
                    && (!has_management || view.state.acl().is_bootstrapped())
                {
                    return Ok(());
                }
                raft.changed(vec![Topic::Table(Table::AclTokens)], view.index)
                    .await
                    .map_err(|full| Refusal::Full(full.to_string()))?;
            }
        };
        let why = "ACLs are not ready: upgrade all servers to a release with ACLs, and give them the same acl block";
        let late = || {
            if self.router.known_leader(raft).is_some() {
                Refusal::Refused(why.to_owned())
            } else {
                Refusal::NoLeader
            }
        };
        timeout::<R, _>(self.router.config().rpc_hold_timeout, ready)
            .await
            .unwrap_or_else(|_| Err(late()))
    }

    /// The leader's validation of an ACL write: the rules that depend on its configuration, its disk or the caller.
    pub fn prepare_acl_command(
        &self,
        command: &mut AclCommand,
        rights: &Rights,
    ) -> Result<(), String> {
        let settings = self.router.access().settings();
        let is_own = |accessor| {
            rights
                .grant()
                .is_some_and(|grant| grant.accessor == accessor)
        };
        match command {
            AclCommand::CreateToken { .. } | AclCommand::Auth(AuthCommand::SetMethod(_))
                if !rights.is_unrestricted() && self.has_no_acls() =>
            {
                return Err("Local tokens are disabled until this datacenter replicates the ACLs: set acl.tokens.replication".to_owned());
            }
            AclCommand::Auth(command) => self.prepare_auth_command(command)?,
            AclCommand::SetPolicy(_, spec) => {
                let unknown = if settings.lenient_rules {
                    UnknownWords::Ignored
                } else {
                    UnknownWords::Refused
                };
                parse_rules(&spec.rules, unknown).map_err(|error| error.to_string())?;
                if let Some(block) = ignored_tenancy(&spec.rules) {
                    tracing::warn!(
                        policy = spec.name,
                        block,
                        "the rules inside this block neither grant nor deny anything"
                    );
                }
            }
            AclCommand::DeleteToken(accessor) if is_own(*accessor) => {
                return Err(
                    "Deletion of the request's authorization token is not permitted".to_owned(),
                );
            }
            AclCommand::UpdateToken { accessor, spec, .. }
                if is_own(*accessor) && spec.links == Default::default() =>
            {
                tracing::warn!(%accessor, "a token is removing all its own policies; if no other token manages ACLs, see {RESET_FILE} in docs/secure/acl.md");
            }
            _ => {}
        }
        Ok(())
    }

    /// The index in the file that allows another bootstrap.
    pub async fn reset_index(&self) -> Option<Index> {
        let disk = self.router.access().disk.clone();
        let read = on_reset_file::<R, _>(move || disk.read(RESET_FILE)).await;
        match read.as_ref().map_err(io::Error::kind) {
            Err(io::ErrorKind::NotFound) => return None,
            // Nothing says that the file exists, so this is no error of the operator's.
            Err(io::ErrorKind::TimedOut) => {
                tracing::warn!(file = RESET_FILE, "the disk does not respond");
                return None;
            }
            Ok(_) | Err(_) => {}
        }

        let index = read.map_err(|error| error.to_string()).and_then(|bytes| {
            // Consul's manual appends with `>>`, so a second attempt leaves two numbers. The last is the newest.
            let numbers = |text: String| {
                text.split_whitespace()
                    .map(|word| word.parse().ok())
                    .collect::<Option<Vec<Index>>>()
            };
            let number = decode_text(bytes)
                .ok()
                .and_then(numbers)
                .and_then(|mut numbers| numbers.pop());
            number.ok_or_else(|| "it must hold the reset index and nothing else".to_owned())
        });
        index
            .inspect_err(|error| {
                tracing::error!(file = RESET_FILE, error, "the ACL bootstrap is not reset")
            })
            .ok()
    }

    /// Removes `acl-bootstrap-reset` once it has been used. A failure is only logged.
    pub async fn remove_reset_file(&self) {
        let disk = self.router.access().disk.clone();
        let removed = on_reset_file::<R, _>(move || disk.remove(RESET_FILE)).await;
        if let Err(error) = removed {
            tracing::warn!(file = RESET_FILE, %error, "the file was used and allows no further bootstrap, but it cannot be removed");
        }
    }
}

/// Makes a call to the disk, for which a request waits.
async fn on_reset_file<R: Runtime, T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let called = timeout::<R, _>(RESET_FILE_TIMEOUT, R::spawn_blocking(call)).await;
    called.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the disk does not respond"))??
}
