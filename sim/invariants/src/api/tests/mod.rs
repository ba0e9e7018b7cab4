//! Each law accepts a correct history, and rejects one that differs in a single response or entry.

mod claims;
mod limits;
mod migration;

use super::{
    ApiCall, ApiResponse, ApiRun, DNS, DefaultTokens, MILLISECOND, ModelHistory, PRIMARY, SECOND,
    StreamWait, Url, check, check_states,
};
use muster_model::Timestamp;
use muster_state::timers::{Expiry, Timer};
use muster_state::{Command, Stamped, State};
use serde_json::{Value, json};
use sim_record::observation::{Applied, RoleChange};
use sim_record::{
    Crash, Fault, FaultTarget, HostId, ImpairedSpan, Impairment, InjectedFault, Record,
};
use std::sync::Arc;

const SERVER: HostId = HostId(1);
const SECRET: &str = "bbbbbbbb-0000-0000-0000-000000000000";

/// A history of one server, with one event a second.
#[derive(Clone)]
struct Story {
    now: u64,
    state: State,
    record: Record,
    /// The cluster that it migrates from.
    old: Option<Record>,
    calls: Vec<ApiCall>,
    faults: Vec<InjectedFault>,
    has_acls: bool,
    write_rate: Option<f64>,
    state_max_bytes: Option<u64>,
    stream_waits: Vec<StreamWait>,
    has_api_clients: bool,
}

impl Story {
    fn new() -> Story {
        let roles = vec![RoleChange {
            at: 0,
            server: SERVER,
            term: 1,
            last: (0, 0),
        }];
        let record = Record {
            roles,
            states: Some(Vec::new()),
            ..Record::default()
        };
        Story {
            now: 10 * SECOND,
            state: State::default(),
            record,
            calls: Vec::new(),
            faults: Vec::new(),
            old: None,
            has_acls: false,
            write_rate: None,
            state_max_bytes: None,
            stream_waits: Vec::new(),
            has_api_clients: true,
        }
    }

    fn commit(mut self, command: Command) -> Story {
        let (index, at, stamp) = (
            self.record.applied.len() as u64 + 1,
            self.now + MILLISECOND,
            Timestamp::default(),
        );
        let (reply, _) = self.state.apply(
            index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: stamp,
                command: command.clone(),
            },
        );
        let (server, whole) = (SERVER, Some(Arc::new(command)));
        self.record.applied.push(Applied {
            at,
            server,
            process: 0,
            index,
            term: 1,
            command: 0,
            state: None,
            after: None,
            tables: None,
            whole,
            stamp,
            reply,
        });
        self.record
            .states
            .iter_mut()
            .for_each(|states| states.push((server, at, index, self.state.clone())));
        self
    }

    /// A request such as `GET kv/a`, with its status, index and body.
    fn call(
        mut self,
        request: &str,
        body: &Value,
        (status, index, answer): (u16, u64, Value),
    ) -> Story {
        let (method, path) = request.split_once(' ').unwrap();
        let response = Some(Arc::new(ApiResponse {
            status,
            index,
            body: answer,
            ..ApiResponse::default()
        }));
        let (url, body, time) = (
            Url::parse(path),
            body.to_string(),
            self.now..self.now + 5 * MILLISECOND,
        );
        self.calls.push(ApiCall {
            agent: SERVER,
            local_datacenter: PRIMARY,
            process: 0,
            method: method.into(),
            url,
            body,
            time,
            response,
            known: None,
            is_on_old_connection: false,
            had_spare_segments: true,
        });
        self.pause(1)
    }

    fn read(self, path: &str, status: u16, index: u64, answer: Value) -> Story {
        self.call(
            &format!("GET {path}"),
            &Value::Null,
            (status, index, answer),
        )
    }

    /// A write that is committed and acknowledged.
    fn write(self, request: &str, body: Value) -> Story {
        let mut story = self.call(request, &body, (200, 0, json!(true)));
        story.now -= SECOND;
        let command = super::commands::command_of(story.calls.last().unwrap()).unwrap();
        story.commit(command).pause(1)
    }

    fn pause(mut self, seconds: u64) -> Story {
        self.now += seconds * SECOND;
        self
    }

    fn with_fault(mut self, fault: Fault, seconds: u64) -> Story {
        let what = match fault {
            Fault::Crash(FaultTarget::At(host), _) => Impairment::Down(host),
            Fault::Freeze(FaultTarget::At(host)) => Impairment::Paused(host),
            _ => Impairment::Lossy,
        };
        let time = self.now..self.now + seconds * SECOND;
        self.record.impairments.push(ImpairedSpan { what, time });

        self.faults.push(InjectedFault {
            hosts: fault.hosts(None),
            fault,
            from: self.now,
            to: Some(self.now + seconds * SECOND),
        });
        self
    }

    fn violated(self) -> Vec<&'static str> {
        let tokens = self.has_acls.then(|| DefaultTokens {
            http: "admin".into(),
            dns: "admin".into(),
        });
        let datacenters = [(PRIMARY.to_owned(), ModelHistory::of(&self.record))].into();
        let mut run = ApiRun {
            calls: self.calls,
            other_writes: Vec::new(),
            names: self.record.names.clone(),
            datacenters,
            faults: self.faults,
            availability: crate::Availability::of(&self.record),
            tokens,
            operator_removals: Vec::new(),
            has_api_clients: self.has_api_clients,
            stream_waits: self.stream_waits,
            state_max_bytes: self.state_max_bytes,
            session_ttl_multiplier: 2.0,
            has_single_expiries: false,
            round_trip: 0,
            write_rate: self.write_rate,
            denies_in_outage: false,
            wall_at_start: Timestamp::default(),
            end: self.now,
        };
        let found = [
            check(&mut run, self.old.as_ref()),
            check_states(&self.record, &run.datacenters[PRIMARY]),
        ]
        .concat();
        let mut ids: Vec<_> = found
            .iter()
            .map(|violation| violation.id.split('-').next().unwrap())
            .collect();
        ids.dedup();
        ids
    }
}

