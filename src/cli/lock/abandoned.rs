//! Releases the lock of a holder that was killed. Its guard does this, so that waiters need not sit out the TTL and
//! lock-delay.

use super::LockPlan;
use crate::args::Args;
use crate::client::{CLIENT_FLAGS, Client, CommandEnvironment, DATACENTER};
use muster_client::lock::claim::release_abandoned;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde::{Deserialize, Serialize};

/// Everything a guard needs to release a lock. It contains the ACL token, so it is sent over the guard's socket, never
/// on a command line.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockHandoff {
    agent_flags: Vec<String>,
    prefix: String,
    limit: u64,
    session: String,
}

impl std::fmt::Debug for LockHandoff {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EntrustedLock")
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

impl LockHandoff {
    pub(super) fn of(plan: &LockPlan, session: &str) -> LockHandoff {
        let mut agent_flags = plan.agent_flags.clone();
        // Pass the token itself: its file may be gone by then, or may have been a pipe.
        agent_flags.push(format!("-token={}", plan.agent.token().unwrap_or("")));
        LockHandoff {
            agent_flags,
            prefix: plan.prefix.clone(),
            limit: plan.limit,
            session: session.to_owned(),
        }
    }

    /// Releases the lock. All of the command's processes must have exited.
    pub(crate) fn release(&self, env: &dyn CommandEnvironment) -> Result<(), String> {
        let failed = |why: String| {
            format!(
                "muster: the lock {:?} was not released, it is free once its session is over: {why}",
                self.prefix
            )
        };
        let args = Args::parse(&self.agent_flags, &[CLIENT_FLAGS, DATACENTER].concat());
        let args = args.map_err(|_| failed("the holder's flags were not understood".to_owned()))?;
        let agent = Client::new(&args, env).map_err(failed)?.remote(&args);
        Tokio::block_on(release_abandoned(
            agent,
            &self.prefix,
            self.limit,
            &self.session,
        ))
        .map_err(|error| failed(error.to_string()))
    }
}

/// The connection flags for the agent.
pub(super) fn agent_flags(args: &Args) -> Vec<String> {
    CLIENT_FLAGS
        .iter()
        .chain(DATACENTER)
        .filter_map(|flag| Some(format!("-{}={}", flag.name, args.value(flag.name)?)))
        .collect()
}
