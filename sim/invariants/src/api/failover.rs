//! The results that a prepared query may have: local instances, or else those of the first datacenter that has any. One
//! that follows a lock has those on the holder's node.

use super::answers::{ModelInstance, rendered, selected};
use super::pattern::ModelResponse;
use super::{ApiCall, ApiRun, DNS};
use crate::availability::STARTUP;
use crate::state_model::Permissions;
use muster_state::queries::ServiceQuery;
use serde_json::{Value, json};

/// A result: an error status, or a datacenter with its instances as `show` gives them.
pub(super) type Executed = Result<(String, Vec<Value>), u16>;

type Show = fn(ModelInstance<'_>) -> Value;

/// The responses to `GET /v1/query/NAME/execute`.
pub(super) fn responses<'a>(
    run: &'a ApiRun,
    call: &'a ApiCall,
) -> impl Iterator<Item = ModelResponse> {
    let response = |executed: Executed| match executed {
        Ok((_, nodes)) if nodes.is_empty() => ModelResponse::ok(json!({"Nodes": null})),
        Ok((datacenter, nodes)) => {
            ModelResponse::ok(json!({"Datacenter": datacenter, "Nodes": nodes}))
        }
        Err(status) => ModelResponse::status(status),
    };
    results(run, call, call.url.segments()[1], |instance| {
        instance.health()
    })
    .map(response)
}

/// Every result that the query called `name` may have had during `call`. The few newest states nearly always explain a
/// response, so they come first.
pub(super) fn results<'a>(
    run: &'a ApiRun,
    call: &'a ApiCall,
    name: &'a str,
    show: Show,
) -> impl Iterator<Item = Executed> {
    [3, usize::MAX]
        .into_iter()
        .flat_map(move |depth| results_within(run, call, name, show, depth))
}

fn results_within(
    run: &ApiRun,
    call: &ApiCall,
    name: &str,
    show: Show,
    depth: usize,
) -> Vec<Executed> {
    let mut found = results_by_lock(run, call, name, show, depth);
    let mut queries: Vec<_> = run
        .states(call, call.datacenter())
        .take(depth)
        .map(|moment| moment.model.find_query(name).map(|(_, row)| &row.spec))
        .collect();
    queries.dedup();
    let callers = run.permissions_of(call);
    found.extend(callers.contains(&None).then_some(Err(403)));
    for query in queries
        .into_iter()
        .filter(|_| callers.iter().any(Option::is_some))
    {
        let Some(query) = query.map(|spec| rendered(spec, name)) else {
            found.push(Err(404));
            continue;
        };
        if query.lock().is_some() {
            continue;
        }

        let secret = Some(&*query.token)
            .filter(|token| !token.is_empty())
            .or(run.secret_of(call));
        found.extend(
            run.permissions(call, secret, call.datacenter())
                .contains(&None)
                .then_some(Err(403)),
        );
        QueryExecution {
            run,
            call,
            query: &query.service,
            secret,
            show,
            depth,
            found: &mut found,
            has_evidence: true,
        }
        .fail_over();
    }
    found
}

/// The definition, the holder and the instances are those of one state, which is current whatever the request's mode.
fn results_by_lock(
    run: &ApiRun,
    call: &ApiCall,
    name: &str,
    show: Show,
    depth: usize,
) -> Vec<Executed> {
    let datacenter = call.datacenter();
    let history = run.datacenters.get(datacenter);
    let current = history.map_or(&[][..], |it| it.during(call.time.clone()));

    let mut found = Vec::new();
    for model in current.iter().rev().take(depth).map(|it| &it.model) {
        let Some((_, row)) = model.find_query(name) else {
            continue;
        };
        let query = rendered(&row.spec, name);
        let Some(key) = query.lock() else {
            continue;
        };

        let own_token = Some(&*query.token).filter(|token| !token.is_empty());
        let holder = model.holder_node(key);
        let is_on_holder = |it: &ModelInstance<'_>| {
            holder.is_some_and(|node| node.as_str().eq_ignore_ascii_case(it.node.name()))
        };

        for may in run.permissions(call, own_token.or(run.secret_of(call)), datacenter) {
            let Some(may) = may.filter(|may| may.reads("key", key)) else {
                found.push(Err(403));
                continue;
            };
            let instances = selected(model, &may, &query.service).into_iter();
            let shown = instances.filter(is_on_holder).map(show).collect();
            found.push(Ok((datacenter.to_owned(), shown)));
        }
    }
    found
}

struct QueryExecution<'a> {
    run: &'a ApiRun,
    call: &'a ApiCall,
    query: &'a ServiceQuery,
    secret: Option<&'a str>,
    show: Show,
    /// How many states to consider.
    depth: usize,
    found: &'a mut Vec<Executed>,
    /// Whether each datacenter so far may have had no instance.
    has_evidence: bool,
}

impl QueryExecution<'_> {
    fn fail_over(&mut self) {
        let (run, home) = (self.run, self.call.datacenter());
        if !self.may_pass(home) {
            return;
        }
        // dc3 is farther away than dc2, but a fault may distort the measured round trips.
        let mut orders = vec![["dc2", "dc3"]];
        orders.extend(
            (run.faults
                .iter()
                .any(|fault| fault.disturbs(0, self.call.time.end))
                || !run.is_timed(self.call))
            .then_some(["dc3", "dc2"]),
        );
        for nearest in orders {
            let names = nearest
                .into_iter()
                .take(self.query.nearest_n as usize)
                .chain(self.query.datacenters.iter().map(String::as_str));
            self.has_evidence = true;
            let is_empty = names
                .filter(|name| *name != home && run.datacenters.contains_key(*name))
                .all(|name| self.may_pass(name));
            // A resolver caches an empty answer, so DNS gives one only if every datacenter has responded.
            if is_empty && (self.has_evidence || self.call.method != DNS) {
                self.found.push(Ok((home.to_owned(), Vec::new())));
            }
        }
    }

    /// Adds the results of a datacenter. Returns whether it may have had no instance, or may not have responded.
    fn may_pass(&mut self, datacenter: &str) -> bool {
        let QueryExecution { run, call, .. } = *self;
        let is_local = datacenter == call.datacenter();
        let permissions = run.permissions(call, self.secret, datacenter);
        let is_denied = permissions.contains(&None);
        let may_be_silent = !is_local && !run.is_timed_during(call, datacenter, &call.time);
        // At first the datacenters do not know each other.
        let mut may_be_empty =
            !is_local && (is_denied || run.lagging(call, datacenter).start < STARTUP);
        let mut states: Vec<_> = run
            .states(call, datacenter)
            .take(self.depth)
            .map(|moment| &moment.model)
            .collect();
        states.dedup_by(|one, other| one.versions == other.versions);
        for (model, may) in states.iter().flat_map(|model| {
            permissions
                .iter()
                .flatten()
                .map(move |may: &Permissions| (model, may))
        }) {
            let instances: Vec<Value> = selected(model, may, self.query)
                .into_iter()
                .map(self.show)
                .collect();
            may_be_empty |= instances.is_empty();
            self.found
                .extend((!instances.is_empty()).then(|| Ok((datacenter.to_owned(), instances))));
        }
        self.has_evidence &= may_be_empty;
        may_be_empty || may_be_silent
    }
}
