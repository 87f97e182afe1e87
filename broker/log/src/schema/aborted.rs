//! The aborted transactions of a sealed segment, in chunks.

use millstream_base::ids::{Offset, ProducerId};

use super::packed::{MalformedRow, PackedReader, PackedWriter, add};
use crate::aborted::AbortedTransaction;

const ABORTED_ROW_VERSION: u8 = 1;

/// Transactions per chunk: a row of 1 to 2 KB.
pub(crate) const ABORTED_CHUNK_TRANSACTIONS: usize = 192;

/// Encodes a chunk. The transactions must ascend by their markers.
pub(crate) fn encode_aborted_chunk(aborted: &[AbortedTransaction]) -> Vec<u8> {
    assert!((1..=ABORTED_CHUNK_TRANSACTIONS).contains(&aborted.len()), "chunks are cut to size");
    let mut row = PackedWriter::new(ABORTED_ROW_VERSION);
    row.varint(aborted.len() as u64);
    let mut next = 0;
    for transaction in aborted {
        let last = transaction.last_offset.0;
        row.varint((last - next) as u64);
        next = last + 1;
        row.varint((last - transaction.first_offset.0) as u64);
        row.varint((next - transaction.next_first_offset.0) as u64);
        row.signed(transaction.producer_id.0);
    }
    row.finish()
}

pub(crate) fn decode_aborted_chunk(row: &[u8]) -> Result<Vec<AbortedTransaction>, MalformedRow> {
    let mut row = PackedReader::new(row, ABORTED_ROW_VERSION)?;
    let count: usize = row.narrow()?;
    if !(1..=ABORTED_CHUNK_TRANSACTIONS).contains(&count) {
        return Err(MalformedRow::Range);
    }
    let mut aborted = Vec::with_capacity(count);
    let mut next = 0;
    for _ in 0..count {
        let last = add(next, row.narrow()?)?;
        next = add(last, 1)?;
        let first_offset = last - row.narrow::<i64>()?;
        let next_first_offset = next - row.narrow::<i64>()?;
        if first_offset < 0 || next_first_offset < 0 {
            return Err(MalformedRow::Range);
        }
        aborted.push(AbortedTransaction {
            producer_id: ProducerId(row.signed()?),
            first_offset: Offset(first_offset),
            last_offset: Offset(last),
            next_first_offset: Offset(next_first_offset),
        });
    }
    row.end()?;
    Ok(aborted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn chunks_round_trip(seeds in proptest::collection::vec(
            (0..1u64 << 40, any::<u64>(), any::<u64>(), any::<i64>()), 1..=ABORTED_CHUNK_TRANSACTIONS,
        )) {
            let mut next = 0;
            let aborted: Vec<AbortedTransaction> = seeds.into_iter().map(|(gap, first, open, producer)| {
                let last = next + gap as i64;
                next = last + 1;
                AbortedTransaction {
                    producer_id: ProducerId(producer),
                    first_offset: Offset((first % next as u64) as i64),
                    last_offset: Offset(last),
                    next_first_offset: Offset((open % (next as u64 + 1)) as i64),
                }
            }).collect();
            prop_assert_eq!(decode_aborted_chunk(&encode_aborted_chunk(&aborted)).unwrap(), aborted);
        }

        #[test]
        fn malformed_rows_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut row = PackedWriter::new(ABORTED_ROW_VERSION);
            row.raw(&bytes);
            let _ = decode_aborted_chunk(&row.finish());
        }
    }
}
