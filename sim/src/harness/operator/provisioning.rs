//! Gives each agent what it needs before it starts: a join token, or a token for its node.
//!
//! When an agent refuses to start, the operator follows the advice of its error message.

use super::{Abandoned, FINISHES_WITHIN, Operator, POLL_INTERVAL, fail, has_started, node_name};
use crate::harness::fault::Faults;
use crate::harness::identities::{AGENT_TOKEN_DESCRIPTION, ISSUER_KEY, WEB_JWT};
use crate::harness::run::current_plan;
use crate::harness::script::{configure, note, until};
use muster_api::identity::NewJoinToken;
use muster_model::NodeRole;
use muster_state::Command;
use muster_state::identity::IdentityCommand;
use serde_json::{Value, json};
use sim_plan::outsiders::is_remote;
use sim_plan::{Feature, Plan};
use sim_record::judgements::judged;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world as world;
use sim_world::runtime::{JoinHandle, KernelWait};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const PROGRESS: &str = "I5-secure-makes-progress";

/// The time for one agent, before the operator turns to the next.
const TURN: Duration = Duration::from_secs(3);
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    static INVENTORY: RefCell<Inventory> = RefCell::default();
}

/// A host with one disk and one node name. Each needs credentials of its own.
type Installation = (HostId, u32, String);

#[derive(Default)]
struct Inventory {
    provisioned: BTreeSet<Installation>,
    /// Those whose agent has got through its startup.
    started: BTreeSet<Installation>,
    agent_tokens: BTreeMap<HostId, String>,
    /// The unused join tokens that the first server has printed.
    invitations: Vec<NewJoinToken>,
    /// The printed join token of a client agent, which the next one gets too by mistake.
    pasted_token: Option<Value>,
    /// The reusable join token of new client agents, until it has turned one away.
    shared_token: Option<Value>,
    /// The host and the disk of the server that has printed them.
    inviter: Option<(HostId, u32)>,
    /// The hosts that were given one of them, until their agents have started.
    invited: BTreeSet<HostId>,
    /// Whether the first server of a `-secure` cluster has created the CA.
    is_founded: bool,
    /// The hosts whose node name is still enrolled for a machine that is gone.
    name_conflicts: BTreeSet<HostId>,
    /// The hosts whose agents ask for a new join token.
    turned_away: BTreeSet<HostId>,
    /// The revocations in progress. Such an agent is admitted again only afterwards.
    revoking: Vec<HostId>,
    /// The hosts whose revocation has begun, until they have a join token for their return.
    revoked: BTreeSet<HostId>,
}

impl Inventory {
    /// Hands out a join token that the first server has printed.
    fn invite(&mut self, host: HostId, role: NodeRole) -> Option<Value> {
        let is_client = role == NodeRole::Client;
        let token = match self.invitations.iter().position(|it| it.role == role) {
            Some(place) => {
                let token = json!(self.invitations.remove(place).token.reveal());
                if is_client && Prng::new(current_plan().seed, "pasted-token", 0).chance(500_000) {
                    self.pasted_token = Some(token.clone());
                }
                token
            }
            None => {
                let is_new = !self.provisioned.iter().any(|(known, ..)| *known == host);
                self.pasted_token.take_if(|_| is_client && is_new)?
            }
        };

        self.invited.insert(host);
        Some(token)
    }
}

fn installation(host: HostId) -> Installation {
    (host, world::with(|w| w.host(host).disk), node_name(host))
}

fn has_credentials(plan: &Plan) -> bool {
    plan.has_built_in_ca() || plan.has(Feature::NodeTokens)
}

/// Whether the agent of `host` creates the CA when it starts.
pub(crate) fn is_founder(host: HostId) -> bool {
    let plan = current_plan();
    plan.has(Feature::Secure)
        && !plan.has(Feature::BootstrapSecret)
        && plan.servers[0] == host
        && !INVENTORY.with_borrow(|inventory| inventory.is_founded)
}

