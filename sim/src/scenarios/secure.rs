//! A `secure` cluster forms, rotates its CA and revokes a node, while hosts crash, lose power and are partitioned.
//!
//! Two client agents have the same join token. The service manager keeps restarting the loser, so it tries the token at
//! the first server, during the handover to Raft, and afterwards.

use crate::harness::script::{configure, cut, heal, note, plan, until};
use crate::harness::{Cluster, Findings, RealAgent};
use muster_agent::http::Backend;
use muster_api::identity::{IdentityOperation, IdentityOutcome, NewJoinToken};
use muster_logic::query::{Query, ReadOptions};
use muster_model::{AclId, Key, NodeName, Requester, Secret};
use muster_state::acl::{AclCommand, TokenIds};
use muster_state::{Command, Reply};
use serde_json::json;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::now;
use sim_world::runtime::KernelWait;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const RIVALS: [HostId; 2] = [HostId(11), HostId(12)];
/// Joins with a token that is created after the quorum.
const LATECOMER: HostId = HostId(13);
const HOSTS: [HostId; 6] = [
    SERVERS[0], SERVERS[1], SERVERS[2], RIVALS[0], RIVALS[1], LATECOMER,
];
const MANAGEMENT: &str = "the-management-token";

/// Time limit for each step, after its last fault.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const FAULTS_PER_PHASE: usize = 6;

/// Runs the operator's steps under faults, and checks the invariants throughout.
pub async fn secure() -> Findings {
    // The agents must protect themselves, so the harness hands out no key, certificate or token.
    sim_world::with(|w| (w.encrypted, w.in_tls, w.with_acls) = (false, false, false));
    let plan = plan(&SERVERS, &HOSTS[SERVERS.len()..], &[]);
    for host in HOSTS {
        configure(host, "secure", json!(true));
        configure(host, "certificate_ttl", json!("40s"));
    }
    configure(SERVERS[0], "retry_join", json!([]));
    configure(
        SERVERS[0],
        "acl",
        json!({"tokens": {"initial_management": MANAGEMENT}}),
    );
    let run = SecureRun {
        cluster: Cluster::start(&plan),
        seed: plan.seed,
    };
    let violation = tokio::select! {
        biased;
        violation = run.watch_credentials() => Some(violation),
        violation = run.probe_without_token() => Some(violation),
        done = run.operate() => done.err(),
    };
    Findings {
        violations: violation.into_iter().collect(),
        counts: BTreeMap::new(),
    }
}

struct SecureRun {
    cluster: Cluster<RealAgent>,
    seed: u64,
}

impl SecureRun {
    async fn operate(&self) -> Result<(), Violation> {
        let (invited, ()) = tokio::join!(biased; self.paste_commands(), self.inject_faults(0));
        invited?;
        self.retry("the cluster forms", async || {
            self.all_serve(4).await.then_some(())
        })
        .await?;
        let grow = async {
            let created = self
                .insist(
                    IdentityOperation::create_join_token(b"").expect("the defaults"),
                    |_| true,
                )
                .await?;
            self.insist(IdentityOperation::StartRotation, |_| true)
                .await?;
            if let IdentityOutcome::Created(token) = created {
                self.start_with(LATECOMER, &token);
            }
            self.insist(
                IdentityOperation::FinishRotation,
                |done| matches!(done, IdentityOutcome::Rotation(it) if it.finished),
            )
            .await
        };
        tokio::join!(biased; grow, self.inject_faults(1)).0?;
        self.retry("every agent serves after the rotation", async || {
            self.all_serve(5).await.then_some(())
        })
        .await?;

        let node = NodeName::parse(&LATECOMER.to_string()).expect("a host's name");
        self.insist(IdentityOperation::RevokeNode { node, force: false }, |_| {
            true
        })
        .await?;
        KernelWait::after(Duration::from_secs(1)).await;
        judged("I4-revoked-within-a-second", 1);
        if self.reads(LATECOMER, management()).await {
            return Err(violation(
                "I4-revoked-within-a-second",
                format!("a server still answers {LATECOMER}"),
            ));
        }
        self.retry("the revoked agent stops", async || {
            self.all_serve(4).await.then_some(())
        })
        .await
    }

