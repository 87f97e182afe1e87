//! The form `transform`.

use std::marker::PhantomData;

use super::batch::transform_with;
use super::init;
use super::typed_bindings::exports::millstream::plugin::transform as wit;
use crate::Transform;
use crate::output::{TypedBody, TypedOutput};
use crate::record::Message;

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
    fn from(message: wit::Message) -> Self {
        Self {
            offset: message.offset,
            timestamp: message.timestamp,
            key: message.key,
            value: message.value,
            headers: message.headers.into_iter().map(|header| (header.key, header.value)).collect(),
        }
    }
}

impl From<TypedOutput> for wit::Output {
    fn from(output: TypedOutput) -> Self {
        Self {
            index: output.index,
            topic: output.topic,
            partition: output.partition,
            timestamp: output.timestamp,
            body: output.body.map(wit::MessageBody::from),
        }
    }
}

impl From<TypedBody> for wit::MessageBody {
    fn from(body: TypedBody) -> Self {
        let headers = body.headers.into_iter().map(|(key, value)| wit::Header { key, value }).collect();
        Self { key: body.key, value: body.value, headers }
    }
}

/// The code that `#[transform(typed)]` expands to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_typed_component {
    ($transform:ident) => {
        const _: () = {
            type Component = $crate::guest::TypedGuest<$transform>;
            $crate::guest::typed_bindings::export_typed_guest!(
                Component with_types_in $crate::guest::typed_bindings
            );
        };
    };
}

pub use __export_typed_component as export_typed;
