//! The laws on made-up evidence. Times are in milliseconds.

use super::report::DiscoveryLaw::{
    self, DnsResponds, HiddenInDns, HiddenOverHttp, Indexes, KeyChanges, ListedInDns,
    ListedOverHttp, ServiceChanges,
};
use super::{DiscoveryBounds, DiscoveryReport, judge};
use crate::live::discovery::evidence::{
    DiscoveryEvidence, LeaderProbe, ProbeOutcome, ProbedAgent, ReportingInstance, SightedBy,
    SightedRow, Sighting, TtlUpdate, WatchedResult, WatcherRole,
};
use muster_checker::{Index, Nanos, Verdict};
use std::ops::Range;
use std::time::Duration;

const MS: Nanos = 1_000_000;
const END: u64 = 60_000;
const BOUNDS: DiscoveryBounds = DiscoveryBounds {
    notify: Duration::from_secs(5),
    hide: Duration::from_secs(1),
    resync: Duration::from_secs(2),
    show: Duration::from_secs(15),
};

const KEY: WatchedResult = WatchedResult::Key(0);
const READ: SightedBy = SightedBy::Read;
const DNS: SightedBy = SightedBy::Dns;
const WATCHER: SightedBy = SightedBy::Watcher(0);

/// The agent of the watcher and of the instance.
const OWNER: usize = 0;
/// The agent of the other readers.
const READER: usize = 1;

/// Two agents that serve for a minute.
struct MadeUpRun(DiscoveryEvidence);

impl MadeUpRun {
    fn new() -> MadeUpRun {
        let probe = |at: u64| LeaderProbe {
            sent: at * MS,
            returned: (at + 1) * MS,
            outcome: ProbeOutcome::Served,
        };
        let agent = |name: &str| ProbedAgent {
            name: name.into(),
            has_dns: false,
            probes: (0..END).step_by(200).map(probe).collect(),
        };

        MadeUpRun(DiscoveryEvidence {
            agents: vec![agent("s1"), agent("s2")],
            ..DiscoveryEvidence::default()
        })
    }

    /// Its watcher has had the key's first value since 0.1 s, and a reader sees the second at 10 s.
    fn with_change() -> MadeUpRun {
        let mut run = MadeUpRun::new();
        run.0.watchers.push(WatcherRole {
            agent: OWNER,
            result: KEY,
            is_stale: false,
        });
        run.key(WATCHER, 100, 5, Some(5))
            .key(READ, 10_000, 7, Some(7))
    }

    /// Its instance has a heartbeat twice a second in each of these periods, passing or not.
    fn with_instance(ttl_secs: u64, periods: &[(Range<u64>, bool)]) -> MadeUpRun {
        let updates = periods.iter().flat_map(|(period, is_passing)| {
            period.clone().step_by(500).map(|at| TtlUpdate {
                sent: at * MS,
                returned: (at + 1) * MS,
                is_passing: *is_passing,
                is_acknowledged: true,
            })
        });

        let mut run = MadeUpRun::new();
        run.0.instances.push(ReportingInstance {
            agent: OWNER,
            ttl: Duration::from_secs(ttl_secs),
            updates: updates.collect(),
        });
        run
    }

    fn with_steady_instance() -> MadeUpRun {
        MadeUpRun::with_instance(60, &[(0..END, true)])
    }

    /// It reports a failure from 10 s to 30 s.
    fn with_failing_instance() -> MadeUpRun {
        MadeUpRun::with_instance(
            60,
            &[
                (0..10_000, true),
                (10_000..30_000, false),
                (30_000..END, true),
            ],
        )
    }

    fn outage(mut self, agent: usize, period: Range<u64>, outcome: ProbeOutcome) -> MadeUpRun {
        let probes = self.0.agents[agent].probes.iter_mut();
        probes
            .filter(|probe| period.contains(&(probe.sent / MS)))
            .for_each(|probe| probe.outcome = outcome);
        self
    }

    /// No probe of the agent ends in this period.
    fn stall(mut self, agent: usize, period: Range<u64>) -> MadeUpRun {
        self.0.agents[agent]
            .probes
            .retain(|probe| !period.contains(&(probe.sent / MS)));
        self
    }

    fn unacknowledged(mut self, period: Range<u64>) -> MadeUpRun {
        let updates = self.0.instances[0].updates.iter_mut();
        updates
            .filter(|update| period.contains(&(update.sent / MS)))
            .for_each(|update| update.is_acknowledged = false);
        self
    }

