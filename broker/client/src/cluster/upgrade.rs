//! Finds brokers that do not know an API yet, because the cluster is being upgraded.

use millstream_wire::ApiKey;

use super::{Cluster, SILENCE_MAX};
use crate::LOG_TARGET;
use crate::connection::{CallError, Connection};
use crate::transport::Target;

impl Cluster {
    /// Waits until it finds a broker that offers no version of an API that the client supports. A broker that does not
    /// answer may offer one.
    pub(crate) async fn until_found_without(&self, key: ApiKey) {
        loop {
            tokio::time::sleep(SILENCE_MAX).await;
            match self.has_broker_without(key).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "the brokers of the cluster can't be listed now")
                }
            }
        }
    }

    async fn has_broker_without(&self, key: ApiKey) -> Result<bool, CallError> {
        for id in self.brokers().await? {
            // Not one of the cached connections: they know the versions from before the broker was upgraded.
            let transport = self.connector.connect(Target::Broker(id), &self.client_id, &self.principal);
            let connection = Connection::new(transport, &self.client_id);
            let checked = tokio::time::timeout(SILENCE_MAX, connection.check_offered(key)).await;
            if matches!(checked, Ok(Err(CallError::Version(_)))) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
