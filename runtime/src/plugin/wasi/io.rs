//! `wasi:io` for plugins. A wait in these functions ends the turn of a source or sink, as a wait for records does,
//! because a plugin that waits for a response computes nothing.

use std::pin::pin;
use std::task::Poll;

use wasmtime::Result;
use wasmtime::component::{HasSelf, Linker, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::io::{error, poll, streams};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, DynPollable, StreamError};

use crate::plugin::store::StoreData;

type StreamResult<T> = std::result::Result<T, StreamError>;

pub(super) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    error::add_to_linker::<_, HasSelf<ResourceTable>>(linker, StoreData::table)?;
    poll::add_to_linker::<_, HasSelf<StoreData>>(linker, |data| data)?;
    streams::add_to_linker::<_, HasSelf<StoreData>>(linker, |data| data)
}

/// Runs a call that may wait. The turn ends only if the call is not ready at once.
macro_rules! waited {
    ($state:ident, $table:ident => $call:expr) => {{
        let (done, has_waited) = {
            let (host, mut turn) = $state.host_and_turn();
            let memory_bytes = host.limiter.memory_bytes();
            let $table = &mut host.table;
            let mut call = pin!($call);
            match std::future::poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await {
                Poll::Ready(done) => (done, false),
                Poll::Pending => {
                    if let Some(turn) = &mut turn {
                        turn.end(memory_bytes, false);
                        turn.charge();
                    }
                    let done = call.await;
                    if let Some(turn) = &mut turn {
                        turn.begin(0);
                    }
                    (done, true)
                }
            }
        };
        if has_waited {
            $state.waited().await;
        }
        done
    }};
}

impl poll::Host for StoreData {
    async fn poll(&mut self, pollables: Vec<Resource<DynPollable>>) -> Result<Vec<u32>> {
        waited!(self, table => poll::Host::poll(table, pollables))
    }
}

impl poll::HostPollable for StoreData {
    async fn block(&mut self, pollable: Resource<DynPollable>) -> Result<()> {
        waited!(self, table => poll::HostPollable::block(table, pollable))
    }

    async fn ready(&mut self, pollable: Resource<DynPollable>) -> Result<bool> {
        poll::HostPollable::ready(self.table(), pollable).await
    }

    fn drop(&mut self, pollable: Resource<DynPollable>) -> Result<()> {
        poll::HostPollable::drop(self.table(), pollable)
    }
}

impl streams::Host for StoreData {
    fn convert_stream_error(&mut self, error: StreamError) -> Result<streams::StreamError> {
        streams::Host::convert_stream_error(self.table(), error)
    }
}

impl streams::HostInputStream for StoreData {
    fn read(&mut self, stream: Resource<DynInputStream>, len: u64) -> StreamResult<Vec<u8>> {
        streams::HostInputStream::read(self.table(), stream, len)
    }

    async fn blocking_read(&mut self, stream: Resource<DynInputStream>, len: u64) -> StreamResult<Vec<u8>> {
        waited!(self, table => streams::HostInputStream::blocking_read(table, stream, len))
    }

    fn skip(&mut self, stream: Resource<DynInputStream>, len: u64) -> StreamResult<u64> {
        streams::HostInputStream::skip(self.table(), stream, len)
    }

    async fn blocking_skip(&mut self, stream: Resource<DynInputStream>, len: u64) -> StreamResult<u64> {
        waited!(self, table => streams::HostInputStream::blocking_skip(table, stream, len))
    }

    fn subscribe(&mut self, stream: Resource<DynInputStream>) -> Result<Resource<DynPollable>> {
        streams::HostInputStream::subscribe(self.table(), stream)
    }

    async fn drop(&mut self, stream: Resource<DynInputStream>) -> Result<()> {
        streams::HostInputStream::drop(self.table(), stream).await
    }
}

impl streams::HostOutputStream for StoreData {
    fn check_write(&mut self, stream: Resource<DynOutputStream>) -> StreamResult<u64> {
        streams::HostOutputStream::check_write(self.table(), stream)
    }

    fn write(&mut self, stream: Resource<DynOutputStream>, bytes: Vec<u8>) -> StreamResult<()> {
        streams::HostOutputStream::write(self.table(), stream, bytes)
    }

    fn write_zeroes(&mut self, stream: Resource<DynOutputStream>, len: u64) -> StreamResult<()> {
        streams::HostOutputStream::write_zeroes(self.table(), stream, len)
    }

    fn flush(&mut self, stream: Resource<DynOutputStream>) -> StreamResult<()> {
        streams::HostOutputStream::flush(self.table(), stream)
    }

    fn splice(
        &mut self,
        to: Resource<DynOutputStream>,
        from: Resource<DynInputStream>,
        len: u64,
    ) -> StreamResult<u64> {
        streams::HostOutputStream::splice(self.table(), to, from, len)
    }

    fn subscribe(&mut self, stream: Resource<DynOutputStream>) -> Result<Resource<DynPollable>> {
        streams::HostOutputStream::subscribe(self.table(), stream)
    }

    async fn blocking_write_and_flush(
        &mut self,
        stream: Resource<DynOutputStream>,
        bytes: Vec<u8>,
    ) -> StreamResult<()> {
        waited!(self, table => streams::HostOutputStream::blocking_write_and_flush(table, stream, bytes))
    }

    async fn blocking_write_zeroes_and_flush(
        &mut self,
        stream: Resource<DynOutputStream>,
        len: u64,
    ) -> StreamResult<()> {
        waited!(self, table => streams::HostOutputStream::blocking_write_zeroes_and_flush(table, stream, len))
    }

    async fn blocking_flush(&mut self, stream: Resource<DynOutputStream>) -> StreamResult<()> {
        waited!(self, table => streams::HostOutputStream::blocking_flush(table, stream))
    }

    async fn blocking_splice(
        &mut self,
        to: Resource<DynOutputStream>,
        from: Resource<DynInputStream>,
        len: u64,
    ) -> StreamResult<u64> {
        waited!(self, table => streams::HostOutputStream::blocking_splice(table, to, from, len))
    }

    async fn drop(&mut self, stream: Resource<DynOutputStream>) -> Result<()> {
        streams::HostOutputStream::drop(self.table(), stream).await
    }
}
