//! The part of WASI preview 1 that a data transform can use: standard output and error, arguments, environment,
//! clocks, random bytes and sleep. There are no other files and no sockets: their functions return an error and do
//! nothing.

mod poll;
mod process;

use wasmtime::{Caller, Extern, FuncType, Linker, Result, Val, ValType};

use super::abi::{Buffer, GuestMemory, parts_of};
use super::guest::State;
use crate::engine::{MEMORY, WASI};
use crate::plugin::stdio::WRITE_BYTES_MAX;

pub(super) use process::Process;

/// Error numbers of WASI.
#[derive(Clone, Copy)]
enum Errno {
    Success = 0,
    /// The file descriptor is not open.
    BadFile = 8,
    Invalid = 28,
    NotSupported = 58,
    /// The file does not support positions.
    NotSeekable = 70,
}

/// Maximum number of buffers of a write that are searched for the first non-empty one.
const BUFFERS_MAX: u32 = 1024;
/// Size of a buffer's address and length.
const BUFFER_BYTES: u32 = 8;
/// The file type that wasmtime reports for standard streams that are not a terminal: unknown.
const STREAM_TYPE: u64 = 0;
const RIGHT_TO_READ: u64 = 1 << 1;
const RIGHT_TO_WRITE: u64 = 1 << 6;

/// Functions of files and directories, none of which exist, and their parameters: `i` is 32 bits, `l` is 64.
const NO_FILES: [(&str, &str); 22] = [
    ("fd_advise", "illi"),
    ("fd_allocate", "ill"),
    ("fd_datasync", "i"),
    ("fd_fdstat_set_flags", "ii"),
    ("fd_fdstat_set_rights", "ill"),
    ("fd_filestat_set_size", "il"),
    ("fd_filestat_set_times", "illi"),
    ("fd_prestat_get", "ii"),
    ("fd_prestat_dir_name", "iii"),
    ("fd_readdir", "iiili"),
    ("fd_renumber", "ii"),
    ("fd_sync", "i"),
    ("path_create_directory", "iii"),
    ("path_filestat_get", "iiiii"),
    ("path_filestat_set_times", "iiiilli"),
    ("path_link", "iiiiiii"),
    ("path_open", "iiiiillii"),
    ("path_readlink", "iiiiii"),
    ("path_remove_directory", "iii"),
    ("path_rename", "iiiiii"),
    ("path_symlink", "iiiii"),
    ("path_unlink_file", "iii"),
];
const SEEKS: [(&str, &str); 4] =
    [("fd_pread", "iiili"), ("fd_pwrite", "iiili"), ("fd_seek", "ilii"), ("fd_tell", "ii")];
const CLOSE: [(&str, &str); 1] = [("fd_close", "i")];
const NOT_SUPPORTED: [(&str, &str); 5] = [
    ("proc_raise", "i"),
    ("sock_accept", "iii"),
    ("sock_recv", "iiiiii"),
    ("sock_send", "iiiii"),
    ("sock_shutdown", "ii"),
];

pub(super) fn add_to_linker(linker: &mut Linker<State>) -> Result<()> {
    add_answers(linker, &NO_FILES, Errno::BadFile, Errno::BadFile)?;
    add_answers(linker, &SEEKS, Errno::NotSeekable, Errno::BadFile)?;
    add_answers(linker, &CLOSE, Errno::Success, Errno::BadFile)?;
    add_answers(linker, &NOT_SUPPORTED, Errno::NotSupported, Errno::NotSupported)?;
    linker.func_wrap(WASI, "fd_fdstat_get", |mut caller: Caller<'_, State>, file: i32, at: u32| {
        let rights = if file == 0 { RIGHT_TO_READ } else { RIGHT_TO_WRITE };
        put_status(&mut caller, file, at, [STREAM_TYPE, rights, rights])
    })?;
    linker.func_wrap(WASI, "fd_filestat_get", |mut caller: Caller<'_, State>, file: i32, at: u32| {
        // The fields are device, inode, type, links, size and three times.
        put_status(&mut caller, file, at, [0, 0, STREAM_TYPE, 0, 0, 0, 0, 0])
    })?;
    linker.func_wrap(WASI, "fd_read", fd_read)?;
    linker.func_wrap(WASI, "fd_write", fd_write)?;
    process::add_to_linker(linker)?;
    poll::add_to_linker(linker)
}

/// Returns the guest's memory. This also works while the module is being instantiated.
fn parts<'a>(caller: &'a mut Caller<'_, State>) -> (GuestMemory<'a>, &'a mut State) {
    let memory = caller.get_export(MEMORY).and_then(Extern::into_memory);
    parts_of(memory.expect("a module that was linked exports its memory"), caller)
}

/// Adds functions that only return an error number: `of_streams` for the standard streams, `of_others` for other
/// files.
fn add_answers(
    linker: &mut Linker<State>,
    functions: &[(&str, &str)],
    of_streams: Errno,
    of_others: Errno,
) -> Result<()> {
    for (name, parameters) in functions {
        let parameters = parameters.chars().map(|one| if one == 'l' { ValType::I64 } else { ValType::I32 });
        let function = FuncType::new(linker.engine(), parameters, [ValType::I32]);
        linker.func_new(WASI, name, function, move |_, parameters, results| {
            let is_stream = parameters.first().and_then(Val::i32).is_some_and(is_stream);
            results[0] = Val::I32(if is_stream { of_streams } else { of_others } as i32);
            Ok(())
        })?;
    }
    Ok(())
}

fn is_stream(file: i32) -> bool {
    (0..=2).contains(&file)
}

/// Writes the status of a standard stream in WASI's layout.
fn put_status<const N: usize>(
    caller: &mut Caller<'_, State>,
    file: i32,
    at: u32,
    status: [u64; N],
) -> Result<i32> {
    if !is_stream(file) {
        return Ok(Errno::BadFile as i32);
    }
    let status: Vec<u8> = status.into_iter().flat_map(u64::to_le_bytes).collect();
    parts(caller).0.put(at, &status)?;
    Ok(Errno::Success as i32)
}

/// Reports the end of standard input.
fn fd_read(mut caller: Caller<'_, State>, file: i32, _buffers: u32, _count: u32, read: u32) -> Result<i32> {
    if file != 0 {
        return Ok(Errno::BadFile as i32);
    }
    parts(&mut caller).0.put(read, &0_u32.to_le_bytes())?;
    Ok(Errno::Success as i32)
}

/// Accepts a part of a large buffer. The guest writes the rest with further calls. An error would make Rust's
/// `println!` panic.
fn fd_write(mut caller: Caller<'_, State>, file: i32, at: u32, count: u32, written: u32) -> Result<i32> {
    let (mut memory, state) = parts(&mut caller);
    let stream = match file {
        1 => &state.stdout,
        2 => &state.stderr,
        _ => return Ok(Errno::BadFile as i32),
    };
    let length = count.min(BUFFERS_MAX) * BUFFER_BYTES;
    let (buffers, _) = memory.get(Buffer { at, length })?.as_chunks::<4>();
    let buffers = buffers
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| Buffer { at: u32::from_le_bytes(pair[0]), length: u32::from_le_bytes(pair[1]) });
    let mut taken = 0;
    if let Some(Buffer { at, length }) = buffers.into_iter().find(|buffer| buffer.length > 0) {
        taken = length.min(WRITE_BYTES_MAX as u32);
        stream.append(memory.get(Buffer { at, length: taken })?);
    }
    memory.put(written, &taken.to_le_bytes())?;
    Ok(Errno::Success as i32)
}
