//! Pages agree with the queries that the API serves.

use super::{Browse, BrowseSubject, BrowsedPage, GradeCounts, HealthGrade};
use crate::{Query, RowFilter, Rows};
use muster_model::{Key, Timestamp};
use muster_state::arbitrary::a_command;
use muster_state::{Command, Condition, KvCommand, Stamped, State};
use proptest::{collection::vec, proptest};

fn state_after(commands: impl IntoIterator<Item = Command>) -> State {
    let mut state = State::default();
    for (command, index) in commands.into_iter().zip(1..) {
        state.apply(
            index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command,
            },
        );
    }
    state
}

/// The whole list, after checking that pages of two rows add up to it.
fn list(state: &State, subject: BrowseSubject, search: &str) -> BrowsedPage {
    let page = |skip, limit| {
        let browse = Browse {
            skip,
            search: search.to_owned(),
            ..Browse::first(limit, subject.clone())
        };
        let Rows::Page(page) = Query::Browse(Box::new(browse))
            .answer(state)
            .rows
            .into_rows()
        else {
            panic!("not a page")
        };
        *page
    };
    let mut joined = page(u32::MAX, 2);
    for part in (0..joined.total).step_by(2).map(|skip| page(skip, 2)) {
        joined.services.extend(part.services);
        joined.members.extend(part.members);
        joined.keys.extend(part.keys);
    }
    assert_eq!(joined, page(0, u32::MAX));
    joined
}

proptest! {
    #[test]
    fn services_are_counted_found_and_sorted_as_health_queries_imply(commands in vec(a_command(), 10..80)) {
        let state = state_after(commands);
        let all = list(&state, BrowseSubject::Services, "");
        assert_eq!(all.services.len(), state.services().names().count());
        assert!(all.services.is_sorted_by_key(|row| HealthGrade::worst(row.grades)));
        for row in &all.services {
            let answer = Query::HealthService { service: row.name.to_string(), choice: RowFilter::default() }.answer(&state);
            let Rows::Instances(instances) = &*answer.rows else { panic!("not instances") };
            let mut grades = GradeCounts::default();
            for one in instances.iter() {
                grades[one.checks.iter().map(|check| HealthGrade::of(check)).min().unwrap_or(HealthGrade::Passing) as usize] += 1;
            }
            assert_eq!([row.grades, list(&state, BrowseSubject::InstancesOf(row.name.to_string()), "").grades], [grades; 2]);
            let is_found = |search| list(&state, BrowseSubject::Services, search).services.contains(row);
            assert_eq!(is_found("tag:U"), instances.iter().any(|one| one.service.tags().iter().any(|tag| tag.eq_ignore_ascii_case("u"))));
            assert_eq!(is_found("node:b"), instances.iter().any(|one| one.service.folded_node().contains('b')));
            assert_eq!(is_found("status:crit"), grades[0] > 0);
        }
    }

    #[test]
    fn a_folder_has_the_keys_of_a_listing_and_counts_all_below_it(keys in vec("[ab/]{1,5}", 0..30), prefix in "(a/)?") {
        let put = |key: &String| KvCommand::Put { key: key.as_str().into(), value: "12".into(), flags: 0, condition: Condition::Always };
        let (state, prefix) = (state_after(keys.iter().map(put).map(Command::Kv)), Key::from(prefix.as_str()));
        let (rows, below) = (list(&state, BrowseSubject::Keys(prefix.clone()), "").keys, state.kv().below(&prefix).count());
        assert_eq!(rows.iter().map(|row| row.keys.max(1) as usize).sum::<usize>(), below);
        assert_eq!(rows.iter().filter_map(|row| row.bytes).sum::<u64>(), 2 * below as u64);
        let listing = Query::KvKeys { prefix, separator: "/".into() }.answer(&state);
        assert_eq!(*listing.rows, Rows::Keys(rows.into_iter().map(|row| row.key).collect()));
    }
}
