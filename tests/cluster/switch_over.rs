//! A running cluster gets TLS, logins and permissions, broker after broker. The steps are those of docs/guides/security.md, in
//! the section "Switch a running cluster over".

use std::fs;
use std::path::Path;

use millstream_broker::ids::TopicId;

use super::cluster::Cluster;
use super::image;
use super::load::{Connection, GROUP, TOPIC, under_load};
use super::network::{Addresses, on_a_network};
use super::node::until;
use super::{BROKERS, check_topic};

const USER: &str = "shop";
const PASSWORD: &str = "of-shop";

#[test]
fn a_running_cluster_is_secured_without_losing_anything() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let mut topic = None;
        let history = under_load(&mut cluster, |cluster, journal| {
            topic = Some(TopicId(cluster.image().topics[TOPIC].id));
            add_secured_listeners(cluster);

            create_user(cluster);
            journal.change(|state| state.connection = secured_connection(cluster));
            assert!(until(|| (1..=BROKERS).all(|id| !has_clients(cluster, id))), "clients stay behind");
            journal.begin_fault();
            journal.wait_until_recovered();

            for id in 1..=BROKERS {
                restart(cluster, id, only_secured, &[]);
                assert!(until(|| is_well(cluster)), "the cluster misses broker {id}");
            }
            journal.begin_fault();
            journal.wait_until_recovered();
            for broker in &cluster.brokers {
                assert!(image::fetch(broker.addresses.kafka).is_err(), "the old listener is open");
            }
        });
        check_topic(&mut cluster, &history, topic.expect("the cluster had the topic"));
    });
}

/// Step 1. The first broker creates the authority and the user `admin`, and invites the others.
fn add_secured_listeners(cluster: &mut Cluster<'_>) {
    let password = cluster.home().join("password-of-admin");
    let password = password.to_str().expect("a temporary directory has a plain name");
    for id in 1..=BROKERS {
        let invitation;
        let by_hand = match id {
            1 => ["--secure", "--password-file", password],
            _ => {
                invitation = admin(cluster, &["cluster", "invite"]).expect("the first broker invites others");
                ["--secure", "--join", invitation.trim()]
            }
        };
        restart(cluster, id, with_both, &by_hand);
        restart(cluster, id, with_both, &[]);
        if id == 1 {
            let authorities = authorities(cluster);
            let login = ["login", "--ca", &authorities, "--password-file", password];
            admin(cluster, &login).expect("the password is that of the user admin");
        }
        cluster.wait_until_healthy();
    }
}

/// The lines of step 1 in the configuration file.
fn with_both(at: &Addresses) -> String {
    format!(
        "listeners=PLAINTEXT://{},SASL_SSL://{}\n\
         inter.broker.listener={}\n\
         inter.broker.ssl.migration.enable=true\n\
         insecure.listeners=true\n\
         super.users=User:admin;User:ANONYMOUS\n",
        at.kafka, at.secured, at.inter_broker
    )
}

/// The lines of step 3, which replace those of step 1.
fn only_secured(at: &Addresses) -> String {
    format!("listeners=SASL_SSL://{}\ninter.broker.listener={}\n", at.secured, at.inter_broker)
}

/// Stops a broker, and starts it with these listeners and arguments.
fn restart(cluster: &mut Cluster<'_>, id: i32, listeners: fn(&Addresses) -> String, arguments: &[&str]) {
    let settings = listeners(&cluster.broker(id).addresses);
    cluster.restart_with(id, &settings, arguments);
}

/// Step 2: creates a user for the clients, who may do only what they need.
fn create_user(cluster: &Cluster<'_>) {
    let password = cluster.home().join("password-of-shop");
    fs::write(&password, PASSWORD).expect("the directory is writable");
    let password = password.to_str().expect("a temporary directory has a plain name");
    let principal = format!("User:{USER}");
    let allow = ["acl", "add", "--allow-principal", &principal, "--topic", TOPIC];
    for command in [
        vec!["user", "create", USER, "--password-file", password],
        [&allow[..], &["--producer"]].concat(),
        [&allow[..], &["--consumer", "--group", GROUP]].concat(),
    ] {
        admin(cluster, &command).expect("the administrator may do this");
    }
}

fn secured_connection(cluster: &Cluster<'_>) -> Connection {
    let addresses: Vec<String> =
        cluster.brokers.iter().map(|broker| broker.addresses.secured.to_string()).collect();
    let authorities = authorities(cluster);
    let security = [
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanisms", "SCRAM-SHA-512"),
        ("sasl.username", USER),
        ("sasl.password", PASSWORD),
        ("ssl.ca.location", authorities.as_str()),
    ];
    Connection {
        bootstrap: addresses.join(","),
        security: security.map(|(key, value)| (key, value.to_owned())).into(),
    }
}

/// Returns the path of the certificates that clients trust.
fn authorities(cluster: &Cluster<'_>) -> String {
    cluster.brokers[0].data_dir().join("security/authorities.pem").display().to_string()
}

/// Returns true if clients are connected to the old listener of a broker.
fn has_clients(cluster: &Cluster<'_>, id: i32) -> bool {
    let broker = cluster.brokers.iter().find(|broker| broker.id == id).expect("brokers are numbered from 1");
    let listener = format!("( sport = :{} )", broker.addresses.kafka.port());
    let mut command = cluster.network.command(id, Path::new("ss"));
    let shown = command.args(["-Htn", "state", "established", &listener]).output().expect("ss runs");
    assert!(shown.status.success(), "{}", String::from_utf8_lossy(&shown.stderr));
    !shown.stdout.is_empty()
}

fn is_well(cluster: &Cluster<'_>) -> bool {
    admin(cluster, &["cluster", "status"]).is_ok_and(|status| status.contains("all is well"))
}

/// Runs a command with the login at the first broker. Returns its output, or what went wrong.
fn admin(cluster: &Cluster<'_>, arguments: &[&str]) -> Result<String, String> {
    let address = format!("https://{}", cluster.brokers[0].addresses.admin);
    let mut command = cluster.program(1);
    command.args(arguments).args(["--admin", &address]).env("XDG_CONFIG_HOME", cluster.home().join("config"));
    let ended = command.output().expect("the binary runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    if ended.status.success() { Ok(text(ended.stdout)) } else { Err(text(ended.stderr)) }
}
