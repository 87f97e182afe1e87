//! The columns and totals of one group, and their stored form.

use millstream_sdk::Result;
use millstream_sdk::state::Bytes;
use millstream_sql_program::Total;
use millstream_sql_value::{read_bytes, read_int, write_bytes, write_int};

use crate::context::Context;
use crate::rows::{Row, decoded, malformed};
use crate::totals::{Running, too_many};

pub(crate) struct Group {
    /// Its stored form before this call.
    pub(crate) before: Option<Bytes>,
    pub(crate) columns: Vec<u8>,
    pub(crate) rows: i64,
    pub(crate) totals: Vec<Running>,
}

impl Group {
    pub(crate) fn new(totals: &[Total]) -> Self {
        let totals = totals.iter().map(|total| Running::new(total.fold)).collect();
        Self { before: None, columns: Vec::new(), rows: 0, totals }
    }

    pub(crate) fn read(totals: &[Total], stored: Option<Bytes>) -> Result<Self> {
        let mut group = Self::new(totals);
        stored.as_deref().map_or(Ok(()), |bytes| group.add_stored(bytes))?;
        Ok(Self { before: stored, ..group })
    }

    pub(crate) fn add_stored(&mut self, mut rest: &[u8]) -> Result<()> {
        let counted = read_bytes(&mut rest).zip(read_int(&mut rest)).ok_or_else(malformed)?;
        self.add(counted, rest, 0)?;
        // The group of an earlier query lacks the last totals.
        let merge = |total: &mut Running| if rest.is_empty() { Some(()) } else { total.merge(&mut rest) };
        self.totals.iter_mut().try_for_each(merge).ok_or_else(malformed)
    }

    /// Adds the first `count` totals of some rows. Returns the bytes behind them.
    pub(crate) fn add<'t>(
        &mut self,
        (columns, rows): (&[u8], i64),
        mut totals: &'t [u8],
        count: usize,
    ) -> Result<&'t [u8]> {
        if self.rows == 0 {
            self.columns = columns.to_vec();
        }
        self.rows = self.rows.checked_add(rows).ok_or_else(too_many)?;
        self.totals
            .iter_mut()
            .take(count)
            .try_for_each(|total| total.merge(&mut totals))
            .ok_or_else(malformed)?;
        Ok(totals)
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.columns.len() + 16 * self.totals.len() + 8);
        write_bytes(&mut bytes, &self.columns);
        write_int(&mut bytes, self.rows);
        self.totals.iter().for_each(|total| total.write(&mut bytes));
        Bytes(bytes)
    }

    pub(crate) fn emit(&self, weight: i64, ctx: &mut Context<'_, '_>) -> Result<()> {
        self.emit_behind(decoded(&self.columns)?, weight, ctx)
    }

    /// Emits its totals behind these columns.
    pub(crate) fn emit_behind(&self, mut row: Row, weight: i64, ctx: &mut Context<'_, '_>) -> Result<()> {
        match self.totals.iter().try_for_each(|total| total.value().map(|value| row.push(value))) {
            Ok(()) => ctx.emit(&mut row, weight),
            Err(failure) => ctx.fail(failure, &row, weight),
        }
    }
}
