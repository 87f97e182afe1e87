//! Reads a writer's records with a reader's schema. Messages are matched by name, and their fields by number.

use std::sync::Arc;

use super::layout::{Field, Layout, Message, Shape, Type};
use super::{Counting, Schema, decode};
use crate::error::{Result, ValueError, shortened};
use crate::mismatch::Mismatch;

pub(crate) struct Resolution {
    reader: Arc<Schema>,
    writer: Arc<Schema>,
    mismatch: Mismatch,
    /// For each of the writer's messages the reader's, or the reason why that can't read it.
    messages: Vec<Result<usize, String>>,
    /// The first field that has two names: the writer's and the reader's.
    pub(crate) renamed: Option<(String, String)>,
}

impl Resolution {
    pub(crate) fn new(reader: Arc<Schema>, writer: Arc<Schema>, mismatch: Mismatch) -> Self {
        let (readers, writers) = (&reader.layout, &writer.layout);
        let (mut messages, mut renamed) = (Vec::new(), None);
        // For each message, those that have it in a field which the reader knows.
        let mut users = vec![Vec::new(); writers.messages.len()];
        for (place, written) in writers.messages.iter().enumerate() {
            let Some(found) = readers.named(&written.name) else {
                messages.push(Err(format!("the reader has no message {}", shortened(&written.name))));
                continue;
            };
            let read = &readers.messages[found];
            let mut misfit = read
                .required
                .iter()
                .map(|&position| &read.fields[position])
                .find(|field| written.position(field.number).is_none());
            for field in &written.fields {
                let Some(other) = read.position(field.number).map(|position| &read.fields[position]) else {
                    continue;
                };
                if !reads((other, readers), (field, writers)) {
                    misfit = Some(other);
                } else if let Type::Message(inner) | Type::Group(inner) = value_kind(field, writers) {
                    users[inner].push(place);
                }
                if other.name != field.name {
                    renamed.get_or_insert_with(|| (field.name.clone(), other.name.clone()));
                }
            }
            messages.push(misfit.map_or(Ok(found), |field| Err(refusal(read, field))));
        }
        let mut pending: Vec<usize> = (0..messages.len()).filter(|&place| messages[place].is_err()).collect();
        while let Some(inner) = pending.pop() {
            for &user in &users[inner] {
                if messages[user].is_ok() {
                    messages[user] = messages[inner].clone();
                    pending.push(user);
                }
            }
        }
        Self { reader, writer, mismatch, messages, renamed }
    }

    pub(crate) fn decode(
        &self,
        path: &[u32],
        counting: Counting,
        payload: &[u8],
        out: &mut Vec<u8>,
    ) -> Result {
        let written = self.writer.message(path, counting, payload)?;
        match (&self.messages[written], self.mismatch) {
            (Ok(message), _) => decode::decode_known(&self.reader.layout, *message, payload, out),
            (Err(_), Mismatch::AsWritten) => decode::decode(&self.writer.layout, written, payload, out),
            (Err(reason), Mismatch::Refuse) => Err(ValueError::new(reason)),
        }
    }
}

fn refusal(message: &Message, field: &Field) -> String {
    let (message, name) = (shortened(&message.name), shortened(&field.name));
    format!("the reader's field {message}.{name} can't read the writer's field number {}", field.number)
}

/// Returns true if the reader's field gets the values that the writer's field has.
fn reads((reader, readers): (&Field, &Layout), (writer, writers): (&Field, &Layout)) -> bool {
    let matches = |read: Type, written: Type| match (read, written) {
        (Type::Message(read), Type::Message(written)) | (Type::Group(read), Type::Group(written)) => {
            readers.messages[read].name == writers.messages[written].name
        }
        _ => holds(read, written),
    };
    let is_list = |field: &Field| matches!(field.shape, Shape::List | Shape::Packed);
    let keys_match = match (entry(reader, readers), entry(writer, writers)) {
        (Some(read), Some(written)) => matches(read.fields[0].kind, written.fields[0].kind),
        (read, written) => read.is_none() && written.is_none(),
    };
    // A single field would keep only the last item of a list.
    keys_match
        && (is_list(reader) || !is_list(writer))
        && matches(value_kind(reader, readers), value_kind(writer, writers))
}

/// Returns the message of a map's entries. Its name changes with that of the field.
fn entry<'l>(field: &Field, layout: &'l Layout) -> Option<&'l Message> {
    match (field.shape, field.kind) {
        (Shape::Map, Type::Message(entry)) => Some(&layout.messages[entry]),
        _ => None,
    }
}

fn value_kind(field: &Field, layout: &Layout) -> Type {
    entry(field, layout).map_or(field.kind, |entry| entry.fields[1].kind)
}

/// Returns true if one scalar type has the encoding and all values of another. Protobuf's own readers also accept a
/// narrower type, and cut the number.
fn holds(read: Type, written: Type) -> bool {
    use Type::{Bool, Bytes, Enum, Int32, Int64, Sint32, Sint64, String, Uint32, Uint64};
    read == written
        || matches!(
            (read, written),
            (Int32 | Int64 | Enum(_), Int32 | Enum(_) | Bool)
                | (Int64 | Uint32 | Uint64, Uint32 | Bool)
                | (Sint64, Sint32)
                | (String | Bytes, String | Bytes)
        )
}
