//! `wasi:filesystem` over the plugin's data files, which are in memory. No call reaches the node's disk.

use bytes::Bytes;
use wasmtime::component::{ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType};
use wasmtime::{Result, StoreContextMut};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, ErrorCode, MetadataHashValue,
    NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::bindings::io::error::Error as StreamError;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, InputStream, Pollable, StreamResult};

use crate::engine::DataEntry;
use crate::plugin::host::HostState;
use crate::plugin::store::StoreData;

/// The most bytes of one read, which the host copies.
const READ_BYTES_MAX: usize = 16 * 1024 * 1024;

type File = Resource<DataEntry>;
type Answer<T> = std::result::Result<T, ErrorCode>;
type Types<'a> = LinkerInstance<'a, StoreData>;

/// A directory that is being listed.
struct Listing {
    directory: DataEntry,
    previous: Option<DataEntry>,
}

/// The unread rest of a file.
struct Rest(Bytes);

#[wasmtime_wasi::async_trait]
impl Pollable for Rest {
    async fn ready(&mut self) {}
}

impl InputStream for Rest {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        match self.0.len() {
            0 => Err(wasmtime_wasi::p2::StreamError::Closed),
            left => Ok(self.0.split_to(left.min(size).min(READ_BYTES_MAX))),
        }
    }
}

pub(super) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    let types = &mut linker.instance("wasi:filesystem/types@0.2.12")?;
    types.resource("descriptor", ResourceType::host::<DataEntry>(), close::<DataEntry>)?;
    types.resource("directory-entry-stream", ResourceType::host::<Listing>(), close::<Listing>)?;
    types.func_wrap("filesystem-error-code", |_, _: (Resource<StreamError>,)| Ok((None::<ErrorCode>,)))?;
    types.func_wrap(
        "[method]directory-entry-stream.read-directory-entry",
        |mut store, (listing,): (Resource<Listing>,)| Ok((store.data_mut().host_mut().list_next(&listing),)),
    )?;
    types.func_wrap("[method]descriptor.is-same-object", |store, (one, other): (File, File)| {
        let table = &store.data().host().table;
        Ok((table.get(&one)? == table.get(&other)?,))
    })?;
    link_reads(types)?;
    link_writes(types)?;
    linker.instance("wasi:filesystem/preopens@0.2.12")?.func_wrap("get-directories", |mut store, (): ()| {
        let host = store.data_mut().host_mut();
        Ok((match host.data_files.is_empty() {
            true => Vec::new(),
            false => vec![(host.table.push(DataEntry::default())?, "/".to_owned())],
        },))
    })
}

fn link_reads(types: &mut Types<'_>) -> Result<()> {
    method(
        types,
        "open-at",
        |host, (at, _, path, open, flags): (File, PathFlags, String, OpenFlags, DescriptorFlags)| {
            if open.intersects(OpenFlags::CREATE | OpenFlags::TRUNCATE) {
                return Err(ErrorCode::ReadOnly);
            }
            let entry = host.entry_at(&at, &path)?;
            match host.data_files.bytes(entry) {
                Some(_) if open.contains(OpenFlags::DIRECTORY) => Err(ErrorCode::NotDirectory),
                Some(_) if flags.contains(DescriptorFlags::WRITE) => Err(ErrorCode::ReadOnly),
                _ => host.handle(entry),
            }
        },
    )?;
    method(types, "read", |host, (file, length, offset): (File, u64, u64)| {
        let rest = host.rest(&file, offset)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(rest.len()).min(READ_BYTES_MAX);
        Ok((rest[..length].to_vec(), length == rest.len()))
    })?;
    method(types, "read-via-stream", |host, (file, offset): (File, u64)| {
        host.handle::<DynInputStream>(Box::new(Rest(host.rest(&file, offset)?)))
    })?;
    method(types, "read-directory", |host, (file,): (File,)| {
        host.handle(Listing { directory: host.entry_at(&file, ".")?, previous: None })
    })?;
    method(types, "get-type", |host, (file,): (File,)| Ok(host.stat(host.entry(&file)?).type_))?;
    method(types, "get-flags", |_, _: (File,)| Ok(DescriptorFlags::READ))?;
    method(types, "stat", |host, (file,): (File,)| Ok(host.stat(host.entry(&file)?)))?;
    method(types, "stat-at", |host, (at, _, path): (File, PathFlags, String)| {
        Ok(host.stat(host.entry_at(&at, &path)?))
    })?;
    method(types, "metadata-hash", |host, (file,): (File,)| host.entry(&file).map(inode))?;
    method(types, "metadata-hash-at", |host, (at, _, path): (File, PathFlags, String)| {
        host.entry_at(&at, &path).map(inode)
    })?;
    method(types, "readlink-at", |host, (at, path): (File, String)| {
        host.entry_at(&at, &path).and(Err::<String, _>(ErrorCode::Invalid))
    })?;
    method(types, "advise", |_, _: (File, u64, u64, Advice)| Ok(()))?;
    ["sync", "sync-data"].into_iter().try_for_each(|name| method(types, name, |_, _: (File,)| Ok(())))
}

