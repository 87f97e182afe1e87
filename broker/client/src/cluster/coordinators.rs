//! Finds and calls the coordinators of groups and transactions.

use std::borrow::Cow;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::{Api, ApiKey, ErrorCode, Request};

use super::{Cluster, Purpose, SILENCE_MAX, unless_replaced};
use crate::connection::{CallError, CallLimits};
use crate::error::ClientError;
use crate::transport::Target;
use crate::versions::TransactionProtocol;

/// The key types of FindCoordinator.
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;

/// Something that has a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Coordinated {
    /// The group with this id.
    Group(String),
    /// The transactions of the producer with this transactional id.
    Transactions(String),
}

impl Cluster {
    /// Sends a request to the coordinator, which is looked up if it is unknown. Does not retry: the error may be that
    /// there is no coordinator yet.
    pub(crate) async fn call_coordinator<'r, R: Request<'r>, O>(
        &self,
        coordinated: &Coordinated,
        limits: impl Into<CallLimits>,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> Result<O, ClientError>,
    ) -> Result<O, ClientError> {
        let known = self.known.lock().coordinators.get(coordinated).copied();
        let coordinator = match known {
            Some(coordinator) => coordinator,
            None => self.find_coordinator(coordinated).await?,
        };
        let answer = self.call(Target::Broker(coordinator), limits, request, read);
        let answer = unless_replaced(answer, self.until_replaced(coordinated, coordinator)).await.flatten();
        if answer.as_ref().is_err_and(ClientError::is_misdirected) {
            self.known.lock().coordinators.remove(coordinated);
        }
        answer
    }

    /// Returns an error if the coordinator, which has just answered, offers no version of an API that the client
    /// supports.
    pub(crate) async fn check_offered(
        &self,
        coordinated: &Coordinated,
        key: ApiKey,
    ) -> Result<(), ClientError> {
        let known = self.known.lock().coordinators.get(coordinated).copied();
        let Some(coordinator) = known else { return Ok(()) };
        Ok(self.connection((Target::Broker(coordinator), Purpose::of(key))).check_offered(key).await?)
    }

    /// Returns the protocol in which a producer has to run its transactions.
    pub(crate) async fn transaction_protocol(&self) -> Result<TransactionProtocol, CallError> {
        if !self.is_external() {
            return Ok(TransactionProtocol::Implicit);
        }
        Ok(self.connection((Target::Any, Purpose::Other)).versions().await?.transaction_protocol())
    }

    async fn until_replaced(&self, coordinated: &Coordinated, coordinator: i32) {
        loop {
            tokio::time::sleep(SILENCE_MAX).await;
            if self.find_coordinator(coordinated).await.is_ok_and(|found| found != coordinator) {
                return;
            }
        }
    }

    pub(crate) async fn find_coordinator(&self, coordinated: &Coordinated) -> Result<i32, ClientError> {
        let found = self.coordinator(coordinated).await?;
        found.map_err(|code| ClientError::Refused { key: ApiKey::FindCoordinator, code })
    }

    /// Asks the cluster for a coordinator. Returns the broker's id, or the reason why there is no coordinator now.
    pub fn coordinator<'a>(
        &'a self,
        coordinated: &'a Coordinated,
    ) -> BoxFuture<'a, Result<Result<i32, ErrorCode>, CallError>> {
        Box::pin(async move {
            let (key_type, key) = match coordinated {
                Coordinated::Group(id) => (KEY_TYPE_GROUP, id),
                Coordinated::Transactions(id) => (KEY_TYPE_TRANSACTION, id),
            };
            let request = FindCoordinatorRequest { key: Cow::Borrowed(key), key_type, ..Default::default() };
            let answer = self.call_any(&request, |response, _| {
                if response.error_code.is_error() {
                    return Err(response.error_code);
                }
                self.connector.advertise(response.node_id, &response.host, response.port);
                self.known.lock().coordinators.insert(coordinated.clone(), response.node_id);
                Ok(response.node_id)
            });
            answer.await
        })
    }
}
