//! All brokers are killed at once, and one restarts before the others.

use std::time::Duration;

use super::BROKERS;
use super::broker::Broker;
use super::cluster::Cluster;
use super::http_client;
use super::network::on_a_network;
use super::node::until;

/// This deadline is the assertion. The broker looks for the others for a shorter time before it answers, and real
/// clients wait far longer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns the status code of a `GET` request to the broker's admin interface; none if there is no answer.
fn status(broker: &Broker, path: &str) -> Option<u16> {
    let agent = http_client::agent(Some(ANSWER_TIME_MAX));
    let answer = agent.get(format!("http://{}{path}", broker.addresses.admin)).call();
    answer.ok().map(|answer| answer.status().as_u16())
}

/// Symptom: `millstream cluster status` and `/healthz` hung while the broker had no majority, and a liveness probe
/// would have killed it again and again. Cause: the admin listener was bound at the beginning of the start, but served
/// only at its end. Fix: it is served as soon as it is bound.
#[test]
fn a_broker_that_waits_for_the_others_reports_it() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        cluster.brokers.iter_mut().for_each(Broker::kill);
        cluster.broker(1).launch();
        assert!(until(|| status(cluster.broker(1), "/healthz") == Some(200)), "it does not live");
        assert_eq!(status(cluster.broker(1), "/readyz"), Some(503));
        let mut output = String::new();
        let names_the_others = || {
            let (worked, answer) = cluster.run(1, &["cluster", "status"]);
            assert!(!worked, "{answer}");
            output = answer;
            output.contains("waits for the cluster: brokers 2 and 3 can't be reached")
        };
        assert!(until(names_the_others), "{output}");
        cluster.brokers[1..].iter_mut().for_each(Broker::launch);
        cluster.brokers.iter_mut().for_each(Broker::wait_until_ready);
        assert_eq!(status(cluster.broker(1), "/readyz"), Some(200));
        cluster.wait_until_healthy();
        cluster.stop();
    });
}
