//! The IP addresses of rows, and an index by them for reverse DNS lookups (RFC 1035 section 3.5).

use super::nodes::NodeSpec;
use super::services::Service;
use equivalent::{Comparable, Equivalent};
use imbl::OrdSet;
use muster_model::{IpFamily, parse_ip};
use std::cmp::Ordering;
use std::net::IpAddr;

impl NodeSpec {
    /// Its address of this family.
    pub fn ip_address(&self, family: IpFamily) -> Option<IpAddr> {
        family.choose(self.tagged_address(family.lan_tag()), &self.address)
    }

    pub(super) fn lan_addresses(&self) -> impl Iterator<Item = &str> {
        lan_addresses(&self.address, |tag| self.tagged_address(tag))
    }

    fn tagged_address(&self, tag: &str) -> Option<&str> {
        self.tagged_addresses.get(tag).map(String::as_str)
    }
}

impl Service {
    /// Its own address of this family, not its node's.
    pub fn ip_address(&self, family: IpFamily) -> Option<IpAddr> {
        family.choose(self.tagged_address(family.lan_tag()), self.address())
    }

    pub(super) fn lan_addresses(&self) -> impl Iterator<Item = &str> {
        lan_addresses(self.address(), |tag| self.tagged_address(tag))
    }

    fn tagged_address(&self, tag: &str) -> Option<&str> {
        let tagged = self.tagged_addresses().iter().find(|it| &*it.tag == tag);
        tagged.map(|it| &*it.address)
    }
}

/// A row's main address, and the other addresses of its families.
fn lan_addresses<'a>(
    main: &'a str,
    tagged: impl Fn(&str) -> Option<&'a str>,
) -> impl Iterator<Item = &'a str> {
    let others = IpFamily::ALL.map(|family| tagged(family.lan_tag()).filter(|it| *it != main));
    std::iter::once(main).chain(others.into_iter().flatten())
}

/// Row keys ordered by IP address. Rows with no address or with a host name are omitted.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AddressIndex<K: Ord>(OrdSet<(IpAddr, K)>);

/// Range bound that sorts just before the rows at an address.
struct AddressBound(IpAddr);

impl<K: Ord + Clone> AddressIndex<K> {
    /// Indexes a row at those of its `addresses` that are IP addresses.
    pub(super) fn put<'a>(&mut self, addresses: impl Iterator<Item = &'a str>, key: K) {
        for address in addresses.filter_map(parse_ip) {
            self.0.insert((address, key.clone()));
        }
    }

    /// Removes a row from the index.
    pub(super) fn take<'a>(&mut self, addresses: impl Iterator<Item = &'a str>, key: K) {
        for address in addresses.filter_map(parse_ip) {
            self.0.remove(&(address, key.clone()));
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
