//! Ports as trait objects. Stages, sources, sinks and ingests use only these, so that their code is compiled once, in
//! this crate, and not for each [`PortFactory`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{
    Commit, CommittedOffset, Polled, PortError, PortFactory, PortRequest, RunnerPort, SeekTo, StagePort,
    TopicInfo, TopicPartition,
};

/// A factory of any kind.
#[derive(Clone)]
pub(crate) struct AnyFactory(Arc<dyn Factory>);

/// A port of any kind.
pub(crate) type AnyPort = Box<dyn Port>;

impl AnyFactory {
    pub(crate) fn new(factory: impl PortFactory) -> Self {
        Self(Arc::new(factory))
    }

    pub(crate) async fn open(&self, request: PortRequest) -> Result<AnyPort, PortError> {
        self.0.open(request).await
    }
}

/// [`PortFactory`] as a trait that can be a trait object.
trait Factory: Send + Sync {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>>;
}

impl<F: PortFactory> Factory for F {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async { Ok(Box::new(PortFactory::open(self, request).await?) as AnyPort) })
    }
}

/// [`RunnerPort`] as a trait that can be a trait object.
pub(crate) trait Port: Send + Sync {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>>;

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>>;

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>>;

    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;

    fn seek(&self, partition: &TopicPartition, to: SeekTo);

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>>;

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>>;

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>>;
}

impl<P: RunnerPort> Port for P {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(StagePort::poll(self, max_wait))
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(StagePort::commit(self, commit))
    }

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        Box::pin(StagePort::describe_topics(self, topics))
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(StagePort::close(*self))
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        RunnerPort::seek(self, partition, to);
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        Box::pin(RunnerPort::last_commits(self, partitions))
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        Box::pin(RunnerPort::committed(self, partitions))
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        Box::pin(RunnerPort::last_value(self, partition, key))
    }
}
