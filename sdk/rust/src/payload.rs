//! The bytes of a key, a value or a header.

use std::borrow::Cow;

use crate::JsonObject;

/// Bytes for a record, borrowed if possible. The [`From`] implementations list the accepted types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload<'a>(Cow<'a, [u8]>);

impl Payload<'_> {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

macro_rules! payloads {
    ($($type:ty => $to_cow:expr,)+) => {
        $(impl<'a> From<$type> for Payload<'a> {
            fn from(value: $type) -> Self {
                Self($to_cow(value))
            }
        })+
    };
}

payloads! {
    &'a [u8] => Cow::Borrowed,
    &'a Vec<u8> => Cow::from,
    Vec<u8> => Cow::Owned,
    Cow<'a, [u8]> => std::convert::identity,
    &'a str => |text: &'a str| text.as_bytes().into(),
    &'a String => |text: &'a String| text.as_bytes().into(),
    String => |text: String| text.into_bytes().into(),
}

impl<'a, const N: usize> From<&'a [u8; N]> for Payload<'a> {
    fn from(bytes: &'a [u8; N]) -> Self {
        Self(Cow::Borrowed(bytes))
    }
}

impl<'a> From<Cow<'a, str>> for Payload<'a> {
    fn from(text: Cow<'a, str>) -> Self {
        match text {
            Cow::Borrowed(text) => text.into(),
            Cow::Owned(text) => text.into(),
        }
    }
}

impl From<&JsonObject<'_>> for Payload<'_> {
    fn from(object: &JsonObject<'_>) -> Self {
        object.to_text().into()
    }
}
