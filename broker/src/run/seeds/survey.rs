//! The request by which a broker asks a seed for its cluster, and the answers of all seeds.

use std::io;
use std::sync::Arc;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::config::BrokerConfig;
use crate::ids::{BrokerId, ClusterId};
use crate::log::error::with_causes;
use crate::peer::{Connect, Member, PeerError, call_without_hello, calls};

/// Asks a broker for its cluster. No hello comes before it, because the sender may belong to no cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AskSeed {
    /// Set if the sender has no data, and wants to join.
    pub(super) applicant: Option<Applicant>,
}

/// A broker without data that wants to join a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Applicant {
    pub(super) cluster_id: ClusterId,
    pub(super) id: BrokerId,
    /// The address at which other brokers reach it.
    pub(super) address: String,
    /// True if the applicant itself answers at `address`, and no other broker with the same configuration.
    pub(super) is_at_address: bool,
    pub(super) is_seed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeedAnswer {
    /// A broker without data has a random incarnation, by which it recognises its own answer.
    pub(super) member: Member,
    pub(super) seeds: Vec<String>,
    pub(super) data: Data,
    /// The answer to an applicant.
    pub(super) admission: Option<Admission>,
}

/// The metadata that a broker has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Data {
    /// The broker has none. `older_cluster` describes its evidence that a cluster has existed.
    Empty {
        older_cluster: Option<String>,
        /// The address at which other brokers reach it.
        address: String,
    },
    Cluster {
        id: ClusterId,
        last_log_index: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Admission {
    /// No member has the applicant's id.
    Free,
    /// The obstacle passes by itself.
    Later(String),
    /// An operator has to remove the obstacle.
    Blocked(String),
    /// The applicant's id belongs to a broker at another address.
    Refused(String),
}

/// Tells a seed without data where its cluster is left. Otherwise it would only ask the other seeds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InviteSeed {
    pub(super) cluster_id: ClusterId,
    /// The address of the sender.
    pub(super) address: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SeedInvited;

calls! {
    AskSeed -> SeedAnswer;
    InviteSeed -> SeedInvited;
}

/// The answer from one address.
#[derive(Debug, Clone)]
pub(super) struct Reply {
    pub(super) address: String,
    pub(super) answer: Result<SeedAnswer, NoAnswer>,
}

/// The reason why an address has given no answer. Its text names the address.
#[derive(Debug, Clone)]
pub(super) struct NoAnswer {
    pub(super) why: String,
    /// True if a broker runs there, and its settings or its release don't fit.
    pub(super) is_mismatch: bool,
}

impl Reply {
    /// Returns the cluster of the broker that has answered, if it has one.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self.answer.as_ref().ok()?.data {
            Data::Cluster { id, .. } => Some(id),
            Data::Empty { .. } => None,
        }
    }

    pub(super) fn is_from(&self, member: Member) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.member == member)
    }
}

/// The seeds of this broker, and the means to ask them.
#[derive(Clone)]
pub(in crate::run) struct Seeds {
    /// Sorted and in lower case, so that lists can be compared. Empty without `cluster.seeds`.
    pub(in crate::run) addresses: Vec<String>,
    connector: Arc<dyn Connect>,
    has_secret: bool,
}

impl Seeds {
    pub(in crate::run) fn new(config: &BrokerConfig, connector: Arc<dyn Connect>) -> Self {
        let seeds = config.cluster_seeds.iter().flatten();
        let mut addresses: Vec<String> = seeds.map(|seed| seed.to_string().to_ascii_lowercase()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Self { addresses, connector, has_secret: config.cluster_secret_file.is_some() }
    }

    /// Asks all seeds at the same time. Names are resolved again each time.
    pub(super) async fn survey(&self) -> Vec<Reply> {
        join_all(self.addresses.iter().map(|address| self.ask(address, None))).await
    }

    pub(super) async fn ask(&self, address: &str, applicant: Option<Applicant>) -> Reply {
        let answer = call_without_hello(&self.connector, address, &AskSeed { applicant }).await;
        Reply { address: address.to_owned(), answer: answer.map_err(|error| self.explained(&error)) }
    }

    pub(super) async fn invite(&self, address: &str, invitation: &InviteSeed) {
        if let Err(error) = call_without_hello(&self.connector, address, invitation).await {
            tracing::debug!(%error, "can't invite a seed without data");
        }
    }

    fn explained(&self, error: &PeerError) -> NoAnswer {
        let why = with_causes(error);
        match error {
            // TLS reports a refused certificate in this way.
            PeerError::Unreachable { address, source } if source.kind() == io::ErrorKind::InvalidData => {
                let why = match self.has_secret {
                    true => format!(
                        "{address} has another secret, or none: give all brokers the same \
                         cluster.secret.file ({why})"
                    ),
                    false => why,
                };
                NoAnswer { why, is_mismatch: true }
            }
            PeerError::Refused { .. } => NoAnswer { why, is_mismatch: true },
            PeerError::Unreachable { .. } | PeerError::Broken { .. } => NoAnswer { why, is_mismatch: false },
        }
    }
}

/// Describes a seed whose settings or release don't fit, if there is one.
pub(super) fn mismatch(replies: &[Reply]) -> Option<String> {
    let mut silent = replies.iter().filter_map(|reply| reply.answer.as_ref().err());
    silent.find(|silent| silent.is_mismatch).map(|silent| silent.why.clone())
}

/// Describes a seed that has another cluster than `own`, if there is one. `owner` names the broker that has `own`.
pub(super) fn other_cluster(replies: &[Reply], own: ClusterId, owner: &str) -> Option<String> {
    replies.iter().find_map(|reply| {
        let other = reply.cluster().filter(|other| *other != own)?;
        let address = &reply.address;
        Some(format!(
            "the seeds belong to different clusters: {owner} has cluster {own}, and {address} has cluster {other}"
        ))
    })
}

/// The remedy for seeds of different clusters.
pub(super) const ONE_CLUSTER: &str =
    "correct cluster.seeds, or give the seed of the wrong cluster its own or an empty data directory";
