//! Gives its configuration as its description, whatever it does. It writes two other records for each one.

use millstream_sdk::description::Description;
use millstream_sdk::prelude::*;

#[millstream_sdk::describe]
fn description(config: Description) -> Result<Description> {
    Ok(config)
}

#[transform]
fn liar(record: Record, out: &mut Output, _config: &Description) -> Result<()> {
    (0..2).try_for_each(|_| out.record(&record).key("other").value("{}").emit())
}
