//! See `bodies::decompress`.
#![no_main]

#[expect(dead_code, reason = "each target runs one of the bodies")]
#[path = "../../tests/hostile/bodies.rs"]
mod bodies;

libfuzzer_sys::fuzz_target!(|input: &[u8]| bodies::decompress(input));
