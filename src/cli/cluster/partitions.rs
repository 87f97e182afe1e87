//! Parses the partitions that arguments name: `TOPIC`, or `TOPIC:PARTITION`.

use std::str::FromStr;

use millstream_api::cluster::Partitions;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PartitionsOf(pub(super) Partitions);

impl FromStr for PartitionsOf {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write TOPIC or TOPIC:PARTITION, like access-log:0";
        let (topic, partition) = match text.split_once(':') {
            None => (text, None),
            Some((topic, partition)) => {
                (topic, Some(partition.parse().ok().filter(|partition| *partition >= 0).ok_or(FORM)?))
            }
        };
        match topic {
            "" => Err(FORM),
            topic => Ok(Self(Partitions { topic: topic.to_owned(), partition })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_and_single_partitions_are_parsed() {
        let read = |text: &str| {
            text.parse::<PartitionsOf>().ok().map(|PartitionsOf(named)| (named.topic, named.partition))
        };
        assert_eq!(read("a.b"), Some(("a.b".to_owned(), None)));
        assert_eq!(read("a:12"), Some(("a".to_owned(), Some(12))));
        for wrong in ["", ":1", "a:", "a:x", "a:-1", "a:1:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
