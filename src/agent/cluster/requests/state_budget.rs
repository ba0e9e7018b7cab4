//! Enforces the state's [budget](muster_route::budget) on the leader.
//!
//! Measuring the state visits every row, so the leader does that rarely, and adds what it has admitted since. That sum
//! can only be too high. Before it refuses a write for it, it measures again. It also does so after a restore.

use super::Router;
use super::router_part;
use crate::cluster::leader::LeaderTerms;
use crate::wire::{self, Refusal};
use futures_util::future::join_all;
use muster_config::StateLimit;
use muster_model::memory::MemoryOwner;
use muster_model::{Index, Instant, NodeId};
use muster_raft::Raft;
use muster_route::budget::{
    BudgetStatus, StateGrowth, StateQuota, StateUsage, UsageRow, largest_prefixes,
};
use muster_runtime::{Runtime, sleep};
use muster_state::Command;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How often the leader measures a state that changes, and asks the voters for their memory limits.
const INTERVAL: Duration = Duration::from_secs(30);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Refused writes cause measurements that take at most one part in so many of a core.
const MEASURING_SHARE: u32 = 10;

pub(super) struct StateBudget {
    ledger: Mutex<BudgetLedger>,
    /// Held during a measurement, so that the writes which wait for one share it.
    measuring: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct BudgetLedger {
    limit: StateLimit,
    /// What each voter has last reported.
    memory_limits: BTreeMap<NodeId, u64>,
    measured: Option<StateMeasurement>,
    /// With the term for which it holds.
    quota: Option<(u64, StateQuota)>,
    /// The growth of all writes that were ever admitted here, and of those among them that have ended.
    admitted: u64,
    ended: u64,
}

#[derive(Clone, Copy)]
struct StateMeasurement {
    term: u64,
    /// A restore replaces the state, and is never charged.
    restored_at: Index,
    index: Index,
    bytes: u64,
    /// [`BudgetLedger::ended`] before it began.
    covers: u64,
    repeatable_at: Instant,
}

/// A write that counts towards the budget, although no measurement can include it until this is dropped.
pub(super) struct BudgetCharge<'a>(&'a StateBudget, u64);

impl Drop for BudgetCharge<'_> {
    fn drop(&mut self) {
        self.0.ledger().ended += self.1;
    }
}

impl StateBudget {
    pub(super) fn new(limit: StateLimit) -> StateBudget {
        let ledger = BudgetLedger {
            limit,
            ..BudgetLedger::default()
        };
        StateBudget {
            ledger: Mutex::new(ledger),
            measuring: Default::default(),
        }
    }

    /// Notices a budget that has fallen, although nobody writes.
    fn review<R: Runtime>(&self, raft: &Raft<R>) {
        let mut ledger = self.ledger();
        if let Some(status) = ledger.status(raft) {
            ledger.update_quota(raft, status);
        }
    }

    fn ledger(&self) -> MutexGuard<'_, BudgetLedger> {
        self.ledger.lock().expect("no panic while held")
    }
}

impl BudgetLedger {
    /// `None` until the state has been measured in the current term.
    fn status<R: Runtime>(&self, raft: &Raft<R>) -> Option<BudgetStatus> {
        let leadership = raft.leadership();
        let measured = self
            .measured
            .filter(|it| leadership.is_us() && it.term == leadership.term)?;

        let (max_bytes, is_enforced) = match self.limit {
            StateLimit::Bytes(bytes) => (Some(bytes), true),
            StateLimit::Unlimited => (None, false),
            StateLimit::ByMemory => {
                let memory = self.memory_limits.values().min();
                let is_enforced = memory.is_some() && raft.view().state.has_default_budget();
                let share = |bytes: &u64| MemoryOwner::State.share_of(Some(*bytes)) as u64;
                (memory.map(share), is_enforced)
            }
        };
        Some(BudgetStatus {
            used_bytes: measured.bytes + (self.admitted - measured.covers),
            max_bytes,
            is_enforced,
        })
    }

