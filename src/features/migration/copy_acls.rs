//! Copies Consul's tokens, policies and roles. Muster needs them for the catalog and DNS, and to lift the fence.

use super::client::ConsulClient;
use super::copies::{in_batches, in_parallel};
use super::{Migrator, commit_step};
use crate::rules::copies::{AclCopies, SkippedObject};
use crate::rules::exchange::{ConsulIndex, ConsulRequest};
use crate::rules::fence;
use futures_util::FutureExt;
use muster_consul::acl::legacy_twin;
use muster_consul::record::{ConsulRow, compact, merged};
use muster_model::AclId;
use muster_runtime::Runtime;
use muster_state::acl::{AclRow, AclRowId, AclTables};
use muster_state::migration::{MigrationPhase, MigrationStep};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Consul's `ModifyIndex` of each row.
type RowVersions = BTreeMap<AclRowId, ConsulIndex>;

/// What a round leaves for the next.
#[derive(Default)]
pub(super) struct AclMemory {
    /// Without the rows that are set aside, so that every round tries them again.
    versions: RowVersions,
    set_aside: Vec<SkippedObject>,
}

impl<R: Runtime> ConsulClient<R> {
    /// `None` if the row has been deleted or has expired.
    async fn fetch_row(&self, id: AclRowId) -> Result<Option<Value>, String> {
        let response = self
            .send(&ConsulRequest::read(fence::path(id)), Duration::ZERO)
            .await?;
        if response.status == 404 || response.denial() == Some(muster_acl::Denial::NotFound) {
            Ok(None)
        } else {
            response.json().map(Some)
        }
    }

    /// Replaces some fields of a row. The others are sent back as they are, since many must not change. The inner error
    /// is Consul's rejection.
    pub(super) async fn patch_row(
        &self,
        id: AclRowId,
        fields: Value,
    ) -> Result<Result<(), String>, String> {
        let Some(row) = self.fetch_row(id).await? else {
            return Ok(Ok(()));
        };
        self.write_fields(id, row, fields).await
    }

    /// Fences a row with `fields`, unless it differs from its copy in `own`.
    pub(super) async fn fence_row(
        &self,
        id: AclRowId,
        fields: Value,
        mover: AclId,
        own: &AclTables,
    ) -> Result<(), String> {
        let Some(row) = self.fetch_row(id).await? else {
            return Ok(());
        };

        let parsed = AclCopies::parse(&[(id, row.clone())])?.rows;
        let current = parsed.iter().find(|it| it.id() == id);
        if !current.is_some_and(|it| fence::is_unchanged(it, &fields, mover, own)) {
            return Err(format!(
                "/v1/{} was written in Consul during the switch: try again",
                fence::path(id)
            ));
        }
        self.write_fields(id, row, fields).await?
    }

    async fn write_fields(
        &self,
        id: AclRowId,
        row: Value,
        fields: Value,
    ) -> Result<Result<(), String>, String> {
        let request = ConsulRequest::put(fence::path(id), &compact(merged(row, fields)));
        let written = self.write_row(&request).await?;
        Ok(written.map_err(|why| format!("/v1/{}: {why}", fence::path(id))))
    }

    /// Gives a fenced row its `original` rights. Returns the row if Consul rejects that.
    async fn lift_fence(
        &self,
        original: AclRow,
        own: &AclTables,
    ) -> Result<Option<(AclRowId, String)>, String> {
        let id = original.id();

        let mut lifted = self
            .patch_row(id, fence::lifted_fields(&original, own))
            .await?;
        if lifted.is_err()
            && let Some(fields) = fence::respelled_fields(&original, own)
        {
            lifted = self.patch_row(id, fields).await?;
        }
        Ok(lifted
            .err()
            .map(|why| (id, format!("the write block stays on {why}"))))
    }

    /// Lifts a fence by its record in Consul, for which no Muster server is needed. Returns how many rows it has
    /// restored, and why it could not restore the others.
    pub async fn lift_recorded_fence(&self) -> Result<(usize, Vec<String>), String> {
        if self.survey().await?.default_policy.is_none() {
            return Ok((0, Vec::new()));
        }

        let (_, rows) = self.unfiltered(self.read_acls(&RowVersions::new())).await?;
        let lift = fence::RecordedLift::of(&rows);

        let patches = lift.patches.into_iter();
        let patches = patches.map(|(id, fields)| self.patch_row(id, fields).boxed());
        let outcomes = in_parallel(patches.collect()).await?;
        let restored = outcomes.iter().filter(|it| it.is_ok()).count();

        let mut failures = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
        for id in lift.unrecorded {
            failures.push(format!(
                "/v1/{}: its original rights are not recorded",
                fence::path(id)
            ));
        }
        if let Some(id) = lift.fence_policy.filter(|_| failures.is_empty()) {
            self.json(ConsulRequest::new("DELETE", fence::path(id)))
                .await?;
        }
        Ok((restored, failures))
    }

