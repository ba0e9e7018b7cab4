//! Faults of WAN links and of whole datacenters.

use super::{DATACENTERS, SPARES, servers_of, ways};
use crate::harness::script::note;
use crate::harness::{Agent, Cluster, RealAgent};
use sim_invariants::federation::{WanHistory, WanTrouble};
use sim_record::{Crash, HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::sync::Mutex;
use std::time::Duration;

/// One run's fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanFault {
    /// A datacenter is partitioned from both others.
    FullCut,
    /// A one-way partition between two datacenters.
    OneWayCut,
    /// Two datacenters reach only the third.
    MissingSide,
    /// A link flaps every few seconds.
    Flapping,
    /// The leader of a datacenter is frozen, later all its servers.
    Frozen,
    /// The primary is partitioned for this many minutes, until gossip has reaped it.
    PrimaryGone(u64),
    /// All servers of dc2 start again at other addresses.
    Moved,
    /// Leaders on both sides die during ACL replication.
    NewLeaders,
}

struct Saboteur<'a> {
    cluster: &'a Cluster<RealAgent>,
    history: &'a Mutex<WanHistory>,
}

impl WanFault {
    pub(super) const BY_SEED: [WanFault; 8] = [
        WanFault::Frozen,
        WanFault::Flapping,
        WanFault::FullCut,
        WanFault::OneWayCut,
        WanFault::MissingSide,
        WanFault::Moved,
        WanFault::NewLeaders,
        WanFault::PrimaryGone(4),
    ];

    pub(super) async fn inject_and_heal(
        self,
        cluster: &Cluster<RealAgent>,
        history: &Mutex<WanHistory>,
        rng: &mut Prng,
    ) {
        let (saboteur, one) = (Saboteur { cluster, history }, *rng.pick(&DATACENTERS));
        let (other, lasts) = (one % 3 + 1, rng.millis(5_000..60_000));
        match self {
            WanFault::FullCut => saboteur.cut(&all_ways_of(one), lasts).await,
            WanFault::OneWayCut => saboteur.cut(&[(one, other)], lasts).await,
            WanFault::MissingSide => saboteur.cut(&[(one, other), (other, one)], lasts).await,
            WanFault::PrimaryGone(minutes) => {
                saboteur
                    .cut(&all_ways_of(1), Duration::from_secs(minutes * 60))
                    .await
            }
            WanFault::Flapping => {
                for _ in 0..8 {
                    saboteur
                        .cut(&[(one, other), (other, one)], rng.millis(200..2_500))
                        .await;
                    KernelWait::after(rng.millis(500..3_000)).await;
                }
            }
            WanFault::Frozen => {
                saboteur
                    .freeze(
                        WanTrouble::OneFrozen(one),
                        saboteur.leader_of(one).as_slice(),
                        Duration::from_secs(3),
                    )
                    .await;
                KernelWait::after(Duration::from_secs(3)).await;
                saboteur
                    .freeze(WanTrouble::Away(one), &servers_of(one), lasts / 3)
                    .await;
            }
            WanFault::Moved => saboteur.move_second(lasts / 3).await,
            WanFault::NewLeaders => {
                for datacenter in [2, 1, 3, 2] {
                    let Some(leader) = saboteur.leader_of(datacenter) else {
                        continue;
                    };
                    cluster
                        .nodes
                        .crash(leader, *rng.pick(&[Crash::Process, Crash::Power]));
                    saboteur
                        .during(
                            &[WanTrouble::Election(datacenter)],
                            rng.millis(2_000..5_000),
                        )
                        .await;
                    cluster.nodes.restart(leader);
                }
            }
        }
    }
}

fn all_ways_of(one: u16) -> Vec<(u16, u16)> {
    DATACENTERS
        .into_iter()
        .filter(|other| *other != one)
        .flat_map(|other| [(one, other), (other, one)])
        .collect()
}

impl Saboteur<'_> {
    async fn during(&self, troubles: &[WanTrouble], lasts: Duration) {
        note(format!("{troubles:?} for {lasts:?}"));
        let time = now()..now() + lasts.as_nanos() as u64;
        self.history
            .lock()
            .expect("no panic while held")
            .troubles
            .extend(troubles.iter().map(|trouble| (*trouble, time.clone())));
        KernelWait::after(lasts).await;
    }

    async fn cut(&self, links: &[(u16, u16)], lasts: Duration) {
        let all = || links.iter().flat_map(|(from, to)| ways(*from, *to));
        world::with(|w| all().for_each(|(from, to)| w.network.cut(from, to)));
        self.during(
            &links
                .iter()
                .map(|(from, to)| WanTrouble::Cut(*from, *to))
                .collect::<Vec<_>>(),
            lasts,
        )
        .await;
        world::with(|w| all().for_each(|(from, to)| w.network.heal(from, to)));
    }

    async fn freeze(&self, trouble: WanTrouble, servers: &[HostId], lasts: Duration) {
        servers
            .iter()
            .for_each(|host| self.cluster.nodes.freeze(*host));
        self.during(&[trouble], lasts).await;
        servers
            .iter()
            .for_each(|host| self.cluster.nodes.thaw(*host));
    }

    async fn move_second(&self, lasts: Duration) {
        servers_of(2)
            .into_iter()
            .for_each(|host| self.cluster.nodes.crash(host, Crash::Process));
        self.during(&[WanTrouble::Away(2)], lasts).await;
        for (old, new) in servers_of(2).into_iter().zip(SPARES) {
            world::with(|w| w.host(new).disk_state = w.host(old).disk_state.clone());
            self.cluster.nodes.restart(new);
        }
        self.during(&[WanTrouble::Election(2)], Duration::from_secs(15))
            .await;
    }

    fn leader_of(&self, datacenter: u16) -> Option<HostId> {
        servers_of(datacenter).into_iter().find(|host| {
            self.cluster
                .agent(*host)
                .is_some_and(|agent| agent.leads().is_some())
        })
    }
}
