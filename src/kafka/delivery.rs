//! Receives the delivery reports of a command's producer.

use std::sync::Arc;

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::KafkaError;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use rdkafka::util::IntoOpaque;

use crate::kafka::connection::{log_error, log_to_tracing};

/// Receives the outcome of each record that was sent.
pub(crate) trait Deliveries: Send + Sync + 'static {
    /// Data about a record that is kept until its delivery report arrives.
    type Sent: IntoOpaque;

    fn report(&self, result: &DeliveryResult<'_>, sent: Self::Sent);
}

/// A producer's context that forwards delivery reports to `D`.
pub(crate) struct DeliveryContext<D>(pub(crate) Arc<D>);

impl<D: Send + Sync + 'static> ClientContext for DeliveryContext<D> {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        log_to_tracing(level, facility, line);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        log_error(&error, reason);
    }
}

impl<D: Deliveries> ProducerContext for DeliveryContext<D> {
    type DeliveryOpaque = D::Sent;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: D::Sent) {
        self.0.report(result, sent);
    }
}
