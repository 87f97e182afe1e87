//! Brings the state of a partition in line with the plugin's settings.
//!
//! After a change of the grace, each open window needs another timer. Windows of format 0 need entries of their own. A
//! review does both, for a part of the store in each call.

use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::settings::Settings;
use super::span::Span;
use super::stored::{Stored, key_in};
use super::{SETTINGS, Window, Windows};
use crate::{Clock, Error, Result, log};

/// The entries that one call reviews.
const ENTRIES_MAX: usize = 2000;

impl<T: Serialize + DeserializeOwned + Clone + 'static> Windows<T> {
    /// Returns the settings of the partition. Afterwards, the windows of `key` have the present format.
    pub(super) fn settings_for(&mut self, key: &[u8]) -> Result<Rc<Settings>> {
        let mut settings = match self.settings.get(SETTINGS)? {
            Some(settings) if settings.review_from.is_none() && settings.are(&self.span, self.grace_ms) => {
                return Ok(settings);
            }
            Some(settings) => Rc::unwrap_or_clone(settings),
            None => Settings::new(self.span.clone(), self.grace_ms),
        };
        if !settings.are(&self.span, self.grace_ms) {
            let before = settings.present_from();
            settings.change(&self.span, self.grace_ms, self.timers.event_time()?);
            if let Some(from) = settings.present_from().filter(|from| Some(*from) != before) {
                log::info(format!("the windows have changed: the first new one begins at {from}"));
            }
        }
        if settings.review_from.is_some() {
            if let Some(Stored::Old(windows)) = self.entries.get(key)? {
                self.convert(key, windows, &mut settings)?;
            }
            if self.reviewed_in != self.entries.call_number() {
                self.reviewed_in = self.entries.call_number();
                self.review_part(key, &mut settings)?;
            }
        }
        let settings = Rc::new(settings);
        self.settings.put(SETTINGS, Rc::clone(&settings))?;
        Ok(settings)
    }

    /// Reviews the next entries. If more are left, a timer of `key` that is due at once makes sure of another call.
    fn review_part(&mut self, key: &[u8], settings: &mut Settings) -> Result<()> {
        let from = settings.review_from.take().unwrap_or_default();
        let entries = self.entries.entries_from(&from).take(ENTRIES_MAX + 1);
        let keys: Vec<Vec<u8>> = entries.map(|entry| entry.map(|(key, _)| key)).collect::<Result<_>>()?;
        for (index, entry_key) in keys.into_iter().enumerate() {
            if index == ENTRIES_MAX || (index > 0 && self.entries.is_cache_full()) {
                settings.review_from = Some(entry_key);
                return self.timers.set(Clock::Event, key, 0);
            }
            match self.entries.get(&entry_key)? {
                Some(Stored::Old(windows)) => self.convert(&entry_key, windows, settings)?,
                Some(Stored::Fixed(windows)) => {
                    for window in windows {
                        self.timers.set(Clock::Event, key_in(&entry_key), settings.closes(window.end))?;
                    }
                }
                Some(Stored::Sessions(root)) => self.set_session_timer(&entry_key, &root, settings)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Converts the windows of a key from format 0. That format has no settings, so they must fit the first known ones.
    fn convert(&mut self, key: &[u8], windows: Vec<Window<T>>, settings: &mut Settings) -> Result<()> {
        self.entries.delete(key)?;
        let latest_end = windows.iter().map(|window| window.end).fold(settings.latest_end, i64::max);
        settings.latest_end = latest_end;
        let Some(span) = settings.first_span().filter(|span| !span.is_session()) else {
            return self.adopt_sessions(key, windows, settings);
        };
        for window in windows {
            check_fit(&window, span)?;
            self.timers.set(Clock::Event, key, settings.closes(window.end))?;
            self.entries.put(self.entry_keys.of(key, window.end), Stored::Fixed(vec![window]))?;
        }
        Ok(())
    }
}

fn check_fit<T>(window: &Window<T>, span: &Span) -> Result<()> {
    let Window { start, end, .. } = *window;
    let mut fits = false;
    span.windows(start.max(0), |other_start, other_end| fits |= (other_start, other_end) == (start, end))?;
    if fits {
        return Ok(());
    }
    Err(Error::stop(format!(
        "an earlier release has opened the window from {start} to {end} with other settings, and has not stored them: \
         go back to those settings, and change them after each partition has had a record; or pause the stage and \
         reset it to the beginning"
    )))
}
