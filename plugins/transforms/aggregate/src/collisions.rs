//! Stops the stage before two groups get one key: see [`table_rows::twins`].

use millstream_sdk::prelude::*;

use crate::{Aggregate, Memory};

/// The start and the end of a window.
type Bounds = Option<(i64, i64)>;

impl Aggregate {
    /// Checks a group that is about to get its usual key.
    #[inline]
    pub(crate) fn check_usual_key(&mut self, group: &[u8], window: Bounds) -> Result<()> {
        self.groups.twins_of_third(group).map_or(Ok(()), |twins| self.check_rivals(group, &twins, window))
    }

    /// Checks a twin that is about to get the key of its text.
    pub(crate) fn check_key_of_text(&mut self, group: &[u8], window: Bounds) -> Result<()> {
        let Some(third) = self.groups.ambiguous(group).map(|twin| twin.third()) else { return Ok(()) };
        self.check_rivals(&third, std::slice::from_ref(&third), window)
    }

    #[cold]
    fn check_rivals(&mut self, third: &[u8], rivals: &[Vec<u8>], window: Bounds) -> Result<()> {
        for rival in rivals {
            let exists = match (&mut self.memory, window) {
                (Memory::Windows(windows), Some((start, end))) => windows.get(rival, start, end)?.is_some(),
                (Memory::Windows(_), None) => unreachable!("the result of a window has bounds"),
                (Memory::Always(all), _) => {
                    all.get(rival.as_slice())?.is_some() || self.table.totals_of(rival)?.is_some()
                }
            };
            if !exists {
                return Ok(());
            }
        }
        Err(Error::stop(format!(
            "the group {} would have the same key as another one, because the field has a value both as a text and \
             without quotes: give the field one type",
            String::from_utf8_lossy(third)
        )))
    }
}