const NONE: [&str; 0] = [];

fn entry(value: &str, modified: u64) -> Value {
    json!([{"Key": "a", "Value": value, "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": modified}])
}

fn written_twice() -> Story {
    Story::new()
        .write("PUT kv/a", json!(1))
        .write("PUT kv/a", json!(2))
}

#[test]
fn an_old_value_is_allowed_only_for_a_stale_read_and_not_for_long() {
    assert_eq!(
        written_twice()
            .read("kv/a", 200, 2, entry("Mg==", 2))
            .violated(),
        NONE
    );
    assert_eq!(
        written_twice()
            .read("kv/a", 200, 1, entry("MQ==", 1))
            .violated(),
        ["Q1"]
    );
    assert_eq!(
        written_twice()
            .read("kv/a?stale", 200, 1, entry("MQ==", 1))
            .violated(),
        NONE
    );
    assert_eq!(
        written_twice()
            .pause(3)
            .read("kv/a?stale", 200, 1, entry("MQ==", 1))
            .violated(),
        ["Q1"]
    );
}

#[test]
fn a_server_error_needs_a_fault() {
    let failed = |story: Story| story.read("kv/a", 500, 0, Value::Null).violated();
    assert_eq!(failed(written_twice()), ["Q1"]);
    assert_eq!(failed(written_twice().with_fault(Fault::Loss(9), 1)), NONE);
}

#[test]
fn an_index_must_date_its_rows_and_never_goes_back() {
    assert_eq!(
        written_twice()
            .read("kv/a", 200, 1, entry("Mg==", 2))
            .violated(),
        ["Q2"]
    );
    assert_eq!(
        written_twice()
            .read("kv/a", 200, 3, entry("Mg==", 2))
            .violated(),
        ["Q2"]
    );
    assert_eq!(
        written_twice()
            .read("kv/b", 404, 2, Value::Null)
            .read("kv/b", 404, 1, Value::Null)
            .violated(),
        ["Q3"]
    );
}

#[test]
fn a_blocking_query_may_not_sleep_through_a_change() {
    let returning_after = |millis: u64| {
        let mut story = written_twice().read("kv/a?index=1", 200, 2, entry("Mg==", 2));
        let changed = story.record.applied[1].at;
        let known = Some(Arc::new(ApiResponse {
            status: 200,
            index: 1,
            body: entry("MQ==", 1),
            ..ApiResponse::default()
        }));
        let call = story.calls.last_mut().unwrap();
        (call.time, call.known) = (changed - SECOND / 2..changed + millis * MILLISECOND, known);
        story.violated()
    };
    assert_eq!(
        (returning_after(20), returning_after(900)),
        (NONE.to_vec(), vec!["Q4"])
    );
}

#[test]
fn an_acknowledged_write_is_in_the_log_once() {
    assert_eq!(
        written_twice()
            .call("PUT kv/a", &json!(3), (200, 0, json!(true)))
            .violated(),
        ["Q5"]
    );
    assert_eq!(
        written_twice()
            .call("PUT kv/a?cas=1", &json!(3), (200, 0, json!(false)))
            .violated(),
        NONE
    );
    let story = written_twice();
    let repeated = Command::clone(story.record.applied[0].whole.as_ref().unwrap());
    assert_eq!(story.commit(repeated).violated(), ["Q5"]);
}