    /// The versions of all rows, and the rows whose version is not `known`, each after those that it links.
    pub(super) async fn read_acls(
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
            let Value::Array(listed) = self.json(ConsulRequest::read(list)).await? else {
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
}

impl<R: Runtime> Migrator<R> {
    /// Copies what has changed, and returns the rows that are set aside. A fenced row is not copied, but gets its
    /// original rights back.
    pub(super) async fn copy_acls(
        &self,
        memory: &mut AclMemory,
    ) -> Result<Vec<SkippedObject>, String> {
        let (view, migration) = self.current().await?;
        if !migration.has_acls || migration.phase == MigrationPhase::Switching {
            return Ok(memory.set_aside.clone());
        }

        let consul = &self.consul;
        let (mut versions, changed) = consul
            .unfiltered(consul.read_acls(&memory.versions))
            .await?;
        let AclCopies {
            rows: parsed,
            mut set_aside,
        } = AclCopies::parse(&changed)?;
        let copy = |rows, deleted| {
            commit_step(
                &self.raft,
                migration.epoch,
                MigrationStep::CopyAcls(rows, deleted),
            )
        };

        // A legacy token and a role that is set aside each have a policy that only Muster knows.
        let is_wanted = |id: &AclRowId| match id {
            AclRowId::Token(_) => versions.contains_key(id) && !set_aside.contains_key(id),
            AclRowId::Role(_) => versions.contains_key(id),
            AclRowId::Policy(policy) => {
                versions.contains_key(id)
                    || versions.contains_key(&AclRowId::Token(legacy_twin(*policy)))
                    || set_aside.contains_key(&AclRowId::Role(legacy_twin(*policy)))
            }
        };
        let gone = migration.copied.iter().filter(|id| !is_wanted(id)).copied();
        let (revoked, unlinked): (Vec<_>, Vec<_>) =
            gone.partition(|id| matches!(id, AclRowId::Token(_)));
        for batch in in_batches(revoked) {
            copy(Vec::new(), batch).await?;
        }

        let own = view.state.acl();
        let (mut rows, mut lifts, mut fence_policy) = (Vec::new(), Vec::new(), None);
        for row in parsed {
            let is_copied = migration.copied.contains(&row.id())
                && own
                    .row(row.id())
                    .is_some_and(|old| old.with_indexes(0, 0) == row.with_indexes(0, 0));

            match fence::original(&row, own) {
                Some(original) => lifts.push(consul.lift_fence(original, own).boxed()),
                None if fence::is_fence_policy(&row) => fence_policy = Some(row.id()),
                None if is_copied
                    || matches!(&row, AclRow::Policy(policy) if policy.is_built_in()) => {}
                None => rows.push(row),
            }
        }

        // Before the lifting, which may take long, because requests are authorized by the copies meanwhile.
        for batch in in_batches(rows) {
            copy(batch, Vec::new()).await?;
        }
        for batch in in_batches(unlinked) {
            copy(Vec::new(), batch).await?;
        }

        // The fence may be that of a switch which began during this round.
        if !self.is_still(migration.epoch).await {
            return Err("the migration has entered another phase meanwhile".to_owned());
        }
        let still_fenced = Vec::from_iter(in_parallel(lifts).await?.into_iter().flatten());
        match fence_policy {
            Some(id) if still_fenced.is_empty() => drop(
                consul
                    .json(ConsulRequest::new("DELETE", fence::path(id)))
                    .await?,
            ),
            Some(id) => drop(versions.remove(&id)),
            None => {}
        }
        set_aside.extend(still_fenced);

        versions.retain(|id, _| !set_aside.contains_key(id));
        *memory = AclMemory {
            versions,
            set_aside: set_aside.into_values().map(SkippedObject::new).collect(),
        };
        Ok(memory.set_aside.clone())
    }
}
