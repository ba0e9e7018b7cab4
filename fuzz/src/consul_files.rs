//! Consul's `state.bin`, and the files in a client agent's data directory.

use muster_consul::{export, import_archive, import_state, read_agent_file};
use muster_model::Timestamp;
use muster_node::local::RecordFolder;
use muster_state::State;
use muster_state::archive::ArchiveReader;

/// What an import accepts, a server must load, and the way back must write.
pub fn run(input: &[u8]) {
    for folder in RecordFolder::ALL {
        drop(read_agent_file(
            folder,
            input,
            Timestamp::from_unix_nanos(0),
        ));
    }
    let Ok(sections) = import_state(input.to_vec()).and_then(|snapshot| snapshot.rows.encode())
    else {
        return;
    };
    let state = State::decode(&sections.concat()).expect("an import is a valid state");
    state.check_invariants();
    let again = import_state(export(state.rows(), "dc1").flatten().collect())
        .expect("an export is readable");
    assert_eq!(again.rows.entries, state.rows().entries);
}

/// A real snapshot without its large values, a service and a check.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let sample: &[u8] = include_bytes!("../../tests/consul/sample.snap");
    let mut rows = ArchiveReader::open(sample)
        .and_then(import_archive)
        .expect("the sample is valid")
        .rows;
    rows.entries.retain(|entry| entry.value.len() < 100);
    vec![
        ("state", export(rows, "dc1").flatten().collect()),
        ("service", br#"{"Token":"t","Service":{"ID":"a","Service":"b","Meta":{},"Weights":{"Passing":2}}}"#.to_vec()),
        ("check", br#"{"Check":{"CheckID":"a","ServiceID":"b"},"ChkType":{"TCP":"c:1","Interval":1000000000}}"#.to_vec()),
    ]
}