fn link_writes(types: &mut Types<'_>) -> Result<()> {
    fn refuse<P, T>(_: &mut HostState, _: P) -> Answer<T> {
        Err(ErrorCode::ReadOnly)
    }
    for name in ["create-directory-at", "remove-directory-at", "unlink-file-at"] {
        method(types, name, refuse::<(File, String), ()>)?;
    }
    method(types, "write-via-stream", refuse::<(File, u64), Resource<DynOutputStream>>)?;
    method(types, "append-via-stream", refuse::<(File,), Resource<DynOutputStream>>)?;
    method(types, "write", refuse::<(File, Vec<u8>, u64), u64>)?;
    method(types, "set-size", refuse::<(File, u64), ()>)?;
    method(types, "set-times", refuse::<(File, NewTimestamp, NewTimestamp), ()>)?;
    method(types, "set-times-at", refuse::<(File, PathFlags, String, NewTimestamp, NewTimestamp), ()>)?;
    method(types, "link-at", refuse::<(File, PathFlags, String, File, String), ()>)?;
    method(types, "rename-at", refuse::<(File, String, File, String), ()>)?;
    method(types, "symlink-at", refuse::<(File, String, String), ()>)
}

fn method<P, T>(types: &mut Types<'_>, name: &str, call: fn(&mut HostState, P) -> Answer<T>) -> Result<()>
where
    P: ComponentNamedList + Lift + 'static,
    T: Lower + 'static,
{
    types.func_wrap(&format!("[method]descriptor.{name}"), move |mut store, arguments: P| {
        Ok((call(store.data_mut().host_mut(), arguments),))
    })
}

fn close<T: 'static>(mut store: StoreContextMut<'_, StoreData>, handle: u32) -> Result<()> {
    store.data_mut().table().delete(Resource::<T>::new_own(handle))?;
    Ok(())
}

/// Standard libraries take the lower half as the inode, and skip the inode 0.
fn inode(entry: DataEntry) -> MetadataHashValue {
    MetadataHashValue { lower: ((entry.index as u64 + 1) << 16) | entry.path_bytes as u64, upper: 0 }
}

impl HostState {
    fn handle<T: Send + 'static>(&mut self, resource: T) -> Answer<Resource<T>> {
        self.table.push(resource).map_err(|_| ErrorCode::Quota)
    }

    fn entry(&self, file: &File) -> Answer<DataEntry> {
        self.table.get(file).copied().map_err(|_| ErrorCode::BadDescriptor)
    }

    fn entry_at(&self, directory: &File, path: &str) -> Answer<DataEntry> {
        let directory = self.entry(directory)?;
        match self.data_files.bytes(directory) {
            Some(_) => Err(ErrorCode::NotDirectory),
            None => self.data_files.find(directory, path).ok_or(ErrorCode::NoEntry),
        }
    }

    fn rest(&self, file: &File, offset: u64) -> Answer<Bytes> {
        let bytes = self.data_files.bytes(self.entry(file)?).ok_or(ErrorCode::IsDirectory)?;
        Ok(bytes.slice(usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len())..))
    }

    fn stat(&self, entry: DataEntry) -> DescriptorStat {
        let bytes = self.data_files.bytes(entry);
        DescriptorStat {
            type_: bytes.map_or(DescriptorType::Directory, |_| DescriptorType::RegularFile),
            link_count: 1,
            size: bytes.map_or(0, |bytes| bytes.len() as u64),
            data_access_timestamp: None,
            data_modification_timestamp: None,
            status_change_timestamp: None,
        }
    }

    fn list_next(&mut self, listing: &Resource<Listing>) -> Answer<Option<DirectoryEntry>> {
        let listing = self.table.get_mut(listing).map_err(|_| ErrorCode::BadDescriptor)?;
        let Some(entry) = self.data_files.child(listing.directory, listing.previous) else { return Ok(None) };
        listing.previous = Some(entry);
        let name = self.data_files.path(entry).rsplit('/').next().unwrap_or_default().to_owned();
        Ok(Some(DirectoryEntry { type_: self.stat(entry).type_, name }))
    }
}
