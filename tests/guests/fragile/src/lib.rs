//! Writes `[shop, a, sum of a]` for each sale. It traps on each partial, and on a sale whose `a` is a multiple of 39.

use millstream_sdk::description::{Combines, Description, GroupField, Groups, PARTIAL_HEADER};
use millstream_sdk::prelude::*;
use serde::Deserialize;

#[derive(Deserialize)]
struct Sale {
    shop: i64,
    a: i64,
}

#[millstream_sdk::describe]
fn description(_config: NoConfig) -> Result<Description> {
    Ok(Description {
        groups: Some(Groups::Fields(vec![GroupField::Whole("shop".to_owned())])),
        fields: Some(vec!["a".to_owned(), "shop".to_owned()]),
        combines: Some(Combines { numbers: vec!["a".to_owned()], slice_ms: None }),
        keeps_time: true,
        ..Description::default()
    })
}

#[transform]
fn fragile(record: Record, out: &mut Output, sums: &mut State<i64>) -> Result<()> {
    let Sale { shop, a } = record.json()?;
    let sum = sums.update(record.key(), |sum| sum.unwrap_or(0) + a)?;
    assert!(record.header(PARTIAL_HEADER).is_none() && a % 39 != 0, "the record says so");
    out.record(&record).json(&[shop, a, sum]).emit()
}
