//! Records that the sample from Consul 1.10 lacks: those of later releases and of Enterprise, and malformed ones.

use super::msgpack::pack;
use super::{
    ConsulSnapshot, ImportAction, KeyImport, SnapshotFeed, export, import_archive, import_state,
    read_agent_file,
};
use muster_acl::{Resource, Rights};
use muster_config::DefaultPolicy;
use muster_model::{Datacenter, Probe, Secret, Timestamp};
use muster_node::local::{RecordFolder, StoredRecord};
use muster_state::State;
use muster_state::archive::ArchiveReader;
use muster_state::kv::Entry;
use serde_json::{Value, json};
use std::sync::Arc;

const SAMPLE: &[u8] = include_bytes!("../../tests/consul/sample.snap");
const ID: &str = "11111111-1111-4111-8111-111111111111";

fn packed(records: &[(u8, Value)]) -> Vec<u8> {
    pack(&[], &json!({"LastIndex": 50}), &[])
        .into_iter()
        .chain(
            records
                .iter()
                .flat_map(|(kind, row)| pack(&[*kind], row, &[])),
        )
        .collect()
}

fn loaded(snapshot: ConsulSnapshot) -> State {
    snapshot.check("dc1").unwrap();
    let state = State::decode(&snapshot.rows.encode().unwrap().concat()).unwrap();
    state.check_invariants();
    state
}

#[test]
fn the_way_back_keeps_every_row() {
    let state = loaded(
        ArchiveReader::open(SAMPLE)
            .and_then(import_archive)
            .unwrap(),
    );
    assert_eq!(
        (
            state.kv().len(),
            state.sessions().len(),
            state.acl().tokens().count()
        ),
        (17, 4, 14)
    );
    assert_eq!(
        loaded(import_state(export(state.rows(), "dc1").flatten().collect()).unwrap()).rows(),
        state.rows()
    );
}

