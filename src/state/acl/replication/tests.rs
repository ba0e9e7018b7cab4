use crate::acl::{AclCommand, AclRow, TokenIds, TokenSpec};
use crate::arbitrary::an_acl_command;
use crate::{Command, Reply, RestoreCommand, Stamped, State};
use muster_model::simulation::switches;
use muster_model::{AclId, FormatLevel, Index, Secret, Timestamp};
use proptest::collection::vec;
use proptest::prelude::{any, proptest};

struct Site(State, Index);

impl Site {
    fn new(cluster: u64) -> Site {
        let mut site = Site(State::default(), 0);
        for command in [
            Command::RaiseFormat(FormatLevel::NEWEST),
            Command::NameCluster(cluster),
            Command::Acl(AclCommand::Initialize(None)),
        ] {
            site.apply(command);
        }
        site
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.1 += 1;
        self.0
            .apply(
                self.1,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::default(),
                    command,
                },
            )
            .0
    }

    fn rows(&self) -> Vec<AclRow> {
        self.0
            .acl()
            .global_rows()
            .map(|row| row.with_indexes(0, 0))
            .collect()
    }

    /// Replicates from `primary`, reloading from a snapshot after every piece.
    fn copy(&mut self, primary: &Site) -> Result<(), String> {
        let before = self.rows();
        for piece in primary
            .0
            .acl_changes(self.0.acl().replicated().map(|(at, _)| at))?
            .into_commands()
        {
            assert_eq!(self.rows(), before, "nothing shows before the last piece");
            self.apply(Command::Acl(piece)).settled()?;
            self.0.check_invariants();
            self.0 = State::decode(&self.0.encode()).unwrap();
        }
        assert_eq!(self.rows(), primary.rows());
        Ok(())
    }

    fn add_token(&mut self, number: u128, local: bool) -> AclId {
        let ids = TokenIds {
            accessor: AclId::from_u128(1_000 + number),
            secret: Secret::new(&number.to_string()),
        };
        self.apply(Command::Acl(AclCommand::CreateToken {
            ids: ids.clone(),
            spec: TokenSpec {
                local,
                ..TokenSpec::default()
            },
            ttl: None,
        }));
        ids.accessor
    }
}

#[test]
fn a_primary_that_was_built_again_deletes_nothing_until_it_is_restored() {
    let (mut primary, mut secondary, mut rebuilt) = (Site::new(1), Site::new(2), Site::new(3));
    primary.add_token(1, false);
    let archive: Vec<u8> = primary.0.archived().flatten().collect();
    primary.add_token(2, false);
    secondary.copy(&primary).unwrap();
    (10..20).for_each(|number| _ = rebuilt.add_token(number, false));
    assert!(
        secondary
            .copy(&rebuilt)
            .unwrap_err()
            .contains("so they are kept")
    );
    rebuilt.apply(Command::Restore(RestoreCommand::Begin {
        restore: 1,
        bytes: archive.len() as u64,
    }));
    rebuilt.apply(Command::Restore(RestoreCommand::Piece {
        restore: 1,
        offset: 0,
        bytes: archive.into(),
    }));
    rebuilt.apply(Command::Restore(RestoreCommand::Commit { restore: 1 }));
    secondary.copy(&rebuilt).unwrap();
}

#[test]
fn late_changes_are_refused_and_forgotten_deletions_are_made_up_for() {
    let (mut primary, mut secondary) = (Site::new(1), Site::new(2));
    primary.add_token(0, false);
    let late = primary
        .0
        .acl_changes(None)
        .unwrap()
        .into_commands()
        .remove(0);
    secondary.copy(&primary).unwrap();
    for number in 0..=super::MAX_DELETIONS as u128 {
        let accessor = primary.add_token(number, false);
        primary.apply(Command::Acl(AclCommand::DeleteToken(accessor)));
    }
    secondary.copy(&primary).unwrap();
    assert!(secondary.apply(Command::Acl(late)).settled().is_err());
}

proptest! {
    #[test]
    fn a_secondary_has_the_primarys_rows_and_keeps_its_own(steps in vec((vec(an_acl_command(), 0..12), any::<bool>()), 1..6)) {
        switches(|run| run.rare.insert("snapshot-section"));
        let (mut primary, mut secondary) = (Site::new(1), Site::new(2));
        let (theirs, ours) = (primary.add_token(1, true), secondary.add_token(2, true));
        for (commands, restarts) in steps {
            commands.into_iter().for_each(|command| drop(primary.apply(Command::Acl(command))));
            if restarts {
                primary.0 = State::decode(&primary.0.encode()).unwrap();
            }
            secondary.copy(&primary).unwrap();
            assert_eq!([theirs, ours].map(|id| secondary.0.acl().token(id).is_some()), [false, true]);
        }
    }
}