    async fn paste_commands(&self) -> Result<(), Violation> {
        until(TIMEOUT, || self.cluster.agent(SERVERS[0]).is_some()).await;
        let printed = self
            .retry("the first server starts", async || {
                Some(self.cluster.agent(SERVERS[0])?.0.invitations().to_vec())
            })
            .await?;
        let mut rng = Prng::new(self.seed, "secure-operator", 0);
        let mut lines = vec![
            (SERVERS[1], &printed[0]),
            (SERVERS[2], &printed[1]),
            (RIVALS[0], &printed[2]),
            (RIVALS[1], &printed[2]),
        ];
        while !lines.is_empty() {
            let (host, token) = lines.swap_remove(rng.below(lines.len() as u64) as usize);
            KernelWait::after(pause(&mut rng)).await;
            self.start_with(host, token);
            // Before the quorum, only the first server's disk knows that the token is used.
            if rng.chance(500_000)
                && until(Duration::from_secs(2), || {
                    self.cluster.agent(host).is_some()
                })
                .await
            {
                self.cluster.nodes.crash(SERVERS[0], Crash::Power);
                self.cluster.nodes.restart(SERVERS[0]);
            }
        }
        Ok(())
    }

    fn start_with(&self, host: HostId, token: &NewJoinToken) {
        note(format!("{host} gets join token {}", token.id));
        configure(host, "join_token", json!(token.token.reveal()));
        self.cluster.nodes.crash(host, Crash::Process);
        self.cluster.nodes.restart(host);
    }

    async fn inject_faults(&self, phase: u64) {
        let mut rng = Prng::new(self.seed, "secure-faults", phase);
        for _ in 0..FAULTS_PER_PHASE {
            KernelWait::after(pause(&mut rng)).await;
            let host = if rng.chance(400_000) {
                self.cluster
                    .leader()
                    .filter(|_| phase > 0)
                    .unwrap_or(SERVERS[0])
            } else {
                *rng.pick(&HOSTS)
            };
            let crash = *rng.pick(&[
                Some(Crash::Power),
                Some(Crash::Power),
                Some(Crash::Process),
                None,
            ]);
            crash.map_or_else(
                || cut(host, &HOSTS),
                |crash| self.cluster.nodes.crash(host, crash),
            );
            KernelWait::after(pause(&mut rng)).await;
            crash.map_or_else(|| heal(host, &HOSTS), |_| self.cluster.nodes.restart(host));
        }
    }

    async fn retry<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, Violation> {
        judged("I5-secure-makes-progress", 1);

        let end = now() + TIMEOUT.as_nanos() as u64;
        while now() < end {
            if let Some(done) = attempt().await {
                note(format!("done: {what}"));
                return Ok(done);
            }
            KernelWait::after(RETRY_DELAY).await;
        }
        Err(violation(
            "I5-secure-makes-progress",
            format!("not within {TIMEOUT:?}: {what}"),
        ))
    }

    /// Repeats an operation at the leader until its outcome is accepted.
    async fn insist(
        &self,
        operation: IdentityOperation,
        accepts: fn(&IdentityOutcome) -> bool,
    ) -> Result<IdentityOutcome, Violation> {
        self.retry(&format!("{operation:?}"), async || {
            let (leader, operation) = (self.cluster.leader()?, operation.clone());
            let agent = self.cluster.agent(leader)?;
            let asked = self.cluster.nodes.spawn(leader, async move {
                agent
                    .0
                    .manage_identity(&management(), operation, None)
                    .await
            });
            asked.await.ok()?.ok().filter(accepts)
        })
        .await
    }

