//! A broker dies for good, and the standbys of its partitions take over.

use std::collections::BTreeMap;

use serde_json::Value;

use super::super::cluster::Cluster;
use super::super::network::on_a_network;
use super::super::node::until;
use super::super::{BROKERS, dice, rounds};
use super::counts::{apply, counted};
use super::{PARTITIONS, check, copy_during};

/// The broker that works on a partition, and the one with its standby.
type Places = BTreeMap<i64, (i64, i64)>;

/// Waits until these brokers share the partitions, and each partition has a standby that has caught up.
fn places(cluster: &Cluster<'_>, brokers: &[i32]) -> Places {
    let list = || cluster.run(brokers[0], &["state", "list", "p/count", "--json"]).1;
    let place = |row: &Value| {
        let [standby] = &row["standbys"].as_array()?[..] else { return None };
        let is_complete = row["restoring"].is_null() && standby["restoring"].is_null();
        let place = (row["broker"].as_i64()?, standby["broker"].as_i64()?);
        is_complete.then_some((row["partition"].as_i64()?, place))
    };
    let mut places = Places::new();
    let is_settled = until(|| {
        // A warning about brokers that don't answer may stand beside the document.
        let listed = list();
        let document =
            listed.find('[').zip(listed.rfind(']')).map_or("", |(start, end)| &listed[start..=end]);
        places = serde_json::from_str::<Vec<Value>>(document)
            .unwrap_or_default()
            .iter()
            .filter_map(place)
            .collect();
        let works = |broker: &i32| places.values().any(|(owner, _)| *owner == i64::from(*broker));
        places.len() == PARTITIONS as usize && brokers.iter().all(works)
    });
    assert!(is_settled, "{}", list());
    places
}

#[test]
fn standbys_take_over_without_waiting_for_a_timeout() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        apply(&cluster, 1);
        let (all, mut dice): (Vec<i32>, _) = ((1..=BROKERS).collect(), dice());
        let copies = copy_during(&mut cluster, counted, |cluster, progress| {
            let before = places(cluster, &all);
            for _ in 0..rounds(1) {
                let victim = all[usize::try_from(dice.below(all.len() as u64)).expect("there are few")];
                let others: Vec<i32> = all.iter().copied().filter(|broker| *broker != victim).collect();
                progress.wait_for_copies();
                cluster.broker(victim).kill();
                progress.wait_for_copies();
                for ((owner, standby), (now, _)) in before.values().zip(places(cluster, &others).values()) {
                    let expected = if *owner == i64::from(victim) { standby } else { owner };
                    assert_eq!(now, expected, "broker {victim} was killed, and the places were {before:?}");
                }
                cluster.broker(victim).restart();
                cluster.wait_until_healthy();
                // Partitions return with the rebalance, and standbys up to a second later.
                assert!(until(|| places(cluster, &all) == before), "{:?}", places(cluster, &all));
            }
        });
        for broker in all {
            let log = cluster.broker(broker).stderr();
            for timeout in ["session has expired", "open for too long"] {
                assert!(!log.contains(timeout), "broker {broker} has logged {timeout:?}");
            }
        }
        check(&mut cluster, &copies);
    });
}
