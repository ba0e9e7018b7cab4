//! Index by IP address, for reverse DNS lookups (RFC 1035 section 3.5).

use equivalent::{Comparable, Equivalent};
use imbl::OrdSet;
use std::cmp::Ordering;
use std::net::IpAddr;

/// Row keys ordered by IP address. Rows with no address or with a host name are omitted.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AddressIndex<K: Ord>(OrdSet<(IpAddr, K)>);

/// Range bound that sorts just before the rows at an address.
struct AddressBound(IpAddr);

impl<K: Ord + Clone> AddressIndex<K> {
    /// Indexes a row, if `text` is an IP address.
    pub(super) fn put(&mut self, text: &str, key: K) {
        if let Ok(address) = text.parse() {
            self.0.insert((address, key));
        }
    }

    /// Removes a row from the index.
    pub(super) fn take(&mut self, text: &str, key: K) {
        if let Ok(address) = text.parse() {
            self.0.remove(&(address, key));
        }
    }

    /// The rows at an address, in the order of their keys.
    pub(super) fn at(&self, address: IpAddr) -> impl Iterator<Item = &K> {
        self.0
            .range(AddressBound(address)..)
            .take_while(move |(at, _)| *at == address)
            .map(|(_, key)| key)
    }
}

impl<K: Ord> Default for AddressIndex<K> {
    fn default() -> AddressIndex<K> {
        AddressIndex(OrdSet::new())
    }
}

impl<K> Comparable<(IpAddr, K)> for AddressBound {
    fn compare(&self, row: &(IpAddr, K)) -> Ordering {
        self.0.cmp(&row.0).then(Ordering::Less)
    }
}

impl<K> Equivalent<(IpAddr, K)> for AddressBound {
    fn equivalent(&self, _: &(IpAddr, K)) -> bool {
        false
    }
}