    /// Whether exactly `count` agents run, and each reads through the leader.
    async fn all_serve(&self, count: usize) -> bool {
        let mut serving = 0;
        for host in HOSTS {
            serving += usize::from(self.reads(host, management()).await);
        }
        serving == count && self.cluster.agents().len() == count
    }

    async fn reads(&self, host: HostId, requester: Requester) -> bool {
        let Some(agent) = self.cluster.agent(host) else {
            return false;
        };
        let (query, options) = (
            Query::KvGet {
                key: Key::from("a"),
            },
            ReadOptions {
                requester,
                ..ReadOptions::default()
            },
        );
        matches!(
            self.cluster
                .nodes
                .spawn(host, async move { agent.0.read(query, options).await })
                .await,
            Ok(Ok(_))
        )
    }

    async fn probe_without_token(&self) -> Violation {
        let mut rng = Prng::new(self.seed, "secure-stranger", 0);
        loop {
            KernelWait::after(POLL_INTERVAL * 10).await;
            let host = *rng.pick(&HOSTS);
            let Some(agent) = self.cluster.agent(host) else {
                continue;
            };
            let is_plain = agent.0.lan().encryption().keyring().is_none();
            let ids = TokenIds {
                accessor: AclId::from_random([7; 16]),
                secret: Secret::new("the-first-caller"),
            };
            let bootstrap = async move {
                agent
                    .0
                    .write(
                        &Requester::Anonymous,
                        Command::Acl(AclCommand::Bootstrap { ids, reset: None }),
                        None,
                    )
                    .await
            };
            let (bootstrapped, has_read) = tokio::join!(biased; self.cluster.nodes.spawn(host, bootstrap), self.reads(host, Requester::Anonymous));

            judged("I1-never-open", 1);
            if is_plain || has_read || matches!(bootstrapped, Ok(Ok((_, Reply::Acl(_))))) {
                return violation(
                    "I1-never-open",
                    format!("{host} gossips in plaintext, or serves a caller without a token"),
                );
            }
        }
    }

    async fn watch_credentials(&self) -> Violation {
        let (mut admitted, mut first_roots, mut is_replicated) =
            (BTreeSet::new(), BTreeSet::new(), false);
        loop {
            KernelWait::after(POLL_INTERVAL).await;
            for (host, agent) in self.cluster.agents() {
                admitted.insert(host);
                let stored = agent.0.raft().and_then(|raft| {
                    Some(
                        raft.view()
                            .state
                            .identity()
                            .ca()?
                            .trust
                            .roots()
                            .last()?
                            .id
                            .clone(),
                    )
                });
                is_replicated |= stored.is_some();
                // Until the CA is replicated it cannot be rotated, so every agent uses the first root.
                first_roots.extend(
                    stored.or(agent
                        .0
                        .config()
                        .identity
                        .root_in_use
                        .clone()
                        .filter(|_| !is_replicated)),
                );
            }

            let is_token_used = RIVALS.iter().any(|host| admitted.contains(host));
            judged("I2-single-use", usize::from(is_token_used));
            judged("I3-one-ca", first_roots.len());
            if RIVALS.iter().all(|host| admitted.contains(host)) {
                return violation(
                    "I2-single-use",
                    format!(
                        "{} and {} were admitted with the same join token",
                        RIVALS[0], RIVALS[1]
                    ),
                );
            }
            if first_roots.len() > 1 {
                return violation(
                    "I3-one-ca",
                    format!("one bootstrap has made the roots {first_roots:?}"),
                );
            }
        }
    }
}

/// Mostly short, so that faults also fall between the steps of one operation.
pub(super) fn pause(rng: &mut Prng) -> Duration {
    let max = Duration::from_millis(*rng.pick(&[30, 300, 2_000, 6_000]));
    rng.duration(&(Duration::ZERO..max))
}

fn management() -> Requester {
    Requester::Token(Secret::new(MANAGEMENT))
}

pub(super) fn violation(id: &'static str, message: String) -> Violation {
    Violation {
        id,
        message,
        at: now(),
    }
}
