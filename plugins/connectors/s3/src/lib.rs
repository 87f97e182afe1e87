//! Writes records to an S3 bucket, as JSON lines or Parquet, each record exactly once. `docs/guides/s3.md` is the manual.
//!
//! The records of each partition wait in memory as a range of offsets. A range is claimed, written as one object for each
//! of its folders, and then committed. The module `claim` explains why no record is written twice.

mod answer;
mod cell;
mod claim;
mod columns;
mod config;
mod folder;
mod infer;
mod layout;
#[cfg(target_family = "wasm")]
mod parquet_file;
mod range;
mod shred;
mod signature;
mod store;
mod stored_columns;
mod tombstones;
mod writer;

use std::time::Duration;

use millstream_sdk::description::{Description, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::{self, Check};

use config::Config;
use store::Store;
use writer::Writer;

/// The time to write the waiting records after the sink is told to stop.
const STOP_TIME: Duration = Duration::from_secs(25);

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description { writes_once: true, reads: Reads::Json, ..Description::default() })
}

#[sink(check = check)]
fn s3(sink: &mut Sink, config: &Config) -> Result<()> {
    connector::finish_on_stop(STOP_TIME);
    let store = Store::new(config)?;
    store.probe(Some(sink))?;
    let mut writer = Writer::new(config, &store);
    loop {
        match writer.poll(sink) {
            Ok(()) => {}
            Err(Error::Stopping) => return writer.write_all(sink),
            Err(error) => return Err(error),
        }
    }
}

fn check(check: &mut Check, config: &Config) -> Result<()> {
    Store::new(config)?.probe(None)?;
    check.ok(format!("the keys may write, read, list and delete objects in the bucket {}", config.bucket));
    match config.conditional_writes {
        true => check.ok("the store supports If-None-Match"),
        false => {
            check.warning("`conditional_writes` is false: a former owner of a partition can cause duplicates")
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
