//! The form `transform`.

use std::marker::PhantomData;

use super::batch::transform_with;
use super::init;
use super::typed_bindings::exports::millstream::plugin::transform as wit;
use crate::output::{TypedBody, TypedOutput};
use crate::{Message, Transform};

/// Exports a transform from a component.
pub struct TypedGuest<T>(PhantomData<T>);

impl<T: Transform> wit::Guest for TypedGuest<T> {
    fn init(config: String) -> Result<(), String> {
        init::<T>(&config)
    }

    fn transform(
        info: wit::BatchInfo,
        messages: Vec<wit::Message>,
    ) -> Result<wit::BatchOutput, wit::BatchError> {
        let messages: Vec<_> = messages.into_iter().map(Message::from).collect();
        let (outputs, rejected) = transform_with(info, |instance, batch| instance.messages(batch, messages))?;
        Ok(wit::BatchOutput { outputs: outputs.into_iter().map(wit::Output::from).collect(), rejected })
    }
}

impl From<wit::Message> for Message {
    fn from(wit::Message { offset, timestamp, key, value, headers }: wit::Message) -> Self {
        let headers = headers.into_iter().map(|header| (header.key, header.value)).collect();
        Self { offset, timestamp, key, value, headers, ..Self::default() }
    }
}

impl From<TypedOutput> for wit::Output {
    fn from(TypedOutput { index, topic, partition, timestamp, body }: TypedOutput) -> Self {
        Self { index, topic, partition, timestamp, body: body.map(wit::MessageBody::from) }
    }
}

impl From<TypedBody> for wit::MessageBody {
    fn from(body: TypedBody) -> Self {
        let headers = body.headers.into_iter().map(|(key, value)| wit::Header { key, value }).collect();
        Self { key: body.key, value: body.value, headers }
    }
}
