use super::{DataDirError, LAYOUT, LAYOUT_FILE, NODE_ID_FILE, open};
use muster_config::{Config, DefaultsProfile, Host, Sources, load};
use muster_model::NodeId;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

/// A temporary directory.
struct Place(PathBuf);

impl Place {
    fn new() -> Place {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "muster-data-dir-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        Place(std::env::temp_dir().join(name))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.0.join(name).parent().unwrap()).unwrap();
        std::fs::write(self.0.join(name), text).unwrap();
    }

    /// The node ID or the error. The directory is unlocked again.
    fn opened(&self, configured: Option<NodeId>) -> Result<NodeId, DataDirError> {
        let config = config(configured);
        Tokio::block_on(open::<Tokio>(self.0.clone(), &config)).map(|found| found.node_id)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn config(node_id: Option<NodeId>) -> Config {
    let host = Host {
        name: "box".to_owned(),
        ..Host::default()
    };
    let config = load(
        &Sources {
            profile: DefaultsProfile::Dev,
            ..Sources::default()
        },
        &host,
    )
    .unwrap();
    Config { node_id, ..config }
}

#[test]
fn an_identity_is_drawn_once_and_kept() {
    let (one, other) = (Place::new(), Place::new());
    let drawn = one.opened(None).unwrap();
    assert_eq!(one.opened(None).unwrap(), drawn);
    assert_eq!(one.read(NODE_ID_FILE).trim(), drawn.to_string());
    assert_ne!(other.opened(None).unwrap(), drawn);
}

#[test]
fn a_configured_identity_is_written_down_and_never_changed() {
    let place = Place::new();
    let (first, second) = (NodeId::from(1), NodeId::from(2));
    assert_eq!(place.opened(Some(first)).unwrap(), first);
    assert_eq!(place.opened(None).unwrap(), first);
    assert!(
        matches!(place.opened(Some(second)), Err(DataDirError::IdChanged { configured, kept, .. }) if (configured, kept) == (second, first))
    );
    assert_eq!(place.opened(Some(first)).unwrap(), first);
}

#[test]
fn a_damaged_identity_is_named_and_left_as_it_is() {
    for damage in ["", "not-an-id", "00000000-0000-0000-0000-00000000000"] {
        let place = Place::new();
        place.write(NODE_ID_FILE, damage);
        let refused = place.opened(None).unwrap_err();
        assert!(
            matches!(&refused, DataDirError::Corrupt { file, .. } if file.ends_with(NODE_ID_FILE)),
            "{refused}"
        );
        assert_eq!(place.read(NODE_ID_FILE), damage);
    }
}

#[test]
fn a_newer_layout_is_refused_before_anything_is_written() {
    let place = Place::new();
    place.write(LAYOUT_FILE, &(LAYOUT + 1).to_string());
    let refused = place.opened(None).unwrap_err();
    assert!(
        matches!(refused, DataDirError::Newer { found, .. } if found == LAYOUT + 1),
        "{refused}"
    );
    assert!(!place.0.join(NODE_ID_FILE).exists());
    place.write(LAYOUT_FILE, "one");
    assert!(matches!(
        place.opened(None),
        Err(DataDirError::Corrupt { .. })
    ));
}

#[test]
fn a_directory_has_one_agent_at_a_time() {
    let place = Place::new();
    let config = config(None);
    let held = Tokio::block_on(open::<Tokio>(place.0.clone(), &config)).unwrap();
    assert!(matches!(place.opened(None), Err(DataDirError::InUse(path)) if path == place.0));
    drop(held);
    place.opened(None).unwrap();
}

#[test]
fn a_server_refuses_a_consul_servers_directory_and_writes_nothing() {
    for file in ["raft/raft.db", "raft/peers.info", "raft/wal/wal-meta.db"] {
        let place = Place::new();
        place.write(file, "");
        place.write("raft/wal/00000000000000000001-0000000000000000.wal", "");
        let refused = place.opened(None).unwrap_err().to_string();
        assert!(
            refused.contains(&format!("a Consul server ({file})"))
                && refused.contains("snapshot restore"),
            "{refused}"
        );
        assert_eq!(
            std::fs::read_dir(&place.0).unwrap().count(),
            1,
            "only raft/ is there"
        );
    }
}

#[test]
fn consuls_log_stops_neither_a_client_agent_nor_a_server_with_a_log_of_its_own() {
    let place = Place::new();
    place.write("raft/raft.db", "");
    let id = Tokio::block_on(open::<Tokio>(
        place.0.clone(),
        &Config {
            server: false,
            ..config(None)
        },
    ))
    .unwrap()
    .node_id;
    assert!(
        matches!(place.opened(None), Err(DataDirError::Consul { .. })),
        "a client agent's files do not make it ours"
    );
    place.write("raft/wal/0000000000000001.wal", "");
    assert_eq!(place.opened(None).unwrap(), id);
}

#[test]
fn a_flipped_bit_in_the_id_is_refused_and_a_replaced_id_is_accepted() {
    let id = |end: &str| format!("11111111-2222-4333-8444-5555555555{end}");
    let place = Place::new();
    let open_with = |end: &str| {
        place.write(NODE_ID_FILE, &id(end));
        place.opened(None).map(|id| id.to_string())
    };
    place.opened(NodeId::parse(&id("00")).ok()).unwrap();

    assert!(matches!(
        open_with("01"),
        Err(DataDirError::IdDamaged { .. })
    ));
    assert_eq!(open_with("00").unwrap(), id("00"));

    assert_eq!(open_with("77").unwrap(), id("77"));
    assert!(open_with("76").is_err());

    std::fs::remove_file(place.0.join("node-id.sum")).unwrap();
    assert_eq!(open_with("76").unwrap(), id("76"));
}
