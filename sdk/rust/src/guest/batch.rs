//! The form `transform-batch`.

use std::marker::PhantomData;

use super::batch_bindings::exports::millstream::plugin::transform_batch::{
    BatchError, BatchInfo, BatchOutput, Guest,
};
use super::batch_bindings::millstream::plugin::types::{Position as WitPosition, RejectedRecord};
use super::{init, with_instance};
use crate::instance::{Instance, Rejected};
use crate::record::Batch;
use crate::{Error, Position, Transform};

/// Exports a transform from a component.
pub struct BatchGuest<T>(PhantomData<T>);

impl<T: Transform> Guest for BatchGuest<T> {
    fn init(config: String) -> Result<(), String> {
        init::<T>(&config)
    }

    fn transform(info: BatchInfo, records: Vec<u8>) -> Result<BatchOutput, BatchError> {
        let (outputs, rejected) = transform_with(info, |instance, batch| instance.batch(batch, records))?;
        Ok(BatchOutput { outputs, rejected })
    }
}

/// Calls the instance for a batch of either form. Returns its outputs and the rejected records.
pub(super) fn transform_with<O>(
    info: BatchInfo,
    call: impl FnOnce(&mut dyn Instance, &Batch) -> Result<(O, Vec<Rejected>), Error>,
) -> Result<(O, Vec<RejectedRecord>), BatchError> {
    let batch = Batch {
        position: position(info.position),
        topic: info.topic,
        partition: info.partition,
        base_offset: info.base_offset,
        base_timestamp: info.base_timestamp,
        append_time: info.append_time,
        ..Batch::default()
    };
    match with_instance(|instance| call(instance, &batch)) {
        Ok((outputs, rejected)) => {
            let converted = |Rejected { index, reason }| RejectedRecord { index, reason };
            Ok((outputs, rejected.into_iter().map(converted).collect()))
        }
        Err(Error::Retry(reason)) => Err(BatchError::Retry(reason)),
        Err(error) => Err(BatchError::Stop(error.reason().to_owned())),
    }
}

fn position(position: WitPosition) -> Position {
    match position {
        WitPosition::Stream => Position::Stream,
        WitPosition::Ingest => Position::Ingest,
        WitPosition::View => Position::View,
    }
}
