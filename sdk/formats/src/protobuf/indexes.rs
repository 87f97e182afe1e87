//! Finds the message that the indexes in front of a record name.
//!
//! A `map` field adds a nested message for its entries. Some serializers count it and others don't, and a record does not
//! say which kind has written it. So the same indexes can name two messages.

use super::decode;
use super::layout::{Form, Layout};
use crate::error::{Result, ValueError, shortened};

const REMEDY: &str = "declare nested messages before all maps, or set the plugin's `count_map_entries`";

/// The way in which the indexes of a Protobuf record count nested messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Counting {
    /// The entries of maps count, as in a descriptor. Confluent's serializer for Python does this.
    WithMapEntries,
    /// Confluent's serializer for Java does this if it normalizes, or uses a schema whose text has `map<…>`.
    WithoutMapEntries,
    /// Either way. Indexes that name two messages are never written, and are read only if the payload fits just one.
    Unknown,
}

/// Converts the answer to the question whether the entries of maps count.
impl From<Option<bool>> for Counting {
    fn from(counts_map_entries: Option<bool>) -> Self {
        match counts_map_entries {
            Some(true) => Self::WithMapEntries,
            Some(false) => Self::WithoutMapEntries,
            None => Self::Unknown,
        }
    }
}

/// The messages that a record can be.
pub(super) enum Candidates {
    One(usize),
    /// The message if the entries of maps count, and the one if they don't.
    Two([usize; 2]),
}

impl Layout {
    /// Returns the messages at a path. An empty path is the first message.
    pub(super) fn at(&self, path: &[u32], counting: Counting) -> Result<Candidates> {
        let (first, rest) = path.split_first().unwrap_or((&0, &[]));
        let find = |way: Counting| {
            let top =
                self.top.get(*first as usize).filter(|_| counting == way || counting == Counting::Unknown)?;
            let found =
                rest.iter().try_fold(*top, |outer, index| self.counted(outer, way).nth(*index as usize));
            found.filter(|message| self.messages[*message].form != Form::MapEntry)
        };
        match (find(Counting::WithMapEntries), find(Counting::WithoutMapEntries)) {
            (Some(with), Some(without)) if with != without => Ok(Candidates::Two([with, without])),
            (Some(message), _) | (None, Some(message)) => Ok(Candidates::One(message)),
            (None, None) => Err(ValueError::new(format!(
                "the schema has no message at the position {}",
                shortened(&format!("{path:?}"))
            ))),
        }
    }

    /// Returns the messages at a path that fit the payload best. One that declares all its fields fits better.
    pub(super) fn fitting(&self, path: &[u32], counting: Counting, payload: &[u8]) -> Result<Candidates> {
        let both = match self.at(path, counting)? {
            Candidates::Two(both) => both,
            one => return Ok(one),
        };
        match both.map(|message| decode::declares_all(self, message, payload)) {
            [Err(error), Err(_)] => Err(error),
            [Ok(_), Err(_)] | [Ok(true), Ok(false)] => Ok(Candidates::One(both[0])),
            [Err(_), Ok(_)] | [Ok(false), Ok(true)] => Ok(Candidates::One(both[1])),
            [Ok(_), Ok(_)] => Ok(Candidates::Two(both)),
        }
    }

    /// Refuses to guess between two messages.
    pub(super) fn only(&self, candidates: Candidates) -> Result<usize> {
        match candidates {
            Candidates::One(message) => Ok(message),
            Candidates::Two(both) => {
                let [with, without] = both.map(|message| shortened(&self.messages[message].name));
                Err(ValueError::new(format!(
                    "the message indexes mean {with} to clients that count map entries, and {without} to the \
                     others: {REMEDY}"
                )))
            }
        }
    }

    /// Converts the path that a message has in its descriptor.
    pub(super) fn recounted(&self, path: &[u32], counting: Counting) -> Vec<u32> {
        let mut outer = self.top[path[0] as usize];
        let mut recounted = vec![path[0]];
        for index in &path[1..] {
            let inner = self.messages[outer].nested[*index as usize];
            recounted.push(self.counted(outer, counting).take_while(|other| *other != inner).count() as u32);
            outer = inner;
        }
        recounted
    }

    fn counted(&self, outer: usize, counting: Counting) -> impl Iterator<Item = usize> {
        self.messages[outer].nested.iter().copied().filter(move |message| {
            counting != Counting::WithoutMapEntries || self.messages[*message].form != Form::MapEntry
        })
    }
}
