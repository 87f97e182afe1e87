//! The child's side of a compilation: limits its memory, compiles its input, and writes the code.

use std::io::{self, Read, Write};

use millstream_os::child;

use super::MEMORY_BYTES_MAX;
use crate::engine::config;
use crate::limits::COMPONENT_BYTES_MAX;

/// Nice value of the compilation. If both need the same core, the node's own threads get three quarters of it.
const NICE: i32 = 5;

/// Reads a component from `input` to its end and writes its machine code to `output`. The parent shows the error to
/// the user. Call this only in a process that does nothing else: the limits apply to the whole process, and exceeding
/// some of them kills it.
pub fn compile_in_child(input: impl Read, mut output: impl Write) -> Result<(), String> {
    limit_process().map_err(|error| format!("limit the process: {error}"))?;
    let mut wasm = Vec::new();
    let read = input.take(COMPONENT_BYTES_MAX as u64 + 1).read_to_end(&mut wasm);
    read.map_err(|error| format!("read the plugin: {error}"))?;
    if wasm.len() > COMPONENT_BYTES_MAX {
        return Err(format!("the plugin has more than {COMPONENT_BYTES_MAX} bytes"));
    }
    let engine = config::compiling_engine().map_err(|error| format!("{error:#}"))?;
    let code = super::precompile(&engine, &wasm).map_err(|error| format!("{error:#}"))?;
    output.write_all(&code).and_then(|()| output.flush()).map_err(|error| format!("write the code: {error}"))
}

/// Limits the process. If an allocation exceeds the memory limit, it fails and the process aborts.
fn limit_process() -> io::Result<()> {
    // The code is useless after the parent has exited.
    child::end_with_parent()?;
    // Clients are more urgent than a deployment.
    rustix::process::nice(NICE)?;
    // An aborted compilation needs no core file.
    child::forbid_core_file()?;
    child::limit_own_memory(MEMORY_BYTES_MAX)
}
