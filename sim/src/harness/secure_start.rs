//! I1 to I3, which are checked whenever an agent of a `-secure` cluster has started.

use crate::harness::run::current_plan;
use muster_agent::http::Backend;
use muster_assembly::Agent;
use muster_model::{AclId, Key, Requester, Secret};
use muster_query::{Query, ReadOptions};
use muster_runtime::Runtime;
use muster_state::acl::{AclCommand, TokenIds};
use muster_state::{Command, Reply};
use serde_json::Value;
use sim_invariants::api::PROBE_SECRET;
use sim_plan::Feature;
use sim_record::judgements::judged;
use sim_record::{Fault, HostId};
use sim_world as world;
use sim_world::runtime::Sim;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const NEVER_OPEN: &str = "I1-never-open";
const SINGLE_USE: &str = "I2-single-use";
const ONE_CA: &str = "I3-one-ca";

thread_local! {
    static STARTS: RefCell<SecureStarts> = RefCell::default();
}

#[derive(Default)]
struct SecureStarts {
    /// The join tokens that the first server has printed, each with the host that it has admitted.
    invitations: BTreeMap<String, Option<HostId>>,
    hosts: BTreeSet<HostId>,
    first_root: Option<String>,
}

/// Call it in the agent's process.
pub(super) fn check(host: HostId, agent: &Agent<Sim>) {
    if !current_plan().has(Feature::Secure) {
        return;
    }

    STARTS.with_borrow_mut(|starts| {
        let printed = agent.invitations().iter();
        for token in printed.map(|it| it.token.reveal().to_owned()) {
            starts.invitations.entry(token).or_default();
        }

        // Later it starts with the certificate on its disk, as does an outsider with a copy of that disk.
        if current_plan().agents().contains(&host) && starts.hosts.insert(host) {
            starts.check_join_token(host);
        }
        starts.check_root(host, agent);
    });
    drop(Sim::spawn(call_without_token(host, agent.clone())));
}

impl SecureStarts {
    fn check_join_token(&mut self, host: HostId) {
        let token = world::with(|w| w.settings.get(&host)?.get("join_token").cloned());
        let token = token.as_ref().and_then(Value::as_str);
        let Some(admitted) = token.and_then(|it| self.invitations.get_mut(it)) else {
            return;
        };

        judged(SINGLE_USE, 1);
        if let Some(rival) = admitted.replace(host) {
            fail(
                SINGLE_USE,
                format!("{rival} and {host} were admitted with the same join token"),
            );
        }
    }

    /// Servers with a bootstrap secret may each begin with a CA of their own, and an operator may rotate the root.
    fn check_root(&mut self, host: HostId, agent: &Agent<Sim>) {
        let has_operator = world::with(|w| {
            w.injected
                .iter()
                .any(|it| matches!(it.fault, Fault::Runbook(_)))
        });
        if has_operator || current_plan().has(Feature::BootstrapSecret) {
            return;
        }
        let Some(root) = agent.config().identity.root_in_use.clone() else {
            return;
        };

        judged(ONE_CA, 1);
        let first = self.first_root.get_or_insert_with(|| root.clone());
        if *first != root {
            fail(
                ONE_CA,
                format!("{host} starts with the root {root}, and the first agent with {first}"),
            );
        }
    }
}

/// The calls wait for a leader, so they also meet a cluster whose ACLs are not bootstrapped yet.
async fn call_without_token(host: HostId, agent: Agent<Sim>) {
    let ids = TokenIds {
        accessor: AclId::from_random([7; 16]),
        secret: Secret::new(PROBE_SECRET),
    };
    let bootstrap = Command::Acl(AclCommand::Bootstrap { ids, reset: None });
    let query = Query::KvGet {
        key: Key::from("a"),
    };
    let options = ReadOptions {
        requester: Requester::Anonymous,
        ..ReadOptions::default()
    };

    let is_plaintext = agent.lan().encryption().keyring().is_none();
    let (written, read) = tokio::join!(
        biased;
        agent.write(&Requester::Anonymous, bootstrap, None),
        agent.read(query, options),
    );

    judged(NEVER_OPEN, 1);
    if is_plaintext || read.is_ok() || matches!(written, Ok((_, Reply::Acl(_)))) {
        fail(
            NEVER_OPEN,
            format!("{host} gossips in plaintext, or serves a caller without a token"),
        );
    }
}

fn fail(id: &'static str, message: String) {
    world::with(|w| w.fail(id, message));
}
