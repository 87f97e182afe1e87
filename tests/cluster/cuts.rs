//! Tests of the network faults themselves. They send datagrams and use no broker.

use std::path::Path;

use super::namespaces::{CLIENTS, Links, address};
use super::network::on_a_network;

/// Number of datagrams that are sent. It is so high that a link that loses packets surely loses some of them.
const DATAGRAMS: u64 = 200;
/// Number of times that the test counts the received packets. Each time starts a process.
const LOOKS: usize = 20;

/// Returns true if all datagrams from `from` arrive at `to`. It counts packets there, so `to` needs no listener.
fn arrives(links: &Links, from: i32, to: i32) -> bool {
    let before = links.received(to);
    let send = format!("for i in {{1..{DATAGRAMS}}}; do echo > /dev/udp/{}/9; done", address(to));
    let sent = links.command(from, Path::new("bash")).args(["-c", &send]).status().expect("bash runs");
    assert!(sent.success(), "{from} can't even send");
    (0..LOOKS).any(|_| links.received(to) >= before + DATAGRAMS)
}

#[test]
fn cuts_hold_in_their_direction_until_they_are_healed() {
    on_a_network(|network| {
        let Some(links) = network.links_or_skip() else { return };
        let check = |cut: &[(i32, i32)]| {
            for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 2), (CLIENTS, 1), (1, CLIENTS)] {
                assert_eq!(
                    arrives(links, from, to),
                    !cut.contains(&(from, to)),
                    "{from} to {to}, cut: {cut:?}"
                );
            }
        };
        check(&[]);
        links.cut(1, 2);
        check(&[(1, 2)]);
        links.cut(2, 1);
        links.cut(CLIENTS, 1);
        check(&[(1, 2), (2, 1), (CLIENTS, 1)]);
        links.heal();
        check(&[]);
    });
}

#[test]
fn a_link_that_loses_packets_does_not_lose_all() {
    on_a_network(|network| {
        let Some(links) = network.links_or_skip() else { return };
        links.lose_some(1);
        for (from, to) in [(1, 2), (2, 1)] {
            let before = links.received(to);
            assert!(!arrives(links, from, to), "none is lost from {from} to {to}");
            assert!(links.received(to) > before + DATAGRAMS / 2, "most are lost from {from} to {to}");
        }
        assert!(arrives(links, 2, 3), "a link between others");
        links.heal();
        assert!(arrives(links, 1, 2), "it was healed");
    });
}
