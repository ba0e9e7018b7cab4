//! What an agent remembers of its join tokens. It is a file of its own, so that release 0.3.0 still reads the
//! credentials.

use super::AgentIdentity;
use super::credentials::{read_checked, write_checked};
use muster_config::{Config, IdentityMode};
use muster_model::{JoinToken, NodeName, PrivateScalar, SecretDigest};
use muster_runtime::{Disk, Runtime};
use muster_tls::generate_key;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const FILE: &str = "identity/join";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct JoinRecord {
    /// The last token that has served its purpose. It stays in the configuration, but its pin must not count any more:
    /// that root may since have been stolen and replaced.
    spent: Option<SecretDigest>,
    /// The key for an enrollment under this name. It is durable before a token is bound to it.
    pending: Option<(NodeName, PrivateScalar)>,
}

impl JoinRecord {
    /// `None` if the file is missing or damaged.
    pub fn load<D: Disk>(disk: &D) -> Option<JoinRecord> {
        read_checked(disk, FILE).ok().flatten()
    }
}

impl<R: Runtime> AgentIdentity<R> {
    /// The configured join token, if the operator has given it since the last enrollment.
    pub(super) fn fresh_token<'a>(&self, config: &'a Config) -> Option<&'a JoinToken> {
        let token = config.identity.join_token.as_ref()?;
        let is_spent = self.join_record.load().spent == Some(token.digest());
        (config.identity.mode == IdentityMode::Secure && !is_spent).then_some(token)
    }

    /// The key for the next enrollment. Retries get the same one, and a clone with another name gets its own.
    pub(super) async fn next_key(&self, node: &NodeName) -> Result<PrivateScalar, String> {
        let mut record = JoinRecord::clone(&self.join_record.load());
        if let Some((name, key)) = &record.pending
            && name == node
            && *key != self.credentials.load().key
        {
            return Ok(key.clone());
        }

        let key = generate_key::<R>();
        record.pending = Some((node.clone(), key.clone()));
        write_checked(&self.disk, FILE, &record).await?;
        self.join_record.store(Arc::new(record));
        Ok(key)
    }

    /// Records that this agent is enrolled, and needs `token` no longer.
    pub(super) async fn spend(&self, token: Option<&JoinToken>) {
        let record = JoinRecord {
            spent: token.map(JoinToken::digest),
            pending: None,
        };

        // The next start would only find out again that the node is enrolled.
        if let Err(why) = write_checked(&self.disk, FILE, &record).await {
            tracing::warn!(why, "cannot record the use of the join token");
        }
        self.join_record.store(Arc::new(record));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::JoinRecord>("join record");
    }
}
