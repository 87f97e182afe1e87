//! Produces the lines of a file that the pipeline grants. It saves its position, and follows the file while it grows
//! and is rotated.
//!
//! ```yaml
//! plugins:
//!   file-lines:
//!     file: builtin:file-lines
//!     config: {file: log, rotated: old, follow: true}
//!     grants: {files: {log: app.log, old: app.log.1}}
//! ```
//!
//! `docs/reference/plugin-options.md` describes the keys.
//!
//! Each record has the header `line`, which is the line's number in the file, from 0. A renamed file is read to its end
//! before the new one. If a file is copied and then emptied (`copytruncate`), only the copy has the last lines: name
//! the copy as `rotated`. The text is sent unchanged, but without a UTF-8 byte order mark. A file that is in UTF-16 or
//! compressed stops the source.

mod config;
mod position;
mod reading;

use std::time::Duration;

use millstream_sdk::description::{Description, Ends};
use millstream_sdk::prelude::*;

use config::Config;
use position::Position;
use reading::Reading;

/// Time between two checks of a file that is followed.
const CHECK_INTERVAL_MS: u64 = 200;

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        catches_up: true,
        ends: Ends::unless(config.follow, "it follows its files; delete \"follow\""),
        ..Description::default()
    })
}

#[source]
fn file_lines(source: &mut Source, config: &Config) -> Result<()> {
    config.options().check()?;
    let saved = source.load_position()?;
    // A header line may follow the position.
    let mut parts = saved.iter().flat_map(|saved| saved.splitn(2, |byte| *byte == b'\n'));
    let position = parts.next().map_or(Ok(Position::default()), Position::parse)?;
    let mut reading = Reading::resume(config, position)?;
    if let Some(header) = parts.next() {
        reading.replace_header(header);
    }
    if position.lacks_checksum() {
        reading.save(source)?;
    }
    loop {
        if reading.send_new(source)? {
            continue;
        }
        if config.follow {
            if !reading.is_old {
                source.caught_up()?;
            }
            reading.find_next_file(source)?;
            source.sleep(Duration::from_millis(CHECK_INTERVAL_MS))?;
            reading.pass(CHECK_INTERVAL_MS);
        } else if reading.finish(source)? {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests;
