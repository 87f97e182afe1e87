//! The codecs that a batch's attributes can name.

use core::fmt;
use core::str::FromStr;

use thiserror::Error;

/// The codec of a batch's records section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Compression {
    /// No compression.
    #[default]
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy, raw or in the framing of snappy-java.
    Snappy = 2,
    /// An LZ4 frame.
    Lz4 = 3,
    /// Zstandard.
    Zstd = 4,
}

/// A codec that the format does not define.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("unknown compression")]
pub struct UnknownCompression;

impl Compression {
    /// Every codec, `None` first.
    pub const ALL: [Compression; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the number in a batch's attributes.
    #[must_use]
    pub const fn id(self) -> i16 {
        self as i16
    }

    /// Returns the codec with this number.
    pub const fn from_id(id: i16) -> Result<Self, UnknownCompression> {
        match id {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            _ => Err(UnknownCompression),
        }
    }

    /// Returns the name in Kafka's `compression.type`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Compression {
    type Err = UnknownCompression;

    fn from_str(name: &str) -> Result<Self, UnknownCompression> {
        Self::ALL.into_iter().find(|codec| codec.name() == name).ok_or(UnknownCompression)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_names_identify_their_codecs() {
        for codec in Compression::ALL {
            assert_eq!(Compression::from_id(codec.id()), Ok(codec));
            assert_eq!(codec.name().parse(), Ok(codec));
        }
        for id in [-1, 5, 6, 7] {
            assert_eq!(Compression::from_id(id), Err(UnknownCompression));
        }
        assert_eq!("producer".parse::<Compression>(), Err(UnknownCompression));
    }
}