    fn sighting(
        mut self,
        by: SightedBy,
        result: WatchedResult,
        time: Range<u64>,
        index: Index,
        rows: Vec<SightedRow>,
    ) -> MadeUpRun {
        self.0.sightings.push(Sighting {
            agent: if by == WATCHER { OWNER } else { READER },
            by,
            result,
            sent: time.start * MS,
            returned: time.end * MS,
            index,
            rows,
        });
        self.0.sightings.sort_by_key(|sighting| sighting.returned);
        self
    }

    /// A response with the value that was written at `modify`, or without the key.
    fn key(self, by: SightedBy, at: u64, index: Index, modify: Option<Index>) -> MadeUpRun {
        let row = modify.map(|modify| SightedRow {
            number: 0,
            modify,
            value: modify.to_string().into(),
        });
        self.sighting(by, KEY, at - 1..at, index, Vec::from_iter(row))
    }

    fn service(self, by: SightedBy, time: Range<u64>, is_listed: bool) -> MadeUpRun {
        let rows = Vec::from_iter(is_listed.then(|| SightedRow::instance(0)));
        self.sighting(by, WatchedResult::Service, time.clone(), time.end, rows)
    }

    fn listed(self, by: SightedBy, at: u64) -> MadeUpRun {
        self.service(by, at..at + 1, true)
    }

    fn hidden(self, by: SightedBy, at: u64) -> MadeUpRun {
        self.service(by, at..at + 1, false)
    }

    fn report(&self) -> DiscoveryReport {
        judge(&self.0, BOUNDS)
    }

    /// How often the law applied, and how often it was broken.
    fn counts(&self, law: DiscoveryLaw) -> (u64, u64) {
        let report = self.report();
        let findings = report.laws.iter().find(|it| it.law == law).unwrap();
        (findings.checked, findings.violations)
    }
}

const HELD: (u64, u64) = (1, 0);
const BROKEN: (u64, u64) = (1, 1);
const NOT_JUDGED: (u64, u64) = (0, 0);

#[test]
fn a_watcher_must_have_a_change_within_the_bound() {
    let arrives = |at| MadeUpRun::with_change().key(WATCHER, at, 7, Some(7));

    assert_eq!(arrives(9_990).counts(KeyChanges), HELD);
    assert_eq!(arrives(15_000).counts(KeyChanges), HELD);
    assert_eq!(arrives(15_001).counts(KeyChanges), BROKEN);
    assert_eq!(MadeUpRun::with_change().counts(KeyChanges), BROKEN);
}

#[test]
fn a_response_with_the_old_state_is_no_notification() {
    let run = MadeUpRun::with_change().key(WATCHER, 12_000, 5, Some(5));
    assert_eq!(run.counts(KeyChanges), BROKEN);
}

#[test]
fn changes_may_be_coalesced_or_undone() {
    let coalesced = MadeUpRun::with_change().key(WATCHER, 11_000, 9, Some(9));
    assert_eq!(coalesced.counts(KeyChanges), (2, 0));

    let mut run = MadeUpRun::new();
    run.0.watchers = MadeUpRun::with_change().0.watchers;
    let undone = run
        .key(WATCHER, 100, 5, None)
        .key(READ, 10_000, 7, Some(7))
        .key(READ, 10_100, 8, None);
    assert_eq!(undone.counts(KeyChanges), NOT_JUDGED);
}

#[test]
fn a_watcher_that_hangs_is_one_violation() {
    let run = MadeUpRun::with_change()
        .key(READ, 11_000, 8, Some(8))
        .key(READ, 12_000, 9, None);
    assert_eq!(run.counts(KeyChanges), BROKEN);
}

#[test]
fn a_watchers_deadline_begins_again_after_an_outage_of_its_own_agent() {
    let arrives = |at, agent| {
        let run = MadeUpRun::with_change().outage(agent, 12_000..20_000, ProbeOutcome::Failed);
        run.key(WATCHER, at, 7, Some(7)).counts(KeyChanges)
    };
    assert_eq!(arrives(25_000, OWNER), HELD);
    assert_eq!(arrives(25_100, OWNER), BROKEN);
    assert_eq!(arrives(25_000, READER), BROKEN);

    let never_back = MadeUpRun::with_change().outage(OWNER, 12_000..END, ProbeOutcome::Refused);
    assert_eq!(never_back.counts(KeyChanges), NOT_JUDGED);
}

#[test]
fn a_watcher_of_the_service_is_judged_like_one_of_a_key() {
    let mut run = MadeUpRun::new().listed(WATCHER, 100).hidden(READ, 10_000);
    run.0.watchers.push(WatcherRole {
        agent: OWNER,
        result: WatchedResult::Service,
        is_stale: false,
    });

    assert_eq!(run.counts(ServiceChanges), BROKEN);
    assert_eq!(run.hidden(WATCHER, 11_000).counts(ServiceChanges), HELD);
}

