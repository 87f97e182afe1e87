//! The functions that a module imports, as the crate `redpanda-transform-sdk-sys` declares them. All arguments are
//! untrusted: an address outside the guest's memory traps, any other mistake returns an error number.

use std::sync::Arc;

use wasmtime::{Caller, Error, Linker, Memory, Result};

use super::guest::State;
use super::job::WriteError;
use crate::engine::{ABI_VERSIONS, TRANSFORM};

/// There is no batch, or no unread record in it.
const NO_ACTIVE_TRANSFORM: i32 = -1;
/// The buffer is too small, or its content is malformed.
const INVALID_BUFFER: i32 = -2;
/// The record may not be written to that topic.
const INVALID_WRITE: i32 = -3;

/// Value of the fields that Kafka leaves unset: leader epoch, producer id, producer epoch and base sequence.
const NONE: i32 = -1;
/// Attribute of a batch whose records have the broker's append time.
const APPEND_TIME: i16 = 0x08;

/// A range of the guest's memory.
#[derive(Clone, Copy)]
pub(super) struct Buffer {
    pub(super) at: u32,
    pub(super) length: u32,
}

pub(super) fn add_to_linker(linker: &mut Linker<State>) -> Result<()> {
    for version in ABI_VERSIONS {
        linker.func_wrap(TRANSFORM, version, || {})?;
    }
    type Places = (u32, u32, u32, u32, u32, u32, u32, u32, u32, u32);
    linker.func_wrap_async(TRANSFORM, "read_batch_header", |caller: Caller<'_, State>, places: Places| {
        Box::new(read_batch_header(caller, places.into()))
    })?;
    linker.func_wrap(
        TRANSFORM,
        "read_next_record",
        |caller: Caller<'_, State>, attributes: u32, timestamp: u32, offset: u32, at: u32, length: u32| {
            read_next_record(caller, [attributes, timestamp, offset], Buffer { at, length })
        },
    )?;
    linker.func_wrap(TRANSFORM, "write_record", |caller: Caller<'_, State>, at: u32, length: u32| {
        write(caller, Buffer { at, length }, None)
    })?;
    linker.func_wrap(
        TRANSFORM,
        "write_record_with_options",
        |caller: Caller<'_, State>, at: u32, length: u32, options_at: u32, options_length: u32| {
            let options = Buffer { at: options_at, length: options_length };
            write(caller, Buffer { at, length }, Some(options))
        },
    )?;
    Ok(())
}

/// Returns the previous batch to the host, waits for the next one, and returns the size of its longest record.
/// `places` are the addresses for the fields of the header. The guest learns nothing about the leader and the producer.
async fn read_batch_header(mut caller: Caller<'_, State>, places: [u32; 10]) -> Result<i32> {
    let state = caller.data_mut();
    if state.memory.is_none() {
        return Err(too_early());
    }
    let (handoff, memory_bytes) = (Arc::clone(&state.handoff), state.memory_bytes());
    let job = handoff.next(state.job.take(), memory_bytes).await;
    // The time limit of a batch starts when the guest receives it.
    caller.data_mut().begin_time(job.budget);
    let input = &job.input;
    let attributes = if input.append_time.is_some() { APPEND_TIME } else { 0 };
    let max_timestamp = input.records.iter().map(|record| record.timestamp).max();
    let record_bytes_max = input.records.iter().map(|record| input.body(record).len()).max();
    let fields: [&[u8]; 10] = [
        &input.base_offset.to_le_bytes(),
        &input.count().to_le_bytes(),
        &NONE.to_le_bytes(), // leader epoch
        &attributes.to_le_bytes(),
        &input.records.last().map_or(0, |record| record.offset_delta).to_le_bytes(),
        &input.base_timestamp.to_le_bytes(),
        &max_timestamp.unwrap_or(input.base_timestamp).to_le_bytes(),
        &i64::from(NONE).to_le_bytes(), // producer id
        &(-1_i16).to_le_bytes(),        // producer epoch
        &NONE.to_le_bytes(),            // base sequence
    ];
    let (mut memory, state) = parts(&mut caller)?;
    state.begin(job);
    places.into_iter().zip(fields).try_for_each(|(place, field)| memory.put(place, field))?;
    Ok(i32::try_from(record_bytes_max.unwrap_or(0)).expect("a record's length is an i32"))
}

