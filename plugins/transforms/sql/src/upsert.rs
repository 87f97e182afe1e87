//! The change of a table's row, on its way from the topic to the state.

use std::num::NonZeroU32;

use millstream_sdk::description::Origin;
use millstream_sql_value::{read_int, write_int};

#[derive(Clone, Copy)]
pub(crate) struct Upsert {
    pub(crate) origin: Origin,
    /// The number of equal rows that it adds, if rows are known by their content. It is 0 if they have keys.
    pub(crate) copies: i64,
}

impl Upsert {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let Origin { partition, offset, at, table, epoch } = self.origin;
        let (series, truncates) = epoch.map_or((0, 0), |(series, truncates)| (series.get(), truncates));
        let table = table.map_or(0, NonZeroU32::get);
        let mut bytes = Vec::with_capacity(64);
        for number in
            [self.copies, partition.into(), offset, at, table.into(), series.into(), truncates.into()]
        {
            write_int(&mut bytes, number);
        }
        bytes
    }

    pub(crate) fn read(rest: &mut &[u8]) -> Option<Self> {
        let copies = read_int(rest)?;
        let partition = read_int(rest)?.try_into().ok()?;
        let offset = read_int(rest)?;
        let at = read_int(rest)?;
        let mut next = || u32::try_from(read_int(rest)?).ok();
        let table = NonZeroU32::new(next()?);
        let epoch = NonZeroU32::new(next()?).zip(Some(next()?));
        Some(Self { origin: Origin { partition, offset, at, table, epoch }, copies })
    }
}
