//! Address arithmetic for `math`, and address attributes.

use crate::host::HostAddress;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The attributes that `attr`, `join` and `unique` know.
const ATTRIBUTES: &[&str] = &[
    "address",
    "binary",
    "broadcast",
    "first_usable",
    "hex",
    "host",
    "last_usable",
    "mask_bits",
    "name",
    "netmask",
    "network",
    "octets",
    "port",
    "size",
    "string",
    "type",
    "uint128",
    "uint32",
];

/// An address and its network as numbers.
struct AddressBits {
    value: u128,
    /// Bits of an address: 32 or 128.
    width: u8,
    /// Ones where addresses of the network differ: `0xff` in `10.1.2.3/24`.
    host_mask: u128,
}

impl AddressBits {
    fn of(ip: IpAddr, prefix: u8) -> AddressBits {
        let (value, width) = match ip {
            IpAddr::V4(v4) => (u128::from(u32::from(v4)), 32),
            IpAddr::V6(v6) => (u128::from(v6), 128),
        };
        AddressBits {
            value,
            width,
            host_mask: ones(width - prefix.min(width)),
        }
    }

    /// The address with this numeric value, wrapping at the width.
    fn ip(&self, value: u128) -> IpAddr {
        if self.width == 32 {
            IpAddr::V4(Ipv4Addr::from(value as u32))
        } else {
            IpAddr::V6(Ipv6Addr::from(value))
        }
    }

    fn first(&self) -> u128 {
        self.value & !self.host_mask
    }

    fn last(&self) -> u128 {
        self.value | self.host_mask
    }

    /// IPv4 networks reserve their first and last address, unless they have no more than these (RFC 3021).
    fn kept(&self) -> u128 {
        u128::from(self.width == 32 && self.host_mask > 1)
    }
}

/// A number whose lowest `count` bits are set.
fn ones(count: u8) -> u128 {
    u128::MAX.checked_shr(128 - u32::from(count)).unwrap_or(0)
}

/// The canonical name of an attribute.
pub(super) fn attribute_name(name: &str) -> Result<&'static str, String> {
    let known = ATTRIBUTES
        .iter()
        .find(|known| known.eq_ignore_ascii_case(name));
    known.copied().ok_or_else(|| {
        format!(
            "names the attribute {name:?}, which is not known; known are {}",
            ATTRIBUTES.join(", ")
        )
    })
}

/// An attribute of an address; `None` if its type of address has none of this name.
pub(super) fn attribute(address: &HostAddress, name: &str) -> Option<String> {
    let (ip, prefix) = (address.ip, address.prefix);
    let bits = AddressBits::of(ip, prefix);
    let width = usize::from(bits.width);
    Some(match name {
        "address" | "host" => ip.to_string(),
        "binary" => format!("{:0width$b}", bits.value),
        "broadcast" if ip.is_ipv4() => bits.ip(bits.last()).to_string(),
        "first_usable" => bits.ip(bits.first() + bits.kept()).to_string(),
        "hex" => format!("{:0digits$x}", bits.value, digits = width / 4),
        "last_usable" => bits.ip(bits.last() - bits.kept()).to_string(),
        "mask_bits" => prefix.to_string(),
        "name" => address.interface.clone(),
        "netmask" => bits.ip(!bits.host_mask).to_string(),
        "network" => with_prefix(bits.ip(bits.first()), prefix),
        "octets" => octets(ip),
        // Interfaces have addresses without ports.
        "port" => "0".to_owned(),
        // Only ::/0 has more addresses than fit: 2^128.
        "size" => bits.host_mask.checked_add(1).map_or_else(
            || "340282366920938463463374607431768211456".to_owned(),
            |size| size.to_string(),
        ),
        "string" => with_prefix(ip, prefix),
        "type" => if ip.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned(),
        "uint32" if ip.is_ipv4() => bits.value.to_string(),
        "uint128" if ip.is_ipv6() => bits.value.to_string(),
        _ => return None,
    })
}

/// `10.1.2.0/24`; a network of one address is written as that address.
fn with_prefix(ip: IpAddr, prefix: u8) -> String {
    let longest = if ip.is_ipv4() { 32 } else { 128 };
    if prefix >= longest {
        ip.to_string()
    } else {
        format!("{ip}/{prefix}")
    }
}

