//! Joins two topics. `docs/guides/joins.md` is the manual.
//!
//! | configuration | module | joins |
//! | --- | --- | --- |
//! | `within` | `window` | records with the same key and nearly the same time |
//! | `as_of` | `as_of` | each record with the version of a row at its time |
//! | neither | `tables` | the present rows of two tables |
//!
//! An output has a value like `{"order":{"id":7},"payment":{"amount":12}}`.

mod as_of;
mod config;
mod deleted;
mod foreign_keys;
mod json;
mod pages;
mod queue;
mod room;
mod tables;
mod text;
mod waiting;
mod window;
mod written;

use as_of::AsOf;
use config::{Config, Mode};
use millstream_sdk::description::{Description, Groups, Growth, Kind, Reads, Takes, Waits};
use millstream_sdk::prelude::*;
use table_rows::changed;
use tables::Tables;
use window::{Sweep, Window};

/// The counter of records that can't have a partner, because their key or value is null.
const IGNORED_RECORDS: &str = "ignored_records";
/// The counter of records that may have missed a partner.
const LATE_RECORDS: &str = "late_records";

enum Join {
    Window(Box<Window>),
    AsOf(Box<AsOf>),
    Tables(Box<Tables>),
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let plan = config.check().map_err(Error::stop)?;
    // A pair has the time of its later record. Only a record without a partner is written when it is old.
    let is_inner = plan.sides.iter().all(|side| !side.writes_unmatched);
    let timed = Description {
        groups: Some(Groups::Key),
        writes: Some(Kind::Events),
        waits: Waits::ForTime,
        delay_ms: (plan.wait_ms - if is_inner { plan.within_ms } else { 0 }).unsigned_abs(),
        wait_ms: Some(plan.wait_ms.unsigned_abs()),
        keeps_time: true,
        grows_with: Some(Growth::RecentRecords),
        reads: Reads::Json,
        state: Some("join".to_owned()),
        joins: true,
        ..Description::default()
    };
    Ok(match &plan.mode {
        Mode::Window => timed,
        Mode::AsOf => Description {
            waits: Waits::ForOrder,
            grows_with: Some(Growth::Versions),
            versions_of: Some(plan.sides[1 - plan.main].topic.clone()),
            ..timed
        },
        Mode::Tables { by } => Description {
            groups: Some(Groups::Tables {
                everywhere: (!by.is_empty()).then(|| plan.sides[1 - plan.main].topic.clone()),
            }),
            takes: Takes::Rows,
            writes: Some(Kind::Table),
            keeps_time: true,
            reads: Reads::Json,
            state: timed.state,
            ..Description::default()
        },
    })
}

#[transform]
impl Transform for Join {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let plan = config.check().map_err(Error::stop)?;
        // The other modes state its format too, so that they can follow a join with `within` that was flushed.
        let sweep = Sweep::open()?;
        Ok(match plan.mode.clone() {
            Mode::Window => Self::Window(Window::open(plan, sweep)?.into()),
            Mode::AsOf => Self::AsOf(AsOf::open(plan)?.into()),
            Mode::Tables { by } => Self::Tables(Tables::open(plan, &by)?.into()),
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        match self {
            Self::Window(_) if record.timer().is_some() && record.key() == Some(as_of::WAKE) => {
                Err(changed("`as_of`"))
            }
            Self::Window(join) => join.record(record, out),
            Self::AsOf(join) => join.record(&record, out),
            Self::Tables(join) => join.record(&record, out),
        }
    }
}

#[cfg(test)]
mod tests;