    fn admit<R: Runtime>(
        &mut self,
        raft: &Raft<R>,
        growth: StateGrowth,
    ) -> Result<(), Option<BudgetStatus>> {
        let restored_at = raft.view().state.restored_at();
        if self
            .measured
            .is_some_and(|it| it.restored_at != restored_at)
        {
            return Err(None);
        }

        let status = self.status(raft).ok_or(None)?;
        if let Some(quota) = self.update_quota(raft, status)
            && status.is_enforced
            && !growth.fits(status.used_bytes, quota)
        {
            return Err(Some(status));
        }

        self.admitted += growth.bytes;
        Ok(())
    }

    fn update_quota<R: Runtime>(
        &mut self,
        raft: &Raft<R>,
        status: BudgetStatus,
    ) -> Option<StateQuota> {
        let term = self.measured?.term;
        let before = self.quota.take().filter(|(of, _)| *of == term);
        let before = before.map(|(_, quota)| quota);

        let quota = StateQuota::after(before, status.max_bytes?, status.used_bytes);
        self.quota = Some((term, quota));

        if quota.has_fallen() && !before.is_some_and(StateQuota::has_fallen) {
            tracing::warn!(
                used_bytes = status.used_bytes,
                max_bytes = status.max_bytes,
                is_enforced = status.is_enforced,
                "the state is larger than its budget, which is {}",
                self.source(raft)
            );
        }
        Some(quota)
    }

    /// Where the budget comes from, to follow "which is".
    fn source<R: Runtime>(&self, raft: &Raft<R>) -> String {
        let smallest = self.memory_limits.iter().min_by_key(|(_, bytes)| **bytes);
        let (StateLimit::ByMemory, Some((id, bytes))) = (self.limit, smallest) else {
            return "set by limits.state_max_bytes".to_owned();
        };

        let configuration = raft.configuration();
        let server = configuration.servers.get(id);
        let name = server.map_or_else(|| id.to_string(), |it| it.server.name.to_string());
        format!(
            "a quarter of the {} MiB of memory of server {name}",
            bytes >> 20
        )
    }
}

router_part! {
    /// Keeps the replicated state within its budget, on the leader.
    BudgetKeeper
}

impl<'a, R: Runtime> BudgetKeeper<'a, R> {
    /// Applies `limits.state_max_bytes`.
    pub fn limit_state(self, limit: StateLimit) {
        self.router.state_budget.ledger().limit = limit;
    }

    /// On the leader: the state's size and budget.
    pub fn budget_status(self) -> Option<BudgetStatus> {
        self.router
            .state_budget
            .ledger()
            .status(self.router.raft()?)
    }

    /// On the leader: where the budget comes from.
    pub fn budget_source(self) -> Option<String> {
        let raft = self
            .router
            .raft()
            .filter(|raft| raft.leadership().is_us())?;
        Some(self.router.state_budget.ledger().source(raft))
    }

    /// On the leader: makes room for `command`, or refuses it. The charge must be kept until the proposal has ended.
    pub(super) async fn charge_budget(
        self,
        raft: &Raft<R>,
        command: &Command,
    ) -> Result<Option<BudgetCharge<'a>>, Refusal> {
        let budget = &self.router.state_budget;
        let growth = StateGrowth::of(command, &raft.view().state);
        if growth.bytes == 0 {
            return Ok(None);
        }

        let mut admitted = budget.ledger().admit(raft, growth);
        if admitted.is_err() {
            Box::pin(self.measure_state(raft)).await;
            admitted = budget.ledger().admit(raft, growth);
        }

