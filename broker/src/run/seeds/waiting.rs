//! A broker without data waits until it may found a cluster or join one. It writes no metadata until then.

use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::decision::{Decision, Obstacle, decide};
use super::known_cluster::KnownCluster;
use super::survey::{Admission, Applicant, AskSeed, Data, InviteSeed, Reply, SeedAnswer, SeedInvited, Seeds};
use crate::clock::SharedClock;
use crate::codec::{read, written};
use crate::config::BrokerConfig;
use crate::ids::ClusterId;
use crate::log::IDENTITY_FILE;
use crate::peer::{Accept, Answer, Call as _, Hello, Member, NO_CLUSTER, Service, Welcome, listen};
use crate::run::StartError;
use crate::run::starting::Starting;

/// The time between two surveys of the seeds.
const SURVEY_INTERVAL: Duration = Duration::from_millis(250);
/// The founder listens for this time first, so that brokers of an older cluster can call it. Their controller calls
/// twice a second.
const LISTEN_TIME_MIN: Duration = Duration::from_secs(1);
/// The same if the seeds have names, which other brokers may resolve to old addresses for a while.
const LISTEN_TIME_WITH_NAMES: Duration = Duration::from_secs(10);
/// The log repeats an unchanged reason after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The cluster of a broker that has no data.
pub(in crate::run) enum Found {
    /// This broker founds it.
    New,
    /// The broker at `address` has admitted this one.
    Existing { cluster_id: ClusterId, address: String },
}

/// Answers other brokers while this one has no metadata.
struct Waiting {
    member: Member,
    seeds: Seeds,
    /// The address at which other brokers reach this one.
    address: String,
    /// A log dir that a cluster has used.
    used_log_dir: Option<String>,
    known: KnownCluster,
    /// The address of the last broker that has invited this one. It has data, and is no seed.
    survivor: Mutex<Option<String>>,
}

/// Waits until this broker may found a cluster or join one. Meanwhile, it answers other brokers on `listener`.
pub(in crate::run) async fn find_cluster(
    config: &BrokerConfig,
    clock: &SharedClock,
    seeds: &Seeds,
    address: &str,
    listener: &TcpListener,
    acceptor: Arc<dyn Accept>,
    starting: &Starting,
) -> Result<Found, StartError> {
    let used_log_dir = config.log_dir_paths().into_iter().find(|dir| dir.join(IDENTITY_FILE).exists());
    let waiting = Arc::new(Waiting {
        member: Member { id: config.id(), incarnation: clock.random_uuid() },
        seeds: seeds.clone(),
        address: address.to_owned(),
        used_log_dir: used_log_dir.map(|dir| dir.display().to_string()),
        known: KnownCluster::read(config)?,
        survivor: Mutex::default(),
    });
    // The socket stays open afterwards, so connections wait until the broker has its metadata.
    let socket =
        listener.as_fd().try_clone_to_owned().and_then(|socket| TcpListener::from_std(socket.into()));
    let stop = CancellationToken::new();
    let listening =
        listen(socket.map_err(StartError::Listener)?, acceptor, Arc::clone(&waiting), stop.clone());
    let asking = async {
        let found = waiting.ask_until_found(starting).await;
        stop.cancel();
        found
    };
    tokio::join!(listening, asking).1
}

