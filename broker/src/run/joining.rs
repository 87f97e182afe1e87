//! Makes a broker that starts a part of its cluster.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, lookup_host};

use super::StartError;
use super::log_dirs::LogDirs;
use super::peers::Peers;
use super::seeds::{self, Found, Seeds};
use super::starting::Starting;
use crate::admin::AccessError;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, HostPort};
use crate::hooks::Hooks;
use crate::log::dir::LogDir;
use crate::metadata::{
    ControllerLimits, Endpoint, ManagedTopics, Metadata, MetadataConfig, OpenError, ProposeError, Rejection,
    is_member_dir,
};
use crate::peer::{Accept, Connect, TcpAcceptor, TcpConnector};
use crate::security::{
    ITERATIONS_MIN, ListenerError, PeerTls, ScramCredential, ScramMechanism, USER, User, own_authority,
    publish_authority,
};

/// Longest time that a new broker tries to find its cluster.
const JOIN_TIME_MAX: Duration = Duration::from_secs(30);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two checks whether all seeds have joined a new cluster.
const FORMED_INTERVAL: Duration = Duration::from_millis(50);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Opens the metadata and the log dirs, and returns when this broker is registered in its cluster.
pub(super) async fn join_cluster(
    config: &BrokerConfig,
    clock: &SharedClock,
    registry: &mut Registry,
    endpoint: Endpoint,
    hooks: &Hooks,
    listener: TcpListener,
    starting: &Starting,
) -> Result<(Metadata, Peers, Vec<LogDir>), StartError> {
    let bound = listener.local_addr().map_err(StartError::Listener)?;
    let tls = PeerTls::open(config)?;
    let authority = own_authority(config).map_err(ListenerError::Authority)?;
    let connector: Arc<dyn Connect> = match &tls {
        Some(tls) => tls.clone(),
        None => Arc::new(TcpConnector),
    };
    let seeds = Seeds::new(config, Arc::clone(&connector));
    let mut metadata_config = metadata_config(config, &endpoint, hooks.topics.managed_topics(), bound);
    if !is_member_dir(&config.data_dir) {
        let others = config.cluster_seeds.as_ref().or(config.cluster_join.as_ref());
        let others = others.map_or(&[][..], Vec::as_slice);
        if is_out_of_reach(bound.ip(), others).await {
            return Err(StartError::OutOfReach { bound, join: others[0].clone() });
        }
        if config.cluster_seeds.is_some() {
            let acceptor: Arc<dyn Accept> = match &tls {
                Some(tls) => tls.clone(),
                None => Arc::new(TcpAcceptor),
            };
            let own = &metadata_config.address;
            let found = seeds::find_cluster(config, clock, &seeds, own, &listener, acceptor, starting);
            if let Found::Existing { cluster_id, address } = Box::pin(found).await? {
                metadata_config.cluster_id = Some(cluster_id);
                metadata_config.join = vec![address];
            }
        }
    }
    let open_metadata = async {
        let metadata = open_metadata(&metadata_config, clock, &connector, starting).await?;
        // The metadata takes part in elections from now on, and a controller that does not answer other brokers would
        // fence them all. Opening the logs may take long, so the broker answers before they are open.
        let peers = Peers::listen(metadata.clone(), listener, tls, seeds.clone(), config, clock);
        Ok::<_, StartError>((metadata, peers))
    };
    let (opened, dirs) = tokio::join!(open_metadata, LogDirs::open(config, clock, registry));
    let (metadata, peers) = opened?;
    let joined = async {
        let dirs = dirs?;
        starting.joins(&metadata);
        seeds::ensure_one_cluster(&metadata, &seeds).await?;
        let dirs = tokio::select! {
            biased;
            dirs = join(config, &metadata, dirs, endpoint, &seeds, starting) => dirs?,
            never = log_waits(starting), if config.cluster_seeds.is_some() => match never {},
        };
        create_first_user(&metadata, config, clock).await.map_err(StartError::FirstUser)?;
        metadata.follow_level(config.cluster_level_max).await;
        let publish = || publish_authority(&metadata, authority);
        until_confirmed(publish).await.map_err(StartError::Join)?;
        Ok::<_, StartError>(dirs)
    };
    match joined.await {
        Ok(dirs) => Ok((metadata, peers, dirs)),
        Err(error) => {
            peers.stop().await;
            metadata.shutdown().await;
            Err(error)
        }
    }
}

fn metadata_config(
    config: &BrokerConfig,
    endpoint: &Endpoint,
    managed: ManagedTopics,
    bound: SocketAddr,
) -> MetadataConfig {
    // If the broker serves other brokers on every interface, they reach it at the host for clients.
    let host = match bound.ip().is_unspecified() {
        true => endpoint.host.clone(),
        false => config.inter_broker().host,
    };
    let address = HostPort { host, port: bound.port() };
    // Seeds take the place of `cluster.join`.
    let (join, join_beside) = match (&config.cluster_seeds, &config.cluster_join) {
        (None, Some(join)) => (join.iter().map(HostPort::to_string).collect(), config.join_beside()),
        _ => (Vec::new(), Vec::new()),
    };
    let seconds = config.leader_imbalance_check_interval_seconds.unsigned_abs();
    let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
    MetadataConfig {
        dir: config.data_dir.clone(),
        node_id: config.id(),
        address: address.to_string(),
        cluster_id: None,
        join,
        join_beside,
        limits: ControllerLimits {
            broker_session_timeout: millis(config.broker_session_timeout_ms),
            broker_heartbeat_interval: millis(config.broker_heartbeat_interval_ms),
            leader_imbalance_check_interval: match config.auto_leader_rebalance_enable {
                true => Duration::from_secs(seconds),
                false => Duration::MAX,
            },
            unclean_leader_election: config.unclean_leader_election_enable,
            grow_internal_topics: config.offsets_topic_replication_factor < 1,
            managed_topics: managed,
        },
    }
}

