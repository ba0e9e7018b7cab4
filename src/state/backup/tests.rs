use super::*;
use crate::arbitrary::a_command;
use crate::archive::{self, Meta};
use crate::{Command, Condition, KvCommand, Stamped, State};
use muster_model::{Index, Key, Timestamp};
use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};
use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::time::Duration;

const CHAIN: ChainName = ChainName {
    cluster: 0xabc,
    epoch: 0,
    server: 1,
};

fn second(number: u64) -> Timestamp {
    Timestamp::from_unix_nanos(1_700_000_000_000_000_000 + number * 1_000_000_000)
}

/// A server that backs up one command a second.
#[derive(Default)]
struct BackedUp {
    files: BTreeMap<String, Vec<u8>>,
    state: State,
    log: Index,
    after: Index,
    content: Vec<u8>,
    /// The archive's content after each command.
    expected: BTreeMap<Index, Vec<Vec<u8>>>,
}

impl BackedUp {
    fn index(&self) -> Index {
        self.state.index_of(self.log)
    }

    fn apply(&mut self, command: Command) {
        let stamped = Stamped {
            optional: Default::default(),
            at: second(self.log + 1),
            command,
            checksum: None,
        };
        let (step, mut next) = (self.state.backup_step(&stamped), self.state.clone());
        next.apply(self.log + 1, &stamped);

        let is_replaced = next.restored_at() != self.state.restored_at();
        if is_replaced {
            self.finish_log();
        }
        self.state = next;
        self.log += 1;

        let index = self.index();
        if is_replaced {
            self.after = index;
            self.write_archive();
        } else {
            append_step(&mut self.content, index, stamped.at, &step);
        }
        self.expected.insert(index, self.state.archived().collect());
    }

    fn put(&mut self, count: u64) {
        for _ in 0..count {
            self.apply(Command::Kv(KvCommand::Put {
                key: Key::new(format!("key/{}", self.log).as_bytes()),
                value: "value".into(),
                flags: 0,
                condition: Condition::Always,
            }));
        }
    }

    fn write_archive(&mut self) -> BackupFile {
        let file = BackupFile::archive(CHAIN, self.index(), second(self.log));
        let mut bytes = Cursor::new(Vec::new());
        let meta = Meta::new(1, 1, file.unix_millis());
        archive::write(&mut bytes, &self.state, meta).unwrap();

        self.files.insert(file.to_string(), bytes.into_inner());
        let context = encode_context(&file, &self.state);
        self.files.insert(file.context().to_string(), context);
        file
    }

    fn finish_log(&mut self) -> BackupFile {
        let file = BackupFile::log(CHAIN, self.after, self.index(), second(self.log));
        let mut content = std::mem::take(&mut self.content);
        append_leader_time(&mut content, file.time);
        self.files
            .insert(file.to_string(), encode_segment(&file, &content));
        self.after = self.index();
        file
    }

    fn names(&self) -> Vec<BackupFile> {
        let names = self.files.keys();
        names.map(|name| BackupFile::parse(name).unwrap()).collect()
    }

    fn recover(&self, target: RecoveryTarget) -> Result<RecoveredState, RecoveryFailure> {
        recover(&self.names(), target, |name| {
            let bytes = self.files.get(name).ok_or(io::ErrorKind::NotFound)?;
            Ok(bytes.as_slice())
        })
    }

    /// The indexes of the holes, and the files that are named.
    fn verify(&self) -> (Vec<(Index, Index)>, Vec<BackupFile>) {
        let verdict = verify(&self.names(), |name| {
            let bytes = self.files.get(name).ok_or(io::ErrorKind::NotFound)?;
            Ok(bytes.as_slice())
        });
        let holes = verdict.holes.iter().map(|it| (it.from.0, it.to.0));
        (holes.collect(), verdict.unusable.into_keys().collect())
    }

    /// Its files, of ten bytes each.
    fn retained(&self) -> Vec<RetainedFile> {
        let retained = |file| RetainedFile {
            file,
            bytes: 10,
            is_damaged: false,
            is_held: false,
        };
        self.names().into_iter().map(retained).collect()
    }