#[test]
fn a_token_has_the_permissions_of_its_current_policy() {
    let ids = muster_state::acl::TokenIds {
        accessor: muster_model::AclId::from_u128(9),
        secret: muster_model::Secret::new("admin"),
    };
    let policy = |level: &str| json!({"Name": "p", "Rules": json!({"key_prefix": {"a": {"policy": level}}}).to_string()});
    let token = json!({"AccessorID": SECRET.replace('b', "a"), "SecretID": SECRET, "Policies": [{"Name": "p"}]});
    let with = |level: &str| {
        let story = Story {
            has_acls: true,
            ..Story::new()
        }
        .commit(Command::Acl(muster_state::acl::AclCommand::Initialize(
            Some(ids.clone()),
        )));
        story
            .pause(1)
            .write("PUT acl/policy", policy(level))
            .write("PUT acl/token", token.clone())
    };
    let put = format!("PUT kv/a?token={SECRET}");
    assert_eq!(with("write").write(&put, json!(1)).violated(), NONE);
    assert_eq!(with("read").write(&put, json!(1)).violated(), ["Q6"]);
    assert_eq!(
        with("write")
            .call(&put, &json!(1), (403, 0, Value::Null))
            .violated(),
        ["Q6"]
    );
    assert_eq!(
        with("deny")
            .read(&format!("kv/a?token={SECRET}"), 404, 1, Value::Null)
            .violated(),
        ["Q1"]
    );
}

#[test]
fn a_state_that_differs_from_the_model_is_found_without_a_read() {
    let mut story = written_twice();
    let states = story.record.states.as_mut().unwrap();
    states[1].3 = states[0].3.clone();
    assert_eq!(story.violated(), ["Q7"]);
}

#[test]
fn dns_serves_exactly_the_instances_that_are_not_critical() {
    let resolved = |status: &str, records: Value| {
        let check = json!({"CheckID": "c", "Name": "c", "Status": status});
        let instance = json!({"Node": "e1", "Address": "192.0.2.1", "Service": {"ID": "s", "Service": "web", "Port": 8}, "Checks": [check]});
        let story = Story::new()
            .write("PUT catalog/register", instance)
            .pause(3);
        story
            .call(
                &format!("{DNS} web.service.consul"),
                &Value::Null,
                (0, 0, records),
            )
            .violated()
    };
    assert_eq!(resolved("warning", json!(["192.0.2.1:8"])), NONE);
    assert_eq!(resolved("warning", json!([])), ["Q1"]);
    assert_eq!(resolved("critical", json!(["192.0.2.1:8"])), ["Q1"]);
}

#[test]
fn a_reverse_lookup_names_the_node_at_the_address() {
    let story = Story::new()
        .write(
            "PUT catalog/register",
            json!({"Node": "e1", "Address": "192.0.2.1"}),
        )
        .pause(3);
    let resolved = |last: u8| {
        story.clone().call(
            &format!("{DNS} {last}.2.0.192.in-addr.arpa"),
            &Value::Null,
            (0, 0, json!(["e1.node.dc1.consul"])),
        )
    };
    assert_eq!(resolved(1).violated(), NONE);
    assert_eq!(resolved(2).violated(), ["Q1"]);
}

#[test]
fn a_deregistered_service_does_not_come_back() {
    let done = || (200, 0, Value::Null);
    let story = Story::new().with_fault(Fault::Crash(FaultTarget::At(SERVER), Crash::Power), 1);
    let story = story.call(
        "PUT agent/service/register",
        &json!({"ID": "l0", "Name": "web", "Port": 8}),
        done(),
    );
    let story = story
        .call("PUT agent/service/deregister/l0", &Value::Null, done())
        .pause(3);
    assert_eq!(
        story
            .clone()
            .read("agent/services", 200, 0, json!({}))
            .violated(),
        NONE
    );
    assert_eq!(
        story
            .read("agent/services", 200, 0, json!({"l0": {"Port": 8}}))
            .violated(),
        ["Q9"]
    );
}

#[test]
fn a_member_fails_in_the_catalog_if_and_only_if_it_is_down() {
    let member = |status: &str| json!({"Node": "n2", "Address": "10.0.0.2", "Checks": [{"CheckID": "serfHealth", "Name": "s", "Status": status}]});
    let alive = || Story::new().write("PUT catalog/register", member("passing"));
    let dead = || {
        alive()
            .with_fault(Fault::Crash(FaultTarget::At(HostId(2)), Crash::Power), 40)
            .pause(9)
    };
    assert_eq!(
        dead()
            .write("PUT catalog/register", member("critical"))
            .pause(40)
            .violated(),
        NONE
    );
    assert_eq!(dead().pause(40).violated(), ["Q10"]);
    assert_eq!(
        alive()
            .write("PUT catalog/register", member("critical"))
            .violated(),
        ["Q10"]
    );
}

