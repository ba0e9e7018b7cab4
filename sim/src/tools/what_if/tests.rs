use super::measure::{ServiceStats, measure};
use super::probes::{ProbeResult, Request, Sample, ZoneClient};
use super::{SHIPPED, WhatIf};
use sim_record::{Crash, Fault, FaultTarget, HostId, InjectedFault};
use std::path::Path;

fn probe(request: Request, samples: &[(u64, Option<ProbeResult>)]) -> ZoneClient {
    ZoneClient {
        zone: 0,
        request,
        samples: samples
            .iter()
            .map(|(from, shown)| Sample {
                from: *from,
                to: from + 2,
                shown: shown.clone(),
            })
            .collect(),
    }
}

#[test]
fn an_outage_lasts_until_the_next_answer_and_a_value_is_stale_once_a_later_one_was_acknowledged() {
    let value = |nth| Some(ProbeResult::Value(0, Some(nth)));
    let writes = probe(
        Request::Write,
        &[
            (10, value(0)),
            (20, None),
            (30, None),
            (40, value(3)),
            (50, value(4)),
        ],
    );
    let reads = probe(
        Request::StaleRead,
        &[
            (41, value(0)),
            (60, value(0)),
            (70, value(1)),
            (80, value(4)),
        ],
    );
    let measured = measure(
        0..100,
        &[
            (0, Some(HostId(1))),
            (20, None),
            (35, Some(HostId(2))),
            (95, None),
        ],
        &[writes, reads],
        &[],
    );
    assert_eq!((measured.new_leader, measured.elections), (15, 1));
    assert_eq!(
        measured.services[&(0, Request::Write)],
        ServiceStats {
            requests: 5,
            failed: 2,
            unavailable: 22,
            ..ServiceStats::default()
        }
    );
    assert_eq!(
        measured.services[&(0, Request::StaleRead)],
        ServiceStats {
            requests: 4,
            failed: 0,
            unavailable: 2,
            stale_answers: vec![60],
            stale: 18
        }
    );
}

#[test]
fn a_dead_instance_that_is_listed_is_stale_and_a_living_one_that_is_not_is_a_false_alarm() {
    let listed = |agents: &[u16]| {
        Some(ProbeResult::Instances(
            agents.iter().copied().map(HostId).collect(),
        ))
    };
    let health = probe(
        Request::Health,
        &[
            (10, listed(&[1, 2, 3])),
            (30, listed(&[1, 2, 3])),
            (40, listed(&[1, 3])),
            (50, listed(&[1])),
        ],
    );
    let crash = InjectedFault {
        fault: Fault::Crash(FaultTarget::At(HostId(2)), Crash::Process),
        hosts: vec![HostId(2)],
        from: 15,
        to: Some(90),
    };
    let measured = measure(0..100, &[], &[health], &[crash]);
    let service = &measured.services[&(0, Request::Health)];
    assert_eq!(
        (
            measured.false_alarms,
            service.stale_answers.len(),
            service.stale
        ),
        (1, 1, 15)
    );
}

#[test]
fn shipped_scenarios_are_read_and_stand_in_the_manual() {
    for (name, text) in SHIPPED {
        let story = WhatIf::parse(text, Path::new("")).unwrap_or_else(|e| panic!("{name}: {e}"));
        assert!(
            !story.events.is_empty()
                && include_str!("../../../../docs/test/what-if.md")
                    .contains(&format!("| `{name}`")),
            "{name}"
        );
    }
}

#[test]
fn a_mistake_is_reported_with_its_line_and_rule() {
    let begin = "duration = \"10s\"\n[[zone]]\nname = \"a\"\nservers = 1\n";
    let fault = |what: &str| format!("[[fault]]\nat = \"1s\"\nfor = \"2s\"\nwhat = \"{what}\"");
    for (rest, expected) in [
        (
            fault("cut b").as_str(),
            "line 5: \"b\" must be a zone (a), an agent such as a-server-1",
        ),
        (
            &fault("burn a"),
            "line 5: \"burn\" must be partition, unlink",
        ),
        (&fault("loss a 5"), "line 5: \"5\" must be a share"),
        (
            &fault("cut a").replace("2s", "20s"),
            "line 5: a fault must last",
        ),
        (
            &fault("cut a").replace("1s", "soon"),
            "line 6: \"soon\" must be a time",
        ),
        ("client = 1", "line 5: unknown field `client`"),
        (
            "[[zone]]\nname = \"a\"\nclients = 1",
            "line 5: name \"a\" must be",
        ),
        (
            "config = [\"missing.hcl\"]",
            "config of zone a: missing.hcl: No such file",
        ),
        (
            "[config]\nhcl = \"performance { raft_multiplier = 99 }\"",
            "raft_multiplier",
        ),
        (
            "[expect]\nzones = [\"x\"]",
            "expect.zones: \"x\" must be a zone",
        ),
    ] {
        let refusal = WhatIf::parse(&format!("{begin}{rest}"), Path::new("")).unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
}
