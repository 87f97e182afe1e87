//! Passes flags that make a release binary smaller to the linker, if this machine supports them.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

const FLAGS: [&str; 2] = [
    // Keeps one copy of identical functions. GNU ld can't do that.
    "-Wl,--icf=all",
    // Compresses relocations. The binary then needs glibc 2.36.
    "-Wl,-z,pack-relative-relocs",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let variable = |name| env::var(name).unwrap_or_default();
    // The probe says nothing about another target or linker, such as those of the packages.
    let is_plain = variable("HOST") == variable("TARGET")
        && variable("RUSTC_LINKER").is_empty()
        && variable("CARGO_ENCODED_RUSTFLAGS").is_empty();
    if !is_plain || variable("PROFILE") != "release" {
        return;
    }
    for flag in FLAGS {
        if works(flag, &variable("RUSTC"), Path::new(&variable("OUT_DIR"))).unwrap_or(false) {
            println!("cargo::rustc-link-arg-bins={flag}");
        }
    }
}

/// Returns true if an empty program links with the flag, and runs.
fn works(flag: &str, rustc: &str, out: &Path) -> io::Result<bool> {
    let (source, program) = (out.join("probe.rs"), out.join("probe"));
    fs::write(&source, "fn main() {}")?;
    let mut link = Command::new(rustc);
    link.arg(format!("-Clink-arg={flag}")).arg(source).arg("-o").arg(&program);
    Ok(link.output()?.status.success() && Command::new(program).output()?.status.success())
}
