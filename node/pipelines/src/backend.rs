//! The cluster that pipelines run on, as three traits. The node implements them with its broker, and
//! [`KafkaBackend`](crate::KafkaBackend) with any Kafka cluster.
//!
//! | trait | stores or reaches | in a Millstream cluster |
//! | --- | --- | --- |
//! | [`Documents`] | pipelines, their pauses and their history | the metadata |
//! | [`Topics`] | the topics and views that pipelines define or need | the controller |
//! | [`Peers`] | the other nodes that run the same pipelines | the other brokers |
//!
//! [`Subjects`] is its schema registry.
//!
//! All reads of documents and topics go through a [`Snapshot`], which never waits. Records and offsets don't pass
//! these traits: pipelines read and write them with a Kafka client.

mod documents;
mod health;
mod peers;
mod snapshot;
mod subjects;
mod topics;

pub use self::documents::{DocumentError, Documents, Watch};
pub use self::health::{Health, TopicHealth};
pub use self::peers::{ClusterLevel, Peers};
pub use self::snapshot::{BrokerInfo, ClusterState, Document, Snapshot, TopicInfo, ViewInfo};
pub use self::subjects::{NewSchema, SchemaReference, Subjects};
pub use self::topics::{Neighbours, TopicError, Topics};
