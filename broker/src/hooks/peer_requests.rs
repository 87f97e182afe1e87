//! Queries and files that nodes send each other over the connections between their brokers.

use super::NoHooks;

/// Answers the nodes of other brokers. By default, there are no queries and no files.
pub trait PeerRequests: Send + Sync + 'static {
    /// Answers a query of another broker's node, which that broker has sent with `RunningBroker::query_others`. Returns
    /// `None` for an unknown name. Blocks.
    fn answer_query(&self, _name: &str, _argument: &[u8]) -> Option<Result<Vec<u8>, String>> {
        None
    }

    /// Returns a file that other brokers of the cluster need, such as a plugin. Blocks.
    fn read_file(&self, _name: &str) -> Result<Vec<u8>, String> {
        Err("this broker keeps no files".to_owned())
    }

    /// Stores a file that [`read_file`](Self::read_file) returned on another broker. Blocks.
    fn keep_file(&self, _name: &str, _bytes: &[u8]) -> Result<(), String> {
        Err("this broker keeps no files".to_owned())
    }
}

impl PeerRequests for NoHooks {}
