//! The lag of a stage in each of its partitions.
//!
//! A task knows the end of a partition from its last fetch, and a slow one works on that fetch for minutes. So the node
//! supplies later ends.

use std::collections::BTreeMap;

use millstream_port::TopicPartition;

#[derive(Default)]
pub(super) struct Lags {
    /// The lag that a task has reported, and the end to which it refers.
    reported: BTreeMap<TopicPartition, (i64, i64)>,
    later_ends: BTreeMap<TopicPartition, i64>,
}

impl Lags {
    pub(super) fn report(&mut self, partition: TopicPartition, lag: i64, end: i64) {
        self.reported.insert(partition, (lag.max(0), end));
    }

    pub(super) fn set_later_ends(&mut self, ends: BTreeMap<TopicPartition, i64>) {
        self.later_ends = ends;
    }

    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.reported.retain(|partition, _| !partitions.contains(partition));
    }

    /// Later ends count only while a task is behind. One that has caught up fetches them at once, and they may be
    /// outdated: a topic can be created again.
    pub(super) fn total(&self) -> i64 {
        let reported: i64 = self.reported.values().map(|(lag, _)| lag).sum();
        if reported == 0 {
            return 0;
        }
        let arrived = |(partition, later): (&TopicPartition, &i64)| {
            self.reported.get(partition).map_or(0, |(_, end)| (later - end).max(0))
        };
        reported + self.later_ends.iter().map(arrived).sum::<i64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_arrive_after_the_last_fetch_count_until_the_stage_has_caught_up() {
        let of = |partition| TopicPartition { topic: "in".into(), partition };
        let mut lags = Lags::default();
        lags.report(of(0), 60, 100);
        lags.report(of(1), 0, 100);
        lags.set_later_ends(BTreeMap::from([(of(0), 1100), (of(1), 105), (of(2), 7000)]));
        assert_eq!(lags.total(), 1065, "another broker reports partition 2");
        lags.report(of(0), 500, 2000);
        assert_eq!(lags.total(), 505);
        lags.report(of(0), 0, 2000);
        assert_eq!(lags.total(), 0);
    }
}
