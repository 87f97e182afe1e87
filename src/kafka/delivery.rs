//! Passes the records of a command to its producer.

use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};

use crate::terminal::failure::{Failure, explain};

/// Queues a record. While the queue is full, it asks `keeps_waiting` after each `poll`. Returns false if it gives up.
pub(crate) fn enqueue<C: ProducerContext>(
    producer: &BaseProducer<C>,
    mut record: BaseRecord<'_, [u8], [u8], C::DeliveryOpaque>,
    poll: Duration,
    mut keeps_waiting: impl FnMut() -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    while let Err((error, again)) = producer.send(record) {
        if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
            let action = format!("produce to {}", again.topic);
            return Err(match fatal_reason(producer) {
                Some(reason) => Failure::Client { action, reason },
                None => Failure::kafka(action, &error),
            });
        }
        if !keeps_waiting()? {
            return Ok(false);
        }
        record = again;
        producer.poll(poll);
    }
    Ok(true)
}

/// Returns the reason why the producer sends nothing more; none if it still does. The reports of the records that it
/// gave up do not have it. An idempotent producer ends like this if the user may not write.
pub(crate) fn fatal_reason<C: ProducerContext>(producer: &BaseProducer<C>) -> Option<String> {
    producer.client().fatal_error().map(|(code, _)| explain(code))
}
