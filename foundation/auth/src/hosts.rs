//! The hosts that an access control entry is for, as Kafka 4.4 compares them: every host, an address, or a network.

use std::net::IpAddr;

/// Stands for every name in a literal pattern, and for every host.
pub const WILDCARD: &str = "*";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    All,
    Address(IpAddr),
    /// Addresses that have their first bits in common with this one, such as `10.0.0.0/8`.
    Network {
        address: IpAddr,
        bits: u32,
    },
    /// Matches no client. Host names are an example: Kafka compares addresses, never names.
    None,
}

impl Hosts {
    pub fn parse(text: &str) -> Self {
        match text.split_once('/') {
            _ if text == WILDCARD => Self::All,
            Some((address, bits)) => network(address, bits).unwrap_or(Self::None),
            None => {
                text.parse::<IpAddr>().map_or(Self::None, |address| Self::Address(address.to_canonical()))
            }
        }
    }

    pub fn has(self, host: IpAddr) -> bool {
        match (self, host.to_canonical()) {
            (Self::All, _) => true,
            (Self::Address(address), host) => address == host,
            (Self::Network { address: IpAddr::V4(address), bits }, IpAddr::V4(host)) => {
                (address.to_bits() ^ host.to_bits()).leading_zeros() >= bits
            }
            (Self::Network { address: IpAddr::V6(address), bits }, IpAddr::V6(host)) => {
                (address.to_bits() ^ host.to_bits()).leading_zeros() >= bits
            }
            (Self::Network { .. } | Self::None, _) => false,
        }
    }
}

fn network(address: &str, bits: &str) -> Option<Hosts> {
    // A client's IPv4 address is compared as IPv4, even if it has the form of IPv6. So a network in that form would
    // match no client.
    let address = address.parse::<IpAddr>().ok().filter(|address| address.to_canonical() == *address)?;
    let bits = bits.parse::<u32>().ok()?;
    let bits_max = if address.is_ipv4() { u32::BITS } else { u128::BITS };
    (bits <= bits_max).then_some(Hosts::Network { address, bits })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Networks match as in `CidrUtils.isInRange` of Kafka 4.4.
    #[test]
    fn hosts_are_compared_as_in_kafka() {
        let check = |hosts: &str, host: &str, expected: bool| {
            assert_eq!(Hosts::parse(hosts).has(host.parse().unwrap()), expected, "{host} in {hosts}");
        };
        check("*", "10.1.2.3", true);
        check("10.1.2.3", "10.1.2.3", true);
        check("10.1.2.3", "::ffff:10.1.2.3", true);
        check("10.1.2.3", "10.1.2.4", false);
        check("example.org", "10.1.2.3", false);
        check("10.0.0.0/8", "10.1.2.3", true);
        check("10.9.9.9/8", "::ffff:10.1.2.3", true);
        check("10.0.0.0/8", "11.1.2.3", false);
        check("10.0.0.7/32", "10.0.0.7", true);
        check("10.0.0.7/32", "10.0.0.8", false);
        check("0.0.0.0/0", "11.1.2.3", true);
        check("0.0.0.0/0", "::1", false);
        check("2001:db8::/32", "2001:db8::1", true);
        check("2001:db8::/32", "2001:db9::1", false);
        check("::/0", "10.0.0.1", false);
        check("::1/128", "::1", true);
    }

    #[test]
    fn malformed_networks_have_no_hosts() {
        for text in
            ["10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "a/8", "/8", "::/129", "::ffff:10.0.0.0/104", "10/8"]
        {
            assert_eq!(Hosts::parse(text), Hosts::None, "{text}");
        }
    }
}
