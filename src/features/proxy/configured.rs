//! An agent's proxies: the configured ones, and the status that external ones report.

use super::{InstanceSource, ProxyListener, ProxyPhase, ServiceProxy};
use crate::rules::{ProxiedInstance, Upstream, upstreams};
use muster_agent::cluster::requests::CallOrigin;
use muster_agent::node::subscriptions::Subscriptions;
use muster_api::proxy::ProxyStatus;
use muster_config::ProxySettings;
use muster_model::{CheckStatus, Index, Instant, quote};
use muster_query::worst_status;
use muster_query::{
    CacheControl, CallerPlace, Instance, Query, ReadMode, ReadOptions, RowFilter, Rows,
    sort_by_distance,
};
use muster_runtime::{Runtime, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Distances change without a change of the service, so the instances are read again after this time.
const WAIT: Duration = Duration::from_secs(30);
/// An external proxy that has not reported for this long is dropped.
const REPORT_LIFE: Duration = Duration::from_secs(5);
const MAX_REPORTS: usize = 256;

/// The proxies that the agent's configuration defines.
#[derive(Default)]
pub struct ConfiguredProxies {
    running: Mutex<Vec<(Arc<ServiceProxy>, ProxyListener)>>,
    reported: Mutex<BTreeMap<(String, String), (Instant, ProxyStatus)>>,
}

impl ConfiguredProxies {
    /// Binds the new addresses, all or none. Nothing changes until [`ConfiguredProxies::apply`].
    pub async fn bind<R: Runtime>(
        &self,
        wanted: &[ProxySettings],
    ) -> Result<Vec<(ProxySettings, ProxyListener)>, String> {
        let mut bound = Vec::new();
        for settings in wanted {
            let ours = self
                .running()
                .iter()
                .find(|(proxy, _)| proxy.settings.listen == settings.listen)
                .map(|(_, listener)| listener.clone());
            let refused = |error| {
                let is_held = self
                    .running()
                    .iter()
                    .any(|(proxy, _)| proxy.settings.listen.overlaps(&settings.listen));
                let advice = if is_held {
                    "reload once without the proxy that has this port"
                } else {
                    "change proxy.listen"
                };
                format!(
                    "the proxy of {} cannot listen on {}: {error}; {advice}",
                    quote(&settings.service),
                    settings.listen
                )
            };
            let listener = match ours {
                Some(listener) => listener,
                None => ProxyListener::bind::<R>(&settings.listen)
                    .await
                    .map_err(refused)?,
            };
            bound.push((settings.clone(), listener));
        }
        Ok(bound)
    }

    /// Switches to these proxies. Open connections are kept until the agent stops.
    pub fn apply<R: Runtime>(
        &self,
        bound: Vec<(ProxySettings, ProxyListener)>,
        subscriptions: &Arc<Subscriptions<R>>,
    ) {
        let mut running = self.running();
        let outdated: Vec<_> = running
            .extract_if(.., |(proxy, _)| {
                bound
                    .iter()
                    .all(|(settings, _)| *settings != proxy.settings)
            })
            .collect();
        outdated
            .iter()
            .for_each(|(proxy, _)| proxy.phase.send(ProxyPhase::Retired));
        for (settings, listener) in bound {
            if running.iter().all(|(proxy, _)| proxy.settings != settings) {
                let replaced = outdated.iter().find(|(old, _)| {
                    old.settings.listen == settings.listen
                        && old.settings.service == settings.service
                });
                let traffic = replaced
                    .map(|(old, _)| old.traffic.clone())
                    .unwrap_or_default();
                let (proxy, subscriptions) = (
                    ServiceProxy::counting_on(settings, R::open_files(), traffic),
                    subscriptions.clone(),
                );
                running.push((proxy.clone(), listener.clone()));
                drop(R::spawn(async move {
                    tokio::select! {
                        biased;
                        () = subscriptions.router().stopping() => proxy.phase.send(ProxyPhase::Closed),
                        () = proxy.clone().serve::<R>(listener, &*subscriptions) => {}
                    }
                }));
            }
        }
    }

    /// Records the status of a proxy in another process. Returns `false` at the limit.
    pub fn report(&self, now: Instant, status: ProxyStatus) -> bool {
        let (mut reported, key) = (
            self.reported(now),
            (status.listen.clone(), status.service.clone()),
        );
        let has_room = reported.len() < MAX_REPORTS || reported.contains_key(&key);
        reported.extend(has_room.then_some((key, (now, status))));
        has_room
    }

    /// The status of each running proxy.
    pub fn statuses(&self, now: Instant) -> Vec<ProxyStatus> {
        self.running()
            .iter()
            .map(|(proxy, listener)| ProxyStatus {
                listen: listener.address.to_string(),
                ..proxy.status()
            })
            .chain(
                self.reported(now)
                    .values()
                    .map(|(_, status)| status.clone()),
            )
            .collect()
    }

    fn running(&self) -> MutexGuard<'_, Vec<(Arc<ServiceProxy>, ProxyListener)>> {
        self.running.lock().expect("no panic while held")
    }

    fn reported(
        &self,
        now: Instant,
    ) -> MutexGuard<'_, BTreeMap<(String, String), (Instant, ProxyStatus)>> {
        let mut reported = self.reported.lock().expect("no panic while held");
        reported.retain(|_, (at, _)| now.since(*at) < REPORT_LIFE);
        reported
    }
}