#[test]
fn a_body_is_the_result_as_of_its_index() {
    let violations = |index, modify| {
        MadeUpRun::with_change()
            .key(WATCHER, 10_001, index, modify)
            .counts(Indexes)
            .1
    };

    assert_eq!(violations(7, Some(7)), 0);
    assert_eq!(violations(6, Some(5)), 0);
    assert_eq!(violations(8, Some(7)), 0);
    assert_eq!(violations(7, None), 1, "another body at the same index");
    assert_eq!(violations(8, Some(5)), 1, "it lacks the write at 7");
    assert_eq!(violations(8, Some(9)), 1, "a row from after the index");
}

#[test]
fn a_failed_instance_must_be_hidden_within_the_bound() {
    for (by, law) in [(READ, HiddenOverHttp), (DNS, HiddenInDns)] {
        let run = MadeUpRun::with_failing_instance;

        assert_eq!(run().listed(by, 10_900).counts(law), NOT_JUDGED);
        assert_eq!(
            run().listed(by, 10_900).hidden(by, 11_100).counts(law),
            HELD
        );
        assert_eq!(run().listed(by, 11_100).counts(law), BROKEN);
        assert_eq!(
            run().hidden(by, 11_100).listed(by, 29_000).counts(law),
            BROKEN
        );
    }
}

#[test]
fn a_response_that_overlaps_a_change_of_status_is_not_judged() {
    for time in [10_500..12_000, 29_000..30_001] {
        let run = MadeUpRun::with_failing_instance().service(READ, time, true);
        assert_eq!(run.counts(HiddenOverHttp), NOT_JUDGED);
    }

    let run = MadeUpRun::with_instance(60, &[(0..30_000, true), (30_000..END, false)]);
    assert_eq!(
        run.service(READ, 29_000..30_001, false)
            .counts(ListedOverHttp),
        NOT_JUDGED
    );
}

#[test]
fn an_update_without_a_response_leaves_the_status_open() {
    let unsure = || MadeUpRun::with_failing_instance().unacknowledged(10_000..31_000);

    assert_eq!(
        unsure().listed(READ, 20_000).counts(HiddenOverHttp),
        NOT_JUDGED
    );
    assert_eq!(
        unsure().hidden(READ, 20_000).counts(ListedOverHttp),
        NOT_JUDGED
    );
    assert_eq!(
        unsure().hidden(READ, 45_500).counts(ListedOverHttp),
        NOT_JUDGED
    );
    assert_eq!(unsure().hidden(READ, 46_500).counts(ListedOverHttp), BROKEN);
}

#[test]
fn a_silent_instance_has_its_ttl_and_the_bound() {
    let run = || MadeUpRun::with_instance(2, &[(0..20_001, true)]);

    assert_eq!(run().hidden(READ, 21_900).counts(ListedOverHttp), BROKEN);
    assert_eq!(
        run().hidden(READ, 22_100).counts(ListedOverHttp),
        NOT_JUDGED
    );
    assert_eq!(
        run().listed(READ, 22_900).counts(HiddenOverHttp),
        NOT_JUDGED
    );
    assert_eq!(run().listed(READ, 23_100).counts(HiddenOverHttp), BROKEN);

    let restarted = || run().outage(OWNER, 21_000..25_000, ProbeOutcome::Refused);
    assert_eq!(
        restarted().listed(READ, 27_900).counts(HiddenOverHttp),
        NOT_JUDGED
    );
    assert_eq!(
        restarted().listed(READ, 28_100).counts(HiddenOverHttp),
        BROKEN
    );
}

#[test]
fn a_failure_is_judged_only_while_its_agent_reaches_a_leader() {
    let stalled = || MadeUpRun::with_failing_instance().stall(OWNER, 9_000..20_000);
    assert_eq!(
        stalled().listed(READ, 20_900).counts(HiddenOverHttp),
        NOT_JUDGED
    );
    assert_eq!(
        stalled().listed(READ, 21_100).counts(HiddenOverHttp),
        BROKEN
    );
}

#[test]
fn an_agent_whose_requests_have_failed_has_time_to_sync_again() {
    let run =
        || MadeUpRun::with_failing_instance().outage(OWNER, 9_000..20_000, ProbeOutcome::Failed);

    assert_eq!(
        run().listed(READ, 21_900).counts(HiddenOverHttp),
        NOT_JUDGED
    );
    assert_eq!(run().listed(READ, 22_100).counts(HiddenOverHttp), BROKEN);
}

