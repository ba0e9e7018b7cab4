//! Features and runbooks must take effect, and generated plans must draw each of them.

use crate::harness::run::ViewOptions;
use crate::scenarios::{Scenario, lookup, simulate};
use sim_plan::{Feature, Plan};
use sim_record::{Fault, Runbook};
use std::collections::BTreeSet;

const HEAD: &str = "scenario chaos\nservers n1,n2,n3\nclients n11\nusers n101\n";

fn parse(lines: &str) -> Result<Plan, String> {
    Plan::parse(&format!("{HEAD}{lines}"), lookup).map_err(|(_, message)| message)
}

/// Runs a plan that must pass, and returns its journal.
fn journal_of(lines: &str) -> String {
    let options = ViewOptions {
        requests: true,
        ..ViewOptions::default()
    };
    let report = simulate(parse(lines).unwrap(), options);
    assert_eq!(report.violations, []);

    let texts = report.footprint.journal.iter().map(|it| &*it.text);
    texts.collect::<Vec<_>>().join("\n")
}

#[test]
fn generated_plans_have_every_feature_and_runbook_and_the_manual_too() {
    let scenarios = ["operator", "core", "everything"].map(|name| Scenario::find(name).unwrap());
    let mut used = BTreeSet::new();

    for plan in (0..200).flat_map(|seed| scenarios.each_ref().map(|it| it.plan(seed))) {
        used.extend(plan.features.iter().map(Feature::word));
        for scheduled in &plan.scheduled_faults {
            if let Fault::Runbook(runbook) = scheduled.fault {
                used.insert(runbook.word());
            }
        }
    }

    let page = include_str!("../../../docs/internals/plans.md");
    for word in [Feature::WORDS, Runbook::WORDS].concat() {
        assert!(used.contains(word), "no plan has {word}");
        assert!(
            page.contains(&format!("`{word}")),
            "the manual lacks {word}"
        );
    }
}

#[test]
fn locks_streams_and_the_catalog_meet_the_recovery_from_lost_servers() {
    for name in ["locks", "changes", "catalog"] {
        let scenario = Scenario::find(name).unwrap();

        for word in ["replace-server", "recover-by-peers"] {
            let is_it = |fault: &Fault| matches!(fault, Fault::Runbook(it) if it.word() == word);
            let is_drawn = (0..1_500).any(|seed| scenario.plan(seed).has_fault(is_it));
            assert!(is_drawn, "no plan of {name} has {word}");
        }
    }
}

#[test]
fn the_former_name_of_features_is_still_read() {
    let plan = parse("protection tls,acls\nstorm 1s").unwrap();
    assert_eq!(plan.features, [Feature::Tls, Feature::Acls]);
}

#[test]
fn a_runbook_without_its_feature_is_refused() {
    for (runbook, needs) in [
        ("rotate-key", "gossip-key"),
        ("rotate-ca", "auto-encrypt"),
        ("revoke n11", "secure"),
        ("upgrade", "`older`"),
        ("migrate", "the feature migration"),
        ("replace-server n11", "servers"),
    ] {
        let error = parse(&format!("storm 5s\nfault 1s for 1s runbook {runbook}")).unwrap_err();
        assert!(error.contains(needs), "{runbook}: {error}");
    }
}

#[test]
fn no_runbook_destroys_the_disk_of_a_server_with_an_instance() {
    let check = |agent: &str, runbook: &str| {
        let text = format!(
            "scenario catalog\nservers n1,n2,n3\nclients n11\nusers n101\nstorm 5s
             program 1 on n101 instance db-0 of db at {agent} ttl 5s
             fault 1s for 1s runbook {runbook}"
        );
        Plan::parse(&text, lookup).map_err(|(_, message)| message)
    };

    for runbook in ["replace-server n2", "recover-by-peers"] {
        assert!(check("n2", runbook).unwrap_err().contains("without"));
        check("n11", runbook).unwrap();
    }
    check("n1", "replace-server n2").unwrap();
}

#[test]
fn an_abandoned_runbook_is_finished_after_the_faults() {
    let journal = journal_of(
        "features secure
         storm 10s
         fault 5s for 4s isolate n11
         fault 6s for 2s runbook rotate-ca",
    );

    let abandoned = journal.find("abandons rotate-ca").expect(&journal);
    let finished = journal.find("has finished rotate-ca").expect(&journal);
    assert!(abandoned < finished, "{journal}");
}

#[test]
fn a_recovery_by_peers_keeps_an_acknowledged_write() {
    let journal = journal_of(
        "storm 20s
         fault 5s for 10s runbook recover-by-peers
         program 1 on n101 user 5s patience
           at 3s n11 put w/0
           at 19s n11 get w/0",
    );

    assert!(journal.contains("peers.json of n"), "{journal}");
    assert!(journal.contains("GET /v1/kv/w/0: 200"), "{journal}");
}

#[test]
fn servers_go_back_to_the_previous_release_only_until_the_upgrade_is_finalized() {
    let journal = journal_of(
        "older n2
         storm 40s
         fault 3s for 8s runbook upgrade
         fault 12s for 8s runbook rollback
         fault 21s for 12s runbook finalize
         fault 34s for 5s runbook rollback",
    );

    assert_eq!(journal.matches("n2 gets the new release").count(), 2);
    assert_eq!(journal.matches("n2 gets the previous release").count(), 1);
    assert!(journal.contains("has finished finalize"), "{journal}");
}

#[test]
fn the_operator_tries_to_finalize_before_the_last_server_is_upgraded() {
    let journal = journal_of(
        "older n2
         storm 20s
         fault 5s for 14s runbook finalize",
    );

    let refused = journal.find("finalizing too early").expect(&journal);
    let upgraded = journal.find("n2 gets the new release").expect(&journal);
    assert!(refused < upgraded, "{journal}");
}

#[test]
fn a_plan_of_a_former_script_gets_its_nodes_from_its_seed() {
    let text = "scenario new-keys\nseed 4200\nprotection acls\nset raft_trailing_logs 8";
    let plan = Plan::parse(text, lookup).unwrap();

    let generated = Scenario::find("new-keys").unwrap().plan(4200);
    assert_eq!(plan.scheduled_faults, generated.scheduled_faults);
    assert!(plan.has(Feature::GossipKey) && plan.has(Feature::Acls));
    assert_eq!(plan.settings["raft_trailing_logs"], 8);
}
