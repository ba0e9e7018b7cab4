//! The lock of a holder that was killed. Its guard releases it, so that nobody waits for TTL and lock-delay.

use super::LockPlan;
use super::claim::LockClaim;
use crate::cli::args::Args;
use crate::cli::client::{CLIENT_FLAGS, Client, CommandEnvironment, DATACENTER};
use crate::cli::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a guard tries again: enough for an election or an agent's restart.
const TIMEOUT: Duration = Duration::from_secs(15);

/// What a guard needs to release a lock. It has the ACL token, so it goes over the guard's socket and never on a
/// command line.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct EntrustedLock {
    agent_flags: Vec<String>,
    prefix: String,
    limit: u64,
    session: String,
}

impl std::fmt::Debug for EntrustedLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EntrustedLock").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl EntrustedLock {
    pub(super) fn of(plan: &LockPlan, session: &str) -> EntrustedLock {
        let mut agent_flags = plan.agent_flags.clone();
        // The token's file may be gone by then, or have been a pipe.
        agent_flags.push(format!("-token={}", plan.agent.token().unwrap_or("")));
        EntrustedLock { agent_flags, prefix: plan.prefix.clone(), limit: plan.limit, session: session.to_owned() }
    }

    /// Releases it. Nothing of its command may be left.
    pub(in crate::cli) fn release(&self, surroundings: &dyn CommandEnvironment) -> Result<(), String> {
        let failed =
            |why: String| format!("muster: the lock {:?} was not released, it is free once its session is over: {why}", self.prefix);
        let args = Args::parse(&self.agent_flags, &[CLIENT_FLAGS, DATACENTER].concat());
        let args = args.map_err(|_| failed("the holder's flags were not understood".to_owned()))?;
        let agent = Client::new(&args, surroundings).map_err(failed)?.remote(&args);
        Tokio::block_on(release(agent, &self.prefix, self.limit, &self.session)).map_err(|trouble| failed(trouble.to_string()))
    }
}

/// The flags that say how the agent is reached.
pub(super) fn agent_flags(args: &Args) -> Vec<String> {
    CLIENT_FLAGS.iter().chain(DATACENTER).filter_map(|flag| Some(format!("-{}={}", flag.name, args.value(flag.name)?))).collect()
}

/// Gives up whatever `session` has of the lock. A lock that is another's by now is left alone.
pub(super) async fn release<T: AgentTransport>(agent: RemoteAgent<T>, prefix: &str, limit: u64, session: &str) -> Result<(), RemoteError> {
    match LockClaim::new(agent, prefix, limit, "", session).give_up(TIMEOUT).await {
        Err(RemoteError::SessionGone) => Ok(()),
        released => released,
    }
}
