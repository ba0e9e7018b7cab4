//! Edits of tags, metadata and weights.

use super::tag_checks::{db, tags};
use super::world::{empty, records, register, settings, settle, wall};
use crate::local::{
    CONTAINER_KEY, Effects, Local, LocalChange, OtherChecks, REGISTRATION_KEY, content_hash,
};
use muster_config::definition::ServiceEdit;
use muster_model::CheckStatus::Passing;

fn edit(local: &mut Local, body: &str) -> Result<Effects, String> {
    let change = LocalChange::EditService {
        id: "db".to_owned(),
        edit: Box::new(ServiceEdit::from_json(body.as_bytes()).unwrap()),
    };

    let effects = local.apply(wall(), change);
    local.check_invariants();
    effects.map_err(|error| error.to_string())
}

#[test]
fn edits_add_up_and_are_stored_without_granted_tags() {
    let mut local = empty();
    register(&mut local, db(&["lag"]), OtherChecks::Keep);
    settle(&mut local, "lag", Passing, "");

    edit(&mut local, r#"{"Tags": ["new"]}"#).unwrap();
    let effects = edit(&mut local, r#"{"Meta": {"k": "v"}}"#).unwrap();
    assert_eq!(tags(&local), "new replica");

    let (again, _) = Local::resume(settings(), wall(), records(&effects), vec![], vec![]).unwrap();
    assert_eq!(tags(&again), "new");
    assert_eq!(again.view().services["db"].spec.meta["k"], "v");

    let error = edit(&mut local, r#"{"RemoveTags": ["replica"]}"#).unwrap_err();
    assert!(error.contains("the check \"lag\" grants it"), "{error}");
}

#[test]
fn a_precondition_admits_one_of_two_edits() {
    let mut local = empty();
    register(&mut local, db(&[]), OtherChecks::Keep);
    let hash = content_hash(&local.view().services["db"].spec);

    let [first, second] = ["a", "b"].map(|tag| {
        let body = format!(r#"{{"AddTags": ["{tag}"], "ContentHash": "{hash}"}}"#);
        edit(&mut local, &body)
    });
    assert!(first.is_ok() && second.unwrap_err().contains("has changed"));
    assert_eq!(tags(&local), "own a");
}

#[test]
fn an_owner_that_would_revert_the_edit_is_named() {
    let refusal = |local: &mut Local| edit(local, r#"{"AddTags": ["a"]}"#).unwrap_err();

    let (mut local, _) = Local::resume(settings(), wall(), vec![], vec![db(&[])], vec![]).unwrap();
    assert!(refusal(&mut local).contains("the agent's configuration"));
    register(&mut local, db(&[]), OtherChecks::Keep);
    assert!(refusal(&mut local).contains("the agent's configuration"));

    let (mut local, mut contained) = (empty(), db(&[]));
    let marks = [(REGISTRATION_KEY, "1"), (CONTAINER_KEY, "0123456789abcdef")];
    contained.spec.meta = marks.map(|(key, it)| (key.into(), it.into())).into();
    register(&mut local, contained, OtherChecks::Keep);
    assert!(refusal(&mut local).contains("the container 0123456789ab:"));
}
