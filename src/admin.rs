//! The command line as a client of a node's admin listener: the parts that commands share.

pub(crate) mod client;
pub(crate) mod console;
pub(crate) mod credentials;
pub(crate) mod following;
pub(crate) mod registry;