        match admitted {
            Ok(()) => Ok(Some(BudgetCharge(budget, growth.bytes))),
            // The term has ended meanwhile, or another restore.
            Err(None) => Err(Refusal::NotLeader(None)),
            Err(Some(status)) => Err(Refusal::Refused(format!(
                "the state is full: it takes {} of the {} bytes of its budget, which is {}. Delete data \
                 ('muster operator usage state' shows the largest), or raise limits.state_max_bytes on the servers",
                status.used_bytes,
                status.max_bytes.unwrap_or_default(),
                budget.ledger().source(raft)
            ))),
        }
    }

    /// Measures the state, unless it is unchanged or has just been measured.
    async fn measure_state(self, raft: &Raft<R>) {
        let budget = &self.router.state_budget;
        let _turn = budget.measuring.lock().await;

        // Read before the view, which then includes these writes.
        let covers = budget.ledger().ended;
        let term = raft.leadership().term;
        let view = raft.view();
        let began = R::now();

        let (index, restored_at) = (view.log, view.state.restored_at());
        if let Some(last) = budget
            .ledger()
            .measured
            .as_mut()
            .filter(|last| (last.term, last.restored_at) == (term, restored_at))
        {
            if last.index == index {
                last.covers = covers;
                return;
            }
            if began < last.repeatable_at {
                return;
            }
        }

        let measuring = R::spawn_blocking(move || view.state.footprint());
        let Ok(tables) = measuring.await else { return };
        budget.ledger().measured = Some(StateMeasurement {
            term,
            restored_at,
            index,
            bytes: tables.iter().map(|table| table.bytes).sum(),
            covers,
            repeatable_at: began + R::now().since(began) * MEASURING_SHARE,
        });
    }

    /// Keeps the budget current while this server is the leader. Runs until it stops.
    pub async fn keep_budget(self, raft: &Raft<R>) {
        let mut terms = LeaderTerms::of(raft);
        while let Some(mut term) = terms.next().await {
            if !term.is_proven().await {
                continue;
            }

            while !term.is_over() {
                let began = R::now();
                self.measure_state(raft).await;
                let pause = INTERVAL.max(R::now().since(began) * 100);
                self.collect_memory_limits(raft).await;
                self.router.state_budget.review(raft);

                tokio::select! {
                    biased;
                    () = term.news() => {}
                    () = sleep::<R>(pause) => {}
                }
            }
        }
    }

    async fn collect_memory_limits(self, raft: &Raft<R>) {
        let Some(own) = R::memory_limit() else { return };
        let configuration = raft.configuration();
        let voters = configuration.voter_sets.everyone();
        let leader = raft.leadership().leader.map(|leader| leader.id);
        self.router
            .state_budget
            .ledger()
            .memory_limits
            .extend(leader.map(|id| (id, own)));

        let others = configuration
            .servers
            .iter()
            .filter(|(id, _)| voters.contains(id) && Some(**id) != leader);
        let calls = others.map(|(id, configured)| async move {
            let call = self.router.rpc_pool.call(
                configured.server.addr,
                wire::MEMORY_LIMIT,
                Default::default(),
                RPC_TIMEOUT,
            );
            let reply = call.await.ok()?;
            Some((*id, u64::from_le_bytes(reply[..].try_into().ok()?)))
        });
        let reported = join_all(calls).await;

        // A voter that is down keeps its last limit, because it must be able to start again.
        let limits = &mut self.router.state_budget.ledger().memory_limits;
        limits.extend(reported.into_iter().flatten());
        limits.retain(|id, _| voters.contains(id));
    }

    /// On the leader: what takes up the state.
    pub(crate) async fn state_usage(self, raft: &Raft<R>) -> Result<StateUsage, Refusal> {
        self.measure_state(raft).await;
        let budget = self.budget_status().ok_or(Refusal::NotLeader(None))?;

        let _turn = self.router.state_budget.measuring.lock().await;
        let view = raft.view();
        let listing = R::spawn_blocking(move || {
            let tables = view.state.footprint().into_iter().map(|size| UsageRow {
                name: size.table.to_owned(),
                rows: size.rows,
                bytes: size.bytes,
            });
            StateUsage {
                budget,
                tables: tables.collect(),
                prefixes: largest_prefixes(&view.state),
            }
        });
        listing
            .await
            .map_err(|error| Refusal::Full(error.to_string()))
    }
}
