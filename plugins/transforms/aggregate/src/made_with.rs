//! The settings with which the groups of a partition were made. The SDK keeps those of the windows.

use std::rc::Rc;

use millstream_sdk::prelude::*;
use millstream_sdk::state::{Bytes, Format};
use serde::{Deserialize, Serialize};
use table_rows::changed;

use crate::FORMAT;
use crate::config::{Emit, GroupBy};
use crate::groups::Ambiguous;
use crate::table::Table;
use crate::totals::Totals;

/// The name of the store, and its only key.
const SETTINGS: &str = "settings";

pub(crate) struct MadeWith {
    present: Settings,
    /// Each record reads the settings, so clones share their memory.
    store: State<Rc<Settings>>,
    /// The store of totals if there is a window, and otherwise that of windows.
    unused: State<Bytes>,
    /// The settings that an earlier record has found to fit, and the number of its call.
    checked: Option<(u64, Rc<Settings>)>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Settings {
    by: Option<Vec<GroupBy>>,
    has_window: bool,
    /// True if `emit` is or was `close`, so that a window can have changes that were not written.
    has_held_back: bool,
    /// Whether there are groups that are no texts, and groups that are texts. It is set for the first [`Ambiguous`] one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forms: Option<[bool; 2]>,
    /// True if `7` and `"7"` are one value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ignores_quotes: bool,
}

impl MadeWith {
    pub(crate) fn open(
        by: Option<Vec<GroupBy>>,
        has_window: bool,
        emit: Emit,
        unused: State<Bytes>,
    ) -> Result<Self> {
        let ignores_quotes = record_identity::ignores_quotes();
        let present =
            Settings { by, has_window, has_held_back: emit == Emit::Close, forms: None, ignores_quotes };
        Ok(Self { present, store: State::open_format(SETTINGS, Format::new(FORMAT))?, unused, checked: None })
    }

    /// Returns true if the partition has had events.
    pub(crate) fn is_used(&self) -> Result<bool> {
        Ok(self.store.get(SETTINGS)?.is_some())
    }

    /// Notes a group of events. Returns false if all groups have its form, which saves the search for its twin.
    pub(crate) fn may_have_twin(&mut self, group: &Ambiguous<'_>, totals: &State<Totals>) -> Result<bool> {
        if let Some(forms) =
            self.checked().and_then(|checked| checked.forms).filter(|forms| forms[usize::from(group.is_text)])
        {
            return Ok(forms[usize::from(!group.is_text)]);
        }
        self.checked = None;
        let Some(stored) = self.store.get(SETTINGS)? else { return Ok(true) };
        let has_any = |first: char, end: char| {
            let mut groups =
                totals.range(format!("{}{first}", group.start), format!("{}{end}", group.start))?;
            groups.next().transpose().map(|found| found.is_some())
        };
        let mut forms = match stored.forms {
            Some(forms) => forms,
            None => [has_any('#', '~')?, has_any('"', '#')?],
        };
        forms[usize::from(group.is_text)] = true;
        if stored.forms != Some(forms) {
            self.store.put(SETTINGS, Rc::new(Settings { forms: Some(forms), ..Settings::clone(&stored) }))?;
        }
        Ok(forms[usize::from(!group.is_text)])
    }

    fn checked(&self) -> Option<&Settings> {
        self.checked
            .as_ref()
            .filter(|(call, _)| *call == self.store.call_number())
            .map(|(_, settings)| &**settings)
    }

    /// Stops the stage if its state can't go on with the present settings. Returns true if `emit` is or was `close`.
    pub(crate) fn check(&mut self, table: &Table) -> Result<bool> {
        if let Some(checked) = self.checked() {
            return Ok(checked.has_held_back);
        }
        let present = &self.present;
        let other_window = || changed(if present.has_window { "no `window`" } else { "a `window`" });
        match self.store.get(SETTINGS)? {
            Some(stored) if stored.by != present.by => return Err(changed("another `by`")),
            Some(stored) if stored.ignores_quotes != present.ignores_quotes => {
                return Err(changed("another `edition`"));
            }
            Some(stored) if stored.has_window != present.has_window => return Err(other_window()),
            Some(stored) if stored.has_held_back || !present.has_held_back => {
                self.checked = Some((self.store.call_number(), Rc::clone(&stored)));
                return Ok(stored.has_held_back);
            }
            None if table.is_used()? => return Err(changed("`read: table`")),
            None if self.unused.scan("")?.next().transpose()?.is_some() => return Err(other_window()),
            Some(_) | None => {}
        }
        self.store.put(SETTINGS, Rc::new(present.clone()))?;
        Ok(present.has_held_back)
    }
}