    fn keys_at(&self, target: RecoveryTarget) -> Result<usize, String> {
        let recovered = self.recover(target).map_err(|error| error.to_string())?;
        Ok(recovered.state.kv().len())
    }

    /// Archives at 0 and 25, and logs that end at 10, 20, 30 and 40.
    fn with_forty_keys() -> (BackedUp, [BackupFile; 2], [BackupFile; 4]) {
        let mut server = BackedUp::default();
        let mut archives = vec![server.write_archive()];
        let logs = [0, 1, 2, 3].map(|number| {
            server.put(5);
            if number == 2 {
                archives.push(server.write_archive());
            }
            server.put(5);
            server.finish_log()
        });
        (server, archives.try_into().unwrap(), logs)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn every_index_replays_to_the_same_archive(
        commands in proptest::collection::vec(a_command(), 1..40),
        start in 0usize..20,
    ) {
        let mut server = BackedUp::default();
        let start = start.min(commands.len() - 1);
        for (at, command) in commands.into_iter().enumerate() {
            if at == start {
                server.files.clear();
                server.expected.clear();
                server.write_archive();
            }
            server.apply(command);
            if at % 7 == 3 {
                server.finish_log();
            }
        }
        server.finish_log();

        for (index, expected) in &server.expected {
            match server.recover(RecoveryTarget::Index(*index)) {
                Err(RecoveryFailure::Migrating(_)) => {}
                recovered => prop_assert_eq!(&Vec::from_iter(recovered.unwrap().state.archived()), expected),
            }
        }
    }
}

#[test]
fn a_name_reads_back_and_no_other_is_taken_for_one() {
    let log = BackupFile::log(CHAIN, 7, 9, second(1).after(Duration::from_micros(2_500)));
    let name = "0000000000000abc-0-00000001-000000000007-000000000009-20231114T221321.002Z.log";
    assert_eq!(log.to_string(), name);
    assert_eq!(BackupFile::parse(name), Some(log));

    let others = [
        format!("{name}.tmp"),
        name.replace(".log", ".snap"),
        name.replace("0007", "0017"),
        name.replace("-0-", "-+0-"),
        "backup.snap".to_owned(),
    ];
    for other in others {
        assert_eq!(BackupFile::parse(&other), None, "{other}");
    }
}

#[test]
fn a_time_gets_the_state_before_the_first_later_change() {
    let (server, ..) = BackedUp::with_forty_keys();

    for number in 0..40 {
        let later = second(number).after(Duration::from_millis(999));
        for time in [second(number), later] {
            assert_eq!(
                server.keys_at(RecoveryTarget::Time(time)),
                Ok(number as usize)
            );
        }
    }
    assert_eq!(server.keys_at(RecoveryTarget::Time(second(40))), Ok(40));
    assert_eq!(server.keys_at(RecoveryTarget::Latest), Ok(40));

    for beyond in [RecoveryTarget::Time(second(41)), RecoveryTarget::Index(41)] {
        let error = server.keys_at(beyond).unwrap_err();
        assert!(
            error.contains("the backup ends") && error.ends_with("(index 40)"),
            "{error}"
        );
    }
    let error = server.keys_at(RecoveryTarget::Time(Timestamp::default()));
    assert!(error.unwrap_err().contains("before the backup"));
}

#[test]
fn a_gap_is_refused_with_its_files_and_the_last_time_before_it() {
    let (mut server, _, logs) = BackedUp::with_forty_keys();
    server.files.remove(&logs[1].to_string());

    let windows = recovery_windows(&server.names());
    let indexes = Vec::from_iter(windows.iter().map(|it| (it.first_index, it.last_index)));
    assert_eq!(indexes, [(0, 10), (25, 40)]);
    assert!(windows[1].has_gap_after(&windows[0]));

    for within in [RecoveryTarget::Time(second(11)), RecoveryTarget::Index(24)] {
        let error = server.keys_at(within).unwrap_err();
        let named = [
            logs[0].to_string(),
            logs[2].to_string(),
            second(10).rfc3339(),
        ];
        assert!(named.iter().all(|it| error.contains(it)), "{error}");
    }
    assert_eq!(server.keys_at(RecoveryTarget::Index(10)), Ok(10));
    assert_eq!(server.keys_at(RecoveryTarget::Index(27)), Ok(27));
}

#[test]
fn any_damage_of_a_log_is_named_and_never_replayed() {
    let (mut server, _, logs) = BackedUp::with_forty_keys();
    let name = logs[3].to_string();
    let intact = server.files[&name].clone();

    let flipped = (0..intact.len()).step_by(5).map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        bytes
    });
    let cut = (0..intact.len())
        .step_by(9)
        .map(|length| intact[..length].to_vec());
    let renamed = server.files[&logs[2].to_string()].clone();

    for bytes in flipped.chain(cut).chain([renamed]) {
        server.files.insert(name.clone(), bytes);
        let error = server.keys_at(RecoveryTarget::Latest).unwrap_err();
        assert!(
            error.contains(&name) && error.ends_with("(index 30)"),
            "{error}"
        );
    }
}

