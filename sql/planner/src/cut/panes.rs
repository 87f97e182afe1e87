//! Finds the hopping windows whose totals can be made of panes, so that no row is copied for each of its windows.

use millstream_sql_program::{Aggregate, Panes, Step};

use super::stream::Stream;
use crate::tree::{Id, used};

/// If that is possible, lets the input make panes in place of windows, and returns the operator for them.
pub(super) fn cut_into_panes(
    input: &mut Stream,
    plan: &Aggregate,
    groups: &[Id],
    arguments: &[Id],
) -> Option<Panes> {
    let closes = plan.closes.filter(|_| plan.totals.iter().all(|total| !total.keeps_values))?;
    let [open] = &mut input.open[..] else { return None };
    let at = open.steps.iter().position(|step| matches!(step, Step::Hop(_)))?;
    let start =
        open.columns.len() + open.steps[..at].iter().filter(|step| matches!(step, Step::Append(_))).count();
    let is_bound = |column: &usize| [start, start + 1].contains(column);
    let [Step::Hop(hop), later @ ..] = &mut open.steps[at..] else { return None };
    let needs_window = |step: &Step| match step {
        Step::Filter(formula) | Step::Append(formula) => used(&formula.expr).iter().any(is_bound),
        Step::Hop(_) => true,
    };
    let groups = open.layout.all(groups).ok()?;
    if hop.size_us == hop.slide_us
        || hop.size_us % hop.slide_us != 0
        || !is_bound(&groups[closes.column])
        || later.iter().any(needs_window)
        || open.layout.all(arguments).ok()?.iter().any(is_bound)
    {
        return None;
    }
    let places = |column: usize| (0..groups.len()).filter(|place| groups[*place] == column).collect();
    Some(Panes {
        totals: plan.totals.clone(),
        closes,
        starts: places(start),
        ends: places(start + 1),
        slide_us: hop.slide_us,
        size_us: std::mem::replace(&mut hop.size_us, hop.slide_us),
    })
}
