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
        let content = std::mem::take(&mut self.content);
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
    assert!(recovered.skipped.concat().contains("another archive"));

    server.files.remove(&archives[0].to_string());
    let error = server.keys_at(RecoveryTarget::Index(33)).unwrap_err();
    assert!(error.contains(&archives[1].to_string()), "{error}");
}

#[test]
fn retention_keeps_the_newest_chain_and_never_touches_another_cluster() {
    let (server, archives, logs) = BackedUp::with_forty_keys();
    let mut files = Vec::from_iter(server.names().into_iter().map(|file| (file, 10)));
    for (mut file, _) in files.clone() {
        file.chain.cluster += 1;
        files.push((file, 1_000));
    }
    let expired = |age: u64, bytes: u64, now: u64| {
        let age = Duration::from_secs(age);
        expired_files(&files, CHAIN, BackupRetention { age, bytes }, second(now))
    };
    let oldest = [archives[0], archives[0].context(), logs[0], logs[1]];

    // The first archive is needed for as long as the second is younger than the retention.
    assert_eq!(expired(15, 80, 40), []);
    assert_eq!(expired(14, 80, 40), oldest);
    assert_eq!(expired(100, 79, 40), oldest);
    assert_eq!(expired(0, 0, 1_000_000), oldest);
}

#[test]
fn the_last_archive_of_an_earlier_epoch_goes_only_by_age() {
    let (server, ..) = BackedUp::with_forty_keys();
    let files = Vec::from_iter(server.names().into_iter().map(|file| (file, 10)));
    let own = ChainName { epoch: 1, ..CHAIN };
    let retention = BackupRetention {
        age: Duration::from_secs(100),
        bytes: 0,
    };

    assert_eq!(expired_files(&files, own, retention, second(140)).len(), 4);
    assert_eq!(expired_files(&files, own, retention, second(141)).len(), 8);
}

#[test]
fn every_value_that_is_written_reads_back() {
    muster_model::codec::samples::every_value_comes_back::<BackupStep<'static>>("backup log");
}
