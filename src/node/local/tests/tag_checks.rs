//! Checks that grant a tag.

use super::world::{apply, check_of, empty, records, register, service, settings, settle, wall};
use crate::local::{Local, LocalChange, MAX_TAG_CHECKS, OtherChecks, StoredRecord};
use muster_model::CheckStatus::{Critical, Passing, Warning};
use muster_model::{CheckDefinition, ServiceDefinition, TagAuthority};

fn granting(id: &str, tag: &str) -> CheckDefinition {
    CheckDefinition {
        grants_tag: Some(tag.to_owned()),
        ..check_of("db", id)
    }
}

pub(super) fn db(check_ids: &[&str]) -> ServiceDefinition {
    let mut db = service("db", &[]);
    db.spec.tags = vec!["own".to_owned()];
    db.checks = check_ids.iter().map(|id| granting(id, "replica")).collect();
    db
}

pub(super) fn tags(local: &Local) -> String {
    local.view().services["db"].spec.tags.join(" ")
}

#[test]
fn the_tag_is_present_while_any_of_its_checks_passes() {
    let mut local = empty();
    register(&mut local, db(&["a", "b"]), OtherChecks::Keep);
    assert_eq!(tags(&local), "own");

    for (id, status, expected) in [
        ("a", Warning, "own"),
        ("a", Passing, "own replica"),
        ("b", Passing, "own replica"),
        ("a", Critical, "own replica"),
        ("b", Warning, "own"),
    ] {
        settle(&mut local, id, status, "");
        local.check_invariants();
        assert_eq!(tags(&local), expected, "{id} {status:?}");
        assert!(local.view().checks.is_empty(), "they are no health checks");
    }
}

#[test]
fn the_tag_outlasts_a_registration_but_not_its_check() {
    let mut local = empty();
    register(&mut local, db(&["a"]), OtherChecks::Keep);
    settle(&mut local, "a", Passing, "");

    register(&mut local, db(&["a"]), OtherChecks::Keep);
    assert_eq!(tags(&local), "own replica");

    // A result says nothing about another tag.
    let definition = Box::new(granting("a", "primary"));
    apply(&mut local, LocalChange::RegisterCheck { definition });
    assert_eq!(tags(&local), "own");

    settle(&mut local, "a", Passing, "");
    let id = "a".to_owned();
    apply(&mut local, LocalChange::DeregisterCheck { id });
    assert_eq!(tags(&local), "own");
}

#[test]
fn after_a_restart_the_tag_is_absent_until_the_check_passes() {
    let mut local = empty();
    let mut stored = records(&register(&mut local, db(&["a"]), OtherChecks::Keep));
    stored.extend(records(&settle(&mut local, "a", Passing, "")));

    // An older release reads every other kind of record.
    assert!(matches!(
        &stored[..],
        [StoredRecord::Service { spec, .. }, StoredRecord::TagCheck { .. }] if *spec == db(&[]).spec
    ));

    let (mut local, _) = Local::resume(settings(), wall(), stored, vec![], vec![]).unwrap();
    assert_eq!(tags(&local), "own");

    settle(&mut local, "a", Passing, "");
    assert_eq!(tags(&local), "own replica");
}

#[test]
fn a_check_that_could_not_decide_its_tag_is_refused() {
    let mut overridden = db(&["a"]);
    overridden.spec.tag_authority = TagAuthority::Catalog;

    let mut tagged = db(&["a"]);
    tagged.spec.tags.push("Replica".to_owned());

    let mut crowded = db(&[]);
    let checks = (0..=MAX_TAG_CHECKS).map(|n| granting(&n.to_string(), "replica"));
    crowded.checks.extend(checks);

    for (definition, rule) in [
        (overridden, "EnableTagOverride"),
        (tagged, "leave it out of Tags"),
        (crowded, "may have 16 checks"),
    ] {
        let change = LocalChange::RegisterService {
            definition: Box::new(definition),
            others: OtherChecks::Keep,
        };
        let error = empty().apply(wall(), change).unwrap_err().to_string();
        assert!(error.contains(rule), "{error}");
    }
}

#[test]
fn a_registration_that_would_prevent_the_next_start_is_refused() {
    let mut local = empty();
    register(&mut local, db(&[]), OtherChecks::Keep);
    let files = vec![granting("lag", "replica")];
    local
        .replace_file_definitions(wall(), vec![], files)
        .unwrap();

    let mut tagged = db(&[]);
    tagged.spec.tags.push("replica".to_owned());
    let change = LocalChange::RegisterService {
        definition: Box::new(tagged),
        others: OtherChecks::Drop,
    };

    let error = local.apply(wall(), change).unwrap_err().to_string();
    assert!(error.contains("\"lag\" cannot grant"), "{error}");
}