#[test]
fn an_earlier_archive_or_another_servers_log_makes_up_for_a_damaged_one() {
    let (mut server, archives, logs) = BackedUp::with_forty_keys();
    server
        .files
        .get_mut(&archives[1].to_string())
        .unwrap()
        .pop();

    let mut other = logs[1];
    other.chain.server = 2;
    let bytes = server
        .files
        .insert(logs[1].to_string(), Vec::new())
        .unwrap();
    let content = segment::decode_segment(&logs[1], &bytes).unwrap();
    server
        .files
        .insert(other.to_string(), encode_segment(&other, &content));

    let recovered = server.recover(RecoveryTarget::Index(33)).unwrap();
    assert_eq!(
        (recovered.state.kv().len(), recovered.skipped.len()),
        (33, 2)
    );

    let older = server.files[&archives[0].to_string()].clone();
    server.files.insert(archives[1].to_string(), older);
    let recovered = server.recover(RecoveryTarget::Index(33)).unwrap();
    assert_eq!(recovered.state.kv().len(), 33);
    assert!(recovered.skipped.concat().contains("another snapshot"));

    server.files.remove(&archives[0].to_string());
    let error = server.keys_at(RecoveryTarget::Index(33)).unwrap_err();
    assert!(error.contains(&archives[1].to_string()), "{error}");
}

#[test]
fn a_name_from_a_wrong_clock_chooses_no_index() {
    let (mut server, ..) = BackedUp::with_forty_keys();
    let follower = ChainName { server: 2, ..CHAIN };
    let ahead = BackupFile::log(follower, 10, 10, second(3_600));
    server
        .files
        .insert(ahead.to_string(), encode_segment(&ahead, &[]));

    for number in [5, 15, 35] {
        let recovered = server
            .recover(RecoveryTarget::Time(second(number)))
            .unwrap();
        assert_eq!(
            (recovered.index, recovered.is_time_unconfirmed),
            (number, false)
        );
    }
    assert!(server.recover(RecoveryTarget::Time(second(41))).is_err());
    assert_eq!(recovery_windows(&server.names())[0].last_time, second(40));
}

#[test]
fn a_quiet_end_is_unconfirmed_without_the_leaders_record() {
    let (mut server, ..) = BackedUp::with_forty_keys();
    let quiet = BackupFile::log(CHAIN, 40, 40, second(60));
    let mut confirmed = Vec::new();
    append_leader_time(&mut confirmed, quiet.time);

    for content in [Vec::new(), confirmed] {
        server
            .files
            .insert(quiet.to_string(), encode_segment(&quiet, &content));
        let recovered = server.recover(RecoveryTarget::Time(second(50))).unwrap();
        assert_eq!(
            (recovered.index, recovered.is_time_unconfirmed),
            (40, content.is_empty())
        );
    }
}

#[test]
fn verification_finds_what_the_names_promise_in_vain() {
    let (intact, archives, logs) = BackedUp::with_forty_keys();
    assert_eq!(intact.verify(), (vec![], vec![]));

    let with_cut = |file: BackupFile| {
        let (mut server, ..) = BackedUp::with_forty_keys();
        server
            .files
            .get_mut(&file.to_string())
            .unwrap()
            .truncate(20);
        server.verify()
    };
    assert_eq!(with_cut(archives[1]), (vec![], vec![archives[1]]));
    assert_eq!(with_cut(logs[1]), (vec![(10, 25)], vec![logs[1]]));
    assert_eq!(with_cut(logs[3]), (vec![(30, 40)], vec![logs[3]]));
    assert_eq!(with_cut(archives[0]).0, [(0, 25)]);

    let (mut server, ..) = BackedUp::with_forty_keys();
    server.files.retain(|name, _| name.ends_with(".log"));
    assert_eq!(server.verify(), (vec![(10, 40)], logs.to_vec()));
}

