//! F8: a server with an empty disk is a new server. Under its old ID it would vote as if it still had its log.

use sim_record::{Record, Violation};

pub(super) fn violations(record: &Record) -> Option<Violation> {
    let is_as_before = |((host, disk), id): &(&(_, u32), _)| {
        *disk > 0 && record.identities.get(&(*host, disk - 1)) == Some(*id)
    };
    let ((host, disk), id) = record.identities.iter().find(is_as_before)?;
    let (at, _) = record
        .wipes
        .iter()
        .filter(|(_, wiped)| wiped == host)
        .nth(*disk as usize - 1)?;
    Some(Violation {
        id: "F8-new-disk-new-server",
        message: format!("{host} lost its disk, and came back as server {id} again"),
        at: *at,
    })
}