fn octets(ip: IpAddr) -> String {
    let octets = match ip {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    octets
        .iter()
        .map(u8::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

/// What `math` does to an address.
pub(super) enum AddressMath {
    /// An offset from the address.
    Address(u128),
    /// An offset from the start of its network, or from the end if negative.
    Network(u128),
    /// Takes the first address of the network with a prefix of this length.
    Mask(u8),
}

impl AddressMath {
    pub(super) fn parse(of: &str, value: &str) -> Result<AddressMath, String> {
        match of.to_ascii_lowercase().as_str() {
            "address" => signed(value).map(AddressMath::Address),
            "network" => signed(value).map(AddressMath::Network),
            "mask" => {
                let length = value.parse().ok().filter(|length| *length <= 128);
                length
                    .map(AddressMath::Mask)
                    .ok_or_else(|| format!("has math \"mask\" {value:?}, which must be the length of a prefix, such as \"24\""))
            }
            _ => Err(format!(
                "has math {of:?}, which is not known; known are address, network and mask"
            )),
        }
    }

    pub(super) fn apply(&self, address: &mut HostAddress) {
        let bits = AddressBits::of(address.ip, address.prefix);
        address.ip = match self {
            AddressMath::Address(step) => bits.ip(bits.value.wrapping_add(*step)),
            // A network's size is a power of two, so masking wraps the offset. -1 is all ones: the network's last
            // address.
            AddressMath::Network(step) => bits.ip(bits.first() | (step & bits.host_mask)),
            AddressMath::Mask(length) => {
                address.prefix = address.prefix.min(*length);
                bits.ip(AddressBits::of(address.ip, *length).first())
            }
        };
    }
}

/// `+1` or `-1`, negative numbers as their two's complement.
fn signed(value: &str) -> Result<u128, String> {
    let digits = value
        .strip_prefix(['+', '-'])
        .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()));
    let number = digits.and_then(|digits| digits.parse::<u128>().ok());
    let number = number.map(|number| {
        if value.starts_with('-') {
            number.wrapping_neg()
        } else {
            number
        }
    });
    number.ok_or_else(|| {
        format!("has math with {value:?}, which must be a number with its sign, such as \"+1\"")
    })
}

#[cfg(test)]
mod tests {
    use super::{ATTRIBUTES, AddressMath, attribute};
    use crate::host::tests::host;

    #[test]
    fn every_attribute_has_its_value() {
        let of = |ip: &str, prefix| {
            let mut address = host(&[("eth0", ip, "")]).addresses.remove(0);
            address.prefix = prefix;
            move |name: &str| attribute(&address, name)
        };
        let (v4, v6) = (of("127.0.0.2", 8), of("2001:db8::102", 64));
        for (name, in_v4, in_v6) in [
            ("address", "127.0.0.2", "2001:db8::102"),
            ("broadcast", "127.255.255.255", ""),
            ("first_usable", "127.0.0.1", "2001:db8::"),
            ("hex", "7f000002", "20010db8000000000000000000000102"),
            ("host", "127.0.0.2", "2001:db8::102"),
            (
                "last_usable",
                "127.255.255.254",
                "2001:db8::ffff:ffff:ffff:ffff",
            ),
            ("mask_bits", "8", "64"),
            ("name", "eth0", "eth0"),
            ("netmask", "255.0.0.0", "ffff:ffff:ffff:ffff::"),
            ("network", "127.0.0.0/8", "2001:db8::/64"),
            ("octets", "127 0 0 2", "32 1 13 184 0 0 0 0 0 0 0 0 0 0 1 2"),
            ("port", "0", "0"),
            ("size", "16777216", "18446744073709551616"),
            ("string", "127.0.0.2/8", "2001:db8::102/64"),
            ("type", "IPv4", "IPv6"),
            ("uint128", "", "42540766411282592856903984951653826818"),
            ("uint32", "2130706434", ""),
        ] {
            assert_eq!(
                (v4(name).unwrap_or_default(), v6(name).unwrap_or_default()),
                (in_v4.to_owned(), in_v6.to_owned()),
                "{name}"
            );
        }
        assert_eq!(v4("binary").unwrap(), "01111111000000000000000000000010");
        assert!(
            ATTRIBUTES
                .iter()
                .all(|name| v4(name).or(v6(name)).is_some())
        );
        assert_eq!(
            of("::1", 0)("size").unwrap(),
            "340282366920938463463374607431768211456"
        );
        let one = of("10.0.0.1", 32);
        assert_eq!(
            ["network", "first_usable", "last_usable", "size"].map(|name| one(name).unwrap()),
            ["10.0.0.1", "10.0.0.1", "10.0.0.1", "1"]
        );
    }

    #[test]
    fn math_counts_and_wraps() {
        for (ip, prefix, of, value, result) in [
            ("127.255.255.255", 8, "address", "+1", "128.0.0.0/8"),
            ("0.0.0.0", 8, "address", "-1", "255.255.255.255/8"),
            (
                "::",
                64,
                "address",
                "-1",
                "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/64",
            ),
            ("10.1.2.3", 24, "network", "+1", "10.1.2.1/24"),
            ("10.1.2.3", 24, "network", "+257", "10.1.2.1/24"),
            ("127.0.0.1", 8, "network", "-1", "127.255.255.255/8"),
            ("127.0.0.1", 8, "network", "-2", "127.255.255.254/8"),
            ("192.168.10.20", 24, "mask", "16", "192.168.0.0/16"),
            ("192.168.10.20", 24, "mask", "28", "192.168.10.16/24"),
        ] {
            let mut address = host(&[("eth0", ip, "")]).addresses.remove(0);
            address.prefix = prefix;
            AddressMath::parse(of, value).unwrap().apply(&mut address);
            assert_eq!(
                attribute(&address, "string").unwrap(),
                result,
                "{ip}/{prefix} {of} {value}"
            );
        }
    }
}
