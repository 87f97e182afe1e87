//! Tests of the ways in which a child can end, and of the resulting errors. The child is a shell here.
//! `tests/integration/hostile.rs` tests that the node's own child obeys its limits.

use std::ffi::OsString;
use std::sync::Arc;

use super::*;

fn shell(script: &str) -> ChildCompiler {
    // The environment is empty, so the script sets the usual search path.
    let script = format!("PATH=/usr/bin:/bin; {script}");
    ChildCompiler::new("/bin/sh", [OsString::from("-c"), OsString::from(script)], Duration::from_millis(900))
        .with_limits(Duration::from_secs(60), 1000)
}

fn compile(compiler: &ChildCompiler) -> Result<Vec<u8>, CompileError> {
    compiler.compile(&wasmtime::Engine::default(), b"component", &CancellationToken::new())
}

#[test]
fn the_child_reads_the_component_and_writes_the_code() {
    assert_eq!(compile(&shell("cat; echo ' compiled'")).unwrap(), b"component compiled\n");
}

#[test]
fn each_kind_of_failure_has_its_own_error() {
    let refused = |message: &str| CompileError::Refused { message: message.to_owned() };
    let cases = [
        ("echo 'no such \x1b[31minstruction' >&2; exit 1", refused("no such  [31minstruction")),
        ("while :; do :; done", CompileError::TooMuchCpuTime { limit: Duration::from_millis(900) }),
        (
            "ulimit -c 0; echo 'memory allocation of 80 bytes failed' >&2; kill -ABRT $$",
            CompileError::TooMuchMemory { limit_bytes: MEMORY_BYTES_MAX },
        ),
        ("cat /dev/zero", CompileError::TooMuchCode { limit_bytes: 1000 }),
    ];
    for (script, expected) in cases {
        assert_eq!(compile(&shell(script)), Err(expected), "{script}");
    }
    for script in ["exit 101", "kill -KILL $$", "exit 1"] {
        assert!(matches!(compile(&shell(script)), Err(CompileError::Process { .. })), "{script}");
    }
    let missing = ChildCompiler::new("/no/such/program", [], Duration::from_secs(1));
    assert!(matches!(compile(&missing), Err(CompileError::Process { .. })));
}

#[test]
fn a_child_that_takes_too_long_is_killed() {
    for script in ["exec sleep 1000", "exec >&-; exec sleep 1000"] {
        let slow = shell(script).with_limits(Duration::from_millis(200), 1000);
        let limit = Duration::from_millis(200);
        assert_eq!(compile(&slow), Err(CompileError::Hangs { limit }), "{script}");
    }
}

#[test]
fn a_compilation_can_be_cancelled() {
    let compiler = Arc::new(shell("exec sleep 1000"));
    let stop = CancellationToken::new();
    let compile = || {
        let (compiler, stop) = (Arc::clone(&compiler), stop.clone());
        std::thread::spawn(move || compiler.compile(&wasmtime::Engine::default(), b"component", &stop))
    };
    // One compilation is running, the other one waits for it.
    let both = [compile(), compile()];
    stop.cancel();
    for one in both {
        assert_eq!(one.join().unwrap(), Err(CompileError::GivenUp));
    }
}
