//! The keys that say how a stage or a source writes its records.

use millstream_record::Compression;

use super::super::fields::Fields;
use super::super::problem::Problems;
use crate::stage::Delivery;

pub(super) fn compression(fields: &mut Fields<'_>, what: &str, problems: &mut Problems) -> Compression {
    let Some((name, place)) = fields.string("compression", problems) else { return Compression::None };
    name.parse().unwrap_or_else(|_| {
        let names = Compression::ALL.map(Compression::name).join(", ");
        problems.error(
            place,
            format!("{what} has the unknown compression {name:?}"),
            Some(format!("known: {names}")),
        );
        Compression::None
    })
}

pub(super) fn delivery(fields: &mut Fields<'_>, what: &str, problems: &mut Problems) -> Delivery {
    let Some((name, place)) = fields.string("delivery", problems) else { return Delivery::default() };
    Delivery::ALL.into_iter().find(|delivery| delivery.name() == name).unwrap_or_else(|| {
        let names = Delivery::ALL.map(Delivery::name).join(", ");
        let message = format!("{what} has the unknown delivery {name:?}");
        problems.error(place, message, Some(format!("known: {names}")));
        Delivery::default()
    })
}
