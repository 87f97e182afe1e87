//! Users, access control entries and permissions, for the node's admin listener and its first start.

use std::net::IpAddr;

use futures_util::future::BoxFuture;

use super::RunningBroker;
use crate::admin::AccessError;
use crate::ids::Principal;
use crate::security::acl::{Acl, AclFilter, Operation, ResourceType};
use crate::security::{
    ITERATIONS_MIN, Resource, SALT_BYTES, ScramCredential, ScramMechanism, Subject, User, is_password_of,
};

impl RunningBroker {
    /// Returns true if clients may do only what access control entries allow.
    pub fn has_authorizer(&self) -> bool {
        self.broker.access.is_enabled
    }

    /// Returns true if a client that is known to be `principal` may do this.
    pub fn allows(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let subject = Subject { principal, host, is_internal: false };
        self.broker.access.allows(&self.broker.metadata.image(), subject, operation, resource)
    }

    /// Returns true if the client may do this on at least one resource of this type. The resource need not exist.
    pub fn allows_any(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let subject = Subject { principal, host, is_internal: false };
        self.broker.access.allows_any(&self.broker.metadata.image(), subject, operation, resource_type)
    }

    /// Returns one name for all users that have ALTER on the same prefixes of pipelines, or else the user. The name is
    /// only for limits, and has no permissions.
    pub fn team_of(&self, user: &Principal) -> Principal {
        self.broker.access.team_of(&self.broker.metadata.image(), user)
    }

    /// Returns the principal of a user whose password this is. Takes milliseconds, also for an unknown user.
    pub fn authenticate<'a>(&'a self, user: &'a str, password: &'a str) -> BoxFuture<'a, Option<Principal>> {
        Box::pin(async move {
            let image = self.broker.metadata.image();
            is_password_of(&image, user, password).await.then(|| Principal::user(user))
        })
    }

    /// Returns the name of every user, and the mechanisms that it has a password for.
    pub fn users(&self) -> Vec<(String, Vec<ScramMechanism>)> {
        let image = self.broker.metadata.image();
        let users = User::all(&image);
        users.map(|(name, user)| (name.to_owned(), user.scram.keys().copied().collect())).collect()
    }

    /// Sets the password of a user for every mechanism, and creates the user if there is none.
    pub fn set_password<'a>(
        &'a self,
        user: &'a str,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async move {
            for mechanism in ScramMechanism::ALL {
                let salt = self.broker.clock.random_uuid();
                let salt: [u8; SALT_BYTES] = *salt.as_bytes();
                let made = ScramCredential::from_password(mechanism, password, &salt, ITERATIONS_MIN.into());
                self.broker.change_credential(user, mechanism, Some(made?)).await?;
            }
            Ok(())
        })
    }

    /// Deletes a user. Returns false if there was none.
    pub fn delete_user<'a>(&'a self, user: &'a str) -> BoxFuture<'a, Result<bool, AccessError>> {
        Box::pin(async move { self.broker.delete_user(user).await })
    }

    /// Returns the access control entries that the filter selects.
    pub fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.broker.acls(filter)
    }

    /// Adds access control entries. Returns what became of each.
    pub fn create_acls(&self, acls: Vec<Acl>) -> BoxFuture<'_, Vec<Result<(), AccessError>>> {
        Box::pin(self.broker.create_acls(acls))
    }

    /// Deletes the access control entries that the filter selects, and returns them.
    pub fn delete_acls<'a>(
        &'a self,
        filter: &'a AclFilter,
    ) -> BoxFuture<'a, Vec<(Acl, Result<(), AccessError>)>> {
        Box::pin(self.broker.delete_acls(filter))
    }
}
