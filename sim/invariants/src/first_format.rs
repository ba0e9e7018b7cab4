//! E3: a new cluster raises its format level before it registers a server. Otherwise its first checks get no history,
//! and its next leader takes it for a cluster of 0.1.0 and waits for an upgrade to be finalized.

use muster_leader::reconcile::SERVERS;
use muster_state::{CatalogCommand, Command};
use sim_record::judgements::judges;
use sim_record::observation::Applied;
use sim_record::{Record, Violation};

const ID: &str = "E3-new-cluster-is-current";

pub(super) fn violation(record: &Record) -> Option<Violation> {
    let injected = record.injected.as_ref()?;
    let raise = record.applied.iter().find(|entry| entry.raises_format())?;

    // A fault may outlast the leader's retries, and an upgrade raises the level of a cluster that is in use.
    if !judges(ID, injected.iter().all(|fault| fault.from > raise.at)) {
        return None;
    }

    let mut before = record.applied.iter().filter(|it| it.index < raise.index);
    let early = before.find(|entry| registers_server(entry))?;
    let message = format!(
        "entry {} registers a server, and only entry {} raises the format level",
        early.index, raise.index
    );
    Some(Violation {
        id: ID,
        message,
        at: early.at,
    })
}

fn registers_server(entry: &Applied) -> bool {
    let Some(Command::Catalog(CatalogCommand::Register { service, .. })) = entry.whole.as_deref()
    else {
        return false;
    };
    service.as_ref().is_some_and(|it| it.name == SERVERS)
}
