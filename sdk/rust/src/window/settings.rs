//! The settings with which the windows of a partition were made, and their changes.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::span::{Span, TIME_MAX};
use crate::Result;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    /// The spans that the windows have had, in the order of their times. There is at least one.
    eras: Vec<Era>,
    pub(super) grace_ms: i64,
    /// Windows that end at this time or before it were closed under another grace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed_until: Option<i64>,
    /// The latest end of a window that has had a record, or 0.
    pub(super) latest_end: i64,
    /// The first key that the [review](super::review) has not reached, if one is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) review_from: Option<Vec<u8>>,
}

/// A span, for the windows that begin before the next era.
#[derive(Clone, Serialize, Deserialize)]
struct Era {
    /// The start of its first window. The first era has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from: Option<i64>,
    span: Span,
}

impl Settings {
    /// Returns the settings of a partition that has none. It may have windows of format 0, so a review begins.
    pub(super) fn new(span: Span, grace_ms: i64) -> Self {
        let eras = vec![Era { from: None, span }];
        Self { eras, grace_ms, closed_until: None, latest_end: 0, review_from: Some(Vec::new()) }
    }

    /// True if these are the present settings.
    pub(super) fn are(&self, span: &Span, grace_ms: i64) -> bool {
        self.grace_ms == grace_ms && self.eras.last().is_some_and(|era| era.span == *span)
    }

    /// Changes the settings at the event time `now`.
    pub(super) fn change(&mut self, span: &Span, grace_ms: i64, now: Option<i64>) {
        if grace_ms != self.grace_ms {
            self.closed_until = self.closed_until.max(now.map(|now| now.saturating_sub(self.grace_ms)));
            self.grace_ms = grace_ms;
            self.review_from = Some(Vec::new());
        }
        // An era that has no window yet is replaced, unless its start is the end of a shortened window with records.
        if let [.., before, Era { from: Some(from), .. }] = &self.eras[..]
            && (*from > self.latest_end
                || (*from == self.latest_end && before.span.first_start(*from) == *from))
        {
            self.eras.pop();
        }
        match self.eras.last_mut() {
            Some(era) if era.span == *span => {}
            Some(era) if era.span.is_session() && span.is_session() => era.span = span.clone(),
            _ => self.eras.push(Era { from: Some(span.first_start(self.latest_end)), span: span.clone() }),
        }
    }

    /// Returns the start of the first window with the present span, if others were before it.
    pub(super) fn present_from(&self) -> Option<i64> {
        self.eras.last()?.from
    }

    pub(super) fn first_span(&self) -> Option<&Span> {
        self.eras.first().map(|era| &era.span)
    }

    pub(super) fn has_sessions(&self) -> bool {
        self.eras.iter().any(|era| era.span.is_session())
    }

    pub(super) fn has_fixed_windows(&self) -> bool {
        self.eras.iter().any(|era| !era.span.is_session())
    }

    /// Returns the event time at which a window with this end closes.
    pub(super) fn closes(&self, end: i64) -> i64 {
        end.min(TIME_MAX).saturating_add(self.grace_ms)
    }

    /// True if a window with this end can still change at the event time `now`.
    pub(super) fn is_open(&self, end: i64, now: i64) -> bool {
        self.closes(end) > now && Some(end) > self.closed_until
    }

    /// Replaces `bounds` by those of the windows that have this time, in their order. Sessions are left out.
    pub(super) fn fixed_windows(&self, time: i64, bounds: &mut Vec<(i64, i64)>) -> Result<()> {
        bounds.clear();
        // Most windows are tumbling ones whose size has never changed, and each record asks twice.
        if let [Era { from: None, span: Span::Fixed { size, every } }] = self.eras[..]
            && size == every
        {
            let start = time - time % size;
            bounds.push((start, start.saturating_add(size)));
            return Ok(());
        }
        for (span, from, until) in self.eras_at(time) {
            span.windows(time, |start, end| {
                // The last window of an era ends where the next era begins, so that no record counts twice.
                let end = until.filter(|_| !span.is_hopping()).map_or(end, |until| end.min(until));
                let has_time = time < end || end == i64::MAX;
                if Some(start) >= from && has_time && until.is_none_or(|until| start < until) {
                    bounds.push((start, end));
                }
            })?;
        }
        bounds.reverse();
        Ok(())
    }

    /// True if two times belong to the same windows, and to no session.
    pub(super) fn have_same_windows(&self, one: i64, other: i64) -> Result<bool> {
        let mut bounds = [Vec::new(), Vec::new()];
        for (time, bounds) in [one, other].into_iter().zip(&mut bounds) {
            if time < 0 || self.session_reach(time).is_some() {
                return Ok(false);
            }
            self.fixed_windows(time, bounds)?;
        }
        Ok(bounds[0] == bounds[1])
    }

    /// Returns the session of a single record with this time, if the time belongs to sessions. It ends with its era.
    pub(super) fn session_reach(&self, time: i64) -> Option<Range<i64>> {
        match self.eras_at(time).next()? {
            (Span::Session { gap }, _, until) => {
                Some(time..time.saturating_add(*gap).min(until.unwrap_or(i64::MAX)))
            }
            _ => None,
        }
    }

    /// Returns the spans that have begun at a time, the last one first, each with the bounds of its era.
    fn eras_at(&self, time: i64) -> impl Iterator<Item = (&Span, Option<i64>, Option<i64>)> {
        let begun = self.eras.iter().enumerate().rev().filter(move |(_, era)| era.from <= Some(time));
        begun.map(|(index, era)| (&era.span, era.from, self.eras.get(index + 1).and_then(|next| next.from)))
    }
}
