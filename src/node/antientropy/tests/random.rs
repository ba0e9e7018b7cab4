//! The catalog converges to the local registrations despite lost, late and duplicate writes and manual removals.

use super::world::{Catalog, Servers, World, local_check, secs, tagged};
use crate::antientropy::{CONFIRMED, FULL_INTERVAL, SyncInput, SyncOutput, WriteOutcome};
use crate::local::TouchedRegistration;
use muster_model::{CheckStatus, TagAuthority};
use muster_state::{CatalogCommand, WriteOrder};
use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::sample::select;
use std::sync::Arc;

const SERVICES: [&str; 3] = ["web", "db", "mq"];

#[derive(Debug, Clone)]
enum Step {
    Wait(u64),
    Register(usize, u8),
    Deregister(usize),
    Check(Option<usize>, u8),
    RemoveCheck(u8),
    Turn(u8, CheckStatus, u8),
    /// The oldest request is answered in this way.
    Answer(Fate),
    Wipe(usize),
    /// The node is removed by hand.
    Remove,
    /// An abandoned write arrives.
    Arrive(usize),
    Found,
}

#[derive(Debug, Clone, Copy)]
enum Fate {
    Works,
    /// Not applied; no response.
    Lost,
    /// Applied; no response.
    Unheard,
    /// No response; applied later.
    Late,
    Twice,
    Refused,
}

fn step() -> impl Strategy<Value = Step> {
    let fates = select(vec![
        Fate::Works,
        Fate::Works,
        Fate::Works,
        Fate::Lost,
        Fate::Unheard,
        Fate::Late,
        Fate::Twice,
        Fate::Refused,
    ]);
    let statuses = select(vec![
        CheckStatus::Passing,
        CheckStatus::Warning,
        CheckStatus::Critical,
    ]);
    prop_oneof![
        2 => (0..90u64).prop_map(Step::Wait),
        2 => (0..3usize, 0..3u8).prop_map(|(service, port)| Step::Register(service, port)),
        1 => (0..3usize).prop_map(Step::Deregister),
        2 => (proptest::option::of(0..3usize), 0..5u8).prop_map(|(service, check)| Step::Check(service, check)),
        1 => (0..5u8).prop_map(Step::RemoveCheck),
        3 => (0..5u8, statuses, 0..3u8).prop_map(|(check, status, output)| Step::Turn(check, status, output)),
        8 => fates.prop_map(Step::Answer),
        1 => (0..3usize).prop_map(Step::Wipe),
        1 => Just(Step::Remove),
        2 => (0..8usize).prop_map(Step::Arrive),
        1 => Just(Step::Found),
    ]
}

/// Local changes and successful writes only.
fn faultless_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..2usize, 0..2u8).prop_map(|(service, tag)| Step::Register(service, tag)),
        2 => (0..2usize).prop_map(Step::Deregister),
        3 => (proptest::option::of(0..2usize), 0..3u8).prop_map(|(service, check)| Step::Check(service, check)),
        1 => (0..3u8).prop_map(Step::RemoveCheck),
        1 => (0..3u8, 0..2u8).prop_map(|(check, output)| Step::Turn(check, CheckStatus::Passing, output)),
        4 => Just(WRITTEN),
    ]
}

/// A world whose requests hang until a step answers them.
struct Hanging {
    world: World,
    answered: usize,
    late: Vec<(WriteOrder, CatalogCommand)>,
}

impl Hanging {
    fn from_now(mut world: World) -> Hanging {
        world.heard.clear();
        world.servers = Servers::Hang;
        Hanging {
            world,
            answered: 0,
            late: Vec::new(),
        }
    }

    fn answer(&mut self, fate: Fate) {
        let Some((_, output)) = self.world.heard.get(self.answered).cloned() else {
            return;
        };
        self.answered += 1;
        let input = match (output, fate) {
            (SyncOutput::TakeTags { .. } | SyncOutput::Refused { .. }, _) => return,
            (SyncOutput::Fetch(fetch), Fate::Works | Fate::Twice) => SyncInput::Fetched {
                fetch,
                found: self.world.catalog.whole(),
            },
            (SyncOutput::Fetch(fetch), _) => SyncInput::FetchFailed(fetch),
            (
                SyncOutput::Write {
                    write,
                    order,
                    command,
                    ..
                },
                fate,
            ) => SyncInput::Written {
                write,
                outcome: self.write(&order, &command, fate),
            },
        };
        self.world.input(input);
    }

