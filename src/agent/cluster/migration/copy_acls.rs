//! Copies Consul's tokens, policies and roles. Muster needs them for the catalog and DNS, and to lift the fence.

use super::copies::{in_batches, in_parallel};
use super::{Migrator, commit_step};
use crate::logic::consul::acl::{legacy_twin, read_policy, read_role, read_token};
use crate::logic::consul::record::{ConsulRow, compact, merged};
use crate::logic::migration::exchange::ConsulRequest;
use crate::logic::migration::fence;
use crate::model::{AclId, Index};
use crate::runtime::Runtime;
use crate::state::acl::{AclRow, AclRowId, AuthRow};
use crate::state::migration::{MigrationPhase, MigrationStep};
use futures_util::FutureExt;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Consul's `ModifyIndex` of each row.
type RowVersions = BTreeMap<AclRowId, Index>;

impl<R: Runtime> Migrator<R> {
    /// `None` if the row has been deleted or has expired.
    async fn fetch_row(&self, id: AclRowId) -> Result<Option<Value>, String> {
        let response = self
            .consul
            .send(&ConsulRequest::read(fence::path(id)), Duration::ZERO)
            .await?;
        if response.status == 404 || response.denial() == Some(crate::acl::Denial::NotFound) {
            Ok(None)
        } else {
            response.json().map(Some)
        }
    }

    /// Replaces some fields of a row in Consul. The others are sent back as they are, since many must not change.
    pub(super) async fn patch_row(&self, id: AclRowId, fields: Value) -> Result<(), String> {
        let Some(row) = self.fetch_row(id).await? else {
            return Ok(());
        };
        self.consul
            .json(ConsulRequest::put(
                fence::path(id),
                &compact(merged(row, fields)),
            ))
            .await
            .map(drop)
    }

    /// The versions of all rows, and the rows whose version is not `known`, each after those that it links.
    async fn read_acls(
        &self,
        known: &RowVersions,
    ) -> Result<(RowVersions, Vec<(AclRowId, Value)>), String> {
        let (mut versions, mut changed) = (RowVersions::new(), Vec::new());
        // Tokens are read first, so that none is copied without a policy that denies it something.
        for (list, field, kind) in [
            ("acl/tokens", "AccessorID", AclRowId::Token as fn(_) -> _),
            ("acl/roles", "ID", AclRowId::Role),
            ("acl/policies", "ID", AclRowId::Policy),
        ] {
            let Value::Array(listed) = self.consul.json(ConsulRequest::read(list)).await? else {
                return Err(format!("/v1/{list} is not a list"));
            };
            let mut fetches = Vec::new();
            for row in listed {
                let (id, version) = (
                    kind(ConsulRow(&row).id(field, AclId::parse)?),
                    ConsulRow(&row).field("ModifyIndex")?,
                );
                versions.insert(id, version);
                match known.get(&id) == Some(&version) {
                    true => {}
                    false
                        if row["SecretID"]
                            .as_str()
                            .is_some_and(|secret| !secret.is_empty())
                            && row["Legacy"] != true =>
                    {
                        changed.push((id, row))
                    }
                    // Lists have no rules, and those of older releases no secrets.
                    false => fetches.push(
                        async move { Ok(self.fetch_row(id).await?.map(|row| (id, row))) }.boxed(),
                    ),
                }
            }
            changed.extend(in_parallel(fetches).await?.into_iter().flatten());
        }
        changed.reverse();
        Ok((versions, changed))
    }

    /// Copies what has changed. A fenced row is not copied, but gets its original rights back.
    pub(super) async fn copy_acls(&self, known: &mut RowVersions) -> Result<(), String> {
        let (view, migration) = self.current().await?;
        if !migration.has_acls || migration.phase == MigrationPhase::Switching {
            return Ok(());
        }
        let (versions, changed) = self.consul.unfiltered(self.read_acls(known)).await?;
        let copy = |rows, deleted| {
            commit_step(
                &self.raft,
                migration.epoch,
                MigrationStep::CopyAcls(rows, deleted),
            )
        };
        let is_legacy = |id: &AclRowId| matches!(id, AclRowId::Policy(id) if versions.contains_key(&AclRowId::Token(legacy_twin(*id))));
        let gone = migration
            .copied
            .iter()
            .filter(|id| !versions.contains_key(id) && !is_legacy(id));
        let (revoked, unlinked): (Vec<_>, Vec<_>) = gone
            .copied()
            .partition(|id| matches!(id, AclRowId::Token(_)));
        // Before the other rows are parsed: an unreadable one must not keep a deleted token alive.
        for batch in in_batches(revoked) {
            copy(Vec::new(), batch).await?;
        }
        let (own, mut rows, mut lifts, mut fence_policy) =
            (view.state.acl(), Vec::new(), Vec::new(), None);
        for row in parse(changed)? {
            let is_copied = migration.copied.contains(&row.id())
                && own
                    .row(row.id())
                    .is_some_and(|old| old.with_indexes(0, 0) == row.with_indexes(0, 0));
            match fence::original(&row, own) {
                Some(original) => lifts.push(
                    self.patch_row(row.id(), fence::lifted_fields(&original, own))
                        .boxed(),
                ),
                None if fence::is_fence_policy(&row) => fence_policy = Some(row.id()),
                None if is_copied
                    || matches!(&row, AclRow::Policy(policy) if policy.is_built_in()) => {}
                None => rows.push(row),
            }
        }
        // The fence may be that of a switch which began during this round.
        if self.current().await?.1.epoch != migration.epoch {
            return Err("the migration has entered another phase meanwhile".to_owned());
        }
        in_parallel(lifts).await?;
        if let Some(id) = fence_policy {
            self.consul
                .json(ConsulRequest::new("DELETE", fence::path(id)))
                .await?;
        }
        for batch in in_batches(rows) {
            copy(batch, Vec::new()).await?;
        }
        for batch in in_batches(unlinked) {
            copy(Vec::new(), batch).await?;
        }
        *known = versions;
        Ok(())
    }
}

fn parse(changed: Vec<(AclRowId, Value)>) -> Result<Vec<AclRow>, String> {
    let mut rows = Vec::new();
    for (id, json) in changed {
        let parsed = match id {
            AclRowId::Token(_) => read_token(ConsulRow(&json))?,
            AclRowId::Policy(_) => read_policy(ConsulRow(&json))?,
            AclRowId::Role(_) => read_role(ConsulRow(&json))?,
        };
        rows.extend(parsed.into_iter().rev().filter_map(|row| {
            if let AuthRow::Acl(row, _) = row {
                Some(row)
            } else {
                None
            }
        }));
    }
    Ok(rows)
}
