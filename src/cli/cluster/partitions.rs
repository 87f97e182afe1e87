//! Parses the partitions that arguments name: `TOPIC`, or `TOPIC:PARTITION`.

use millstream_api::cluster::Partitions;

pub(super) fn parse(text: &str) -> Result<Partitions, &'static str> {
    const FORM: &str = "write TOPIC or TOPIC:PARTITION, like access-log:0";
    let (topic, partition) = match text.split_once(':') {
        None => (text, None),
        Some((topic, partition)) => {
            (topic, Some(partition.parse().ok().filter(|partition| *partition >= 0).ok_or(FORM)?))
        }
    };
    match topic {
        "" => Err(FORM),
        topic => Ok(Partitions { topic: topic.to_owned(), partition }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_and_single_partitions_are_parsed() {
        let read = |text: &str| parse(text).ok().map(|named| (named.topic, named.partition));
        assert_eq!(read("a.b"), Some(("a.b".to_owned(), None)));
        assert_eq!(read("a:12"), Some(("a".to_owned(), Some(12))));
        for wrong in ["", ":1", "a:", "a:x", "a:-1", "a:1:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