    fn write(&mut self, order: &WriteOrder, command: &CatalogCommand, fate: Fate) -> WriteOutcome {
        match fate {
            Fate::Works => self.world.catalog.take(order, command),
            Fate::Lost => WriteOutcome::Unknown,
            Fate::Unheard => {
                self.world.catalog.take(order, command);
                WriteOutcome::Unknown
            }
            Fate::Late => {
                self.late.push((order.clone(), command.clone()));
                WriteOutcome::Unknown
            }
            Fate::Twice => {
                self.late.push((order.clone(), command.clone()));
                self.world.catalog.take(order, command)
            }
            Fate::Refused => match self.world.catalog.refuse_superseded(order) {
                Ok(()) => WriteOutcome::Refused("not now".to_owned()),
                Err(superseded) => superseded,
            },
        }
    }

    fn step(&mut self, step: Step) {
        let world = &mut self.world;
        match step {
            Step::Wait(time) => world.run_for(secs(time)),
            Step::Register(service, tag) => world.register(tagged(
                SERVICES[service],
                &[&tag.to_string()],
                TagAuthority::Agent,
            )),
            Step::Deregister(service) => world.deregister(SERVICES[service]),
            Step::Check(None, check) => world.check("", &format!("c{check}")),
            Step::Check(Some(service), check)
                if world.view.services.contains_key(SERVICES[service]) =>
            {
                world.check(SERVICES[service], &format!("c{check}"));
            }
            Step::RemoveCheck(check) => {
                let id: Arc<str> = format!("c{check}").into();
                world.view.checks.remove(&id);
                world.tell(vec![TouchedRegistration::Check(id)]);
            }
            Step::Turn(check, status, output)
                if world.view.checks.contains_key(format!("c{check}").as_str()) =>
            {
                world.set(&format!("c{check}"), status, &output.to_string());
            }
            Step::Check(Some(_), _) | Step::Turn(..) => {}
            Step::Answer(fate) => self.answer(fate),
            Step::Wipe(service) => {
                let command = CatalogCommand::DeregisterService {
                    node: super::world::node().name,
                    service: SERVICES[service].to_owned(),
                };
                world.catalog.apply(&command);
            }
            Step::Remove => world.catalog.remove_node(),
            Step::Arrive(which) => {
                if which < self.late.len() {
                    let (order, command) = self.late.remove(which);
                    self.world.catalog.take(&order, &command);
                }
            }
            Step::Found => world.input(SyncInput::ServerFound),
        }
    }

    fn answer_all(&mut self) {
        while self.answered < self.world.heard.len() {
            self.answer(Fate::Works);
        }
    }

    /// Ends the faults and checks convergence.
    fn quieten(&mut self) {
        self.answer_all();
        self.world.servers = Servers::Answer;
        self.world.run_for(FULL_INTERVAL * 2);
    }
}

/// Takes the steps with slow servers, and without a full sync that could repair anything.
fn assert_synced_by_writes_alone(steps: &[Step]) {
    let mut world = World::with_update_interval(secs(0));
    world.run_for(secs(0));

    let mut hanging = Hanging::from_now(world);
    for step in steps {
        hanging.step(step.clone());
    }
    hanging.answer_all();

    assert!(hanging.world.fetches().is_empty());
    assert_eq!(hanging.world.catalog, hanging.world.wanted());
}

const WRITTEN: Step = Step::Answer(Fate::Works);

#[test]
fn a_service_registered_again_before_its_removal_is_sent_loses_its_old_checks() {
    assert_synced_by_writes_alone(&[
        Step::Register(0, 0),
        WRITTEN,
        Step::Check(Some(0), 0),
        Step::Deregister(0),
        Step::Register(0, 1),
    ]);
}

