//! Finds and calls the coordinators of groups and transactions.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::{Api, ApiKey, Request};

use super::{Cluster, Purpose, SILENCE_MAX, unless_replaced};
use crate::error::{ClientError, check};
use crate::transport::Target;

/// The key types of FindCoordinator.
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;

/// Something that has a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Coordinated {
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
        timeout: Duration,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> Result<O, ClientError>,
    ) -> Result<O, ClientError> {
        let known = self.known().coordinators.get(coordinated).copied();
        let coordinator = match known {
            Some(coordinator) => coordinator,
            None => self.find_coordinator(coordinated).await?,
        };
        let answer = self.call(Target::Broker(coordinator), timeout, request, read);
        let answer = unless_replaced(answer, self.until_replaced(coordinated, coordinator)).await.flatten();
        if answer.as_ref().is_err_and(ClientError::is_misdirected) {
            self.known().coordinators.remove(coordinated);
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
        let known = self.known().coordinators.get(coordinated).copied();
        let Some(coordinator) = known else { return Ok(()) };
        Ok(self.connection((Target::Broker(coordinator), Purpose::of(key))).check_offered(key).await?)
    }

    async fn until_replaced(&self, coordinated: &Coordinated, coordinator: i32) {
        loop {
            tokio::time::sleep(SILENCE_MAX).await;
            if self.find_coordinator(coordinated).await.is_ok_and(|found| found != coordinator) {
                return;
            }
        }
    }

    async fn find_coordinator(&self, coordinated: &Coordinated) -> Result<i32, ClientError> {
        let (key_type, key) = match coordinated {
            Coordinated::Group(id) => (KEY_TYPE_GROUP, id),
            Coordinated::Transactions(id) => (KEY_TYPE_TRANSACTION, id),
        };
        let request = FindCoordinatorRequest { key: Cow::Borrowed(key), key_type, ..Default::default() };
        let answer = self.call_any(&request, |response, _| (response.error_code, response.node_id));
        let (code, coordinator) = answer.await?;
        check(ApiKey::FindCoordinator, code)?;
        self.known().coordinators.insert(coordinated.clone(), coordinator);
        Ok(coordinator)
    }
}
