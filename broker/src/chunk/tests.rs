//! Tests chunks in a directory.

use futures_util::TryStreamExt as _;
use millstream_record::BatchBuilder;
use uuid::Uuid;

use super::*;
use crate::bucket::{Buckets as _, Directories};
use crate::clock::SystemClock;
use crate::ids::{PartitionIndex, TopicId};

impl Chunk {
    pub(crate) fn example(offsets: Range<i64>, bytes: u32) -> Self {
        Self {
            object: ObjectId { round: 1, writer: 8, random: 2 },
            position: 3,
            bytes,
            index_bytes: 4,
            first: Offset(offsets.start),
            end: Offset(offsets.end),
            last_epoch: LeaderEpoch(5),
            max_timestamp: 6,
            written_ms: 7,
        }
    }
}

#[tokio::test]
async fn each_changed_or_missing_byte_of_an_object_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let folder =
        Folder::new(&Directories.open(dir.path().to_str().unwrap()).unwrap(), "cluster", Folder::TIERED);
    let id = TopicIdPartition { topic_id: TopicId(Uuid::from_u128(1)), partition: PartitionIndex(2) };
    let mut batch = BatchBuilder::new(1000).base_offset(7);
    batch.append(9, None, Some(b"value"), []).unwrap();
    let batch = batch.finish().unwrap();
    let mut builder = ChunkBuilder::new(id, Offset(7), 0);
    builder.push(batch.clone().into());
    builder.add_aborted([Aborted {
        first_offset: Offset(7),
        marker_offset: Offset(8),
        producer_id: ProducerId(3),
    }]);
    let mut writer = ObjectWriter::new(folder.clone(), &SystemClock::shared(), i64::MAX);
    let chunk = writer.add(builder).await.unwrap();
    writer.finish().await.unwrap();
    let read = async |id| {
        folder.blocks(vec![(id, chunk)]).map_ok(|block| block.batches).try_collect::<Vec<_>>().await
    };
    assert_eq!(read(id).await.unwrap().concat(), batch);
    assert!(read(TopicIdPartition { partition: PartitionIndex(3), ..id }).await.is_err());

    let path = folder.url(chunk.object);
    let stored = std::fs::read(&path).unwrap();
    // Buckets have this form for ever.
    assert_eq!(
        hex::encode(&stored[batch.len()..]),
        "013594b117e0100000000000000000000000000000000104010049fc45bd381c1012010e1006"
    );
    for at in 0..stored.len() {
        let mut changed = stored.clone();
        changed[at] ^= 1;
        for bytes in [&changed, &stored[..at]] {
            std::fs::write(&path, bytes).unwrap();
            assert!(read(id).await.unwrap_err().is_loss(), "byte {at}");
        }
    }
}

#[test]
fn a_slow_partition_keeps_few_chunks_and_writes_each_byte_a_few_times() {
    let mut chunks = Vec::new();
    let mut written = 0;
    for _ in 0..10_000 {
        let merged = chunks.split_off(chunks.len() - small_tail(&chunks, 16));
        chunks.push(Chunk::example(0..1, 1000 + bytes_of(&merged) as u32));
        written += bytes_of(&chunks[chunks.len() - 1..]);
        assert!(chunks.len() <= 20);
    }
    assert!(written < 10 * bytes_of(&chunks), "{written}");
}
