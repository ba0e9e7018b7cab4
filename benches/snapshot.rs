//! Cost of writing, verifying and importing a snapshot archive (default: a million keys), and the overhead of history
//! per write. `cargo bench --bench snapshot [keys]`.

use muster_consul::{export, import_archive};
use muster_model::{Key, Timestamp};
use muster_runtime::{Runtime, tokio::Tokio};
use muster_state::archive::{ArchiveReader, Meta, write, write_encoded};
use muster_state::{Command, Condition, KvCommand, Stamped, State};
use std::fs::File;
use std::io::BufReader;

/// As in the agent.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Bytes of a value.
const VALUE: usize = 64;

fn main() {
    let keys: u64 = std::env::args()
        .filter_map(|arg| arg.parse().ok())
        .next()
        .unwrap_or(1_000_000);
    let mut state = State::default();
    let filled = seconds(|| (1..=keys).for_each(|index| put(&mut state, index, index)));
    println!(
        "{:<40}{:>10.3} us",
        "a put, applied alone",
        filled / keys as f64 * 1e6
    );
    let path = std::env::temp_dir().join(format!("muster-bench-snapshot-{}", std::process::id()));
    let mut length = 0;
    let saved = seconds(|| {
        let file = File::create(&path).expect("a temporary file");
        length = write(file, &state, Meta::new(keys, 1, 0))
            .expect("room on the disk")
            .1;
    });
    println!(
        "{:<40}{saved:>10.3} s, {} MB",
        format!("an archive of {keys} keys, written"),
        length >> 20
    );
    let open = || {
        ArchiveReader::open(BufReader::new(File::open(&path).expect("just written")))
            .expect("an archive")
    };
    let read = seconds(|| {
        let mut reader = open();
        while reader.piece(1 << 20).expect("whole").is_some() {}
    });
    println!("{:<40}{read:>10.3} s", "the same, checked");
    // A restore reads Muster's archive twice: to check it, and to load it. Consul's is converted while it is checked.
    let (mut own, mut imported) = (State::default(), State::default());
    let loaded = read + seconds(|| own = open().load().expect("whole"));
    println!("{:<40}{loaded:>10.3} s", "the same, checked and loaded");
    let meta = Meta {
        format: String::new(),
        ..Meta::new(keys, 1, 0)
    };
    write_encoded(
        File::create(&path).expect("a temporary file"),
        export(state.rows(), "dc1"),
        meta,
    )
    .expect("room on the disk");
    let converted = seconds(|| {
        let sections = import_archive(open())
            .expect("whole")
            .rows
            .encode()
            .expect("consistent rows");
        imported = State::decode(&sections.concat()).expect("a state");
    });
    assert!(imported.rows().entries == own.rows().entries);
    println!(
        "{:<40}{converted:>10.3} s, {:.2} times as long",
        "the same from Consul's format",
        converted / loaded
    );
    std::fs::remove_file(&path).expect("it is ours");
}

fn put(state: &mut State, index: u64, key: u64) {
    let key = Key::new(format!("services/web/{key:08}").as_bytes());
    let value = key.iter().cycle().take(VALUE).copied().collect::<Vec<u8>>();
    let command = Command::Kv(KvCommand::Put {
        key,
        value: value.into(),
        flags: 0,
        condition: Condition::Always,
    });
    state.apply(
        index,
        &Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::from_unix_nanos(index),
            command,
        },
    );
}

/// Seconds that `work` takes.
fn seconds(work: impl FnOnce()) -> f64 {
    let begun = Tokio::now();
    work();
    Tokio::now().since(begun).as_secs_f64()
}