async fn open_metadata(
    metadata_config: &MetadataConfig,
    clock: &SharedClock,
    connector: &Arc<dyn Connect>,
    starting: &Starting,
) -> Result<Metadata, StartError> {
    let began = clock.monotonic();
    loop {
        match Metadata::open(metadata_config.clone(), Arc::clone(clock), Arc::clone(connector)).await {
            // Brokers that are started together come up in any order.
            Err(error @ OpenError::Join(_)) if clock.monotonic() - began < JOIN_TIME_MAX => {
                tracing::warn!(%error, "can't join the cluster yet: trying again");
                starting.retries_after(&error);
                tokio::time::sleep(JOIN_INTERVAL).await;
            }
            opened => return Ok(opened?),
        }
    }
}

/// True if a broker that listens at `bound` can't be reached by the brokers that it wants to join, because they are on
/// other machines. The cluster would admit it, but no broker could connect to it.
async fn is_out_of_reach(bound: IpAddr, join: &[HostPort]) -> bool {
    if join.is_empty() || !bound.is_loopback() {
        return false;
    }
    for member in join {
        // The attempt to join reports a host that can't be resolved.
        let Ok(found) = lookup_host((member.host.as_str(), member.port)).await else { return false };
        for found in found {
            // Only addresses of this machine can be bound.
            if found.ip().is_loopback() || TcpListener::bind((found.ip(), 0)).await.is_ok() {
                return false;
            }
        }
    }
    true
}

/// Repeats a change until the controller has confirmed it. This is safe, because joining, registering or reporting a
/// loss twice has the same effect as once. There is no limit: after an outage of the cluster, the first broker that is
/// back waits for the others.
pub(super) async fn until_confirmed<T, F: Future<Output = Result<T, ProposeError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, ProposeError> {
    loop {
        match attempt().await {
            Err(error @ (ProposeError::Unknown(_) | ProposeError::NotController { .. })) => {
                tracing::warn!(%error, "the controller has not confirmed a change: trying again");
                tokio::time::sleep(JOIN_INTERVAL).await;
            }
            answered => return answered,
        }
    }
}

/// Makes this broker a part of its cluster.
async fn join(
    config: &BrokerConfig,
    metadata: &Metadata,
    mut dirs: LogDirs,
    endpoint: Endpoint,
    seeds: &Seeds,
    starting: &Starting,
) -> Result<Vec<LogDir>, StartError> {
    metadata.image().check_level().map_err(StartError::Level)?;
    until_confirmed(|| metadata.become_member()).await.map_err(StartError::Join)?;
    dirs.claim(metadata)?;
    let dirs = dirs.report_losses(metadata).await?;
    let register = || metadata.register_broker(endpoint.clone());
    until_confirmed(register).await.map_err(StartError::Join)?;
    // In a new cluster, this overlaps with the wait for the other seeds, and needs only the founder's sync.
    until_confirmed(|| metadata.publish_level(config.cluster_level_max)).await.map_err(StartError::Join)?;
    while !seeds::is_formed(metadata, seeds) {
        starting.forms(metadata, &seeds.addresses);
        if let Ok(why) = tokio::time::timeout(FORMED_INTERVAL, metadata.failed()).await {
            return Err(StartError::Seeds(why));
        }
    }
    metadata.wait_for_quorum().await;
    Ok(dirs)
}

/// Logs the brokers that a start waits for.
async fn log_waits(starting: &Starting) -> Infallible {
    loop {
        tokio::time::sleep(LOG_INTERVAL).await;
        let waits_for = starting.waits_for().await;
        tracing::warn!("this broker {waits_for}");
    }
}

/// Creates the user of `admin.password.file`, unless it exists. One command stores all its credentials, so several
/// brokers may try at once.
async fn create_first_user(
    metadata: &Metadata,
    config: &BrokerConfig,
    clock: &SharedClock,
) -> Result<(), AccessError> {
    let is_missing = |(name, _): &(&str, &str)| metadata.image().document(USER, name).is_none();
    let Some((name, password)) = config.first_user().filter(is_missing) else { return Ok(()) };
    let mut user = User::default();
    for mechanism in ScramMechanism::ALL {
        let salt = clock.random_uuid();
        let made =
            ScramCredential::from_password(mechanism, password, salt.as_bytes(), ITERATIONS_MIN.into());
        user.scram.insert(mechanism, made?);
    }
    match until_confirmed(|| metadata.put_document(USER, name, user.to_bytes(), Some(0))).await {
        Ok(_) | Err(ProposeError::Rejected(Rejection::DocumentVersion { .. })) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigValue as _;

    #[tokio::test]
    async fn a_broker_that_listens_on_loopback_joins_only_brokers_of_its_machine() {
        let check = async |bound: &str, join: &[&str], expected| {
            let join: Vec<_> = join.iter().map(|member| HostPort::parse(member).unwrap()).collect();
            assert_eq!(is_out_of_reach(bound.parse().unwrap(), &join).await, expected, "{bound} {join:?}");
        };
        // An address for documentation (RFC 5737) belongs to no machine.
        check("127.0.0.1", &["192.0.2.1:9192"], true).await;
        check("0.0.0.0", &["192.0.2.1:9192"], false).await;
        check("192.0.2.2", &["192.0.2.1:9192"], false).await;
        check("127.0.0.1", &["192.0.2.1:9192", "127.0.0.1:9192"], false).await;
        check("127.0.0.1", &[], false).await;
    }
}
