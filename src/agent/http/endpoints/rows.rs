//! Shared by the catalog and health endpoints: row filters, and the read.

use super::RequestContext;
use crate::http::reply::{self, HttpReply};
use crate::http::{Backend, QueryAnswer, QueryBackend};
use muster_api::ApiError;
use muster_model::{CheckStatus, NodeName, Preference};
use muster_query::results::{Form, FormSource};
use muster_query::{
    CallerPlace, HealthFilter, InstanceList, Query, ReadMode, ReadOptions, RowFilter, RowShape,
    Rows, SharedRows, sort_by_distance,
};
use muster_runtime::Runtime;
use std::collections::BTreeSet;

/// An answer without its rows: the source of the response headers.
pub(super) struct PreparedAnswer {
    answered: QueryAnswer,
}

impl PreparedAnswer {
    fn split(mut answered: QueryAnswer) -> (SharedRows, PreparedAnswer) {
        (
            std::mem::replace(&mut answered.answer.rows, Rows::Absent.into()),
            PreparedAnswer { answered },
        )
    }

    /// Marks the answer as a blocking query, where Consul would not use streaming either.
    pub(super) fn via_blocking_query(self) -> PreparedAnswer {
        PreparedAnswer {
            answered: QueryAnswer {
                query_backend: QueryBackend::BlockingQuery,
                ..self.answered
            },
        }
    }

    pub(super) fn mark(&self, reply: HttpReply) -> HttpReply {
        reply::mark(reply, &self.answered)
    }
}

/// The `prefer` of a request.
#[derive(Clone)]
pub(super) struct RequestPreference {
    place: CallerPlace,
    preference: Preference,
}

impl RequestPreference {
    /// Drops the instances outside the preferred scope.
    pub(super) fn narrow(&self, rows: &mut SharedRows) {
        if let Rows::Instances(instances) = &**rows
            && let Some(preferred) = self.among(instances, CheckStatus::Warning)
        {
            *rows = Rows::Instances(preferred).into();
        }
    }

    /// See [`InstanceList::preferred`].
    pub(super) fn among(&self, list: &InstanceList, worst: CheckStatus) -> Option<InstanceList> {
        list.preferred(&self.place, self.preference, worst)
    }
}

