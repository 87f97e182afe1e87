//! The names under which stages and the node itself appear to the brokers.

/// The principal of the node's own requests.
pub(crate) const PRINCIPAL: &str = "User:millstream";

/// The client id with which the node reads and moves offsets, for resets and for checks.
pub(crate) const RESET_CLIENT_ID: &str = "millstream-reset";

/// The transactional ids of all tasks begin with this.
pub const TRANSACTIONAL_ID_PREFIX: &str = "millstream/";

/// Returns the client id of a stage's consumers and producers.
pub fn client_id_of(pipeline: &str, stage: &str) -> String {
    format!("millstream-{pipeline}-{stage}")
}