/// Whether `host` has the file that the first servers share. A reinstalled one has it too, unless the operator has set
/// it up as a later server.
pub(crate) fn has_bootstrap_secret(host: HostId) -> bool {
    let plan = current_plan();
    let is_set_up_later = world::with(|w| {
        let own = w.settings.get(&host);
        own.is_some_and(|it| {
            it.contains_key("node_name") || it.get("bootstrap_expect") == Some(&json!(0))
        })
    });

    plan.has(Feature::BootstrapSecret) && plan.servers.contains(&host) && !is_set_up_later
}

pub(crate) fn agent_token(host: HostId) -> Option<String> {
    INVENTORY.with_borrow(|inventory| inventory.agent_tokens.get(&host).cloned())
}

fn needs_node_token(plan: &Plan, host: HostId) -> bool {
    plan.has(Feature::NodeTokens) && plan.clients.contains(&host) && !is_remote(host)
}

fn lacks_credentials(host: HostId) -> bool {
    let plan = current_plan();
    let needs_join_token = plan.has(Feature::Secure) && plan.agents().contains(&host);
    if !needs_join_token && !needs_node_token(&plan, host)
        || is_founder(host)
        || has_bootstrap_secret(host)
    {
        return false;
    }

    let installation = installation(host);
    !INVENTORY.with_borrow(|inventory| inventory.provisioned.contains(&installation))
}

/// Holds back an agent's start until it has its credentials.
pub(crate) async fn await_credentials(host: HostId) {
    while lacks_credentials(host) {
        KernelWait::after(POLL_INTERVAL).await;
    }
}

/// Takes note of an agent's start, and of the join tokens that it has printed.
pub(crate) fn note_start(host: HostId, invitations: &[NewJoinToken]) {
    let installation = installation(host);
    let disk = installation.1;
    let has_founded = is_founder(host);

    INVENTORY.with_borrow_mut(|inventory| {
        inventory.is_founded |= has_founded;
        inventory.provisioned.insert(installation.clone());
        inventory.started.insert(installation);
        inventory.invited.remove(&host);

        if !invitations.is_empty() {
            inventory.invitations = invitations.to_vec();
            inventory.inviter = Some((host, disk));
        }
    });
}

/// Whether `host` waits with a printed join token whose only record may have been on a disk that is gone.
fn has_orphaned_token(host: HostId) -> bool {
    let inviter = INVENTORY.with_borrow(|it| it.inviter.filter(|_| it.invited.contains(&host)));
    inviter.is_some_and(|(server, disk)| world::with(|w| w.host(server).disk) != disk)
}

/// Reads the error with which an agent has refused to start.
pub(crate) fn note_refusal(host: HostId, error: &str) {
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| error.contains(phrase));
    let installation = installation(host);

    INVENTORY.with_borrow_mut(|inventory| {
        if says(&["is already enrolled"]) {
            inventory.name_conflicts.insert(host);
        } else if says(&[
            "revoked",
            "already used",
            "expired at",
            "unknown to this cluster",
            "needs -join-token",
            "admits no more servers",
        ]) {
            inventory.shared_token = None;
            inventory.turned_away.insert(host);
            inventory.started.remove(&installation);
        }
    });
}

/// Whether the agent has started on its present disk, with a valid identity. A revoked agent may start once more, with
/// the certificate on its disk.
pub(super) fn is_admitted(host: HostId) -> bool {
    let installation = installation(host);
    let has_started = INVENTORY.with_borrow(|inventory| inventory.started.contains(&installation));

    has_started && !world::with(|w| w.host(host).is_revoked)
}

/// Whether the agent has refused to start until it gets a new join token.
pub(super) fn is_turned_away(host: HostId) -> bool {
    INVENTORY.with_borrow(|inventory| inventory.turned_away.contains(&host))
}

pub(super) fn begin_revocation(host: HostId) {
    let installation = installation(host);
    INVENTORY.with_borrow_mut(|inventory| {
        inventory.revoking.push(host);
        inventory.revoked.insert(host);
        inventory.turned_away.remove(&host);
        inventory.started.remove(&installation);
    });
    set_revoked(host, true);
}

pub(super) fn end_revocation(host: HostId) {
    INVENTORY.with_borrow_mut(|inventory| {
        let place = inventory.revoking.iter().position(|it| *it == host);
        inventory.revoking.remove(place.expect("it has begun"));
    });
}