impl Waiting {
    async fn ask_until_found(&self, starting: &Starting) -> Result<Found, StartError> {
        let is_name = |seed: &String| seed.parse::<SocketAddr>().is_err() && !seed.starts_with("localhost:");
        let listen_time =
            if self.seeds.addresses.iter().any(is_name) { LISTEN_TIME_WITH_NAMES } else { LISTEN_TIME_MIN };
        // Nobody can call this broker before its own name resolves.
        let mut reachable_since: Option<Instant> = None;
        let mut logged = None;
        loop {
            let has_listened = reachable_since.is_some_and(|since| since.elapsed() >= listen_time);
            let replies = self.survey().await;
            let is_reachable = replies.iter().any(|reply| reply.is_from(self.member));
            reachable_since = is_reachable.then(|| reachable_since.unwrap_or_else(Instant::now));
            let decision = decide(self.member, &self.seeds.addresses, &replies);
            if let Decision::Apply { cluster_id, .. } = decision {
                self.known.hear_of(cluster_id);
            }
            self.known.store().await?;
            let obstacle = match decision {
                Decision::Found if has_listened && self.known.id().is_none() => {
                    tracing::info!("all seeds answer and have no data: founding a new cluster");
                    return Ok(Found::New);
                }
                Decision::Found => None,
                Decision::Wait(obstacle) => Some(obstacle),
                Decision::Refuse(why) => return Err(StartError::Seeds(why)),
                Decision::Apply { cluster_id, members } => {
                    match self.apply(cluster_id, &members, &replies).await? {
                        Ok(address) => return Ok(Found::Existing { cluster_id, address }),
                        Err(obstacle) => Some(obstacle),
                    }
                }
            };
            if let Some(obstacle) = obstacle {
                report(obstacle, &mut logged, starting);
            }
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    }

    /// Asks the seeds. If none has a cluster, adds the answer of a survivor that has the known one.
    async fn survey(&self) -> Vec<Reply> {
        let mut replies = self.seeds.survey().await;
        let survivor = self.survivor.lock().clone();
        if let Some(address) = survivor.filter(|_| replies.iter().all(|reply| reply.cluster().is_none())) {
            let reply = self.seeds.ask(&address, None).await;
            if reply.cluster().is_some_and(|id| self.known.hear_of(id)) {
                replies.push(reply);
            }
        }
        replies
    }

    /// Asks the members for admission. Returns the address of the one that has granted it.
    async fn apply(
        &self,
        cluster_id: ClusterId,
        members: &[String],
        replies: &[Reply],
    ) -> Result<Result<String, Obstacle>, StartError> {
        let applicant = Applicant {
            cluster_id,
            id: self.member.id,
            address: self.address.clone(),
            is_at_address: self.seeds.ask(&self.address, None).await.is_from(self.member),
            is_seed: replies.iter().any(|reply| reply.is_from(self.member)),
        };
        let mut why = format!("no seed of cluster {cluster_id} answers");
        for address in members {
            let reply = self.seeds.ask(address, Some(applicant.clone())).await;
            match reply.answer.map(|answer| answer.admission) {
                Ok(Some(Admission::Free)) => {
                    tracing::info!(seed = address, "joining cluster {cluster_id}");
                    return Ok(Ok(address.clone()));
                }
                Ok(Some(Admission::Refused(why))) => return Err(StartError::Seeds(why)),
                Ok(Some(Admission::Blocked(why))) => return Ok(Err(Obstacle::Mistake(why))),
                Ok(Some(Admission::Later(reason))) => why = reason,
                Ok(None) | Err(_) => {}
            }
        }
        Ok(Err(Obstacle::Passing(why)))
    }

    /// Describes the evidence that a cluster has existed, with the remedy.
    fn older_cluster(&self) -> Option<String> {
        if let Some(dir) = &self.used_log_dir {
            return Some(format!(
                "a cluster has used its log dir {dir}: restore its data.dir, or empty the log dir to found a \
                 new cluster"
            ));
        }
        let id = self.known.id()?;
        Some(format!(
            "it has heard of cluster {id}: start a broker that has the data of that cluster, with `millstream up \
             --recover` if its voters have lost theirs. To give up that cluster and found a new one, start all \
             seeds with `--forget-cluster={id}` (cluster.forget.id)"
        ))
    }
}

/// Logs a reason that is new, and repeats it from time to time. `logged` has the last one.
fn report(obstacle: Obstacle, logged: &mut Option<(Obstacle, Instant)>, starting: &Starting) {
    if logged.as_ref().is_some_and(|(last, at)| *last == obstacle && at.elapsed() < LOG_INTERVAL) {
        return;
    }
    let (Obstacle::Passing(why) | Obstacle::Mistake(why)) = &obstacle;
    match obstacle {
        Obstacle::Passing(_) => tracing::warn!("waiting for the cluster: {why}"),
        Obstacle::Mistake(_) => tracing::error!("waiting for the cluster: {why}"),
    }
    starting.retries_after(why);
    *logged = Some((obstacle, Instant::now()));
}

impl Service for Waiting {
    fn greet(&self, hello: &Hello) -> Result<Welcome, String> {
        if let Some(cluster_id) = hello.cluster_id {
            self.known.hear_of(cluster_id);
        }
        Err(NO_CLUSTER.to_owned())
    }

    async fn answer(&self, _peer: &Hello, _api_key: i16, _body: &[u8]) -> Result<Answer, String> {
        Err(NO_CLUSTER.to_owned())
    }

    async fn answer_without_hello(&self, api_key: i16, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
        if api_key == InviteSeed::API_KEY {
            return Some(read(body).and_then(|InviteSeed { cluster_id, address }| {
                if self.known.hear_of(cluster_id) {
                    *self.survivor.lock() = Some(address);
                }
                written(&SeedInvited)
            }));
        }
        (api_key == AskSeed::API_KEY).then(|| {
            let data =
                Data::Empty { older_cluster: self.older_cluster(), address: self.address.to_lowercase() };
            let answer = SeedAnswer {
                member: self.member,
                seeds: self.seeds.addresses.clone(),
                data,
                admission: None,
            };
            written(&answer)
        })
    }

    fn lost(&self, _peer: &Hello) {}
}