impl<B: Backend> RequestContext<'_, B> {
    /// `None` without `prefer`, and for another datacenter, which has neither this agent's node nor its zone.
    pub(super) fn preference(&self) -> Result<Option<RequestPreference>, ApiError> {
        let preference = muster_api::health::preference(self.params)?;
        let preference =
            preference.filter(|_| self.asked_datacenter() == *self.backend.datacenter());

        Ok(preference.map(|preference| RequestPreference {
            place: self.settings.place.clone(),
            preference,
        }))
    }

    /// The options of a catalog read. Without an explicit mode, the configuration may allow a stale answer.
    pub(super) fn catalog_options(&self) -> Result<ReadOptions, ApiError> {
        let options = self.read_options()?;
        let mode = match (options.mode, self.settings.discovery_max_stale) {
            (ReadMode::Default, Some(age)) if !self.params.switch("leader") => {
                ReadMode::Stale { max_age: Some(age) }
            }
            (mode, _) => mode,
        };
        Ok(ReadOptions { mode, ..options })
    }

    /// The path segment after the route, or the error `missing`.
    pub(super) fn needed(&self, missing: &'static str) -> Result<String, ApiError> {
        if self.segment.is_empty() {
            Err(ApiError::bad_request(missing))
        } else {
            Ok(self.name().into_owned())
        }
    }

    /// The row filter from `node-meta` and `filter`.
    pub(super) fn choice(&self, subject: RowShape) -> Result<RowFilter, ApiError> {
        let filter = self.params.value("filter").unwrap_or_default();
        subject.check(filter).map_err(|error| {
            ApiError::internal(format!(
                "Failed to create boolean expression evaluator: {error}"
            ))
        })?;
        let mut node_meta: Vec<(String, String)> = Vec::new();
        for pair in self.params.all("node-meta") {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            // The last value of a key wins.
            node_meta.retain(|(earlier, _)| earlier != key);
            node_meta.push((key.to_owned(), value.to_owned()));
        }
        let datacenter = self.asked_datacenter().to_string();
        Ok(RowFilter {
            node_meta,
            filter: filter.to_owned(),
            datacenter,
            ..RowFilter::default()
        })
    }

    /// The same, with `tag`.
    pub(super) fn tagged_choice(&self, subject: RowShape) -> Result<RowFilter, ApiError> {
        Ok(RowFilter {
            tags: self.params.all("tag").map(str::to_owned).collect(),
            ..self.choice(subject)?
        })
    }

    /// The same, with `passing`.
    pub(super) fn healthy_choice(&self) -> Result<RowFilter, ApiError> {
        let health = if muster_api::health::passing(self.params)? {
            HealthFilter::Passing
        } else {
            HealthFilter::Any
        };
        Ok(RowFilter {
            health,
            ..self.tagged_choice(RowShape::Instances)?
        })
    }

    /// Sorts rows by distance if `near` names a node (`_agent` is this one), using any server's coordinates.
    /// Sorting at the agent that received the request keeps cached results independent of the caller.
    pub(super) async fn nearest_first<T>(
        &self,
        rows: &mut [T],
        node: impl Fn(&T) -> &NodeName + Sync,
    ) -> Result<(), ApiError>
    where
        T: Sync + Send,
    {
        let Some(near) = self
            .params
            .value("near")
            .filter(|_| rows.len() > 1 && self.settings.coordinates)
        else {
            return Ok(());
        };
        if near == "_agent" && self.asked_datacenter() != *self.backend.datacenter() {
            return Ok(());
        }
        let from = if near == "_agent" {
            self.backend.node_name().as_str()
        } else {
            near
        };
        let names: BTreeSet<&str> = rows
            .iter()
            .map(|row| node(row).as_str())
            .chain([from])
            .collect();
        let nodes = Some(names.into_iter().map(str::to_owned).collect());
        let options = ReadOptions {
            mode: ReadMode::Stale { max_age: None },
            dc: self.dc(),
            ..ReadOptions::default()
        };
        let answered = Box::pin(self.read(Query::Coordinates { nodes }, options)).await?;
        let Rows::Located(located) = &*answered.answer.rows else {
            return Err(unexpected_response());
        };
        sort_by_distance(rows, from, located, |row| node(row).as_str());
        Ok(())
    }

    /// Reads, and splits the answer into rows and metadata.
    pub(super) async fn ask(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> Result<(SharedRows, PreparedAnswer), ApiError> {
        Ok(PreparedAnswer::split(self.read(query, options).await?))
    }

    /// Reads a list of nodes, instances or checks, sorted by `near`.
    pub(super) async fn ask_list<R: Runtime>(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> Result<(SharedRows, PreparedAnswer), ApiError> {
        let waits = options.min_index > 0;
        let (rows, reported) = PreparedAnswer::split(self.read(query, options).await?);
        let Some(near) = self.params.value("near") else {
            return Ok((rows, reported));
        };
        let identity = rows.identity().filter(|_| waits);
        let sorting = Box::pin(self.sorted(rows));
        let rows = match identity {
            // Watchers woken by the same change share one sort.
            Some(identity) => {
                let form = Form::Sorted(near.to_owned(), self.requester.clone());
                let key = (FormSource::Rows(identity), form);
                Box::pin(self.documents.results.form::<R, _, _>(key, sorting)).await?
            }
            None => sorting.await?.0,
        };
        Ok((rows, reported))
    }

    /// The sorted rows, with their size in bytes.
    async fn sorted(&self, mut rows: SharedRows) -> Result<(SharedRows, usize), ApiError> {
        match &mut *rows {
            Rows::Nodes(nodes) => self.nearest_first(nodes, |node| &node.spec.name).await?,
            Rows::Instances(instances) => {
                let mut sorted = std::mem::take(instances).into_vec();
                self.nearest_first(&mut sorted, |one| &one.node.spec.name)
                    .await?;
                *instances = sorted.into();
            }
            Rows::Checks(checks) => self.nearest_first(checks, |check| check.node()).await?,
            _ => {}
        }
        let bytes = rows.heap_bytes();
        Ok((rows, bytes))
    }
}

/// The error for an answer of the wrong kind.
pub(in crate::http) fn unexpected_response() -> ApiError {
    ApiError::internal("rpc error making call: answer of another kind")
}