#[test]
fn what_cannot_be_carried_over_safely_is_refused_by_name() {
    for (record, why) in [
        (
            (2, json!({"Key": "a", "Namespace": "team"})),
            "namespace \"team\"",
        ),
        (
            (
                0,
                json!({"Node": "n", "Service": {"ID": "a", "Service": "a", "Partition": "p"}}),
            ),
            "partition \"p\"",
        ),
        (
            (0, json!({"Node": "n", "Datacenter": "east"})),
            "datacenter \"east\"",
        ),
        (
            (19, json!({"ID": ID, "Name": "odd", "Rules": "key {"})),
            "policy \"odd\"",
        ),
        (
            (19, json!({"ID": ID, "Name": "odd", "Rules": 7})),
            "Rules: invalid type",
        ),
        (
            (
                19,
                json!({"ID": ID, "Namespace": "default", "Rules": "namespace_prefix \"\" { acl = \"deny\" }"}),
            ),
            "inside namespace_prefix",
        ),
        (
            (
                17,
                json!({"AccessorID": ID, "SecretID": "s", "TemplatedPolicies": [{"TemplateName": "builtin/new"}]}),
            ),
            "builtin/new",
        ),
        (
            (
                17,
                json!({"AccessorID": ID, "SecretID": "s", "ExpirationTime": "soon"}),
            ),
            "ExpirationTime must be a time",
        ),
        ((17, json!({"AccessorID": ID})), "SecretID"),
        ((4, json!({})), "record type 4"),
        ((44, json!({})), "record type 44"),
    ] {
        let refused = import_state(packed(&[record]))
            .unwrap()
            .check("dc1")
            .unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn rows_of_peers_and_of_the_mesh_are_left_out_with_what_depends_on_them() {
    let snapshot = import_state(packed(&[
        (65, json!("opaque")),
        (0, json!({"Node": "far", "PeerName": "peer"})),
        (
            0,
            json!({"Node": "n", "Service": {"ID": "Web", "Service": "web", "Namespace": "default", "Locality": {"Zone": "a"}, "New": [1]}}),
        ),
        (
            0,
            json!({"Node": "n", "Service": {"ID": "p", "Service": "p", "Kind": "connect-proxy"}}),
        ),
        (
            0,
            json!({"Node": "n", "Check": {"CheckID": "of-web", "ServiceID": "web"}}),
        ),
        (
            0,
            json!({"Node": "n", "Check": {"CheckID": "of-proxy", "ServiceID": "p"}}),
        ),
        (3, json!({"ID": ID, "Node": "N", "Checks": ["of-proxy"]})),
        (
            2,
            json!({"Key": "lock", "Session": ID, "LockIndex": 3, "ModifyIndex": 70}),
        ),
        (
            7,
            json!({"ID": ID, "Session": ID, "Service": {"Service": "web"}}),
        ),
    ]));
    let snapshot = snapshot.unwrap();
    assert_eq!(
        snapshot.report.texts(ImportAction::LeftOut).count(),
        7,
        "{:?}",
        snapshot.report
    );
    let state = loaded(snapshot);
    assert_eq!(
        [
            state.nodes().len(),
            state.services().len(),
            state.checks().len(),
            state.sessions().len()
        ],
        [1, 1, 1, 0]
    );
    assert_eq!(
        state
            .services()
            .at("n", "Web")
            .unwrap()
            .optional()
            .locality()
            .unwrap()
            .zone,
        "a"
    );
    let lock = state.kv().get(b"lock").unwrap();
    assert_eq!(
        (lock.session(), lock.lock_index(), state.last_change()),
        (None, 3, 70)
    );
}

#[test]
fn a_legacy_anonymous_token_has_its_own_rules_and_no_others() {
    let token = json!({"AccessorID": "00000000-0000-0000-0000-000000000002", "SecretID": "anonymous", "Rules": "key \"a/\" { policy = \"read\" }"});
    let state = loaded(import_state(packed(&[(17, token)])).unwrap());
    let rights = Rights::of(
        state
            .acl()
            .resolve(Secret::anonymous(), &Datacenter::parse("dc1").unwrap())
            .unwrap()
            .into(),
        DefaultPolicy::Deny,
    );
    assert_eq!(
        ["a/b", "b"].map(|key| rights.allows(Resource::Key.read(), key)),
        [true, false]
    );
}

#[test]
fn the_mark_or_any_token_closes_the_bootstrap() {
    for record in [
        (16, json!({"Key": "acl-token-bootstrap", "Value": 7})),
        (17, json!({"AccessorID": ID, "SecretID": "s"})),
    ] {
        assert!(
            loaded(import_state(packed(&[record])).unwrap())
                .acl()
                .is_bootstrapped()
        );
    }
}

#[test]
fn a_cut_deep_or_endless_record_is_an_error() {
    let (header, whole) = (packed(&[]), packed(&[(2, json!({"Key": "a"}))]));
    for length in (0..whole.len()).filter(|length| *length != header.len()) {
        assert!(
            import_state(whole[..length].to_vec()).is_err(),
            "cut to {length}"
        );
    }
    assert!(
        import_state([&header[..], &[0], &[0x91; 100_000]].concat())
            .unwrap_err()
            .contains("depth")
    );
    assert!(
        import_state(
            [
                &header[..],
                &[2, 0xdb, 0xff, 0xff, 0xff, 0xff],
                &vec![0; 33 << 20]
            ]
            .concat()
        )
        .unwrap_err()
        .contains("the limit")
    );
}

#[test]
fn an_expired_heartbeat_is_ignored_and_an_old_h2ping_uses_tls() {
    let read = |folder, file: Value| {
        read_agent_file(
            folder,
            file.to_string().as_bytes(),
            Timestamp::from_unix_nanos(10_000_000_000),
        )
        .unwrap()
    };
    assert_eq!(
        [9, 11].map(|at| read(
            RecordFolder::States,
            json!({"CheckID": "a", "Status": "passing", "Expires": at})
        )
        .is_some()),
        [false, true]
    );
    for (given, has_tls) in [(Value::Null, true), (json!(false), false)] {
        let file = json!({"Check": {"CheckID": "a"}, "ChkType": {"H2PING": "a:1", "Interval": 1_000_000_000, "H2PingUseTLS": given}});
        let StoredRecord::Check { definition, .. } =
            read(RecordFolder::Checks, file).unwrap().record
        else {
            panic!("a check")
        };
        assert!(matches!(definition.probe, Probe::H2Ping { tls, .. } if tls.is_some() == has_tls));
    }
}

/// The sample with 6 MB of further keys that do not compress, so that a feed begins before the download ends.
fn large_snapshot() -> Vec<u8> {
    let mut rows = ArchiveReader::open(SAMPLE)
        .and_then(import_archive)
        .unwrap()
        .rows;
    let template = rows
        .entries
        .iter()
        .find(|it| it.session().is_none())
        .unwrap()
        .clone();

    let mut noise = 1_u64;
    for number in 0..60 {
        let value = (0..100_000).map(|_| {
            noise = noise
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (noise >> 56) as u8
        });
        rows.entries.push(Arc::new(Entry {
            key: format!("large/{number}").as_str().into(),
            value: value.collect(),
            ..(*template).clone()
        }));
    }

    let mut meta = ArchiveReader::open(SAMPLE).unwrap().meta().clone();
    meta.size = 0;
    let mut file = std::io::Cursor::new(Vec::new());
    muster_state::archive::write_encoded(&mut file, export(rows, "dc1"), meta).unwrap();
    file.into_inner()
}

#[test]
fn a_download_is_imported_as_it_arrives_and_a_scan_keeps_no_value() {
    let file = large_snapshot();
    let fed = |keys, file: &[u8]| {
        let mut feed = SnapshotFeed::new(keys);
        file.chunks(70_001).try_for_each(|part| feed.push(part))?;
        feed.finish()
    };

    let whole = ArchiveReader::open(&file[..])
        .and_then(import_archive)
        .unwrap();
    assert!(fed(KeyImport::All, &file).unwrap().rows == whole.rows);

    let scan = fed(KeyImport::LocksOnly, &file).unwrap();
    let is_bare_lock = |it: &Arc<Entry>| it.session().is_some() && it.value.is_empty();
    assert_eq!(scan.report, whole.report);
    assert!(!scan.rows.entries.is_empty() && scan.rows.entries.iter().all(is_bare_lock));
    assert!(scan.omitted_bytes() > 6_000_000);

    assert!(fed(KeyImport::LocksOnly, &file[..file.len() / 2]).is_err());
}
