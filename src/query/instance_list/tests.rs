use super::{Instance, InstanceList, ListBuilder, chunk_rows};
use muster_model::{NodeName, ServiceSpec};
use muster_state::nodes::{Node, NodeSpec};
use muster_state::services::Service;
use proptest::{collection::vec, proptest};
use std::sync::Arc;

fn instance(number: usize) -> Instance {
    let name = NodeName::parse("n").unwrap();
    let service = Service::new(&name, &ServiceSpec::new(number.to_string(), "web"), 1, 1);
    let spec = NodeSpec {
        id: None,
        name,
        address: String::new(),
        tagged_addresses: [].into(),
        meta: [].into(),
        optional: Default::default(),
    };
    Instance {
        node: Arc::new(Node {
            spec,
            create_index: 1,
            modify_index: 1,
        }),
        service: Arc::new(service),
        checks: Vec::new(),
    }
}

/// Replaces `removed` rows from `at` on.
fn spliced(
    list: &InstanceList,
    at: usize,
    removed: usize,
    added: &[Instance],
) -> (InstanceList, usize) {
    let mut builder = ListBuilder::new(list);
    builder
        .keep(at)
        .and_then(|()| builder.skip(removed))
        .unwrap();
    added.iter().for_each(|row| builder.put(row.clone()));
    builder
        .keep(list.len() - at - removed)
        .and_then(|()| builder.finish())
        .unwrap()
}

proptest! {
    #[test]
    fn an_edited_list_has_the_rows_of_a_vector_and_shares_most(edits in vec((0..1_000_usize, 0..40_usize, 0..40_usize), 1..30)) {
        let mut model: Vec<Instance> = (0..400).map(instance).collect();
        let mut list = spliced(InstanceList::EMPTY, 0, 0, &model).0;
        for (step, (at, removed, added)) in edits.into_iter().enumerate() {
            let at = at.min(model.len());
            let removed = removed.min(model.len() - at);
            let added: Vec<Instance> = (0..added).map(|number| instance(1_000 + step * 40 + number)).collect();
            let (next, copied) = spliced(&list, at, removed, &added);
            assert!(copied <= added.len() + 3 * chunk_rows(), "{copied} rows were copied");
            model.splice(at..at + removed, added);

            let plain = InstanceList::from(model.clone());
            assert!(next.iter().eq(&model) && next == plain && next.fingerprint() == plain.fingerprint());
            assert_eq!([next == list, next.fingerprint() == list.fingerprint()], [list.iter().eq(&model); 2]);
            assert!(next.positions().all(|(position, row)| std::ptr::eq(&next[position], row)));
            assert!(next.chunks.iter().rev().skip(1).all(|chunk| (chunk_rows() / 4..=chunk_rows()).contains(&chunk.rows.len())));

            let (mut old, mut rebuilt, mut unshared) = (list.iter(), Vec::new(), 0);
            for stretch in list.stretches_to(&next) {
                assert!(old.by_ref().take(stretch.old.len()).eq(stretch.old));
                unshared += stretch.new.len();
                rebuilt.extend(stretch.new.into_iter().chain(old.by_ref().take(stretch.shared)));
            }
            assert!(old.count() == 0 && rebuilt.into_iter().eq(&model) && unshared == copied);
            list = next;
        }
    }
}

#[test]
fn a_builder_notices_rows_that_are_missing_or_left() {
    let list: InstanceList = (0..3).map(instance).collect();
    assert!(ListBuilder::new(&list).keep(4).is_none() && ListBuilder::new(&list).skip(4).is_none());
    assert!(ListBuilder::new(InstanceList::EMPTY).take().is_none());
    for kept in 0..=3 {
        let mut builder = ListBuilder::new(&list);
        assert_eq!(
            builder.keep(kept).and_then(|()| builder.finish()).is_some(),
            kept == 3
        );
    }
}
