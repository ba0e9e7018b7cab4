use super::*;
use muster_state::backup::ChainName;
use std::collections::{BTreeMap, BTreeSet};

const CHAIN: ChainName = ChainName {
    cluster: 0xabc,
    epoch: 0,
    server: 1,
};
const LOG_INTERVAL: u64 = 10;

fn settings() -> BackupSettings {
    BackupSettings {
        dir: "/backups".into(),
        interval: Duration::from_secs(50),
        log_interval: Duration::from_secs(LOG_INTERVAL),
        retain: Duration::from_secs(100),
        retain_bytes: 1 << 30,
        ship_command: None,
    }
}

/// A server with a directory in memory, whose cluster commits one entry in each round.
struct BackedUpServer {
    planner: BackupPlanner,
    /// The names with their sizes.
    directory: BTreeMap<String, u64>,
    rotten: BTreeSet<BackupFile>,
    round: u64,
    /// What is added to every wall clock, in seconds.
    skew: u64,
}

impl BackedUpServer {
    fn after(rounds: u64, settings: BackupSettings) -> BackedUpServer {
        let mut server = BackedUpServer {
            planner: BackupPlanner::new(settings, Instant::default()),
            directory: BTreeMap::new(),
            rotten: BTreeSet::new(),
            round: 0,
            skew: 0,
        };
        server.run(rounds);
        server
    }

    fn now(&self) -> Instant {
        Instant::from_nanos(self.round * LOG_INTERVAL * 1_000_000_000)
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_unix_nanos(self.now().as_nanos() + self.skew * 1_000_000_000)
    }

    fn restart(&mut self, settings: BackupSettings) {
        self.planner = BackupPlanner::new(settings, self.now());
        self.survey();
    }

    fn survey(&mut self) -> Option<BackupLoss> {
        let names = Vec::from_iter(self.directory.keys().cloned());
        let listing = BackupListing::of(&names, CHAIN);
        let sizes = listing
            .finished
            .iter()
            .map(|it| (*it, self.directory[&it.to_string()]));

        let survey = BackupSurvey::of(&listing, &sizes.collect(), CHAIN, &self.planner.settings);
        self.planner.observe(self.now(), self.wall(), survey)
    }

    fn mark(&mut self, files: &[BackupFile], suffix: &str) {
        self.directory
            .extend(files.iter().map(|file| (format!("{file}{suffix}"), 0)));
    }

    fn run(&mut self, rounds: u64) {
        for _ in 0..rounds {
            self.round += 1;
            self.survey();
            let is_due = self.planner.is_archive_due(self.now());

            let log = BackupFile::log(CHAIN, self.round - 1, self.round, self.wall());
            assert!(self.planner.needs_log(&log, true));
            self.directory.insert(log.to_string(), 10);
            self.planner.wrote_log(log, self.now());

            if is_due {
                let archive = BackupFile::archive(CHAIN, self.round, self.wall());
                self.directory.insert(archive.to_string(), 100);
                self.directory.insert(archive.context().to_string(), 0);
                self.planner.wrote_archive(self.now(), archive, 100);
            }
            self.carry_out_chores();
        }
    }

    fn carry_out_chores(&mut self) {
        self.survey();
        while let Some(chore) = self.planner.next_chore(self.now()) {
            match chore {
                BackupChore::Verify(mut files) => {
                    self.planner.verified(self.now(), &files);
                    files.retain(|file| self.rotten.contains(file));
                    self.mark(&files, DAMAGED);
                }
                BackupChore::Remove { files, mark, .. } => {
                    let is_removed =
                        |name: &str| files.iter().any(|it| name.starts_with(&it.to_string()));
                    self.directory.retain(|name, _| !is_removed(name));
                    self.directory.extend(mark.map(|it| (it.name(CHAIN), 0)));
                }
                BackupChore::Reship(files, mark) => {
                    self.mark(&files, UNSHIPPED);
                    self.directory.insert(mark.name(CHAIN), 0);
                }
                BackupChore::ClearMark(mark) => drop(self.directory.remove(&mark.name(CHAIN))),
            }
            self.survey();
        }
    }

    /// The first and the last index of each window.
    fn windows(&self) -> Vec<(u64, u64)> {
        let windows = self.planner.survey.windows.iter();
        windows.map(|it| (it.first_index, it.last_index)).collect()
    }

    fn vitals(&self) -> BackupVitals {
        self.planner.vitals(self.now())
    }
}