impl<R: Runtime> InstanceSource for &Subscriptions<R> {
    async fn instances(
        &self,
        settings: &ProxySettings,
        index: Index,
    ) -> Result<(Index, Vec<Upstream>), String> {
        let (router, choice) = (
            self.router(),
            RowFilter {
                tags: settings.tags.clone(),
                ..RowFilter::default()
            },
        );
        let at_once = ReadOptions {
            dc: settings.datacenter.clone(),
            requester: router.access().or_default(settings.token.clone()),
            ..ReadOptions::default()
        };
        // Read from the agent's cache, which survives an outage and then has the local check results.
        let waiting = ReadOptions {
            min_index: index,
            wait: Some(WAIT),
            cached: Some(CacheControl::default()),
            ..at_once.clone()
        };
        let query = Query::HealthService {
            service: settings.service.clone(),
            choice,
        };
        let answer = self
            .read_for_client(&query, &waiting)
            .await
            .map_err(|refusal| refusal.to_string())?
            .answer;
        let Rows::Instances(instances) = &*answer.rows else {
            return Err("answer of another kind".to_owned());
        };
        let own = router
            .other_datacenter(settings.datacenter.as_deref())
            .is_none()
            .then(|| router.config().node_name.as_str());

        let mut listed: Vec<ProxiedInstance> = instances.iter().map(listed).collect();
        if let Some(preference) = settings.prefer.filter(|_| own.is_some()) {
            let worst = if settings.only_passing {
                CheckStatus::Passing
            } else {
                CheckStatus::Warning
            };
            let healthy = instances
                .iter()
                .zip(&listed)
                .filter(|(_, it)| it.status <= worst);

            let place = CallerPlace::of(router.config());
            let scope = place.choose(preference, healthy.map(|(row, _)| row)).scope;
            for (row, instance) in instances.iter().zip(&mut listed) {
                instance.is_fallback = !place.includes(scope, row);
            }
        }

        if let Some(from) = settings
            .near
            .as_deref()
            .and_then(|near| if near == "_agent" { own } else { Some(near) })
        {
            let nodes: BTreeSet<String> = listed
                .iter()
                .map(|instance| instance.node.clone())
                .chain([from.to_owned()])
                .collect();
            let (query, stale) = (
                Query::Coordinates {
                    nodes: Some(nodes.into_iter().collect()),
                },
                ReadMode::Stale { max_age: None },
            );
            // A health change does not wait for coordinates.
            if let Ok(Ok(found)) = timeout::<R, _>(
                super::AGAIN,
                router.read(
                    &query,
                    &ReadOptions {
                        mode: stale,
                        ..at_once
                    },
                    CallOrigin::Agent,
                ),
            )
            .await
                && let Rows::Located(located) = &*found.answer.rows
            {
                sort_by_distance(&mut listed, from, located, |instance| {
                    instance.node.as_str()
                });
            }
        }
        Ok((answer.marks.index, upstreams(&listed, settings, own)))
    }
}

fn listed(
    Instance {
        node,
        service,
        checks,
    }: &Instance,
) -> ProxiedInstance {
    ProxiedInstance {
        node: node.spec.name.to_string(),
        id: service.id().to_owned(),
        host: if service.address().is_empty() {
            &node.spec.address
        } else {
            service.address()
        }
        .to_owned(),
        port: service.port(),
        socket_path: service.socket_path().to_owned(),
        status: worst_status(checks.iter().map(|check| check.status())),
        weights: service.weights(),
        is_fallback: false,
    }
}
