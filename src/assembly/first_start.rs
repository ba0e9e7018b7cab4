//! Keeps an agent, at its first start on this release, out of a cluster with a live member that is too old.
//!
//! It asks before it changes its data, so the release that it ran before can take over again. If no member answers,
//! it starts, as it must when all agents were stopped for the upgrade. Then it asks before its first join.
//! Later starts do not ask: a running cluster must always get its agents back.

use crate::start::LAN_MEMBERS;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use muster_agent::discover::{addresses_of, hosts_of};
use muster_agent::gossip::{PoolEncryption, PoolInquiry, RejoinAfterLeave, sought_members};
use muster_agent::identity::lan_keyring;
use muster_config::{Config, IdentityMode, JoinEntry};
use muster_gossip::UnsupportedMember;
use muster_model::NodeName;
use muster_model::VERSION;
use muster_model::simulation::{if_planted, is_older_release};
use muster_runtime::{Disk, Runtime, replace_file, timeout};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Names the last release that has started on this data directory, from 0.7.0 on.
const RELEASE_FILE: &str = "release";

/// How many addresses are dialled.
const MAX_CONTACTS: usize = 64;

/// How long a provider may take to list its hosts, and a name to resolve. The join itself waits longer.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long all members together may take to answer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);

/// An address to ask. A remembered one has the name of its member, because another agent may have it now.
type PoolContact = (SocketAddr, Option<NodeName>);

/// Whether this run is the first of its release on the data directory, and what that still requires.
#[derive(Debug)]
pub(crate) struct FirstStart {
    is_first: bool,
    /// Set until the table of a pool has shown that no member is too old, or this agent has joined.
    must_ask: AtomicBool,
}

impl FirstStart {
    /// Asks the remembered members and the join addresses, unless this release has started here before.
    pub(crate) async fn check<R: Runtime>(
        config: &Config,
        disk: &R::Disk,
        shell: &str,
    ) -> Result<FirstStart, UnsupportedMember> {
        let has_started = disk
            .read(RELEASE_FILE)
            .is_ok_and(|it| it == VERSION.as_bytes());
        let is_first = !has_started && !is_older_release();
        let start = FirstStart {
            is_first,
            must_ask: is_first.into(),
        };

        if is_first && let Some(keys) = stored_keys::<R>(config, disk) {
            let contacts = contacts::<R>(config, disk, shell).await;
            start.ask(config, &keys, contacts).await?;
        }
        Ok(start)
    }

    /// Whether a member that is too old may fail this start.
    pub(crate) fn is_first(&self) -> bool {
        self.is_first
    }

    /// Asks the agents at `addrs`, unless that is no longer needed.
    pub(crate) async fn check_join<R: Runtime>(
        &self,
        config: &Config,
        keys: &PoolEncryption<R>,
        addrs: &[SocketAddr],
    ) -> Result<(), UnsupportedMember> {
        if !self.must_ask.load(Ordering::Relaxed) {
            return Ok(());
        }

        let contacts = addrs.iter().map(|addr| (*addr, None)).collect();
        Box::pin(self.ask(config, keys, contacts)).await
    }

    /// Lets all further joins go ahead without asking.
    pub(crate) fn stop_asking(&self) {
        self.must_ask.store(false, Ordering::Relaxed);
    }

    /// Records that this release has started. After a failure the next start asks again.
    pub(crate) async fn record(&self, disk: &impl Disk) {
        // The file's sync would also make the keyring's directory durable.
        if_planted!("unsynced-keyring" => return);

        if self.is_first
            && let Err(error) = replace_file(disk, RELEASE_FILE, VERSION.as_bytes()).await
        {
            tracing::info!(file = RELEASE_FILE, %error, "cannot record the release; trying again at the next start");
        }
    }

    /// Dials all `contacts`, and reads their tables one at a time, until one lists further members.
    async fn ask<R: Runtime>(
        &self,
        config: &Config,
        keys: &PoolEncryption<R>,
        contacts: Vec<PoolContact>,
    ) -> Result<(), UnsupportedMember> {
        let own = SocketAddr::new(config.advertise_addr, config.listen.serf_lan.port());
        let others = contacts.into_iter().filter(|(addr, _)| *addr != own);
        let dial = |(addr, name)| async move { (PoolInquiry::connect(addr, keys).await, name) };
        let mut dials = FuturesUnordered::from_iter(others.take(MAX_CONTACTS).map(dial));

        let asking = async {
            while let Some((inquiry, name)) = dials.next().await {
                let Some(inquiry) = inquiry else { continue };
                let Some(pool) = inquiry.survey(config.node_name.clone()).await else {
                    continue;
                };

                let is_ours = pool.listener.datacenter().as_ref() == Some(&config.datacenter)
                    && !pool.listener.is_of_wan()
                    && name.is_none_or(|name| name == pool.listener.name);
                if !is_ours {
                    continue;
                }

                if let Some(member) = pool.unsupported.into_iter().next() {
                    return Err(member);
                }
                if pool.has_others {
                    self.stop_asking();
                    break;
                }
            }
            Ok(())
        };
        timeout::<R, _>(SURVEY_TIMEOUT, asking)
            .await
            .unwrap_or(Ok(()))
    }
}

/// `None` if the agent has yet to get its gossip key by enrolling.
fn stored_keys<R: Runtime>(config: &Config, disk: &R::Disk) -> Option<PoolEncryption<R>> {
    let keys = PoolEncryption::read_only(&config.encryption, disk, lan_keyring(config, disk).ok()?);
    let enrolls = matches!(
        config.identity.mode,
        IdentityMode::Secure | IdentityMode::AutoConfig
    );

    (keys.keyring().is_some() || !enrolls).then_some(keys)
}

/// The gossip addresses that a join entry stands for, as far as they are known in time.
async fn resolve<R: Runtime>(entry: &str, port: u16, shell: &str) -> Option<Vec<SocketAddr>> {
    let entry = JoinEntry::parse(entry).ok()?;
    let listing = timeout::<R, _>(RESOLVE_TIMEOUT, hosts_of::<R>(&entry, shell));
    let hosts = listing.await.ok()?.ok()?;

    let resolve = |host| timeout::<R, _>(RESOLVE_TIMEOUT, addresses_of::<R>(host, port));
    let resolving = hosts
        .iter()
        .map(String::as_str)
        .take(MAX_CONTACTS)
        .map(resolve);
    let resolved = join_all(resolving).await.into_iter().flatten();
    Some(resolved.flatten().flatten().collect())
}

/// The join addresses, and then the members that gossip is going to look for.
async fn contacts<R: Runtime>(config: &Config, disk: &R::Disk, shell: &str) -> Vec<PoolContact> {
    let port = config.listen.serf_lan.port();
    let entries = config.start_join.iter().chain(&config.retry_join);
    let resolved = join_all(entries.map(|entry| resolve::<R>(entry, port, shell))).await;
    let configured = Vec::from_iter(resolved.into_iter().flatten().flatten());

    let mut remembered = sought_members(disk, LAN_MEMBERS, RejoinAfterLeave::of(config));
    remembered.retain(|_, addr| !configured.contains(addr));

    let remembered = remembered
        .into_iter()
        .map(|(name, addr)| (addr, Some(name)));
    configured
        .iter()
        .map(|addr| (*addr, None))
        .chain(remembered)
        .collect()
}
