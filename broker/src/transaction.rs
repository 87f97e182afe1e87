//! The transaction coordinator: producers with a transactional id, and their transactions.
//!
//! ```text
//!   api -> TransactionCoordinator (handle) -> one actor per partition of __transaction_state
//!                  |                             |  owns a Shard: the pure core
//!                  |                             |    event -> step(now) -> commands
//!                  |                             +-> TopicLog (port): append, read
//!                  +-> one worker per partition -> MarkerWriter (port): the markers of decided transactions
//! ```
//! A transactional id belongs to the partition that it hashes to, and the leader of that partition coordinates its
//! transactions. The records are Kafka's.
//!
//! A transaction is decided as soon as its outcome is on disk. Only then does its client get an answer, and only then
//! are its markers written. From that point on, every coordinator completes the transaction with this outcome. If the
//! markers can't reach the disk before the outcome (`write_order.rs`), they are queued right behind it.
//!
//! Kafka refuses a request while the previous transaction is not complete, and clients try again after a while. Here
//! such a request waits in the core, and continues as soon as the markers are written. Each change starts from the
//! latest state, which may still be on its way to disk. So the end of a transaction and the begin of the next one often
//! share an append. Clients see a state only after it is on disk. If an append fails, the states that depend on it are
//! rolled back, and the requests that wait for them are refused.

mod config;
mod error;
mod producer_ids;
mod reply;
mod request;
mod transaction_state;

mod record;
mod transaction_metadata;
mod writes;

mod shard;

mod coordinator;
mod markers;
mod record_codec;

#[cfg(test)]
mod testing;

pub(crate) use config::TRANSACTIONS_TOPIC;
pub use config::TransactionConfig;
pub use coordinator::TransactionCoordinator;
pub use error::TransactionError;
pub use markers::{DecidedTransaction, MarkerWriter};
pub use producer_ids::ProducerIds;
pub use reply::{ListedTransaction, TransactionDescription};
pub use request::{AddPartitions, EndTransaction, InitProducer, ListTransactions};
pub use transaction_state::{TransactionState, TransactionVersion};