/// Whether a revoked agent is back without asking for a join token, because its configuration had an unused one.
fn has_enrolled_again(host: HostId) -> bool {
    let installation = installation(host);
    let has_restarted = INVENTORY.with_borrow(|inventory| {
        inventory.revoked.contains(&host) && inventory.started.contains(&installation)
    });
    if !has_restarted {
        return false;
    }

    let seen = world::with(|w| w.seen.clone());
    seen.with(|record| {
        let entries = record.applied.iter();
        let changes = entries.filter_map(|entry| {
            let is_enrolled = enrollment_after(entry.whole.as_deref()?, &installation.2)?;
            Some((entry.index, is_enrolled))
        });
        changes.max().is_some_and(|(_, is_enrolled)| is_enrolled)
    })
}

/// Whether the node `name` is enrolled after `command`; `None` if that neither enrolls nor revokes it.
fn enrollment_after(command: &Command, name: &str) -> Option<bool> {
    let Command::Identity(command) = command else {
        return None;
    };
    match &**command {
        IdentityCommand::Enroll { node, .. } if node.name.as_str() == name => Some(true),
        IdentityCommand::RevokeNode(node) if node.as_str() == name => Some(false),
        _ => None,
    }
}

fn note_readmission(host: HostId) {
    INVENTORY.with_borrow_mut(|inventory| inventory.revoked.remove(&host));
    set_revoked(host, false);
}

pub(super) fn set_revoked(host: HostId, is_revoked: bool) {
    world::with(|w| {
        w.host(host).is_revoked = is_revoked;
        w.note_impairments();
    });
}

/// After the last fault: waits for the agents that still have to enroll.
pub(super) async fn await_agents() {
    let plan = current_plan();
    if !has_credentials(&plan) {
        return;
    }

    let pending = || plan.agents().into_iter().find(|host| !is_admitted(*host));
    until(FINISHES_WITHIN, || pending().is_none()).await;

    judged(PROGRESS, 1);
    if let Some(host) = pending() {
        let message = format!("{FINISHES_WITHIN:?} after the faults {host} has not been admitted");
        fail(PROGRESS, message);
    }
}

/// Provisions the agents for the rest of the run, if they need that.
pub(crate) fn start(faults: &Faults) {
    let plan = current_plan();
    if !has_credentials(&plan) {
        return;
    }

    for host in plan.agents() {
        world::with(|w| w.host(host).forwards_http = plan.has(Feature::Secure));

        let faults = faults.clone();
        drop(JoinHandle::spawn_local(async move {
            loop {
                KernelWait::after(ROUND_INTERVAL).await;
                // What is left undone is tried in the next round.
                let _ = Operator::new(&faults, TURN).provision(host).await;
            }
        }));
    }
}

impl Operator {
    async fn provision(&mut self, host: HostId) -> Result<(), Abandoned> {
        let (is_revoking, has_conflict, is_turned_away) = INVENTORY.with_borrow(|inventory| {
            (
                inventory.revoking.contains(&host),
                inventory.name_conflicts.contains(&host),
                inventory.turned_away.contains(&host),
            )
        });
        if is_revoking || !self.plan.servers.iter().copied().any(has_started) {
            return Ok(());
        }

        let installation = installation(host);
        if has_conflict {
            let line = format!("PUT operator/node/revoke/{}", installation.2);
            self.insist(&line, &Value::Null).await?;
            INVENTORY.with_borrow_mut(|inventory| inventory.name_conflicts.remove(&host));
        } else if is_turned_away {
            self.give_join_token(host).await?;

            // Meanwhile it may have enrolled with an earlier token, and been revoked again.
            if INVENTORY.with_borrow_mut(|inventory| inventory.turned_away.remove(&host)) {
                note_readmission(host);
            }
        } else if has_enrolled_again(host) {
            note_readmission(host);
        } else if lacks_credentials(host) {
            if self.shares_join_token(host) {
                self.give_shared_token(host).await?;
            } else if self.plan.has(Feature::Secure) {
                self.give_join_token(host).await?;
            } else {
                self.give_node_token(host, &installation.2).await?;
            }
            INVENTORY.with_borrow_mut(|inventory| inventory.provisioned.insert(installation));
        } else if has_orphaned_token(host) {
            self.replace_orphaned_token(host).await?;
        }
        Ok(())
    }