/// Copies key, value and headers of the next record into `buffer`, and returns their length in bytes.
fn read_next_record(mut caller: Caller<'_, State>, places: [u32; 3], buffer: Buffer) -> Result<i32> {
    let (mut memory, state) = parts(&mut caller)?;
    let Some(job) = state.job.as_mut() else { return Ok(NO_ACTIVE_TRANSFORM) };
    let Some(record) = job.input.records.get(job.next) else { return Ok(NO_ACTIVE_TRANSFORM) };
    let body = job.input.body(record);
    if (buffer.length as usize) < body.len() {
        return Ok(INVALID_BUFFER);
    }
    let [attributes, timestamp, offset] = places;
    // Kafka defines no record attributes yet.
    memory.put(attributes, &[0])?;
    memory.put(timestamp, &record.timestamp.to_le_bytes())?;
    memory.put(offset, &job.input.offset(record).to_le_bytes())?;
    memory.put(buffer.at, body)?;
    let length = i32::try_from(body.len()).expect("a record's length is an i32");
    job.next += 1;
    Ok(length)
}

/// Accepts the key, value and headers in `buffer` as an output, and returns their length in bytes.
fn write(mut caller: Caller<'_, State>, buffer: Buffer, options: Option<Buffer>) -> Result<i32> {
    let (memory, state) = parts(&mut caller)?;
    let body = memory.get(buffer)?;
    let options = options.map_or(Ok(&[][..]), |options| memory.get(options))?;
    let Some(job) = state.job.as_mut() else { return Ok(NO_ACTIVE_TRANSFORM) };
    let error = match job.write(body, options) {
        // A body whose length does not fit an i32 exceeds the output limit.
        Ok(()) => return Ok(i32::try_from(body.len()).expect("a record's length is an i32")),
        Err(error) => error,
    };
    let number = match error {
        WriteError::NoRecord => NO_ACTIVE_TRANSFORM,
        WriteError::Record(_) | WriteError::Options => INVALID_BUFFER,
        WriteError::UnknownTopic(_) | WriteError::TopicNotUtf8 => INVALID_WRITE,
        WriteError::Limit(limit) => return Err(limit.into()),
    };
    // The guest gets only the number, so the text goes to the log.
    state.warn(&error.to_string());
    Ok(number)
}

/// The linear memory of the guest.
pub(super) struct GuestMemory<'a>(&'a mut [u8]);

fn parts<'a>(caller: &'a mut Caller<'_, State>) -> Result<(GuestMemory<'a>, &'a mut State)> {
    let memory = caller.data().memory.ok_or_else(too_early)?;
    Ok(parts_of(memory, caller))
}

pub(super) fn parts_of<'a>(
    memory: Memory,
    caller: &'a mut Caller<'_, State>,
) -> (GuestMemory<'a>, &'a mut State) {
    let (bytes, state) = memory.data_and_store_mut(caller);
    (GuestMemory(bytes), state)
}

impl GuestMemory<'_> {
    pub(super) fn get(&self, buffer: Buffer) -> Result<&[u8]> {
        let Buffer { at, length } = buffer;
        let bytes = self.0.get(at as usize..).and_then(|rest| rest.get(..length as usize));
        bytes.ok_or_else(|| outside(at, length as usize))
    }

    pub(super) fn put(&mut self, at: u32, bytes: &[u8]) -> Result<()> {
        let place = self.0.get_mut(at as usize..).and_then(|rest| rest.get_mut(..bytes.len()));
        place.ok_or_else(|| outside(at, bytes.len()))?.copy_from_slice(bytes);
        Ok(())
    }
}

fn outside(at: u32, length: usize) -> Error {
    Error::msg(format!("it gave the host {length} bytes at {at:#x}, which are not in its memory"))
}

/// Returns the error for a module whose start function calls the host, which happens before `main` runs.
fn too_early() -> Error {
    Error::msg("it called the host before its main function was run")
}
