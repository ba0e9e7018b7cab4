//! The networks that RFCs set apart, for `include "rfc" "1918"`.

use crate::network::Network;

/// Each RFC by its number, with its networks.
const NETWORKS: &[(u16, &str)] = &[
    (919, "255.255.255.255/32"),
    (1112, "224.0.0.0/4"),
    (1122, "0.0.0.0/8 127.0.0.0/8"),
    (1918, "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16"),
    (2544, "198.18.0.0/15"),
    (2765, "::ffff:0:0:0/96"),
    (2928, "2001::/23"),
    (3056, "2002::/16"),
    (3068, "192.88.99.0/24"),
    (3171, "224.0.0.0/4"),
    (3849, "2001:db8::/32"),
    (3927, "169.254.0.0/16"),
    (4193, "fc00::/7"),
    (4291, "::/128 ::1/128 fe80::/10 ff00::/8"),
    (4380, "2001::/32"),
    (4843, "2001:10::/28"),
    (5180, "2001:2::/48"),
    (
        5735,
        "0.0.0.0/8 10.0.0.0/8 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 \
         198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 224.0.0.0/4 240.0.0.0/4",
    ),
    (5737, "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24"),
    (6052, "64:ff9b::/96"),
    (6333, "192.0.0.0/29"),
    (6598, "100.64.0.0/10"),
    (6666, "100::/64"),
    (
        6890,
        "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 \
         192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::/128 ::1/128 64:ff9b::/96 ::ffff:0:0/96 100::/64 \
         2001::/23 2001:db8::/32 2002::/16 fc00::/7 fe80::/10",
    ),
    (7335, "192.0.0.0/29"),
];

/// The networks of the RFC with this number.
pub(super) fn networks(number: &str) -> Result<Vec<Network>, String> {
    let known = NETWORKS
        .iter()
        .find(|(known, _)| number.parse() == Ok(*known));
    let (_, networks) = known.ok_or_else(|| {
        let known: Vec<String> = NETWORKS
            .iter()
            .map(|(known, _)| known.to_string())
            .collect();
        format!(
            "names the RFC {number:?}, whose networks are not known; known are {}",
            known.join(", ")
        )
    })?;
    Ok(networks
        .split_whitespace()
        .filter_map(Network::parse)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::{NETWORKS, networks};

    #[test]
    fn every_network_is_well_formed() {
        for (number, listed) in NETWORKS {
            assert_eq!(
                networks(&number.to_string()).unwrap().len(),
                listed.split_whitespace().count(),
                "{number}"
            );
        }
    }
}