fn retention(seconds: u64, bytes: u64) -> BackupRetention {
    BackupRetention {
        age: Duration::from_secs(seconds),
        bytes,
        log_interval: Duration::from_secs(10),
    }
}

#[test]
fn retention_keeps_the_newest_chain() {
    let (server, archives, logs) = BackedUp::with_forty_keys();
    let expired = |age, bytes| {
        let expiry = expired_files(&server.retained(), CHAIN, retention(age, bytes));
        (expiry.files, expiry.is_early)
    };
    let oldest = vec![archives[0], archives[0].context(), logs[0], logs[1]];

    // The first archive is needed until a log after the second is older than the retention.
    assert_eq!(expired(10, 80), (vec![], false));
    assert_eq!(expired(9, 80), (oldest.clone(), false));
    assert_eq!(expired(100, 79), (oldest.clone(), true));
    assert_eq!(expired(0, 0), (oldest, false));
}

#[test]
fn no_jump_of_a_clock_makes_a_file_older() {
    let (server, ..) = BackedUp::with_forty_keys();
    let mut files = server.retained();
    let month = 30 * 86_400;
    for time in [month, month + 10] {
        let file = BackupFile::log(CHAIN, 40, 40, second(time));
        files.push(RetainedFile { file, ..files[0] });
    }

    assert_eq!(expired_files(&files, CHAIN, retention(20, 1_000)).files, []);
    assert_eq!(
        expired_files(&files, CHAIN, retention(19, 1_000))
            .files
            .len(),
        4
    );
}

#[test]
fn neither_a_damaged_archive_nor_age_takes_the_last_copy() {
    let (server, archives, logs) = BackedUp::with_forty_keys();
    let expired = |change: &dyn Fn(&mut RetainedFile), bytes| {
        let mut files = server.retained();
        files.iter_mut().for_each(change);
        expired_files(&files, CHAIN, retention(0, bytes))
            .files
            .len()
    };

    assert_eq!(expired(&|it| it.is_damaged = it.file == archives[1], 0), 0);
    assert_eq!(expired(&|it| it.is_held = it.file == logs[0], 80), 0);
    assert_eq!(expired(&|it| it.is_held = it.file == logs[0], 79), 4);
}

#[test]
fn the_last_archive_of_an_earlier_epoch_outlasts_the_byte_limit_at_first() {
    let (server, ..) = BackedUp::with_forty_keys();
    let own = ChainName { epoch: 1, ..CHAIN };
    let mut files = server.retained();
    for time in [50, 60] {
        let file = BackupFile::log(own, 7, 7, second(time));
        files.push(RetainedFile { file, ..files[0] });
    }

    assert_eq!(expired_files(&files, own, retention(20, 0)).files.len(), 4);
    assert_eq!(expired_files(&files, own, retention(19, 0)).files.len(), 8);
}

#[test]
fn the_byte_limit_takes_an_abandoned_chain_and_spares_a_running_servers() {
    let (server, ..) = BackedUp::with_forty_keys();
    let own = ChainName { server: 2, ..CHAIN };
    let expired = |index, start: u64, bytes| {
        let mut files = server.retained();
        for round in 0..5 {
            let file = BackupFile::log(own, index, index, second(start + 10 * round));
            files.push(RetainedFile { file, ..files[0] });
        }
        expired_files(&files, own, retention(1_000, bytes))
            .files
            .len()
    };

    assert_eq!(expired(50, 50, 1_000), 0);
    assert_eq!(expired(50, 50, 0), 8);
    assert_eq!(expired(35, 35, 0), 4);
}

#[test]
fn every_value_that_is_written_reads_back() {
    muster_model::codec::samples::every_value_comes_back::<BackupStep<'static>>("backup log");
}
