//! One round of mirroring the two catalogs.

use super::Migrator;
use super::copies::in_parallel;
use crate::rules::copies::SkippedObject;
use crate::rules::exchange::{ConsulRequest, escaped};
use crate::rules::mirror::{CatalogMirror, MirrorSide, SideChanges, hosts};
use crate::rules::writes::catalog_request;
use futures_util::FutureExt;
use muster_consul::record::ConsulRow;
use muster_gossip::{MemberStatus, Prune};
use muster_leader::reconcile::SERVERS;
use muster_model::quote;
use muster_runtime::Runtime;
use muster_state::CatalogCommand;
use muster_state::migration::MigrationStep;
use muster_state::nodes::fold;
use std::collections::BTreeSet;

impl<R: Runtime> Migrator<R> {
    /// Returns the rows that are skipped.
    pub(super) async fn mirror_catalogs(
        &self,
        mirror: &mut CatalogMirror,
    ) -> Result<Vec<SkippedObject>, String> {
        let mut consul = self.consul.catalog().await?;
        let mut set_aside = std::mem::take(&mut consul.set_aside);
        self.copies.in_consul.store(consul.lasting_copies().into());
        let (view, migration) = self.current().await?;
        let mut hidden = BTreeSet::new();
        if migration.is_aborted {
            // Nobody would remove the copies of Muster's servers once those are stopped.
            let sessions = self
                .consul
                .unfiltered(self.consul.json(ConsulRequest::read("session/list")))
                .await?;
            let in_use = ConsulRow(&sessions).each(|session| session.text("Node").map(fold))?;
            let servers = view
                .state
                .services()
                .named(SERVERS)
                .map(|row| fold(row.folded_node()));
            hidden.extend(servers.filter(|name| {
                view.state.services().on(name).count() == 1 && !in_use.contains(name)
            }));
        }
        let is_alive = |status| matches!(status, MemberStatus::Alive | MemberStatus::Leaving);
        let members = self
            .lan
            .members()
            .iter()
            .map(|one| {
                (
                    fold(one.name().as_str()),
                    (one.name().clone(), is_alive(one.status)),
                )
            })
            .collect();
        let (mut planner, now) = (std::mem::take(mirror), (R::now(), R::wall()));
        let planned = R::spawn_blocking(move || {
            let muster = MirrorSide {
                nodes: view.state.catalog_rows(),
                members,
                ..MirrorSide::default()
            };
            (
                planner.plan(now, &muster, &consul, &hidden),
                hosts(&muster, &consul),
                planner,
            )
        });
        let ([here, there], hosts, planner) = planned.await.map_err(|error| error.to_string())?;
        (
            *mirror,
            *self.copies.hosts.lock().expect("no panic while held"),
        ) = (planner, hosts);
        for name in &here.prunes {
            _ = self.lan.force_leave(name, Prune::Forget).await;
        }

        let changes = [here.writes, here.deletions].concat().concat();
        let rejected = self
            .commit_rows(migration.epoch, changes, MigrationStep::Mirror)
            .await?;
        set_aside.extend(
            rejected
                .iter()
                .map(|(change, why)| SkippedObject::new(why).within(name_of(change))),
        );

        set_aside.extend(self.change_consul(there).await?);
        Ok(set_aside)
    }

    /// Returns the rows that Consul rejects.
    async fn change_consul(&self, changes: SideChanges) -> Result<Vec<SkippedObject>, String> {
        let mut pruned = Ok(());
        for name in changes.prunes {
            let target = format!("agent/force-leave/{}?prune=1", escaped(name.as_str()));
            pruned = pruned.and(
                self.consul
                    .json(ConsulRequest::new("PUT", target))
                    .await
                    .map(drop),
            );
        }

        let mut rejected = Vec::new();
        for nodes in [changes.writes, changes.deletions] {
            let tasks = nodes
                .into_iter()
                .map(|commands| self.change_node(commands).boxed());
            rejected.extend(in_parallel(tasks.collect()).await?.concat());
        }
        pruned.map(|()| rejected)
    }

    async fn change_node(
        &self,
        commands: Vec<CatalogCommand>,
    ) -> Result<Vec<SkippedObject>, String> {
        let mut rejected = Vec::new();

        for command in commands {
            let written = self.consul.write_row(&catalog_request(&command)).await;
            let Err(why) = written.map_err(|why| format!("{}: {why}", name_of(&command)))? else {
                continue;
            };
            rejected.push(SkippedObject::new(why).within(name_of(&command)));

            match command {
                // An older copy would keep its health for ever.
                CatalogCommand::Register {
                    node,
                    service: Some(service),
                    ..
                } => {
                    let removal = CatalogCommand::DeregisterService {
                        node: node.name,
                        service: service.id,
                    };
                    // Consul may have no such row, which some releases report as an error.
                    _ = self.consul.json(catalog_request(&removal)).await;
                }
                // Without its node's checks, an instance could pass wrongly.
                CatalogCommand::Register { .. } => break,
                _ => {}
            }
        }
        Ok(rejected)
    }
}

fn name_of(change: &CatalogCommand) -> String {
    let node = quote(change.node().as_str());
    match change {
        CatalogCommand::Register {
            service: Some(service),
            ..
        } => format!("node {node}: instance {}", quote(&service.id)),
        _ => format!("node {node}"),
    }
}
