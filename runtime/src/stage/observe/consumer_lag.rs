//! The lag of a consumer.

/// Returns the number of records between `position` and the end of a partition. Records that retention has removed do
/// not count, because nobody can read them.
pub fn consumer_lag(position: i64, log_start_offset: i64, log_end_offset: i64) -> i64 {
    log_end_offset.saturating_sub(position.max(log_start_offset)).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_records_do_not_count() {
        assert_eq!(consumer_lag(70, 50, 100), 30);
        assert_eq!(consumer_lag(10, 50, 100), 50);
        assert_eq!(consumer_lag(10, 100, 100), 0);
        // The end offset can be older than the position.
        assert_eq!(consumer_lag(101, 50, 100), 0);
    }
}
