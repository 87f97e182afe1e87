//! Lets the periodic work of all stages share its wake-ups. To wake a thread costs more than a heartbeat does.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time between two moments at which periodic work is done.
const BEAT: Duration = Duration::from_millis(125);

/// Returns a wait of about `period` that ends on a beat. A period of less than two beats stays as it is.
#[expect(clippy::disallowed_methods, reason = "any time is right: it only shifts a wait by half a beat")]
pub fn on_beat(period: Duration) -> Duration {
    rounded(period, SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn rounded(period: Duration, now: Duration) -> Duration {
    if period < 2 * BEAT {
        return period;
    }
    let longest = period.saturating_add(BEAT / 2);
    longest - Duration::from_nanos_u128(now.saturating_add(longest).as_nanos() % BEAT.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_end_on_the_nearest_beat() {
        let end = |period, now| {
            let now = Duration::from_millis(now);
            (now + rounded(Duration::from_millis(period), now)).as_millis()
        };
        assert_eq!([end(500, 999), end(500, 1000), end(500, 1062), end(480, 1001)], [1500; 4]);
        assert_eq!(end(500, 1063), 1625);
        assert_eq!(end(60, 1001), 1061);
    }
}
