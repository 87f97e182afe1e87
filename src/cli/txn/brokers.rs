//! Repeats the requests of `txn` while leaders and coordinators move, and explains their failures.

use std::time::Duration;

use millstream_client::{Coordinated, Target};
use millstream_wire::{Api, ErrorCode, Request};

use crate::kafka::connection::{Connection, Requests};
use crate::kafka::queries::Cluster;
use crate::terminal::clock::retry_for;
use crate::terminal::failure::Failure;

/// How often a request is sent if there is no answer. All requests about transactions may be repeated.
const ATTEMPTS_MAX: usize = 3;
/// How long a request is repeated while a leader or a coordinator moves, or another request changes the transaction.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);

/// The answer of a broker: a value, or the error code with which it refuses the request.
pub(super) type Answer<T> = Result<Result<T, ErrorCode>, Failure>;

/// The brokers of a cluster.
pub(super) struct Brokers<'a> {
    requests: Requests<'a>,
    pub(super) cluster: Cluster,
    /// The ids of the brokers.
    pub(super) all: Vec<i32>,
}

impl<'a> Brokers<'a> {
    pub(super) fn connect(connection: &'a Connection) -> Result<Self, Failure> {
        // If the cluster can't be reached, this finds the reason.
        let cluster = Cluster::connect(connection)?;
        let requests = connection.requests()?;
        let brokers = attempts(|| requests.wait(Target::Any, requests.cluster.brokers()))?;
        let action = format!("ask {} about transactions", connection.bootstrap());
        let all = brokers.ok_or_else(|| Failure::client(action, "it does not name its brokers"))?;
        Ok(Self { requests, cluster, all })
    }

    /// Sends a request to a broker. Returns the result of `read` for the response, which is none if the response is not
    /// valid.
    pub(super) fn call<'r, R: Request<'r>, O>(
        &self,
        broker: i32,
        request: &R,
        version: i16,
        read: impl Fn(<R::Api as Api>::Response<'_>) -> Option<O>,
    ) -> Result<O, Failure> {
        let answer = attempts(|| self.requests.call(Target::Broker(broker), request, version, &read))?;
        answer.ok_or_else(|| Failure::Client {
            action: format!("get an answer from broker {broker} at {}", self.requests.address(broker)),
            reason: format!("it is down, overloaded, or too old for {}", R::API_KEY),
        })
    }

    /// Calls `request` with the coordinator of a transactional id. `action` is an infinitive that follows "can't" in
    /// the message of a failure.
    pub(super) fn at_coordinator<T>(
        &self,
        transactional_id: &str,
        action: &str,
        request: impl Fn(i32) -> Answer<T>,
    ) -> Result<T, Failure> {
        let coordinated = Coordinated::Transactions(transactional_id.to_owned());
        let find = || self.requests.wait(Target::Any, self.requests.cluster.coordinator(&coordinated));
        retrying(action, || match attempts(find)? {
            Some(Ok(coordinator)) => request(coordinator),
            Some(Err(code)) => Ok(Err(code)),
            None => Ok(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
        })
    }

    /// Calls `request` with the leader of a partition. `action` is the same as in [`Self::at_coordinator`].
    pub(super) fn at_leader<T>(
        &self,
        topic: &str,
        partition: i32,
        action: &str,
        request: impl Fn(i32) -> Answer<T>,
    ) -> Result<T, Failure> {
        retrying(action, || {
            let leader = self.cluster.topic(topic)?.partition(partition, action)?.leader;
            if self.all.contains(&leader) {
                request(leader)
            } else {
                Ok(Err(ErrorCode::LEADER_NOT_AVAILABLE))
            }
        })
    }
}

/// Repeats a request that gets no valid answer. Returns none if no attempt gets one. A refused login is not repeated.
fn attempts<T>(request: impl Fn() -> Result<Option<T>, Failure>) -> Result<Option<T>, Failure> {
    (0..ATTEMPTS_MAX).find_map(|_| request().transpose()).transpose()
}

/// Repeats a request while the broker refuses it with an error that soon passes.
pub(super) fn retrying<T>(action: &str, request: impl FnMut() -> Answer<T>) -> Result<T, Failure> {
    let answer = retry_for(RETRY_TIME_MAX, request, |of| matches!(of, Ok(Err(code)) if code.is_retriable()))?;
    answer.map_err(|code| Failure::client(action, explain(code)))
}

/// Returns the reason for a refusal, with advice if there is any.
pub(super) fn explain(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => {
            "no such transactional id: `millstream txn list` shows those that exist"
        }
        code => code.message(),
    }
}

pub(super) fn checked(code: ErrorCode) -> Result<(), ErrorCode> {
    if code.is_error() { Err(code) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_repeated_until_it_succeeds_or_can_not() {
        let mut answers = vec![Ok(7), Err(ErrorCode::NOT_COORDINATOR)];
        let found = retrying("find it", || Ok(answers.pop().expect("it ends with the value")));
        assert_eq!(found.unwrap(), 7);

        let refused = retrying("find it", || Ok(Err::<u8, _>(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)));
        assert_eq!(
            refused.unwrap_err().to_string(),
            "can't find it: no such transactional id: `millstream txn list` shows those that exist"
        );
    }
}
