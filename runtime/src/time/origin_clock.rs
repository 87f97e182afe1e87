//! The clock of one partition: the latest time of its records, without those of a wrong clock.

/// A record that is further ahead of the clock moves it only if the next records confirm that.
const JUMP_MS: i64 = 2 * 60_000;
/// The same for a record that is further ahead of the node's clock.
const AHEAD_MS: i64 = 5_000;
/// A record that is further ahead of the node's clock counts with the node's time, however many confirm it.
const FUTURE_MS: i64 = 5 * 60_000;
/// A record is fresh if it is read within this time.
const FRESH_MS: i64 = 60_000;
/// Records in a row that confirm a jump. Each jump that is not confirmed doubles this for the next one, since a fast clock
/// sends again.
const CONFIRMING_MIN: usize = 5;
const CONFIRMING_MAX: usize = 1024;
/// Records that set the first time, unless one is fresh.
const CONFIRMING_FIRST: usize = 2;

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub(crate) struct OriginClock {
    time: Option<i64>,
    /// The node's time when the clock last moved.
    moved_ms: i64,
    /// The node's time when a record was last read that was not fresh.
    stale_ms: Option<i64>,
    /// The times of the last records in a row that were far ahead.
    jump: Vec<i64>,
    /// Jumps that were not confirmed, since the last one that was.
    refuted: u32,
}

impl OriginClock {
    /// Continues with what [`time`](Self::time) and [`live_offset`](Self::live_offset) have returned.
    pub(crate) fn restored(time: Option<i64>, live_offset: Option<i64>, now_ms: i64) -> Self {
        let moved_ms = time.zip(live_offset).map(|(time, offset)| time.saturating_sub(offset));
        let stale_ms = (time.is_some() && moved_ms.is_none()).then_some(now_ms);
        Self { time, moved_ms: moved_ms.unwrap_or(now_ms), stale_ms, ..Self::default() }
    }

    pub(crate) fn time(&self) -> Option<i64> {
        self.time
    }

    /// Returns how far the clock was ahead of the node's when it last moved. None unless the records carry the present time:
    /// those of a file or a backlog say nothing about the time of the next ones.
    pub(crate) fn live_offset(&self) -> Option<i64> {
        let is_live = self.stale_ms.is_none_or(|stale_ms| self.moved_ms.saturating_sub(stale_ms) > FRESH_MS);
        is_live.then_some(self.time?.saturating_sub(self.moved_ms))
    }

    /// Notes the times of records, which are read at `now_ms`.
    pub(crate) fn observe(&mut self, times: impl Iterator<Item = i64>, now_ms: i64) {
        let mut near = self.near(now_ms);
        // A negative timestamp means that the record has none.
        for time in times.filter(|time| *time >= 0) {
            if time < now_ms - FRESH_MS {
                self.stale_ms = Some(now_ms);
            }
            let is_fresh = (now_ms - FRESH_MS..=now_ms + AHEAD_MS).contains(&time);
            if time <= near || (self.time.is_none() && self.jump.is_empty() && is_fresh) {
                self.refuted += u32::from(!self.jump.is_empty() && self.confirming() < CONFIRMING_MAX);
                self.jump.clear();
                if self.time >= Some(time) {
                    continue;
                }
                (self.time, self.moved_ms) = (Some(time), now_ms);
            } else {
                self.jump.push(if time > now_ms + FUTURE_MS { now_ms } else { time });
                if self.jump.len() < self.confirming() {
                    continue;
                }
                self.confirm(now_ms);
            }
            near = self.near(now_ms);
        }
    }

    /// Returns the latest time that moves the clock at once.
    fn near(&self, now_ms: i64) -> i64 {
        let Some(time) = self.time else { return i64::MIN };
        let expected = self.live_offset().map_or(time, |offset| now_ms.saturating_add(offset));
        // Producers whose clocks are all ahead have confirmed that.
        let present = now_ms.max(time).saturating_add(AHEAD_MS).min(now_ms + FUTURE_MS);
        expected.saturating_add(JUMP_MS).min(present)
    }

    fn confirming(&self) -> usize {
        if self.time.is_none() {
            CONFIRMING_FIRST
        } else {
            (CONFIRMING_MIN << self.refuted).min(CONFIRMING_MAX)
        }
    }

    /// Moves the clock to the earliest time of the jump, and on through those that are near then.
    fn confirm(&mut self, now_ms: i64) {
        self.jump.sort_unstable();
        let mut taken = 0;
        while let Some(&time) = self.jump.get(taken).filter(|time| taken == 0 || **time <= self.near(now_ms))
        {
            (self.time, self.moved_ms) = (self.time.max(Some(time)), now_ms);
            taken += 1;
        }
        self.jump.drain(..taken);
        self.refuted = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000_000;
    const MINUTE: i64 = 60_000;

    fn after(times: impl IntoIterator<Item = i64>) -> OriginClock {
        let mut clock = OriginClock::default();
        clock.observe(times.into_iter(), NOW);
        clock
    }

    #[test]
    fn one_record_far_ahead_does_not_move_the_clock() {
        let ahead = 50 * MINUTE;
        assert_eq!(after([1000, 3000, 2000, ahead, 4000]).time(), Some(4000));
        assert_eq!(after([1000, 3000, ahead]).time(), Some(3000));
        assert_eq!(after([ahead]).time(), None);
        assert_eq!(after([ahead, 1000, 2000]).time(), Some(2000));
        assert_eq!(after([NOW - 10, NOW + MINUTE, NOW]).time(), Some(NOW));
        assert_eq!(after([-1, i64::MAX, i64::MAX]).time(), Some(NOW));
    }

    #[test]
    fn a_jump_counts_when_the_next_records_confirm_it() {
        let day = |day: i64| day * 24 * 60 * MINUTE;
        assert_eq!(after([0, 1].into_iter().chain(day(1)..day(1) + 4)).time(), Some(1));
        assert_eq!(after([0, 1].into_iter().chain(day(1)..day(1) + 5)).time(), Some(day(1) + 4));
        assert_eq!(after((0..10).map(day)).time(), Some(day(5)));
    }

    #[test]
    fn a_fast_clock_that_sends_again_and_again_does_not_move_the_clock() {
        let bursts = (0..2000).flat_map(|at| {
            let fast = std::iter::repeat_n(at + 50 * MINUTE, usize::try_from(at).unwrap().min(100));
            fast.chain([at])
        });
        assert_eq!(after(bursts).time(), Some(1999));
        let burst = [NOW - 1].into_iter().chain([NOW + 50 * MINUTE; 100]);
        assert_eq!(after(burst).time(), Some(NOW));
    }

    #[test]
    fn only_fresh_records_are_live() {
        let mut live = after([NOW - 20]);
        assert_eq!(live.live_offset(), Some(-20));
        let later = NOW + 60 * MINUTE;
        live.observe([later - 30].into_iter(), later);
        let restored = OriginClock::restored(live.time(), live.live_offset(), later + 5);
        assert_eq!((restored.time(), restored.live_offset()), (Some(later - 30), Some(-30)));
        // The log of the last hour, sent at its end.
        let mut uploaded = after((0..=60).map(|minute| NOW - (60 - minute) * MINUTE));
        assert_eq!((uploaded.time(), uploaded.live_offset()), (Some(NOW), None));
        uploaded.observe([NOW + 2 * MINUTE].into_iter(), NOW + 2 * MINUTE);
        assert_eq!(uploaded.live_offset(), Some(0));
    }
}
