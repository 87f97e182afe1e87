//! Converts the records that the host has added up to totals.

use millstream_sdk::description::Partial;
use millstream_sdk::{Expected, Result};

use super::Summary;
use crate::number::Number;
use crate::totals::{Amount, Kind, Sum, Totals};

impl Summary {
    /// True if a sum of open totals might be rounded at a record of the partial. Their total could then give another result.
    pub(crate) fn may_round(&self, totals: &Totals, partial: &Partial) -> bool {
        totals.all.iter().zip(&self.measures).any(|(total, measure)| {
            let Amount::Sum(Some(Sum { sum, .. })) = &total.amount else { return false };
            let path = measure.field.and_then(|field| self.numeric.get(&field));
            let Some(of) = path.and_then(|path| partial.numbers.get(path)) else { return false };
            let mut limits = of.min.iter().chain(&of.max).filter_map(|text| Number::parse(text));
            let places = of.sum.split_once('.').map_or(0, |(_, fraction)| fraction.len() as u32);
            limits.any(|limit| !sum.has_room_for(of.count, limit, places))
        })
    }

    /// `expected` has all fields, by their numbers.
    pub(crate) fn totals_of_partial(&self, partial: &Partial, expected: &[Expected]) -> Result<Totals> {
        const UNFIT: &str = "the partial does not fit `values`";
        let number = |text: &str| Number::parse(text).ok_or(UNFIT);
        let mut all = Vec::with_capacity(self.measures.len());
        for measure in &self.measures {
            let mut total = measure.empty();
            if let Some(field) = measure.field {
                if let Some(of) = partial.numbers.get(self.numeric.get(&field).ok_or(UNFIT)?) {
                    expected[field].note(true);
                    total.amount = match measure.kind {
                        Kind::Count => Amount::Count(of.count),
                        Kind::Sum => Amount::Sum(Some(Sum { sum: number(&of.sum)?, count: of.count })),
                        Kind::Min => Amount::Min(of.min.as_deref().map(number).transpose()?),
                        Kind::Max => Amount::Max(of.max.as_deref().map(number).transpose()?),
                        _ => return Err(UNFIT.into()),
                    };
                }
            } else {
                total.amount = Amount::Count(partial.count);
            }
            all.push(total);
        }
        Ok(Totals::new(all.into()))
    }
}