#[test]
fn a_ttl_ends_on_time_and_not_while_the_leader_is_frozen() {
    let expired_after = |story: Story, seconds: u64| {
        let expiry = Expiry {
            timer: Timer::Key("a".into()),
            since: 1,
        };
        story
            .pause(seconds - 1)
            .commit(Command::Expire(vec![expiry]))
            .violated()
    };
    let written = || Story::new().write("PUT kv/a?ttl=5s", json!(1));
    assert_eq!(
        [3, 5, 9].map(|seconds| expired_after(written(), seconds)),
        [vec!["Q11"], vec![], vec!["Q11"]]
    );
    assert_eq!(
        expired_after(
            written().with_fault(Fault::Freeze(FaultTarget::At(SERVER)), 4),
            5
        ),
        ["Q11"]
    );
}

#[test]
fn a_token_cannot_delete_itself() {
    let ids = muster_state::acl::TokenIds {
        accessor: muster_model::AclId::from_u128(9),
        secret: muster_model::Secret::new("admin"),
    };
    let accessor = SECRET.replace('b', "a");
    let policies = json!([{"Name": "global-management"}]);
    let token = json!({"AccessorID": accessor, "SecretID": SECRET, "Policies": policies});
    let story = Story {
        has_acls: true,
        ..Story::new()
    };
    let initialize = muster_state::acl::AclCommand::Initialize(Some(ids));
    let story = story.commit(Command::Acl(initialize)).pause(1);
    let story = story.write("PUT acl/token", token);

    let by_admin = format!("DELETE acl/token/{accessor}");
    let by_itself = format!("{by_admin}?token={SECRET}");
    let done = |request| story.clone().write(request, Value::Null).violated();
    let refused = |request| {
        let story = story.clone();
        story
            .call(request, &Value::Null, (500, 0, Value::Null))
            .violated()
    };

    assert_eq!(done(&by_admin), NONE);
    assert_eq!(refused(&by_admin), ["Q5"]);
    assert_eq!(done(&by_itself), ["Q6"]);
    assert_eq!(refused(&by_itself), NONE);
}

#[test]
fn a_requested_renewal_extends_a_ttl_from_its_arrival_at_the_leader() {
    let is_late = |is_requested: bool, arrives_after: u64| {
        let timer = Timer::Key("a".into());
        let mut story = Story::new().write("PUT kv/a?ttl=60s", json!(1));

        let arrival = story.now + arrives_after * SECOND;
        story.record.renewals.push((arrival, timer.clone()));
        if is_requested {
            story = story.call("PUT kv/a?ttl-refresh", &Value::Null, (200, 0, json!(true)));
        }

        let expiry = Command::Expire(vec![Expiry { timer, since: 1 }]);
        story.pause(90).commit(expiry).violated().contains(&"Q11")
    };

    assert!(!is_late(true, 30));
    assert!(is_late(true, 0));
    assert!(is_late(false, 30));
}

#[test]
fn a_rejected_write_needs_an_empty_bucket_and_has_no_entry() {
    let rejected = |write_rate, is_committed: bool| {
        let mut story = written_twice().write("PUT kv/a", json!(3));
        story.write_rate = write_rate;
        story.calls.last_mut().unwrap().response = Some(Arc::new(ApiResponse {
            status: 503,
            is_rejected: true,
            ..ApiResponse::default()
        }));
        if !is_committed {
            story.record.applied.pop();
            story.record.states = None;
        }
        story.violated()
    };

    assert_eq!(rejected(Some(0.1), false), NONE);
    assert_eq!(rejected(Some(100.0), false), ["Q5"]);
    assert_eq!(rejected(None, false), ["Q5"]);
    assert_eq!(rejected(Some(0.1), true), ["Q14"]);
}

#[test]
fn a_reported_age_is_checked_while_the_server_lags() {
    let old_value = |reported_seconds: u64| {
        let lagging = |story: &Story| ImpairedSpan {
            what: Impairment::Degraded(SERVER),
            time: story.now..story.now + 60 * SECOND,
        };
        let story = Story::new().write("PUT kv/a", json!(1));
        let span = lagging(&story);

        let story = story.write("PUT kv/a", json!(2)).pause(4);
        let mut story = story.read("kv/a?stale", 200, 1, entry("MQ==", 1));
        story.record.impairments.push(span);

        let response = story.calls.last_mut().unwrap().response.as_mut().unwrap();
        Arc::make_mut(response).staleness = Some(reported_seconds * SECOND);
        story.violated()
    };

    assert_eq!(old_value(5), NONE);
    assert_eq!(old_value(0), ["Q1"]);
}
