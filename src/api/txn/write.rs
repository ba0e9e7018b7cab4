//! Encodes the response of a transaction.

use crate::catalog::{EmptyList, write_node, write_service};
use crate::document::Document;
use crate::health::write_check;
use crate::kv::EntryShape;
use muster_model::{Datacenter, Index};
use muster_state::TxnReply;
use muster_state::txn::{TxnError, TxnRow};
use std::time::Duration;

/// The query metadata of a read-only transaction.
#[derive(Debug, Clone, Copy)]
pub struct TxnFreshness {
    /// The index of the last change to the state.
    pub index: Index,
    /// Time since the responding server's last contact with the leader.
    pub last_contact: Duration,
    /// Whether that server knows a leader.
    pub known_leader: bool,
}

/// Writes the response. `freshness` is set for a read-only transaction.
pub fn write_reply(
    to: &mut Document,
    reply: &TxnReply,
    freshness: Option<TxnFreshness>,
    datacenter: &Datacenter,
) {
    match reply {
        TxnReply::Done(rows) => {
            to.raw("{\"Results\":");
            to.list(rows, |to, row| write_row(to, row, datacenter));
            to.raw(",\"Errors\":null");
        }
        TxnReply::Failed(errors) => {
            to.raw("{\"Results\":null,\"Errors\":");
            to.list(errors, write_error);
        }
    }
    if let Some(freshness) = freshness {
        write_currency(to, freshness);
    }
    to.raw("}");
}

fn write_error(to: &mut Document, error: &TxnError) {
    to.raw("{\"OpIndex\":");
    to.index(error.op.into());
    to.raw(",\"What\":");
    to.text(&error.what);
    to.raw("}");
}

fn write_row(to: &mut Document, row: &TxnRow, datacenter: &Datacenter) {
    match row {
        TxnRow::Entry(entry) => {
            to.raw("{\"KV\":");
            to.value(&EntryShape::from(&**entry));
        }
        TxnRow::Node(node) => {
            to.raw("{\"Node\":");
            write_node(to, node, datacenter);
        }
        TxnRow::Service(service) => {
            to.raw("{\"Service\":");
            write_service(to, service, EmptyList::Null);
        }
        TxnRow::Check(check) => {
            to.raw("{\"Check\":");
            write_check(to, check, EmptyList::Null);
        }
    }
    to.raw("}");
}

fn write_currency(to: &mut Document, freshness: TxnFreshness) {
    to.raw(",\"Index\":");
    to.index(freshness.index);
    to.raw(",\"LastContact\":");
    to.index(u64::try_from(freshness.last_contact.as_nanos()).unwrap_or(u64::MAX));
    to.raw(",\"KnownLeader\":");
    to.truth(freshness.known_leader);
    // Consul leaves it empty here, whatever was asked for.
    to.raw(",\"ConsistencyLevel\":\"\",\"NotModified\":false,\"Backend\":0");
}