#[test]
fn a_steady_backup_keeps_its_window_and_reports_nothing() {
    let server = BackedUpServer::after(40, settings());
    assert_eq!(server.windows(), [(26, 40)]);

    let vitals = server.vitals();
    assert!(vitals.has_backup && vitals.age.is_zero());
    assert_eq!(
        (vitals.gaps, vitals.damaged, vitals.shortened),
        (0, 0, None)
    );
}

#[test]
fn a_clock_that_jumps_a_month_expires_nothing() {
    let mut server = BackedUpServer::after(8, settings());
    server.skew = 30 * 86_400;
    server.run(8);
    assert_eq!(server.windows(), [(1, 16)]);
}

#[test]
fn neither_a_clock_step_nor_a_restart_makes_the_backup_look_fresh() {
    let mut server = BackedUpServer::after(2, settings());
    server.skew = 3_600;
    server.run(1);
    server.skew = 0;

    server.round += 6;
    server.survey();
    assert_eq!(
        server.planner.age(server.now()),
        Some(Duration::from_secs(60))
    );

    server.restart(settings());
    assert_eq!(
        server.planner.age(server.now()),
        None,
        "the name is from the future"
    );
    server.round += 3_600 / LOG_INTERVAL;
    server.survey();
    assert_eq!(
        server.planner.age(server.now()),
        None,
        "the clock has reached that name"
    );

    let mut server = BackedUpServer::after(2, settings());
    server.round += 6;
    server.restart(settings());
    assert_eq!(
        server.planner.age(server.now()),
        Some(Duration::from_secs(60))
    );
}

#[test]
fn a_truncated_archive_is_no_good_backup_and_gets_a_successor() {
    let mut server = BackedUpServer::after(2, settings());
    let archive = server.planner.watched_file().unwrap();
    server.directory.insert(archive.to_string(), 7);
    server.rotten.insert(archive);

    server.carry_out_chores();
    assert!(!server.vitals().has_backup);
    assert_eq!(server.vitals().last_damaged, Some(archive.to_string()));

    server.run(2);
    assert_eq!(server.windows(), [(3, 4)]);
    assert!(server.vitals().has_backup);
}

#[test]
fn a_rotten_log_is_found_and_a_new_chain_begins() {
    let rarely = BackupSettings {
        interval: Duration::from_hours(1),
        ..settings()
    };
    let mut server = BackedUpServer::after(3, rarely);
    server.rotten.extend(
        server
            .planner
            .survey
            .newest_chain
            .last()
            .map(|(file, _)| *file),
    );

    server.run(3);
    assert_eq!(server.windows(), [(1, 2), (5, 6)]);
    assert_eq!((server.vitals().gaps, server.vitals().damaged), (1, 1));
}

#[test]
fn a_window_that_the_byte_limit_shortens_is_reported_until_it_has_grown_back() {
    let small = BackupSettings {
        retain_bytes: 250,
        ..settings()
    };
    let mut server = BackedUpServer::after(20, small.clone());
    assert!(server.directory.values().sum::<u64>() <= 250);

    server.restart(small);
    assert!(server.vitals().shortened.is_some());

    server.restart(settings());
    server.run(10);
    assert_eq!(server.vitals().shortened, None);
}

#[test]
fn a_new_or_changed_command_is_given_a_whole_chain() {
    let shipping = |command: &str| BackupSettings {
        ship_command: Some(command.to_owned()),
        ..settings()
    };
    let mut server = BackedUpServer::after(8, settings());

    for (command, expected) in [("one", 5), ("one", 0), ("other", 5), ("one", 5)] {
        server.restart(shipping(command));
        server.carry_out_chores();

        let unshipped = server.planner.unshipped();
        assert_eq!(unshipped.len(), expected, "{command}");
        assert_eq!(unshipped.iter().any(BackupFile::is_archive), expected > 0);
        if let Some(at) = unshipped.iter().position(BackupFile::is_archive) {
            assert!(unshipped[..at].contains(&unshipped[at].context()));
        }
        server
            .directory
            .retain(|name, _| !name.ends_with(UNSHIPPED));
    }
}

#[test]
fn an_emptied_directory_is_a_gap() {
    let mut server = BackedUpServer::after(3, settings());
    server.directory.clear();
    assert!(matches!(server.survey(), Some(BackupLoss::Disappeared(..))));

    server.run(1);
    assert_eq!((server.windows(), server.vitals().gaps), (vec![(4, 4)], 1));
    assert!(server.planner.vitals(server.now()).has_lost_files);
}