#[test]
fn dns_of_an_agent_that_is_cut_off_may_be_stale() {
    let run =
        || MadeUpRun::with_failing_instance().outage(READER, 9_000..20_000, ProbeOutcome::Failed);

    assert_eq!(run().listed(DNS, 20_900).counts(HiddenInDns), NOT_JUDGED);
    assert_eq!(run().listed(DNS, 21_100).counts(HiddenInDns), BROKEN);
    assert_eq!(run().listed(READ, 15_000).counts(HiddenOverHttp), BROKEN);
}

#[test]
fn a_healthy_instance_must_be_listed() {
    for (by, law) in [(READ, ListedOverHttp), (DNS, ListedInDns)] {
        let run = MadeUpRun::with_steady_instance;

        assert_eq!(run().hidden(by, 14_900).counts(law), NOT_JUDGED);
        assert_eq!(run().listed(by, 15_100).counts(law), HELD);
        assert_eq!(
            run().hidden(by, 20_000).hidden(by, 21_000).counts(law),
            (2, 1)
        );
    }
}

#[test]
fn an_election_is_no_excuse_to_hide_an_instance() {
    let run = MadeUpRun::with_steady_instance().outage(OWNER, 20_000..22_000, ProbeOutcome::Failed);
    assert_eq!(run.hidden(READ, 21_900).counts(ListedOverHttp), BROKEN);
}

#[test]
fn a_new_leader_ends_an_outage_but_restarts_the_deadlines() {
    let elected = |run: MadeUpRun| {
        let run = run.outage(OWNER, 20_000..22_600, ProbeOutcome::Failed);
        run.outage(OWNER, 22_600..23_000, ProbeOutcome::NewLeader)
    };
    let healthy = elected(MadeUpRun::with_steady_instance()).hidden(READ, 23_000);
    assert_eq!(healthy.counts(ListedOverHttp), BROKEN);

    let failed =
        MadeUpRun::with_failing_instance().outage(OWNER, 20_000..20_200, ProbeOutcome::NewLeader);
    assert_eq!(
        failed.listed(READ, 22_000).counts(HiddenOverHttp),
        NOT_JUDGED
    );
}

#[test]
fn an_agent_that_was_cut_off_or_down_has_the_bound_to_return() {
    for (from, outcome) in [
        (20_000, ProbeOutcome::Failed),
        (23_800, ProbeOutcome::Refused),
    ] {
        let run = || MadeUpRun::with_steady_instance().outage(OWNER, from..24_000, outcome);

        assert_eq!(
            run().hidden(READ, 38_900).counts(ListedOverHttp),
            NOT_JUDGED
        );
        assert_eq!(run().hidden(READ, 39_100).counts(ListedOverHttp), BROKEN);
    }
}

#[test]
fn dns_must_respond_while_its_agent_serves() {
    let mut run = MadeUpRun::new().listed(DNS, 4_000).listed(DNS, 8_000);
    run.0.agents[READER].has_dns = true;

    assert_eq!(run.counts(DnsResponds), (2, 1));
    assert_eq!(
        run.outage(READER, 12_000..END, ProbeOutcome::Refused)
            .counts(DnsResponds),
        (2, 0)
    );
}

#[test]
fn a_run_in_which_nothing_changes_is_undecided() {
    let report = MadeUpRun::new().key(READ, 100, 5, Some(5)).report();
    assert_eq!(
        report.objection().map(|(verdict, _)| verdict),
        Some(Verdict::Unknown)
    );
}

#[test]
fn a_verdict_lists_as_passed_only_what_occurred() {
    let report = MadeUpRun::with_change()
        .key(WATCHER, 10_250, 7, Some(7))
        .report();
    assert_eq!(report.objection(), None);
    assert_eq!(
        report.to_string(),
        "Service discovery:
  key-changes-arrive        passed         1 notification, slowest 0.250 s, --notify-within 5s
  service-changes-arrive    not exercised  0 notifications, --notify-within 5s
  indexes-match-bodies      passed         3 responses
  failed-is-hidden          not exercised  0 failures, --hide-within 1s
  failed-is-hidden-in-dns   not exercised  give --dns
  healthy-is-listed         not exercised  0 listings, --show-within 15s
  healthy-is-listed-in-dns  not exercised  give --dns
  dns-responds              not exercised  give --dns
"
    );
}

#[test]
fn a_failure_cites_its_evidence() {
    let report = MadeUpRun::with_change().report();
    let reason = "a watcher of keys missed a change.".to_owned();
    assert_eq!(report.objection(), Some((Verdict::Illegal, reason)));

    let law = &report.json()["laws"][0];
    assert_eq!(law["result"], "failed");
    assert_eq!(
        law["examples"][0],
        "a read at s2 (9.999 s .. 10.000 s) returned index 7 with [key 0 = \"7\" from index 7]. \
         By 15.000 s the watcher of key 0 at s1 had index 5, and it never caught up"
    );
}
