//! A position in a partition: `beginning`, `end`, an offset, or `@` and a time.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::timestamp;

/// A position in a partition: `beginning`, `end`, an offset, or `@` and a time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(into = "String", try_from = "String")]
pub enum Position {
    Beginning,
    End,
    Offset(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Timestamp(i64),
}

impl Position {
    /// Clamps an offset to those of a partition, from `start` to `end`. A consumer would reset an offset outside this
    /// range.
    pub fn within(offset: i64, start: i64, end: i64) -> i64 {
        offset.clamp(start, end.max(start))
    }
}

#[derive(Debug, Error, PartialEq)]
#[error(
    "not a position: write `beginning`, `end`, an offset, or @TIME, like @2026-01-31T12:00+01:00 or @$(date +%s)"
)]
pub struct NotAPosition;

impl FromStr for Position {
    type Err = NotAPosition;

    fn from_str(text: &str) -> Result<Self, NotAPosition> {
        match text {
            // `earliest` and `latest` are Kafka's words for the same.
            "beginning" | "earliest" => Ok(Self::Beginning),
            "end" | "latest" => Ok(Self::End),
            _ => match text.strip_prefix('@') {
                Some(time) => timestamp::parse(time).map(Self::Timestamp).map_err(|_| NotAPosition),
                None => match text.parse() {
                    Ok(offset) if offset >= 0 => Ok(Self::Offset(offset)),
                    _ => Err(NotAPosition),
                },
            },
        }
    }
}

impl TryFrom<String> for Position {
    type Error = NotAPosition;

    fn try_from(text: String) -> Result<Self, NotAPosition> {
        text.parse()
    }
}

impl From<Position> for String {
    fn from(position: Position) -> Self {
        match position {
            // Without decimal places, an early time would be read as seconds.
            Position::Timestamp(ms) => format!("@{}.{:03}", ms / 1000, ms % 1000),
            position => position.to_string(),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Beginning => formatter.write_str("beginning"),
            Self::End => formatter.write_str("end"),
            Self::Offset(offset) => write!(formatter, "{offset}"),
            Self::Timestamp(ms) => write!(formatter, "@{ms}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NotAPosition, Position};

    #[test]
    fn positions_are_parsed() {
        let check = |text: &str, expected| assert_eq!(text.parse::<Position>(), expected, "{text}");
        check("beginning", Ok(Position::Beginning));
        check("earliest", Ok(Position::Beginning));
        check("end", Ok(Position::End));
        check("latest", Ok(Position::End));
        check("42", Ok(Position::Offset(42)));
        check("@1700000000000", Ok(Position::Timestamp(1_700_000_000_000)));
        check("@1970-01-02", Ok(Position::Timestamp(86_400_000)));
        check("@1700000000", Ok(Position::Timestamp(1_700_000_000_000)));
        check("-1", Err(NotAPosition));
        check("@", Err(NotAPosition));
        check("middle", Err(NotAPosition));
    }

    #[test]
    fn a_position_is_unchanged_after_a_trip_through_json() {
        for text in ["beginning", "end", "42", "@1970-01-05", "@1970-01-01T00:00:00.007", "@2026-01-31T12:00"]
        {
            let position: Position = text.parse().unwrap();
            let sent = serde_json::to_string(&position).unwrap();
            assert_eq!(serde_json::from_str::<Position>(&sent).unwrap(), position, "{sent}");
        }
        let refused = serde_json::from_str::<Position>("\"middle\"").unwrap_err().to_string();
        assert!(refused.starts_with("not a position: "), "{refused}");
    }
}
