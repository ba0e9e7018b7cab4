//! What the mover reads about the old cluster as a whole.

use super::client::ConsulClient;
use crate::rules::copies::QueryCopies;
use crate::rules::exchange::{ConsulIndex, ConsulRequest};
use crate::rules::fence::{FENCE_POLICY, legacy_writer};
use crate::rules::limits::ConsulLimits;
use crate::rules::mirror::{MirrorSide, read_catalog};
use crate::rules::settings::ConsulSettings;
use muster_acl::GLOBAL_MANAGEMENT;
use muster_config::Config;
use muster_consul::record::ConsulRow;
use muster_consul::{ConsulSnapshot, KeyImport, SnapshotFeed};
use muster_model::{AclId, NodeName, Timestamp, quote};
use muster_runtime::Runtime;
use muster_state::acl::AuthRow;
use muster_state::archive::ArchiveError;
use muster_state::nodes::fold;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

/// A snapshot is decoded in parts of this size, off the tasks that serve requests.
const SNAPSHOT_PART_BYTES: usize = 1 << 20;
pub(super) const CATALOG: &str = "internal/ui/nodes";

/// The settings of the old cluster that matter to a migration.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConsulSurvey {
    pub datacenter: String,
    pub version: String,
    /// `allow` or `deny`; `None` without ACLs.
    pub default_policy: Option<String>,
    pub federated: bool,
    /// The datacenter that decides on ACLs, if that is another one.
    #[serde(skip)]
    pub primary: Option<String>,
    #[serde(skip)]
    pub limits: ConsulLimits,
    #[serde(skip)]
    pub settings: ConsulSettings,
    /// Whether it has `auto_encrypt` or `auto_config`.
    #[serde(skip)]
    pub issues_certificates: bool,
    /// When the mover's token expires.
    #[serde(skip)]
    pub token_expires: Option<Timestamp>,
}

/// The token with which Muster acts in Consul.
#[derive(PartialEq, Eq)]
pub(super) struct MoverToken {
    pub accessor: AclId,
    version: ConsulIndex,
    expires: Option<Timestamp>,
}

impl ConsulSurvey {
    /// Fails if no Muster cluster could follow this one.
    pub fn check(&self) -> Result<(), String> {
        if let Some(primary) = &self.primary {
            return Err(format!(
                "Consul's ACLs belong to the datacenter {}: move a federation with a short stop (docs/operate/migrate.md)",
                quote(primary)
            ));
        }
        self.limits.check()
    }

    /// What would work differently, or stop working, for a leader with `own` settings.
    pub(super) fn warnings(&self, own: &Config) -> Vec<String> {
        let mut warnings = self.settings.differences(own);
        warnings.extend(self.limits.warning());
        warnings.extend(self.expiry_warning());
        warnings
    }

    pub(super) fn expiry_warning(&self) -> Option<String> {
        self.token_expires.map(|time| {
            format!(
                "The migration token expires at {}, and the migration stops then: give 'muster migrate start' one without a TTL",
                time.rfc3339()
            )
        })
    }

    /// Why a fence cannot hold, given the cluster's ACL rows.
    pub fn fence_gaps(&self, rows: impl Iterator<Item = AuthRow>) -> Vec<String> {
        let policy = match self.default_policy.as_deref() {
            None => Some("Consul has no ACLs"),
            Some("deny") => None,
            Some(_) => Some("Consul's default policy is allow"),
        };
        let federation = self
            .federated
            .then_some("other datacenters share Consul's ACLs, and will keep querying it");
        let legacy = rows.filter_map(|row| {
            if let AuthRow::Acl(row, _) = row {
                legacy_writer(&row)
            } else {
                None
            }
        });
        policy
            .into_iter()
            .chain(federation)
            .map(str::to_owned)
            .chain(
                legacy
                    .take(5)
                    .map(|id| format!("the legacy token {id} can write")),
            )
            .collect()
    }
}

impl<R: Runtime> ConsulClient<R> {
    /// Shows that the mover's token has management rights. `None` without ACLs.
    pub(super) async fn mover(&self) -> Result<Option<MoverToken>, String> {
        let response = self
            .send(&ConsulRequest::read("acl/token/self"), Duration::ZERO)
            .await?;
        let rule =
            "Consul's token must link the policy global-management, and no other policy or role";
        let json = match response.status {
            401 => return Ok(None),
            403 => return Err(format!("{rule}: {}", response.error())),
            _ => response.json()?,
        };
        let token = ConsulRow(&json);
        // Another policy could deny something, and Consul would silently leave it out of lists.
        let [policies, roles] = ["Policies", "Roles"]
            .map(|name| token.child(name).each(|link| link.id("ID", AclId::parse)));
        if policies? != [GLOBAL_MANAGEMENT] || !roles?.is_empty() {
            return Err(rule.to_owned());
        }
        Ok(Some(MoverToken {
            accessor: token.id("AccessorID", AclId::parse)?,
            version: token.field("ModifyIndex")?,
            expires: token.time("ExpirationTime")?,
        }))
    }

    /// Runs `read`, and shows that the mover had management rights throughout. Older releases do not mark a response
    /// that ACLs have filtered, and a missing row would pass for a deleted one.
    pub(super) async fn unfiltered<T>(
        &self,
        read: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let (before, rows) = (self.mover().await?, read.await?);
        if self.mover().await? == before {
            Ok(rows)
        } else {
            Err("Consul's token was changed during a read".to_owned())
        }
    }

