//! The command line as a Kafka client: the parts that commands share.

pub(crate) mod connection;
pub(crate) mod delivery;
pub(crate) mod groups;
pub(crate) mod headers;
pub(crate) mod queries;
