//! This broker's registration. The broker registers when it starts, sends heartbeats, registers again when the
//! controller has fenced it, and fences itself when it stops.

use std::time::Duration;

use parking_lot::Mutex;

use super::cluster::ByController;
use super::command::{Command, Rejection, Response};
use super::controller::{Heartbeat, HeartbeatAnswer};
use super::handle::{Metadata, ProposeError};
use super::image::BrokerEpoch;

/// The time limit of each step of a stop: the wait for other in-sync replicas, and the command that fences this
/// broker.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(5);

/// If no controller answers for this time, the broker asks the other brokers whether it is still a member.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The address at which clients reach this broker.
#[derive(Debug, Clone)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

/// The registration of this broker. The lock is never held across an await.
#[derive(Debug, Default)]
pub(super) struct Registration(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    registered: Option<(Endpoint, BrokerEpoch)>,
    /// When the last heartbeat was sent that a controller has confirmed, on the monotonic clock.
    last_alive_at: Option<Duration>,
}

impl Registration {
    fn get(&self) -> Option<(Endpoint, BrokerEpoch)> {
        self.0.lock().registered.clone()
    }

    fn set(&self, registered: Option<(Endpoint, BrokerEpoch)>) {
        self.0.lock().registered = registered;
    }
}

impl Metadata {
    /// Registers this broker with the address for clients. Each start of a broker gets a new epoch.
    pub(crate) async fn register_broker(&self, endpoint: Endpoint) -> Result<BrokerEpoch, ProposeError> {
        let Endpoint { host, port, rack } = endpoint.clone();
        let command = Command::RegisterBroker { broker_id: self.node_id(), host, port, rack };
        let Response::BrokerRegistered { epoch } = self.propose(command).await? else {
            unreachable!("apply answers a registration with an epoch");
        };
        self.inner.producer_ids.registered(epoch);
        self.inner.registration.set(Some((endpoint, epoch)));
        Ok(epoch)
    }

    /// Keeps the session of a new registration while `work` waits for its entry. The session starts when the controller has
    /// the entry. A broker whose sync outlasts a session would otherwise be fenced after each registration.
    pub(super) async fn with_heartbeats<T>(&self, epoch: BrokerEpoch, work: impl Future<Output = T>) -> T {
        let heartbeats = async {
            loop {
                tokio::time::sleep(self.inner.limits.broker_heartbeat_interval).await;
                self.send_heartbeat(epoch).await;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = heartbeats => never,
        }
    }

    /// Returns the current broker epoch, or `None` if this broker is not registered.
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.inner.registration.get().map(|(_, epoch)| epoch)
    }

    /// Sends heartbeats until the metadata stops. Registers this broker again if the controller has fenced it.
    pub(super) async fn send_heartbeats(self) {
        let (stop, interval) = (self.stop().clone(), self.inner.limits.broker_heartbeat_interval);
        while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            let Some((endpoint, epoch)) = self.inner.registration.get() else { continue };
            if stop.run_until_cancelled(self.is_fenced(epoch)).await != Some(true) {
                continue;
            }
            // This broker may have started to stop in the meantime.
            if self.inner.registration.get().is_none_or(|(_, current)| current != epoch) {
                continue;
            }
            tracing::warn!("the controller has fenced this broker: registering again");
            if let Some(Err(error)) = stop.run_until_cancelled(self.register_again(endpoint)).await {
                tracing::warn!(%error, "can't register this broker yet");
            }
        }
    }

    /// Waits for a controller's response to a heartbeat. Returns true if the controller has fenced this broker.
    async fn is_fenced(&self, epoch: BrokerEpoch) -> bool {
        let answered = async {
            loop {
                if let Some(is_alive) = self.send_heartbeat(epoch).await {
                    return !is_alive;
                }
                tokio::time::sleep(self.inner.limits.broker_heartbeat_interval).await;
            }
        };
        let mut answered = std::pin::pin!(answered);
        if let Ok(is_fenced) = tokio::time::timeout(SILENCE_MAX, &mut answered).await {
            return is_fenced;
        }
        // A broker that was removed while it was cut off receives no entries, so it can't learn of a new controller.
        tokio::select! {
            biased;
            is_fenced = answered => is_fenced,
            _ = self.rejoin() => false,
        }
    }

    async fn register_again(&self, endpoint: Endpoint) -> Result<BrokerEpoch, ProposeError> {
        match self.register_broker(endpoint.clone()).await {
            Err(ProposeError::Rejected(Rejection::UnknownMember(_))) => {
                self.rejoin().await?;
                self.register_broker(endpoint).await
            }
            registered => registered,
        }
    }

    /// Joins the cluster again, as after a restart. If another disk has taken over the node id, this broker must
    /// stop.
    async fn rejoin(&self) -> Result<(), ProposeError> {
        let joined = self.become_member().await;
        if let Err(error @ (ProposeError::Refused(_) | ProposeError::Rejected(_))) = &joined {
            self.fail(error.to_string());
        }
        joined
    }

    /// Sends a heartbeat. Returns true if the controller considers this broker alive, and `None` if it doesn't
    /// answer.
    async fn send_heartbeat(&self, epoch: BrokerEpoch) -> Option<bool> {
        let sent_at = self.clock().monotonic();
        let controller = self.controller()?;
        let heartbeat = Heartbeat { epoch };
        let answer = match controller == self.node_id() {
            true => self.handle_heartbeat(controller, &heartbeat),
            false => {
                let address = self.address_of(controller)?;
                let time_max = self.inner.limits.broker_session_timeout;
                let asked = self.ask_within(&address, &heartbeat, time_max);
                let HeartbeatAnswer(answer) = asked.await.ok()?;
                answer
            }
        };
        let ByController::Done(is_alive) = answer else { return None };
        if is_alive {
            self.inner.registration.0.lock().last_alive_at = Some(sent_at);
        }
        Some(is_alive)
    }

    /// Returns true if no controller has confirmed this broker for so long that the current one, if there is any, has
    /// fenced it and other replicas lead its partitions. A single broker is never cut off.
    pub fn is_cut_off(&self) -> bool {
        if self.image().brokers().count() < 2 {
            return false;
        }
        let last_alive_at = self.inner.registration.0.lock().last_alive_at;
        let silence_max = 2 * self.inner.limits.broker_session_timeout;
        last_alive_at.is_some_and(|at| self.clock().monotonic().saturating_sub(at) > silence_max)
    }

    /// Moves leadership to other brokers before this one stops. When this returns, the image shows the new leaders.
    pub(crate) async fn leave(&self) {
        if self.inner.registration.get().is_none() {
            return;
        }
        // Another broker that has just restarted may still lack the last records, which only this broker has.
        let mut published = self.published();
        let replaceable = published.wait_for(|now| !now.image.has_followers_catching_up(self.node_id()));
        if tokio::time::timeout(LEAVE_TIME_MAX, replaceable).await.is_err() {
            tracing::warn!("partitions are offline until this broker is back: no other replica is in sync");
        }
        let Some((_, broker_epoch)) = self.inner.registration.get() else { return };
        self.inner.registration.set(None);
        if self.image().alive_brokers().all(|broker| broker.id == self.node_id()) {
            return;
        }
        let command = Command::FenceBrokers { brokers: vec![(self.node_id(), broker_epoch)] };
        match tokio::time::timeout(LEAVE_TIME_MAX, self.propose(command)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(
                %error,
                "can't hand over leadership before stopping: the cluster must notice the stop by itself"
            ),
            Err(_) => tracing::warn!("can't hand over leadership before stopping: no controller answers"),
        }
    }
}