    /// Reads the cluster's settings and features.
    pub async fn survey(&self) -> Result<ConsulSurvey, String> {
        let mover = self.mover().await?;
        let has_acls = mover.is_some();
        let response = self
            .send(&ConsulRequest::new("GET", "agent/self"), Duration::ZERO)
            .await?;
        let agent = response.json()?;
        let config = ConsulRow(&agent["Config"]);
        if !config.field::<bool>("Server")? {
            return Err(
                "the address must be that of a Consul server, because client agents are replaced"
                    .to_owned(),
            );
        }
        let policy = response.default_policy.or_else(|| {
            agent["DebugConfig"]["ACLDefaultPolicy"]
                .as_str()
                .map(str::to_owned)
        });
        let datacenters = self
            .json(ConsulRequest::new("GET", "catalog/datacenters"))
            .await?;

        let debug = &agent["DebugConfig"];
        let limits = ConsulLimits::parse(debug);
        self.budget.grow_to(limits.shares());

        let datacenter: String = config.field("Datacenter")?;
        let primary = config.0["PrimaryDatacenter"]
            .as_str()
            .or(agent["DebugConfig"]["PrimaryDatacenter"].as_str());
        let primary = primary
            .filter(|it| has_acls && !it.is_empty() && !it.eq_ignore_ascii_case(&datacenter));

        Ok(ConsulSurvey {
            primary: primary.map(str::to_owned),
            limits,
            settings: ConsulSettings::parse(debug),
            issues_certificates: debug["AutoEncryptAllowTLS"] == true
                || debug["AutoConfig"]["Authorizer"]["Enabled"] == true,
            token_expires: mover.and_then(|token| token.expires),
            datacenter,
            version: config.field("Version")?,
            default_policy: has_acls
                .then(|| policy.ok_or("Consul does not report its default policy"))
                .transpose()?,
            federated: datacenters.as_array().is_none_or(|all| all.len() > 1),
        })
    }

    /// The only read that has sessions, locks and indexes, and all at one index. Consul writes all of it to disk before
    /// it responds, for which it has `wait`.
    pub(super) async fn snapshot(
        &self,
        keys: KeyImport,
        wait: Duration,
    ) -> Result<ConsulSnapshot, String> {
        let failed = |why: String| format!("GET /v1/snapshot: {why}");
        let request = ConsulRequest::new("GET", "snapshot");
        let mut download = self.download(&request, wait).await.map_err(failed)?;

        let mut feed = Box::new(SnapshotFeed::new(keys));
        let mut part = Vec::new();
        while let Some(bytes) = download.next_bytes::<R>().await.map_err(failed)? {
            part.extend_from_slice(&bytes);
            if part.len() >= SNAPSHOT_PART_BYTES {
                let part = std::mem::take(&mut part);
                feed = decode::<R, _>(move || feed.push(&part).map(|()| feed)).await?;
            }
        }

        drop(download);
        decode::<R, _>(move || feed.push(&part).and_then(|()| feed.finish())).await
    }

    /// Fails if Consul takes no writes from this host. A transaction that only reads meets the same rule.
    pub(super) async fn check_writable(&self) -> Result<(), String> {
        let read = json!([{"KV": {"Verb": "get-tree", "Key": FENCE_POLICY}}]);
        let response = self
            .send(&ConsulRequest::put("txn", &read), Duration::ZERO)
            .await?;

        if response.status == 403 {
            return Err(format!(
                "Consul refuses writes from Muster's leader ({}): add all of Muster's servers to its http_config.allow_write_http_from, \
                 and check its block_endpoints",
                response.error()
            ));
        }
        Ok(())
    }

    /// Reads Consul's whole catalog.
    pub async fn catalog(&self) -> Result<MirrorSide, String> {
        // Members are read last: a node in the catalog that lacks its member would be taken for one that has left.
        let read = async {
            Ok((
                self.json(ConsulRequest::read(CATALOG)).await?,
                self.json(ConsulRequest::new("GET", "agent/members"))
                    .await?,
            ))
        };
        let (nodes, members) = self.unfiltered(read).await?;
        let members = ConsulRow(&members).each(|one| {
            let is_alive = one.field::<u8>("Status")? <= 2;
            // Its node is set aside for the same name.
            let name = one.id("Name", NodeName::parse).ok();
            Ok(name.map(|name| (fold(name.as_str()), (name, is_alive))))
        })?;

        let side = R::spawn_blocking(move || read_catalog(ConsulRow(&nodes))).await;
        Ok(MirrorSide {
            members: members.into_iter().flatten().collect(),
            ..side.map_err(|error| error.to_string())??
        })
    }

    pub(super) async fn queries(&self) -> Result<QueryCopies, String> {
        QueryCopies::parse(
            &self
                .unfiltered(self.json(ConsulRequest::read("query")))
                .await?,
        )
    }

    /// A write that changes nothing, since no key has the index 1. It is applied after all that Consul has queued.
    pub(super) async fn barrier(&self) -> Result<(), String> {
        let request = ConsulRequest::new("PUT", format!("kv/{FENCE_POLICY}")).with("cas", 1);
        self.json(request).await.map(drop)
    }

    /// Sends a write that can be repeated. The inner error says that Consul rejects this row.
    ///
    /// Consul responds with 500 both to an invalid row and without a leader. So a rejection must recur after another
    /// write has succeeded.
    pub(super) async fn write_row(
        &self,
        request: &ConsulRequest,
    ) -> Result<Result<(), String>, String> {
        let first = self.send(request, Duration::ZERO).await?;
        if first.status == 200 {
            return Ok(Ok(()));
        }
        self.barrier().await?;

        let second = self.send(request, Duration::ZERO).await?;
        match second.status {
            200 => Ok(Ok(())),
            _ if second.is_rate_limited() || second.body != first.body => Err(second.error()),
            _ => Ok(Err(second.error())),
        }
    }
}

async fn decode<R: Runtime, T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArchiveError> + Send + 'static,
) -> Result<T, String> {
    let decoded = R::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?;
    decoded.map_err(|error| error.to_string())
}
