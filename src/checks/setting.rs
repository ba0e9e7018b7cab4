//! State shared by all check runs.

use super::http::Patterns;
use super::tls::TlsClients;
use crate::docker::USUAL_SOCKET;
use muster_tls::AgentTls;
use std::path::PathBuf;
use std::sync::Arc;

/// State shared by all check runs of one agent.
#[derive(Debug)]
pub struct ProbeSetting {
    /// The Docker socket.
    pub docker: PathBuf,
    pub(super) tls: TlsClients,
    pub(super) patterns: Patterns,
}

impl ProbeSetting {
    /// Uses the Docker socket at `docker`, or the default one.
    pub fn at(docker: Option<PathBuf>) -> ProbeSetting {
        let usual = ProbeSetting::default();
        ProbeSetting {
            docker: docker.unwrap_or(usual.docker),
            ..usual
        }
    }

    /// Adds the agent's TLS settings, for `enable_agent_tls_for_checks`.
    #[must_use]
    pub fn with_agent_tls(self, agent: Arc<AgentTls>) -> ProbeSetting {
        ProbeSetting {
            tls: TlsClients::of(agent),
            ..self
        }
    }
}

impl Default for ProbeSetting {
    fn default() -> ProbeSetting {
        ProbeSetting {
            docker: USUAL_SOCKET.into(),
            tls: TlsClients::default(),
            patterns: Patterns::default(),
        }
    }
}
