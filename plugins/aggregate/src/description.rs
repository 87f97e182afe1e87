//! Tells the planner what an aggregate groups by, takes and writes.

use std::collections::BTreeSet;

use millstream_sdk::description::{Description, GroupField, Groups, Growth, Kind, Reads, Takes, Waits};
use millstream_sdk::{Error, Result, describe};

use crate::config::{Changes, Config, Emit, Function, GroupBy, Plan};
use crate::totals::Kind::Distinct;

/// A longer list of paths could make the description too large.
const FIELD_BYTES_MAX: usize = 1024;

#[describe]
fn description(config: Config) -> Result<Description> {
    let window_ms = config.aligned_window_ms();
    let Plan { by, window, emit, changes, values } = config.check().map_err(Error::stop)?;
    let field = |GroupBy { path, first }| match first {
        Some(first) => GroupField::Start { first: first.get(), of: path },
        None => GroupField::Whole(path),
    };
    let of_groups = by.iter().flatten().map(|group| group.path.as_str());
    let fields =
        BTreeSet::from_iter(of_groups.chain(values.values().flat_map(Function::paths)).map(str::to_owned));
    let fits = fields.iter().map(String::len).sum::<usize>() <= FIELD_BYTES_MAX;
    Ok(Description {
        fields: fits.then(|| fields.into_iter().collect()),
        groups: Some(by.map_or(Groups::Key, |by| Groups::Fields(by.into_iter().map(field).collect()))),
        takes: match (changes, &window) {
            (Changes::Count, _) => Takes::Changes,
            (Changes::Stop, Some(_)) => Takes::Events,
            (Changes::Stop, None) => Takes::Rows,
        },
        writes: Some(match (emit, &window) {
            (Emit::Close, _) => Kind::Events,
            // The key of a result does not name its window.
            (Emit::Change, Some(_)) => Kind::Updates,
            (Emit::Change, None) => Kind::Table,
        }),
        keeps_time: true,
        needs_order: values.values().any(|value| matches!(value, Function::Edge(..))),
        grows_with: Some(if window.is_some() { Growth::Windows } else { Growth::Groups }),
        waits: Waits::ForTime,
        delay_ms: window.map_or(0, |window| window.grace.as_millis().try_into().unwrap_or(u64::MAX)),
        is_slow: values
            .values()
            .any(|value| matches!(value, Function::Total(Distinct, _) | Function::Top { .. })),
        reads: Reads::Json,
        state: Some("aggregate".to_owned()),
        window_ms,
        ..Description::default()
    })
}
