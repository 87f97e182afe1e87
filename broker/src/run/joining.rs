//! Makes a broker that starts a part of its cluster.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, lookup_host};

use super::StartError;
use super::log_dirs::LogDirs;
use super::peers::Peers;
use super::starting::Starting;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, HostPort};
use crate::hooks::Hooks;
use crate::log::dir::LogDir;
use crate::metadata::{
    ControllerLimits, Endpoint, ManagedTopics, Metadata, MetadataConfig, OpenError, ProposeError,
    is_member_dir,
};
use crate::peer::{Connect, TcpConnector};
use crate::security::{ListenerError, PeerTls, own_authority, publish_authority};

/// Longest time that a new broker tries to find its cluster.
const JOIN_TIME_MAX: Duration = Duration::from_secs(30);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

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
    let open_metadata = async {
        let managed = hooks.topics.managed_topics();
        let metadata = open_metadata(config, clock, &endpoint, managed, bound, &connector, starting).await?;
        // The metadata takes part in elections from now on, and a controller that does not answer other brokers would
        // fence them all. Opening the logs may take long, so the broker answers before they are open.
        let peers = Peers::listen(metadata.clone(), listener, tls, config, clock);
        Ok::<_, StartError>((metadata, peers))
    };
    let (opened, dirs) = tokio::join!(open_metadata, LogDirs::open(config, clock, registry));
    let (metadata, peers) = opened?;
    let joined = async {
        let dirs = dirs?;
        starting.joins(&metadata);
        let dirs = join(&metadata, dirs, endpoint).await?;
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

async fn open_metadata(
    config: &BrokerConfig,
    clock: &SharedClock,
    endpoint: &Endpoint,
    managed: ManagedTopics,
    bound: SocketAddr,
    connector: &Arc<dyn Connect>,
    starting: &Starting,
) -> Result<Metadata, StartError> {
    // If the broker serves other brokers on every interface, they reach it at the host for clients.
    let host = match bound.ip().is_unspecified() {
        true => endpoint.host.clone(),
        false => config.inter_broker().host,
    };
    let address = HostPort { host, port: bound.port() };
    let join = config.cluster_join.clone().unwrap_or_default();
    if !is_member_dir(&config.data_dir) && is_out_of_reach(bound.ip(), &join).await {
        return Err(StartError::OutOfReach { bound, join: join[0].clone() });
    }
    let seconds = config.leader_imbalance_check_interval_seconds.unsigned_abs();
    let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
    let metadata_config = MetadataConfig {
        dir: config.data_dir.clone(),
        node_id: config.id(),
        address: address.to_string(),
        cluster_id: None,
        join: join.iter().map(HostPort::to_string).collect(),
        join_beside: config.join_beside(),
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
    };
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
async fn join(metadata: &Metadata, mut dirs: LogDirs, endpoint: Endpoint) -> Result<Vec<LogDir>, StartError> {
    metadata.image().check_level().map_err(StartError::Level)?;
    until_confirmed(|| metadata.become_member()).await.map_err(StartError::Join)?;
    dirs.claim(metadata)?;
    let dirs = dirs.report_losses(metadata).await?;
    let register = || metadata.register_broker(endpoint.clone());
    until_confirmed(register).await.map_err(StartError::Join)?;
    metadata.wait_for_quorum().await;
    Ok(dirs)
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
