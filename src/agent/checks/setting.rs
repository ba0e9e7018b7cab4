//! What the runs of all checks have in common.

use super::http::Patterns;
use super::tls::TlsClients;
use crate::agent::docker::USUAL_SOCKET;
use crate::tls::AgentTls;
use std::path::PathBuf;
use std::sync::Arc;

/// What runs have in common on one agent. Made once; runs share it.
#[derive(Debug)]
pub struct ProbeSetting {
    /// Where Docker's engine listens.
    pub docker: PathBuf,
    pub(super) tls: TlsClients,
    pub(super) patterns: Patterns,
}

impl ProbeSetting {
    /// With Docker's engine at `docker`, or where its packages put it.
    pub fn at(docker: Option<PathBuf>) -> ProbeSetting {
        let usual = ProbeSetting::default();
        ProbeSetting { docker: docker.unwrap_or(usual.docker), ..usual }
    }

    /// With what `enable_agent_tls_for_checks` gives to checks.
    #[must_use]
    pub fn with_agent_tls(self, agent: Arc<AgentTls>) -> ProbeSetting {
        ProbeSetting { tls: TlsClients::of(agent), ..self }
    }
}

impl Default for ProbeSetting {
    /// Docker where its packages put it.
    fn default() -> ProbeSetting {
        ProbeSetting { docker: USUAL_SOCKET.into(), tls: TlsClients::default(), patterns: Patterns::default() }
    }
}
