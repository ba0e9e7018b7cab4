//! Why this agent has not joined. The advice follows from the kind of the failure, and from where its key comes from.

use super::Inquiry;
use muster_gossip::JoinFailureKind;

/// This agent's last join of its configured addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinFailure {
    /// How it failed.
    pub kind: JoinFailureKind,
    /// The error of that kind. Only for a token that may read this agent's log.
    pub attempt: Option<String>,
}

/// Where this agent's gossip key comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GossipKeySource {
    /// `encrypt`, or nowhere.
    #[default]
    Configuration,
    /// A keyring file that lacks the key of `encrypt`.
    KeyringFile,
    /// The servers have sent it at its enrollment.
    Enrollment,
    /// `bootstrap_secret`.
    BootstrapSecret,
}

impl Inquiry {
    /// The verdict and the advice for an agent that knows no server, if its last join has failed.
    pub(super) fn explain_failed_join(&self) -> Option<(String, &'static str)> {
        if self.lacks_join_addresses {
            let verdict =
                "No leader is known: this agent has no retry_join, and has joined no server.";
            return Some((
                verdict.to_owned(),
                "Set retry_join to the servers' addresses, and restart it.",
            ));
        }

        let failure = self.join_failure.as_ref()?;
        let (cause, advice) = cause_of(failure.kind, self.key_source);
        let attempt = failure
            .attempt
            .as_ref()
            .map(|it| format!(" The last attempt: {it}."));
        let attempt = attempt.unwrap_or_default();
        Some((
            format!("No leader is known: this agent has not joined, because {cause}.{attempt}"),
            advice,
        ))
    }

    /// Whether other agents run, and have refused this one. Its view of the servers then says nothing about them.
    pub(super) fn is_shut_out(&self) -> bool {
        use JoinFailureKind::{
            AddressNotAllowed, NameTaken, NodeIdTaken, OtherCluster, OtherDatacenter, OtherKey,
        };

        let kind = self.join_failure.as_ref().map(|it| it.kind);
        matches!(
            kind,
            Some(
                OtherDatacenter
                    | NameTaken
                    | NodeIdTaken
                    | OtherCluster
                    | AddressNotAllowed
                    | OtherKey
            )
        )
    }

    pub(super) fn joins_foreign_cluster(&self) -> bool {
        self.join_failure
            .as_ref()
            .is_some_and(|it| it.kind == JoinFailureKind::OtherCluster)
    }
}

fn cause_of(kind: JoinFailureKind, key_source: GossipKeySource) -> (&'static str, &'static str) {
    match kind {
        JoinFailureKind::PoolFull => (
            "the pool is full",
            "Join another datacenter, or remove agents from this one.",
        ),
        JoinFailureKind::OtherDatacenter => (
            "its datacenter differs from that of the agents that it joins",
            "Correct datacenter or retry_join.",
        ),
        JoinFailureKind::NameTaken => (
            "another member has its node name",
            "Give it another node_name.",
        ),
        JoinFailureKind::SameName => (
            "the agent that it joins has its node name",
            "Give it another node_name.",
        ),
        JoinFailureKind::NodeIdTaken => (
            "another member has its node ID",
            "After a rename, wait until the old name has failed. If its data_dir is a copy, remove node-id from that of a client agent, or empty that of a server, and restart it.",
        ),
        JoinFailureKind::OtherCluster => (
            "its join address belongs to another cluster",
            "If the servers there have started without their volumes, they have formed a new cluster: restart them with \
             their volumes, and keep this agent's data_dir. Otherwise correct retry_join.",
        ),
        JoinFailureKind::NoClusterYet => (
            "the agents that it joins have not formed a cluster yet",
            "Run 'muster explain leader' at one of them.",
        ),
        JoinFailureKind::AddressNotAllowed => (
            "an address is outside serf_lan_allowed_cidrs",
            "Add its network to that key on every agent, or correct advertise_addr.",
        ),
        JoinFailureKind::OtherVersions => (
            "its release does not share a cluster with that of a member",
            "Upgrade one release at a time, as docs/operate/upgrading.md describes.",
        ),
        JoinFailureKind::OtherKey => cause_of_other_key(key_source),
        JoinFailureKind::NoKey => (
            "the cluster encrypts gossip, and it has no key",
            "Give it the cluster's gossip key in encrypt, or a join token if the cluster runs with -secure.",
        ),
        JoinFailureKind::ConnectionRefused => (
            "nothing listens at its join address",
            "Start the servers, or correct retry_join.",
        ),
        JoinFailureKind::NoAddress => (
            "the host name or the query in retry_join does not resolve",
            "Correct retry_join, or this host's resolver.",
        ),
        JoinFailureKind::NoGossipPort => (
            "its join address is not a gossip port",
            "In retry_join, use the gossip port (8301 by default).",
        ),
        JoinFailureKind::ConnectionClosed => (
            "its join address closes the connection, as an RPC port does",
            "In retry_join, use the gossip port (8301 by default). If it is that, read the other agent's log.",
        ),
        JoinFailureKind::Other => (
            "its join fails, for a cause that the error does not single out",
            "Check retry_join, and that the gossip port there can be reached from this host.",
        ),
    }
}

fn cause_of_other_key(source: GossipKeySource) -> (&'static str, &'static str) {
    match source {
        GossipKeySource::Configuration => (
            "the gossip keys differ",
            "Give it the cluster's gossip key.",
        ),
        GossipKeySource::KeyringFile => (
            "the gossip keys differ: it uses the keyring file in its data_dir, which overrides the key in encrypt",
            "If encrypt has the cluster's key, stop the agent, remove serf/local.keyring and serf/remote.keyring, and start it.",
        ),
        GossipKeySource::Enrollment => (
            "the agents that it joins do not know the gossip key from its enrollment",
            "If the cluster was rebuilt, it has a new CA too: enroll this agent again with a new join token from \
             'muster join-token create', and restart it. Otherwise check retry_join, and that it reaches the servers' RPC port.",
        ),
        GossipKeySource::BootstrapSecret => (
            "the agents that it joins do not know its gossip key, which follows from bootstrap_secret",
            "Give all first servers the same bootstrap_secret. If their cluster has formed, this one needs a join token.",
        ),
    }
}
