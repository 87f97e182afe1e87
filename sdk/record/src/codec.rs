//! The codecs of a records section. Only the builds of the broker and of the host have them.
//!
//! Decompression has two limits. The output never exceeds the caller's limit. And memory for a declared size is
//! allocated only if an input of that length can really expand so much. Each codec writes directly to the output, so an
//! input can't request a window beside it. Only gzip has a window, which always takes 32 KiB.

mod gzip;
mod lz4;
mod snappy;
mod zstd;

#[cfg(test)]
mod tests;

use alloc::borrow::Cow;
use alloc::vec::Vec;

use thiserror::Error;

use crate::batch::RecordBatch;
use crate::compression::{Compression, UnknownCompression};

/// The reason why an input can't be decompressed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DecompressError {
    /// The batch's attributes name a codec that the format does not define.
    #[error(transparent)]
    UnknownCompression(#[from] UnknownCompression),
    /// The output would exceed the caller's limit.
    #[error("uncompressed records exceed {limit} bytes")]
    LimitExceeded {
        /// The caller's limit.
        limit: usize,
    },
    /// The input is not valid data of the codec, or is incomplete.
    #[error("corrupt {codec} data: {fault}")]
    Corrupt {
        /// The codec.
        codec: Compression,
        /// The codec's message.
        fault: &'static str,
    },
    /// The input is well-formed, but needs a feature that no producer uses.
    #[error("unsupported {codec} data: {feature}")]
    Unsupported {
        /// The codec.
        codec: Compression,
        /// The feature.
        feature: &'static str,
    },
}

/// The reason why an input can't be compressed.
#[derive(Debug, Error)]
#[error("{codec} cannot compress")]
pub struct CompressError {
    /// The codec.
    pub codec: Compression,
    /// The codec's error.
    #[source]
    source: std::io::Error,
}

/// Decompresses `input`, and appends at most `limit_bytes` to `out`. On error, `out` is unchanged.
pub fn decompress(
    compression: Compression,
    input: &[u8],
    limit_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    let start = out.len();
    let mut output = Output { bytes: out, start, limit: limit_bytes };
    let result = match compression {
        Compression::None => output.extend(input),
        codec if input.is_empty() => Err(DecompressError::Corrupt { codec, fault: "empty" }),
        Compression::Gzip => gzip::decompress(input, &mut output),
        Compression::Snappy => snappy::decompress(input, &mut output),
        Compression::Lz4 => lz4::decompress(input, &mut output),
        Compression::Zstd => zstd::decompress(input, &mut output),
    };
    if result.is_err() {
        out.truncate(start);
    }
    result
}

/// Compresses `input` at the codec's usual level, and appends the result to `out`.
pub fn compress(compression: Compression, input: &[u8], out: &mut Vec<u8>) -> Result<(), CompressError> {
    compress_at(compression, None, input, out)
}

pub(crate) fn compress_at(
    compression: Compression,
    zstd_level: Option<i32>,
    input: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), CompressError> {
    match compression {
        Compression::None => {
            out.extend_from_slice(input);
            Ok(())
        }
        Compression::Gzip => gzip::compress(input, out),
        Compression::Snappy => snappy::compress(input, out),
        Compression::Lz4 => lz4::compress(input, out),
        Compression::Zstd => zstd::compress(input, zstd_level, out),
    }
    .map_err(|source| CompressError { codec: compression, source })
}

impl<'a> RecordBatch<'a> {
    /// Returns the records section without its compression, of at most `limit_bytes`. It is borrowed if it is not
    /// compressed.
    pub fn uncompressed_records(&self, limit_bytes: usize) -> Result<Cow<'a, [u8]>, DecompressError> {
        let section = self.records_section();
        match self.compression()? {
            Compression::None if section.len() > limit_bytes => {
                Err(DecompressError::LimitExceeded { limit: limit_bytes })
            }
            Compression::None => Ok(Cow::Borrowed(section)),
            compression => {
                let mut records = Vec::new();
                decompress(compression, section, limit_bytes, &mut records)?;
                Ok(Cow::Owned(records))
            }
        }
    }
}

/// The output of a codec, and its limit.
struct Output<'o> {
    bytes: &'o mut Vec<u8>,
    /// The start of this output. The bytes before it belong to the caller.
    start: usize,
    limit: usize,
}

impl Output<'_> {
    fn written(&self) -> usize {
        self.bytes.len() - self.start
    }

    fn remaining(&self) -> usize {
        self.limit - self.written()
    }

    fn limit_exceeded(&self) -> DecompressError {
        DecompressError::LimitExceeded { limit: self.limit }
    }

    fn extend(&mut self, bytes: &[u8]) -> Result<(), DecompressError> {
        if bytes.len() > self.remaining() {
            return Err(self.limit_exceeded());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}
