//! Tests with modules in text form that follow or break the ABI. `tests/integration/redpanda.rs` tests modules built with the
//! real SDK.

mod calls;
mod hostile;
mod modules;

use std::sync::Arc;
use std::time::Duration;

use crate::batch::tests::sample;
use crate::clock::SystemClock;
use crate::engine::EngineConfig;
use crate::limits::PluginLimits;
use crate::loader::PluginEngine;
use crate::outputs::Transformed;
use crate::plugin::log::tests::Lines;
use crate::plugin::{Capabilities, Instance, InstanceConfig, PluginError, PluginLog, StageNames, StartError};

/// Start of every module in these tests. Memory layout: a batch's header starts at 0, and its number of records is at
/// 8. A record's bytes start at 1024. The record `key null, value "v", no headers` is at 512, `key "k", value null`
/// is at 520, and the option `topic other` is at 528.
const PRELUDE: &str = r#"
  (import "redpanda_transform" "check_abi_version_2" (func $check_abi))
  (import "redpanda_transform" "read_batch_header"
    (func $read_batch_header (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "redpanda_transform" "read_next_record" (func $read_next_record (param i32 i32 i32 i32 i32) (result i32)))
  (import "redpanda_transform" "write_record" (func $write_record (param i32 i32) (result i32)))
  (import "redpanda_transform" "write_record_with_options" (func $write_to (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 512) "\01\02v\00")
  (data (i32.const 520) "\02k\01\00")
  (data (i32.const 528) "\01\0aother")
  (func $batch (result i32)
    (call $read_batch_header (i32.const 0) (i32.const 8) (i32.const 12) (i32.const 16) (i32.const 20)
      (i32.const 24) (i32.const 32) (i32.const 40) (i32.const 48) (i32.const 52)))
  (func $record (result i32)
    (call $read_next_record (i32.const 60) (i32.const 64) (i32.const 72) (i32.const 1024) (i32.const 60000)))
  (func $value (result i32) (call $write_record (i32.const 512) (i32.const 4)))
  (func $expect (param i32 i32) (if (i32.ne (local.get 0) (local.get 1)) (then unreachable)))
  (func $expect_long (param i64 i64) (if (i64.ne (local.get 0) (local.get 1)) (then unreachable)))
"#;

/// Returns a module whose `main` has the body `main`. `items` are added to the module.
fn module_with(items: &str, main: &str) -> Vec<u8> {
    let text = format!(
        "(module {PRELUDE} {items} (func (export \"_start\") (local $length i32) (call $check_abi) {main}))"
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn module(main: &str) -> Vec<u8> {
    module_with("", main)
}

/// Returns a module that runs `body` for each batch, after reading its header.
fn for_batches(body: &str) -> Vec<u8> {
    module(&format!("(loop $batches (drop (call $batch)) {body} (br $batches))"))
}

/// Returns a module that runs `body` for each record, after reading it. The record's length is `$length`.
fn for_records(body: &str) -> Vec<u8> {
    module(&format!(
        "(loop $batches
           (drop (call $batch))
           (loop $records
             (if (i32.gt_s (local.tee $length (call $record)) (i32.const -1))
               (then {body} (br $records))))
           (br $batches))"
    ))
}

fn identity() -> Vec<u8> {
    for_records(
        "(call $expect (local.get $length) (call $write_record (i32.const 1024) (local.get $length)))",
    )
}

fn engine(instances_max: u32) -> PluginEngine {
    PluginEngine::new(EngineConfig { instances_max, ..EngineConfig::default() })
}

fn limits() -> PluginLimits {
    PluginLimits { call_timeout_ms: 1000, init_timeout_ms: 1000, ..PluginLimits::default() }
}

fn config(limits: PluginLimits, log: &Arc<Lines>) -> InstanceConfig {
    let topics = |names: &[&str]| names.iter().map(|name| (*name).into()).collect();
    InstanceConfig {
        config: "null".to_owned(),
        limits,
        log: Arc::clone(log) as Arc<dyn PluginLog>,
        clock: SystemClock::shared(),
        names: StageNames {
            plugin: "module".to_owned(),
            from: topics(&["orders"]),
            to: topics(&["out", "other"]),
        },
        capabilities: Capabilities::default(),
    }
}

async fn start_limited(wasm: &[u8], limits: PluginLimits) -> Result<Instance, StartError> {
    let plugin = engine(4).load(wasm).unwrap();
    Instance::start(&plugin, config(limits, &Arc::default())).await
}

async fn start(wasm: &[u8]) -> Result<Instance, StartError> {
    start_limited(wasm, limits()).await
}

/// Transforms a batch of `count` records.
async fn call(instance: &mut Instance, count: usize) -> Result<Transformed, PluginError> {
    let mut out = Transformed::default();
    instance.transform(&sample(count), &["out".into(), "other".into()], &mut out).await?;
    Ok(out)
}

/// Starts the module and transforms a batch of three records.
async fn transform(wasm: &[u8]) -> Result<Transformed, PluginError> {
    call(&mut start(wasm).await.unwrap(), 3).await
}

/// Returns the input record, the topic and the body of each output.
fn outputs(out: &Transformed) -> Vec<(u32, Option<u16>, &[u8])> {
    let body = |output: &crate::outputs::OutputRecord| output.body.expect("it was written").of(&out.payload);
    out.outputs.iter().map(|output| (output.index, output.topic, body(output))).collect()
}
