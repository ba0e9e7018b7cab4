//! Laws of the pure part. `tests/ui/` uses the pages in a browser.

use super::keys::edit::{decoded, encoded};
use super::visit::Visit;
use super::{UiRequest, UiResponse, UiSite, UiSource, UiValue, UiValues, catalog, keys, render};
use muster_acl::Rights;
use muster_api::ApiError;
use muster_config::UiSettings;
use muster_model::Timestamp;
use muster_state::arbitrary::a_command;
use muster_state::{Stamped, State};
use proptest::prelude::{Strategy, any, prop_oneof};
use proptest::{collection::vec, proptest};
use std::sync::Arc;

fn site() -> UiSite {
    UiSite {
        settings: UiSettings {
            content_path: "/ui/".to_owned(),
            service_dashboard: None,
        },
        node: "a".to_owned(),
        datacenter: "dc1".to_owned(),
        dns: None,
        domain: "consul".to_owned(),
        only_passing: false,
        allow_unprintable: false,
        leader_timeout: std::time::Duration::ZERO,
    }
}

fn bytes_like(pattern: &'static str) -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![pattern.prop_map(String::into_bytes), vec(any::<u8>(), 1..9)]
}

proptest! {
    #[test]
    fn every_key_and_folder_has_a_link_that_leads_to_it(key in bytes_like("(/|[.!%?a]|edit|create){1,6}")) {
        let (site, root, values) = (site(), UiRequest::default(), UiValues::new());
        let (from, folder) = (Visit::new(&site, &root, &values), [&key, &b"/"[..]].concat());
        for (href, expected) in [(from.key_href(&key), (key, false)), (from.folder_href(&folder), (folder, true))] {
            let request = UiRequest { target: href["./".len()..].to_owned(), ..UiRequest::default() };
            assert!(!request.target.split_terminator('/').any(|part| ["", ".", ".."].contains(&part)), "{href}");
            assert_eq!(keys::addressed(&Visit::new(&site, &request, &values)), expected);
        }
    }

    #[test]
    fn saving_an_untouched_editor_changes_no_byte(value in bytes_like("(\r\n|[\r\n\0{}aé␍ ]){0,6}")) {
        let (format, text) = encoded(&value);
        let posted = text.replace("\r\n", "\n").replace('\r', "\n").replace('\n', "\r\n").replace('\0', "\u{fffd}");
        assert_eq!(decoded(format, &posted), Ok(value));
    }

    #[test]
    fn any_request_ends_escapes_its_text_and_writes_at_most_once(
        commands in vec(a_command(), 0..40),
        targets in vec("(dc1|dc1|dc1|<x>|@login)/(overview|services|services/s/instances/a|nodes|kv|queries|acls/roles|servers)\
            (/([abps]|create|<x>|%ff|)){0,2}[?]do=(|edit|delete|history|rollback|lock|maintain|remove|deleted|restore|rtt|duplicate)\
            &(filter|from|to|sent|id|at)=(|1|4294967295|<x>)", 8),
        form in proptest::option::of("(cas|name|value|Name)=(0|<x>)"),
        answers in any::<bool>(),
    ) {
        let mut state = State::default();
        for (command, index) in commands.into_iter().zip(1..) {
            state.apply(index, &Stamped { optional: Default::default(), checksum: None, at: Timestamp::default(), command });
        }
        let fetch = |source: &UiSource| match source {
            UiSource::Leader => UiValue::Leader(None),
            UiSource::Rights(_) => UiValue::Rights(Rights::UNRESTRICTED),
            UiSource::Query(query) => UiValue::Rows(query.answer(&state).rows),
            _ if answers => UiValue::Json(false.into()),
            _ => UiValue::Failed(ApiError::of_kind(muster_model::ErrorKind::UnknownOutcome, "<x>")),
        };
        for target in targets {
            let (request, mut values) = (UiRequest { target, form: form.clone(), has_acls: true, ..UiRequest::default() }, UiValues::new());
            let response = (0..10).find_map(|_| {
                let rendering = render(&site(), &request, &values);
                values.extend(rendering.needs.into_keys().map(|need| (need.clone(), Arc::new(fetch(&need.source)))));
                rendering.response
            });
            assert!(!matches!(response.expect("a response"), UiResponse::Page(_, html) if html.contains("<x>")));
            assert!(values.keys().filter(|need| need.source.is_write()).count() <= usize::from(form.is_some()));
        }
    }
}

#[test]
fn a_dashboard_link_escapes_what_it_fills_in() {
    let template = "https://g/d?s={{Service.Name}}&dc={{ Datacenter }}&x={{Other}}";
    assert_eq!(
        catalog::dashboard(template, "a&b", "dc1"),
        "https://g/d?s=a%26b&dc=dc1&x="
    );
}

#[test]
fn mixed_line_ends_stay_text_and_yaml_is_checked() {
    assert_eq!(encoded(b"a\r\nb\nc").1, "a␍\nb\nc");
    assert_eq!(decoded("YAML", "a: [1]"), Ok(b"a: [1]".to_vec()));
    assert!(
        decoded("YAML", "a: 1\nb: [")
            .unwrap_err()
            .contains("not YAML")
    );
}