#[test]
fn the_removal_of_a_check_waits_for_the_write_of_its_replacement() {
    let preludes = [
        vec![],
        // The replacement waits behind an update of the service.
        vec![Step::Register(0, 1)],
        // The replacement is a node check so far.
        vec![Step::Check(None, 1), WRITTEN],
        // The old check's row is unknown.
        vec![
            Step::Turn(0, CheckStatus::Warning, 0),
            Step::Answer(Fate::Refused),
            WRITTEN,
        ],
    ];
    for prelude in preludes {
        let mut world = World::settled();
        world.register_with(SERVICES[0], &["c0"]);
        let mut hanging = Hanging::from_now(world);

        for step in prelude {
            hanging.step(step);
        }
        hanging.step(Step::Check(Some(0), 1));
        hanging.step(Step::RemoveCheck(0));
        let writes = hanging.world.writes();
        let is_removal = |it: &CatalogCommand| matches!(it, CatalogCommand::DeregisterCheck { .. });
        assert!(!writes.iter().any(is_removal), "{writes:?}");

        hanging.answer_all();
        assert_eq!(hanging.world.catalog, hanging.world.wanted());
    }
}

#[test]
fn a_registration_that_undoes_a_write_in_flight_is_written() {
    for change in [Step::Deregister(0), Step::Register(0, 1)] {
        assert_synced_by_writes_alone(&[
            Step::Register(0, 0),
            WRITTEN,
            change,
            Step::Register(0, 0),
        ]);
    }
}

#[test]
fn a_check_that_moves_to_a_service_and_is_removed_with_it_leaves_its_old_owner() {
    assert_synced_by_writes_alone(&[
        Step::Check(None, 0),
        WRITTEN,
        Step::Wait(CONFIRMED.as_secs()),
        Step::Register(0, 0),
        Step::Check(Some(0), 0),
        Step::Deregister(0),
    ]);
}

#[test]
fn a_full_sync_between_a_removal_and_a_registration_keeps_the_old_checks_due() {
    let mut world = World::settled();
    world.register_with("web", &["old"]);
    let mut hanging = Hanging::from_now(world);

    // The removal waits behind the update, and the full sync overtakes both.
    hanging.step(Step::Register(0, 1));
    hanging.step(Step::Deregister(0));
    hanging.world.servers = Servers::Answer;
    hanging.world.run_for(FULL_INTERVAL * 2);
    assert!(!hanging.world.fetches().is_empty());

    hanging.step(Step::Register(0, 2));
    hanging.step(WRITTEN);
    assert_eq!(hanging.world.catalog, hanging.world.wanted());
}

proptest! {
    #[test]
    fn without_faults_no_change_waits_for_a_full_sync(steps in vec(faultless_step(), 1..80)) {
        assert_synced_by_writes_alone(&steps);
    }

    #[test]
    fn a_quiet_catalog_holds_what_is_registered_here(seed in any::<u64>(), steps in vec(step(), 1..80)) {
        let mut world = World::seeded(secs(60), seed);
        world.servers = Servers::Hang;
        world.run_for(secs(0));
        let mut hanging = Hanging { world, answered: 0, late: Vec::new() };
        for step in steps {
            hanging.step(step);
        }
        hanging.quieten();
        // Output-only changes may be deferred for longer.
        hanging.world.run_for(secs(90) + FULL_INTERVAL * 2);
        let mut world = hanging.world;
        prop_assert_eq!(&world.catalog, &world.wanted());
        // Writes that are still in flight must now be rejected.
        let quiet = world.catalog.clone();
        for (order, command) in hanging.late {
            world.catalog.take(&order, &command);
        }
        prop_assert_eq!(&world.catalog, &quiet);
        world.heard.clear();
        world.run_for(secs(3600));
        prop_assert!(world.writes().is_empty(), "nothing differs and yet: {:?}", world.writes());
        prop_assert_eq!(world.machine.status().waiting, 0);
    }

    #[test]
    fn the_model_catalog_shows_what_it_was_given(tags in vec("[a-z]{1,3}", 0..3)) {
        let mut catalog = Catalog::default();
        let spec = tagged("web", &tags.iter().map(String::as_str).collect::<Vec<_>>(), TagAuthority::Agent);
        let check = local_check("web", "c").catalog_spec();
        catalog.node = Some(super::world::node());
        catalog.services.insert("web".to_owned(), spec.clone());
        catalog.checks.insert("c".to_owned(), check.clone());
        let whole = catalog.whole().unwrap();
        prop_assert!(whole.services[0].is_as(&spec) && whole.checks[0].is_as(&check));
    }
}
