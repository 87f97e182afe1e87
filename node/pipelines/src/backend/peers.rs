//! Reaches the other nodes that run the same pipelines.

use futures_util::future::BoxFuture;
use millstream_base::ids::BrokerId;

/// The nodes of a cluster. The implementation passes the queries and files that it receives to `ClusterQueries` and
/// `Plugins`.
pub trait Peers: Send + Sync {
    /// Returns the id of this node.
    fn own_id(&self) -> BrokerId;

    /// Returns all nodes, including this one and those that are down, sorted by id.
    fn members(&self) -> Vec<BrokerId>;

    /// Returns the nodes that are alive, sorted by id.
    fn live_members(&self) -> Vec<BrokerId>;

    fn cluster_level(&self) -> ClusterLevel;

    /// True if the cluster has access control entries.
    fn has_acls(&self) -> bool;

    /// The same, but also true if this node can't see the entries.
    fn may_have_acls(&self) -> bool {
        self.has_acls()
    }

    /// Sends a query to all other nodes. Returns the answers that arrive soon.
    fn query_others<'a>(
        &'a self,
        name: &'a str,
        argument: Vec<u8>,
    ) -> BoxFuture<'a, Vec<(BrokerId, Vec<u8>)>>;

    /// Sends a query to one other node. Returns none if it does not answer soon.
    fn query<'a>(&'a self, id: BrokerId, name: &'a str, argument: Vec<u8>) -> BoxFuture<'a, Option<Vec<u8>>>;

    /// Fetches a file that another node has. The error says why none has sent it.
    fn fetch_file<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<u8>, String>>;

    /// Makes a file outlast the loss of this node. Returns the nodes that have not stored it, with the reasons.
    fn share_file<'a>(&'a self, name: &'a str, bytes: &'a [u8]) -> BoxFuture<'a, Vec<(BrokerId, String)>>;
}

/// The features that all nodes of a cluster understand. The level never falls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterLevel {
    pub current: i32,
    /// The steps that raise the level, for a message.
    pub remedy: String,
}
