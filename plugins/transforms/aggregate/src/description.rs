//! Tells the planner what an aggregate groups by, takes and writes.

use std::collections::BTreeSet;

use millstream_sdk::description::{
    Combines, Description, GroupField, Groups, Growth, Kind, Reads, Takes, Waits,
};
use millstream_sdk::window::Period;
use millstream_sdk::{Error, Result, describe};

use crate::config::{Changes, Config, Emit, Function, GroupBy, Late, Plan, Span, WindowPlan};
use crate::totals::Kind::{Count, Distinct, Max, Min, Sum};

/// A longer list of paths could make the description too large.
const FIELD_BYTES_MAX: usize = 1024;
const DAY_MS: u64 = 86_400_000;
/// The offsets of time zones are multiples of this. With another offset, the windows reject some partials.
const ZONE_STEP_MS: u64 = 900_000;

#[describe]
fn description(config: Config) -> Result<Description> {
    let window_ms = config.aligned_window_ms();
    let plan = config.check().map_err(Error::stop)?;
    let combines = combines(&plan);
    let Plan { by, window, emit, changes, values } = plan;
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
        combines,
        groups: Some(by.map_or(Groups::Key, |by| Groups::Fields(by.into_iter().map(field).collect()))),
        takes: match (changes, &window) {
            (Changes::Count, _) => Takes::Changes,
            (Changes::Stop, Some(_)) => Takes::Events,
            (Changes::Stop, None) => Takes::Rows,
        },
        writes: Some(match (emit, &window) {
            (Emit::Close, _) => Kind::Events,
            // The key of a result does not name its window.
            (Emit::Change | Emit::Batch, Some(_)) => Kind::Updates,
            (Emit::Change | Emit::Batch, None) => Kind::Table,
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

/// Returns `None` if a result needs single records.
pub(crate) fn combines(plan: &Plan) -> Option<Combines> {
    let mut numbers: BTreeSet<&String> = BTreeSet::new();
    let mut counted: BTreeSet<&String> = BTreeSet::new();
    for value in plan.values.values() {
        match value {
            Function::Count => {}
            Function::Total(Count, path) => _ = counted.insert(path),
            Function::Total(Sum | Min | Max, path) | Function::Average(path) => _ = numbers.insert(path),
            _ => return None,
        }
    }
    let fits = numbers.iter().map(|path| path.len()).sum::<usize>() <= FIELD_BYTES_MAX;
    if plan.emit == Emit::Change || !fits || !counted.is_subset(&numbers) {
        return None;
    }
    let slice_ms = match &plan.window {
        None => None,
        Some(WindowPlan { span: Span::Hopping { size, every }, zone, late: Late::Drop, .. }) => {
            let step = common_divisor(step_ms(*size), step_ms(*every));
            Some(if zone.is_some() { common_divisor(step, ZONE_STEP_MS) } else { step })
        }
        Some(_) => return None,
    };
    Some(Combines { numbers: numbers.into_iter().cloned().collect(), slice_ms })
}

/// Returns a time of which each bound of such a period in UTC is a multiple.
fn step_ms(period: Period) -> u64 {
    match period {
        Period::Time(time) => time.as_millis().try_into().unwrap_or(1),
        Period::Days(_) | Period::Weeks(_) | Period::Months(_) => DAY_MS,
    }
}

fn common_divisor(one: u64, other: u64) -> u64 {
    one.checked_rem(other).map_or(one, |rest| common_divisor(other, rest))
}
