//! The events of a call that share a key, and therefore a record of the shuffle. They keep their order.

use millstream_sdk::Result;
use millstream_sql_program::wire::Message;

use crate::rows::{Map, Target, entry};

/// The most rows of a bundle. In any record, only so many rows add to the work that a call of its reader may do.
pub(crate) const BUNDLE_ROWS: usize = if cfg!(test) { 3 } else { 64 };
const BUNDLE_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Bundles(Map<Bundle>);

#[derive(Default)]
struct Bundle {
    message: Vec<u8>,
    rows: usize,
    /// The latest timestamp of its rows.
    latest: i64,
}

impl Bundle {
    fn write(&mut self, key: &[u8], target: &mut Target<'_, '_>) -> Result<()> {
        if std::mem::take(&mut self.rows) == 0 {
            return Ok(());
        }
        let at = target.at;
        target.at = at.max(self.latest);
        target.output().key(key).value(&self.message[..]).emit()?;
        target.at = at;
        Ok(())
    }
}

impl Bundles {
    pub(crate) fn add(
        &mut self,
        (id, flags): (u32, u8),
        key: &[u8],
        (row, weight): (&[u8], i64),
        target: &mut Target<'_, '_>,
    ) -> Result<()> {
        let bundle = entry(&mut self.0, key, || Ok(Bundle::default()))?;
        if bundle.rows == 0 {
            bundle.message.reserve(16 + 4 * row.len().min(BUNDLE_BYTES / 4));
            Message::begin(&mut bundle.message, id, flags, &[]);
        }
        Message::add_row(&mut bundle.message, row, weight);
        bundle.rows += 1;
        bundle.latest = bundle.latest.max(target.at);
        if bundle.rows < BUNDLE_ROWS && bundle.message.len() < BUNDLE_BYTES {
            return Ok(());
        }
        bundle.write(key, target)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn flush(&mut self, target: &mut Target<'_, '_>) -> Result<()> {
        self.0.drain(..).try_for_each(|(key, mut bundle)| bundle.write(&key, target))
    }
}
