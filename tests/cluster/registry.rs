//! All brokers register schemas at the same time, while the leader of `_schemas` is killed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;

use super::BROKERS;
use super::cluster::Cluster;
use super::network::on_a_network;
use super::node::until;
use super::registry_client::RegistryClient;

const TOPIC: &str = "_schemas";
/// The schemas that each client registers.
const SCHEMAS: usize = 12;

/// Repeats a request at one broker after another while they are unavailable.
fn at_any<T>(
    brokers: &[RegistryClient],
    first: usize,
    request: impl Fn(&RegistryClient) -> Result<T, u64>,
) -> T {
    let (mut brokers, mut answer) = (brokers.iter().cycle().skip(first), None);
    until(|| {
        match request(brokers.next().expect("a cycle has no end")) {
            Ok(found) => answer = Some(found),
            Err(code) => assert!(matches!(code, 0 | 50001 | 50002), "error {code}"),
        }
        answer.is_some()
    });
    answer.expect("some broker answers")
}

#[test]
fn no_id_is_given_out_twice_across_a_failover() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let brokers: Vec<_> =
            cluster.brokers.iter().map(|of| RegistryClient::at(of.addresses.admin)).collect();
        let ids = Mutex::new(BTreeMap::new());
        let register = |client: usize, field: String| {
            let id = at_any(&brokers, client, |broker| broker.register("s", &field));
            // Another broker has it at once.
            let found = at_any(&brokers, client + 1, |broker| broker.call(&format!("GET /schemas/ids/{id}")));
            assert!(found["schema"].as_str().expect("a text").contains(&field), "{field}: {found}");
            assert_eq!(ids.lock().expect("no panic").insert(id, field), None, "id {id} was given out twice");
        };
        register(0, "first".to_owned());
        cluster.wait_until_healthy();
        let image = cluster.image();
        assert_eq!(image.topics[TOPIC].partitions[&0].replicas, image.brokers);
        let leader = image.leader(TOPIC, 0);
        thread::scope(|scope| {
            for client in 0..brokers.len() {
                let register = &register;
                scope.spawn(move || (0..SCHEMAS).for_each(|n| register(client, format!("f{client}_{n}_"))));
            }
            assert!(until(|| ids.lock().expect("no panic").len() > 3));
            cluster.broker(leader).kill();
        });
        cluster.broker(leader).restart();
        cluster.wait_until_healthy();
        let all: Vec<u64> = (1..=1 + (brokers.len() * SCHEMAS) as u64).collect();
        assert_eq!(ids.lock().expect("no panic").keys().copied().collect::<Vec<_>>(), all);
        for broker in &brokers {
            let versions =
                at_any(std::slice::from_ref(broker), 0, |broker| broker.call("GET /subjects/s/versions"));
            assert_eq!(versions, serde_json::json!(all));
        }
        cluster.stop();
    });
}