    /// The agent logs "create another token" and keeps retrying, so it needs a restart to read the new one.
    async fn replace_orphaned_token(&mut self, host: HostId) -> Result<(), Abandoned> {
        INVENTORY.with_borrow_mut(|inventory| inventory.invitations.clear());
        self.give_join_token(host).await?;

        let is_waiting = INVENTORY.with_borrow_mut(|inventory| inventory.invited.remove(&host));
        if is_waiting {
            let stop = Fault::Crash(FaultTarget::At(host), Crash::Process);
            let stopped = self.faults.inject(&stop, None);
            self.faults.heal(stopped);
        }
        Ok(())
    }

    async fn give_join_token(&mut self, host: HostId) -> Result<(), Abandoned> {
        let role = if self.plan.servers.contains(&host) {
            NodeRole::Server
        } else {
            NodeRole::Client
        };

        let printed = INVENTORY.with_borrow_mut(|inventory| inventory.invite(host, role));
        let token = match printed {
            Some(token) => token,
            None => {
                let body = json!({"Role": role});
                self.insist("PUT operator/join-token", &body).await?["Token"].take()
            }
        };

        note(format!("{host} gets a join token"));
        configure(host, "join_token", token);
        Ok(())
    }

    /// Whether `host` comes from an image that has a reusable join token.
    fn shares_join_token(&self, host: HostId) -> bool {
        let plan = &self.plan;
        let has_image = Prng::new(plan.seed, "reusable-join-token", 0).chance(400_000);

        has_image && plan.has(Feature::Secure) && plan.clients.contains(&host)
    }

    /// It has fewer uses than most plans have client agents, so that they race for the last one.
    async fn give_shared_token(&mut self, host: HostId) -> Result<(), Abandoned> {
        if INVENTORY.with_borrow(|inventory| inventory.shared_token.is_none()) {
            let body = json!({"Role": NodeRole::Client, "Uses": 2, "NamePattern": "*"});
            let token = self.insist("PUT operator/join-token", &body).await?["Token"].take();
            INVENTORY.with_borrow_mut(|inventory| _ = inventory.shared_token.get_or_insert(token));
        }

        let token = INVENTORY.with_borrow(|inventory| inventory.shared_token.clone());
        note(format!("{host} gets the reusable join token"));
        configure(host, "join_token", token.expect("it was just checked"));
        Ok(())
    }

    async fn give_node_token(&mut self, host: HostId, name: &str) -> Result<(), Abandoned> {
        let token = if self.plan.has(Feature::Logins) {
            self.log_in(name).await?
        } else {
            let body = json!({
                "Description": AGENT_TOKEN_DESCRIPTION,
                "NodeIdentities": [{"NodeName": name, "Datacenter": "dc1"}],
            });
            self.insist("PUT acl/token", &body).await?
        };

        let secret = token["SecretID"].as_str().unwrap_or_default().to_owned();
        note(format!("{host} gets a token for its node"));
        INVENTORY.with_borrow_mut(|inventory| inventory.agent_tokens.insert(host, secret));
        Ok(())
    }

    /// Logs in by an auth method that binds the identity of one node.
    async fn log_in(&mut self, node: &str) -> Result<Value, Abandoned> {
        // An earlier attempt may have created a method without its rule.
        let name = format!("{node}-{}", self.rng.bits());
        let config = json!({"JWTValidationPubKeys": [ISSUER_KEY], "ClaimMappings": {"sub": "sub"}});

        let method = json!({"Name": name, "Type": "jwt", "Config": config});
        self.insist("PUT acl/auth-method", &method).await?;
        let rule = json!({"AuthMethod": name, "BindType": "node", "BindName": node});
        self.insist("PUT acl/binding-rule", &rule).await?;

        let login = json!({"AuthMethod": name, "BearerToken": WEB_JWT, "Meta": {"sub": "web"}});
        self.insist("POST acl/login", &login).await
    }
}
